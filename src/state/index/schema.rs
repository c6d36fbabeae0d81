//! The key layout of the index.
//!
//! | tag byte | indexed value |
//! | --- | --- |
//! | 1 | the case-folded name, 0 |
//! | 2 | a metadata key, 0, its value, 0 |
//! | 3 | the expiry time, 5 bytes |
//! | 4 | the pin's timestamp, 5 bytes |
//! | 5 | the last 8 bytes of an allocated peer's id; zeros if the pin is allocated to all peers |
//! | 6 | nothing; the row marks a meta pin, a cluster DAG or a shard |
//! | 7 | the ID of an allocation; all of its pins share this row |
//! | 8 | the ID of an allocation; 0 and the expiry time, or 1 and the timestamp; the whole CID |
//!
//! Each key with a tag up to 6 ends with a [`Reference`] to the pin. The byte order of those keys
//! matches the order of [`PinSort::place`].

use std::ops::ControlFlow;

use cluster_types::go::time::Time;
use cluster_types::{PeerId, Pin, PinSort, PinType, expires, sorted_text, sorted_time};
use store::{KvRead, Table};
use wire::{crdt_pb, key, pin_pb};

use crate::Error;
use crate::census::Allocation;
use crate::pinset::read_pin;

pub(super) const NAME: u8 = 1;
pub(super) const METADATA: u8 = 2;
pub(super) const EXPIRES: u8 = 3;
pub(super) const CREATED: u8 = 4;
pub(super) const PEER: u8 = 5;
pub(super) const SHARDED: u8 = 6;
pub(super) const GROUP: u8 = 7;
const GROUPED: u8 = 8;

/// The bytes that tell which time follows in a row with the tag [`GROUPED`]. Expired pins sort
/// first. The timestamp makes new pins neighbours, so that a transaction changes few pages.
const BY_EXPIRY: u8 = 0;
const BY_TIMESTAMP: u8 = 1;

/// The ID of an allocation is this many bytes of its SHA-256 hash.
const ALLOCATION_ID_BYTES: usize = 12;

/// Length of an encoded time.
const TIME_BYTES: usize = 5;

/// Number of base32 digits of a pinset key that an index row stores.
const REFERENCE_DIGITS: usize = 16;

/// A pointer from an index row to a pin: a prefix of the pinset key, packed at five bits per digit,
/// preserving order.
pub(super) type Reference = [u8; REFERENCE_DIGITS * 5 / 8];

/// Metadata keys and values are truncated to this many bytes in the index.
pub(super) const MAX_METADATA_BYTES: usize = 200;

/// Number of trailing bytes of a peer id that the index stores. The leading bytes are the same for
/// most peers.
const PEER_BYTES: usize = 8;

/// Returns the index keys of a stored pin. A pin that cannot be decoded has none.
pub(super) fn of(key: &[u8], value: &[u8]) -> Vec<Vec<u8>> {
    let pin = key::to_cid(key).and_then(|cid| pin_pb::decode_as(cid, value).ok());
    pin.map(|pin| of_pin(&pin, key)).unwrap_or_default()
}

fn of_pin(pin: &Pin, key: &[u8]) -> Vec<Vec<u8>> {
    let options = &pin.options;
    let mut rows = vec![sorted_time(pin.timestamp).to_vec()];
    rows[0].insert(0, CREATED);

    if !options.name.is_empty() {
        rows.push(name(&options.name));
    }
    if expires(pin) {
        rows.push([&[EXPIRES], &sorted_time(options.expire_at)[..]].concat());
    }
    for (key, value) in options.metadata.iter().flatten() {
        rows.push(metadata(key, value));
    }
    match pin.allocations.as_deref() {
        None | Some([]) => rows.push(all_peers()),
        Some(peers) => rows.extend(peers.iter().map(peer)),
    }
    if pin.pin_type != PinType::Data {
        rows.push(vec![SHARDED]);
    }

    let reference = reference(key);
    for row in &mut rows {
        row.extend_from_slice(&reference);
    }

    if let Some(id) = allocation_id(pin)
        && let Some(cid) = key::decode_key(key)
    {
        rows.push([&[GROUP], &id[..]].concat());
        rows.push(grouped_row(&id, pin, &cid));
    }

    debug_assert!(
        rows.iter().all(|row| row.len() < 511),
        "the store hashes long keys, which breaks their order"
    );
    rows
}

