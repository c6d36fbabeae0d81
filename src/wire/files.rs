//! The record of a CID's size, kind and file names, and the messages of `Cluster.Files`. Only Rust
//! peers have this call.
//!
//! Sizes and kinds follow from the CID, so any known value is right. Names form a set that only
//! grows, apart from a cut-off time that only moves forward. Peers therefore converge by merging
//! records in any order.

use cluster_types::{Cid, FileInfo, FileKind, MAX_FILE_NAME_BYTES, MAX_FILE_NAMES};

use super::Error;
use super::msgpack::{Reader, Writer};

/// Maximum number of records in one message.
pub const MAX_RECORDS: usize = 256;

/// What is known about the content of one CID.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileRecord {
    pub kind: Option<FileKind>,
    pub size: Option<u64>,
    pub dag_size: Option<u64>,
    /// Names that were given before this time have been replaced. Times are Unix nanoseconds.
    names_since: i64,
    /// The names with the times at which they were given, the oldest first.
    names: Vec<(i64, String)>,
}

impl FileRecord {
    /// Creates a record without names.
    pub const fn new(kind: Option<FileKind>, size: Option<u64>, dag_size: Option<u64>) -> Self {
        Self {
            kind,
            size,
            dag_size,
            names_since: 0,
            names: Vec::new(),
        }
    }

    /// Adds what another record knows.
    pub fn merge(&mut self, other: &Self) {
        self.kind = self.kind.or(other.kind);
        self.size = self.size.or(other.size);
        self.dag_size = self.dag_size.or(other.dag_size);
        self.names_since = self.names_since.max(other.names_since);

        self.names.extend(other.names.iter().cloned());
        self.normalize();
    }

    /// Adds a name after the known ones, even if the clocks of other peers are ahead of `now`.
    pub fn add_name(&mut self, name: &str, now: i64) {
        self.names
            .push((now.max(self.named_at().saturating_add(1)), name.to_owned()));
        self.normalize();
    }

    /// Removes the names, also from the records into which this one is merged.
    pub fn clear_names(&mut self, now: i64) {
        self.names_since = now.max(self.named_at().saturating_add(1));
        self.names.clear();
    }

    /// Returns when the names last changed, or 0 if they never did.
    pub fn named_at(&self) -> i64 {
        self.names.last().map_or(self.names_since, |(at, _)| *at)
    }

    /// Keeps the oldest names, so that adding the same content again cannot hide the name that
    /// another user gave it.
    fn normalize(&mut self) {
        let mut names = std::mem::take(&mut self.names);
        names.sort_unstable();

        for (at, mut name) in names {
            name.truncate(name.floor_char_boundary(MAX_FILE_NAME_BYTES));
            let is_new = !name.is_empty() && self.names.iter().all(|(_, known)| *known != name);
            if is_new && at >= self.names_since && self.names.len() < MAX_FILE_NAMES {
                self.names.push((at, name));
            }
        }
    }

    /// Returns the record as clients see it.
    pub fn into_info(self) -> FileInfo {
        let mut names = self.names.into_iter().map(|(_, name)| name);
        let name = names.next().unwrap_or_default();
        FileInfo {
            name,
            other_names: names.collect(),
            kind: self.kind,
            size: self.size,
            dag_size: self.dag_size,
        }
    }

    /// Encodes the record for the database.
    pub fn encode(&self) -> Vec<u8> {
        Writer::one(|out| self.write(out, None))
    }

    /// Decodes a record of the database.
    pub fn decode(data: &[u8]) -> Result<Self, Error> {
        Ok(read(&mut Reader::new(data))?.1)
    }

    fn write(&self, out: &mut Writer, cid: Option<&Cid>) {
        let mut record = out.record();
        if cid.is_some() {
            record.cid("c", cid);
        }

        record.text("k", self.kind.map_or("", FileKind::as_str));
        // A size of 0 is known, so it is not omitted.
        for (key, size) in [("s", self.size), ("d", self.dag_size)] {
            if let Some(size) = size {
                record.field(key).uint(size);
            }
        }

        record.int("t", self.names_since);
        if !self.names.is_empty() {
            let list = record.field("n");
            list.list(self.names.len());
            for (at, name) in &self.names {
                list.list(2);
                list.int(*at);
                list.raw(name.as_bytes());
            }
        }
        record.end();
    }
}

