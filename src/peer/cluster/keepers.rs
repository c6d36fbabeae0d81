//! Keepers in this peer's daemon: when they are no longer needed.

use cluster_compat::types::{Pin, PinType};
use kubo::DueKeeper;

use super::{Cluster, Inner};

impl Cluster {
    /// Dismisses keepers as they have done their work: those of uploads that were given up, those whose pins the daemon
    /// has, and at the start those that a killed peer has left.
    pub(super) fn spawn_keepers(&self) {
        let (cluster, stop) = (self.clone(), self.inner.tasks.token());
        self.inner.tasks.spawn("keepers", async move {
            stop.run_until_cancelled(async {
                loop {
                    for keeper in cluster.inner.ipfs.take_due_keepers(false) {
                        if !cluster.awaits_any(&keeper).await {
                            cluster.inner.ipfs.dismiss_keeper(&keeper.root).await;
                        }
                    }
                    cluster.inner.ipfs.keeper_due().await;
                }
            })
            .await;
        });
    }

    /// Whether the daemon shall pin something that a keeper stands in for, and has not.
    async fn awaits_any(&self, keeper: &DueKeeper) -> bool {
        let mut has_absent_pins = false;
        for cid in &keeper.pins {
            match self.stored(cid) {
                Ok(Some(pin)) if !self.awaits(&pin).await => {}
                Ok(None) if !self.inner.ipfs.is_keeper(cid) => has_absent_pins = true,
                _ => return true,
            }
        }
        has_absent_pins && keeper.is_submitted
    }

    async fn awaits(&self, pin: &Pin) -> bool {
        let (Inner { ipfs, peer, tracker, .. }, cid) = (&*self.inner, &pin.cid);
        if pin.pin_type == PinType::Meta {
            return false;
        }
        let depth = if pin.max_depth == 0 { 0 } else { -1 };
        let is_safe = match pin.is_remote(peer) {
            // The temporary pin may protect the only replica, so the handover rule applies to it too.
            true => tracker.retention_of(pin).await.is_none(),
            false => ipfs.pin_ls_cid(cid, depth).await.is_ok_and(|status| status.is_pinned(depth)),
        };
        if is_safe {
            ipfs.on_replicated(cid);
        }
        !is_safe
    }
}
