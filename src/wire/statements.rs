//! Statements: what the members remember about a peer for the time when it is silent.
//!
//! They travel in the messages of `Cluster.Directives`.

use cluster_types::{Cid, PeerId};
use sha2::{Digest as _, Sha256};

use super::Error;
use super::msgpack::{Reader, Writer};

const KEYS: [&str; 7] = ["p", "v", "f", "i", "t", "l", "k"];

/// Maximum number of pins that a [`Clearance`] lists.
pub const MAX_LACKING: usize = 4096;

/// Maximum number of IPNS names that a [`Statement`] lists.
pub const MAX_IPNS_NAMES: usize = 256;

/// What is known about the content of one peer: the value of a last-writer-wins register.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Statement {
    pub peer: PeerId,
    /// Orders the writes to the register.
    pub version: u64,
    /// Whether the peer replicates an MFS that may have files.
    pub has_mfs: bool,
    /// The published IPNS names whose keys the peer's daemon has, sorted.
    pub ipns_names: Vec<PeerId>,
    pub clearance: Option<Clearance>,
}

/// The record that a drain has ended, and that the peer has accepted no content since.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Clearance {
    /// The drained peer, or the coordinator of its drain if the peer was silent.
    pub issuer: PeerId,
    /// When the pins were judged, in Unix seconds. The peer has nothing of later pins.
    pub at: i64,
    /// The sorted [`fingerprint`]s of the pins that were not safe, and of which the peer had
    /// nothing.
    pub lacking: Vec<u64>,
}

/// Returns a short hash of a CID.
pub fn fingerprint(cid: &Cid) -> u64 {
    let digest = Sha256::digest(cid.to_bytes());
    digest.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// Encodes one statement.
pub fn encode(statement: &Statement) -> Vec<u8> {
    Writer::one(|out| write(out, statement))
}

/// Decodes one statement.
pub fn decode(data: &[u8]) -> Result<Statement, Error> {
    read(&mut Reader::new(data))
}

pub(crate) fn write(out: &mut Writer, statement: &Statement) {
    let mut record = out.record();
    record.peer("p", Some(&statement.peer));
    record.uint("v", statement.version);
    record.bool("f", statement.has_mfs);
    if !statement.ipns_names.is_empty() {
        record.peers("k", Some(&statement.ipns_names));
    }

    if let Some(clearance) = &statement.clearance {
        let lacking = clearance.lacking.iter().flat_map(|hash| hash.to_be_bytes());
        record.peer("i", Some(&clearance.issuer));
        record.int("t", clearance.at);
        record.bytes("l", &lacking.collect::<Vec<u8>>());
    }
    record.end();
}

pub(crate) fn read(reader: &mut Reader<'_>) -> Result<Statement, Error> {
    let mut peer = None;
    let mut version = 0;
    let mut has_mfs = false;
    let mut ipns_names = Vec::new();
    let mut issuer = None;
    let mut at = 0;
    let mut hashes = Vec::new();

    reader.record(&KEYS, |r, index| {
        match KEYS[index] {
            "p" => peer = r.peer()?,
            "v" => version = r.uint()?,
            "f" => has_mfs = r.bool()?,
            "k" => ipns_names = r.peers()?.unwrap_or_default(),
            "i" => issuer = r.peer()?,
            "t" => at = r.int()?,
            _ => hashes = r.bytes()?,
        }
        Ok(())
    })?;

    let peer = peer.ok_or_else(|| reader.invalid("a statement lacks its peer".into()))?;
    let (hashes, _) = hashes.as_chunks();
    let hashes = hashes.iter().take(MAX_LACKING).copied();
    let mut lacking: Vec<u64> = hashes.map(u64::from_be_bytes).collect();
    lacking.sort_unstable();
    ipns_names.truncate(MAX_IPNS_NAMES);

    Ok(Statement {
        peer,
        version,
        has_mfs,
        ipns_names,
        clearance: issuer.map(|issuer| Clearance {
            issuer,
            at,
            lacking,
        }),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statement_survives_encoding_and_every_truncation_is_an_error() {
        let clearance = Clearance {
            issuer: PeerId::random(),
            at: 1_700_000_000,
            lacking: vec![0, 7, u64::MAX],
        };
        for clearance in [None, Some(clearance)] {
            let statement = Statement {
                peer: PeerId::random(),
                version: 3,
                has_mfs: true,
                ipns_names: vec![PeerId::random()],
                clearance,
            };

            let bytes = encode(&statement);
            assert_eq!(decode(&bytes).unwrap(), statement);
            assert!((0..bytes.len()).all(|n| decode(&bytes[..n]).is_err()));
        }
    }
}
