//! IPNS records, in which a key signs the path that its name resolves to. See
//! <https://specs.ipfs.tech/ipns/ipns-record/>.
//!
//! A record is valid if its V2 signature was made by the name's key, its unsigned fields match the signed data, and it
//! has not expired. Records are untrusted input: their size is bounded, and no field is used before verification.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, PeerId};
use ipld::names::IDENTITY;
use ipld::{LIBP2P_KEY, Value};
use libp2p::identity::{Keypair, PublicKey};
use prost::Message as _;

/// Maximum size of an IPNS record. See "Record Size Limit" in the specification.
pub(super) const MAX_BYTES: usize = 10 << 10;
/// Prefix that is prepended to a record's data before signing.
const SIGNATURE_PREFIX: &[u8] = b"ipns-signature:";
/// Prefix of the DHT keys of IPNS records.
const DHT_KEY_PREFIX: &[u8] = b"/ipns/";

/// Protobuf wire format of an IPNS record.
#[derive(Clone, PartialEq, prost::Message)]
struct Entry {
    #[prost(bytes = "vec", optional, tag = "1")]
    value: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "2")]
    signature_v1: Option<Vec<u8>>,
    #[prost(int32, optional, tag = "3")]
    validity_type: Option<i32>,
    #[prost(bytes = "vec", optional, tag = "4")]
    validity: Option<Vec<u8>>,
    #[prost(uint64, optional, tag = "5")]
    sequence: Option<u64>,
    #[prost(uint64, optional, tag = "6")]
    ttl: Option<u64>,
    #[prost(bytes = "vec", optional, tag = "7")]
    public_key: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "8")]
    signature_v2: Option<Vec<u8>>,
    #[prost(bytes = "vec", optional, tag = "9")]
    data: Option<Vec<u8>>,
}

/// The decoded content of an IPNS record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Record {
    /// The content path that the name resolves to.
    pub(super) value: String,
    pub(super) sequence: u64,
    /// Expiry time of the record, in the RFC 3339 text that was signed.
    pub(super) expires_at: String,
    /// How long a resolver may cache the record.
    pub(super) ttl: Duration,
}

impl Record {
    /// Returns the time from `now` until the record expires.
    pub(super) fn remaining_lifetime(&self, now: SystemTime) -> Duration {
        let end = Time::parse_rfc3339(&self.expires_at).map_or(0, Time::unix_nanos);
        let end = Duration::from_nanos(u64::try_from(end).unwrap_or(0));
        end.saturating_sub(now.duration_since(UNIX_EPOCH).unwrap_or_default())
    }

    /// Returns the record's TTL, capped by its remaining lifetime. Go: boxo `namesys`, `calculateBestTTL`.
    pub(super) fn cache_ttl(&self, now: SystemTime) -> Duration {
        self.ttl.min(self.remaining_lifetime(now))
    }

    /// Returns whether this record supersedes `other`, comparing the sequence number and then the expiry time.
    fn supersedes(&self, other: &Self) -> bool {
        let end = |record: &Self| Time::parse_rfc3339(&record.expires_at).map_or(0, Time::unix_nanos);
        (self.sequence, end(self)) > (other.sequence, end(other))
    }
}

/// A verified IPNS record together with its signed bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SignedRecord {
    pub(super) record: Record,
    pub(super) bytes: Vec<u8>,
}

impl SignedRecord {
    /// Decodes an IPNS record and verifies that it is valid for `name` at `now`.
    pub(super) fn read(name: &PeerId, bytes: Vec<u8>, now: SystemTime) -> Result<Self, String> {
        Ok(Self { record: verify(name, &bytes, now)?, bytes })
    }
}

/// DHT validator: returns whether `value` is a valid IPNS record for `key` and supersedes the stored record.
pub(super) fn is_better(key: &[u8], value: &[u8], stored: Option<&[u8]>) -> bool {
    let name = key.strip_prefix(DHT_KEY_PREFIX).and_then(|name| PeerId::from_bytes(name).ok());
    let now = SystemTime::now();
    let Some(Ok(record)) = name.map(|name| verify(&name, value, now)) else { return false };
    let stored = stored.and_then(|stored| verify(&name?, stored, now).ok());
    stored.is_none_or(|stored| record.supersedes(&stored))
}

