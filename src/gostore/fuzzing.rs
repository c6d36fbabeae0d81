//! Runs each decoder on arbitrary bytes, behind the checksums that would keep a fuzzer's input from
//! reaching it.

use crate::badger::{self, Version as Badger};
use crate::error::Decoded;
use crate::merge::Rows;
use crate::pebble::manifest::Manifest;
use crate::pebble::table::{self, Version};
use crate::{bytes, crdt, pebble, raft};

/// Decodes `data` after its first byte, which selects the decoder. Returns whether the data is
/// valid.
pub fn decode(data: &[u8]) -> bool {
    data.split_first()
        .is_some_and(|(decoder, data)| run(*decoder, data).is_ok())
}

fn run(decoder: u8, data: &[u8]) -> Decoded<()> {
    let rows = &mut Rows::default();
    match decoder % 18 {
        0 => table::decode_data(data, Version(0), rows),
        1 => table::decode_data(data, Version(4), rows),
        2 => table::decode_data(data, Version(7), rows),
        3 => table::decode_index(data, Version(0)).map(drop),
        4 => table::decode_index(data, Version(7)).map(drop),
        5 => Manifest::default().apply(data),
        6 => pebble::decode_batch(data, |row| rows.push(row)),
        7 => {
            let _ = [None, Some(2)].map(|number| pebble::log::decode_chunk(data, number));
            Ok(())
        }
        8 => bytes::decompress_snappy(data).map(drop),
        9 => badger::table::decode_block_1(data, rows),
        10 => badger::table::decode_block_3(data, rows),
        11 => badger::table::decode_index(data).map(drop),
        12 => badger::apply_changes(data, Badger::Three, &mut Default::default()),
        13 => badger::decode_manifest(data).map(drop),
        14 => {
            let entries = [Badger::One, Badger::Three]
                .map(|version| badger::log::Entry::decode(data, version));
            entries
                .iter()
                .flatten()
                .try_for_each(|entry| entry.row().map(drop))
        }
        15 => raft::bolt::decode_page(data, true, &mut |_, _| Ok(())).map(drop),
        16 => raft::apply(data, &mut raft::Position::default()).map(drop),
        _ => {
            let (name, value) = data.split_at(memchr::memchr(b' ', data).unwrap_or(0));
            crdt::decode(name, value.get(1..).unwrap_or_default()).map(drop)
        }
    }
}
