//! Checks the leaves below a DAG-PB node with few requests, which costs Kubo less than one
//! `block/get` for each.
//!
//! `cat` joins the content of several CIDs, and a CID with the raw codec names the bytes of a block.
//! The response does not say where a block ends, so its link or its encoding must. If that is wrong,
//! the hash does not match. This check therefore only ever shows that a leaf is intact, and
//! [`hashing`](super::hashing) reads all other blocks one by one.

use std::collections::HashSet;
use std::fmt::Write as _;

use base::protobuf::Fields;
use bytes::{Bytes, BytesMut};
use cluster_types::Cid;
use ipld::names::IDENTITY;
use ipld::{DAG_PB, RAW};

use super::Client;
use super::frontier::CidBytes;
use super::hashing::{Inspected, decode_cid, inspect};
use super::reply::Reply;

/// Limits of one request. Kubo loads all its blocks before it responds.
const MAX_BATCH_BLOCKS: usize = 64;
const MAX_BATCH_BYTES: u64 = 8 << 20;

/// A link to more bytes than this is not taken for a leaf.
const MAX_LEAF_BYTES: u64 = 2 << 20;

/// The number of the field `Data`, which ends every UnixFS node.
const DATA_FIELD: u32 = 1;

/// A link that may lead to a leaf.
struct Candidate {
    cid: Cid,
    /// The size that the link states for the block and everything below it.
    n_bytes: u64,
}

impl Candidate {
    /// Returns the length of the block, once `received` has all of it.
    fn length_in(&self, received: &[u8]) -> Option<usize> {
        if self.cid.codec() == RAW {
            let length = usize::try_from(self.n_bytes).ok()?;
            return (length <= received.len()).then_some(length);
        }

        let mut fields = Fields::new(received);
        while let Ok(Some((number, _))) = fields.next() {
            if number == DATA_FIELD {
                return Some(received.len() - fields.rest().len());
            }
        }
        None
    }
}

impl Client {
    /// Returns those children of a DAG-PB node that have no links, and match their CIDs. Stops at
    /// the first fault.
    pub(super) async fn intact_leaves(&self, node: &[u8]) -> HashSet<CidBytes> {
        let mut intact = HashSet::new();
        for batch in batches_in(node) {
            let Some(leaves) = self.check_batch(&batch).await else {
                break;
            };
            intact.extend(leaves);
        }
        intact
    }

    /// Returns the leaves of a batch, if the response consists of exactly its blocks. After a fault,
    /// even a block that has matched may have further bytes in the daemon.
    async fn check_batch(&self, batch: &[Candidate]) -> Option<Vec<CidBytes>> {
        let mut path = "cat?offline=true".to_owned();
        for candidate in batch {
            let bytes_of_block = Cid::new_v1(RAW, *candidate.cid.hash());
            write!(path, "&arg={bytes_of_block}").ok()?;
        }

        let request = self.open_reply(&path, self.request_limit());
        let mut reply = request.await.ok()?;

        let mut leaves = Vec::new();
        let mut received = BytesMut::new();
        for candidate in batch {
            let block = next_block(candidate, &mut reply, &mut received).await?;
            let cid = candidate.cid.to_bytes();
            match inspect(decode_cid(&cid).ok()?, block).await.ok()? {
                Inspected::Intact(links) if links.is_empty() => leaves.push(cid.into()),
                Inspected::Intact(_) | Inspected::Opaque => {}
                Inspected::Corrupt => return None,
            }
        }

        let has_ended = received.is_empty() && matches!(reply.chunk().await, Ok(None));
        has_ended.then_some(leaves)
    }
}

/// Takes the next block out of a response.
async fn next_block(
    candidate: &Candidate,
    reply: &mut Reply,
    received: &mut BytesMut,
) -> Option<Bytes> {
    loop {
        if let Some(length) = candidate.length_in(received) {
            return Some(received.split_to(length).freeze());
        }
        if received.len() as u64 > MAX_LEAF_BYTES {
            return None;
        }
        received.extend_from_slice(&reply.chunk().await.ok()??);
    }
}

/// Groups the links of a node that may lead to leaves.
fn batches_in(node: &[u8]) -> Vec<Vec<Candidate>> {
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut n_bytes = 0;
    for candidate in candidates_in(node) {
        if batch.len() == MAX_BATCH_BLOCKS || n_bytes + candidate.n_bytes > MAX_BATCH_BYTES {
            batches.push(std::mem::take(&mut batch));
            n_bytes = 0;
        }
        n_bytes += candidate.n_bytes;
        batch.push(candidate);
    }

    // A single block is read as cheaply by itself.
    if batch.len() > 1 {
        batches.push(batch);
    }
    batches
}

fn candidates_in(node: &[u8]) -> Vec<Candidate> {
    let mut candidates = Vec::new();
    let mut seen = HashSet::new();

    // The caller has decoded the node already.
    let _ = ipld::pb::each_link(node, |link| {
        let is_stored = link.long_cid.is_none() && link.cid.hash().code() != IDENTITY;
        let has_length = matches!(link.cid.codec(), RAW | DAG_PB);
        let is_small = (1..=MAX_LEAF_BYTES).contains(&link.tsize);
        if is_stored && has_length && is_small && seen.insert(link.cid) {
            candidates.push(Candidate {
                cid: link.cid,
                n_bytes: link.tsize,
            });
        }
        Ok(())
    });
    candidates
}
