//! The stored form of a pin: the same protobuf bytes as in the Go implementation, with fields in
//! numeric order.
//!
//! The mode and the user allocations are not stored. Decoding derives the mode from the depth.
//! Times are truncated to seconds.

use std::collections::BTreeMap;

use cluster_types::go::time::Time;
use cluster_types::{CLAIM_PREFIX, Cid, Multiaddr, PeerId, Pin, PinMode, PinOptions, PinType};

use super::Error;
use super::pb::{
    Fields, Value, malformed, put_bytes, put_bytes_if_any, put_number_if_any, put_sint32_if_any,
    sint32, text,
};

/// Maximum encoded size of a new pin. The CRDT sends each pin in one block, so the limit stays well
/// below the 2 MiB block size that all IPFS implementations accept.
pub const MAX_NEW_PIN_BYTES: usize = 1 << 20;

/// A new pin of this many bytes is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the pin is too large: its name, metadata and origins take {0} bytes, and the limit is \
     {MAX_NEW_PIN_BYTES} bytes (1 MiB)"
)]
pub struct PinTooLarge(pub usize);

/// Rejects a new pin that is larger than [`MAX_NEW_PIN_BYTES`]. Stored and replicated pins are not
/// checked.
pub fn check_size(pin: &Pin) -> Result<(), PinTooLarge> {
    match encode(pin).len() {
        ..=MAX_NEW_PIN_BYTES => Ok(()),
        n_bytes => Err(PinTooLarge(n_bytes)),
    }
}

/// Returns false if an encoded pin has only the users' claim. This is faster than decoding it.
pub fn may_have_marks(value: &[u8]) -> bool {
    value
        .windows(CLAIM_PREFIX.len())
        .any(|window| window == CLAIM_PREFIX.as_bytes())
}

/// Returns the type and the depth of an encoded pin, without decoding its options.
pub fn shape(value: &[u8]) -> Option<(PinType, i64)> {
    let mut fields = Fields::new(value);
    let mut shape = (PinType::Bad, 0);
    while let Some(field) = fields.next().ok()? {
        match field {
            (2, Value::Varint(number)) => shape.0 = parse_type(number),
            (4, Value::Varint(number)) => shape.1 = sint32(number),
            _ => {}
        }
    }
    Some(shape)
}

/// The version of one party's claim, by which the CRDT merges concurrent writes. See
/// `docs/design/writes.md`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimVersion {
    /// The metadata key of the claim.
    pub key: String,
    /// The height of the DAG node that last changed the claim.
    pub version: u64,
    /// The time of the party's latest request that the writer knew of, in Unix seconds. It is 0 if
    /// unknown, as in the writes of earlier releases.
    pub requested_at: u64,
}

/// Appends the versions of claims to an encoded pin. Decoders of pins skip this field, also in Go.
pub fn put_claim_versions(value: &mut Vec<u8>, versions: &[ClaimVersion]) {
    for ClaimVersion {
        key,
        version,
        requested_at,
    } in versions
    {
        let mut entry = Vec::new();
        put_bytes(&mut entry, 1, key.as_bytes());
        put_number_if_any(&mut entry, 2, *version);
        put_number_if_any(&mut entry, 3, *requested_at);
        put_bytes(value, 15, &entry);
    }
}

/// Reads the versions of claims in an encoded pin.
pub fn claim_versions(value: &[u8]) -> Result<Vec<ClaimVersion>, Error> {
    let mut fields = Fields::new(value);
    let mut versions = Vec::new();
    while let Some(field) = fields.next()? {
        let (15, Value::Bytes(entry)) = field else {
            continue;
        };

        let mut entry = Fields::new(entry);
        let mut found = ClaimVersion {
            key: String::new(),
            version: 0,
            requested_at: 0,
        };
        while let Some(field) = entry.next()? {
            match field {
                (1, Value::Bytes(bytes)) => found.key = text(bytes, "claim")?.to_owned(),
                (2, Value::Varint(number)) => found.version = number,
                (3, Value::Varint(number)) => found.requested_at = number,
                _ => {}
            }
        }

        versions.push(found);
    }
    Ok(versions)
}

/// Encodes a pin in its stored form.
pub fn encode(pin: &Pin) -> Vec<u8> {
    let mut out = Vec::with_capacity(128);
    put_bytes(&mut out, 1, &pin.cid.to_bytes());
    put_number_if_any(&mut out, 2, type_number(pin.pin_type));
    for peer in pin.allocations.iter().flatten() {
        put_bytes(&mut out, 3, &peer.to_bytes());
    }
    put_sint32_if_any(&mut out, 4, pin.max_depth);
    if let Some(reference) = &pin.reference {
        put_bytes(&mut out, 5, &reference.to_bytes());
    }
    put_bytes(&mut out, 6, &encode_options(&pin.options));
    put_number_if_any(&mut out, 7, seconds(pin.timestamp));
    out
}

