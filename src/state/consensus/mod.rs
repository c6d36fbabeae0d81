//! The agreed pinset.

pub mod bulk;
pub mod import;
pub mod operation;

use async_trait::async_trait;
use cluster_compat::types::{Cid, PeerId, Pin, RaftHealth};

pub use self::import::Overrides;
pub use self::operation::operation;
use crate::{Pinset, Stored};

/// A change of the pinset, sent to this peer's tracker in the order it was applied.
#[derive(Debug, Clone)]
pub enum PinsetEvent {
    /// A pin was written or replaced.
    Pinned(Box<Pin>),
    /// A pin that was there before is for other peers now; follows [`PinsetEvent::Pinned`]. No one is everyone.
    Reallocated {
        /// The content.
        cid: Cid,
        /// The peers it was for.
        before: Vec<PeerId>,
        /// The peers it is for.
        now: Vec<PeerId>,
    },
    /// New pins were written without an event for each; their rows in [`store::pending`] name them.
    ManyPinned {
        /// Whether these were the last ones.
        is_over: bool,
    },
    /// A CID left the pinset (or one of its adds did: look at the pinset).
    Unpinned(Cid),
    /// A pin was replaced on one peer while it was removed or written on another: [`Consensus::settle`] lets the latter
    /// count.
    Unsettled(Cid),
}

impl PinsetEvent {
    /// The event of a pin that was written in place of another.
    pub fn of_peers(before: &Pin, now: &Pin) -> Option<Self> {
        let peers = |pin: &Pin| {
            let mut peers = pin.allocations.clone().unwrap_or_default();
            peers.sort_unstable();
            peers
        };
        let (cid, before, now) = (now.cid, peers(before), peers(now));
        (before != now).then_some(Self::Reallocated { cid, before, now })
    }
}

/// A pin that is written in place of the one that was read, if that one still stands.
#[derive(Debug, Clone)]
pub struct Replacement {
    /// What was read.
    pub read: Stored,
    /// What is to stand there instead; of the same CID.
    pub pin: Pin,
}

/// Why the consensus could not do it.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The message is the reference's, and reaches clients.
    #[error("{0}")]
    Message(String),
    /// The store failed.
    #[error("{0}")]
    Store(#[from] store::Error),
}

/// How peers agree on the pinset.
#[async_trait]
pub trait Consensus: Send + Sync + 'static {
    /// Writes a pin. Returns when it is durable and listed (with batching: durable).
    async fn log_pin(&self, pin: Pin) -> Result<(), Error>;
    /// Removes a pin. Returns as [`Consensus::log_pin`] does.
    async fn log_unpin(&self, pin: Pin) -> Result<(), Error>;
    /// Replaces pins that still are as they were read, and returns for each whether it was. Others may remove or replace the
    /// pin at the same time: what they do counts. The pins are of different CIDs.
    async fn replace(&self, replacements: Vec<Replacement>) -> Result<Vec<bool>, Error>;
    /// Writes a user's edit if the pin still is as it was read, and returns whether it was. An edit wins over a
    /// concurrent [`Consensus::replace`]. It loses to a concurrent unpin, unless it changes when the pin expires.
    async fn edit(&self, replacement: Replacement) -> Result<bool, Error> {
        Ok(self.replace(vec![replacement]).await? == [true])
    }
    /// A number that grows with each write of a pin and is comparable between members; 0 if the pin is absent. `None` if
    /// conditional writes are linearizable, so that edits need no coordinator.
    fn version_of(&self, cid: &Cid) -> Option<u64> {
        let _ = cid;
        None
    }
    /// Whether this peer has applied all changes that it has heard of.
    async fn is_caught_up(&self) -> bool {
        self.read_barrier().await.is_ok()
    }
    /// Makes right what a replacement has brought back or undone; see [`PinsetEvent::Unsettled`].
    async fn settle(&self, cid: &Cid) -> Result<(), Error> {
        let _ = cid;
        Ok(())
    }
    /// Whether this peer is the one that repairs pins; `None` where every peer may.
    fn may_replace(&self) -> Option<bool> {
        None
    }
    /// The pinset as it stands; a cheap handle that always reads the present.
    fn pinset(&self) -> Pinset;
    /// The members, this peer included, sorted by the bytes of their ids.
    async fn peers(&self) -> Result<Vec<PeerId>, Error>;
    /// What it is called in the configuration.
    fn kind(&self) -> &'static str;
    /// Whether the writes of a peer count here.
    fn is_trusted(&self, peer: &PeerId) -> bool;
    /// The CIDs on which another member's pinset differs from the one here; `None` where that is not known, or they are
    /// very many. Members of one log differ by a moment.
    async fn differing(&self, peer: PeerId) -> Result<Option<Vec<Cid>>, Error> {
        let _ = peer;
        Ok(Some(Vec::new()))
    }
    /// Adds a member.
    async fn add_peer(&self, peer: PeerId) -> Result<(), Error>;
    /// Removes a member.
    async fn rm_peer(&self, peer: PeerId) -> Result<(), Error>;
    /// Whether members can be removed at all.
    fn can_remove(&self) -> bool {
        false
    }
    /// Waits until this peer is a member and holds the pinset; false where it got no further for too long.
    async fn ready(&self) -> bool {
        true
    }
    /// Why [`Consensus::ready`] returned false and what to do, if the other peers show a reason.
    async fn why_not_ready(&self) -> Option<String> {
        None
    }
    /// Waits until readers here see what was acknowledged anywhere before, as far as that can be had.
    async fn refresh(&self) {}
    /// As [`Consensus::refresh`], but fails if a quorum is needed and does not respond. A write calls this before it
    /// decides anything from the local pinset.
    async fn read_barrier(&self) -> Result<(), Error> {
        self.refresh().await;
        Ok(())
    }
    /// As [`Consensus::read_barrier`], for one pin. It also applies a write of that pin which waits in a batch.
    async fn refresh_pin(&self, cid: &Cid) -> Result<(), Error> {
        let _ = cid;
        self.read_barrier().await
    }
    /// Waits until each earlier pin or unpin through this peer, even a failed one, is visible here or can no longer take
    /// effect. If a write is in doubt, that lasts until there is a quorum again.
    async fn wait_for_pending_writes(&self) {}
    /// How the replicated log stands, where there is one. With `ask_leader` the lag of the members is known everywhere.
    async fn health(&self, ask_leader: bool) -> Option<RaftHealth> {
        let _ = ask_leader;
        None
    }
    /// Brings every acknowledged write into the pinset before a backup reads it. The error says why that is not certain.
    async fn prepare_backup(&self) -> Result<(), Error> {
        Err(Error::Message("its consensus offers no confirmation".into()))
    }
    /// Flushes what waits and stops; everything acknowledged is on disk afterwards.
    async fn stop(&self) -> Result<(), Error>;
}
