//! Bitswap 1.0.0 to 1.2.0: fetches blocks from other peers and serves blocks to them.
//!
//! ```text
//!   fetch_block ──▶ Worker ── fetch::Wants (pure): whom to ask ──▶ Outbox of a peer ──▶ one long-lived stream
//!                     ▲                                                                   to it
//!                     └── blocks, HAVE, DONT_HAVE ──┐
//!   streams of peers ──▶ one reader each ───────────┤
//!                                                   └── wantlists ──▶ serve::Wantlist (pure) of the peer
//!   blocks_stored ────────────────────────────────────────────────────▶     │ what to look up
//!                       Blocks, on a blocking thread ◀── one response task ─┘──▶ responses on a separate stream
//! ```
//!
//! Invariants:
//! - The memory that a peer can make us use is bounded: its wantlist, its unprocessed bytes, and
//!   one response message.
//! - A block is accepted only under the CID computed from its bytes.
//! - Wants and responses are sent immediately, except that blocks for members have precedence. Those
//!   that arise during a write are batched into the next message.
//! - The wants that strangers get do not grow with the number of waiting blocks.
//! - Serving blocks never dials a peer.
//!
//! This module neither stores nor interprets blocks.

mod direct;
mod fetch;
mod frames;
mod peer;
mod relations;
mod serve;
mod stat;
#[cfg(test)]
mod tests;
mod unwanted;
mod uplink;
mod worker;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use cid::multihash::Multihash;
use cluster_types::{Cid, PeerId};
use multihash_codetable::{Code, MultihashDigest as _};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, mpsc, oneshot};

pub use self::direct::{BlockResponse, DirectReader};
use self::peer::Server;
use self::stat::Counters;
pub use self::stat::Stat;
pub(super) use self::unwanted::UNWANTED_BUDGET_BYTES;
use self::uplink::Uplink;
pub(super) use self::worker::start;
use super::{Error, Network, Stream};

/// Supported protocol ids, in order of preference. Only version 1.2.0 has HAVE and DONT_HAVE.
const PROTOCOLS: [&str; 4] = [
    "/ipfs/bitswap/1.2.0",
    "/ipfs/bitswap/1.1.0",
    "/ipfs/bitswap/1.0.0",
    "/ipfs/bitswap",
];

/// Capacity of the bitswap worker's event queue, which bursts of fetches can fill.
const MAX_EVENTS: usize = 1024;

/// Minimum digest length of a CID that can be fetched, as in the Go implementation.
const MIN_DIGEST_BYTES: usize = 20;

/// Multihash code of identity CIDs, which contain their block inline.
const IDENTITY: u64 = 0;

/// The source of the blocks that are served to other peers. Bitswap calls it on a blocking thread.
pub trait Blocks: Send + Sync {
    /// Returns a block, or `None` if it is not stored locally.
    fn block(&self, cid: &Cid) -> Option<Vec<u8>>;

    /// Returns the size of a block in bytes, or `None` if it is not stored locally.
    fn size(&self, cid: &Cid) -> Option<usize> {
        self.block(cid).map(|block| block.len())
    }

    /// Returns whether a peer is told that a block is not stored locally, even if it is.
    fn is_withheld(&self, _cid: &Cid, _peer: &PeerId) -> bool {
        false
    }
}

/// Computes the multihash of `data` for a hash code and digest length. Returns `None` if they are
/// not supported.
pub type Digest = fn(code: u64, len: u8, data: &[u8]) -> Option<Multihash<64>>;

/// A fetched block and its sender.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// The bytes of the block, verified against its CID.
    pub block: Bytes,
    /// The peer that sent the block, or `None` for an identity CID.
    pub from: Option<PeerId>,
}

/// Identifies a group of related fetches, usually those of one DAG.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SessionId(u64);

impl SessionId {
    /// Returns an ID that no other session has.
    pub fn unique() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }
}

/// Bitswap settings that differ between the cluster's swarm and the embedded node's swarm.
pub(super) struct Options {
    /// The hash function that computes the CIDs of received blocks.
    pub(super) digest: Digest,
    /// Whether a peer that exceeds its budget of unwanted blocks is temporarily banned.
    pub(super) bans_floods: bool,
    /// Whether the swarm is part of the public IPFS network, in which most peers are strangers.
    pub(super) is_public: bool,
    /// The blocks to serve from startup, if any.
    pub(super) blocks: Option<Arc<dyn Blocks>>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            digest: default_digest,
            bans_floods: false,
            is_public: false,
            blocks: None,
        }
    }
}

/// The default [`Digest`], which supports the hash functions of `multihash_codetable`.
fn default_digest(code: u64, len: u8, data: &[u8]) -> Option<Multihash<64>> {
    let hash = Code::try_from(code).ok()?.digest(data);
    Multihash::wrap(code, hash.digest().get(..usize::from(len))?).ok()
}

