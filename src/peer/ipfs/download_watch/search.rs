//! Chooses the wanted blocks that are overdue, and finds the members that have them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Cid, PeerId, max_block_bytes};
use futures::future::join_all;
use placement::Placement;
use tokio::time::{Instant, timeout};

use crate::handles::Handles;
use crate::ipfs::block_survey::Reading;
use crate::ipfs::daemons::Daemons;
use crate::membership::members::MemberClient;

/// Maximum number of blocks that one round searches for.
const MAX_BLOCKS: usize = 8;

/// Number of lookups on members that one round aims at. It always searches for one block.
const MAX_LOOKUPS: usize = 32;

/// Minimum interval between two searches for a block that stays wanted.
const SEARCH_AGAIN_AFTER: Duration = Duration::from_secs(20);

/// How long a round waits for a member's response.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The online members that could send blocks, each with its daemon.
pub(super) type Members = BTreeMap<PeerId, PeerId>;

/// A member that has a wanted block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Holder {
    pub(super) member: PeerId,
    pub(super) daemon: PeerId,
    pub(super) evidence: Evidence,
}

/// How a member is known to have a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Evidence {
    /// Its daemon says so.
    Block,
    /// It cannot be asked about blocks, like a Go peer, but has this pin that is running here.
    Pin(Cid),
}

/// The wantlist of the last round, with the time of the last search for each block.
#[derive(Default)]
pub(super) struct Overdue(BTreeMap<Cid, Option<Instant>>);

impl Overdue {
    /// Returns some blocks of the last round to search for, and remembers `wantlist`.
    ///
    /// A block that has left the wantlist is included, because a long queue preempts each pin
    /// sooner than a round passes.
    pub(super) fn select(
        &mut self,
        wantlist: &BTreeSet<Cid>,
        pins: &[Cid],
        n_members: usize,
    ) -> Vec<Cid> {
        let before = std::mem::take(&mut self.0);
        if wantlist.is_empty() {
            return Vec::new();
        }

        let is_due = |at: Option<Instant>| at.is_none_or(|at| at.elapsed() >= SEARCH_AGAIN_AFTER);
        let mut blocks: Vec<Cid> = before.keys().copied().collect();
        blocks.retain(|block| is_due(before[block]));
        // The many wants of a public gateway must not crowd out the roots of pins.
        blocks.sort_by_cached_key(|block| {
            let is_wanted = wantlist.contains(block);
            (!pins.contains(block), !is_wanted, before[block])
        });
        blocks.truncate((MAX_LOOKUPS / n_members.max(1)).clamp(1, MAX_BLOCKS));

        for block in wantlist {
            let searched_at = if blocks.contains(block) {
                Some(Instant::now())
            } else {
                before.get(block).copied().flatten()
            };
            self.0.insert(*block, searched_at);
        }
        blocks
    }
}

/// Asks the members and the local daemon about blocks. Their daemons fetch nothing for that.
pub(super) struct Sources {
    peer: PeerId,
    ipfs: kubo::Client,
    placement: Placement,
    members: Arc<MemberClient>,
    daemons: Arc<Daemons>,
}

impl Sources {
    pub(super) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        daemons: &Arc<Daemons>,
    ) -> Self {
        Self {
            peer: handles.peer,
            ipfs: handles.ipfs.clone(),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
            daemons: Arc::clone(daemons),
        }
    }

    /// Returns the trusted online members that have another daemon. A follower has none. Nor has a
    /// peer that uses a lower cluster, whose own peers watch their daemons.
    pub(super) fn members(&self) -> Members {
        let mut members = Members::new();
        if self.ipfs.is_cluster() {
            return members;
        }

        let own_daemon = self.members.last_ping(&self.peer).ipfs_id;
        for member in self.daemons.peers() {
            if member != self.peer
                && let Some(daemon) = self.members.last_ping(&member).ipfs_id
                && Some(daemon) != own_daemon
            {
                members.insert(member, daemon);
            }
        }
        members
    }

    /// Returns whether the local daemon says that it lacks a block.
    pub(super) async fn is_missing_here(&self, block: &Cid) -> bool {
        let size = self.daemons.size_of_block(self.peer, block).await;
        matches!(size, Ok(None))
    }

    /// Returns the members that have a block, unless it has arrived. `pins` are the running pins.
    pub(super) async fn holders_of(
        &self,
        block: &Cid,
        members: &Members,
        pins: &[Cid],
    ) -> Vec<Holder> {
        if !self.is_missing_here(block).await {
            return Vec::new();
        }

        let lookups = members.iter().map(|(member, daemon)| async move {
            let lookup = timeout(LOOKUP_TIMEOUT, self.look_up(*member, block, pins));
            Some(Holder {
                member: *member,
                daemon: *daemon,
                evidence: lookup.await.ok()??,
            })
        });
        join_all(lookups).await.into_iter().flatten().collect()
    }

    async fn look_up(&self, member: PeerId, block: &Cid, pins: &[Cid]) -> Option<Evidence> {
        if let Ok(size) = self.daemons.size_of_block(member, block).await {
            // Bitswap carries neither the empty block nor an oversized one.
            let sizes = 1..=max_block_bytes(block) as u64;
            return sizes.contains(&size?).then_some(Evidence::Block);
        }

        // A block that is no root most likely belongs to the pin that has run longest.
        let pin = *pins.iter().find(|pin| *pin == block).or(pins.first())?;
        let has_pin = self.members.has_pinned(member, pin).await;
        has_pin.then_some(Evidence::Pin(pin))
    }

    /// Returns whether only the connection can keep a holder's daemon from sending a block.
    pub(super) async fn could_send(&self, holder: &Holder, block: &Cid, pins: &[Cid]) -> bool {
        // A lower cluster may keep the block on any of its daemons.
        if self.placement.view().has_lower_cluster(&holder.member) {
            return false;
        }

        match holder.evidence {
            Evidence::Block => {
                let reading = self.daemons.read_intact(holder.member, block).await;
                matches!(reading, Ok(Reading::Intact(_)))
            }
            Evidence::Pin(pin) => {
                pins.contains(&pin) && self.members.has_pinned(holder.member, pin).await
            }
        }
    }
}
