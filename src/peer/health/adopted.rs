//! The pins that `adopt` has taken over from a Kubo, and that have not reached the pinset yet.
//!
//! Only this peer's daemon keeps them. A pin stops counting when it is in the pinset, or when the
//! daemon no longer has it. Deleting the list ends the warning.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{Cid, parse_cid};
use parking_lot::Mutex;
use serde::Deserialize;
use state::Pinset;
use tracing::warn;
use wire::health::{Adopted, MAX_LISTED};

const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Number of pins that the daemon is asked about in one check.
const N_ASKED: usize = 32;

/// A line of the list.
#[derive(Deserialize)]
struct Line {
    cid: String,
}

pub(super) struct AdoptedPins {
    pinset: Pinset,
    ipfs: kubo::Client,
    tasks: Tasks,
    /// The result of the last check. The lock is never held across an await.
    missing: Mutex<Adopted>,
}

impl AdoptedPins {
    pub(super) fn new(pinset: Pinset, ipfs: kubo::Client, tasks: Tasks) -> Arc<Self> {
        Arc::new(Self {
            pinset,
            ipfs,
            tasks,
            missing: Mutex::default(),
        })
    }

    pub(super) fn missing(&self) -> Adopted {
        self.missing.lock().clone()
    }

    /// Reads the list, if there is one, and follows its pins. Performs blocking I/O.
    pub(super) fn watch(self: &Arc<Self>, list: PathBuf) {
        let mut cids = match read_list(&list) {
            Ok(cids) => cids,
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return,
            Err(cause) => {
                return warn!(target: "cluster", "cannot read {}: {cause}", list.display());
            }
        };
        self.update(&list, &mut cids);

        let this = Arc::clone(self);
        self.tasks
            .spawn_until_stopped("adopted pins", this.follow(list.into(), cids));
    }

    async fn follow(self: Arc<Self>, list: Arc<Path>, mut cids: Vec<Cid>) {
        while !cids.is_empty() {
            // A long list takes a while to check.
            let n_pauses = 1 + u32::try_from(cids.len() / 10_000).unwrap_or(u32::MAX - 1);
            if !self.forget_unpinned(&mut cids).await {
                tokio::time::sleep(CHECK_EVERY * n_pauses).await;
            }

            let this = Arc::clone(&self);
            let list = Arc::clone(&list);
            let updated = base::task::spawn_blocking(move || {
                this.update(&list, &mut cids);
                cids
            });
            let Ok(rest) = updated.await else { return };
            cids = rest;
        }
    }

    /// Asks the daemon about the next pins. Returns whether it lacks all of them.
    async fn forget_unpinned(&self, cids: &mut Vec<Cid>) -> bool {
        let asked: Vec<Cid> = cids.drain(..N_ASKED.min(cids.len())).collect();
        let n_unasked = cids.len();
        for cid in asked {
            if !matches!(self.ipfs.has_pin(&cid).await, Ok(false)) {
                cids.push(cid);
            }
        }
        cids.len() == n_unasked
    }

    /// Forgets the pins that are in the pinset, and records the others. Performs blocking I/O.
    fn update(&self, list: &Path, cids: &mut Vec<Cid>) {
        let is_deleted = list.try_exists().is_ok_and(|exists| !exists);
        cids.retain(|cid| !is_deleted && !matches!(self.pinset.get(cid), Ok(Some(_))));

        *self.missing.lock() = Adopted {
            n_pins: cids.len() as u64,
            examples: cids.iter().take(MAX_LISTED).copied().collect(),
            list: list.display().to_string(),
        };
    }
}

/// Returns the CIDs of a list. `pin import` reports the lines that have none.
fn read_list(path: &Path) -> io::Result<Vec<Cid>> {
    let mut cids = Vec::new();
    for line in BufReader::new(File::open(path)?).split(b'\n') {
        if let Ok(Line { cid }) = serde_json::from_slice(&line?) {
            cids.extend(parse_cid(&cid));
        }
    }
    Ok(cids)
}