/// The bitswap state that [`Network`] handles share with the bitswap tasks.
pub(super) struct Bitswap {
    digest: Digest,
    bans_floods: bool,
    is_public: bool,
    /// The nodes of the trusted members. The lock is held only briefly.
    members: RwLock<HashSet<PeerId>>,
    uplink: Uplink,
    counters: Counters,
    events: mpsc::Sender<Event>,
    cancelled: Arc<CancelledFetches>,
    server: Arc<Server>,
}

/// An input of the bitswap worker.
enum Event {
    Fetch {
        cid: Cid,
        session: SessionId,
        likely: Vec<PeerId>,
        waiter: Waiter,
    },
    /// A search has named a provider of a block.
    Provider {
        peer: PeerId,
        cid: Cid,
    },
    /// Requests the local wantlist and the connected bitswap peers.
    Stat {
        respond_to: oneshot::Sender<(Vec<Cid>, Vec<PeerId>)>,
    },
    Received(Received),
    /// The peer rejected every bitswap version when a stream was opened.
    Unsupported(PeerId),
}

/// A caller that waits for a block.
struct Waiter {
    respond_to: oneshot::Sender<Fetched>,
    /// Notified if none of the asked peers has the block.
    missing: Option<Arc<Notify>>,
    /// The only peers that may be asked for this caller, or `None` for all.
    only: Option<Arc<[PeerId]>>,
}

/// The blocks and HAVE or DONT_HAVE responses of one received message.
struct Received {
    peer: PeerId,
    blocks: Vec<ReceivedBlock>,
    /// The sizes of the blocks whose CID could not be computed. They count as unwanted.
    unverifiable: Vec<usize>,
    presences: Vec<(Cid, bool)>,
    /// Keeps the message charged to the sender's byte quota until the message has been processed.
    _budget: frames::Budget,
}

/// A received block with its computed CID. A bitswap 1.0 block does not state its CID version, so
/// `cid` is its CIDv0 and `other` is its CIDv1.
struct ReceivedBlock {
    cid: Cid,
    other: Option<Cid>,
    data: Bytes,
}

/// The CIDs of fetches that their callers have cancelled. The lock is held only briefly.
#[derive(Default)]
struct CancelledFetches {
    cids: Mutex<Vec<Cid>>,
    wake: Notify,
}

impl CancelledFetches {
    fn take(&self) -> Vec<Cid> {
        std::mem::take(&mut self.cids.lock())
    }
}

/// Guard that notifies the bitswap event loop if the caller cancels its fetch before the block
/// arrives.
struct FetchGuard<'a> {
    cancelled: &'a CancelledFetches,
    cid: Cid,
    block: oneshot::Receiver<Fetched>,
    is_done: bool,
}

impl Drop for FetchGuard<'_> {
    fn drop(&mut self) {
        if self.is_done {
            return;
        }

        // Close the result channel first, because the bitswap event loop treats an open channel as
        // a caller that still waits for the block.
        self.block.close();
        self.cancelled.cids.lock().push(self.cid);
        self.cancelled.wake.notify_one();
    }
}

impl Bitswap {
    pub(super) fn new(rules: Options) -> (Self, worker::Inbox) {
        let (events, inbox) = mpsc::channel(MAX_EVENTS);
        let server = Arc::<Server>::default();
        if let Some(blocks) = rules.blocks {
            server.serve(blocks);
        }

        let bitswap = Self {
            digest: rules.digest,
            bans_floods: rules.bans_floods,
            is_public: rules.is_public,
            members: RwLock::default(),
            uplink: Uplink::new(),
            counters: Counters::default(),
            events,
            cancelled: Arc::default(),
            server,
        };
        (bitswap, worker::Inbox::new(inbox))
    }
}

impl Network {
    /// Starts to serve `blocks` to other peers. Only the first call takes effect.
    pub fn serve_blocks(&self, blocks: Arc<dyn Blocks>) {
        self.shared.bitswap.server.serve(blocks);
    }

    /// Reports newly stored blocks, so that they are sent to peers that want them. Does not wait.
    pub fn blocks_stored(&self, cids: &[Cid]) {
        self.shared.bitswap.server.stored(cids);
    }

    /// Fails if the hash of a CID is too short or unknown, so that a fetched block could not be
    /// verified.
    pub fn check_verifiable(&self, cid: &Cid) -> Result<(), Error> {
        let code = cid.hash().code();
        let size = cid.hash().size();
        if is_verifiable(self.shared.bitswap.digest, code, size) {
            Ok(())
        } else {
            Err(Error::Unverifiable { cid: *cid, code })
        }
    }

