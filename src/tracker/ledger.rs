//! The ledger: what this peer possesses of a CID, whatever the allocations and the queues say.
//!
//! It keeps no records of its own. It reads the temporary pins and the records of damage, and then
//! asks the daemon. So it also finds copies that the cluster did not put there.

use cluster_types::{Cid, TrackerStatus};
use custody::Possession;
use futures::{StreamExt as _, stream};
use tracing::debug;

use super::{Shared, Tracker};

/// Maximum number of CIDs about which the daemon is asked concurrently for one question.
const MAX_CONCURRENT_QUERIES: usize = 8;

impl Tracker {
    /// Returns what this peer possesses of up to a few dozen CIDs, in order.
    pub async fn possessions(&self, cids: &[Cid]) -> Vec<Possession> {
        let possessions = stream::iter(cids.to_vec()).map(|cid| async move {
            self.shared.possession(&cid).await.unwrap_or_else(|cause| {
                debug!(target: "pintracker", %cid, "looking for a copy: {cause}");
                Possession::Unknown
            })
        });
        possessions.buffered(MAX_CONCURRENT_QUERIES).collect().await
    }
}

impl Shared {
    async fn possession(&self, cid: &Cid) -> Result<Possession, kubo::Error> {
        self.require_storage()?;
        // The daemon does not list uploaded content that only a temporary pin holds.
        if self.ipfs.is_awaited(cid) {
            return Ok(Possession::Pinned);
        }
        if self.is_known_damaged(cid) {
            return Ok(Possession::Blocks);
        }
        if let Some(possession) = self.pinned_copy(cid).await? {
            return Ok(possession);
        }

        if self.ipfs.may_have_block(cid).await? {
            Ok(Possession::Blocks)
        } else {
            Ok(Possession::Nothing)
        }
    }

    /// Returns whether blocks of a pin were found missing or corrupt. The root may be among them.
    fn is_known_damaged(&self, cid: &Cid) -> bool {
        let state = self.lock();
        let operation = state.ops.get(cid);
        state.damaged.contains(cid) || operation.is_some_and(|operation| operation.is_damaged)
    }

    /// Returns what the daemon's pin of a CID stands for, or `None` if it shows no content.
    async fn pinned_copy(&self, cid: &Cid) -> Result<Option<Possession>, kubo::Error> {
        if !self.ipfs.has_pin(cid).await? {
            return Ok(None);
        }
        if self.outbox.is_damaged(cid) {
            return Ok(Some(Possession::Blocks));
        }
        if !self.ipfs.merges_pins() {
            return Ok(Some(Possession::Pinned));
        }

        // A lower Rust cluster also lists the pins that it is still trying to fetch.
        let status = self.ipfs.pin_ls_cid(cid, -1).await?.to_tracker_status();
        Ok(match status {
            TrackerStatus::PINNED => Some(Possession::Pinned),
            TrackerStatus::UNEXPECTEDLY_UNPINNED => Some(Possession::Blocks),
            _ => None,
        })
    }
}
