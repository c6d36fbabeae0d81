//! Limits the streams to other peers that clients can keep open, so that streams remain for the
//! calls between peers.
//!
//! A peer opens at most 192 streams to another. The pools of this module add up to 160 of them. A
//! request takes its memory before its streams, and streams to several peers in the order of their
//! IDs, so that there is no deadlock.

use std::collections::BTreeMap;

use cluster_api::Items;
use cluster_http::admission::{Pool, Share};
use cluster_types::PeerId;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;

/// Maximum number of concurrent lists. Each can keep a stream open to every other member.
const MAX_LISTS: u64 = 48;

/// What a stream to another peer does for a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Transfer {
    /// It carries the blocks of an upload.
    Upload,
    /// It carries the long output of a command on the other peer's daemon.
    Download,
    /// It carries a short output. These have their own pool, because their callers have timeouts.
    Lookup,
    /// It waits while the other peer's daemon fetches content.
    Fetch,
}

impl Transfer {
    fn new_pool(self) -> Pool {
        match self {
            Self::Upload => Pool::new("uploads to a peer", 48),
            Self::Download => Pool::new("downloads from a peer", 32),
            Self::Lookup => Pool::new("lookups on a peer", 16),
            Self::Fetch => Pool::new("pin requests to a peer", 16),
        }
    }
}

/// The pools of streams to other peers.
pub struct Transfers {
    lists: Pool,
    /// The pools of the members that clients have used. The lock is never held across an await.
    pools: Mutex<BTreeMap<(PeerId, Transfer), Pool>>,
}

impl Transfers {
    pub(crate) fn new() -> Self {
        Self {
            lists: Pool::new("lists", MAX_LISTS),
            pools: Mutex::default(),
        }
    }

    /// Waits until a stream to `peer` may be opened.
    pub async fn take(&self, peer: PeerId, transfer: Transfer) -> Share {
        let pool = self
            .pools
            .lock()
            .entry((peer, transfer))
            .or_insert_with(|| transfer.new_pool())
            .clone();
        pool.take(1).await
    }

    /// Builds a list once it may open a stream to every member.
    pub fn list<T: Send + 'static>(
        &self,
        make: impl FnOnce() -> Items<T> + Send + 'static,
    ) -> Items<T> {
        let lists = self.lists.clone();
        with_share(async move { lists.take(1).await }, make)
    }
}

/// Builds a stream once it has its share, which it then holds until it is dropped.
pub(crate) fn with_share<T: Send + 'static>(
    share: impl Future<Output = Share> + Send + 'static,
    make: impl FnOnce() -> Items<T> + Send + 'static,
) -> Items<T> {
    share
        .map(move |share| holding(share, make()))
        .flatten_stream()
        .boxed()
}

/// Makes `items` hold `share` until they are dropped.
pub(crate) fn holding<T: Send + 'static>(share: Share, items: Items<T>) -> Items<T> {
    let held = items.inspect(move |_| {
        let _held = &share;
    });
    held.boxed()
}
