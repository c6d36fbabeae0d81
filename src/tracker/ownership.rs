//! Unpins in the daemon, but spares the operator's own pin if only tokens and secrets have claimed
//! its CID. The records are those of [`store::pin_ownership`].
//!
//! The pin is not recognised as the operator's if the operator made it after the token did, if this
//! peer missed the token's requests, or if the token stored the CID with `block put`, `dag put` or
//! `dag import`. Nor is it if a Go peer handled the claim.

use cluster_types::Cid;
use store::pin_ownership::{self, Ownership};
use store::{KvWrite, Table, kv};
use tracing::{info, warn};
use wire::key;

use super::{Shared, Tracker};

/// The error of an unpin that may or may not be a takedown.
const REMOVER_UNKNOWN: &str = "the IPFS daemon had this pin before the cluster, and keeps it until \
    this peer has merged the updates that show who removed it";

fn failure(cause: impl std::fmt::Display) -> kubo::Error {
    kubo::Error::Journal(cause.to_string())
}

impl Tracker {
    /// Records that the request of a token or a secret has pinned a CID in the daemon. Call this
    /// before its cluster pin is written, or the daemon's pin passes for the operator's.
    pub async fn record_daemon_pin(&self, cid: Cid, was_direct: bool) -> Result<(), state::Error> {
        let record = move |t: &mut dyn KvWrite| {
            let is_in_pinset = t.has(Table::Values, key::of_cid(&cid).as_bytes())?;
            if is_in_pinset || pin_ownership::get(t.as_read(), &cid)?.is_some() {
                pin_ownership::take_over(t, &cid, was_direct)
            } else {
                pin_ownership::put(t, &cid, Ownership::of_new_pin(was_direct))
            }
        };
        self.shared.write(record).await
    }
}

impl Shared {
    /// Returns whether the daemon's pin of a CID, if it has one, is recorded as the operator's.
    pub(super) fn is_operators_pin(&self, cid: &Cid) -> Result<bool, kubo::Error> {
        let recorded = kv::read(&*self.kv, |view| pin_ownership::get(view, cid));
        Ok(recorded.map_err(failure)? == Some(Ownership::Operator))
    }

    /// Removes what the cluster has pinned of a CID. Every unpin of the tracker goes through here.
    pub(super) async fn unpin(&self, cid: &Cid) -> Result<(), kubo::Error> {
        let read = kv::read(&*self.kv, |view| {
            let is_merging = view.len(Table::Unfinished)? > 0;
            pin_ownership::get(view, cid).map(|recorded| (recorded, is_merging))
        });
        let (recorded, is_merging) = read.map_err(failure)?;

        match recorded {
            // A CRDT replica can learn of a removal before it learns that a guest has asked for it.
            Some(Ownership::TakenDown) if is_merging => {
                if Box::pin(self.ipfs.has_pin(cid)).await? {
                    return Err(kubo::Error::Reply(REMOVER_UNKNOWN.to_owned()));
                }
                self.ipfs.on_unpinned(cid);
            }
            None | Some(Ownership::TakenDown) => self.ipfs.unpin(cid).await?,
            Some(Ownership::Operator) => {
                info!(target: "pintracker", "not unpinning {cid}, which this peer has not pinned");
                self.ipfs.on_unpinned(cid);
            }
            Some(ownership) => Box::pin(self.undo_pin(*cid, ownership)).await?,
        }
        Ok(())
    }

    /// Gives the daemon back what it had before this peer pinned a CID.
    async fn undo_pin(&self, cid: Cid, ownership: Ownership) -> Result<(), kubo::Error> {
        let is_repeated_later = self.aborted_pins.contains(&cid);
        self.ipfs.unpin(&cid).await?;

        if ownership == Ownership::ReplacedDirect {
            match self.ipfs.pin_offline(&cid, 0).await {
                // A retry would not bring back a block that has been collected.
                Err(cause @ kubo::Error::Daemon { .. }) => {
                    warn!(target: "pintracker", %cid, "restoring the daemon's direct pin: {cause}");
                }
                restored => restored?,
            }
        }
        if is_repeated_later {
            return Ok(());
        }

        // The record stays as long as the outbox row, because the unpin may run again.
        let reset = move |t: &mut dyn KvWrite| {
            let key = key::of_cid(&cid);
            let is_recorded = pin_ownership::get(t.as_read(), &cid)?.is_some();
            if is_recorded && !t.has(Table::Values, key.as_bytes())? {
                pin_ownership::put(t, &cid, Ownership::Operator)?;
            }
            forget_if_finished(t, key.as_bytes())
        };
        self.write(reset).await.map_err(failure)
    }
}

/// Deletes the record of a pinset key whose pin is gone, and for which no work is left.
pub(super) fn forget_if_finished(t: &mut dyn KvWrite, key: &[u8]) -> Result<(), store::Error> {
    if let Some(cid) = key::to_cid(key)
        && pin_ownership::get(t.as_read(), &cid)?.is_some_and(Ownership::is_foreign)
        && !t.has(Table::Values, key)?
        && !t.has(Table::Pending, key)?
    {
        pin_ownership::remove(t, &cid)?;
    }
    Ok(())
}
