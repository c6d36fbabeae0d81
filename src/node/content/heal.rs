//! Repairs what the block store has lost: finds the pins that lack blocks, publishes them, and fetches the blocks again.
//!
//! The index does not know which pins use a block, so each loss starts a traversal of all pins. It reads no leaves, and
//! the losses that are found meanwhile share the next one.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use blockstore::blocks::Coverage;
use blockstore::local_walk::{Found, LocalWalk};
use blockstore::{PinKind, Repo};
use cluster_compat::types::Cid;
use futures::{StreamExt as _, stream};
use tokio::time::{sleep, timeout};
use tracing::{debug, error, info};

use super::monitor::Damage;
use super::pins::{self, Leaves, Progress};
use super::source::Source;
use crate::{Core, Error, blocking};

/// Maximum number of damaged pins that are listed and repaired in one round. The others are only counted.
const MAX_LISTED: usize = 100_000;
/// Maximum number of lost MFS blocks that are fetched in one round.
const MAX_MFS_BLOCKS: usize = 1024;
/// Number of pins that are repaired at a time.
const MAX_REPAIRS: usize = 16;
/// Interval at which a repair is checked for progress, and for whether its pin still exists.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// Number of checks without progress after which a repair makes way for others.
const MAX_STALLED_CHECKS: u32 = 15;
/// Minimum pause between two rounds.
const PAUSE: Duration = Duration::from_millis(500);

/// What a traversal has found to be missing.
#[derive(Default)]
struct Survey {
    pins: Vec<Cid>,
    n_unlisted: u64,
    mfs_blocks: Vec<Cid>,
}

/// Repairs losses until the future is dropped.
pub(crate) async fn run(core: Arc<Core>, damage: Arc<Damage>) {
    let health = &core.repo.blocks().health;
    let mut losses = health.n_losses.subscribe();
    loop {
        let n_losses = *losses.borrow_and_update();
        if !health.needs_pin_check() {
            let _ = losses.changed().await;
            continue;
        }
        let (repo, started_at) = (core.repo.clone(), tokio::time::Instant::now());
        let surveyed = blocking(move || survey(&repo)).await;
        let took = started_at.elapsed();
        match surveyed {
            Ok(survey) => {
                let is_partial = survey.n_unlisted > 0 || !survey.mfs_blocks.is_empty();
                publish(&damage, &survey);
                tokio::select! {
                    () = repair_all(&core, &damage, survey) => if !is_partial {
                        health.record_pin_check(n_losses);
                    },
                    _ = losses.changed() => {}
                }
            }
            Err(cause) => debug!(target: "node", "the pins cannot be checked yet: {cause}"),
        }
        // A traversal of a large store must not run all the time.
        sleep(PAUSE.max(took)).await;
    }
}

fn publish(damage: &Damage, survey: &Survey) {
    let before = damage.pins.send_replace(survey.pins.as_slice().into());
    damage.n_unlisted_pins.store(survey.n_unlisted, Ordering::Relaxed);
    damage.is_mfs_damaged.store(!survey.mfs_blocks.is_empty(), Ordering::Relaxed);
    if let Some(first) = survey.pins.first().filter(|_| *before != *survey.pins) {
        let n_pins = survey.pins.len() as u64 + survey.n_unlisted;
        error!(target: "node", n_pins, "pins such as {first} lack blocks, which are fetched again");
    }
}

/// Traverses all pins and the MFS. Performs blocking I/O.
fn survey(repo: &Repo) -> Result<Survey, Error> {
    repo.blocks().wait_for(Coverage::Complete)?;
    // Every node pins the empty directory, and can restore it without asking another.
    let empty = crate::empty_directory_block();
    if repo.pins().get(&empty.cid)?.is_some()
        && repo.size(&empty.cid)?.is_none()
        && let Err(cause) = repo.put(&[empty])
    {
        debug!(target: "node", "the empty directory is not stored: {cause}");
    }
    let mut survey = Survey::default();
    for pin in repo.pins().all() {
        let (cid, pin) = pin?;
        let is_complete = match pin.kind {
            PinKind::Direct => repo.size(&cid)?.is_some(),
            PinKind::Recursive => missing(repo, cid, 1, |_, _| true)?.is_empty(),
        };
        match is_complete {
            true => {}
            false if survey.pins.len() < MAX_LISTED => survey.pins.push(cid),
            false => survey.n_unlisted += 1,
        }
    }
    if let Some(root) = repo.mfs_root()? {
        survey.mfs_blocks =
            missing(repo, root, MAX_MFS_BLOCKS, |cid, was_stored| was_stored || *cid == root)?;
    }
    Ok(survey)
}