/// Returns the ID of a pin's allocation, unless the pin never needs replicas.
fn allocation_id(pin: &Pin) -> Option<[u8; ALLOCATION_ID_BYTES]> {
    let mut encoded = Vec::new();
    match Allocation::before_expiry(pin)? {
        Allocation::Everywhere { min } => encoded.extend((min as u64).to_be_bytes()),
        Allocation::Peers { peers, min, max } => {
            encoded.extend((min as u64).to_be_bytes());
            encoded.extend((max as u64).to_be_bytes());
            // A peer ID contains its own length.
            encoded.extend(peers.iter().flat_map(|peer| peer.to_bytes()));
        }
    }

    let hashed = crdt_pb::node_cid(&encoded);
    hashed.hash().digest().first_chunk().copied()
}

/// Returns the index key prefix for the pins of an allocation.
pub(super) fn grouped(id: &[u8]) -> Vec<u8> {
    [&[GROUPED], id].concat()
}

/// Returns the row that lists a pin under its allocation. It has the whole CID, because any number
/// of pins can share a reference, and each health summary would search among them.
fn grouped_row(id: &[u8], pin: &Pin, cid: &[u8]) -> Vec<u8> {
    let mut row = grouped(id);
    // The parts of a sharded pin live as long as its root.
    if pin.pin_type == PinType::Data && expires(pin) {
        row.push(BY_EXPIRY);
        row.extend(sorted_time(pin.options.expire_at));
    } else {
        row.push(BY_TIMESTAMP);
        row.extend(sorted_time(pin.timestamp));
    }

    row.extend_from_slice(cid);
    row
}

/// Returns when the pin of a [`grouped_row`] stops needing replicas, if it ever does.
pub(super) fn expiry_of(row: &[u8]) -> Option<Time> {
    let time = row.get(1 + ALLOCATION_ID_BYTES..)?;
    let bytes = time.strip_prefix(&[BY_EXPIRY])?.get(..TIME_BYTES)?;
    let seconds = bytes
        .iter()
        .fold(0, |seconds, byte| seconds << 8 | i64::from(*byte));
    Some(Time::from_unix(seconds, 0))
}

/// Returns the binary CID at the end of a [`grouped_row`].
pub(super) fn cid_of(row: &[u8]) -> &[u8] {
    row.get(1 + ALLOCATION_ID_BYTES + 1 + TIME_BYTES..)
        .unwrap_or_default()
}

/// Returns the index key prefix for an exact name.
pub(super) fn name(name: &str) -> Vec<u8> {
    let mut row = names_from(name);
    row.push(0);
    row
}

/// Returns the index key prefix for all names that start with `beginning`.
pub(super) fn names_from(beginning: &str) -> Vec<u8> {
    [&[NAME], &sorted_text(beginning)[..]].concat()
}

/// Returns the index key prefix for a metadata key and value.
pub(super) fn metadata(key: &str, value: &str) -> Vec<u8> {
    let mut row = vec![METADATA];
    for text in [key, value] {
        let mut text = sorted_text(text);
        text.truncate(MAX_METADATA_BYTES);
        row.extend(text);
        row.push(0);
    }
    row
}

/// Returns the index key prefix for the pins allocated to a peer.
pub(super) fn peer(peer: &PeerId) -> Vec<u8> {
    let id = peer.to_bytes();
    let mut row = vec![PEER];
    row.extend_from_slice(&id[id.len().saturating_sub(PEER_BYTES)..]);
    row
}

/// Returns the index key prefix for the pins that are allocated to all peers.
pub(super) fn all_peers() -> Vec<u8> {
    vec![PEER, 0, 0, 0, 0, 0, 0, 0, 0]
}

