//! Walks a DAG in Kubo with `block/get`, and compares each block with its CID. Most
//! leaves are read in [batches](super::leaf_batches).
//!
//! By default Kubo neither syncs a block nor hashes it when it reads. Its own traversals therefore
//! follow the links of a corrupt block, and blame whatever those lead to. Its `dag/export` also
//! panics on a long BLAKE3 digest. This walk decodes a block only after it has matched its hash.
//!
//! It shares its [`Frontier`] and its decoders with [`BatchWalk`](super::BatchWalk), but not its
//! loop. A batch waits for its slowest block, skips empty blocks, and ends at a missing one.

use bytes::Bytes;
use cid::CidGeneric;
use cluster_types::{Cid, Pin};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use ipld::names::IDENTITY;
use multihash::Multihash;

use super::frontier::{CidBytes, Frontier};
use super::json::Documents;
use super::request::Limit;
use super::verify::{RefLine, VERIFY_TIMEOUT, judge_failed_read, means_missing};
use super::{Client, Error, Verified};

/// Number of blocks of one DAG that are read at a time.
pub(super) const MAX_CONCURRENT_READS: usize = 8;

/// Blocks up to this size are hashed on the task's own thread.
const MAX_INLINE_BYTES: usize = 16 << 10;

/// Only this much of a digest is compared. A longer one is an extension of it.
const MAX_COMPARED_BYTES: u8 = 64;

/// Any CID that Kubo accepts. Its digest may be too long for [`Cid`].
pub type AnyCid = CidGeneric<128>;

/// What has been found in one block.
pub(super) enum Inspected {
    /// The block matches its CID, and has these links.
    Intact(Vec<CidBytes>),
    /// The block matches its CID, but this peer cannot decode it.
    Opaque,
    Corrupt,
}

impl Client {
    /// Checks the blocks of a pin, given the bytes that the daemon has for its root.
    pub(super) async fn hash_blocks(&self, pin: &Pin, root: Bytes) -> Result<Verified, Error> {
        let cid = decode_cid(&pin.cid.to_bytes())?;
        let links = match inspect(cid, root.clone()).await? {
            Inspected::Corrupt => return Ok(mismatch(&cid)),
            // A direct pin promises only its root, so it does not matter whether that decodes.
            _ if pin.max_depth == 0 => return Ok(Verified::Whole),
            Inspected::Intact(links) => self.without_intact_leaves(&cid, &root, links).await,
            Inspected::Opaque => match self.ask_for_links(&cid).await {
                Ok(links) => links,
                Err(failure) => return judge_failed_read(&pin.cid, failure),
            },
        };

        let walked = self.walk(&pin.cid, links).await;
        walked.or_else(|failure| judge_failed_read(&pin.cid, failure))
    }