/// Returns up to `limit` missing blocks of a DAG for which `counts` is true. It is told whether the block was stored.
fn missing(
    repo: &Repo,
    root: Cid,
    limit: usize,
    counts: impl Fn(&Cid, bool) -> bool,
) -> Result<Vec<Cid>, Error> {
    let mut missing = Vec::new();
    let mut walk = LocalWalk::new(repo, true, |cid: &Cid, (): &(), found| {
        if matches!(found, Found::Missing { was_stored, .. } if missing.len() < limit && counts(cid, was_stored))
        {
            missing.push(*cid);
        }
    });
    walk.add(root, ()).and_then(|()| walk.finish())?;
    drop(walk);
    Ok(missing)
}

/// Returns once the listed pins are complete or unpinned, and the MFS blocks have arrived or the MFS has changed.
async fn repair_all(core: &Arc<Core>, damage: &Damage, survey: Survey) {
    let mut todo = survey.pins;
    while !todo.is_empty() {
        let repairs =
            stream::iter(todo.clone()).map(|cid| async move { (cid, repair(core, damage, cid).await) });
        let mut ended = repairs.buffer_unordered(MAX_REPAIRS).ready_chunks(usize::from(u16::MAX));
        let mut done = std::collections::HashSet::new();
        while let Some(results) = ended.next().await {
            done.extend(results.into_iter().filter(|(_, is_done)| *is_done).map(|(cid, _)| cid));
            // Each publication copies the list, so a long one is published less often.
            if done.len() > todo.len() / 1000 {
                todo.retain(|cid| !done.remove(cid));
                damage.pins.send_replace(todo.as_slice().into());
            }
        }
        todo.retain(|cid| !done.remove(cid));
        damage.pins.send_replace(todo.as_slice().into());
        if !survey.mfs_blocks.is_empty() {
            let _ =
                timeout(CHECK_EVERY * MAX_STALLED_CHECKS, fetch_all(core.source(false), &survey.mfs_blocks))
                    .await;
        }
        if !todo.is_empty() {
            sleep(PAUSE).await;
        }
    }
    let has_changed = async {
        let root = async || {
            let repo = core.repo.clone();
            blocking(move || Ok(repo.mfs_root()?)).await.ok()
        };
        let before = root().await;
        while root().await == before {
            sleep(CHECK_EVERY).await;
        }
    };
    tokio::select! {
        () = fetch_all(core.source(false), &survey.mfs_blocks) => {}
        () = has_changed => {}
    }
}

/// Fetches blocks. After a failure it waits, so that the next round does not start at once.
async fn fetch_all(source: Source, cids: &[Cid]) {
    let fetches = stream::iter(cids.to_vec())
        .inspect(|_| source.record_progress())
        .map(|cid| source.block(cid))
        .buffer_unordered(MAX_REPAIRS);
    if fetches.fold(false, async |has_failed, fetched| has_failed || fetched.is_err()).await {
        sleep(CHECK_EVERY * MAX_STALLED_CHECKS).await;
    }
}

/// Fetches the missing blocks of a pin. Returns false if the pin is still damaged.
///
/// It takes no lease, because a repair may never end and the pin already protects the blocks.
async fn repair(core: &Arc<Core>, damage: &Damage, cid: Cid) -> bool {
    let (source, progress) = (core.source(false), Progress::default());
    let pin = async || {
        let repo = core.repo.clone();
        blocking(move || Ok(repo.pins().get(&cid)?)).await
    };
    let fetch = async {
        match pin().await?.map(|pin| pin.kind) {
            Some(PinKind::Recursive) => pins::walk(&source, cid, Leaves::Trust, &progress).await?,
            Some(PinKind::Direct) => drop(source.block(cid).await?),
            None => return Ok(()),
        }

        damage.n_repaired_pins.fetch_add(1, Ordering::Relaxed);
        info!(target: "node", %cid, "a damaged pin is complete again");
        Ok::<_, Error>(())
    };
    let is_unpinned = async {
        let (mut n_stalled, mut seen) = (0, progress.get());
        while n_stalled < MAX_STALLED_CHECKS {
            sleep(CHECK_EVERY).await;
            if matches!(pin().await, Ok(None)) {
                return true;
            }
            n_stalled = if std::mem::replace(&mut seen, progress.get()) == seen { n_stalled + 1 } else { 0 };
        }
        false
    };
    tokio::select! {
        fetched = fetch => {
            if let Err(cause) = &fetched {
                debug!(target: "node", %cid, "a damaged pin cannot be repaired: {cause}");
                sleep(CHECK_EVERY).await;
            }
            fetched.is_ok()
        }
        is_unpinned = is_unpinned => is_unpinned,
    }
}