/// Returns the tag byte of the index rows for a sort order. The CID order needs no index.
pub(super) const fn tag(order: PinSort) -> Option<u8> {
    match order {
        PinSort::Cid => None,
        PinSort::Name => Some(NAME),
        PinSort::Created => Some(CREATED),
        PinSort::Expires => Some(EXPIRES),
    }
}

/// Returns the indexed value in an index key, without the tag byte and the pin reference.
pub(super) fn value(row: &[u8]) -> &[u8] {
    let end = row.len().saturating_sub(size_of::<Reference>());
    let value = row.get(1..end).unwrap_or_default();
    if row.first() == Some(&NAME) {
        value.strip_suffix(&[0]).unwrap_or(value)
    } else {
        value
    }
}

/// Returns the pin reference at the end of an index key.
pub(super) fn reference_of(row: &[u8]) -> Reference {
    row.last_chunk().copied().unwrap_or_default()
}

/// Returns the rank of a base32 digit in ASCII order, in which `2` to `7` precede the letters.
const fn rank(digit: u8) -> u8 {
    match digit {
        b'2'..=b'7' => digit - b'2',
        b'A'..=b'Z' => digit - b'A' + 6,
        _ => 0,
    }
}

const fn digit(rank: u8) -> u8 {
    if rank < 6 {
        rank + b'2'
    } else {
        rank - 6 + b'A'
    }
}

/// Returns the packed reference for a pinset key.
pub(super) fn reference(key: &[u8]) -> Reference {
    of_digits(key.strip_prefix(b"/").unwrap_or(key))
}

/// Packs the base32 digits of a pinset key into a reference. A short key is padded with the lowest
/// digit.
pub(super) fn of_digits(digits: &[u8]) -> Reference {
    let mut reference = Reference::default();
    for (part, bytes) in digits.chunks(8).zip(reference.chunks_mut(5)) {
        let bits = (0..8).fold(0, |bits, at| {
            bits << 5 | u64::from(part.get(at).map_or(0, |c| rank(*c)))
        });
        let [_, _, _, packed @ ..] = bits.to_be_bytes();
        bytes.copy_from_slice(&packed);
    }
    reference
}

/// Unpacks a reference into base32 digits, including any padding.
pub(super) fn digits(reference: &Reference) -> Vec<u8> {
    let mut digits = Vec::with_capacity(REFERENCE_DIGITS + 2);
    for bytes in reference.chunks(5) {
        let bits = bytes
            .iter()
            .fold(0, |bits, byte| bits << 8 | u64::from(*byte));
        digits.extend((0..8).rev().map(|at| digit((bits >> (5 * at) & 31) as u8)));
    }
    digits
}

/// Returns a prefix of all pinset keys that have this reference. Trailing digits that may be
/// padding are dropped, so other keys can match too.
pub(super) fn prefix(reference: &Reference) -> Vec<u8> {
    let mut key = digits(reference);
    key.insert(0, b'/');
    while key.last() == Some(&digit(0)) {
        key.pop();
    }
    key
}

/// Loads the pins that a reference points to. There is usually exactly one.
pub(super) fn pins_of(view: &dyn KvRead, reference: &Reference) -> Result<Vec<Pin>, Error> {
    let mut pins = Vec::new();
    view.scan(
        Table::Values,
        &prefix(reference),
        None,
        &mut |key, value| {
            if self::reference(key) == *reference {
                pins.extend(read_pin(key, value));
            }
            ControlFlow::Continue(())
        },
    )?;
    Ok(pins)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_preserve_key_order_and_resolve_to_their_keys() {
        let mut keys: Vec<String> = (0..2000u64)
            .map(|n| key::of_cid(&wire::crdt_pb::node_cid(&n.to_be_bytes())))
            .collect();
        keys.extend(["/AFKQAAA".to_owned(), "/AFKQAAI2".to_owned()]);
        keys.sort();
        let references: Vec<Reference> = keys.iter().map(|key| reference(key.as_bytes())).collect();
        assert!(references.is_sorted());
        for (key, reference) in keys.iter().zip(&references) {
            assert!(key.as_bytes().starts_with(&prefix(reference)), "{key}");
            assert!(prefix(reference).len() > 6, "{key}");
        }
    }
}