fn encode_options(options: &PinOptions) -> Vec<u8> {
    let mut out = Vec::with_capacity(64);
    put_sint32_if_any(&mut out, 1, options.replication_factor_min);
    put_sint32_if_any(&mut out, 2, options.replication_factor_max);
    put_bytes_if_any(&mut out, 3, options.name.as_bytes());
    put_number_if_any(&mut out, 4, options.shard_size);
    if let Some(update) = &options.pin_update {
        put_bytes(&mut out, 7, &update.to_bytes());
    }
    put_number_if_any(&mut out, 8, seconds(options.expire_at));
    for origin in options.origins.iter().flatten() {
        put_bytes(&mut out, 9, origin.as_ref());
    }

    for (key, value) in options.metadata.iter().flatten() {
        let mut entry = Vec::with_capacity(4 + key.len() + value.len());
        put_bytes_if_any(&mut entry, 1, key.as_bytes());
        put_bytes_if_any(&mut entry, 2, value.as_bytes());
        put_bytes(&mut out, 10, &entry);
    }
    out
}

fn type_number(pin_type: PinType) -> u64 {
    match pin_type {
        PinType::Bad => 0,
        PinType::Data => 1,
        PinType::Meta => 2,
        PinType::ClusterDag => 3,
        PinType::Shard => 4,
    }
}

/// Returns Unix seconds, with 0 for an unset time. Times before 1970 wrap around, as in the Go
/// implementation.
fn seconds(time: Time) -> u64 {
    if time.is_zero() {
        0
    } else {
        time.unix() as u64
    }
}

/// Decodes a stored pin, taking the CID from the encoded value.
pub fn decode(value: &[u8]) -> Result<Pin, Error> {
    let mut fields = Fields::new(value);
    let mut cid = None;
    while let Some((number, value)) = fields.next()? {
        if let (1, Value::Bytes(bytes)) = (number, value) {
            cid = parse_cid(bytes);
        }
    }

    let cid = cid.ok_or_else(|| malformed("the pin has no CID that can be read".into()))?;
    decode_as(cid, value)
}

/// Decodes a stored pin with the given CID, ignoring the CID in the encoded value.
pub fn decode_as(cid: Cid, value: &[u8]) -> Result<Pin, Error> {
    let mut pin = Pin {
        options: PinOptions {
            origins: Some(Vec::new()),
            ..PinOptions::default()
        },
        cid,
        pin_type: PinType::Bad,
        allocations: None,
        max_depth: 0,
        reference: None,
        timestamp: Time::ZERO,
    };
    let mut allocations = Vec::new();
    let mut sorted_metadata = BTreeMap::new();

    let mut fields = Fields::new(value);
    while let Some(field) = fields.next()? {
        match field {
            (2, Value::Varint(number)) => pin.pin_type = parse_type(number),
            (3, Value::Bytes(bytes)) => {
                let peer = PeerId::from_bytes(bytes)
                    .map_err(|e| malformed(format!("allocation {}: {e}", hex::encode(bytes))))?;
                allocations.push(peer);
            }
            (4, Value::Varint(number)) => pin.max_depth = sint32(number),
            (5, Value::Bytes(bytes)) => pin.reference = parse_cid(bytes),
            (6, Value::Bytes(bytes)) => {
                decode_options(&mut pin.options, &mut sorted_metadata, bytes)?;
            }
            (7, Value::Varint(number)) => pin.timestamp = parse_time(number),
            _ => {}
        }
    }

    if !sorted_metadata.is_empty() {
        pin.options
            .metadata
            .get_or_insert_default()
            .append(&mut sorted_metadata);
    }
    pin.options.mode = if pin.max_depth == 0 {
        PinMode::Direct
    } else {
        PinMode::Recursive
    };
    pin.allocations = Some(allocations);
    Ok(pin)
}

fn decode_options(
    options: &mut PinOptions,
    sorted_metadata: &mut BTreeMap<String, String>,
    message: &[u8],
) -> Result<(), Error> {
    let mut fields = Fields::new(message);
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Varint(number)) => options.replication_factor_min = sint32(number),
            (2, Value::Varint(number)) => options.replication_factor_max = sint32(number),
            (3, Value::Bytes(bytes)) => options.name = text(bytes, "name")?.to_owned(),
            (4, Value::Varint(number)) => options.shard_size = number,
            (6, Value::Bytes(bytes)) => {
                let (key, value) = decode_metadata(bytes)?;
                options.metadata.get_or_insert_default().insert(key, value);
            }
            (7, Value::Bytes(bytes)) => options.pin_update = parse_cid(bytes),
            (8, Value::Varint(number)) => options.expire_at = parse_time(number),
            (9, Value::Bytes(bytes)) => {
                let origin = Multiaddr::try_from(bytes.to_vec());
                let origin =
                    origin.map_err(|e| malformed(format!("origin {}: {e}", hex::encode(bytes))))?;
                options.origins.get_or_insert_default().push(origin);
            }
            (10, Value::Bytes(bytes)) => {
                let (key, value) = decode_metadata(bytes)?;
                sorted_metadata.insert(key, value);
            }
            _ => {}
        }
    }
    Ok(())
}

