//! Finds pins whose blocks are all in the cluster, but not on any single daemon.
//!
//! No daemon can pin such content until its download has ended, so a garbage collection would
//! destroy it. A download from outside the cluster differs in that some block is on no daemon.
//! Downloads begin with the first link, so the search for such a block begins with the last.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cluster_api::DaemonResponse;
use cluster_types::{Cid, ContentState, PeerId, Pin};
use custody::Intent;
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use placement::Placement;
use tokio::time::timeout;

use super::daemons::Daemons;
use super::holders::{BlockReader as _, Location};

/// How long a daemon may take to say whether it has a block or a pin.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long one attempt to collect may search a DAG. The next attempt continues the search.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CONCURRENT_PINS: usize = 8;
/// Maximum number of searches that are kept for the next attempt.
const MAX_KEPT_SEARCHES: usize = 16;
/// Maximum number of links that one search remembers, at about 100 bytes each.
const MAX_LINKS: usize = 50_000;

/// Searches the members' daemons for the blocks of pins that have no replica yet.
pub(super) struct ScatteredPins {
    daemons: Arc<Daemons>,
    placement: Placement,
    /// The searches that have needed more than one attempt, the latest last. The lock is never held
    /// across an await.
    kept: Mutex<VecDeque<Search>>,
}

/// The progress of the search for a block that no daemon has.
struct Search {
    root: Cid,
    waiting: Vec<Cid>,
    recent: HashSet<Cid>,
    has_timed_out: bool,
}

/// The daemons that one attempt asks.
struct Survey<'a> {
    daemons: &'a Arc<Daemons>,
    peers: Vec<PeerId>,
    /// The peers that have not responded in time, and are not asked again. The lock is never held
    /// across an await.
    silent: Mutex<HashSet<PeerId>>,
}

impl ScatteredPins {
    pub(super) fn new(daemons: &Arc<Daemons>, placement: Placement) -> Self {
        Self {
            daemons: Arc::clone(daemons),
            placement,
            kept: Mutex::default(),
        }
    }

    /// Returns one of `pins` that may depend on the unpinned blocks of several daemons.
    pub(super) async fn find(&self, pins: Vec<Pin>) -> Option<Cid> {
        let survey = &Survey {
            daemons: &self.daemons,
            peers: self.daemons.peers(),
            silent: Mutex::default(),
        };
        if survey.peers.len() < 2 {
            return None;
        }

        let mut results = stream::iter(pins)
            .map(|pin| async move { (pin.cid, self.may_be_scattered(survey, pin).await) })
            .buffer_unordered(MAX_CONCURRENT_PINS);
        while let Some((cid, may_be_scattered)) = results.next().await {
            if may_be_scattered {
                return Some(cid);
            }
        }
        None
    }

    async fn may_be_scattered(&self, survey: &Survey<'_>, pin: Pin) -> bool {
        let root = pin.cid;
        if survey.holder_of(&root).await.is_none() || survey.is_pinned(&root).await {
            return false;
        }

        // The daemon of a Go peer cannot be asked, but its replica counts.
        let has_replica = self
            .placement
            .replicas_suffice(&[pin], Intent::Observe, Some(1), &mut HashSet::new())
            .await;
        if has_replica {
            return false;
        }

        // A daemon that has the whole DAG pins it before its own collection.
        let mut search = self.resume(root);
        let verdict = timeout(SEARCH_TIMEOUT, async {
            tokio::select! {
                biased;
                true = search.finds_gap(survey) => false,
                ContentState::Present = self.daemons.find_content(root, false) => false,
                else => true,
            }
        });
        let verdict = verdict.await;

        search.has_timed_out |= verdict.is_err();
        if search.has_timed_out && !search.waiting.is_empty() {
            self.keep(search);
        }
        verdict.unwrap_or(true)
    }

    fn resume(&self, root: Cid) -> Search {
        let mut kept = self.kept.lock();
        let at = kept.iter().position(|search| search.root == root);
        at.and_then(|at| kept.remove(at)).unwrap_or_else(|| Search {
            root,
            waiting: vec![root],
            recent: HashSet::new(),
            has_timed_out: false,
        })
    }

    fn keep(&self, search: Search) {
        let mut kept = self.kept.lock();
        if kept.len() == MAX_KEPT_SEARCHES {
            kept.pop_front();
        }
        kept.push_back(search);
    }
}

impl Search {
    /// Returns true once it is certain that the cluster alone cannot complete the DAG. The search
    /// stays at the block that shows this, and can be cancelled at any time.
    async fn finds_gap(&mut self, survey: &Survey<'_>) -> bool {
        while let Some(&cid) = self.waiting.last() {
            if self.waiting.len() > MAX_LINKS {
                return false;
            }

            let block = if let Some(block) = ipld::inline_block(&cid) {
                block
            } else if ipld::hash::verify(&cid, &[]).is_ok() {
                // The peer supplies the empty block to a daemon that needs it.
                bytes::Bytes::new()
            } else {
                let Some(holder) = survey.holder_of(&cid).await else {
                    return survey.silent.lock().is_empty();
                };
                let read = survey.daemons.read_block(Location::Stored(holder), cid);
                let Ok(block) = read.await else {
                    return false;
                };
                block
            };

            // A daemon cannot pin a DAG with a block that cannot be decoded.
            let Some(links) = links_in(&cid, &block) else {
                return true;
            };
            self.advance(links);
        }
        false
    }

    /// Replaces the current block with its links.
    fn advance(&mut self, mut links: Vec<Cid>) {
        if self.recent.len() >= MAX_LINKS {
            self.recent.clear();
        }
        links.retain(|link| self.recent.insert(*link));

        self.waiting.pop();
        self.waiting.extend(links);
    }
}

/// Returns the links of a block, apart from long identity CIDs, whose blocks no daemon stores.
fn links_in(cid: &Cid, block: &[u8]) -> Option<Vec<Cid>> {
    let mut links = Vec::new();
    let decoded = ipld::each_link(cid, block, &mut |link| {
        if link.long_cid.is_none() {
            links.push(link.cid);
        }
        Ok(())
    });

    decoded.ok().map(|()| links)
}

impl Survey<'_> {
    /// Returns a peer whose daemon has a block. This peer is preferred.
    async fn holder_of(&self, cid: &Cid) -> Option<PeerId> {
        let command = format!("block/stat?arg={cid}&offline=true");
        self.first_to_succeed(&command).await
    }

    async fn is_pinned(&self, cid: &Cid) -> bool {
        let command = format!("pin/ls?arg={cid}&type=recursive");
        self.first_to_succeed(&command).await.is_some()
    }

    async fn first_to_succeed(&self, command: &str) -> Option<PeerId> {
        let requests = self.peers.iter().map(|peer| self.succeeds(*peer, command));
        let results = join_all(requests).await;
        let at = results.iter().position(|has_succeeded| *has_succeeded)?;
        Some(self.peers[at])
    }

    async fn succeeds(&self, peer: PeerId, command: &str) -> bool {
        if self.silent.lock().contains(&peer) {
            return false;
        }

        let response = timeout(LOOKUP_TIMEOUT, self.daemons.query(peer, command)).await;
        if response.is_err() {
            self.silent.lock().insert(peer);
        }
        matches!(response, Ok(Ok(DaemonResponse::Output { .. })))
    }
}
