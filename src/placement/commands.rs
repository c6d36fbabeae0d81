//! The interface of placement: it starts the parts, and carries out the commands of operators and other members.

use std::sync::Arc;
use std::time::Duration;

use cluster_compat::api::{Error, Items, Result};
use cluster_compat::config;
use cluster_compat::go::time::Time;
use cluster_compat::types::{
    Cid, Drain, Maintenance, MoveProgress, PeerId, Pin, PinMove, PinType, TrackerStatus, parse_peer_id,
};
use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::{info, warn};

use super::context::{Context, counts_untrusted};
use super::controller::{Controller, Lane};
use super::directives::Directives;
use super::drains::Drains;
use super::failed;
use super::membership::{EventSink, Membership};
use super::moves::Moves;
use super::plan::{Health, Replication, Situation, Step};
use super::probe::{HandoverCheck, Probe};
use super::rebalance::Rebalance;
use super::reports::{Report, Reports};
use super::scanner::Scanner;
use super::view::ClusterView;
use crate::consensus::Consensus;
use crate::monitor::Monitor;
use crate::rpc::{self, Call};
use crate::store::Db;
use crate::store::orders::Move;
use crate::task::Tasks;
use crate::tracker::Tracker;
use crate::wire::directives::{Directive, DirectiveKind, Exchange};
use crate::wire::moves::{DrainOrder, MovesRequest};
use crate::{ipfs, wire};

/// Ticks in one ping interval, and the longest pause between two.
const TICKS_PER_PING: u32 = 4;
const MAX_TICK: Duration = Duration::from_secs(5);

/// How long a member may take to respond to a command.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(15);

/// How long the removal of a member waits for its pins to move.
const EVACUATION_TIMEOUT: Duration = Duration::from_secs(10);

/// Unfinished moves that each member lists.
const MAX_LISTED_MOVES: usize = 100;

/// What placement is built from.
pub struct PlacementArgs {
    /// The `cluster` section.
    pub config: config::Cluster,
    /// `allocator.balanced.allocate_by`.
    pub allocate_by: Vec<String>,
    /// This peer.
    pub peer: PeerId,
    /// Its database.
    pub db: Db,
    /// The agreed pinset.
    pub consensus: Arc<dyn Consensus>,
    /// The metrics of all peers.
    pub monitor: Monitor,
    /// Calls to other peers.
    pub rpc: rpc::Client,
    /// This peer's daemon.
    pub ipfs: ipfs::Client,
    /// This peer's pins.
    pub tracker: Tracker,
    /// Receives the events about members.
    pub events: EventSink,
    /// The owner of the tasks.
    pub tasks: Tasks,
}

/// A handle on placement. Clones share it.
#[derive(Clone)]
pub struct Placement {
    context: Arc<Context>,
    controller: Arc<Controller>,
    scanner: Arc<Scanner>,
    drains: Arc<Drains>,
    tasks: Tasks,
}

impl Placement {
    /// Reads the state from disk and starts to watch the members. Performs blocking I/O.
    pub fn new(args: PlacementArgs) -> Self {
        let PlacementArgs {
            config,
            allocate_by,
            peer,
            db,
            consensus,
            monitor,
            rpc,
            ipfs,
            tracker,
            events,
            tasks,
        } = args;
        let membership =
            Membership::new(&config, peer, db.clone(), Arc::clone(&consensus), monitor.clone(), events);
        let membership = Arc::new(membership);
        let probe = Arc::new(Probe::new(rpc.clone(), Arc::clone(&membership)));
        tracker.confirm_replicas_with(Arc::new(HandoverCheck {
            probe: Arc::clone(&probe),
            consensus: Arc::clone(&consensus),
            counts_untrusted: counts_untrusted(&config),
        }));
        let context = Arc::new(Context {
            directives: Directives::load(db.clone(), peer),
            reports: Reports::new(peer, config.monitor_ping_interval.to_std(), monitor.clone()),
            moves: Moves::load(db),
            leaving: Mutex::default(),
            last_view: Mutex::default(),
            config,
            allocate_by,
            peer,
            consensus,
            monitor,
            rpc,
            ipfs,
            tracker,
            membership,
            probe,
        });
        let controller = Controller::start(Arc::clone(&context), tasks.clone());
        let scanner = Arc::new(Scanner::new(Arc::clone(&context), Arc::clone(&controller)));
        let drains = Arc::new(Drains::new(Arc::clone(&context), Arc::clone(&controller), tasks.clone()));
        let placement = Self { context, controller, scanner, drains, tasks };
        placement.every("membership", placement.tick(), |placement| async move {
            placement.context.membership.refresh().await;
            placement.context.reports.read(&*placement.context.consensus);
        });
        placement
    }

