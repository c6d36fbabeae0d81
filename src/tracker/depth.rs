//! Serves the direct claims of a pin that another party has claimed recursively.

use cluster_types::{Block, Cid, Claim, Pin, PinMode};
use store::kv;

use super::Shared;
use super::handover::Released;

fn failure(cause: impl std::fmt::Display) -> kubo::Error {
    kubo::Error::Reply(format!("making the pin direct: {cause}"))
}

impl Shared {
    /// Prepares the daemon for the depth of a pin.
    pub(super) async fn prepare_depth(&self, pin: &Pin) -> Result<(), kubo::Error> {
        if pin.max_depth == 0 {
            self.lower_if_due(&pin.cid).await
        } else if pin.options.owners().nth(1).is_some() && !self.ipfs.is_cluster() {
            self.pin_root_if_claimed(&pin.cid).await
        } else {
            Ok(())
        }
    }

    /// Pins the root block for a direct claim, because the rest of the DAG may never arrive. The
    /// daemon replaces that pin once it has the whole DAG.
    async fn pin_root_if_claimed(&self, cid: &Cid) -> Result<(), kubo::Error> {
        let Ok(Some(mut root)) = self.pinset.get(cid) else {
            return Ok(());
        };
        if !root.claims().iter().any(Claim::is_direct) || self.ipfs.has_pin(cid).await? {
            return Ok(());
        }

        root.max_depth = 0;
        root.options.mode = PinMode::Direct;
        root.options.pin_update = None;
        self.ipfs.pin(&root).await
    }

    /// Replaces the daemon's recursive pin with a direct one, if the last recursive claim has
    /// ended.
    async fn lower_if_due(&self, cid: &Cid) -> Result<(), kubo::Error> {
        if !kv::read(&*self.kv, |view| state::lowered::is_due(view, cid)).map_err(failure)? {
            return Ok(());
        }

        if !self.is_operators_pin(cid)? && self.ipfs.pin_ls_cid(cid, -1).await?.is_pinned(-1) {
            self.lower(cid).await?;
        }

        let db = std::sync::Arc::clone(&self.kv);
        let cid = *cid;
        let finished = base::task::spawn_blocking(move || {
            kv::write(&*db, |t| state::lowered::finish(t, &cid))
        });
        finished.await.map_err(failure)?.map_err(failure)
    }

    /// A daemon has no command for this, so the root block is unpinned for a moment. It is read
    /// first, and stored again if a garbage collection removes it.
    async fn lower(&self, cid: &Cid) -> Result<(), kubo::Error> {
        // A concurrent write may hide a recursive claim.
        let check = self
            .replica_check
            .get()
            .ok_or_else(|| failure("the peer is starting"))?;
        check.settle(cid).await.map_err(failure)?;
        let data = match self.ipfs.block_get(cid).await {
            // A daemon that cannot read the block has nothing to lose.
            Err(kubo::Error::Daemon { .. }) => None,
            read => Some(read?),
        };

        let current = self.pinset.get(cid).map_err(failure)?;
        let is_direct = current.as_ref().is_some_and(|pin| pin.max_depth == 0);
        if !is_direct || self.release_unneeded(cid, current.as_ref()).await? == Released::Outdated {
            return Err(failure("it has changed"));
        }

        let pinned = self.ipfs.pin_offline(cid, 0).await;
        let (Err(_), Some(data)) = (&pinned, data) else {
            return pinned;
        };
        let root = Block {
            cid: *cid,
            data,
            is_spare: false,
        };
        self.ipfs.put_blocks(vec![root]).await?;
        self.ipfs.pin_offline(cid, 0).await
    }
}
