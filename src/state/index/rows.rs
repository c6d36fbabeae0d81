//! What the rows of the index look like.
//!
//! | a row begins with | then |
//! | --- | --- |
//! | 1 | the name without its case, 0 |
//! | 2 | a key of metadata, 0, its value, 0 |
//! | 3 | when the pin expires, in 5 bytes |
//! | 4 | when it was written, in 5 bytes |
//! | 5 | 8 bytes of the id of a peer it is allocated to; zeros where it is for all peers |
//! | 6 | nothing: the pin is no ordinary one, but a meta pin, a cluster DAG or a shard |
//!
//! and ends with a [`Reference`]. All are in the order of their bytes, which is that of [`PinSort::place`].

use std::ops::ControlFlow;

use cluster_compat::types::{PeerId, Pin, PinSort, PinType, expires, sorted_text, sorted_time};
use store::{KvRead, Table};
use wire::{key, pin_pb};

use crate::Error;
use crate::pinset::read_pin;

pub(super) const NAME: u8 = 1;
pub(super) const METADATA: u8 = 2;
pub(super) const EXPIRES: u8 = 3;
pub(super) const CREATED: u8 = 4;
pub(super) const PEER: u8 = 5;
pub(super) const SHARDED: u8 = 6;

/// Digits of a key that its rows have.
const REFERENCE_DIGITS: usize = 16;

/// The beginning of a key of the pinset, five bits a digit, in the order of the keys.
pub(super) type Reference = [u8; REFERENCE_DIGITS * 5 / 8];

/// Bytes of a key or value of metadata that count.
pub(super) const MAX_METADATA_BYTES: usize = 200;

/// Bytes of a peer's id that count: its last ones, which are random.
const PEER_BYTES: usize = 8;

/// The rows of a stored pin; none for what no listing shows.
pub(super) fn of(key: &[u8], value: &[u8]) -> Vec<Vec<u8>> {
    let pin = key::to_cid(key).and_then(|cid| pin_pb::decode_as(cid, value).ok());
    pin.map(|pin| of_pin(&pin, &reference(key))).unwrap_or_default()
}

fn of_pin(pin: &Pin, reference: &Reference) -> Vec<Vec<u8>> {
    let options = &pin.options;
    let mut rows = vec![sorted_time(pin.timestamp).to_vec()];
    rows[0].insert(0, CREATED);
    if !options.name.is_empty() {
        rows.push(name(&options.name));
    }
    if expires(pin) {
        rows.push([&[EXPIRES], &sorted_time(options.expire_at)[..]].concat());
    }
    rows.extend(options.metadata.iter().flatten().map(|(key, value)| metadata(key, value)));
    match pin.allocations.as_deref() {
        None | Some([]) => rows.push(all_peers()),
        Some(peers) => rows.extend(peers.iter().map(peer)),
    }
    if pin.pin_type != PinType::Data {
        rows.push(vec![SHARDED]);
    }
    rows.iter_mut().for_each(|row| row.extend_from_slice(reference));
    rows
}

/// What the rows of a name begin with.
pub(super) fn name(name: &str) -> Vec<u8> {
    let mut row = names_from(name);
    row.push(0);
    row
}

/// What the rows of all names with a beginning begin with.
pub(super) fn names_from(beginning: &str) -> Vec<u8> {
    [&[NAME], &sorted_text(beginning)[..]].concat()
}

/// What the rows of a pair of metadata begin with.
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

/// What the rows of an allocated peer begin with.
pub(super) fn peer(peer: &PeerId) -> Vec<u8> {
    let id = peer.to_bytes();
    let mut row = vec![PEER];
    row.extend_from_slice(&id[id.len().saturating_sub(PEER_BYTES)..]);
    row
}

/// What the rows of pins for all peers begin with.
pub(super) fn all_peers() -> Vec<u8> {
    vec![PEER, 0, 0, 0, 0, 0, 0, 0, 0]
}

/// What the rows begin with that are in an order.
pub(super) const fn tag(order: PinSort) -> Option<u8> {
    match order {
        PinSort::Cid => None,
        PinSort::Name => Some(NAME),
        PinSort::Created => Some(CREATED),
        PinSort::Expires => Some(EXPIRES),
    }
}

/// What a row is sorted by, without what it begins and ends with.
pub(super) fn value(row: &[u8]) -> &[u8] {
    let end = row.len().saturating_sub(size_of::<Reference>());
    let value = row.get(1..end).unwrap_or_default();
    if row.first() == Some(&NAME) { value.strip_suffix(&[0]).unwrap_or(value) } else { value }
}

/// The reference that a row ends with.
pub(super) fn reference_of(row: &[u8]) -> Reference {
    row.last_chunk().copied().unwrap_or_default()
}

/// Where a digit of base32 stands in the order of the characters.
const fn rank(digit: u8) -> u8 {
    match digit {
        b'2'..=b'7' => digit - b'2',
        b'A'..=b'Z' => digit - b'A' + 6,
        _ => 0,
    }
}

const fn digit(rank: u8) -> u8 {
    if rank < 6 { rank + b'2' } else { rank - 6 + b'A' }
}

/// The reference of a key of the pinset.
pub(super) fn reference(key: &[u8]) -> Reference {
    of_digits(key.strip_prefix(b"/").unwrap_or(key))
}

/// The reference of a key without its slash. What is missing counts as the least digit.
pub(super) fn of_digits(digits: &[u8]) -> Reference {
    let mut reference = Reference::default();
    for (part, bytes) in digits.chunks(8).zip(reference.chunks_mut(5)) {
        let bits = (0..8).fold(0, |bits, at| bits << 5 | u64::from(part.get(at).map_or(0, |c| rank(*c))));
        let [_, _, _, packed @ ..] = bits.to_be_bytes();
        bytes.copy_from_slice(&packed);
    }
    reference
}

/// The digits of a reference, those that may be missing included.
pub(super) fn digits(reference: &Reference) -> Vec<u8> {
    let mut digits = Vec::with_capacity(REFERENCE_DIGITS + 2);
    for bytes in reference.chunks(5) {
        let bits = bytes.iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte));
        digits.extend((0..8).rev().map(|at| digit((bits >> (5 * at) & 31) as u8)));
    }
    digits
}

/// What the keys of a reference begin with, and some others: the slash, and its digits but for those that may be missing.
pub(super) fn prefix(reference: &Reference) -> Vec<u8> {
    let mut key = digits(reference);
    key.insert(0, b'/');
    while key.last() == Some(&digit(0)) {
        key.pop();
    }
    key
}

/// The pins of a reference: one, but for rare cases.
pub(super) fn pins_of(view: &dyn KvRead, reference: &Reference) -> Result<Vec<Pin>, Error> {
    let mut pins = Vec::new();
    view.scan(Table::Values, &prefix(reference), None, &mut |key, value| {
        if self::reference(key) == *reference {
            pins.extend(read_pin(key, value));
        }
        ControlFlow::Continue(())
    })?;
    Ok(pins)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_in_the_order_of_the_keys_and_lead_back_to_them() {
        let mut keys: Vec<String> =
            (0..2000u64).map(|n| key::of_cid(&wire::crdt_pb::node_cid(&n.to_be_bytes()))).collect();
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