fn decode_metadata(message: &[u8]) -> Result<(String, String), Error> {
    let mut fields = Fields::new(message);
    let mut key = "";
    let mut value = "";
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Bytes(bytes)) => key = text(bytes, "metadata key")?,
            (2, Value::Bytes(bytes)) => value = text(bytes, "metadata value")?,
            _ => {}
        }
    }
    Ok((key.to_owned(), value.to_owned()))
}

/// Converts a stored type number `n`, which stands for Go's bitmask `1 << n`. Unknown numbers
/// become `Bad`.
fn parse_type(number: u64) -> PinType {
    match number {
        1 => PinType::Data,
        2 => PinType::Meta,
        3 => PinType::ClusterDag,
        4 => PinType::Shard,
        _ => PinType::Bad,
    }
}

fn parse_time(seconds: u64) -> Time {
    if seconds == 0 {
        Time::ZERO
    } else {
        Time::from_unix(seconds as i64, 0).local()
    }
}

/// Parses a binary CID. Returns `None` if the bytes are invalid or continue after the CID.
pub fn parse_cid(mut bytes: &[u8]) -> Option<Cid> {
    let cid = Cid::read_bytes(&mut bytes).ok()?;
    bytes.is_empty().then_some(cid)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;
    use crate::{key, pin};

    fn recorded() -> Vec<Value> {
        let recorded: Value =
            serde_json::from_str(include_str!("../../fixtures/wire/pins.json")).unwrap();
        recorded["items"].as_array().unwrap().clone()
    }

    #[test]
    fn stored_pins_match_go_recordings() {
        let mut n_pins = 0;
        for item in recorded() {
            let text = |name: &str| item[name].as_str().unwrap().to_owned();
            let pin = pin::decode(&hex::decode(text("msgpack")).unwrap()).unwrap();
            assert_eq!(
                hex::encode(encode(&pin)),
                text("protobuf"),
                "{}",
                item["title"]
            );
            assert_eq!(key::of_cid(&pin.cid), text("key"), "{}", item["title"]);
            n_pins += 1;
        }
        assert!(n_pins >= 30);
    }

    #[test]
    fn a_stored_pin_reads_back_to_the_same_bytes() {
        for item in recorded() {
            let stored = hex::decode(item["protobuf"].as_str().unwrap()).unwrap();
            assert_eq!(
                hex::encode(encode(&decode(&stored).unwrap())),
                hex::encode(&stored),
                "{}",
                item["title"]
            );
        }
    }

    #[test]
    fn sorted_metadata_overrides_legacy_metadata() {
        // The options have the legacy metadata {a: 1, b: 1} in field 6 and the sorted metadata {b:
        // 2} in field 10.
        let value = hex::decode(
            "321a3206 0a0161120131 3206 0a0162120131 5206 0a0162120132".replace(' ', ""),
        )
        .unwrap();
        let value = [&[0x32, 24][..], &value[2..]].concat();
        let pin = decode_as(crate::crdt_pb::node_cid(b""), &value).unwrap();
        let metadata: Vec<_> = pin.options.metadata.unwrap().into_iter().collect();
        assert_eq!(
            metadata,
            [
                ("a".to_owned(), "1".to_owned()),
                ("b".to_owned(), "2".to_owned())
            ]
        );
    }

    #[test]
    fn an_empty_value_is_a_pin_of_bad_type() {
        let pin = decode_as(crate::crdt_pb::node_cid(b""), b"").unwrap();
        assert_eq!(
            (pin.pin_type, pin.max_depth, pin.options.mode),
            (PinType::Bad, 0, PinMode::Direct)
        );
        assert!(decode(b"").is_err());
    }

    #[test]
    fn bad_values_are_errors_that_name_the_value() {
        for (value, part) in [
            ("1a0101", "allocation 01"),
            ("32041a02fffe", "name is not UTF-8"),
            ("4a", "protobuf"),
        ] {
            let refused =
                decode_as(crate::crdt_pb::node_cid(b""), &hex::decode(value).unwrap()).unwrap_err();
            assert!(refused.to_string().contains(part), "{refused}");
        }
    }
}
