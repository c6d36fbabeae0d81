//! Diagnostic reports: what the members know about one CID, what their IPFS daemons are working on,
//! and a summary.

use std::sync::Arc;

use cluster_api::{Error, Items, Result};
use cluster_types::api::failure::UNOBSERVED;
use cluster_types::api::phrases::UNSUPPORTED_BY_GO_PEER;
use cluster_types::go::time::Time;
use cluster_types::{
    Activity, Cid, Fetching, PeerId, Pin, PinType, Summary, TrackerStatus, Why, WhyPeer,
};
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use members::{ABSENT, Roster};
use net::monitor::Monitor;
use net::rpc;
use net::rpc::{Call, Encoding, Method, NOTHING, Request};
use placement::Placement;
use state::consensus::Consensus;
use tracker::Tracker;
use wire::encoding::{cid_argument, no_argument};
use wire::msgpack::Writer;
use wire::why::{self, Known};

use crate::handles::Handles;
use crate::membership::PING;
use crate::membership::members::{MAX_CONCURRENT_REQUESTS, MemberClient, REQUEST_TIMEOUT};
use crate::pins::allocate::PinAllocator;
use crate::pins::pinset_watch::PinsetWatch;
use crate::pins::reader::PinReader;

/// Asks what a peer knows about a CID, and how many bytes of it its daemon has fetched.
pub(crate) struct Explain(pub(crate) Cid);

impl Request for Explain {
    type Reply = (Known, Option<u64>);
    const METHOD: Method = Method::new("PinTracker", "Why").with_pins();
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| Writer::one(|out| out.cid(&request.0)),
        read: |data| Ok(Some(Self(cid_argument(data)?))),
        write_reply: |(known, n_bytes)| why::encode(&known, n_bytes),
        read_reply: |_, data, from| Ok((why::decode(data, from)?, why::decode_bytes(data)?)),
    };
}

/// Asks what a peer's daemon is working on. The reply lacks the peer's name.
struct GetActivity;

impl Request for GetActivity {
    type Reply = Activity;
    const METHOD: Method = Method::new("PinTracker", "Activity").with_pins();
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |_| NOTHING.to_vec(),
        read: |data| no_argument(data).map(|()| Some(Self)),
        write_reply: |activity| wire::activity::encode(&activity),
        read_reply: |_, data, from| wire::activity::decode(data, from, String::new()),
    };
}

/// Answers the `why`, `fetching`, `summary` and `activity` requests.
pub struct Diagnostics {
    peer: PeerId,
    is_follower: bool,
    allocate_by: Vec<String>,
    consensus: Arc<dyn Consensus>,
    ipfs: kubo::Client,
    tracker: Tracker,
    monitor: Monitor,
    placement: Placement,
    members: Arc<MemberClient>,
    reader: Arc<PinReader>,
    allocator: Arc<PinAllocator>,
    pinset_watch: Arc<PinsetWatch>,
}