/// Encodes and signs an IPNS record.
pub(super) fn sign(record: &Record, key: &Keypair) -> Result<Vec<u8>, String> {
    let ttl = u64::try_from(record.ttl.as_nanos()).unwrap_or(u64::MAX);
    let data = ipld::encode_cbor(&Value::Map(vec![
        (b"Value".to_vec(), Value::Bytes(record.value.clone().into_bytes())),
        (b"Validity".to_vec(), Value::Bytes(record.expires_at.clone().into_bytes())),
        (b"ValidityType".to_vec(), Value::Int(0)),
        (b"Sequence".to_vec(), Value::Int(i128::from(record.sequence))),
        (b"TTL".to_vec(), Value::Int(i128::from(ttl))),
    ]));
    let failed = |cause: libp2p::identity::SigningError| cause.to_string();
    // Like Kubo, the node also writes a V1 signature for clients from before 2021.
    let old = [record.value.as_bytes(), record.expires_at.as_bytes(), b"0"].concat();
    let public = key.public();
    let is_inline = public.to_peer_id().as_ref().code() == IDENTITY;
    let entry = Entry {
        value: Some(record.value.clone().into_bytes()),
        signature_v1: Some(key.sign(&old).map_err(failed)?),
        validity_type: Some(0),
        validity: Some(record.expires_at.clone().into_bytes()),
        sequence: Some(record.sequence),
        ttl: Some(ttl),
        public_key: (!is_inline).then(|| public.encode_protobuf()),
        signature_v2: Some(key.sign(&[SIGNATURE_PREFIX, &data].concat()).map_err(failed)?),
        data: Some(data),
    };
    Ok(entry.encode_to_vec())
}

/// Verifies that an encoded IPNS record is valid for `name` at `now`, and returns its content.
pub(super) fn verify(name: &PeerId, bytes: &[u8], now: SystemTime) -> Result<Record, String> {
    if bytes.len() > MAX_BYTES {
        return Err(format!("the record has {} bytes, at most {MAX_BYTES} are allowed", bytes.len()));
    }
    let entry = Entry::decode(bytes).map_err(|cause| format!("record is malformed: {cause}"))?;
    let key = public_key(name, entry.public_key.as_deref())?;
    let data = entry.data.ok_or("the record has no signed data")?;
    let signature = entry.signature_v2.ok_or("the record has no signature of version 2")?;
    if !key.verify(&[SIGNATURE_PREFIX, &data].concat(), &signature) {
        return Err("the record's signature is not that of its name".into());
    }
    let data = ipld::decode_cbor(&data, true)?;
    let bytes_of = |name: &str| match data.step(name) {
        Some(Value::Bytes(bytes)) => Ok(bytes.clone()),
        _ => Err(format!("the record's data has no {name}")),
    };
    let number_of = |name: &str| match data.step(name) {
        Some(Value::Int(number)) => u64::try_from(*number).map_err(|_| format!("{name} is {number}")),
        _ => Err(format!("the record's data has no {name}")),
    };
    let (value, expires_at) = (bytes_of("Value")?, bytes_of("Validity")?);
    let (sequence, ttl) = (number_of("Sequence")?, number_of("TTL")?);
    // The protobuf fields outside `data` are not covered by the V2 signature, so they must match the signed data.
    let differs = entry.value.is_some_and(|unsigned| unsigned != value)
        || entry.validity.is_some_and(|unsigned| unsigned != expires_at)
        || entry.sequence.is_some_and(|unsigned| unsigned != sequence)
        || entry.ttl.is_some_and(|unsigned| unsigned != ttl);
    if differs {
        return Err("what stands beside the record's signed data differs from it".into());
    }
    if number_of("ValidityType")? != 0 {
        return Err("the record's validity is of an unknown type".into());
    }
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).map_err(|_| "the record's texts are not UTF-8");
    let (value, expires_at) = (text(value)?, text(expires_at)?);
    let end = Time::parse_rfc3339(&expires_at)
        .map_err(|cause| format!("the record's end {expires_at:?}: {cause}"))?;
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    if end <= Time::from_unix(i64::try_from(now.as_secs()).unwrap_or(i64::MAX), now.subsec_nanos()) {
        return Err(format!("the record ended at {expires_at}"));
    }
    Ok(Record { value, sequence, expires_at, ttl: Duration::from_nanos(ttl) })
}

