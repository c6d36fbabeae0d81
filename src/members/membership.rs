//! Tracks which peers are members, which of them are online, and their names.

mod barring;
mod releases;
mod roll;
mod unmet;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{
    Event, EventKind, MissingPeer, Multiaddr, PeerId, Privacy, excerpt, multiaddr_peer,
    parse_multiaddr, parse_peer_id,
};
use net::SharedNetwork;
use net::monitor::{Monitor, PING};
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use state::consensus::Consensus;
use store::Kv;
use store::members::Member;
use tokio::time::Instant;
use tracing::{error, info, warn};
use wire::members::MemberRecord;

use self::roll::Roll;
use self::unmet::Unmet;
use super::failure_detector::FailureDetector;
use super::lost_databases::LostDatabases;
use super::registry::{self, CONTACT_PRECISION_NANOS, MemberRegistry};
use crate::{Bars, SavedMember, majority_time};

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
    follower: bool,
    snapshots: bool,
    folders: bool,
    journals: bool,
    bound_names: Vec<String>,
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

    /// Returns whether the peer can catch up from a snapshot of the CRDT.
    pub const fn takes_snapshots(&self) -> bool {
        self.snapshots
    }

    /// Returns whether the peer can coordinate the changes of folders.
    pub const fn has_folders(&self) -> bool {
        self.folders
    }

    /// Returns whether the peer knows the journals of folders, which release 0.4.0 does not.
    pub const fn has_journals(&self) -> bool {
        self.journals
    }

    /// Returns whether the peer's configuration may publish or replace a folder with this name.
    pub fn binds(&self, name: &str) -> bool {
        self.bound_names.iter().any(|bound| bound == name)
    }

    pub const fn is_follower(&self) -> bool {
        self.follower
    }

    pub fn daemon_id(&self) -> Option<PeerId> {
        self.ipfs_id.parse().ok()
    }

    pub fn lower_cluster(&self) -> Option<PeerId> {
        self.lower_cluster.parse().ok()
    }
}

/// What a starting peer has been told about its cluster, apart from its configuration and its
/// peerstore.
#[derive(Debug, Clone, Default)]
pub struct Contacts {
    /// The addresses of `--bootstrap`.
    pub bootstrap: Vec<Multiaddr>,
    /// The list of [`Membership::to_save`] from the last run.
    pub saved: Vec<SavedMember>,
    /// The interval at which Go peers repeat their announcements.
    pub rebroadcast_interval: Duration,
    /// The removed peers that the network refuses.
    pub bars: Option<Arc<Bars>>,
}

/// Dependencies of [`Membership`].
pub struct MembershipArgs<'a> {
    pub config: &'a config::Cluster,
    pub contacts: &'a Contacts,
    pub db: Arc<dyn Kv>,
    pub consensus: Arc<dyn Consensus>,
    pub network: SharedNetwork,
    pub monitor: Monitor,
    pub events: EventSink,
}

/// This peer's view of the cluster membership.
pub struct Membership {
    peer: PeerId,
    peername: String,
    started: Instant,
    ping_every: Duration,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    monitor: Monitor,
    events: EventSink,
    /// The other peers whose addresses this one was given at its start.
    pub(crate) named: BTreeSet<PeerId>,
    /// Those of them that it was told to join.
    bootstrap: BTreeSet<PeerId>,
    /// Whether it was also given an address without a peer id, such as a `/dnsaddr`.
    pub(crate) has_unnamed: bool,
    detector: Mutex<FailureDetector>,
    /// The detector is never locked while this is.
    roll: Mutex<Roll>,
    /// Nothing else is locked while this is.
    unmet: Mutex<Unmet>,
    /// Nothing else is locked while this is.
    releases: Mutex<releases::Findings>,
    /// The members that the log calls offline.
    logged_offline: Mutex<BTreeSet<PeerId>>,
    /// The names of this peer's hosts, IPNS keys and followed sources.
    bound_names: Mutex<BTreeSet<String>>,
    registry: MemberRegistry,
    bars: Option<Arc<Bars>>,
    pub databases: LostDatabases,
}

