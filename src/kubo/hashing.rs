//! Hashes the blocks that Kubo returns, and removes the corrupt ones.
//!
//! By default Kubo neither syncs a block nor hashes it when it reads. It does not overwrite a block
//! that it has, and `block/rm` refuses a pinned one, so only `repo/verify` can make way for a good
//! copy.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cluster_types::{Cid, Pin, parse_cid};
use futures::{StreamExt as _, stream};
use ipld::car::{self, Sections};
use tracing::warn;

use super::json::{self, Documents, Text};
use super::reply::Reply;
use super::request::Limit;
use super::upload::Outgoing;
use super::verify::{VERIFY_TIMEOUT, judge_failed_read, means_missing};
use super::{Client, Error, Verified};

/// Longest silence of `repo/verify`, which reports each block.
const REPO_VERIFY_IDLE_TIMEOUT: Duration = Duration::from_mins(10);

/// The cause that `repo/verify` gives for a block whose bytes have changed.
const HASH_MISMATCH: &str = "block in storage has different hash than requested";

/// The end of the error with which `repo/verify` sums up the corrupt blocks that it has left.
const CORRUPTION_SUMMARY: &str = "blocks corrupt";

/// Blocks up to this size are hashed on the task's own thread.
const MAX_INLINE_BYTES: usize = 16 << 10;

json::object! {
    /// One line of a `repo/verify` response.
    RepoVerifyLine {
        message: Text<'a> = "Msg",
    }
}

/// What a run of `repo/verify` does with a corrupt block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pass {
    Look,
    Remove,
}

/// What the CAR file of an export has shown.
enum Export {
    /// This many blocks match their CIDs.
    Matches(u64),
    Corrupt(Cid),
}

impl Client {
    /// Streams the blocks of a pin from the daemon, and compares each with its CID. `n_blocks` is
    /// their number according to `dag/stat`.
    pub(super) async fn hash_blocks(&self, pin: &Pin, n_blocks: u64) -> Result<Verified, Error> {
        let export = if pin.max_depth == 0 {
            self.hash_root(pin.cid).await
        } else {
            self.hash_dag(&pin.cid).await
        };

        match export {
            Ok(Export::Corrupt(cid)) => Ok(Verified::Damaged(format!(
                "block {cid} does not match its hash"
            ))),
            // Kubo reports a late failure only in a trailer, which a reverse proxy may drop.
            Ok(Export::Matches(n_matches)) if n_matches < n_blocks => Ok(Verified::Damaged(
                format!("the daemon can export only {n_matches} of {n_blocks} blocks"),
            )),
            Ok(Export::Matches(_)) => Ok(Verified::Whole),
            Err(refusal) if refusal.is_unverifiable() => {
                self.warn_of_refused_export(&refusal);
                Ok(Verified::Whole)
            }
            Err(failure) => judge_failed_read(&pin.cid, failure),
        }
    }

    fn warn_of_refused_export(&self, refusal: &Error) {
        if !self.inner.has_refused_export.swap(true, Ordering::Relaxed) {
            warn!(
                target: "ipfshttp",
                "changed blocks cannot be detected; allow dag/export and block/get: {refusal}"
            );
        }
    }

    /// Returns whether a DAG is one block, which the daemon has and which matches its CID. This
    /// verifies a small pin with a single request. False says nothing about the pin.
    pub async fn has_whole_leaf(&self, cid: Cid) -> bool {
        if self.is_cluster() {
            return false;
        }

        let path = format!("block/get?arg={cid}&offline=true");
        let Ok(data) = self.inner.daemon.call(&path, self.request_limit()).await else {
            return false;
        };
        let is_leaf = match cid.codec() {
            ipld::RAW => true,
            ipld::DAG_PB => matches!(ipld::read::unixfs::measure(&data), Ok((0, _))),
            _ => false,
        };

        is_leaf && !data.is_empty() && is_corrupt(cid, data).await == Ok(false)
    }

    async fn hash_root(&self, cid: Cid) -> Result<Export, Error> {
        let path = format!("block/get?arg={cid}&offline=true");
        let limit = Limit::after(VERIFY_TIMEOUT);
        let data = self.inner.daemon.call(&path, limit).await?;

        if is_corrupt(cid, data).await? {
            return Ok(Export::Corrupt(cid));
        }
        Ok(Export::Matches(1))
    }

    async fn hash_dag(&self, root: &Cid) -> Result<Export, Error> {
        let path = format!("dag/export?arg={root}&progress=false&offline=true");
        let mut reply = self
            .inner
            .daemon
            .post(&path, None, Outgoing::Empty, Limit::after(VERIFY_TIMEOUT))
            .await?;

        // The CAR reader sees a failure as the end of the file, so that the error keeps its type.
        let mut failure = None;
        let chunks = stream::unfold((&mut reply, &mut failure), next_chunk);
        let sections = Sections::new(chunks.map(Ok).fuse().boxed(), car::MAX_SECTION_BYTES);
        let export = hash_sections(sections).await;

        failure.map_or(export, Err)
    }

