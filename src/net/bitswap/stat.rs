//! Bitswap statistics since startup, for the `bitswap/stat` endpoint.

use std::sync::atomic::{AtomicU64, Ordering};

use cluster_types::{Cid, PeerId};
use tokio::sync::oneshot;

use super::{Error, Event, Network};

/// Counters of the bitswap messages and blocks that were sent and received.
#[derive(Default)]
pub(super) struct Counters {
    messages_received: AtomicU64,
    blocks_received: AtomicU64,
    data_received: AtomicU64,
    dup_blocks_received: AtomicU64,
    dup_data_received: AtomicU64,
    blocks_sent: AtomicU64,
    data_sent: AtomicU64,
}

/// Bitswap statistics since startup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stat {
    /// The CIDs that this peer currently wants.
    pub wantlist: Vec<Cid>,
    /// The connected peers that support bitswap.
    pub peers: Vec<PeerId>,
    /// Number of messages received.
    pub messages_received: u64,
    /// Number of blocks received.
    pub blocks_received: u64,
    /// Total bytes of the received blocks.
    pub data_received: u64,
    /// Number of blocks that were not wanted when they arrived, such as duplicates.
    pub dup_blocks_received: u64,
    /// Total bytes of the blocks that were not wanted when they arrived.
    pub dup_data_received: u64,
    /// Number of blocks sent.
    pub blocks_sent: u64,
    /// Total bytes of the sent blocks.
    pub data_sent: u64,
}

fn add(counter: &AtomicU64, n: usize) {
    counter.fetch_add(n as u64, Ordering::Relaxed);
}

impl Counters {
    pub(super) fn received(&self, n_blocks: usize, n_bytes: usize) {
        add(&self.messages_received, 1);
        add(&self.blocks_received, n_blocks);
        add(&self.data_received, n_bytes);
    }

    pub(super) fn received_duplicate(&self, n_bytes: usize) {
        add(&self.dup_blocks_received, 1);
        add(&self.dup_data_received, n_bytes);
    }

    pub(super) fn sent(&self, n_blocks: usize, n_bytes: usize) {
        add(&self.blocks_sent, n_blocks);
        add(&self.data_sent, n_bytes);
    }
}

impl Network {
    /// Returns the CIDs that a peer currently wants from this peer.
    pub fn wantlist_of(&self, peer: &PeerId) -> Vec<Cid> {
        self.shared.bitswap.server.wantlist_of(peer)
    }

    /// Returns the bitswap statistics since startup and the current wantlist.
    pub async fn bitswap_stat(&self) -> Result<Stat, Error> {
        let bitswap = &self.shared.bitswap;
        let (respond_to, answer) = oneshot::channel();
        bitswap
            .events
            .send(Event::Stat { respond_to })
            .await
            .map_err(|_| Error::Stopped)?;
        let (wantlist, peers) = answer.await.map_err(|_| Error::Stopped)?;

        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = &bitswap.counters;
        Ok(Stat {
            wantlist,
            peers,
            messages_received: read(&counters.messages_received),
            blocks_received: read(&counters.blocks_received),
            data_received: read(&counters.data_received),
            dup_blocks_received: read(&counters.dup_blocks_received),
            dup_data_received: read(&counters.dup_data_received),
            blocks_sent: read(&counters.blocks_sent),
            data_sent: read(&counters.data_sent),
        })
    }
}
