//! Repairs what the block store has lost: finds the pins that lack blocks, publishes them, and
//! fetches the blocks again.
//!
//! The index does not know which pins use a block, so each loss starts a traversal of all pins. It
//! reads no leaves, and the losses that are found meanwhile share the next one.
//!
//! A repair is the download of a new pin: the same traversal, and the same queue of the fetcher, in
//! which a stalled session gives way. Two rules are added:
//!
//! - A repair asks for few blocks until one arrives, and its attempt ends when it stalls. So
//!   thousands of pins without a source neither fill the queue nor hold up the others.
//! - Each round fetches the DAG nodes of all pins before any leaf, into reserved space. While a DAG
//!   node is missing, a collection must keep all older garbage, and the leaves might not fit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use blockstore::blocks::Coverage;
use blockstore::local_walk::{Found, LocalWalk};
use blockstore::{PinKind, Repo};
use cluster_types::Cid;
use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep};
use tracing::{debug, error, info};

use super::monitor::Damage;
use super::pins::{self, Leaves, Progress};
use super::source::Source;
use crate::error::Error;
use crate::{Core, blocking};

/// Maximum number of damaged pins that are listed and repaired after one traversal. The others are
/// only counted.
const MAX_LISTED: usize = 100_000;
/// Maximum number of lost MFS blocks that are fetched after one traversal.
const MAX_MFS_BLOCKS: usize = 1024;
/// Maximum number of attempts at a time, and of the first blocks that they ask for together. That
/// is half of the fetcher's budget.
const MAX_ATTEMPTS: usize = 128;
/// How long an attempt may stall in successive rounds. The first suits a connected source, and the
/// later ones a search.
const STALL_TIMEOUTS: [Duration; 4] = [
    Duration::from_millis(500),
    Duration::from_secs(2),
    Duration::from_secs(8),
    Duration::from_secs(30),
];
/// Interval at which an attempt is checked for progress.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// Minimum pause between two traversals.
const PAUSE: Duration = Duration::from_millis(500);

/// What a traversal has found to be missing.
#[derive(Default)]
struct Survey {
    repairs: Vec<Repair>,
    n_unlisted: u64,
}

