//! The `repo/*` endpoints for repository statistics, garbage collection and verification.

use std::sync::Arc;
use std::time::Duration;

use blockstore::{Lookup, Repo, gc};
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::Cid;
use cluster_types::kubo::{Link, RemovedBlock, RepoDetails, RepoStat};
use cluster_types::rpc::Failure;
use futures::stream;
use serde::Serialize;
use tokio::sync::mpsc;

use super::options::time_limit;
use super::system::REPO_VERSION;
use crate::content::source::Source;
use crate::{Core, blocking};

/// Number of output rows buffered before a slow client applies backpressure.
const MAX_QUEUED: usize = 256;

/// How long `repo/gc` waits for the permission of the cluster peer.
const GATE_TIMEOUT: Duration = Duration::from_secs(10);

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

    let turn = Arc::clone(&core.collection_turn).acquire_owned().await;
    let passed = core.collection_gate.pass(GATE_TIMEOUT).await;
    let spared = core
        .repo
        .leases()
        .protect_dags(passed.map_err(|refusal| Failure::new(refusal.message))?);

    let (rows, received) = mpsc::channel(MAX_QUEUED);
    let repo = core.repo.clone();
    core.tasks.spawn("node collection", async move {
        repo.leases().wait_for_gc_locks().await;
        let work =
            tokio::task::spawn_blocking(move || collect(&repo, streams_errors, is_silent, &rows));
        let _ = work.await;
        drop(spared);
        drop(turn);
    });

    Ok(Reply::many(stream::unfold(
        received,
        |mut received| async move { received.recv().await.map(|row| (row, received)) },
    )))
}

/// Runs a garbage collection, and sends the removed blocks and any failure to `rows`. Performs
/// blocking I/O.
fn collect(
    repo: &Repo,
    streams_errors: bool,
    is_silent: bool,
    rows: &mpsc::Sender<Result<RemovedBlock, Failure>>,
) {
    let collected = gc::collect(repo, |cid| {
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
    let Err(cause) = collected else {
        return;
    };

    let error = cause.to_string();
    if streams_errors {
        let _ = rows.blocking_send(Ok(RemovedBlock { key: None, error }));
        let _ = rows.blocking_send(Err(Failure::new("encountered errors during gc run")));
    } else {
        let _ = rows.blocking_send(Err(Failure::new(error)));
    }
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
    let verifier = Verifier {
        repo: core.repo.clone(),
        source: core.source(call.is_offline()),
        heal_timeout: heals.then_some(heal_timeout),
        runtime: tokio::runtime::Handle::current(),
    };

    // The task is detached. It stops when the receiver is dropped.
    let (rows, received) = mpsc::channel(MAX_QUEUED);
    drop(tokio::task::spawn_blocking(move || verifier.run(&rows)));

    Ok(Reply::many(stream::unfold(
        received,
        |mut received| async move { received.recv().await.map(|row| (row, received)) },
    )))
}

/// The work of one `repo/verify` call. Its methods perform blocking I/O.
struct Verifier {
    repo: Repo,
    source: Source,
    /// How long the fetch of a corrupt block may take, or `None` if such blocks are not fetched.
    heal_timeout: Option<Duration>,
    runtime: tokio::runtime::Handle,
}

impl Verifier {
    /// Checks all blocks. Sends a row for each, and then the verdict.
    fn run(&self, rows: &mpsc::Sender<Result<Verified, Failure>>) {
        let mut n_blocks = 0;
        let mut n_bad = 0u64;
        let mut after: Option<Vec<u8>> = None;
        loop {
            let page = match self.repo.blocks_after(after.as_deref()) {
                Ok(page) => page,
                Err(cause) => {
                    let _ = rows.blocking_send(Err(Failure::new(cause.to_string())));
                    return;
                }
            };
            let Some((last, _)) = page.last() else { break };
            after = Some(last.clone());

            for (key, _) in page {
                n_blocks += 1;
                let Some(cid) = gc::raw_cid(&key) else {
                    continue;
                };

                let mut msg = String::new();
                if let Some(corruption) = check(&self.repo, &key) {
                    n_bad += 1;
                    msg = self.handle_corruption(cid, &corruption);
                }

                let row = Verified {
                    msg,
                    progress: n_blocks,
                };
                if rows.blocking_send(Ok(row)).is_err() {
                    return;
                }
            }
        }

        let verdict = if n_bad > 0 {
            Err(Failure::new(format!(
                "verify complete, some blocks were corrupt ({n_bad} of {n_blocks})"
            )))
        } else {
            Ok(Verified {
                msg: "verify complete, all blocks validated.".to_owned(),
                progress: n_blocks,
            })
        };
        let _ = rows.blocking_send(verdict);
    }

    /// Fetches a corrupt block again if the call asks for that. Returns the message for the client.
    fn handle_corruption(&self, cid: Cid, corruption: &Corruption) -> String {
        let mut message = format!("block {cid} was corrupt ({corruption})");
        if matches!(corruption, Corruption::Mismatch) {
            message.push_str(", removed");
        }
        let Some(timeout) = self.heal_timeout else {
            return message;
        };

        self.source.record_progress();
        let fetch = async {
            let fetched = tokio::time::timeout(timeout, self.source.block(cid)).await;
            fetched
                .map_err(|_| Failure::deadline())?
                .map_err(Failure::from)
        };
        match self.runtime.block_on(fetch) {
            Ok(_) => format!("{message}, healed"),
            Err(cause) => format!("{message}, failed to heal ({cause})"),
        }
    }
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