    /// Starts the policies. It is called when the peer has become ready.
    pub fn start(&self) {
        let (tick, ping_every) = (self.tick(), self.context.config.monitor_ping_interval.to_std());
        self.every("placement reports", tick, |placement| async move {
            placement.drains.sync();
            placement.publish_report();
        });
        self.every(
            "directives",
            ping_every / 2,
            |placement| async move { placement.repair_directives().await },
        );
        self.every(
            "daemon checks",
            ping_every,
            |placement| async move { placement.context.poll_daemons().await },
        );
        let placement = self.clone();
        self.tasks.spawn_until_stopped("placement policies", async move {
            let scanner = &placement.scanner;
            tokio::join!(
                scanner.run_scans(tick),
                scanner.run_checks(),
                scanner.run_moves(),
                placement.follow_directives()
            );
        });
    }

    fn tick(&self) -> Duration {
        (self.context.config.monitor_ping_interval.to_std() / TICKS_PER_PING).min(MAX_TICK)
    }

    fn every<F: Future<Output = ()> + Send + 'static>(
        &self,
        name: &str,
        every: Duration,
        job: fn(Self) -> F,
    ) {
        let placement = self.clone();
        self.tasks.every(name, every, true, move || job(placement.clone()));
    }

    async fn follow_directives(&self) {
        let mut changes = self.directive_changes();
        while changes.changed().await.is_ok() {
            self.context.fresh_view();
            self.drains.sync();
            self.drains.wake(None);
            self.scanner.request_scan();
            self.publish_report();
        }
    }

    /// Anti-entropy: exchanges directives with the members whose digest differs.
    async fn repair_directives(&self) {
        let digest = self.context.directives.digest();
        let differing = self
            .context
            .reports
            .senders(|report| report.digest.as_ref().is_some_and(|other| *other != digest));
        self.exchange_directives(differing).await;
    }

    /// Returns those of the peers that have responded and can move pins.
    async fn exchange_directives(&self, mut peers: Vec<PeerId>) -> Vec<PeerId> {
        let Context { directives, rpc, consensus, peer: own, .. } = &*self.context;
        peers.retain(|peer| peer != own);
        let exchanges = peers.into_iter().map(|peer| async move {
            directives.exchange(rpc, peer, consensus.is_trusted(&peer)).await.then_some(peer)
        });
        join_all(exchanges).await.into_iter().flatten().collect()
    }

    fn publish_report(&self) {
        let context = &self.context;
        let mut drains = self.drains.list();
        drains.retain(|drain| drain.moved_by == context.peer);
        let report = Report {
            drains,
            moves: context.moves.counts().left + context.leaving.lock().len() as u64,
            digest: Some(context.directives.digest()),
            can_write: !context.config.follower_mode,
            retains: context.tracker.retains_any(),
        };
        let has_directives = context.directives.all().iter().any(|directive| directive.is_active);
        context.reports.publish((has_directives || report.moves > 0 || report.retains).then_some(report));
    }

    /// The members.
    pub fn membership(&self) -> &Membership {
        &self.context.membership
    }

    /// What is known about all peers.
    pub fn view(&self) -> Arc<ClusterView> {
        self.context.view()
    }

    /// Signals when a peer is drained or undrained, or its maintenance begins or ends.
    pub fn directive_changes(&self) -> watch::Receiver<()> {
        self.context.directives.subscribe()
    }

    /// Whether a peer is drained.
    pub fn is_drained(&self, peer: &PeerId) -> bool {
        self.context.directives.get(peer, DirectiveKind::Drain).is_some()
            || self.context.reports.foreign_drains().iter().any(|drain| drain.id == *peer)
    }

    /// Whether new pins may be allocated to a peer.
    pub fn may_hold(&self, peer: &PeerId) -> bool {
        self.context.is_eligible(peer) && !self.is_drained(peer)
    }

    /// Whether another member reports that it retains replicas.
    pub fn retains_replicas(&self, peer: &PeerId) -> bool {
        self.context.reports.senders(|report| report.retains).contains(peer)
    }

    /// What each of some peers has of a pin right now.
    pub async fn health_of(&self, cid: &Cid, peers: &[PeerId]) -> Vec<Health> {
        let statuses = self.context.statuses(cid, peers).await.into_iter();
        let health = |status: Option<TrackerStatus>| match status {
            Some(TrackerStatus::PINNED) => Health::Pinned,
            Some(TrackerStatus::PIN_QUEUED | TrackerStatus::PINNING) => Health::Fetching,
            Some(TrackerStatus::PIN_ERROR) => Health::Failed,
            _ => Health::Unknown,
        };
        statuses.map(|status| health(status.ok().map(|short| short.status))).collect()
    }

    /// A pin was written, by any member. `None` stands for many pins.
    pub fn on_pinned(&self, pin: Option<&Pin>) {
        self.drains.wake(pin);
        pin.inspect(|pin| self.scanner.on_pinned(pin));
    }

    /// A user has written a pin through this peer. If it keeps replicas until others have the content, they are removed
    /// when that is so.
    pub fn finish_handover(&self, pin: &Pin) {
        if Replication::of(pin).is_some_and(|replication| replication.peers.len() > replication.max) {
            self.controller.try_submit(pin.cid, Lane::User);
        }
    }

    /// A peer by its id, or the one member of a name.
    pub async fn member_named(&self, text: &str) -> Result<PeerId> {
        if let Ok(peer) = parse_peer_id(text) {
            return Ok(peer);
        }
        let mut members = self.context.consensus.peers().await.map_err(failed)?;
        members.extend(self.membership().members());
        members.sort_unstable();
        members.dedup();
        members.retain(|peer| self.membership().name_of(peer) == text);
        match members[..] {
            [peer] => Ok(peer),
            [] => Err(Error::bad_request(format!("no member has the name or id {text}"))),
            _ => {
                let ids: Vec<String> = members.iter().map(PeerId::to_string).collect();
                let text =
                    format!("{} members have the name {text}, give an id: {}", ids.len(), ids.join(", "));
                Err(Error::bad_request(text))
            }
        }
    }

    /// As [`Placement::member_named`], but an id must be that of a known peer.
    pub async fn known_member(&self, text: &str) -> Result<PeerId> {
        self.membership().refresh().await;
        let peer = self.member_named(text).await?;
        match self.context.fresh_view().peers.contains_key(&peer) {
            true => Ok(peer),
            false => Err(Error::bad_request(format!("no member has the name or id {text}"))),
        }
    }

    /// Exchanges directives with every peer that pings. Returns those that can move pins.
    async fn sync_directives(&self) -> Vec<PeerId> {
        self.membership().refresh().await;
        let mut peers: Vec<PeerId> = self.context.fresh_view().peers.keys().copied().collect();
        peers.retain(|peer| self.membership().detector().lives(peer));
        self.exchange_directives(peers).await
    }

    /// A directive of this peer that is newer than all it knows.
    fn directive(&self, peer: PeerId, kind: DirectiveKind, is_active: bool) -> Directive {
        let (own, version) = (self.context.peer, self.context.directives.next_version());
        Directive {
            peer,
            kind,
            version,
            is_active,
            successor: None,
            author: own,
            mover: own,
            since: Time::now().unix_nanos(),
        }
    }

    /// Stores a directive and sends it to the members that are online.
    async fn issue(&self, directive: Directive) -> Result<()> {
        self.context.directives.merge(vec![directive]).await.map_err(failed)?;
        self.sync_directives().await;
        Ok(())
    }

    /// Drains a peer. It moves its pins itself if it can; otherwise this peer does.
    pub async fn drain(&self, peer: &str, to: Option<&str>) -> Result<Drain> {
        let movers = self.sync_directives().await;
        let peer = self.member_named(peer).await?;
        let successor = match to {
            Some(to) => Some(self.member_named(to).await?),
            None => None,
        };
        self.check_drain(peer, successor)?;
        let left = Some(self.drains.count(peer).await.map_err(failed)?);
        let everywhere = self.drains.count_everywhere().await.map_err(failed)?;
        let mut directive = Directive { successor, ..self.directive(peer, DirectiveKind::Drain, true) };
        if movers.contains(&peer) {
            directive.mover = peer;
        }
        if let Some(known) = self.context.directives.get(&peer, DirectiveKind::Drain) {
            directive.since = known.since;
        }
        self.issue(directive.clone()).await?;
        let reason = match directive.mover != peer && self.membership().is_online(&peer) {
            true => "it cannot drain itself: Go peers may give it new pins, which then move too".to_owned(),
            false => String::new(),
        };
        Ok(Drain { left, stuck: 0, everywhere, reason, ..self.drains.describe(&directive) })
    }

    /// Refuses a drain that cannot succeed.
    fn check_drain(&self, peer: PeerId, successor: Option<PeerId>) -> Result<()> {
        let view = self.context.fresh_view();
        if let Some(to) = successor {
            let reason = match view.peer(&to) {
                _ if to == peer => Some("it is the one that is replaced"),
                target if target.is_leaving => Some("it is drained itself"),
                target if target.in_maintenance => Some("it is in maintenance"),
                target if !target.is_online() => Some("it is away, or its IPFS daemon does not answer"),
                _ => None,
            };
            if let Some(reason) = reason {
                return Err(Error::bad_request(format!("{to} cannot take the pins of {peer}: {reason}")));
            }
        }
        if let Some(other) = self.drains.list().iter().find(|drain| drain.to == Some(peer)) {
            let text = format!("{peer} takes the pins of {}, which has to be undrained first", other.id);
            return Err(Error::bad_request(text));
        }
        if !view.peers.iter().any(|(id, other)| *id != peer && other.is_online() && !other.is_leaving) {
            return Err(Error::bad_request(format!("no member is left that could take the pins of {peer}")));
        }
        Ok(())
    }

    /// Ends a drain. Members that are offline learn of it when they are back.
    pub async fn undrain(&self, peer: &str) -> Result<()> {
        self.sync_directives().await;
        let peer = self.member_named(peer).await?;
        // A member that is offline may know of a drain that the others have missed.
        if !self.is_drained(&peer) && self.membership().missing_peers().is_empty() {
            return Err(Error { message: format!("{peer} is not drained"), ..Error::not_found() });
        }
        for drain in self.context.reports.foreign_drains().into_iter().filter(|drain| drain.id == peer) {
            let order = wire::moves::encode_order(&DrainOrder { peer, to: None, is_end: true, since: 0 });
            let ended =
                self.context.rpc.call(drain.moved_by, Call::Drain, order, Some(COMMAND_TIMEOUT)).await;
            ended.map_err(|cause| {
                failed(format!("{} does not end the drain of {peer}: {cause}", drain.moved_by))
            })?;
        }
        self.issue(self.directive(peer, DirectiveKind::Drain, false)).await
    }

    /// All drains.
    pub fn drains(&self) -> Vec<Drain> {
        self.drains.list()
    }

    /// Carries out the drain command of a member that runs a build without directives.
    pub async fn on_drain_order(&self, order: DrainOrder) -> Result<()> {
        if order.is_end && !self.is_drained(&order.peer) {
            return Err(failed(format!("{} is not drained", order.peer)));
        }
        let directive = self.directive(order.peer, DirectiveKind::Drain, !order.is_end);
        self.context
            .directives
            .merge(vec![Directive { successor: order.to, ..directive }])
            .await
            .map_err(failed)
    }

    /// Merges the directives of another member, and responds with this peer's.
    pub async fn on_directives(&self, theirs: Exchange) -> Result<Exchange> {
        let Context { directives, config, .. } = &*self.context;
        directives.merge(theirs.directives).await.map_err(failed)?;
        Ok(Exchange { directives: directives.all(), can_write: !config.follower_mode })
    }

    /// Begins or ends the maintenance of a peer.
    pub async fn set_maintenance(&self, peer: &str, is_on: bool) -> Result<Maintenance> {
        self.sync_directives().await;
        let peer = self.known_member(peer).await?;
        let known = self.context.directives.get(&peer, DirectiveKind::Maintenance).filter(|_| is_on);
        let mut directive = self.directive(peer, DirectiveKind::Maintenance, is_on);
        directive.since = known.map_or(directive.since, |known| known.since);
        self.issue(directive.clone()).await?;
        info!(target: "cluster", "the maintenance of {peer} {}", if is_on { "begins" } else { "ends" });
        Ok(self.describe_maintenance(&directive))
    }

    /// The peers that are in maintenance.
    pub fn maintenance(&self) -> Vec<Maintenance> {
        let directives = self.context.directives.active(DirectiveKind::Maintenance);
        directives.iter().map(|directive| self.describe_maintenance(directive)).collect()
    }

    fn describe_maintenance(&self, directive: &Directive) -> Maintenance {
        Maintenance {
            id: directive.peer,
            peername: self.membership().name_of(&directive.peer),
            on: directive.is_active,
            since: Time::from_unix_nanos(directive.since),
        }
    }

    /// Moves the pins of a member that is about to be removed, for [`EVACUATION_TIMEOUT`] at most.
    pub async fn evacuate(&self, peer: PeerId) {
        let _leaving = Leaving::begin(&self.context, peer);
        let moved = self.drains.move_all(peer).try_for_each(|_| std::future::ready(Ok(())));
        match tokio::time::timeout(EVACUATION_TIMEOUT, moved).await {
            Ok(Ok(())) => {}
            Ok(Err(cause)) => warn!(target: "cluster", "moving the pins of {peer}: {cause}"),
            Err(_) => {
                warn!(target: "cluster", "not all pins have moved out of {peer} within {EVACUATION_TIMEOUT:?}")
            }
        }
    }

    /// Forgets a member that has left for good, and revokes its directives.
    pub async fn forget(&self, peer: PeerId) {
        self.membership().forget(&peer).await;
        for kind in [DirectiveKind::Drain, DirectiveKind::Maintenance] {
            if self.context.directives.get(&peer, kind).is_some()
                && let Err(cause) = self.issue(self.directive(peer, kind, false)).await
            {
                warn!(target: "cluster", "forgetting that {peer} was drained or in maintenance: {}", cause.message);
            }
        }
        self.scanner.request_scan();
    }

    /// Moves one replica of a pin to another peer.
    pub async fn move_pin(&self, pin: Pin, to: &str, from: Option<&str>) -> Result<PinMove> {
        self.membership().refresh().await;
        let (cid, to) = (pin.cid, self.member_named(to).await?);
        let refused = |reason: String| Err(Error::bad_request(format!("{cid} cannot move: {reason}")));
        let name = |peer: &PeerId| {
            Some(self.membership().name_of(peer))
                .filter(|name| !name.is_empty())
                .unwrap_or_else(|| peer.to_string())
        };
        if pin.pin_type == PinType::Meta {
            return refused("it is sharded, and each of its shards is a pin of its own".into());
        }
        let Some(Replication { peers, .. }) = Replication::of(&pin) else {
            return refused("it is on every peer (replication factor -1)".into());
        };
        let from = match (from, peers) {
            (Some(from), _) => self.member_named(from).await?,
            (None, [only]) => *only,
            (None, _) => {
                let names: Vec<String> = peers.iter().map(name).collect();
                return refused(format!("it is on {}: say whose copy moves (from)", names.join(", ")));
            }
        };
        let n_peers = u32::try_from(peers.len()).unwrap_or(u32::MAX);
        let order = match self.context.moves.of(&cid).map_err(failed)? {
            // Moving it back takes the place of the unfinished move.
            Some(known) if (known.from, known.to) == (to, from) => Move { from, to, ..known },
            _ if !peers.contains(&from) => return refused(format!("it is not on {}", name(&from))),
            Some(known) if (known.from, known.to) != (from, to) => {
                return refused(format!("it moves from {} to {}", name(&known.from), name(&known.to)));
            }
            _ if peers.contains(&to) => return refused(format!("it is on {} already", name(&to))),
            _ => Move { cid, from, to, n_peers, max: Some(pin.options.replication_factor_max) },
        };
        let view = self.context.fresh_view();
        let situation = Situation {
            pin: &pin,
            view: &view,
            health: &|_| Health::Fetching,
            failed_targets: &[],
            repairs: false,
        };
        if let Step::Blocked(obstacle) = { situation }.plan_move(&order) {
            return refused(obstacle.to_string());
        }
        self.context.moves.begin();
        self.context.moves.add(vec![order]).await.map_err(failed)?;
        self.publish_report();
        self.controller.try_submit(cid, Lane::User);
        Ok(PinMove { cid, name: pin.options.name, from, to, bytes: None })
    }

    /// The moves that spread replicas and make the peers equally full. They start as they are listed, unless it is a dry run.
    pub fn rebalance(&self, is_dry_run: bool, max_bytes: Option<u64>) -> Items<PinMove> {
        let context = Arc::clone(&self.context);
        let begun = async move {
            context.membership.refresh().await;
            context.reports.read(&*context.consensus);
            let n_moves = context.moves.counts().left.saturating_add(context.reports.n_moves());
            if n_moves > 0 && !is_dry_run {
                return Err(Error::internal(format!(
                    "{n_moves} pins are still moving: wait until they have"
                )));
            }
            Ok(Rebalance::run(context, is_dry_run, max_bytes))
        };
        stream::once(begun).try_flatten().boxed()
    }

    /// Lists or cancels the moves of all members that are online. Members that have had no moves are left out.
    pub async fn moves(&self, request: MovesRequest) -> Result<Vec<MoveProgress>> {
        let context = &self.context;
        let requests = self.membership().live_members().into_iter().map(|peer| async move {
            if peer == context.peer {
                return self.own_moves(request).await.map(Some);
            }
            let argument = wire::moves::encode_request(&request);
            match context.rpc.call(peer, Call::Moves, argument, Some(COMMAND_TIMEOUT)).await {
                Ok(reply) => wire::moves::decode_progress(&reply, peer).map(Some).map_err(failed),
                Err(cause) if context.reports.senders(|report| report.moves > 0).contains(&peer) => {
                    Err(failed(format!("{peer} is moving pins and does not respond: {cause}")))
                }
                // Go peers have no moves.
                Err(_) => Ok(None),
            }
        });
        let mut members: Vec<MoveProgress> =
            join_all(requests).await.into_iter().filter_map(Result::transpose).collect::<Result<_>>()?;
        members.retain(|member| [member.left, member.done, member.failed, member.cancelled] != [0; 4]);
        Ok(members)
    }

    /// Lists or cancels this peer's moves. After a cancellation, only the moves that it has cancelled are counted as such.
    pub async fn own_moves(&self, request: MovesRequest) -> Result<MoveProgress> {
        let Context { moves, consensus, peer, .. } = &*self.context;
        let mut n_cancelled = None;
        if request.cancels {
            n_cancelled = Some(moves.cancel(request.cid).await.map_err(failed)?);
            self.publish_report();
        }
        let listed = moves.page(None, MAX_LISTED_MOVES).map_err(failed)?.into_iter().map(
            |Move { cid, from, to, .. }| {
                let name = consensus
                    .pinset()
                    .get(&cid)
                    .ok()
                    .flatten()
                    .map(|pin| pin.options.name)
                    .unwrap_or_default();
                PinMove { cid, name, from, to, bytes: None }
            },
        );
        let counts = moves.counts();
        Ok(MoveProgress {
            peer: *peer,
            peername: self.membership().name_of(peer),
            left: counts.left,
            done: counts.done,
            failed: counts.failed,
            cancelled: n_cancelled.unwrap_or(counts.cancelled),
            reason: counts.reason,
            moves: listed.collect(),
        })
    }
}

/// Marks a member as leaving until it is dropped.
struct Leaving<'a>(&'a Context, PeerId);

impl<'a> Leaving<'a> {
    fn begin(context: &'a Context, peer: PeerId) -> Self {
        context.leaving.lock().insert(peer);
        context.fresh_view();
        Self(context, peer)
    }
}

impl Drop for Leaving<'_> {
    fn drop(&mut self) {
        self.0.leaving.lock().remove(&self.1);
    }
}
