//! Finds out whether the daemons still have the content of a removed pin.

use std::time::Duration;

use cluster_types::{Cid, ContentState, Pin, PinType};
use futures::{StreamExt as _, future, stream};
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{CONTENT_TIMEOUT, MAX_CONCURRENT_PINS, Undo};

/// How long the daemons may read the blocks of a pin for a list. After that, its root decides.
const LISTING_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the peers may take to receive a restored pin, and to learn that its content is lost.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which a peer that has not received the pin is told again.
const REPORT_EVERY: Duration = Duration::from_millis(100);

impl Undo {
    /// Returns whether the content of a removed pin is still there.
    pub(super) async fn look_for(&self, pin: &Pin) -> ContentState {
        let is_direct = pin.pin_type == PinType::Data && pin.max_depth == 0;
        let whole = async {
            let roots = match pin.reference {
                Some(index) if pin.pin_type == PinType::Meta => {
                    self.writer.shards.shards_in(index).await.ok()?.to_vec()
                }
                _ => vec![pin.cid],
            };
            Some(self.content_state(&roots, is_direct).await)
        };

        match timeout(LISTING_TIMEOUT, whole).await {
            Ok(Some(content)) => content,
            Ok(None) | Err(_) => self.look_for_root(pin).await,
        }
    }

    /// Like [`Self::look_for`], but reads only one block. A collection removes the root of a DAG
    /// together with the rest.
    pub(crate) async fn look_for_root(&self, pin: &Pin) -> ContentState {
        let is_sharded = pin.pin_type == PinType::Meta;
        let root = pin.reference.filter(|_| is_sharded).unwrap_or(pin.cid);
        self.look_for_block(root).await
    }

    /// Returns whether some daemon has a block.
    pub(crate) async fn look_for_block(&self, cid: Cid) -> ContentState {
        let found = timeout(CONTENT_TIMEOUT, self.daemons.find_content(cid, true)).await;
        found.unwrap_or(ContentState::Unknown)
    }

    /// Tells the peers of a restored pin that the content below `roots` is not new. They would
    /// otherwise report it as never stored, which fails no archive run.
    pub async fn report_losses(&self, cid: Cid, roots: Vec<Cid>) {
        let reports = stream::iter(roots)
            .for_each_concurrent(MAX_CONCURRENT_PINS, |root| self.report_loss(root));
        if timeout(REPORT_TIMEOUT, Box::pin(reports)).await.is_err() {
            warn!(target: "cluster", %cid, "a peer may take the restored pin for a new one");
        }
    }

    async fn report_loss(&self, cid: Cid) {
        let mut peers = self.daemons.peers();
        if let Ok(Some(pin)) = self.writer.reader.get_local(&cid) {
            peers.retain(|peer| !pin.is_remote(peer));
        }

        // One peer that knows is enough, and Go peers refuse the message.
        let reports = peers.into_iter().map(|peer| async move {
            while matches!(self.daemons.report_loss(peer, cid).await, Ok(false)) {
                sleep(REPORT_EVERY).await;
            }
        });
        future::join_all(reports).await;
    }

    /// Returns whether the daemons still have the content below all `roots`.
    pub(super) async fn content_state(&self, roots: &[Cid], is_direct: bool) -> ContentState {
        let mut content = ContentState::Present;
        for &root in roots {
            match timeout(CONTENT_TIMEOUT, self.daemons.find_content(root, is_direct)).await {
                Ok(ContentState::Present) if self.is_damaged(&root).await => {
                    return ContentState::Missing;
                }
                Ok(ContentState::Present) => {}
                Ok(ContentState::Missing) => return ContentState::Missing,
                _ => content = ContentState::Unknown,
            }
        }
        content
    }

    /// Returns whether all replicas of a restored pin turn out to be corrupt. Kubo finds blocks
    /// without checking their hashes.
    async fn is_damaged(&self, cid: &Cid) -> bool {
        let Ok(Some(pin)) = self.writer.reader.get_local(cid) else {
            return false;
        };

        Box::pin(self.writer.replicas.wait_for_leftovers(&pin)).await;
        self.placement.are_all_damaged(&pin).await
    }
}
