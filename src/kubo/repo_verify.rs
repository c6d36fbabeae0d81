//! Removes corrupt blocks from Kubo.
//!
//! Kubo does not overwrite a block that it has, and `block/rm` refuses a pinned one, so only
//! `repo/verify` can make way for a good copy.

use std::time::Duration;

use cluster_types::{Cid, parse_cid};
use tracing::warn;

use super::json::{self, Documents, Text};
use super::request::Limit;
use super::verify::means_missing;
use super::{Client, Error};

/// Longest silence of `repo/verify`, which reports each block.
const REPO_VERIFY_IDLE_TIMEOUT: Duration = Duration::from_mins(10);

/// The cause that `repo/verify` gives for a block whose bytes have changed.
const HASH_MISMATCH: &str = "block in storage has different hash than requested";

/// The end of the error with which `repo/verify` sums up the corrupt blocks that it has left.
const CORRUPTION_SUMMARY: &str = "blocks corrupt";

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

/// Shows that the daemon has corrupt blocks, and that it can read all others.
#[must_use]
pub struct CorruptBlocks<'a>(&'a Client);

impl CorruptBlocks<'_> {
    /// Makes the daemon hash its whole repository again, and remove the blocks that differ. Returns
    /// their number. Kubo can do that since version 0.39.
    pub async fn remove(self) -> Result<u64, Error> {
        self.0.verify_repository(Pass::Remove).await
    }
}

impl Client {
    /// Makes the daemon hash its whole repository. Returns `None` if no block differs.
    ///
    /// A block that Kubo merely cannot read at present is an error, because a removal would take
    /// that block too.
    pub async fn find_corrupt_blocks(&self) -> Result<Option<CorruptBlocks<'_>>, Error> {
        let n_corrupt = self.verify_repository(Pass::Look).await?;
        Ok((n_corrupt > 0).then_some(CorruptBlocks(self)))
    }

    /// Runs `repo/verify`, and returns the number of blocks that it has found or removed. Ends it
    /// at the first block that fails for another reason than its hash.
    async fn verify_repository(&self, pass: Pass) -> Result<u64, Error> {
        let path = match pass {
            Pass::Look => "repo/verify",
            Pass::Remove => "repo/verify?drop=true",
        };
        let idle_limit = || Limit::after(REPO_VERIFY_IDLE_TIMEOUT);
        let mut reply = self.open_reply(path, idle_limit()).await?;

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

/// Returns the messages in a chunk of a `repo/verify` response. Most lines have only a count.
fn messages_in(documents: &mut Documents, chunk: &[u8]) -> Result<Vec<String>, Error> {
    let mut messages = Vec::new();
    documents.feed(chunk, |lines| {
        while let Some(line) = lines.next::<RepoVerifyLine<'_>>()? {
            if !line.message.0.is_empty() {
                messages.push(line.message.0.into_owned());
            }
        }
        Ok(())
    })?;
    Ok(messages)
}

/// Returns the CID in a message such as `block CID was corrupt (cause)`. A block that a garbage
/// collection has just removed is of no interest.
fn reported_block(message: &str) -> Option<Cid> {
    let rest = message.strip_prefix("block ")?;
    let cid = parse_cid(rest.split(' ').next()?).ok()?;
    (!means_missing(message)).then_some(cid)
}