#[derive(Clone, Copy)]
struct Repair {
    cid: Cid,
    /// The root of the MFS if the CID is one of its blocks, and `None` if it is a pin.
    mfs_root: Option<Cid>,
    lacks: Lack,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Lack {
    Nodes,
    Leaves,
    Nothing,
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

        let repo = core.repo.clone();
        let started_at = Instant::now();
        let surveyed = blocking(move || survey(&repo)).await;
        let took = started_at.elapsed();

        match surveyed {
            Ok(survey) => {
                let is_partial = survey.n_unlisted > 0 || has_mfs_blocks(&survey.repairs);
                publish(&damage, &survey);
                tokio::select! {
                    () = repair_all(&core, &damage, survey.repairs) => if !is_partial {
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

fn has_mfs_blocks(repairs: &[Repair]) -> bool {
    repairs.iter().any(|repair| repair.mfs_root.is_some())
}

/// Publishes the pins that are still damaged, and returns the earlier list.
fn publish_pins(damage: &Damage, repairs: &[Repair]) -> Arc<[Cid]> {
    let pins = repairs
        .iter()
        .filter(|repair| repair.mfs_root.is_none() && repair.lacks != Lack::Nothing);
    let obstacles = pins.clone().filter(|pin| pin.lacks == Lack::Nodes);

    *damage.obstacles.lock() = obstacles.map(|pin| pin.cid).collect();
    damage.pins.send_replace(pins.map(|pin| pin.cid).collect())
}

fn publish(damage: &Damage, survey: &Survey) {
    let before = publish_pins(damage, &survey.repairs);
    let pins = Arc::clone(&damage.pins.borrow());

    damage
        .n_unlisted_pins
        .store(survey.n_unlisted, Ordering::Relaxed);
    damage
        .is_mfs_damaged
        .store(has_mfs_blocks(&survey.repairs), Ordering::Relaxed);

    if before != pins
        && let Some(first) = pins.first()
    {
        let n_pins = pins.len() as u64 + survey.n_unlisted;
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
        let lacks = lack_of_pin(repo, cid, pin.kind)?;
        if lacks == Lack::Nothing {
            continue;
        }

        if survey.repairs.len() < MAX_LISTED {
            survey.repairs.push(Repair {
                cid,
                mfs_root: None,
                lacks,
            });
        } else {
            survey.n_unlisted += 1;
        }
    }

    if let Some(root) = repo.mfs_root()? {
        let limit = survey.repairs.len() + MAX_MFS_BLOCKS;
        each_missing(repo, root, &mut |cid, was_stored, lacks| {
            if (was_stored || cid == root) && survey.repairs.len() < limit {
                survey.repairs.push(Repair {
                    cid,
                    mfs_root: Some(root),
                    lacks,
                });
            }
        })?;
    }

    Ok(survey)
}

/// Returns what a pin lacks. A missing DAG node outweighs missing leaves. Performs blocking I/O.
fn lack_of_pin(repo: &Repo, cid: Cid, kind: PinKind) -> Result<Lack, Error> {
    let mut lacks = Lack::Nothing;
    match kind {
        PinKind::Direct if repo.size(&cid)?.is_some() => {}
        PinKind::Direct => lacks = Lack::Leaves,
        PinKind::Recursive => each_missing(repo, cid, &mut |_, _, lack| {
            if lacks != Lack::Nodes {
                lacks = lack;
            }
        })?,
    }
    Ok(lacks)
}

/// Visits the missing blocks of a DAG. `visit` is also told whether the block was stored.
fn each_missing(
    repo: &Repo,
    root: Cid,
    visit: &mut dyn FnMut(Cid, bool, Lack),
) -> Result<(), Error> {
    let mut walk = LocalWalk::new(repo, true, |cid: &Cid, (): &(), found| {
        if let Found::Missing {
            was_stored,
            may_have_links,
        } = found
        {
            let lack = if may_have_links {
                Lack::Nodes
            } else {
                Lack::Leaves
            };
            visit(*cid, was_stored, lack);
        }
    });
    Ok(walk.add(root, ()).and_then(|()| walk.finish())?)
}

/// Returns once the pins are complete or unpinned. It returns earlier once the MFS blocks have
/// arrived or the MFS has changed, because only another traversal finds what is missing below them.
async fn repair_all(core: &Core, damage: &Damage, mut repairs: Vec<Repair>) {
    let had_mfs_blocks = has_mfs_blocks(&repairs);
    let mut round = 0;

    while !repairs.is_empty() && has_mfs_blocks(&repairs) == had_mfs_blocks {
        // The longest timeout is left out if other repairs would have to wait for it.
        let n_timeouts = STALL_TIMEOUTS.len() - usize::from(repairs.len() > MAX_ATTEMPTS);
        let at = round % n_timeouts;

        for fetches in [Lack::Nodes, Lack::Leaves] {
            // A DAG node may be lost for good, so the rest of its pin gets a short attempt in some
            // later rounds.
            let takes_all = fetches == Lack::Leaves && at == 0 && round > 0;
            let due = repairs.iter().copied().enumerate();
            let due: Vec<_> = due
                .filter(|(_, repair)| repair.lacks == fetches || takes_all)
                .collect();

            let pass = Pass {
                core,
                damage,
                fetches,
                timeout: STALL_TIMEOUTS[at],
                max_wants: (MAX_ATTEMPTS / due.len().max(1)).max(1),
                has_source: AtomicBool::new(false),
            };
            pass.run(due, &mut repairs).await;
            repairs.retain(|repair| repair.lacks != Lack::Nothing);
        }

        round += 1;
    }
}

/// One half of a round, which gives each of some repairs an attempt.
struct Pass<'a> {
    core: &'a Core,
    damage: &'a Damage,
    fetches: Lack,
    timeout: Duration,
    max_wants: usize,
    /// Whether an attempt has succeeded. A source is then connected, which the waiting repairs
    /// should get to soon.
    has_source: AtomicBool,
}

impl Pass<'_> {
    /// Runs the repairs that are `due`, each given with its index in `repairs`, and publishes their
    /// results.
    async fn run(&self, due: Vec<(usize, Repair)>, repairs: &mut [Repair]) {
        let attempts =
            stream::iter(due).map(|(i, repair)| async move { (i, self.attempt(repair).await) });
        let mut ended = attempts
            .buffer_unordered(MAX_ATTEMPTS)
            .ready_chunks(MAX_ATTEMPTS);

        let mut n_unpublished = 0;
        while let Some(results) = ended.next().await {
            for (i, lacks) in results {
                if repairs[i].lacks != lacks {
                    repairs[i].lacks = lacks;
                    n_unpublished += 1;
                }
            }

            // Each publication copies the list, so a long one is published less often.
            if n_unpublished > repairs.len() / 1000 {
                publish_pins(self.damage, repairs);
                n_unpublished = 0;
            }
        }

        if n_unpublished > 0 {
            publish_pins(self.damage, repairs);
        }
    }

    /// Fetches blocks until the attempt ends, and returns what is still lacking.
    async fn attempt(&self, repair: Repair) -> Lack {
        let progress = Progress::default();
        let fetch = async {
            match self.fetch(repair, &progress).await {
                Ok(lacks) => lacks,
                Err(cause) => {
                    debug!(
                        target: "node",
                        cid = %repair.cid,
                        "lost blocks cannot be fetched: {cause}"
                    );
                    // The attempt ends like a stalled one, so that the next does not start at once.
                    std::future::pending().await
                }
            }
        };

        tokio::select! {
            lacks = fetch => lacks,
            lacks = self.watch(repair, &progress) => lacks,
        }
    }

    /// It takes no lease, because a repair may never end and the pin already protects the blocks.
    async fn fetch(&self, repair: Repair, progress: &Progress) -> Result<Lack, Error> {
        let Some(kind) = self.needed_kind(repair).await? else {
            return Ok(Lack::Nothing);
        };

        let cid = repair.cid;
        let session = self.core.fetcher.session();
        let (session, leaves) = match self.fetches {
            Lack::Nodes => (session.using_reserve(), Leaves::Skip),
            _ => (session, Leaves::Trust),
        };
        let source = Source::new(self.core.repo.clone(), Some(session), None);

        match kind {
            PinKind::Recursive => {
                pins::walk(&source, cid, leaves, self.max_wants, progress).await?;
            }
            PinKind::Direct => drop(source.block(cid).await?),
        }
        self.has_source.store(true, Ordering::Relaxed);

        if repair.mfs_root.is_none() {
            if leaves == Leaves::Skip {
                return Ok(Lack::Leaves);
            }
            self.damage.n_repaired_pins.fetch_add(1, Ordering::Relaxed);
            info!(target: "node", %cid, "a damaged pin is complete again");
        }

        Ok(Lack::Nothing)
    }

    /// Waits until an attempt has stalled or its pin has been removed, and returns what is still
    /// lacking.
    async fn watch(&self, repair: Repair, progress: &Progress) -> Lack {
        let mut seen = progress.get();
        let mut stalled_for = Duration::ZERO;
        let pins = self.core.repo.pins();
        let mut n_unpins = pins.n_unpins();

        loop {
            sleep(CHECK_EVERY).await;

            let n_unpins_before = std::mem::replace(&mut n_unpins, pins.n_unpins());
            let may_be_obsolete = n_unpins != n_unpins_before || repair.mfs_root.is_some();
            if may_be_obsolete && matches!(self.needed_kind(repair).await, Ok(None)) {
                return Lack::Nothing;
            }

            let seen_before = std::mem::replace(&mut seen, progress.get());
            if seen == seen_before {
                stalled_for += CHECK_EVERY;
            } else {
                stalled_for = Duration::ZERO;
            }

            let gives_way =
                stalled_for >= STALL_TIMEOUTS[1] && self.has_source.load(Ordering::Relaxed);
            if stalled_for >= self.timeout || gives_way {
                return repair.lacks;
            }
        }
    }

    /// Returns how much of the repair's DAG is needed, or `None` if its pin has been removed or the
    /// MFS has changed.
    async fn needed_kind(&self, repair: Repair) -> Result<Option<PinKind>, Error> {
        let repo = self.core.repo.clone();
        blocking(move || match repair.mfs_root {
            None => Ok(repo.pins().get(&repair.cid)?.map(|pin| pin.kind)),
            root => Ok((repo.mfs_root()? == root).then_some(PinKind::Direct)),
        })
        .await
    }
}
