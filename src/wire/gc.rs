//! Garbage collection reports and repository sizes of IPFS daemons. Go: `api/types.go`, `RepoGC`
//! and `IPFSRepoStat`.

use cluster_types::internal::RepoUsage;
use cluster_types::{KeptBlocks, PeerId, RepoGc, RepoGcKey};

use super::Error;
use super::msgpack::{Reader, Writer};

/// Maximum number of entries in a garbage collection report. An entry of 8 bytes on the wire takes
/// about 200 bytes in memory.
const MAX_KEYS: usize = 4_000_000;

/// The last three say what was kept. Go peers skip them.
const KEYS: [&str; 7] = ["p", "pn", "k", "e", "kp", "kb", "ks"];

/// Encodes a peer's garbage collection report, with what it has kept of incomplete pins.
pub fn encode(gc: &RepoGc, kept: KeptBlocks) -> Vec<u8> {
    let mut out = Writer::new();
    let mut record = out.record();
    record.peer("p", Some(&gc.peer));
    record.text("pn", &gc.peername);

    let keys = record.field("k");
    match &gc.keys {
        None => keys.nil(),
        Some(list) => {
            keys.list(list.len());
            for item in list {
                let mut inner = keys.record();
                inner.cid("k", item.key.as_ref());
                inner.text("e", &item.error);
                inner.end();
            }
        }
    }

    record.text("e", &gc.error);
    record.uint("kp", kept.pins);
    record.uint("kb", kept.blocks);
    record.uint("ks", kept.bytes);
    record.end();
    out.into_bytes()
}

/// Decodes a garbage collection report. Its peer id is set to the sender `from`, so that no peer
/// can report for another.
pub fn decode(data: &[u8], from: PeerId) -> Result<(RepoGc, KeptBlocks), Error> {
    let mut kept = KeptBlocks::default();
    let mut gc = RepoGc {
        peer: from,
        peername: String::new(),
        keys: None,
        error: String::new(),
    };

    Reader::new(data).record(&KEYS, |r, index| {
        match index {
            0 => drop(r.peer()?),
            1 => gc.peername = r.text()?,
            2 => gc.keys = read_keys(r)?,
            3 => gc.error = r.text()?,
            4 => kept.pins = r.uint()?,
            5 => kept.blocks = r.uint()?,
            _ => kept.bytes = r.uint()?,
        }
        Ok(())
    })?;
    Ok((gc, kept))
}

fn read_keys(reader: &mut Reader<'_>) -> Result<Option<Vec<RepoGcKey>>, Error> {
    let mut n_keys = 0;
    reader.list(|r| {
        n_keys += 1;
        if n_keys > MAX_KEYS {
            return Err(r.invalid(format!(
                "more than {MAX_KEYS} steps of a garbage collection"
            )));
        }
        read_key(r)
    })
}

fn read_key(reader: &mut Reader<'_>) -> Result<RepoGcKey, Error> {
    let mut item = RepoGcKey {
        key: None,
        error: String::new(),
    };

    reader.record(&["k", "e"], |r, index| {
        match index {
            0 => item.key = r.cid()?,
            _ => item.error = r.text()?,
        }
        Ok(())
    })?;

    if item.key.is_none() && item.error.is_empty() {
        return Err(reader.invalid("a step of a garbage collection without key or error".into()));
    }
    Ok(item)
}

/// Encodes repository sizes. `storage_max` is written even if it is 0, as in the Go implementation.
/// Go peers skip the size of the trash.
pub fn encode_stat(usage: &RepoUsage) -> Vec<u8> {
    let mut out = Writer::new();
    let mut record = out.record();
    record.uint("r", usage.stat.repo_size);
    record.field("s").uint(usage.stat.storage_max);
    record.uint("t", usage.trash_bytes);
    record.end();
    out.into_bytes()
}

/// Decodes repository sizes and ignores trailing bytes.
pub fn decode_stat(data: &[u8]) -> Result<RepoUsage, Error> {
    let mut usage = RepoUsage::default();
    Reader::new(data).record(&["r", "s", "t"], |r, index| {
        match index {
            0 => usage.stat.repo_size = r.uint()?,
            1 => usage.stat.storage_max = r.uint()?,
            _ => usage.trash_bytes = r.uint()?,
        }
        Ok(())
    })?;
    Ok(usage)
}
