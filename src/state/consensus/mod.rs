//! The [`Consensus`] trait, which the CRDT and Raft modes implement, and the events that report
//! pinset changes.

pub mod bulk;
pub mod import;
pub mod operation;

use async_trait::async_trait;
use cluster_types::api::{NOT_APPLIED, PARTLY_APPLIED};
use cluster_types::{Cid, Claim, PeerId, Pin, RaftHealth};
use wire::edit::PinVersion;

pub use self::import::Overrides;
pub use self::operation::{WriteOutcome, operation};
use crate::{Pinset, Stored};

/// A change to the pinset. The local tracker receives the events in the order in which the changes
/// were applied.
#[derive(Debug, Clone)]
pub enum PinsetEvent {
    /// A pin was written or replaced.
    Pinned(Box<Pin>),
    /// The allocations of an existing pin changed. Follows [`PinsetEvent::Pinned`]. An empty list
    /// means all peers.
    Reallocated {
        /// The CID of the pin.
        cid: Cid,
        /// The previous allocations, sorted.
        before: Vec<PeerId>,
        /// The new allocations, sorted.
        now: Vec<PeerId>,
    },
    /// A bulk load wrote new pins without individual events. The tracker's outbox
    /// ([`store::outbox`]) lists them.
    ManyPinned {
        /// Whether the bulk load (writing many pins at once) has finished.
        is_over: bool,
    },
    /// A CID was removed from the pinset. In CRDT mode a concurrent add may survive, so receivers
    /// must check the pinset.
    Unpinned(Cid),
    /// One peer replaced a pin while another peer concurrently removed or rewrote it. The receiver
    /// calls [`Consensus::settle`], which makes the removal or rewrite win.
    Unsettled(Cid),
}

impl PinsetEvent {
    /// Returns a [`PinsetEvent::Reallocated`] if two versions of a pin have different allocations.
    pub fn of_peers(before: &Pin, now: &Pin) -> Option<Self> {
        let peers = |pin: &Pin| {
            let mut peers = pin.allocations.clone().unwrap_or_default();
            peers.sort_unstable();
            peers
        };

        let cid = now.cid;
        let before = peers(before);
        let now = peers(now);
        (before != now).then_some(Self::Reallocated { cid, before, now })
    }
}

/// A compare-and-swap of a pin: the new pin is written only if the stored pin has not changed since
/// it was read.
#[derive(Debug, Clone)]
pub struct Replacement {
    /// The expected pin, as it was read from the pinset.
    pub read: Stored,
    /// The new pin, which must have the same CID.
    pub pin: Pin,
}

impl Replacement {
    /// Whether this edit must win over a concurrent removal of the pin. That is the case if it
    /// makes or renews a claim, or changes an expiry time at which another member may unpin. An
    /// edit that changes nothing is a renewal.
    pub fn survives_deletes(&self) -> bool {
        let before = &self.read.pin;
        let now = &self.pin;

        let expire_at = before.options.expire_at;
        let changes_expiry = !expire_at.is_zero() && expire_at != now.options.expire_at;
        let is_unchanged = wire::pin_pb::encode(before) == wire::pin_pb::encode(now);
        if changes_expiry || is_unchanged || before.timestamp != now.timestamp {
            return true;
        }

        let old_claims = before.claims();
        let is_new = |claim: &Claim| {
            old_claims.iter().all(|old| {
                old.party != claim.party
                    || claim.renewed_at.is_some() && old.renewed_at != claim.renewed_at
            })
        };
        now.claims()
            .iter()
            .any(|claim| is_new(claim) && !claim.party.is_handover())
    }
}

/// An error from a consensus operation.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error message that reaches API clients, worded as in the Go implementation if it has the
    /// same error.
    #[error("{0}")]
    Message(String),
    /// The local database failed.
    #[error("{0}")]
    Store(#[from] store::Error),
    /// The write failed before it reached any leader.
    #[error("{cause}; {}", if *has_earlier_writes { PARTLY_APPLIED } else { NOT_APPLIED })]
    NotApplied {
        /// Why it failed.
        cause: String,
        /// Whether the same request has written something before.
        has_earlier_writes: bool,
    },
    /// The write has an unknown outcome, because a leader may have it in its log.
    #[error("{0}; the write may still take effect")]
    InDoubt(String),
    /// The write was committed, but this peer did not apply it in time.
    #[error("{0}; the write was committed, but is not visible on this peer yet")]
    NotVisible(String),
}

