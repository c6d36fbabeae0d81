//! Whether this peer has lost its database or its write-ahead log, whose pins nobody has brought
//! back.
//!
//! Such a peer accepts requests like a new one, as in Go, so that pins can be restored through it.
//! But it does not vouch for its pinset, and deletes no block because that pinset lacks it.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::PeerId;
use futures::{StreamExt as _, future, stream};
use net::rpc;
use store::{Storage, kv, sync_state};
use tokio::time::sleep;
use tracing::error;

use super::{Answer, MAX_CONCURRENT, PinsetSync};

/// Pause between two searches for a member that still has the pinset.
const PAUSE: Duration = Duration::from_secs(5);

const LOST: &str = "its database was missing or incomplete at a start, so its pinset may lack \
    earlier pins. Put the database back, or restore the pins. Once none is missing, run \
    `ipfs-cluster-ctl health assume-synced`";

impl PinsetSync {
    /// Says why the pinset may lack the pins of a lost database, if it may. An unreadable record
    /// is no evidence against that.
    pub(crate) fn database_loss(&self) -> Option<&'static str> {
        let has_loss = kv::read(&*self.db, sync_state::has_loss).unwrap_or(true);
        has_loss.then_some(LOST)
    }

    /// Fails if the pinset may lack the pins of a lost database.
    pub(crate) fn require_no_loss(&self) -> Result<()> {
        match self.database_loss() {
            Some(loss) => Err(Error::internal(format!(
                "this peer cannot be relied on: {loss}"
            ))),
            None => Ok(()),
        }
    }

    /// Asks the other members until one has supplied the pins of a lost database.
    pub(crate) async fn recover_from_loss(&self) {
        while self.may_recover() {
            sleep(PAUSE).await;
            self.try_to_recover().await;
        }
    }

    /// Asks the connected members once for the pins of a lost database.
    pub(super) async fn try_to_recover(&self) {
        if !self.may_recover() {
            return;
        }

        let mut peers = self.trusted_neighbours();
        peers.retain(|peer| self.peers_before_loss.contains(peer));

        let answers = stream::iter(peers)
            .map(|peer| self.supplies_pinset(peer))
            .buffer_unordered(MAX_CONCURRENT);
        if answers.any(future::ready).await
            && let Err(cause) = self.forget_loss().await
        {
            error!(target: "cluster", "recording that the pinset is back: {}", cause.message);
        }
    }

    fn may_recover(&self) -> bool {
        !self.peers_before_loss.is_empty() && self.database_loss().is_some()
    }

    /// Returns whether a member vouches for its pinset, and this peer has received it.
    async fn supplies_pinset(&self, peer: PeerId) -> bool {
        if self.consensus.dag_heads().is_some() {
            return matches!(self.ask(peer).await, Answer::Synced | Answer::Partial);
        }

        match self.position_of(peer).await {
            Ok(position) => position.is_synced,
            // An older member cannot be asked, and has the same log.
            Err(cause) => matches!(cause, rpc::Error::Server(_)),
        }
    }

    pub(super) async fn forget_loss(&self) -> Result<()> {
        if self.database_loss().is_none() {
            return Ok(());
        }

        self.write(sync_state::forget_loss).await
    }
}

/// Performs blocking I/O. After a failure, only the operator can end the loss.
pub(super) fn peers_before_loss(db: &dyn Storage, known: &BTreeSet<PeerId>) -> BTreeSet<PeerId> {
    sync_state::peers_before_loss(db, known).unwrap_or_else(|cause| {
        error!(target: "cluster", "recording who has the pins of the lost database: {cause}");
        BTreeSet::new()
    })
}