fn read(reader: &mut Reader<'_>) -> Result<(Option<Cid>, FileRecord), Error> {
    const KEYS: [&str; 6] = ["c", "k", "s", "d", "t", "n"];
    let mut cid = None;
    let mut record = FileRecord::default();

    reader.record(&KEYS, |r, index| {
        match KEYS[index] {
            "c" => cid = r.cid()?,
            "k" => record.kind = Some(FileKind::parse(&r.text()?).unwrap_or(FileKind::Other)),
            "s" => record.size = Some(r.uint()?),
            "d" => record.dag_size = Some(r.uint()?),
            "t" => record.names_since = r.int()?,
            _ => record.names = r.list(read_name)?.unwrap_or_default(),
        }
        Ok(())
    })?;

    record.normalize();
    Ok((cid, record))
}

fn read_name(reader: &mut Reader<'_>) -> Result<(i64, String), Error> {
    let mut name = (0, String::new());
    reader.record(&["t", "n"], |r, index| {
        match index {
            0 => name.0 = r.int()?,
            _ => name.1 = r.text()?,
        }
        Ok(())
    })?;
    Ok(name)
}

/// Encodes the argument or the reply of `Cluster.Files`.
pub fn encode(records: &[(Cid, FileRecord)]) -> Vec<u8> {
    Writer::one(|out| {
        out.list(records.len());
        for (cid, record) in records {
            record.write(out, Some(cid));
        }
    })
}

/// Decodes the argument or the reply of `Cluster.Files`.
pub fn decode(data: &[u8]) -> Result<Vec<(Cid, FileRecord)>, Error> {
    let mut n_records = 0;
    let records = Reader::new(data).list(|r| {
        n_records += 1;
        let (cid, record) = read(r)?;
        if n_records > MAX_RECORDS {
            return Err(r.invalid(format!("more than {MAX_RECORDS} records")));
        }

        let cid = cid.ok_or_else(|| r.invalid("a record has no CID".into()))?;
        Ok((cid, record))
    })?;

    Ok(records.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crdt_pb::node_cid;

    /// Returns a seeded generator of numbers below its argument.
    fn generator(mut state: u64) -> impl FnMut(usize) -> usize {
        move |limit| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % limit
        }
    }

    fn names(record: &FileRecord) -> Vec<String> {
        record
            .clone()
            .into_info()
            .names()
            .map(str::to_owned)
            .collect()
    }

    #[test]
    fn the_first_name_stays_until_it_is_replaced_whatever_the_clocks_say() {
        let mut record = FileRecord::default();
        record.add_name("first", 100);
        (0..20).for_each(|n| record.add_name(&format!("later {n}"), 5));
        assert_eq!(
            (names(&record)[0].as_str(), names(&record).len()),
            ("first", MAX_FILE_NAMES)
        );
        let mut renamed = record.clone();
        renamed.clear_names(7);
        renamed.add_name(&"é".repeat(200), 7);
        record.merge(&renamed);
        assert_eq!(names(&record), ["é".repeat(127)]);
    }

    #[test]
    fn records_converge_survive_encoding_and_reject_damage_without_a_panic() {
        for seed in 0..200 {
            let mut below = generator(seed);
            let mut records = vec![FileRecord::new(Some(FileKind::File), Some(0), None); 3];
            for _ in 0..30 {
                let other = records[below(3)].clone();
                let now = below(50) as i64;
                let record = &mut records[below(3)];
                match below(8) {
                    0 => record.clear_names(now),
                    1 | 2 => record.merge(&other),
                    _ => record.add_name(&format!("name {}", below(12)), now),
                }
            }
            let message: Vec<_> = records
                .iter()
                .map(|record| (node_cid(b"a"), record.clone()))
                .collect();
            let mut bytes = encode(&message);
            assert_eq!(decode(&bytes).unwrap(), message, "seed {seed}");
            assert!(decode(&bytes[..below(bytes.len())]).is_err(), "seed {seed}");
            let at = below(bytes.len());
            bytes[at] = below(256) as u8;
            for (_, record) in decode(&bytes).unwrap_or_default() {
                assert_eq!(
                    FileRecord::decode(&record.encode()).unwrap(),
                    record,
                    "seed {seed}"
                );
            }
            for (to, from) in [
                (0, 1),
                (0, 2),
                (1, 0),
                (2, 0),
                (0, 1),
                (0, 2),
                (1, 0),
                (2, 0),
            ] {
                let other = records[from].clone();
                records[to].merge(&other);
            }
            assert!(
                records.iter().all(|record| *record == records[0]),
                "seed {seed}"
            );
        }
        assert!(
            decode(&encode(&vec![
                (node_cid(b"a"), FileRecord::default());
                MAX_RECORDS + 1
            ]))
            .is_err()
        );
    }
}
