//! What a folder needs from its peer.

use std::sync::Arc;

use async_trait::async_trait;
use cluster_types::api::Result;
use cluster_types::{Block, Cid, Party, PeerId, Pin};
use ipld::read::BlockSource;

/// How many replicas a pin must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Need {
    /// Its own minimum.
    Minimum,
    /// As many as an acknowledged write has: two, or one if no second peer is at hand.
    Acknowledged,
}

/// Whether a job that can be repeated has finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    Done,
    /// It waits for replicas or for time to pass.
    Waiting,
}

/// Work is done if all its parts are.
impl std::ops::BitAndAssign for Progress {
    fn bitand_assign(&mut self, part: Self) {
        if part == Self::Waiting {
            *self = Self::Waiting;
        }
    }
}

/// What this peer knows about the changes of the other members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contact {
    /// It has them all.
    Complete,
    /// Some members are out of reach. They have seen no change of this peer after this stamp.
    LostAt(u64),
}

#[async_trait]
pub trait Host: Send + Sync {
    /// Returns this peer's name in version vectors. It has only letters and digits.
    fn writer(&self) -> String;

    /// Returns the blocks of all reachable daemons.
    fn blocks(&self) -> Arc<dyn BlockSource>;

    /// Returns the time in Unix microseconds, as well as this peer knows it.
    fn now(&self) -> u64;

    /// Returns a stamp in Unix microseconds that exceeds `floor` and this peer's earlier stamps.
    fn stamp_after(&self, floor: u64) -> u64;

    /// Returns the time in Unix microseconds, if a majority of the members agrees on it.
    async fn agreed_time(&self) -> Option<u64>;

    /// Tries to catch up with all members.
    async fn contact(&self) -> Contact;

    /// Returns whether a member that is out of reach ran release 0.4.0, which cannot read journals.
    fn awaits_earlier_release(&self) -> bool;

    /// Returns the pins of a folder, after catching up with the reachable members.
    async fn pins(&self, id: &str) -> Result<Vec<Pin>>;

    async fn has_replicas(&self, cid: Cid, need: Need) -> bool;

    /// Returns whether an offline peer may have the content of a pin.
    fn may_return(&self, cid: Cid) -> bool;

    /// Sends the new blocks of a pin to its peers, and adds its claims to the pinset. Returns the
    /// peers that protect those blocks.
    async fn store(&self, pin: Pin, blocks: Vec<Block>) -> Result<Vec<PeerId>>;

    /// Stores blocks on this peer without a pin, so that a client can read them.
    async fn cache(&self, root: Cid, blocks: Vec<Block>) -> Result<()>;

    /// Ends claims on a pin.
    async fn release(&self, cid: Cid, parties: Vec<Party>) -> Result<()>;
}
