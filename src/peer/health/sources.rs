//! Notices if the cluster loses the only source of a pin that this peer is still fetching.
//!
//! The peer that has received an upload retains it until the allocated peers have it. If that peer
//! loses its database too, it cannot report the loss, and the pin would pass for one whose content
//! has never arrived. So an allocated peer finds out who retains each slow download, and keeps
//! asking that member. A download that ends within one round costs no request.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Cid, PeerId, Pin, Replica};
use futures::{StreamExt as _, stream};
use net::rpc;
use placement::Placement;
use placement::queries::Replicas;
use state::consensus::Consensus;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tracker::Tracker;
use wire::health::MAX_UNCONFIRMED;
use wire::replicas::MAX_ASKED;

use crate::handles::Handles;
use crate::membership::members::MAX_CONCURRENT_REQUESTS;

/// The pause between two rounds. Each sends a member at most one request.
const ROUND_EVERY: Duration = Duration::from_secs(1);
/// The pause between two questions about a download whose source is known.
const RECHECK_EVERY: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// What is known about the source of a download.
#[derive(Clone, Copy)]
enum Source {
    /// The members have not been asked yet.
    Unasked,
    /// This member had the content when it last responded.
    Member(PeerId),
    /// That member no longer has the content. Another may have taken it over.
    Gone,
    /// No member has offered the content, or its loss is recorded.
    Nobody,
}

struct Download {
    pin: Arc<Pin>,
    source: Source,
    ask_at: Instant,
}

impl Download {
    fn concerns(&self, peer: &PeerId) -> bool {
        match self.source {
            Source::Unasked => self.pin.is_remote(peer),
            Source::Member(source) => source == *peer,
            Source::Gone => true,
            Source::Nobody => false,
        }
    }
}

/// What the members have said about some pins.
#[derive(Default)]
struct Responses {
    holders: HashMap<Cid, PeerId>,
    /// The pins about which a member has said nothing.
    unknown: HashSet<Cid>,
}

/// Watches the sources of this peer's downloads.
pub(super) struct SourceWatch {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    rpc: rpc::Client,
    placement: Placement,
    tracker: Tracker,
    pinset_changed: Notify,
}

impl SourceWatch {
    pub(super) fn start(handles: &Handles) -> Arc<Self> {
        let watch = Arc::new(Self {
            peer: handles.peer,
            consensus: Arc::clone(&handles.consensus),
            rpc: handles.rpc.clone(),
            placement: handles.placement.clone(),
            tracker: handles.tracker.clone(),
            pinset_changed: Notify::new(),
        });

        // The members would refuse the questions of a follower.
        if !handles.config.follower_mode {
            let run = Arc::clone(&watch).run();
            handles.tasks.spawn_until_stopped("download sources", run);
        }
        watch
    }

    pub(super) fn on_change(&self) {
        self.pinset_changed.notify_one();
    }

    async fn run(self: Arc<Self>) {
        let mut downloads = BTreeMap::new();
        loop {
            sleep(ROUND_EVERY).await;
            downloads = self.current_downloads(downloads);

            let mut watched: Vec<&mut Download> = downloads.values_mut().collect();
            watched.retain(|download| !matches!(download.source, Source::Nobody));
            if watched.is_empty() {
                self.pinset_changed.notified().await;
                continue;
            }

            let now = Instant::now();
            watched.retain(|download| download.ask_at <= now);
            watched.sort_by_key(|download| download.ask_at);
            watched.truncate(MAX_ASKED);

            let responses = self.ask_members(&watched).await;
            for download in watched {
                self.update(download, &responses);
            }
        }
    }

    /// Returns the tracker's downloads, with what is `known` about them.
    fn current_downloads(&self, mut known: BTreeMap<Cid, Download>) -> BTreeMap<Cid, Download> {
        let ask_at = Instant::now() + ROUND_EVERY;
        let mut downloads = BTreeMap::new();

        for pin in self.tracker.awaited_downloads(MAX_UNCONFIRMED) {
            // A new request for the pin may have brought the content.
            let earlier = known.remove(&pin.cid).filter(|earlier| {
                !matches!(earlier.source, Source::Nobody) || earlier.pin.timestamp == pin.timestamp
            });
            let download = earlier.unwrap_or(Download {
                pin,
                source: Source::Unasked,
                ask_at,
            });
            downloads.insert(download.pin.cid, download);
        }
        downloads
    }

    async fn ask_members(&self, downloads: &[&mut Download]) -> Responses {
        let mut requests = Vec::new();
        for peer in self.placement.membership().members() {
            let asked = downloads.iter().filter(|download| download.concerns(&peer));
            let cids: Vec<Cid> = asked.map(|download| download.pin.cid).collect();
            if !cids.is_empty() && peer != self.peer && self.consensus.is_trusted(&peer) {
                requests.push(async move { (peer, self.replicas_on(peer, &cids).await, cids) });
            }
        }

        let mut responses = Responses::default();
        let mut replies = stream::iter(requests).buffer_unordered(MAX_CONCURRENT_REQUESTS);
        while let Some((peer, replicas, cids)) = replies.next().await {
            let Some(replicas) = replicas else {
                responses.unknown.extend(cids);
                continue;
            };

            for (cid, replica) in cids.into_iter().zip(replicas) {
                if matches!(replica, Replica::Retained | Replica::Confirmed) {
                    responses.holders.insert(cid, peer);
                } else if replica == Replica::Unknown {
                    responses.unknown.insert(cid);
                }
            }
        }
        responses
    }

    async fn replicas_on(&self, peer: PeerId, cids: &[Cid]) -> Option<Vec<Replica>> {
        if self.placement.membership().is_missing(&peer) {
            return None;
        }

        let request = Replicas(cids.to_vec());
        let evidence = self
            .rpc
            .send(peer, &request, Some(REQUEST_TIMEOUT))
            .await
            .ok()?;
        Some(evidence.iter().map(|evidence| evidence.replica).collect())
    }

    fn update(&self, download: &mut Download, responses: &Responses) {
        let cid = download.pin.cid;
        download.ask_at = Instant::now() + RECHECK_EVERY;
        if let Some(holder) = responses.holders.get(&cid) {
            download.source = Source::Member(*holder);
            return;
        }

        match download.source {
            Source::Member(_) if responses.unknown.contains(&cid) => {}
            Source::Member(_) => {
                download.source = Source::Gone;
                download.ask_at = Instant::now();
            }
            // Whatever a silent member has, the cluster has had the content.
            Source::Gone => {
                self.tracker.on_lost_elsewhere(&cid);
                download.source = Source::Nobody;
            }
            Source::Unasked | Source::Nobody => download.source = Source::Nobody,
        }
    }
}
