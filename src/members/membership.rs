//! Tracks which peers are members, which of them are online, and their names.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{Event, EventKind, MissingPeer, PeerId, Privacy, excerpt, parse_peer_id};
use net::monitor::{Monitor, PING};
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use state::consensus::Consensus;
use store::Kv;
use store::members::Member;
use tokio::time::Instant;
use tracing::{error, info, warn};
use wire::members::MemberRecord;

use super::failure_detector::{FailureDetector, Uptime};
use super::lost_databases::LostDatabases;
use super::registry::MemberRegistry;
use crate::internal_error;

/// Before a peer repairs a pin, it waits this many ping intervals for each peer that ranks before
/// it.
const PINGS_PER_TURN: u32 = 2;

/// A callback that receives a `peer_up` or `peer_down` event when a member comes online or goes
/// offline.
pub type EventSink = Arc<dyn Fn(Event) + Send + Sync>;

/// The parts of a ping that placement reads.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Ping {
    peer_name: Option<String>,
    ipfs_id: String,
    lower_cluster: String,
    storage_failed_ms: Option<u64>,
    ipfs_addresses: Option<Vec<String>>,
    privacy: Privacy,
}

impl Ping {
    /// Returns what the peer says about its daemon, or else what the announced addresses show.
    pub fn privacy(&self) -> Privacy {
        if self.privacy.is_unknown() {
            Privacy::of_addresses(self.ipfs_addresses.iter().flatten())
        } else {
            self.privacy
        }
    }

    pub fn daemon_id(&self) -> Option<PeerId> {
        self.ipfs_id.parse().ok()
    }

    pub fn lower_cluster(&self) -> Option<PeerId> {
        self.lower_cluster.parse().ok()
    }
}

/// This peer's view of the cluster membership.
pub struct Membership {
    peer: PeerId,
    peername: String,
    started: Instant,
    ping_every: Duration,
    consensus: Arc<dyn Consensus>,
    monitor: Monitor,
    events: EventSink,
    detector: Mutex<FailureDetector>,
    registry: MemberRegistry,
    pub databases: LostDatabases,
}

impl Membership {
    /// Creates the membership from the members stored on disk.
    pub fn new(
        config: &config::Cluster,
        peer: PeerId,
        db: Arc<dyn Kv>,
        consensus: Arc<dyn Consensus>,
        monitor: Monitor,
        events: EventSink,
    ) -> Self {
        let ping_every = config.monitor_ping_interval.to_std();
        let registry = MemberRegistry::new(Arc::clone(&db));

        let mut detector = FailureDetector::new(
            ping_every,
            config.repair.grace_period.to_std(),
            Duration::ZERO,
        );
        detector.add_member(peer);
        match registry.load() {
            Ok(members) => {
                for member in members {
                    detector.add_member(member);
                }
            }
            Err(cause) => error!(target: "cluster", "reading the known members: {cause}"),
        }

        Self {
            peer,
            peername: config.peername.clone(),
            started: Instant::now(),
            ping_every,
            consensus,
            monitor,
            events,
            detector: Mutex::new(detector),
            registry,
            databases: LostDatabases::load(db),
        }
    }

    /// Returns the time since this peer started.
    pub fn uptime(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns the delay that staggers work on a pin: a peer waits this long for each peer that
    /// ranks before it.
    pub fn turn(&self) -> Duration {
        self.ping_every * PINGS_PER_TURN
    }

    pub fn detector(&self) -> MutexGuard<'_, FailureDetector> {
        self.detector.lock()
    }

    /// Returns whether the operator has removed a peer.
    pub fn is_removed(&self, peer: &PeerId) -> bool {
        self.registry.is_removed(peer)
    }

    /// Returns whether a peer is known and has stopped sending pings.
    pub fn is_missing(&self, peer: &PeerId) -> bool {
        self.detector().is_missing(peer)
    }

    /// Returns whether a peer sends pings and its IPFS daemon works, as far as this peer knows.
    pub fn is_online(&self, peer: &PeerId) -> bool {
        self.detector().missing_since(peer).is_none()
    }

    /// Returns how long a peer has been offline, counted from this peer's start at the earliest.
    /// `None` if it is online.
    pub fn offline_for(&self, peer: &PeerId) -> Option<Duration> {
        self.detector()
            .missing_since(peer)
            .map(|since| self.uptime().saturating_sub(since))
    }

    /// Returns whether a peer has said that one of its disks has failed.
    pub fn has_failed_disk(&self, peer: &PeerId) -> bool {
        self.detector().has_failed_disk(peer)
    }

    /// Returns whether work can be left to a peer: it sends pings, and can store.
    pub fn can_work(&self, peer: &PeerId) -> bool {
        let detector = self.detector();
        detector.is_alive(peer) && !detector.has_failed_disk(peer)
    }

    /// Returns the trusted members that are sending pings, including this peer. Other members are
    /// left out while a disk of theirs has failed.
    pub fn live_members(&self) -> Vec<PeerId> {
        let detector = self.detector();
        let mut members = detector.live_members();
        members.retain(|peer| *peer == self.peer || !detector.has_failed_disk(peer));
        members
    }

