//! The output of the CBOR and JSON decoders: either a bounded number of values, or only the links.
//!
//! A value can take one byte in a block but 32 bytes in memory, so the number of values is limited.
//! DAG traversals need only the links, so they build no values and are not subject to that limit.

use std::ops::Range;

use cluster_types::Cid;

use super::error::shown;
use super::pb::PbLink;
use super::{Error, LongCid, Value};

/// Maximum number of values and map keys in a decoded block. Every CBOR or JSON block of up to
/// 1 MiB fits.
pub(super) const MAX_VALUES: usize = 1 << 20;

/// A callback that receives the links of a block in order. Returning an error stops the decoder.
pub(crate) type LinkVisitor<'a> = &'a mut dyn FnMut(PbLink) -> Result<(), Error>;

/// The destination of a decoder's output.
pub(super) enum Sink<'a> {
    /// Builds the decoded value and counts its nested values and keys.
    Values(usize),
    /// Reports links to a callback and discards all other values.
    Links(LinkVisitor<'a>),
}

/// A map that is being decoded.
#[derive(Default)]
pub(super) struct MapBuilder {
    entries: Vec<(Vec<u8>, Value)>,
    /// The concatenated keys of all entries, including discarded ones, for detecting duplicate
    /// keys.
    key_bytes: Vec<u8>,
    keys: Vec<Range<u32>>,
}

/// Returns an error if a block has more than [`MAX_VALUES`] values.
pub(super) fn check_count(n_values: usize) -> Result<(), Error> {
    if n_values > MAX_VALUES {
        return Err(Error::TooManyValues);
    }
    Ok(())
}

impl Sink<'_> {
    /// Returns a decoded link as a value, or reports it to the link callback and returns null.
    pub(super) fn link(&mut self, cid: Cid, long: Option<LongCid>) -> Result<Value, Error> {
        match self {
            Self::Values(_) => Ok(Value::link(cid, long)),
            Self::Links(visit) => visit(PbLink::unnamed(cid, long)).map(|()| Value::Null),
        }
    }

    /// Appends a decoded item to a list, or discards the item if only links are being collected.
    pub(super) fn push(&mut self, items: &mut Vec<Value>, item: Value) -> Result<(), Error> {
        if let Self::Values(n_values) = self {
            *n_values += 1;
            check_count(*n_values)?;
            items.push(item);
        }
        Ok(())
    }

    /// Adds a decoded key and value to the map that is being built.
    pub(super) fn insert(
        &mut self,
        map: &mut MapBuilder,
        key: Vec<u8>,
        value: Value,
    ) -> Result<(), Error> {
        let start = map.key_bytes.len();
        map.key_bytes.extend_from_slice(&key);
        let end = u32::try_from(map.key_bytes.len())
            .map_err(|_| Error::Invalid("the keys of a map exceed 4 GiB"))?;
        map.keys.push(start as u32..end);

        match self {
            Self::Values(n_values) => {
                *n_values += 2;
                check_count(*n_values)?;
                map.entries.push((key, value));
            }
            // The first two entries of a map are kept, because DAG-JSON needs them to tell a link
            // or bytes from an ordinary map.
            Self::Links(_) => match map.entries.len() {
                0 if key == b"/" || key == b"bytes" => map.entries.push((key, value)),
                0 | 1 => map.entries.push((key, Value::Null)),
                _ => {}
            },
        }
        Ok(())
    }
}

impl MapBuilder {
    /// Returns the number of map entries that were decoded, including those that were not kept.
    pub(super) fn n_entries(&self) -> usize {
        self.keys.len()
    }

    /// Returns the map's entries. Fails if a key occurs twice.
    pub(super) fn finish(self) -> Result<Vec<(Vec<u8>, Value)>, Error> {
        let Self {
            mut entries,
            key_bytes,
            mut keys,
        } = self;

        let key = |range: &Range<u32>| &key_bytes[range.start as usize..range.end as usize];
        keys.sort_unstable_by_key(key);
        if let Some(pair) = keys.windows(2).find(|pair| key(&pair[0]) == key(&pair[1])) {
            return Err(Error::RepeatedKey(shown(key(&pair[0]))));
        }

        entries.shrink_to_fit();
        Ok(entries)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{DAG_CBOR, DAG_JSON, cbor, decode_json, each_link, encode, value};
    use super::*;

    fn links(codec: u64, block: &[u8]) -> Result<Vec<String>, Error> {
        let mut found = Vec::new();
        each_link(
            &Cid::new_v1(codec, Default::default()),
            block,
            &mut |link| {
                found.push(link.cid.to_string());
                Ok(())
            },
        )?;
        Ok(found)
    }

    #[test]
    fn links_are_readable_in_a_block_over_the_value_limit() {
        let mut block = Vec::new();
        cbor::put_head(&mut block, 4, MAX_VALUES as u64 + 1);
        block.resize(block.len() + MAX_VALUES, 0);
        block.extend([0xd8, 0x2a, 0x45, 0, 1, 0x55, 0, 0]);
        let error = value(&Cid::new_v1(DAG_CBOR, Default::default()), &block).unwrap_err();
        assert_eq!(error, Error::TooManyValues);
        assert_eq!(links(DAG_CBOR, &block).unwrap(), ["bafkqaaa"]);
        assert!(size_of::<Result<Value, Error>>() <= 32);
    }

    #[test]
    fn reading_only_the_links_accepts_and_refuses_the_same_blocks() {
        let text = br#"{"a":{"/":{"bytes":"AQI"}},"b":[{"/":"bafkqaaa"}],"c":1,"d":{"e":{"/":"bafkqaalb"}}}"#;
        for codec in [DAG_JSON, DAG_CBOR] {
            let block = encode(codec, &decode_json(text, true).unwrap()).unwrap();
            assert_eq!(links(codec, &block).unwrap(), ["bafkqaaa", "bafkqaalb"]);
        }
        for bad in [
            r#"{"/":"x"}"#,
            r#"{"/":{"bytes":"!"}}"#,
            r#"{"a":1,"b":1,"c":1,"c":2}"#,
        ] {
            let expected = decode_json(bad.as_bytes(), true).unwrap_err();
            assert_eq!(links(DAG_JSON, bad.as_bytes()), Err(expected));
        }
    }
}