    /// Fetches a block from connected peers, asking the `likely` providers first. Peers that
    /// connect later are asked too. There is no timeout: drop the future to cancel the fetch.
    pub async fn fetch_block(&self, cid: Cid, likely: &[PeerId]) -> Result<Bytes, Error> {
        self.fetch_block_from(cid, likely, None)
            .await
            .map(|fetched| fetched.block)
    }

    /// Like [`Network::fetch_block`], but also returns the sender. `missing` is notified if all
    /// asked peers respond with DONT_HAVE, or if there is none.
    pub async fn fetch_block_from(
        &self,
        cid: Cid,
        likely: &[PeerId],
        missing: Option<Arc<Notify>>,
    ) -> Result<Fetched, Error> {
        self.fetch(cid, SessionId::unique(), likely, missing, None)
            .await
    }

    /// Like [`Network::fetch_block_from`], for one of many related blocks. Only the peers that have
    /// one of them are asked for all.
    pub async fn fetch_block_in(
        &self,
        session: SessionId,
        cid: Cid,
        likely: &[PeerId],
        missing: Arc<Notify>,
    ) -> Result<Fetched, Error> {
        self.fetch(cid, session, likely, Some(missing), None).await
    }

    /// Has a provider of a wanted block asked for it, as soon as that provider is connected.
    pub async fn ask_provider(&self, peer: PeerId, cid: Cid) {
        // Sending fails only during shutdown.
        let events = &self.shared.bitswap.events;
        let _ = events.send(Event::Provider { peer, cid }).await;
    }

    /// Like [`Network::fetch_block_from`], but sends the want only to the peers in `only`. Other
    /// peers are asked only while another fetch of the same block allows it.
    pub async fn fetch_block_only_from(
        &self,
        cid: Cid,
        likely: &[PeerId],
        only: Arc<[PeerId]>,
    ) -> Result<Fetched, Error> {
        self.fetch(cid, SessionId::unique(), likely, None, Some(only))
            .await
    }

    async fn fetch(
        &self,
        cid: Cid,
        session: SessionId,
        likely: &[PeerId],
        missing: Option<Arc<Notify>>,
        only: Option<Arc<[PeerId]>>,
    ) -> Result<Fetched, Error> {
        if cid.hash().code() == IDENTITY {
            return Ok(Fetched {
                block: Bytes::copy_from_slice(cid.hash().digest()),
                from: None,
            });
        }
        self.check_verifiable(&cid)?;

        let bitswap = &self.shared.bitswap;
        let (respond_to, block) = oneshot::channel();
        let event = Event::Fetch {
            cid,
            session,
            likely: likely.to_vec(),
            waiter: Waiter {
                respond_to,
                missing,
                only,
            },
        };

        bitswap
            .events
            .send(event)
            .await
            .map_err(|_| Error::Stopped)?;

        let mut waiting = FetchGuard {
            cancelled: &bitswap.cancelled,
            cid,
            block,
            is_done: false,
        };
        let block = (&mut waiting.block).await;
        waiting.is_done = true;
        block.map_err(|_| Error::Stopped)
    }
}

/// Whether a block with this hash code and digest length can be verified.
fn is_verifiable(digest: Digest, code: u64, size: u8) -> bool {
    usize::from(size) >= MIN_DIGEST_BYTES && code != IDENTITY && digest(code, size, &[]).is_some()
}

/// Computes a block's CID from its bytes and its CID prefix (version, codec, hash code and digest
/// length).
fn compute_cid(digest: Digest, prefix: &[u8], data: &[u8]) -> Option<Cid> {
    let (version, rest) = unsigned_varint::decode::u64(prefix).ok()?;
    let (codec, rest) = unsigned_varint::decode::u64(rest).ok()?;
    let (code, rest) = unsigned_varint::decode::u64(rest).ok()?;
    let (size, rest) = unsigned_varint::decode::u8(rest).ok()?;
    if !rest.is_empty() || usize::from(size) < MIN_DIGEST_BYTES || code == IDENTITY {
        return None;
    }

    Cid::new(version.try_into().ok()?, codec, digest(code, size, data)?).ok()
}

/// Encodes the prefix of a CID: version, codec, hash code and digest length.
fn prefix(cid: &Cid) -> Vec<u8> {
    let mut prefix = Vec::with_capacity(8);
    for number in [
        u64::from(cid.version()),
        cid.codec(),
        cid.hash().code(),
        u64::from(cid.hash().size()),
    ] {
        let mut buffer = unsigned_varint::encode::u64_buffer();
        prefix.extend_from_slice(unsigned_varint::encode::u64(number, &mut buffer));
    }
    prefix
}