    /// Returns the trusted members, including those that are offline.
    pub fn members(&self) -> Vec<PeerId> {
        let detector = self.detector();
        detector
            .live_members()
            .into_iter()
            .chain(detector.missing().into_iter().map(|(peer, _)| peer))
            .collect()
    }

    /// Returns the last name that a peer announced, or an empty string if none is known.
    pub fn name_of(&self, peer: &PeerId) -> String {
        if *peer == self.peer {
            return self.peername.clone();
        }
        self.last_ping(peer)
            .and_then(|ping| ping.peer_name)
            .or_else(|| Some(self.registry.get(peer)?.name))
            .unwrap_or_default()
    }

    /// Returns the name of a peer for a message, or its id if it has no name.
    pub fn label_of(&self, peer: &PeerId) -> String {
        let name = self.name_of(peer);
        if name.is_empty() {
            peer.to_string()
        } else {
            name
        }
    }

    /// Resolves a peer id, or the name of exactly one member. If a trusted member has the name,
    /// untrusted peers with the same name are ignored.
    pub async fn member_named(&self, text: &str) -> Result<PeerId> {
        if let Ok(peer) = parse_peer_id(text) {
            return Ok(peer);
        }

        let mut members = self.consensus.peers().await.map_err(internal_error)?;
        members.extend(self.members());
        members.sort_unstable();
        members.dedup();

        members.retain(|peer| self.name_of(peer) == text);
        if members.iter().any(|peer| self.consensus.is_trusted(peer)) {
            members.retain(|peer| self.consensus.is_trusted(peer));
        }

        match members[..] {
            [peer] => Ok(peer),
            [] => Err(Error::bad_request(format!(
                "no member has the name or id {}",
                excerpt(text)
            ))),
            _ => {
                let ids: Vec<String> = members.iter().map(PeerId::to_string).collect();
                let text = format!(
                    "{} members have the name {text}, give an id: {}",
                    ids.len(),
                    ids.join(", ")
                );
                Err(Error::bad_request(text))
            }
        }
    }

    /// Returns what a peer has announced in its last ping.
    pub fn last_ping(&self, peer: &PeerId) -> Option<Ping> {
        serde_json::from_str(&self.monitor.latest_of(PING, peer)?.value).ok()
    }

    /// Feeds the latest pings to the failure detector. Commands that choose among the members call
    /// this first, because a member may have just joined.
    pub async fn refresh(&self) {
        let is_member = |peer: &PeerId| *peer == self.peer || self.consensus.is_trusted(peer);
        let explicit = self.explicit_members().await;
        self.apply_removals().await;

        let mut pings = self.monitor.last_received(PING);
        // The monitor keeps the last ping of a removed member, which must not make it a member
        // again.
        if let Some(members) = &explicit {
            pings.retain(|(peer, _)| members.contains(peer));
        }
        let pings: Vec<_> = pings
            .into_iter()
            .map(|(peer, at)| (peer, at, is_member(&peer)))
            .collect();

        let changes = {
            let mut detector = self.detector();
            let now = self.uptime();
            if let Some(members) = &explicit {
                detector.set_members(members, now);
            }
            detector.tick(now, pings)
        };

        self.note_disks();
        self.announce(EventKind::PeerUp, &changes.came_online);
        self.announce(EventKind::PeerDown, &changes.went_offline);

        let changed = changes.came_online.iter().chain(&changes.went_offline);
        let seen = changed
            .filter(|peer| is_member(peer))
            .filter_map(|peer| self.as_last_seen(peer));
        self.registry.save(seen.collect()).await;
    }

    /// Records what the latest pings say about the disks of their senders.
    fn note_disks(&self) {
        let peers: Vec<PeerId> = self.detector().peers().copied().collect();
        for peer in peers {
            let failed_ms = self
                .last_ping(&peer)
                .and_then(|ping| ping.storage_failed_ms);
            let failed_for = failed_ms.map(Duration::from_millis);
            let has_changed = self.detector().note_disk(&peer, failed_for, self.uptime());

            if has_changed && failed_for.is_some() {
                warn!(target: "cluster", "a disk of {peer} has failed, so it counts as offline");
            } else if has_changed {
                info!(target: "cluster", "the disks of {peer} work again");
            }
        }
    }

    /// Stops tracking the peers that were removed through another member, and readmits removed
    /// peers that are running.
    async fn apply_removals(&self) {
        let mut peers: BTreeSet<PeerId> = self.detector().peers().copied().collect();
        peers.extend(
            self.monitor
                .last_received(PING)
                .iter()
                .map(|(peer, _)| *peer),
        );
        peers.retain(|peer| self.registry.is_removed(peer));

        for peer in peers {
            match self.as_last_seen(&peer) {
                Some(member) if self.may_return(&peer).await => self.registry.readmit(member).await,
                _ if peer == self.peer || self.consensus.can_remove() => {}
                _ => {
                    self.monitor.forget_peer(&peer);
                    self.detector().forget(&peer);
                }
            }
        }
    }