impl Membership {
    /// Builds the list of members from the disk and the known addresses. Performs blocking I/O.
    pub fn new(args: MembershipArgs<'_>) -> Arc<Self> {
        let config = args.config;
        let peer = args.network.local_peer();
        let registry = MemberRegistry::new(Arc::clone(&args.db));
        if let Err(cause) = registry.load() {
            error!(target: "cluster", "reading the known members: {cause}");
        }

        let ping_every = config.monitor_ping_interval.to_std();
        let grace = config.repair.grace_period.to_std();
        let mut detector = FailureDetector::new(ping_every, grace, Duration::ZERO);
        detector.add_member(peer);

        let lines = args.network.peerstore_lines();
        let saved = lines.iter().filter_map(|line| parse_multiaddr(line).ok());
        let configured = args.contacts.bootstrap.iter().chain(&config.peer_addresses);
        let addrs = saved.chain(configured.cloned());
        let ids: Vec<Option<PeerId>> = addrs.map(|addr| multiaddr_peer(&addr)).collect();

        let bootstrap = args.contacts.bootstrap.iter();

        let membership = Self {
            peer,
            peername: config.peername.clone(),
            started: Instant::now(),
            ping_every,
            consensus: args.consensus,
            network: args.network,
            monitor: args.monitor,
            events: args.events,
            logged_offline: Mutex::default(),
            bound_names: Mutex::default(),
            bootstrap: bootstrap.filter_map(multiaddr_peer).collect(),
            has_unnamed: ids.contains(&None),
            named: ids.into_iter().flatten().filter(|id| *id != peer).collect(),
            detector: Mutex::new(detector),
            roll: Mutex::default(),
            unmet: Mutex::default(),
            releases: Mutex::default(),
            registry,
            bars: args.contacts.bars.clone(),
            databases: LostDatabases::load(args.db),
        };
        membership.restore(&args.contacts.saved);
        Arc::new(membership)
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

    /// Returns the peers that the operator has removed.
    pub fn removed(&self) -> Vec<PeerId> {
        self.registry.removed()
    }

    /// Returns whether a peer is known and has stopped sending pings.
    pub fn is_missing(&self, peer: &PeerId) -> bool {
        self.detector().is_missing(peer)
    }

    /// Returns whether a peer sends pings and its IPFS daemon works, as far as this peer knows.
    pub fn is_online(&self, peer: &PeerId) -> bool {
        self.detector().missing_since(peer).is_none()
    }

    /// Returns for how long this peer has seen a member offline since it started.
    pub fn offline_for(&self, peer: &PeerId) -> Option<Duration> {
        let since = self.detector().missing_since(peer)?;
        Some(self.uptime().saturating_sub(since))
    }

    /// Returns whether a peer is offline, or has never been heard from. Only such a CRDT peer can
    /// be removed.
    pub fn is_absent(&self, peer: &PeerId) -> bool {
        self.is_missing(peer) || self.is_unmet(peer)
    }

    /// Returns whether a member is online and its latest ping is valid. A ping's expiry time comes
    /// from the sender's clock, so a peer whose clock is ahead sees all pings as expired.
    pub fn agrees_on_time(&self, peer: &PeerId) -> bool {
        let ping = self.monitor.latest_of(PING, peer);
        !self.is_missing(peer)
            && ping.is_some_and(|ping| !ping.value.is_empty() && !ping.is_discarded_at(Time::now()))
    }

    /// Returns a time that the clock of an online member has reached, give or take the lifetime of
    /// a ping.
    pub fn time_reached_by(&self, peer: &PeerId) -> Time {
        let now = Time::now();
        if let Some(skew) = self.monitor.clock_skew(peer) {
            return now.add(skew);
        }

        // The estimate of the skew needs several pings after a start or a jump.
        let ping = self.monitor.latest_of(PING, peer);
        match ping.filter(|ping| !ping.value.is_empty()) {
            Some(ping) => Time::from_unix_nanos(ping.expire),
            None => self.silent_since(peer).unwrap_or(Time::ZERO),
        }
    }

    /// Returns the time by this peer's clock, unless those of most writers are far from it.
    pub fn majority_time(&self) -> Time {
        let now = Time::now();
        let mut others = Vec::new();
        for peer in self.other_writers() {
            let ping = self.monitor.latest_of(PING, &peer);
            let ping = ping.filter(|ping| !ping.value.is_empty());
            let Some(ping) = ping.filter(|_| !self.is_missing(&peer)) else {
                continue;
            };

            // An old ping may only mean that this machine has been suspended.
            let reached = Time::from_unix_nanos(ping.expire);
            let is_skewed = self.monitor.clock_skew(&peer).is_some();
            others.push(if is_skewed { reached } else { reached.max(now) });
        }
        majority_time::choose(now, others)
    }

    /// Returns whether a peer has said that one of its disks has failed.
    pub fn has_failed_disk(&self, peer: &PeerId) -> bool {
        self.detector().has_failed_disk(peer)
    }

    /// Returns whether work can be left to a peer: it sends pings, can store, and is not too old.
    pub fn can_work(&self, peer: &PeerId) -> bool {
        let detector = self.detector();
        detector.is_alive(peer) && !detector.has_failed_disk(peer) && !self.is_too_old(peer)
    }

    /// Returns the trusted members that are sending pings, including this peer. Other members are
    /// left out if they are too old, and while a disk of theirs has failed.
    pub fn live_members(&self) -> Vec<PeerId> {
        let detector = self.detector();
        let mut members = detector.live_members();
        members.retain(|peer| *peer == self.peer || !detector.has_failed_disk(peer));
        members.retain(|peer| !self.is_too_old(peer));
        members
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

    /// Returns the name of a peer for a message, or its id if it has no name. A short id and the
    /// state tell it from another member with that name.
    pub fn label_of(&self, peer: &PeerId) -> String {
        let name = self.name_of(peer);
        if name.is_empty() {
            peer.to_string()
        } else if self.registry.has_namesake(peer, &name) {
            self.state_of(peer).label(&name, peer)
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

        let mut members = self.consensus.peers().await.map_err(Error::internal)?;
        members.extend(self.listed());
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
                let ids: Vec<String> = members
                    .iter()
                    .map(|peer| format!("{peer} ({})", self.state_of(peer)))
                    .collect();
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

    /// Sets the published names that this peer's configuration refers to.
    pub fn bind_names(&self, names: BTreeSet<String>) {
        *self.bound_names.lock() = names;
    }

    /// Returns those names for a ping.
    pub fn bound_names(&self) -> Vec<String> {
        self.bound_names.lock().iter().cloned().collect()
    }

    /// Feeds the latest pings to the failure detector. Commands that choose among the members call
    /// this first, because a member may have just joined.
    pub async fn refresh(&self) {
        let is_member = |peer: &PeerId| *peer == self.peer || self.consensus.is_trusted(peer);
        let explicit = self.explicit_members().await;
        self.apply_removals().await;
        self.discard_foreign().await;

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

        self.note_releases();
        let outdated = self.read_pings();
        self.announce(EventKind::PeerUp, &changes.came_online);
        self.announce(EventKind::PeerDown, &changes.went_offline);
        self.log_outages(
            changes.went_offline.iter().filter(|peer| is_member(peer)),
            &changes.came_online,
        );

        let changed = changes.came_online.iter().chain(&changes.went_offline);
        let seen = changed
            .chain(&outdated)
            .filter(|peer| is_member(peer))
            .filter_map(|peer| self.as_last_seen(peer));
        self.registry.save(seen.collect()).await;
        self.note_daemons().await;
        self.update_roll();
    }

    /// Drops the peers that have turned out to belong to another cluster.
    async fn discard_foreign(&self) {
        for peer in self.network.foreign_peers().all().into_keys() {
            self.monitor.forget_peer(&peer);
            self.detector().forget(&peer);
            self.registry.discard(peer).await;
        }
    }

    /// Returns the connected peers that would be members if they had this peer's `cluster_name`.
    pub fn foreign_neighbours(&self) -> Vec<PeerId> {
        let mut peers = self.network.connected_peers();
        peers.retain(|peer| self.is_foreign(peer) && self.consensus.would_trust(peer));
        peers
    }

    /// Returns whether this peer was told to join a peer that has another `cluster_name`.
    pub fn has_foreign_bootstrap(&self) -> bool {
        self.bootstrap.iter().any(|peer| self.is_foreign(peer))
    }

    /// Records what the latest pings say about the disks of their senders. Returns the senders
    /// whose stored records are outdated.
    fn read_pings(&self) -> Vec<PeerId> {
        let peers: Vec<PeerId> = self.detector().peers().copied().collect();
        let now = Time::now().unix_nanos();
        let mut outdated = Vec::new();

        for peer in peers {
            let ping = self.last_ping(&peer);
            self.note_disk(peer, ping.as_ref().and_then(|ping| ping.storage_failed_ms));

            let Some((ping, record)) = ping.zip(self.registry.get(&peer)) else {
                continue;
            };
            let is_old = now.abs_diff(record.seen_at) >= CONTACT_PRECISION_NANOS.unsigned_abs();
            let is_renamed = ping.peer_name.is_some_and(|name| name != record.name);
            let has_changed = is_renamed || ping.follower != record.is_follower;
            if (is_old || has_changed) && !self.is_missing(&peer) {
                outdated.push(peer);
            }
        }
        outdated
    }

    fn note_disk(&self, peer: PeerId, failed_ms: Option<u64>) {
        let failed_for = failed_ms.map(Duration::from_millis);
        let has_changed = self.detector().note_disk(&peer, failed_for, self.uptime());

        if !has_changed {
            return;
        }

        let name = self.label_of(&peer);
        if failed_for.is_some() {
            warn!(target: "cluster", "a disk of {name} has failed, so it counts as offline");
        } else {
            info!(target: "cluster", "the disks of {name} work again");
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
        let mut records = self.registry.all();
        for record in &mut records {
            record.is_long_gone = self.is_long_gone(&record.peer);
        }
        records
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
        // A member of 0.4.0 takes a barred peer back as soon as it pings.
        records.retain(|record| record.is_removed || !self.is_barred(&record.peer));
        self.note_verdicts(&records);
        let news = self.registry.merge(records).await;

        // A consensus that lists the members needs only their names.
        if !self.consensus.can_remove() {
            let mut detector = self.detector();
            for record in news.iter().filter(|record| !record.is_removed) {
                detector.learn_member(record.peer, self.uptime());
            }
        }
        self.update_roll();
    }

    /// Emits an event for each of `peers` other than this peer.
    fn announce(&self, kind: EventKind, peers: &[PeerId]) {
        for peer in peers.iter().filter(|peer| **peer != self.peer) {
            (self.events)(Event::new(kind).of(*peer, &self.name_of(peer)));
        }
    }

    /// Logs the beginning and the end of each member's outage.
    fn log_outages<'a>(&self, offline: impl Iterator<Item = &'a PeerId>, online: &[PeerId]) {
        for peer in offline.filter(|peer| **peer != self.peer) {
            self.logged_offline.lock().insert(*peer);
            warn!(target: "cluster", "{} is offline", self.label_of(peer));
        }

        for peer in online {
            let was_offline = self.logged_offline.lock().remove(peer);
            if was_offline {
                info!(target: "cluster", "{} is online again", self.label_of(peer));
            }
        }
    }

    /// Returns the record to store for a member, or `None` if the monitor has no ping from it.
    fn as_last_seen(&self, peer: &PeerId) -> Option<MemberRecord> {
        let mut record = registry::seen(Member {
            peer: *peer,
            name: self.name_of(peer),
            seen_at: self.monitor.latest_of(PING, peer)?.received_at,
        });
        record.is_follower = match self.last_ping(peer) {
            Some(ping) => ping.follower,
            None => self.registry.is_follower(peer),
        };
        Some(record)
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

        let name = self.label_of(peer);
        if works {
            info!(target: "cluster", "the IPFS daemon of {name} works again");
        } else {
            warn!(target: "cluster", "the IPFS daemon of {name} does not answer");
        }
    }

    /// Forgets a member that has left the cluster permanently.
    pub async fn forget(&self, peer: &PeerId) {
        self.detector().forget(peer);
        self.registry.forget(*peer).await;
        self.update_roll();
    }

    /// Describes a silent member, with the time at which it was last heard.
    pub fn as_missing(&self, peer: PeerId) -> MissingPeer {
        let pinged_at = self
            .monitor
            .latest_of(PING, &peer)
            .map(|ping| ping.received_at);
        let last_contact = pinged_at
            .map(Time::from_unix_nanos)
            .max(self.silent_since(&peer));
        let uptime = i64::try_from(self.uptime().as_nanos()).unwrap_or(i64::MAX);
        let started_at = || Time::from_unix_nanos(Time::now().unix_nanos().saturating_sub(uptime));

        MissingPeer {
            id: peer,
            peername: self.name_of(&peer),
            missing_since: last_contact.unwrap_or_else(started_at),
        }
    }

    /// Returns the members that have stopped sending pings, including those that are long gone.
    pub fn missing_peers(&self) -> Vec<MissingPeer> {
        let missing = self.detector().missing().into_iter();
        missing.map(|(peer, _)| self.as_missing(peer)).collect()
    }
}
