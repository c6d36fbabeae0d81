//! Temporary bans of peers that flood this node with blocks. A member is never banned.

use std::time::{Duration, Instant};

use cluster_types::PeerId;
use tracing::warn;

use super::Worker;
use crate::DialReason;
use crate::bitswap::UNWANTED_BUDGET_BYTES;

const BAN_DURATION: Duration = Duration::from_secs(10 * 60);

/// Maximum number of banned peers. Further ones are only disconnected.
const MAX_BANNED: usize = 1024;

impl Worker {
    pub(super) fn on_flooded(&mut self, peer: PeerId) {
        if self.is_unbannable(&peer) {
            warn!(target: "node", "the member's IPFS node {peer} {}", offence());
            return;
        }

        let now = Instant::now();
        self.banned.retain(|_, until| now < *until);
        if self.banned.len() < MAX_BANNED {
            self.banned.insert(peer, now + BAN_DURATION);
        }
        warn!(
            target: "node",
            "the IPFS node {peer} is banned for {} minutes, because it {}",
            BAN_DURATION.as_secs() / 60,
            offence()
        );

        // An error only means that the peer is not connected.
        let _ = self.swarm.disconnect_peer_id(peer);
    }

    /// Returns why the connections of a peer are refused, if it is banned. A ban ends early if the
    /// peer turns out to be a member.
    pub(super) fn ban_of(&self, peer: &PeerId) -> Option<DialReason> {
        let until = self.banned.get(peer)?;
        let remaining = until.checked_duration_since(Instant::now())?;
        if self.is_unbannable(peer) {
            return None;
        }

        // The time is rounded up, so that a ban never seems to last for 0 s.
        Some(DialReason::Banned(remaining.as_secs() + 1))
    }

    fn is_unbannable(&self, peer: &PeerId) -> bool {
        let members = self.shared.unbannable.get();
        members.is_some_and(|members| members().contains(peer))
    }
}

pub(crate) fn offence() -> String {
    let mebibytes = UNWANTED_BUDGET_BYTES >> 20;
    format!("has sent more than {mebibytes} MiB of blocks that nobody asked for")
}
