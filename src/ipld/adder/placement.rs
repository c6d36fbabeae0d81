//! What both kinds of sink share: their arguments, their peers, and the pins to take back after a failure.

use std::sync::Arc;

use cluster_compat::types::{AddedOutput, Cid, PeerId, PinOptions};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::transfer::{Starts, Transfer};
use super::{Error, Host};

/// What both kinds of sink need.
pub(super) struct SinkArgs {
    pub(super) host: Arc<dyn Host>,
    pub(super) options: PinOptions,
    /// Blocks go to this peer alone.
    pub(super) is_local: bool,
    /// Nothing is pinned.
    pub(super) no_pin: bool,
    /// What is uploaded may be a part of what its roots name.
    pub(super) may_lack: bool,
    pub(super) starts: Starts,
    pub(super) outputs: mpsc::Sender<AddedOutput>,
    pub(super) unfinished: Arc<Unfinished>,
}

impl SinkArgs {
    /// A transfer to `destinations`, which hold its blocks until they are pinned.
    pub(super) fn transfer(&self, destinations: Vec<PeerId>) -> Transfer {
        let hold = if self.no_pin { None } else { self.host.hold(&destinations) };
        Transfer::new(self.starts.clone(), destinations, hold)
    }
}

/// Who holds content, and who gets its blocks.
pub(super) struct Allocated {
    pub(super) allocations: Vec<PeerId>,
    pub(super) destinations: Vec<PeerId>,
}

impl Allocated {
    /// Asks the host. If all blocks go to this peer, it takes the last place among those who hold them, unless
    /// the user chose them. (Go: `adder/single/dag_service.go`)
    pub(super) async fn new(host: &dyn Host, options: &PinOptions, is_local: bool) -> Result<Self, Error> {
        let mut allocations = host.allocate(options).await?;
        if !is_local {
            return Ok(Self { destinations: allocations.clone(), allocations });
        }
        let local = host.local_peer();
        let was_chosen = options.user_allocations.as_ref().is_some_and(|peers| !peers.is_empty());
        if !was_chosen && !allocations.contains(&local) {
            allocations.pop();
            allocations.push(local);
        }
        Ok(Self { destinations: vec![local], allocations })
    }
}

/// Pins that an import makes on its way and that must not outlive its failure: taken back when this is dropped.
pub(super) struct Unfinished {
    pub(super) host: Arc<dyn Host>,
    /// Taken for a push, or to empty it; never over an await.
    cids: Mutex<Vec<Cid>>,
}

impl Unfinished {
    pub(super) fn new(host: Arc<dyn Host>) -> Self {
        Self { host, cids: Mutex::default() }
    }

    pub(super) fn add(&self, cid: Cid) {
        self.cids.lock().push(cid);
    }

    /// How many pins there are now, for [`Unfinished::take_back_from`].
    pub(super) fn len(&self) -> usize {
        self.cids.lock().len()
    }

    /// The import succeeded: its pins stay.
    pub(super) fn keep(&self) {
        self.cids.lock().clear();
    }

    /// Takes back all pins but the first `n`.
    pub(super) async fn take_back_from(&self, n: usize) {
        let cids = self.cids.lock().split_off(n);
        if !cids.is_empty() {
            // A host that is stopping drops its end.
            let _ = self.host.take_back(cids).await;
        }
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        let cids = std::mem::take(&mut *self.cids.lock());
        if !cids.is_empty() {
            drop(self.host.take_back(cids));
        }
    }
}
