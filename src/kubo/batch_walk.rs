//! Checks a DAG like [`hashing`](super::hashing), for a caller that reads the blocks itself, such
//! as those of another peer's daemon. The blocks of a batch may arrive in any order.

use bytes::Bytes;
use cluster_types::Pin;
use ipld::names::IDENTITY;
use multihash::Multihash;

use super::Error;
use super::frontier::Frontier;
use super::hashing::{AnyCid, MAX_CONCURRENT_READS, decode_cid, digest_like, has_digest, links_in};

/// What keeps a walk from showing that a DAG is whole.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum WalkError {
    /// Contains the CID of the block.
    #[error("block {0} does not match its hash")]
    Corrupt(String),
    /// The DAG has a format or a size that this peer cannot check.
    #[error("{0}")]
    Unsupported(String),
}

impl From<Error> for WalkError {
    fn from(cause: Error) -> Self {
        Self::Unsupported(cause.to_string())
    }
}

/// The progress through the blocks of one pin.
pub struct BatchWalk {
    frontier: Frontier,
    is_recursive: bool,
    /// A block whose links are unknown. The walk fails only after it has covered all others.
    undecoded: Option<String>,
}

impl BatchWalk {
    /// Begins at the root of a pin.
    pub fn new(pin: &Pin) -> Self {
        Self {
            frontier: Frontier::starting_at(pin.cid.to_bytes().into()),
            is_recursive: pin.max_depth != 0,
            undecoded: None,
        }
    }

    /// Returns the next few different blocks to read, or none at the end. Inlined and empty blocks
    /// are left out, because their CIDs determine them.
    pub fn next_batch(&mut self) -> Result<Vec<AnyCid>, WalkError> {
        let mut batch = Vec::new();
        while batch.len() < MAX_CONCURRENT_READS
            && let Some(bytes) = self.frontier.pop()
        {
            let cid = decode_cid(&bytes)?;
            if cid.hash().code() == IDENTITY {
                self.expand(&cid, cid.hash().digest())?;
            } else if !batch.contains(&cid) && !has_digest(&cid, &digest_like(&cid, b"")?) {
                batch.push(cid);
            }
        }

        match &self.undecoded {
            Some(cid) if batch.is_empty() => Err(WalkError::Unsupported(format!(
                "this peer cannot decode block {cid}"
            ))),
            _ => Ok(batch),
        }
    }

    /// Hashes the blocks that were read for a batch, and returns each with its CID.
    pub fn accept(
        &mut self,
        mut batch: Vec<AnyCid>,
        blocks: Vec<Bytes>,
    ) -> Result<Vec<(AnyCid, Bytes)>, WalkError> {
        let mut intact = Vec::new();
        for data in blocks {
            if let Some(at) = position_of(&data, &batch)? {
                intact.push((batch.remove(at), data));
            }
        }
        // Blocks are told apart only by their hashes, so a CID that is left had no intact block.
        if let Some(cid) = batch.first() {
            return Err(WalkError::Corrupt(cid.to_string()));
        }

        for (cid, data) in &intact {
            self.expand(cid, data)?;
        }
        Ok(intact)
    }

    fn expand(&mut self, cid: &AnyCid, data: &[u8]) -> Result<(), WalkError> {
        if !self.is_recursive {
            return Ok(());
        }

        let Some(links) = links_in(cid, data) else {
            self.undecoded = Some(cid.to_string());
            return Ok(());
        };
        Ok(self.frontier.expand(&cid.to_bytes(), links)?)
    }
}

/// Finds the CID of a block. Neighbours with the same kind of hash share one computation.
fn position_of(data: &[u8], cids: &[AnyCid]) -> Result<Option<usize>, Error> {
    let mut actual = Multihash::default();
    for (at, cid) in cids.iter().enumerate() {
        if actual.code() != cid.hash().code() || actual.size() != cid.hash().size() {
            actual = digest_like(cid, data)?;
        }
        if has_digest(cid, &actual) {
            return Ok(Some(at));
        }
    }
    Ok(None)
}
