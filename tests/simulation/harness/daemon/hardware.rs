//! What a daemon's hardware can do to it: a disk that fails or hangs under the running process,
//! changed bits, and a power cut that empties the blocks that were not synced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Blocks, Content, Daemon, Ipfs};

/// How long a write stays in the page cache.
const WRITEBACK_DELAY: Duration = Duration::from_secs(30);

/// What a failed disk does with each access.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DiskFault {
    Errors,
    Hangs,
    /// Even the commands that need no disk hang, as in a stopped process.
    Freezes,
}

impl Daemon {
    pub(super) fn note_write(&mut self, dag: &Arc<str>, blocks: Blocks) {
        let is_synced = |(at, ..): &(Instant, _, _)| at.elapsed() >= WRITEBACK_DELAY;
        while self.writes.front().is_some_and(is_synced) {
            self.writes.pop_front();
        }
        self.writes
            .push_back((Instant::now(), Arc::clone(dag), blocks));
    }
}

impl Ipfs {
    /// Makes a daemon's disk fail until the daemon is started again. It still lists its pins.
    pub(crate) fn fail_disk(&self, at: usize, fault: DiskFault) {
        self.with(at, |daemon| daemon.disk_fault = Some(fault));
    }

    pub(crate) fn disk_fault(&self, at: usize) -> Option<DiskFault> {
        self.with(at, |daemon| daemon.disk_fault)
    }

    /// Destroys all blocks of a daemon, which still lists its pins.
    pub(crate) fn lose_blocks(&self, at: usize) {
        self.with(at, |daemon| daemon.repo.blocks.clear());
    }

    /// Changes the bytes of stored blocks. The daemon still finds them and sends them to others,
    /// who reject them.
    pub(crate) fn change_blocks(&self, at: usize, content: &Content, blocks: Blocks) {
        let changed = self.stored(at, content) & blocks;
        self.corrupt_blocks(at, content, changed);
        self.with(at, |daemon| {
            let corrupt = daemon.repo.corrupt(&content.text) | changed;
            daemon
                .repo
                .corrupt
                .insert(Arc::clone(&content.text), corrupt);
        });
    }

    /// Removes the corrupt blocks of a DAG, so that it can be stored again.
    pub(crate) fn remove_corrupt(&self, at: usize, content: &Content) {
        self.with(at, |daemon| daemon.repo.corrupt.remove(&content.text));
    }

    /// Returns the blocks that a power cut would empty now.
    pub(crate) fn unsynced(&self, at: usize) -> BTreeMap<Content, Blocks> {
        let mut unsynced = BTreeMap::<Content, Blocks>::new();
        self.with(at, |daemon| {
            let writes = daemon.writes.iter();
            for (_, dag, blocks) in writes.filter(|(at, ..)| at.elapsed() < WRITEBACK_DELAY) {
                let known = unsynced
                    .entry(Content::of(dag.parse().unwrap()))
                    .or_default();
                *known = *known | (*blocks & daemon.repo.stored(dag));
            }
        });

        unsynced.retain(|_, blocks| !blocks.is_empty());
        unsynced
    }
}
