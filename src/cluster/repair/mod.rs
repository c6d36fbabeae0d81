//! Repair: every pin has its copies on peers that work.
//!
//! ```text
//!   pings ─► watch: who is away, since when ─┐
//!   daemons that do not answer ──────────────┤
//!   pinset, page by page ────────────────────┴─► plan: what is due ─► fewest copies first, at a rate
//!                                                                        └─► Consensus::replace
//! ```
//!
//! The loop compares what is with what should be, and needs no alert: it also finds what was lost while no peer ran. It
//! passes over the pinset when something becomes due, and once an hour. Invariants:
//! - A copy that stays in error moves to another peer where that can help ([`stuck`]).
//! - [`watch`] and [`plan`] are pure: time and pings are arguments.
//! - A pin is written only where its peers change, and only where it still is as it was read: nothing that was unpinned
//!   comes back.
//! - Of several peers the one closest to the CID acts first; the next ones only where it has not. Under raft the leader acts.
//! - While half of the members vanished at once nothing is moved: this peer may have lost them.

mod known;
mod pass;
mod plan;
#[cfg(test)]
mod sim;
mod stuck;
mod watch;

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_compat::config;
use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, Event, EventKind, MissingPeer, PeerId};
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tracing::{error, info, warn};

use self::known::Known;
use self::watch::{At, Vanished, Watch};
use super::Cluster;
use super::allocate::PING;
use super::closest::n_closer;
use super::members::{ANSWER_LIMIT, NOTHING};
use crate::rpc::{self, Call};
use crate::store::Db;
use crate::store::members::Member;

/// Looks at the pings in one interval of them.
const TICKS_PER_PING: u32 = 4;

/// Longest pause between two looks: a request for missing peers waits for it.
const MAX_TICK: Duration = Duration::from_secs(5);

/// Intervals of pings that the next closest peer waits for the one before it.
const PINGS_PER_TURN: u32 = 2;

/// Pins that a repair may have brought back or undone, and that wait for a look. More wait for the next start.
const MAX_UNSETTLED: usize = 100_000;

/// What the repair of a peer knows.
pub(super) struct Repair {
    started: Instant,
    ping_every: Duration,
    /// Taken for a tick, for a page of pins and by listings; never over an await.
    watch: Mutex<Watch>,
    /// The members as they are on disk.
    known: Known,
    /// Pins that a repair may have brought back or undone, and since when. Taken for a push or a copy.
    unsettled: Mutex<BTreeMap<Cid, At>>,
}

impl Repair {
    pub(super) fn new(config: &config::Cluster, peer: PeerId, db: Db) -> Self {
        let ping_every = config.monitor_ping_interval.to_std();
        let known = Known::new(db);
        let mut watch = Watch::new(ping_every, config.repair.grace_period.to_std(), Duration::ZERO);
        watch.know(peer);
        match known.load() {
            Ok(members) => members.iter().for_each(|peer| watch.know(*peer)),
            Err(cause) => error!(target: "cluster", "reading the known members: {cause}"),
        }
        Self {
            started: Instant::now(),
            ping_every,
            watch: Mutex::new(watch),
            known,
            unsettled: Mutex::default(),
        }
    }

    fn now(&self) -> At {
        self.started.elapsed()
    }

    fn watch(&self) -> MutexGuard<'_, Watch> {
        self.watch.lock()
    }

    /// A repair may have brought a pin back, or undone what was written elsewhere.
    pub(super) fn on_unsettled(&self, cid: Cid) {
        let mut unsettled = self.unsettled.lock();
        if unsettled.len() < MAX_UNSETTLED {
            unsettled.insert(cid, self.now());
        }
    }

    /// Whether a peer is known as a member and does not ping.
    pub(super) fn is_missing(&self, peer: &PeerId) -> bool {
        self.watch().is_missing(peer)
    }

    /// Whether a peer is there with a daemon that works, as far as this one knows.
    pub(super) fn works(&self, peer: &PeerId) -> bool {
        self.watch().missing_since(peer).is_none()
    }

    /// The members, those included that are away.
    pub(super) fn members(&self) -> Vec<PeerId> {
        let watch = self.watch();
        watch.live_members().into_iter().chain(watch.missing().into_iter().map(|(peer, _)| peer)).collect()
    }

    /// The name of a member, as it gave it last.
    pub(super) fn name_of(&self, peer: &PeerId) -> Option<String> {
        self.known.name_of(peer)
    }

    /// How long a peer may be away that does not come and go.
    pub(super) fn usual_grace(&self) -> Duration {
        self.watch().usual_grace()
    }

    /// Whether too many members are away to believe it.
    pub(super) fn has_vanished(&self) -> bool {
        self.watch().vanished().is_some()
    }

    /// A member has left for good.
    pub(super) async fn forget(&self, peer: &PeerId) {
        self.watch().forget(peer);
        self.known.forget(*peer).await;
    }
}

impl Cluster {
    /// The watch over the members, from now on. Repairs follow when the peer is ready.
    pub(super) fn spawn_watch(&self) {
        let every = (self.inner.repair.ping_every / TICKS_PER_PING).min(MAX_TICK);
        let cluster = self.clone();
        self.inner.tasks.every("watch of members", every, true, move || {
            let cluster = cluster.clone();
            async move {
                cluster.read_reports();
                cluster.read_pings().await;
                cluster.settle_pins().await;
            }
        });
    }

