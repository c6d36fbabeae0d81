//! Finds the pins that a Raft member with a full disk has missed.
//!
//! Such a member cannot catch up until it has collected garbage, and it must not collect what the
//! others have pinned meanwhile. So it reads their lists without storing them.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use base::task::spawn_blocking;
use cluster_api::{Error, Result};
use cluster_types::{Cid, PeerId, PinInfo, Replica, TrackerStatus};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use net::rpc::Call;
use tokio::time::timeout;
use tracing::debug;

use super::guard::OVERRIDE;
use super::{LISTING_TIMEOUT, PinsetSync, is_unpin, name_peers};
use crate::reliance::{Freshness, PinsetUse};

/// Maximum number of missed pins that are kept in memory.
const MAX_MISSED_PINS: usize = 250_000;

impl PinsetSync {
    /// Returns the pins that a collection must spare although the local pinset lacks them. There
    /// are none if this peer [is current](Self::require), which only a Raft member with a
    /// full disk need not be.
    pub async fn missed_pins(&self) -> Result<HashSet<Cid>> {
        let mut missed = HashSet::new();
        let Some(voters) = self.voters_if_full().await else {
            self.require(PinsetUse::Collect).await?;
            return Ok(missed);
        };

        self.check(PinsetUse::Read)?;

        let connected = self.trusted_neighbours();
        let mut silent = BTreeSet::new();
        for &peer in voters.iter().filter(|peer| **peer != self.peer) {
            if !connected.contains(&peer) {
                silent.insert(peer);
            } else if let Err(cause) = self.add_missed_pins(peer, &mut missed).await {
                debug!(target: "cluster", %peer, "listing the missed pins: {cause}");
                silent.insert(peer);
            }
        }

        let obstacle = if missed.len() >= MAX_MISSED_PINS {
            format!("it has missed at least {MAX_MISSED_PINS} pins")
        } else if silent.len() > voters.len() / 2 {
            format!("it cannot list the pins of {}", name_peers(&silent))
        } else {
            return Ok(missed);
        };
        Err(Error::internal(format!(
            "this peer has not caught up with a leader, because its disk is full, and {obstacle}. \
             Free some space, or {OVERRIDE}"
        )))
    }

    /// Returns the voters if this is a Raft member that was current until its disk became full.
    async fn voters_if_full(&self) -> Option<Vec<PeerId>> {
        let raft = self.consensus.health(false).await?;
        if raft.leader.is_some() || !self.is_synced() || self.freshness() != Freshness::Compared {
            return None;
        }

        let db = Arc::clone(&self.db);
        if !matches!(spawn_blocking(move || db.is_full()).await, Ok(Ok(true))) {
            return None;
        }

        let voters = raft.members.iter().filter(|member| member.voter);
        Some(voters.map(|member| member.peer).collect())
    }

    /// Adds the missed pins that a member lists and does not store.
    async fn add_missed_pins(&self, peer: PeerId, missed: &mut HashSet<Cid>) -> Result<()> {
        let filter = wire::status::encode_filter(TrackerStatus::UNDEFINED);
        let arguments = stream::iter([filter.into()]).boxed();
        let mut replies = self.rpc.stream(peer, Call::StatusAll, arguments);

        while missed.len() < MAX_MISSED_PINS {
            let reply = timeout(LISTING_TIMEOUT, replies.try_next()).await;
            let Some(reply) = reply.map_err(Error::internal)?.map_err(Error::internal)? else {
                break;
            };

            let row = wire::status::decode(&reply, peer).map_err(Error::internal)?;
            if !Replica::of(&row.short).counts() && !is_unpin(&row) && self.has_missed(&row)? {
                missed.insert(row.cid);
            }
        }
        Ok(())
    }

    fn has_missed(&self, row: &PinInfo) -> Result<bool> {
        let local = self.consensus.pinset().get(&row.cid);
        let Some(local) = local.map_err(Error::internal)? else {
            return Ok(true);
        };

        // The row has no mode, so a direct pin that was written again may be recursive now.
        Ok(local.max_depth == 0 && local.timestamp.unix() != row.created.unix())
    }
}