    /// Makes the daemon hash its whole repository and remove the blocks that differ. Returns their
    /// number. Kubo can do that since version 0.39.
    ///
    /// Kubo would also remove a block that it merely cannot read at present. So a first pass only
    /// looks, and any such block is an error.
    pub async fn remove_corrupt_blocks(&self) -> Result<u64, Error> {
        if self.verify_repository(Pass::Look).await? == 0 {
            return Ok(0);
        }
        self.verify_repository(Pass::Remove).await
    }

    /// Runs `repo/verify`, and returns the number of blocks that it has found or removed. Ends it
    /// at the first block that fails for another reason than its hash.
    async fn verify_repository(&self, pass: Pass) -> Result<u64, Error> {
        let path = match pass {
            Pass::Look => "repo/verify",
            Pass::Remove => "repo/verify?drop=true",
        };
        let idle_limit = || Limit::after(REPO_VERIFY_IDLE_TIMEOUT);
        let daemon = &self.inner.daemon;
        let mut reply = daemon
            .post(path, None, Outgoing::Empty, idle_limit())
            .await?;

        let mut documents = Documents::default();
        let mut n_blocks = 0;
        loop {
            let chunk = match reply.chunk().await {
                Ok(Some(chunk)) => chunk,
                Ok(None) => return Ok(n_blocks),
                Err(Error::Daemon { message, .. })
                    if pass == Pass::Look && message.ends_with(CORRUPTION_SUMMARY) =>
                {
                    return Ok(n_blocks);
                }
                Err(cause) => return Err(cause),
            };

            for message in messages_in(&mut documents, &chunk)? {
                let Some(cid) = reported_block(&message) else {
                    continue;
                };
                if !message.contains(HASH_MISMATCH) {
                    return Err(reply.failure(message));
                }

                if pass == Pass::Remove {
                    warn!(target: "ipfshttp", "{message}");
                    // Until a read has failed, Kubo's cache makes it skip writes of the block.
                    self.probe_read(&cid).await;
                }
                n_blocks += u64::from(pass == Pass::Look || message.ends_with(", removed"));
            }
            reply.limit = idle_limit();
        }
    }
}

type Chunks<'a> = (&'a mut Reply, &'a mut Option<Error>);

async fn next_chunk((reply, failure): Chunks<'_>) -> Option<(Bytes, Chunks<'_>)> {
    match reply.chunk().await {
        Ok(chunk) => Some((chunk?, (reply, failure))),
        Err(cause) => {
            *failure = Some(cause);
            None
        }
    }
}

async fn hash_sections(mut sections: Sections<'_>) -> Result<Export, Error> {
    let unreadable = |cause| Error::Reply(format!("cannot read the daemon's export: {cause}"));
    sections.roots().await.map_err(unreadable)?;

    let mut n_matches = 0;
    while let Some(section) = sections.next().await.map_err(unreadable)? {
        if let Some(block) = car::split(&section).map_err(unreadable)?
            && is_corrupt(block.cid, block.data).await?
        {
            return Ok(Export::Corrupt(block.cid));
        }
        n_matches += 1;
    }
    Ok(Export::Matches(n_matches))
}

/// Returns whether a block differs from its CID. A hash function that only Kubo knows is left to
/// it.
async fn is_corrupt(cid: Cid, data: Bytes) -> Result<bool, Error> {
    let is_small = data.len() <= MAX_INLINE_BYTES;
    let differs = move || matches!(ipld::hash::verify(&cid, &data), Err(Some(_)));
    if is_small {
        return Ok(differs());
    }

    let hashed = base::task::spawn_blocking(differs).await;
    hashed.map_err(|cause| Error::Reply(format!("hashing block {cid}: {cause}")))
}

/// Returns the messages in a chunk of a `repo/verify` response. Most lines have only a count.
fn messages_in(documents: &mut Documents, chunk: &[u8]) -> Result<Vec<String>, Error> {
    let mut messages = Vec::new();
    let read = documents.feed(chunk, |lines| {
        while let Some(line) = lines.next::<RepoVerifyLine<'_>>()? {
            if !line.message.0.is_empty() {
                messages.push(line.message.0.into_owned());
            }
        }
        Ok(())
    });

    read.map_err(Error::Reply)?;
    Ok(messages)
}

/// Returns the CID in a message such as `block CID was corrupt (cause)`. A block that a garbage
/// collection has just removed is of no interest.
fn reported_block(message: &str) -> Option<Cid> {
    let rest = message.strip_prefix("block ")?;
    let cid = parse_cid(rest.split(' ').next()?).ok()?;
    (!means_missing(message)).then_some(cid)
}