/// A protocol by which the peers replicate the pinset.
#[async_trait]
pub trait Consensus: Send + Sync + 'static {
    /// Writes a pin. Returns once the write is durable and, unless batching is enabled, visible in
    /// the local pinset.
    async fn log_pin(&self, pin: Pin) -> Result<(), Error>;

    /// Removes a pin, with the same guarantees as [`Consensus::log_pin`].
    async fn log_unpin(&self, pin: Pin) -> Result<(), Error>;

    /// Writes or removes a pin if it is still as in `read`, and returns whether it did. Unlike
    /// [`Consensus::edit`], such writes are batched. The default implementation ignores the
    /// condition, for modes that merge concurrent writes.
    async fn log_if(
        &self,
        read: Option<&Stored>,
        pin: Pin,
        is_removal: bool,
    ) -> Result<bool, Error> {
        let _ = read;
        if is_removal {
            self.log_unpin(pin).await?;
        } else {
            self.log_pin(pin).await?;
        }
        Ok(true)
    }

    /// Replaces each pin that is unchanged since it was read, and returns which replacements were
    /// applied. A concurrent write or removal by another peer wins over a replacement. The pins
    /// must have distinct CIDs.
    async fn replace(&self, replacements: Vec<Replacement>) -> Result<Vec<bool>, Error>;

    /// Writes a user's edit if the pin is unchanged since it was read, and returns whether the edit
    /// was applied. An edit wins over a concurrent [`Consensus::replace`]. It loses to a concurrent
    /// unpin, unless [`Replacement::survives_deletes`].
    async fn edit(&self, replacement: Replacement) -> Result<bool, Error> {
        Ok(self.replace(vec![replacement]).await? == [true])
    }

    /// Returns the DAG height of a pin's value, which grows with each write but does not order
    /// concurrent ones. An absent pin has height 0. Returns `None` if this consensus mode needs no
    /// versions, because its compare-and-swap writes are linearizable.
    fn version_of(&self, cid: &Cid) -> Option<u64> {
        let _ = cid;
        None
    }

    /// Returns what this replica has seen of a pin, for another member to catch up with.
    fn pin_version(&self, cid: &Cid) -> Result<PinVersion, Error> {
        let _ = cid;
        Ok(PinVersion::default())
    }

    /// Whether this replica has merged these DAG nodes. It may still lack their ancestors.
    fn has_merged(&self, nodes: &[Cid]) -> bool {
        let _ = nodes;
        true
    }

    /// Whether this peer has applied all changes that it has heard of.
    async fn is_caught_up(&self) -> bool {
        self.read_barrier().await.is_ok()
    }

    /// Returns the heads of this replica's DAG, or `None` if the consensus has a single log
    /// instead.
    fn dag_heads(&self) -> Option<Vec<Cid>> {
        None
    }

    /// Waits until this replica has the changes up to `heads`, which a trusted peer has sent.
    /// Missing changes are fetched, from `source` first. The caller must set a time limit.
    async fn merge_heads(&self, source: Option<PeerId>, heads: &[Cid]) {
        let _ = (source, heads);
    }

    /// Waits until a peer that has just started or joined has received the changes that it missed.
    /// The default returns at once, for a consensus whose [`Consensus::ready`] already waits for
    /// them.
    async fn wait_for_initial_sync(&self) {}

    /// Whether this peer keeps up with the changes of the others, and can commit writes. Unlike
    /// [`Consensus::is_caught_up`], this may tolerate the short delays of ordinary traffic.
    async fn is_keeping_up(&self) -> bool {
        self.is_caught_up().await
    }

    /// Resolves a conflict between a pin replacement and a concurrent write; see
    /// [`PinsetEvent::Unsettled`]. Returns at once if the pin has no conflict.
    async fn settle(&self, cid: &Cid) -> Result<(), Error> {
        let _ = cid;
        Ok(())
    }

    /// Whether this peer is the designated one to reallocate pins, or `None` if every peer may do
    /// so.
    fn may_replace(&self) -> Option<bool> {
        None
    }

    /// Returns a cheap handle that always reads the current local pinset.
    fn pinset(&self) -> Pinset;

    /// Returns the members, including this peer, sorted by the bytes of their ids.
    async fn peers(&self) -> Result<Vec<PeerId>, Error>;

    /// Returns the name of this consensus mode in the configuration.
    fn kind(&self) -> &'static str;

    /// Whether this peer accepts pinset changes from `peer`.
    fn is_trusted(&self, peer: &PeerId) -> bool;

    /// Whether this peer would trust `peer` if both had the same `cluster_name`.
    fn would_trust(&self, peer: &PeerId) -> bool {
        self.is_trusted(peer)
    }

    /// Names the members that nothing may wait for any longer.
    fn set_long_gone(&self, members: &[PeerId]) {
        let _ = members;
    }

    /// Says whether this peer has a cluster's pinset and addresses, but has met nobody.
    fn set_isolated(&self, is_isolated: bool) {
        let _ = is_isolated;
    }

    /// Returns the CIDs on which another member's pinset differs from the local one, or `None` if
    /// they are unknown or too many. The default is an empty list, because replicas of one log
    /// differ only transiently.
    async fn differing(&self, peer: PeerId) -> Result<Option<Vec<Cid>>, Error> {
        let _ = peer;
        Ok(Some(Vec::new()))
    }

    /// Adds a member to the cluster.
    async fn add_peer(&self, peer: PeerId) -> Result<(), Error>;

    /// Removes a member from the cluster.
    async fn rm_peer(&self, peer: PeerId) -> Result<(), Error>;

    /// Whether this consensus mode supports removing members.
    fn can_remove(&self) -> bool {
        false
    }

    /// Waits until this peer is a member and has the pinset. Returns false if it made no progress
    /// for too long.
    async fn ready(&self) -> bool {
        true
    }

    /// Explains why [`Consensus::ready`] returned false and what to do, if the other peers'
    /// responses show a reason.
    async fn why_not_ready(&self) -> Option<String> {
        None
    }

    /// A best-effort read barrier: waits until local reads see all writes that any peer has
    /// acknowledged so far.
    async fn refresh(&self) {}

    /// Like [`Consensus::refresh`], but fails if a quorum is needed and does not respond. A write
    /// calls this before it decides anything from the local pinset.
    async fn read_barrier(&self) -> Result<(), Error> {
        self.refresh().await;
        Ok(())
    }

    /// Like [`Consensus::read_barrier`], for one pin. Also applies any write of that pin that is
    /// waiting in a batch.
    async fn refresh_pin(&self, cid: &Cid) -> Result<(), Error> {
        let _ = cid;
        self.read_barrier().await
    }

    /// Waits until each earlier pin or unpin submitted through this peer, even a failed one, is
    /// either visible locally or can no longer take effect. If the outcome of a write is unknown,
    /// this waits until a quorum is available again.
    async fn wait_for_pending_writes(&self) {}

    /// Returns the health of the Raft log, or `None` in other modes. With `ask_leader`, a follower
    /// also reports how far each member lags.
    async fn health(&self, ask_leader: bool) -> Option<RaftHealth> {
        let _ = ask_leader;
        None
    }

    /// Applies every acknowledged write to the local pinset before a backup reads it. An error
    /// explains why the backup may be incomplete.
    async fn prepare_backup(&self) -> Result<(), Error> {
        Err(Error::Message(
            "its consensus offers no confirmation".into(),
        ))
    }

    /// Flushes buffered writes and stops. All acknowledged writes are on disk afterwards.
    async fn stop(&self) -> Result<(), Error>;
}