    /// Checks all blocks below a root. Continues after a missing block, because a repair must know
    /// of any corrupt one.
    async fn walk(&self, root: &Cid, links: Vec<CidBytes>) -> Result<Verified, Error> {
        let mut frontier = Frontier::default();
        frontier.expand(&root.to_bytes(), links)?;

        let mut reads = FuturesUnordered::new();
        let mut first_missing = None;
        loop {
            // A finished read is replaced at once, so one slow block does not hold up the others.
            while reads.len() < MAX_CONCURRENT_READS
                && let Some(bytes) = frontier.pop()
            {
                let cid = decode_cid(&bytes)?;
                reads.push(async move { (cid, self.visit(cid).await) });
            }
            let Some((cid, visited)) = reads.next().await else {
                return first_missing.map_or(Ok(Verified::Whole), Err);
            };

            match visited {
                Ok(Some(links)) => frontier.expand(&cid.to_bytes(), links)?,
                Ok(None) => return Ok(mismatch(&cid)),
                Err(failure) if is_missing(&failure) => {
                    first_missing.get_or_insert(failure);
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Reads a block, and returns the links that remain to be checked. Returns `None` if it is corrupt.
    async fn visit(&self, cid: AnyCid) -> Result<Option<Vec<CidBytes>>, Error> {
        let data = self.read_block(&cid).await?;
        match inspect(cid, data.clone()).await? {
            Inspected::Intact(links) => {
                Ok(Some(self.without_intact_leaves(&cid, &data, links).await))
            }
            Inspected::Opaque => self.ask_for_links(&cid).await.map(Some),
            Inspected::Corrupt => Ok(None),
        }
    }

    /// Returns those links of an intact block that must be followed one by one.
    async fn without_intact_leaves(
        &self,
        cid: &AnyCid,
        data: &[u8],
        mut links: Vec<CidBytes>,
    ) -> Vec<CidBytes> {
        if cid.codec() == ipld::DAG_PB && links.len() > 1 {
            let leaves = Box::pin(self.intact_leaves(data)).await;
            links.retain(|link| !leaves.contains(link));
        }
        links
    }

    /// Returns the unchecked bytes of a block, without fetching it.
    pub async fn read_block<const SIZE: usize>(
        &self,
        cid: &CidGeneric<SIZE>,
    ) -> Result<Bytes, Error> {
        if cid.hash().code() == IDENTITY {
            return Ok(Bytes::copy_from_slice(cid.hash().digest()));
        }

        let path = format!("block/get?arg={cid}&offline=true");
        self.request(&path).await
    }

    /// Lets the daemon decode an intact block, such as one whose codec comes from a plugin.
    async fn ask_for_links(&self, cid: &AnyCid) -> Result<Vec<CidBytes>, Error> {
        let path = format!("refs?arg={cid}&unique=true&offline=true");
        let limit = Limit::after(VERIFY_TIMEOUT);
        let body = self.request_within(&path, limit).await?;

        let mut targets = Vec::new();
        let mut failure = None;
        let mut documents = Documents::default();
        documents.feed(&body, |lines| {
            while let Some(line) = lines.next::<RefLine<'_>>()? {
                if line.error.0.is_empty() {
                    targets.push(line.target.0.into_owned());
                } else {
                    failure = Some(line.error.0.into_owned());
                }
            }
            Ok(())
        })?;
        documents.finish()?;

        if let Some(message) = failure {
            return Err(Error::Daemon {
                path,
                status: 200,
                message,
            });
        }
        targets.iter().map(|target| parse_link(target)).collect()
    }

    /// Returns whether a DAG is one block, which the daemon has and which matches its CID. This
    /// verifies a small pin with a single request. False says nothing about the pin.
    pub async fn has_whole_leaf(&self, cid: Cid) -> bool {
        if self.is_cluster() {
            return false;
        }

        let inspected = async {
            let data = self.read_block(&cid).await?;
            inspect(decode_cid(&cid.to_bytes())?, data).await
        };
        matches!(inspected.await, Ok(Inspected::Intact(links)) if links.is_empty())
    }
}

fn is_missing(failure: &Error) -> bool {
    matches!(failure, Error::Daemon { message, .. } if means_missing(message))
}

fn mismatch(cid: &AnyCid) -> Verified {
    Verified::Damaged(format!("block {cid} does not match its hash"))
}

pub(super) fn decode_cid(bytes: &[u8]) -> Result<AnyCid, Error> {
    AnyCid::try_from(bytes).map_err(|cause| {
        let bytes = hex::encode(bytes);
        Error::Argument(format!("cannot follow the link {bytes}: {cause}"))
    })
}

fn parse_link(text: &str) -> Result<CidBytes, Error> {
    match AnyCid::try_from(text) {
        Ok(cid) => Ok(cid.to_bytes().into()),
        Err(cause) => Err(Error::Argument(format!(
            "cannot follow the link {text:?}: {cause}"
        ))),
    }
}

pub(super) async fn inspect(cid: AnyCid, data: Bytes) -> Result<Inspected, Error> {
    if data.len() <= MAX_INLINE_BYTES {
        return hash_and_decode(&cid, &data);
    }

    let inspected = base::task::spawn_blocking(move || hash_and_decode(&cid, &data)).await;
    inspected.map_err(|cause| Error::Reply(format!("hashing block {cid}: {cause}")))?
}

fn hash_and_decode(cid: &AnyCid, data: &[u8]) -> Result<Inspected, Error> {
    // An inlined block is its own digest, so there is nothing to compare.
    if cid.hash().code() != IDENTITY && !has_digest(cid, &digest_like(cid, data)?) {
        return Ok(Inspected::Corrupt);
    }
    Ok(links_in(cid, data).map_or(Inspected::Opaque, Inspected::Intact))
}

/// Hashes `data` with the hash function of a CID.
pub(super) fn digest_like(cid: &AnyCid, data: &[u8]) -> Result<Multihash<64>, Error> {
    let n_bytes = cid.hash().size().min(MAX_COMPARED_BYTES);
    ipld::hash::digest(cid.hash().code(), n_bytes, data).ok_or_else(|| {
        Error::Argument(format!(
            "this peer does not know the hash function of block {cid}"
        ))
    })
}

pub(super) fn has_digest(cid: &AnyCid, actual: &Multihash<64>) -> bool {
    cid.hash().digest().starts_with(actual.digest())
}

/// Returns the links of a block, or `None` if this peer cannot decode it.
pub(super) fn links_in(cid: &AnyCid, data: &[u8]) -> Option<Vec<CidBytes>> {
    // The decoders look only at the codec.
    let format = Cid::new_v1(cid.codec(), Multihash::default());
    let mut links = Vec::new();
    let decoded = ipld::each_link(&format, data, &mut |link| {
        links.push(link.long_cid.unwrap_or_else(|| link.cid.to_bytes().into()));
        Ok(())
    });

    decoded.ok().map(|()| links)
}
