//! The `repo/*` endpoints for repository statistics, garbage collection and verification.

use std::sync::Arc;

use blockstore::{Lookup, Repo, gc};
use cluster_compat::rpc::call::Call;
use cluster_compat::rpc::reply::{Failure, Reply};
use cluster_compat::types::kubo::{Link, RemovedBlock, RepoDetails, RepoStat};
use futures::stream;
use serde::Serialize;
use tokio::sync::mpsc;

use super::options::time_limit;
use super::system::REPO_VERSION;
use crate::{Core, blocking};

/// Number of output rows buffered before a slow client applies backpressure.
const MAX_QUEUED: usize = 256;

/// What is wrong with a stored block.
#[derive(Debug, thiserror::Error)]
enum Corruption {
    /// The block store has dropped the block. The message is Kubo's.
    #[error("block in storage has different hash than requested")]
    Mismatch,
    #[error("{0}")]
    Unreadable(blockstore::Error),
}

/// Handles `repo/stat` from counters, without a scan.
pub(super) async fn stat(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let repo = core.repo.clone();
    let (stat, storage_max) =
        blocking(move || Ok((repo.stat(), gc::reported_limit(&repo)))).await?;
    let is_short = call.flag("size-only");
    let details = if is_short {
        RepoDetails::default()
    } else {
        RepoDetails {
            num_objects: stat.n_objects,
            repo_path: core.repo.dir().display().to_string(),
            version: format!("fs-repo@{REPO_VERSION}"),
        }
    };
    Ok(Reply::one(&RepoStat {
        repo_size: stat.n_bytes,
        storage_max,
        details,
    }))
}

/// Handles `repo/gc`. The collection continues even if the client disconnects.
pub(super) async fn gc(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let streams_errors = call.flag("stream-errors");
    let is_silent = call.flag("silent");
    let (rows, received) = mpsc::channel(MAX_QUEUED);
    let repo = core.repo.clone();
    core.tasks.spawn("node collection", async move {
        repo.leases().wait_for_gc_locks().await;
        let work = tokio::task::spawn_blocking(move || {
            let collected = gc::collect(&repo, |cid| {
                if streams_errors || !is_silent {
                    let row = RemovedBlock {
                        key: Some(Link {
                            cid: cid.to_string(),
                        }),
                        error: String::new(),
                    };
                    let _ = rows.blocking_send(Ok(row));
                }
            });
            if let Err(cause) = collected {
                let cause = cause.to_string();
                if streams_errors {
                    let _ = rows.blocking_send(Ok(RemovedBlock {
                        key: None,
                        error: cause,
                    }));
                    let message = "encountered errors during gc run";
                    let _ = rows.blocking_send(Err(Failure::new(message)));
                } else {
                    let _ = rows.blocking_send(Err(Failure::new(cause)));
                }
            }
        });
        let _ = work.await;
    });
    Ok(Reply::many(stream::unfold(
        received,
        |mut received| async move { received.recv().await.map(|row| (row, received)) },
    )))
}

#[derive(Serialize)]
struct Version {
    #[serde(rename = "Version")]
    version: &'static str,
}

/// Handles the `repo/version` endpoint.
pub(super) async fn version(_core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    Ok(Reply::one(&Version {
        version: REPO_VERSION,
    }))
}

#[derive(Serialize)]
struct Verified {
    #[serde(rename = "Msg")]
    msg: String,
    #[serde(rename = "Progress")]
    progress: u64,
}

/// Handles `repo/verify`, which rehashes every stored block. A corrupt block is dropped even
/// without `drop`, as by every read.
pub(super) async fn verify(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let heals = call.flag("heal");
    let heal_timeout = time_limit(&call, "heal-timeout")?;
    let repo = core.repo.clone();
    let source = core.source(call.is_offline());
    let runtime = tokio::runtime::Handle::current();
    let (rows, received) = mpsc::channel(MAX_QUEUED);
    let work = tokio::task::spawn_blocking(move || {
        let mut n = 0;
        let mut n_bad = 0u64;
        let mut after: Option<Vec<u8>> = None;
        loop {
            let page = match repo.blocks_after(after.as_deref()) {
                Ok(page) => page,
                Err(cause) => {
                    let _ = rows.blocking_send(Err(Failure::new(cause.to_string())));
                    return;
                }
            };
            let Some((last, _)) = page.last() else { break };
            after = Some(last.clone());
            for (key, _) in page {
                n += 1;
                let Some(cid) = gc::raw_cid(&key) else {
                    continue;
                };
                let mut msg = String::new();
                if let Some(why) = check(&repo, &key) {
                    n_bad += 1;
                    msg = format!("block {cid} was corrupt ({why})");
                    if matches!(why, Corruption::Mismatch) {
                        msg.push_str(", removed");
                    }
                    if heals {
                        source.record_progress();
                        let fetched = async {
                            let fetched =
                                tokio::time::timeout(heal_timeout, source.block(cid)).await;
                            fetched
                                .map_err(|_| Failure::deadline())?
                                .map_err(Failure::from)
                        };
                        match runtime.block_on(fetched) {
                            Ok(_) => msg.push_str(", healed"),
                            Err(cause) => msg.push_str(&format!(", failed to heal ({cause})")),
                        }
                    }
                }
                if rows
                    .blocking_send(Ok(Verified { msg, progress: n }))
                    .is_err()
                {
                    return;
                }
            }
        }
        if n_bad > 0 {
            let message = format!("verify complete, some blocks were corrupt ({n_bad} of {n})");
            let _ = rows.blocking_send(Err(Failure::new(message)));
        } else {
            let msg = "verify complete, all blocks validated.".to_owned();
            let _ = rows.blocking_send(Ok(Verified { msg, progress: n }));
        }
    });
    drop(work);
    Ok(Reply::many(stream::unfold(
        received,
        |mut received| async move { received.recv().await.map(|row| (row, received)) },
    )))
}

/// Reads a listed block, and returns what is wrong with it.
fn check(repo: &Repo, key: &[u8]) -> Option<Corruption> {
    let is_lost = repo.blocks().get_hashed(key).and_then(|block| match block {
        Some(_) => Ok(false),
        // A block that a collection has removed meanwhile is absent.
        None => Ok(matches!(repo.blocks().lookup(key)?, Lookup::Lost(_))),
    });

    match is_lost {
        Ok(false) => None,
        Ok(true) => Some(Corruption::Mismatch),
        Err(cause) => Some(Corruption::Unreadable(cause)),
    }
}
