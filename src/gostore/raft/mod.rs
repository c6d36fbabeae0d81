//! The Raft directory of a Go peer: the newest snapshot, and the entries of the BoltDB log that
//! follow it.
//!
//! The last entries of a log may be uncommitted. They are applied too, as they would be if the peer
//! became the leader.
//!
//! A directory that has lost `raft.db` looks like one after Go's `state import`, so only its
//! snapshot is read. A changed byte in a value of `raft.db` can go unnoticed too.

pub(crate) mod bolt;
mod snapshot;

use std::path::{Path, PathBuf};

use cluster_types::sort::{Sorted, Sorter};
use cluster_types::{PeerId, Pin, parse_peer_id};
use wire::msgpack::Reader;
use wire::{key, pin_pb};

use self::bolt::Bolt;
use self::snapshot::Snapshot;
use crate::bytes::be;
use crate::directory::{self, Input};
use crate::error::{Decoded, Error, InFile as _, damaged, require, unsupported};

// The types of log entries. hashicorp/raft 1.7.3, `log.go`.
const COMMAND: u64 = 0;
const NO_OPERATION: u64 = 1;
const BARRIER: u64 = 4;
const CONFIGURATION: u64 = 5;

// The types of commands. ipfs-cluster 1.1.6, `consensus/raft/log_op.go`.
const PIN: u64 = 1;
const UNPIN: u64 = 2;

/// Where a log ends, and who the members are at that point.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Position {
    /// The term of the last entry.
    pub term: u64,
    /// The index of the last entry.
    pub index: u64,
    /// The latest membership, committed or not. It is empty if the peer never joined a cluster.
    pub members: Vec<PeerId>,
}

/// The pins of a Raft directory in key order.
pub struct Pins {
    /// The encoded pins by key. An empty value stands for an unpin.
    sorted: Sorted,
    directory: PathBuf,
}

/// Reads and verifies a Raft directory. `scratch` is a directory for temporary files. Performs
/// blocking I/O.
pub fn read(directory: &Path, scratch: &Path) -> Result<(Position, Pins), Error> {
    let log_path = directory.join("raft.db");
    let log = directory::lock(&log_path)?;
    let mut sorter = Sorter::new(scratch);
    let mut position = Position::default();

    if let Some(snapshot) = Snapshot::newest(&directory.join("snapshots"))? {
        snapshot.scan(|key, value| Ok(sorter.push(key, value)?))?;
        position = snapshot.position;
    }

    // Go's `state import` writes only a snapshot.
    if let Some(file) = log {
        let len = file.metadata().in_file(&log_path)?.len();
        replay(Input { file, len }, &mut position, &mut sorter).in_file(&log_path)?;
    }

    let pins = Pins {
        sorted: sorter.finish().in_file(directory)?,
        directory: directory.to_owned(),
    };
    Ok((position, pins))
}

fn replay(input: Input, position: &mut Position, sorter: &mut Sorter) -> Decoded<()> {
    let snapshot_index = position.index;
    let has_log = Bolt::open(input)?.scan(b"logs", &mut |key, entry| {
        require(key.len() == 8, "a log entry has an invalid key")?;
        if be(key) <= snapshot_index {
            return Ok(());
        }

        if let Some((key, value)) = apply(entry, position)? {
            sorter.push(key.as_bytes(), &value)?;
        }
        require(
            be(key) == position.index,
            "a log entry has another index than its key",
        )
    })?;
    require(has_log, "it has no log")
}

/// Advances `position` by one log entry. If the entry changes a pin, returns the pin's key and its
/// new value.
pub(crate) fn apply(entry: &[u8], position: &mut Position) -> Decoded<Option<(String, Vec<u8>)>> {
    let mut numbers = [None; 3];
    let mut data = None;
    Reader::new(entry).record(&["Index", "Term", "Type", "Data"], |reader, field| {
        match numbers.get_mut(field) {
            Some(number) => *number = Some(reader.uint()?),
            None => data = Some(reader.bytes()?),
        }
        Ok(())
    })?;
    let ([Some(index), Some(term), Some(kind)], Some(data)) = (numbers, data) else {
        return Err(damaged("a log entry lacks a field"));
    };

    if position.index.checked_add(1) != Some(index) {
        let last = position.index;
        return Err(damaged(format!(
            "entry {index} follows entry {last}, so a snapshot or a part of the log is lost"
        )));
    }

    position.index = index;
    position.term = term;
    match kind {
        COMMAND => return decode_command(&data).map(Some),
        NO_OPERATION | BARRIER => {}
        CONFIGURATION => position.members = decode_members(&data)?,
        other => return Err(unsupported(format!("log entries of type {other}"))),
    }
    Ok(None)
}

fn decode_command(data: &[u8]) -> Decoded<(String, Vec<u8>)> {
    let mut pin = None;
    let mut operation = 0;
    Reader::new(data).record(&["c", "p"], |reader, field| {
        match field {
            0 => pin = Some(wire::pin::read(reader)?),
            _ => operation = reader.uint()?,
        }
        Ok(())
    })?;

    match (pin, operation) {
        (Some(pin), PIN) => Ok((key::of_cid(&pin.cid), pin_pb::encode(&pin))),
        (Some(pin), UNPIN) => Ok((key::of_cid(&pin.cid), Vec::new())),
        _ => Err(damaged("a log entry is neither a pin nor an unpin")),
    }
}

fn decode_members(data: &[u8]) -> Decoded<Vec<PeerId>> {
    let mut ids = Vec::new();
    Reader::new(data).record(&["Servers"], |reader, _| {
        reader
            .list(|server| server.record(&["ID"], |id, _| id.text().map(|id| ids.push(id))))
            .map(drop)
    })?;
    parse_members(ids)
}

fn parse_members(ids: Vec<String>) -> Decoded<Vec<PeerId>> {
    require(!ids.is_empty(), "a membership is empty")?;
    ids.iter()
        .map(|id| parse_peer_id(id).map_err(|_| damaged(format!("{id:?} is not a peer id"))))
        .collect()
}

fn decode_pin(key: &[u8], value: &[u8]) -> Decoded<Pin> {
    let cid = key::to_cid(key).ok_or_else(|| damaged("the key of a pin is not a CID"))?;
    Ok(pin_pb::decode_as(cid, value)?)
}

impl Iterator for Pins {
    type Item = Result<Pin, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.sorted.next().in_file(&self.directory).transpose()? {
                Ok((_, [])) => {}
                Ok((key, value)) => return Some(decode_pin(key, value).in_file(&self.directory)),
                Err(cause) => return Some(Err(cause)),
            }
        }
    }
}
