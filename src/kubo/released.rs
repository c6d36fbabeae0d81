//! Deprecated methods that were part of a release.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Block, Cid, PeerId};
use store::Kv;

use crate::{Client, DueTempPin, Error, GcLock, TempPinGuard};

impl Client {
    /// Former name of [`Client::lock_gc`].
    #[deprecated(note = "use `lock_gc`")]
    pub async fn hold(&self, timeout: Duration) -> GcLock {
        self.lock_gc(timeout).await
    }

    /// Former name of [`Client::load_temp_pins`].
    #[deprecated(note = "use `load_temp_pins`")]
    pub fn open_keepers(&self, db: Arc<dyn Kv>) -> Result<(), store::Error> {
        self.load_temp_pins(db)
    }

    /// Former name of [`Client::temp_pin_due`].
    #[deprecated(note = "use `temp_pin_due`")]
    pub async fn keeper_due(&self) {
        self.temp_pin_due().await;
    }

    /// Former name of [`Client::take_due_temp_pins`].
    #[deprecated(note = "use `take_due_temp_pins`")]
    pub fn take_due_keepers(&self, all: bool) -> Vec<DueTempPin> {
        self.take_due_temp_pins(all)
    }

    /// Former name of [`Client::is_temp_pin`].
    #[deprecated(note = "use `is_temp_pin`")]
    pub fn is_keeper(&self, cid: &Cid) -> bool {
        self.is_temp_pin(cid)
    }

    /// Former name of [`Client::release_temp_pin`].
    #[deprecated(note = "use `release_temp_pin`")]
    pub async fn dismiss_keeper(&self, root: &Cid) {
        self.release_temp_pin(root).await;
    }

    /// Makes the daemon close its connections to a peer, and dial the addresses that it knows.
    #[deprecated(note = "use `renew_link`")]
    pub async fn swarm_reconnect(&self, peer: &PeerId) -> Result<(), Error> {
        for command in ["disconnect", "connect"] {
            let path = format!("swarm/{command}?arg=%2Fp2p%2F{peer}");
            self.inner.daemon.call(&path, self.request_limit()).await?;
        }
        Ok(())
    }
}

impl GcLock {
    /// Former name of [`GcLock::pin_roots`].
    #[deprecated(note = "use `pin_roots`")]
    pub async fn keep(self, roots: &[Cid], n_bytes: u64) -> Result<(), Error> {
        self.pin_roots(roots, n_bytes).await
    }

    /// Former name of [`GcLock::pin_temporarily`].
    #[deprecated(note = "use `pin_temporarily`")]
    pub async fn keep_until(
        self,
        nodes: Vec<Block>,
        pins: &[Cid],
        n_bytes: u64,
    ) -> Result<TempPinGuard, Error> {
        self.pin_temporarily(nodes, pins, n_bytes).await
    }
}