    /// Notes who came and went. Commands that choose among the members do it first: one may have joined a moment ago.
    pub(super) async fn read_pings(&self) {
        let inner = &self.inner;
        let is_member = |peer: &PeerId| *peer == inner.peer || inner.consensus.is_trusted(peer);
        let pings =
            inner.monitor.last_received(PING).into_iter().map(|(peer, at)| (peer, at, is_member(&peer)));
        // where members are named, one that never pinged is one too, and one that is named no more is none
        let named = if inner.consensus.can_remove() { inner.consensus.peers().await.ok() } else { None };
        let changes = {
            let mut watch = inner.repair.watch();
            if let Some(named) = &named {
                watch.keep_only(named);
            }
            watch.tick(inner.repair.now(), pings.collect::<Vec<_>>())
        };
        if !changes.came.is_empty() {
            inner.moves.on_came();
        }
        let came = changes.came.iter().map(|peer| (EventKind::PeerUp, peer));
        let went = changes.went.iter().map(|peer| (EventKind::PeerDown, peer));
        for (kind, peer) in came.chain(went).filter(|(_, peer)| **peer != inner.peer) {
            inner.feed.record(Event::new(kind).of(*peer, &self.last_ping(peer).peer_name));
        }
        let seen = changes.came.iter().chain(&changes.went).filter(|peer| is_member(peer));
        let seen = seen.filter_map(|peer| {
            let at = inner.monitor.latest_of(PING, peer)?.received_at;
            Some(Member { peer: *peer, name: self.last_ping(peer).peer_name, seen_at: at })
        });
        inner.repair.known.save(seen.collect()).await;
    }

    /// Lets removals and new pins count over repairs that did not see them; the closest peer acts first.
    async fn settle_pins(&self) {
        let inner = &self.inner;
        let (now, turn) = (inner.repair.now(), inner.repair.ping_every * PINGS_PER_TURN);
        let unsettled: Vec<_> = {
            let unsettled = inner.repair.unsettled.lock();
            unsettled.iter().map(|(cid, at)| (*cid, *at)).collect()
        };
        if unsettled.is_empty() || inner.config.follower_mode {
            return;
        }
        let live = inner.repair.watch().live_members();
        for (cid, since) in unsettled {
            if since + turn * n_closer(&cid, &inner.peer, &live) > now {
                continue;
            }
            match inner.consensus.settle(&cid).await {
                Ok(()) => {
                    inner.repair.unsettled.lock().remove(&cid);
                }
                Err(cause) => return warn!(target: "cluster", "settling the pin of {cid}: {cause}"),
            }
        }
    }

    /// Members that do not ping, with their names and since when.
    pub(super) async fn missing_peers(&self) -> Vec<MissingPeer> {
        let inner = &self.inner;
        let missing = inner.repair.watch().missing();
        let known = inner.repair.known.all();
        let (now, uptime) = (Time::now(), inner.repair.now());
        let row = |(peer, since): (PeerId, At)| {
            let member = known.get(&peer);
            let silent = i64::try_from(uptime.saturating_sub(since).as_nanos()).unwrap_or(i64::MAX);
            // one that has not pinged since the start was last seen before it
            let seen_at = member.map(|member| member.seen_at).filter(|at| *at > 0);
            let missing_since = seen_at.unwrap_or(now.unix_nanos().saturating_sub(silent));
            let peername = member.map(|member| member.name.clone()).unwrap_or_default();
            MissingPeer { id: peer, peername, missing_since: Time::from_unix_nanos(missing_since) }
        };
        missing.into_iter().map(row).collect()
    }

    /// Asks the peers whose daemons publish nothing any more whether they work: one that is full still holds what it has.
    async fn look_at_daemons(&self) {
        let inner = &self.inner;
        let now = Time::now();
        let live: Vec<PeerId> = {
            let watch = inner.repair.watch();
            inner
                .monitor
                .last_received(PING)
                .into_iter()
                .map(|(peer, _)| peer)
                .filter(|peer| watch.lives(peer))
                .collect()
        };
        let is_silent = |peer: &PeerId| {
            let metrics = inner.allocate_by.iter().filter_map(|name| inner.monitor.latest_of(name, peer));
            metrics.into_iter().any(|metric| metric.is_discarded_at(now))
        };
        let looked_at = live.into_iter().map(|peer| async move {
            let works = !is_silent(&peer) || self.has_working_daemon(peer).await;
            (peer, works)
        });
        for (peer, works) in join_all(looked_at).await {
            let is_news = inner.repair.watch().note_daemon(&peer, works, inner.repair.now());
            match works {
                true if is_news => info!(target: "cluster", "the IPFS daemon of {peer} works again"),
                false if is_news => warn!(target: "cluster", "the IPFS daemon of {peer} does not answer"),
                _ => {}
            }
        }
    }

    async fn has_working_daemon(&self, peer: PeerId) -> bool {
        if peer == self.inner.peer {
            return self.inner.ipfs.repo_stat().await.is_ok();
        }
        match self.ask(peer, Call::RepoStat, NOTHING, Some(ANSWER_LIMIT)).await {
            Ok(_) => true,
            // any other failure does not mean that the daemon is down
            Err(cause) => !matches!(cause, rpc::Error::Method(_) | rpc::Error::Deadline(_)),
        }
    }
}

/// The log line about members that are away in too great a number.
fn log_vanished(vanished: &Vanished) {
    let peers: Vec<String> = vanished.peers.iter().map(ToString::to_string).collect();
    error!(
        target: "cluster",
        "{} of {} members vanished at once: no pin is repaired until some come back. Those that are gone for good are \
         forgotten with `ipfs-cluster-ctl peers rm <peer>`: {}",
        vanished.peers.len(),
        vanished.n_members,
        peers.join(" ")
    );
}