impl Diagnostics {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        reader: &Arc<PinReader>,
        allocator: &Arc<PinAllocator>,
        pinset_watch: &Arc<PinsetWatch>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            peer: handles.peer,
            is_follower: handles.config.follower_mode,
            allocate_by: handles.allocate_by.clone(),
            consensus: Arc::clone(&handles.consensus),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            monitor: handles.monitor.clone(),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
            reader: Arc::clone(reader),
            allocator: Arc::clone(allocator),
            pinset_watch: Arc::clone(pinset_watch),
        });

        handles.calls.serve(&this, |this, Explain(cid)| async move {
            Ok(this.report_for_member(&cid).await)
        });
        handles
            .calls
            .serve(&this.tracker, |tracker, GetActivity| async move {
                Ok(tracker.activity().await)
            });
        this
    }

    /// Reports what this peer knows about a CID.
    pub(crate) async fn local_report(&self, cid: &Cid) -> Known {
        let mut row = self.tracker.status(cid).await;
        let status = row.short.status;

        let held = match status {
            TrackerStatus::PINNED if self.ipfs.is_unobserved(cid) => {
                row.short.error = UNOBSERVED.into();
                None
            }
            TrackerStatus::PINNED => Some(true),
            TrackerStatus::UNEXPECTEDLY_UNPINNED => Some(false),
            // Query the IPFS daemon, because the report also shows replicas on peers that the pin
            // is not allocated to.
            TrackerStatus::REMOTE | TrackerStatus::UNPINNED => {
                let held = self.ipfs.pin_ls_cid(cid, -1).await;
                held.ok()
                    .map(|held| held.to_tracker_status() == TrackerStatus::PINNED)
            }
            _ => None,
        };

        let next_try = match status {
            TrackerStatus::UNEXPECTEDLY_UNPINNED => self.pinset_watch.next_recover_at(),
            TrackerStatus::PIN_ERROR | TrackerStatus::UNPIN_ERROR => self
                .tracker
                .failure_of(cid)
                .and_then(|failure| failure.next_at),
            _ => None,
        };

        let blocks = self.tracker.n_blocks(cid);
        Known {
            row,
            next_try,
            held,
            blocks,
            choice: self.allocator.last_choice(cid),
        }
    }

    async fn report_for_member(&self, cid: &Cid) -> (Known, Option<u64>) {
        let mut report = self.local_report(cid).await;

        // A follower does not reveal whether its IPFS daemon has content that the cluster did not
        // allocate to it.
        let is_unallocated = matches!(
            report.row.short.status,
            TrackerStatus::REMOTE | TrackerStatus::UNPINNED
        );
        if self.is_follower && is_unallocated {
            report.held = None;
        }

        let n_bytes = self.ipfs.fetched_bytes(&report.row.cid);
        (report, n_bytes)
    }

    /// Requests a member's report about a CID. A Go peer can only provide the pin status.
    async fn request_report(&self, peer: PeerId, cid: &Cid) -> Result<Known, rpc::Error> {
        let limit = Some(REQUEST_TIMEOUT);
        match self.members.send(peer, &Explain(*cid), limit).await {
            Err(rpc::Error::Server(_)) => {}
            reply => return reply.map(|(known, _)| known),
        }

        let argument = Writer::one(|out| out.cid(cid));
        let reply = self.members.request(peer, Call::Status, &argument, limit);
        let row = wire::status::decode(&reply.await?, peer)?;
        let held = (row.short.status == TrackerStatus::PINNED).then_some(true);
        Ok(Known {
            row,
            next_try: None,
            held,
            blocks: None,
            choice: None,
        })
    }

    /// Corrects the report of a peer that does not know that its replica is corrupt.
    fn with_known_damage(&self, mut known: Known) -> Known {
        let row = &mut known.row;
        if let Some(status) = self
            .placement
            .corrected_status(row.peer, row.cid, &row.short)
        {
            row.short = status;
            known.held = None;
        }
        known
    }

    /// Collects the reports of several peers about a CID.
    async fn collect_reports(
        &self,
        peers: Vec<PeerId>,
        cid: &Cid,
    ) -> Vec<(PeerId, Result<Known, rpc::Error>)> {
        let responses = stream::iter(peers).map(|peer| async move {
            let report = if peer == self.peer {
                Ok(self.local_report(cid).await)
            } else {
                let report = self.request_report(peer, cid).await;
                report.map(|known| self.with_known_damage(known))
            };
            (peer, report)
        });
        responses.buffered(MAX_CONCURRENT_REQUESTS).collect().await
    }

    /// Returns the progress of the members that are fetching a CID. Members that do not respond are
    /// left out.
    pub async fn fetching(&self, cid: Cid) -> Result<Vec<Fetching>> {
        Ok(self
            .fetching_with_bytes(cid)
            .await?
            .into_iter()
            .map(|(fetching, _)| fetching)
            .collect())
    }

    /// Like [`Self::fetching`], with the number of fetched bytes of each member that knows it.
    pub(crate) async fn fetching_with_bytes(
        &self,
        cid: Cid,
    ) -> Result<Vec<(Fetching, Option<u64>)>> {
        let responses: Vec<_> = stream::iter(self.members.roster().await?.present)
            .map(|peer| self.progress_of(peer, cid))
            .buffered(MAX_CONCURRENT_REQUESTS)
            .collect()
            .await;
        Ok(responses.into_iter().flatten().collect())
    }

    /// Returns the blocks and the bytes that a member has fetched, if it is fetching `cid`.
    async fn progress_of(&self, peer: PeerId, cid: Cid) -> Option<(Fetching, Option<u64>)> {
        if peer == self.peer {
            let blocks = self.tracker.n_blocks(&cid)?;
            return Some((Fetching { peer, blocks }, self.ipfs.fetched_bytes(&cid)));
        }

        let (blocks, n_bytes) = self.members.progress_on(peer, cid, REQUEST_TIMEOUT).await?;
        Some((Fetching { peer, blocks }, n_bytes))
    }

    /// Explains the state of a CID by querying every member, and every other peer that may have
    /// it.
    pub async fn why(&self, cid: Cid) -> Result<Why> {
        let pin = self.reader.get_local(&cid)?;
        let roster = self.members.roster().await?;
        let members = roster.present;
        let mut queried = members.clone();
        let possible_holders = match &pin {
            Some(pin) if !pin.is_pin_everywhere() || pin.pin_type == PinType::Meta => {
                pin.allocations.clone().unwrap_or_default()
            }
            // An absent member may still have a pin that has been removed.
            _ => roster.absent,
        };
        queried.extend(
            possible_holders
                .into_iter()
                .filter(|peer| !members.contains(peer)),
        );
        let mut responses = self.collect_reports(queried, &cid).await;

        let choices = responses
            .iter_mut()
            .filter_map(|(_, report)| report.as_mut().ok()?.choice.take());
        let choice = choices.max_by_key(|choice| choice.at.unix_nanos());
        let peers = responses.into_iter().map(|(peer, report)| {
            self.peer_row(peer, report, pin.as_ref(), members.contains(&peer))
        });
        let mut peers: Vec<WhyPeer> = peers.collect();
        if let Some(pin) = pin.as_ref().filter(|pin| pin.pin_type != PinType::Meta) {
            join_all(peers.iter_mut().map(|row| self.add_wait(pin, row))).await;
        }

        let metrics = self
            .allocate_by
            .iter()
            .flat_map(|name| self.monitor.latest_valid(name));
        Ok(Why {
            cid,
            pin,
            peers,
            choice,
            metrics: metrics.collect(),
        })
    }

    /// Adds to a peer's row why its copy of a pin cannot go yet, if it is meant to.
    async fn add_wait(&self, pin: &Pin, row: &mut WhyPeer) {
        let is_retained = row.retained.is_some() && pin.is_remote(&row.peer);
        if self.is_follower || !is_retained && !self.placement.peers().is_drained(&row.peer) {
            return;
        }

        let explained = Box::pin(self.placement.explain_wait(pin, row.peer, is_retained));
        match explained.await {
            Some(wait) if row.error.is_empty() => row.error = wait,
            Some(wait) => row.error = format!("{}; {wait}", row.error),
            None => {}
        }
    }

    fn peer_row(
        &self,
        peer: PeerId,
        report: Result<Known, rpc::Error>,
        pin: Option<&Pin>,
        member: bool,
    ) -> WhyPeer {
        let (short, held, next_try) = match report {
            Ok(report) => (report.row.short, report.held, report.next_try),
            Err(cause) => (
                self.members.status_from_ping(
                    &peer,
                    TrackerStatus::CLUSTER_ERROR,
                    cause.to_string(),
                ),
                None,
                None,
            ),
        };

        let last_seen = self
            .monitor
            .latest_of(PING, &peer)
            .map(|ping| ping.received_at);
        WhyPeer {
            peer,
            peername: short.peername,
            allocated: pin
                .is_some_and(|pin| pin.pin_type != PinType::Meta && !pin.is_remote(&peer)),
            member,
            status: short.status,
            timestamp: short.timestamp,
            error: short.error,
            attempt_count: short.attempt_count,
            held,
            next_try,
            retained: short.retained,
            last_seen: last_seen.filter(|at| *at > 0).map(Time::from_unix_nanos),
        }
    }

    /// Returns the member and pin counts of the cluster, and this peer's operation counts.
    pub async fn summary(&self) -> Result<Summary> {
        let counts = self.tracker.counts();
        Ok(Summary {
            consensus: self.consensus.kind().to_owned(),
            members: self.members.roster().await?.present.len() as u64,
            pins: self.consensus.pinset().len().map_err(Error::internal)?,
            queued: counts.queued,
            pinning: counts.pinning,
            errors: counts.errors,
            next_recover: self.pinset_watch.next_recover_at(),
        })
    }

    /// Returns the activity of every member, or of the one member whose name or id is `of`.
    pub fn activity(self: &Arc<Self>, of: String) -> Items<Activity> {
        let this = Arc::clone(self);
        let responses = async move {
            let Roster { present, absent } = match this.select_members(&of).await {
                Ok(roster) => roster,
                Err(cause) => return stream::iter([Err(cause)]).boxed(),
            };

            let membership = this.placement.membership();
            let absent_rows: Vec<_> = absent
                .into_iter()
                .map(|peer| {
                    Ok(Activity::silent(
                        peer,
                        membership.name_of(&peer),
                        ABSENT.to_owned(),
                    ))
                })
                .collect();

            let request = move |peer| {
                let this = Arc::clone(&this);
                async move { Ok(this.activity_of(peer).await) }
            };
            stream::iter(present)
                .map(request)
                .buffered(MAX_CONCURRENT_REQUESTS)
                .chain(stream::iter(absent_rows))
                .boxed()
        };

        stream::once(responses).flatten().boxed()
    }

    async fn select_members(&self, name: &str) -> Result<Roster> {
        if name.is_empty() {
            return self.members.roster().await;
        }

        let named = self.placement.membership().member_named(name).await?;
        Ok(Roster::of(vec![named]))
    }

    async fn activity_of(&self, peer: PeerId) -> Activity {
        if peer == self.peer {
            return self.tracker.activity().await;
        }

        let name = self.placement.membership().name_of(&peer);
        let reply = self
            .members
            .send(peer, &GetActivity, Some(REQUEST_TIMEOUT))
            .await;

        let reason = match reply {
            Ok(activity) => {
                return Activity {
                    peername: name,
                    ..activity
                };
            }
            Err(rpc::Error::Server(_)) => UNSUPPORTED_BY_GO_PEER.into(),
            Err(cause) => cause.to_string(),
        };
        Activity::silent(peer, name, reason)
    }
}