    /// Returns whether a removed peer has shown that it is a member again.
    async fn may_return(&self, peer: &PeerId) -> bool {
        match self.explicit_members().await {
            Some(members) => members.contains(peer),
            None => self.has_just_pinged(peer),
        }
    }

    /// Returns whether a ping of a peer has arrived within the last ping interval.
    pub fn has_just_pinged(&self, peer: &PeerId) -> bool {
        let Some(ping) = self.monitor.latest_of(PING, peer) else {
            return false;
        };

        let age = Time::now().unix_nanos().saturating_sub(ping.received_at);
        i128::from(age) < self.ping_every.as_nanos().cast_signed()
    }

    /// Returns the records of all present and former members.
    pub fn records(&self) -> Vec<MemberRecord> {
        self.registry.all()
    }

    /// Returns when the cluster last lost the database of a member, in Unix seconds. Nobody may
    /// remember that an older pin was stored.
    pub fn database_lost_at(&self) -> Option<i64> {
        Some(self.databases.lost_at()).filter(|at| *at > 0)
    }

    /// Returns a number that changes whenever a member is removed or readmitted.
    pub fn generation(&self) -> u64 {
        self.registry.generation()
    }

    /// Merges the records of another member.
    pub async fn merge(&self, mut records: Vec<MemberRecord>) {
        records.retain(|record| record.is_removed || self.consensus.is_trusted(&record.peer));
        let news = self.registry.merge(records).await;

        // A consensus that lists the members needs only their names.
        if !self.consensus.can_remove() {
            let mut detector = self.detector();
            for record in news.iter().filter(|record| !record.is_removed) {
                detector.learn_member(record.peer, self.uptime());
            }
        }
    }

    /// Emits an event for each of `peers` other than this peer.
    fn announce(&self, kind: EventKind, peers: &[PeerId]) {
        for peer in peers.iter().filter(|peer| **peer != self.peer) {
            (self.events)(Event::new(kind).of(*peer, &self.name_of(peer)));
        }
    }

    /// Returns the record to store for a member, or `None` if the monitor has no ping from it.
    fn as_last_seen(&self, peer: &PeerId) -> Option<Member> {
        let seen_at = self.monitor.latest_of(PING, peer)?.received_at;
        Some(Member {
            peer: *peer,
            name: self.name_of(peer),
            seen_at,
        })
    }

    /// Returns this peer and the members of a consensus with explicit membership, such as Raft, in
    /// which a peer can be a member without ever having sent a ping. `None` if pings decide, or if
    /// the membership is not loaded yet.
    async fn explicit_members(&self) -> Option<Vec<PeerId>> {
        if !self.consensus.can_remove() {
            return None;
        }

        let mut members = self
            .consensus
            .peers()
            .await
            .ok()
            .filter(|members| !members.is_empty())?;
        members.push(self.peer);
        Some(members)
    }

    /// Records whether the IPFS daemon of a peer works.
    pub fn note_daemon(&self, peer: &PeerId, works: bool) {
        let has_changed = self.detector().note_daemon(peer, works, self.uptime());
        if !has_changed {
            return;
        }

        if works {
            info!(target: "cluster", "the IPFS daemon of {peer} works again");
        } else {
            warn!(target: "cluster", "the IPFS daemon of {peer} does not answer");
        }
    }

    /// Forgets a member that has left the cluster permanently.
    pub async fn forget(&self, peer: &PeerId) {
        self.detector().forget(peer);
        self.registry.forget(*peer).await;
    }

    /// Describes a silent member that is not marked as offline yet.
    pub fn as_missing(&self, peer: PeerId) -> MissingPeer {
        let seen_at = self
            .as_last_seen(&peer)
            .map(|member| member.seen_at)
            .or_else(|| Some(self.registry.get(&peer)?.seen_at))
            .filter(|at| *at > 0);

        MissingPeer {
            id: peer,
            peername: self.name_of(&peer),
            missing_since: seen_at.map_or_else(Time::now, Time::from_unix_nanos),
        }
    }

    /// Returns the members that have stopped sending pings, with their names and the time they were
    /// last seen.
    pub fn missing_peers(&self) -> Vec<MissingPeer> {
        let missing = self.detector().missing();
        let now = Time::now();
        let uptime = self.uptime();

        let row = |(peer, since): (PeerId, Uptime)| {
            let member = self.registry.get(&peer);
            let silent = i64::try_from(uptime.saturating_sub(since).as_nanos()).unwrap_or(i64::MAX);
            // The stored time is preferred, because the member may have been last seen before this
            // peer started.
            let seen_at = member
                .as_ref()
                .map(|member| member.seen_at)
                .filter(|at| *at > 0);
            let missing_since = seen_at.unwrap_or(now.unix_nanos().saturating_sub(silent));
            let peername = member.map(|member| member.name).unwrap_or_default();

            MissingPeer {
                id: peer,
                peername,
                missing_since: Time::from_unix_nanos(missing_since),
            }
        };

        missing.into_iter().map(row).collect()
    }
}