fn public_key(name: &PeerId, sent: Option<&[u8]>) -> Result<PublicKey, String> {
    let bytes = match (name.as_ref().code(), sent) {
        (IDENTITY, _) => name.as_ref().digest(),
        (_, Some(sent)) => sent,
        (_, None) => return Err("the record does not have its public key".into()),
    };
    let key = PublicKey::try_decode_protobuf(bytes).map_err(|cause| cause.to_string())?;
    match key.to_peer_id() == *name {
        true => Ok(key),
        false => Err("the record's public key is not that of its name".into()),
    }
}

/// Returns the DHT key of a name's IPNS record.
pub(super) fn routing_key(name: &PeerId) -> Vec<u8> {
    [DHT_KEY_PREFIX, name.to_bytes().as_slice()].concat()
}

/// Converts an IPNS name to a CID with the `libp2p-key` codec.
pub(super) fn name_cid(name: &PeerId) -> Cid {
    Cid::new_v1(LIBP2P_KEY, *name.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record() -> Record {
        Record {
            value: "/ipfs/bafkqaaa".into(),
            sequence: 7,
            expires_at: "2100-01-02T03:04:05.000000006Z".into(),
            ttl: Duration::from_secs(300),
        }
    }

    fn now() -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_800_000_000)
    }

    #[test]
    fn record_verifies_only_for_its_own_name() {
        let (key, other) = (Keypair::generate_ed25519(), Keypair::generate_ed25519());
        let name = key.public().to_peer_id();
        let bytes = sign(&record(), &key).unwrap();
        assert_eq!(verify(&name, &bytes, now()).unwrap(), record());
        verify(&other.public().to_peer_id(), &bytes, now()).unwrap_err();
        for at in 0..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            // The V1 signature is not verified, so a record that is corrupted there is still accepted.
            if let Ok(read) = verify(&name, &bad, now()) {
                assert_eq!(read, record(), "byte {at}");
            }
        }
    }

    #[test]
    fn expired_record_is_rejected() {
        let key = Keypair::generate_ed25519();
        let old = Record { expires_at: "2020-01-02T03:04:05Z".into(), ..record() };
        let refused = verify(&key.public().to_peer_id(), &sign(&old, &key).unwrap(), now()).unwrap_err();
        assert_eq!(refused, "the record ended at 2020-01-02T03:04:05Z");
    }

    #[test]
    fn dht_validator_accepts_only_newer_records() {
        let key = Keypair::generate_ed25519();
        let dht_key = routing_key(&key.public().to_peer_id());
        let written = |sequence, year: u32| {
            let expires_at = format!("{year}-01-02T03:04:05Z");
            sign(&Record { sequence, expires_at, ..record() }, &key).unwrap()
        };
        let stored = written(7, 2100);
        assert!(is_better(&dht_key, &stored, None));
        for (sequence, year, expected) in
            [(8, 2090, true), (7, 2101, true), (7, 2100, false), (6, 2200, false)]
        {
            assert_eq!(
                is_better(&dht_key, &written(sequence, year), Some(&stored)),
                expected,
                "{sequence} {year}"
            );
        }
        assert!(!is_better(&dht_key, &written(9, 2020), Some(&stored)), "an expired record is rejected");
        assert!(
            !is_better(&routing_key(&PeerId::random()), &stored, None),
            "a record of another name is rejected"
        );
        assert!(!is_better(b"/pk/x", &stored, None));
    }

    #[test]
    fn secp256k1_record_round_trips() {
        let key = Keypair::generate_secp256k1();
        let bytes = sign(&record(), &key).unwrap();
        assert_eq!(verify(&key.public().to_peer_id(), &bytes, now()).unwrap(), record());
    }
}
