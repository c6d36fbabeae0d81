//! The rows of Kubo's LevelDB that are taken over: pins, the MFS root, IPNS records and filestore
//! references.

use std::collections::BTreeMap;

use ::blockstore::{Pin, PinKind};
use base::protobuf::{Fields, Value as Field};
use cluster_compat::types::{Cid, PeerId};
use data_encoding::BASE32_NOPAD;
use ipld::Value;

use super::Leftovers;

#[derive(Default)]
pub(super) struct Datastore {
    pub(super) pins: BTreeMap<Cid, Pin>,
    pub(super) mfs_root: Option<Cid>,
    /// The signed records of the repository's own names. A name can have several.
    pub(super) records: Vec<(PeerId, Vec<u8>)>,
    pub(super) references: Vec<Reference>,
}

/// A block that is a part of a file outside the repository. Go: boxo `filestore/pb`, `DataObj`.
pub(super) struct Reference {
    pub(super) cid: Cid,
    /// A URL, or a path that starts at the parent of the repository.
    pub(super) path: String,
    pub(super) offset: u64,
    pub(super) n_bytes: u64,
}

impl Datastore {
    /// Reads the whole store. Only the IPNS records of `names` are kept.
    pub(super) fn read(
        store: &mut gostore::Store,
        names: &[PeerId],
        left: &mut Leftovers,
    ) -> Result<Self, gostore::Error> {
        let mut data = Self::default();
        while let Some((key, value)) = store.next()? {
            if data.add(key, value, names).is_none() {
                left.lose(format!(
                    "the row {} of the datastore, which cannot be decoded",
                    key.escape_ascii()
                ));
            }
        }
        Ok(data)
    }

    /// Returns `None` if the row is needed, but damaged.
    fn add(&mut self, key: &[u8], value: &[u8], names: &[PeerId]) -> Option<()> {
        if key.starts_with(b"/pins/pin/") {
            self.add_pin(&ipld::decode_cbor(value, true).ok()?)?;
        } else if key == b"/local/filesroot" {
            self.mfs_root = Some(Cid::try_from(value).ok()?);
        } else if let Some(hash) = key.strip_prefix(b"/filestore/") {
            self.references.push(decode_reference(hash, value)?);
        } else if let Some(name) = key.strip_prefix(b"/ipns/") {
            let name = BASE32_NOPAD.decode(name).ok()?;
            if let Some(name) = own_name(&name, names) {
                self.records.push((name, value.to_vec()));
            }
        } else if let Some(record) = dht_record(key, value, names) {
            // The DHT's copy is newer if another program has published the name.
            self.records.push(record);
        }
        Some(())
    }

    /// Go: boxo `pinning/pinner/dspinner`. A CID can have several pins.
    fn add_pin(&mut self, row: &Value) -> Option<()> {
        let Value::Bytes(cid) = row.step("cid")? else {
            return None;
        };
        let kind = match row.step("mode")? {
            Value::Int(0) => PinKind::Recursive,
            Value::Int(1) => PinKind::Direct,
            _ => return None,
        };

        let pin = self
            .pins
            .entry(Cid::try_from(&cid[..]).ok()?)
            .or_insert(Pin {
                kind,
                name: String::new(),
            });

        if kind == PinKind::Recursive {
            pin.kind = kind;
        }
        if pin.name.is_empty()
            && let Some(Value::Text(name)) = row.step("name")
        {
            pin.name = String::from_utf8_lossy(name).into_owned();
        }
        Some(())
    }
}

/// Decodes a row of the filestore. `hash` is the end of its key.
fn decode_reference(hash: &[u8], value: &[u8]) -> Option<Reference> {
    let Field::Bytes(path) = field(value, 1)? else {
        return None;
    };
    let number = |n| match field(value, n) {
        Some(Field::Varint(number)) => number,
        _ => 0,
    };

    Some(Reference {
        cid: raw_cid(hash)?,
        path: String::from_utf8(path.to_vec()).ok()?,
        offset: number(2),
        n_bytes: number(3),
    })
}

/// Returns the name and its record, if the row is the DHT's copy of the record of one of `names`.
fn dht_record(key: &[u8], value: &[u8], names: &[PeerId]) -> Option<(PeerId, Vec<u8>)> {
    // Before version 0.43, Kubo kept these rows at the root.
    let encoded = key.strip_prefix(b"/dht/ipns").unwrap_or(key);
    let key = BASE32_NOPAD.decode(encoded.strip_prefix(b"/")?).ok()?;
    let name = own_name(key.strip_prefix(b"/ipns/")?, names)?;

    match field(value, 2)? {
        Field::Bytes(record) => Some((name, record.to_vec())),
        _ => None,
    }
}

/// Decodes an IPNS name, if it is one of `names`.
fn own_name(name: &[u8], names: &[PeerId]) -> Option<PeerId> {
    PeerId::from_bytes(name)
        .ok()
        .filter(|name| names.contains(name))
}

/// Returns a field of a protobuf message.
fn field(message: &[u8], wanted: u32) -> Option<Field<'_>> {
    let mut fields = Fields::new(message);
    std::iter::from_fn(|| fields.next().ok()?)
        .find(|(number, _)| *number == wanted)
        .map(|(_, value)| value)
}

/// Converts the key of a block, which is its multihash in base 32.
pub(super) fn raw_cid(key: &[u8]) -> Option<Cid> {
    let hash = BASE32_NOPAD.decode(key).ok()?;
    let bytes = [&[1, ipld::RAW as u8][..], &hash].concat();
    Cid::try_from(&bytes[..])
        .ok()
        .filter(|cid| cid.encoded_len() == bytes.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pin_is_decoded_and_a_cut_one_is_reported() {
        let cid = raw_cid(b"CIQFTFEEHEDF6KLBT32BFAGLXEZL4UWFNWM4LFTLMXQBCERZ6CMLX3Y").unwrap();
        let row = [
            &b"\xa3ccidX\x24"[..],
            &cid.to_bytes(),
            b"dmode\x01dnamecdir",
        ]
        .concat();
        let mut data = Datastore::default();
        for len in 0..row.len() {
            assert_eq!(data.add(b"/pins/pin/1", &row[..len], &[]), None);
        }
        assert_eq!(data.add(b"/pins/pin/1", &row, &[]), Some(()));
        assert_eq!(
            data.pins[&cid],
            Pin {
                kind: PinKind::Direct,
                name: "dir".into()
            }
        );
    }

    #[test]
    fn copy_of_the_dht_is_found_under_both_of_its_keys() {
        let name: PeerId = "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM"
            .parse()
            .unwrap();
        let encoded = BASE32_NOPAD.encode(&[&b"/ipns/"[..], &name.to_bytes()].concat());

        for key in [format!("/{encoded}"), format!("/dht/ipns/{encoded}")] {
            let mut data = Datastore::default();
            data.add(key.as_bytes(), b"\x12\x06record", &[name])
                .unwrap();
            assert_eq!(data.records, [(name, b"record".to_vec())], "{key}");
        }
    }
}
