//! The facade of placement: starts its components and is the interface for the rest of the peer.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::task::Tasks;
use cluster_api::Items;
use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{
    Cid, GlobalPinInfo, PeerId, Pin, PinAtRisk, PinInfoShort, Purpose, ReplicaCount, TrackerStatus,
};
use custody::{Intent, Possession};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use members::{Membership, PinsetSync, PinsetUse};
use net::monitor::Monitor;
use net::{SharedNetwork, rpc};
use parking_lot::Mutex;
use state::consensus::Consensus;
use store::Kv;
use tokio::sync::{Notify, watch};
use tracker::Tracker;

use super::batches::Batches;
use super::conditions::Conditions;
use super::context::Context;
use super::controller::{Controller, Lane};
use super::coverage::Goal;
use super::directives::Directives;
use super::drains::Drains;
use super::exchange::Introductions;
use super::failback::Failback;
use super::handover::{self, HandoverCheck};
use super::holders::Holders;
use super::inquiry::{Explanation, Inquiry};
use super::move_commands::MoveCommands;
use super::moves::Moves;
use super::peer_commands::PeerCommands;
use super::plan::Replication;
use super::privacy::{GetPrivacy, MemberPrivacy};
use super::probe::Probe;
use super::remote_checks::{RemoteChecks, review_findings, suspects};
use super::repo_stats::RepoStats;
use super::reports::{Report, Reports};
use super::scanner::Scanner;
use super::statements::{Acceptance, Statements};
use super::view::ClusterView;
use super::{coverage, exchange};

/// Number of ticks of the periodic placement jobs per ping interval. `MAX_TICK` caps the time
/// between two ticks.
const TICKS_PER_PING: u32 = 4;
const MAX_TICK: Duration = Duration::from_secs(5);

/// Shortest pause between two announcements of this peer's progress, each of which makes other
/// members write to their disks.
const MIN_PROGRESS_PAUSE: Duration = Duration::from_millis(500);

/// How long an upload to a new peer waits for its first contact with a member.
const MEETING_TIMEOUT: Duration = Duration::from_secs(10);

/// Dependencies of [`Placement`].
pub struct PlacementArgs {
    /// The `cluster` section of the configuration.
    pub config: config::Cluster,
    /// The metric names in `allocator.balanced.allocate_by`.
    pub allocate_by: Vec<String>,
    /// Id of this peer.
    pub peer: PeerId,
    /// The database that stores drain and maintenance records, replica moves and known members.
    pub db: Arc<dyn Kv>,
    /// The consensus component, through which the pinset is read and written.
    pub consensus: Arc<dyn Consensus>,
    /// The monitor, which has the metrics of all peers.
    pub monitor: Monitor,
    /// The connections to other peers.
    pub network: SharedNetwork,
    /// Client for RPC calls to other peers.
    pub rpc: rpc::Client,
    /// Takes the handlers of the calls that placement serves.
    pub calls: rpc::Registry,
    /// Tells whether this peer knows the pinset.
    pub sync: Arc<PinsetSync>,
    /// Client of this peer's IPFS daemon.
    pub ipfs: kubo::Client,
    /// The pin tracker, which knows the status of this peer's replicas.
    pub tracker: Tracker,
    /// The privacy of this peer's IPFS daemon, as far as its configuration tells.
    pub privacy: cluster_types::Privacy,
    /// The list of members.
    pub membership: Arc<Membership>,
    /// The task group in which the placement service's background tasks run.
    pub tasks: Tasks,
}

/// A handle to placement. Clones share the same state.
#[derive(Clone)]
pub struct Placement {
    context: Arc<Context>,
    controller: Arc<Controller>,
    scanner: Arc<Scanner>,
    drains: Arc<Drains>,
    peers: PeerCommands,
    moves: MoveCommands,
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
            network,
            rpc,
            calls,
            sync,
            ipfs,
            tracker,
            privacy,
            membership,
            tasks,
        } = args;

        let probe = Probe::new(rpc.clone(), Arc::clone(&membership), consensus.pinset());

        let context = Arc::new_cyclic(|context| Context {
            batches: Batches::new(context.clone()),
            remote_checks: RemoteChecks::new(
                ipfs.clone(),
                rpc.clone(),
                Arc::clone(&network),
                db.clone(),
                tasks.clone(),
            ),
            directives: Directives::load(db.clone(), peer),
            statements: Statements::load(db.clone(), peer),
            reports: Reports::new(peer, config.monitor_ping_interval.to_std(), monitor.clone()),
            introductions: Introductions::default(),
            moves: Moves::load(db.clone()),
            failback: Failback::new(),
            repo_stats: RepoStats::default(),
            leaving: Mutex::default(),
            replicates_mfs: AtomicBool::new(false),
            pruned_mfs_root: Mutex::default(),
            last_view: Mutex::default(),
            report_due: Notify::new(),
            privacy: MemberPrivacy::new(
                privacy,
                ipfs.clone(),
                Arc::clone(&consensus),
                monitor.clone(),
                Arc::clone(&network),
                Arc::clone(&membership),
                db,
            ),
            config,
            allocate_by,
            peer,
            consensus,
            monitor,
            network,
            rpc,
            sync,
            ipfs,
            tracker,
            membership,
            probe,
        });

        let handover = HandoverCheck(Arc::downgrade(&context));
        context.tracker.confirm_replicas_with(Arc::new(handover));

        let controller = Controller::start(Arc::clone(&context), tasks.clone());
        let scanner = Arc::new(Scanner::new(Arc::clone(&context), Arc::clone(&controller)));
        let drains = Arc::new(Drains::new(
            Arc::clone(&context),
            Arc::clone(&controller),
            tasks.clone(),
        ));
        let peers = PeerCommands {
            context: Arc::clone(&context),
            drains: Arc::clone(&drains),
            scanner: Arc::clone(&scanner),
        };
        let moves = MoveCommands {
            context: Arc::clone(&context),
            controller: Arc::clone(&controller),
        };

        peers.serve(&calls);
        moves.serve(&calls);
        super::queries::serve(&calls, &context);
        super::sizes::serve(&calls, &context);
        super::mfs_root::serve(&calls, &context);
        super::ipns_keys::serve(&calls, &context);
        calls.serve(&context, |context, GetPrivacy| async move {
            Ok(context.privacy.examine_own().await)
        });

        let placement = Self {
            context,
            controller,
            scanner,
            drains,
            peers,
            moves,
            tasks,
        };

        placement.every("membership", placement.tick(), |placement| async move {
            let context = &placement.context;
            context.membership.refresh().await;
            context.reports.read(&*context.consensus);
            context.failback.observe(context);
        });

        let ping_interval = placement.context.config.monitor_ping_interval.to_std();
        placement.every("privacy", ping_interval, |placement| async move {
            placement.privacy().examine_members().await;
        });
        placement
    }

    pub fn privacy(&self) -> &MemberPrivacy {
        &self.context.privacy
    }

    /// Fails if an upload through this peer could publish the content of a private cluster. A new
    /// peer first waits for a member, which tells it whether the cluster is private.
    pub async fn check_upload(&self) -> cluster_api::Result<()> {
        let sync = &self.context.sync;
        let is_new = !sync.is_synced() && !self.privacy().is_configured_private();
        if is_new && sync.check(PinsetUse::Upload).is_err() {
            // Whether Kubo is private is the operator's choice, as with Go.
            if self.context.ipfs.is_embedded() {
                let _ = tokio::time::timeout(MEETING_TIMEOUT, sync.synced()).await;
                sync.check(PinsetUse::Upload)?;
            } else {
                let rest = MEETING_TIMEOUT.saturating_sub(self.membership().uptime());
                let _ = tokio::time::timeout(rest, sync.synced()).await;
            }
        }

        self.privacy().check_own_daemon().await
    }

    /// Starts repair, drains and moves. Called once the peer is ready.
    pub fn start(&self) {
        let tick = self.tick();
        let ping_every = self.context.config.monitor_ping_interval.to_std();

        self.every("directives", ping_every / 2, |placement| async move {
            exchange::repair(&placement.context).await;
        });
        self.every("introductions", tick, |placement| async move {
            exchange::introduce(&placement.context).await;
        });
        self.every("daemon checks", ping_every, |placement| async move {
            placement.context.poll_daemons().await;
        });

        let placement = self.clone();
        self.tasks
            .spawn_until_stopped("placement policies", async move {
                let scanner = &placement.scanner;
                tokio::join!(
                    scanner.run_scans(tick),
                    scanner.run_checks(),
                    scanner.run_failures(tick),
                    scanner.run_moves(),
                    exchange::announce_progress(&placement.context, tick.max(MIN_PROGRESS_PAUSE)),
                    Box::pin(super::ipns_keys::announce(&placement.context)),
                    Box::pin(review_findings(&placement.context)),
                    placement.follow_directives(),
                    placement.run_reports(tick)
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
        self.tasks
            .every(name, every, true, move || job(placement.clone()));
    }

    async fn follow_directives(&self) {
        let mut changes = self.directive_changes();
        while changes.changed().await.is_ok() {
            self.context.fresh_view();
            self.drains.wake(None);
            self.scanner.request_scan();
            self.context.report_due.notify_one();
        }
    }

    async fn run_reports(&self, tick: Duration) {
        loop {
            self.drains.sync();
            self.publish_report();
            let _ = tokio::time::timeout(tick, self.context.report_due.notified()).await;
        }
    }

    fn publish_report(&self) {
        let context = &self.context;
        let mut drains = self.drains.allocations_left();
        drains.retain(|drain| drain.moved_by == context.peer);

        let report = Report {
            drains,
            moves: context.moves.counts().left + context.leaving.lock().len() as u64,
            digest: Some(context.directives.digest()),
            statements: Some(context.statements.digest()),
            can_write: !context.config.follower_mode,
            retained: context.tracker.n_retained(),
            retained_cid: context
                .tracker
                .any_retained()
                .as_ref()
                .map(ToString::to_string),
            shares: self.drains.shares(),
            repairing: self.scanner.is_repairing(),
            last_failure: self.scanner.failed_replicas.announcement(context),
        };

        let has_directives = context
            .directives
            .all()
            .iter()
            .any(|directive| directive.is_active);
        let has_work = report.moves > 0 || report.repairing || report.last_failure.is_some();
        let has_news = has_directives || has_work || report.retained > 0;
        context.reports.publish(has_news.then_some(report));
    }

    /// Returns the commands for drains, maintenance and the removal of peers.
    pub fn peers(&self) -> &PeerCommands {
        &self.peers
    }

    /// Returns the commands for moving and rebalancing replicas.
    pub fn moves(&self) -> &MoveCommands {
        &self.moves
    }

    /// Returns this peer's view of the membership.
    pub fn membership(&self) -> &Arc<Membership> {
        &self.context.membership
    }

    /// Returns a recent snapshot of the state of all peers.
    pub fn view(&self) -> Arc<ClusterView> {
        self.context.view()
    }

    /// Returns the current state of placement, for the health summary.
    pub fn conditions(&self) -> Conditions {
        Conditions::of(&self.context)
    }

    /// Returns a receiver that is notified when a peer is drained or undrained, or its maintenance
    /// begins or ends.
    pub fn directive_changes(&self) -> watch::Receiver<()> {
        self.context.directives.subscribe()
    }

    /// Returns whether new pins may be allocated to a peer.
    pub fn may_hold(&self, peer: &PeerId) -> bool {
        // The metrics of a dead peer stay valid for as long as its clock was ahead.
        let membership = self.membership();
        let is_dead = membership.is_missing(peer) && !membership.has_just_pinged(peer);
        !is_dead && self.context.is_eligible(peer) && !self.peers.is_drained(peer)
    }

    /// Returns whether a peer is drained or in maintenance, and so may stop at any moment.
    pub fn is_departing(&self, peer: &PeerId) -> bool {
        self.view().peer(peer).is_departing()
    }

    /// Returns whether a member still keeps replicas of pins that are allocated to other peers.
    pub fn retains_replicas(&self, peer: &PeerId) -> bool {
        self.context.n_retained_by(peer) > 0
    }

    /// Returns whether all `holders` can turn their recursive pins of a CID into direct ones.
    pub async fn depth_change(&self, pin: &Pin, holders: &[PeerId]) -> super::DepthChange {
        super::depth::ask(&self.context, pin.cid, holders).await
    }

    /// Asks `peers`, to which a pin is allocated, whether they have its content.
    pub async fn holders_among(&self, pin: &Pin, peers: &[PeerId]) -> Holders {
        Holders::ask(Arc::clone(&self.context), pin, peers).await
    }

    /// Returns whether the release rule is satisfied with the replicas of each of a few dozen
    /// unsharded pins at most. Without `n_replicas`, a pin needs its minimum. `verified` collects
    /// the pins of which a replica has been read, and those are not read again.
    pub fn replicas_suffice<'a>(
        &'a self,
        pins: &'a [Pin],
        intent: Intent,
        n_replicas: Option<usize>,
        verified: &'a mut HashSet<Cid>,
    ) -> BoxFuture<'a, bool> {
        Box::pin(super::replicas::suffice(
            &self.context,
            pins,
            intent,
            n_replicas,
            verified,
        ))
    }

    /// Has the replicas of a pin verified, which starts the repair of any that is damaged. Returns
    /// whether all have turned out to be damaged within about two seconds.
    pub fn are_all_damaged<'a>(&'a self, pin: &'a Pin) -> BoxFuture<'a, bool> {
        Box::pin(super::replicas::are_all_damaged(&self.context, pin))
    }

    /// Starts to read the replicas of a pin on Go peers, which cannot check them themselves.
    pub fn check_go_replicas<'a>(&'a self, pin: &'a Pin) -> BoxFuture<'a, ()> {
        Box::pin(suspects::start_reads(&self.context, pin))
    }

    /// Reads those replicas after an upload, and describes the first that may still be corrupt.
    pub fn find_kept_damage<'a>(&'a self, pin: &'a Pin) -> BoxFuture<'a, Option<String>> {
        Box::pin(suspects::find_kept_damage(&self.context, pin))
    }

    /// Must precede each request that may leave content on this peer. The members learn first that
    /// its clearance no longer holds.
    pub async fn accept_content(&self) -> Acceptance {
        let acceptance = self.context.statements.accept();
        exchange::withdraw_clearance(&self.context).await;
        acceptance
    }

    /// Records whether this peer's MFS may have files, so that the members know once it is silent.
    pub async fn set_has_mfs(&self, has_mfs: bool) {
        exchange::set_has_mfs(&self.context, has_mfs).await;
    }

    /// Returns the ID that all members give to an upper cluster: the lowest of their own.
    pub fn cluster_id(&self) -> Option<PeerId> {
        self.context.membership.listed().into_iter().min()
    }

    /// Says why a pin keeps a peer from being drained, or from releasing the replica that it
    /// retains. Returns `None` if it does not.
    pub async fn explain_wait(&self, pin: &Pin, peer: PeerId, is_retained: bool) -> Option<String> {
        let context = &self.context;
        let mut inquiry = if is_retained {
            let mut inquiry = Inquiry::begin(context, handover::question(pin, peer)).await;
            inquiry.set_possession(&peer, Possession::Pinned);
            inquiry
        } else {
            let drain = self
                .drains
                .list()
                .into_iter()
                .find(|drain| drain.id == peer);
            let drain = drain.filter(|drain| drain.left != Some(0))?;
            // The drain also knows why no peer can take the pin.
            if drain.stuck > 0 && Explanation::is_about(&drain.reason, &pin.cid) {
                return Some(drain.reason);
            }

            // Only a pin that is allocated to the peer is being verified anyway.
            let intent = if pin.is_remote(&peer) {
                Intent::Stop
            } else {
                Intent::Discard
            };
            let pins = vec![pin.clone()];
            coverage::begin(context, peer, Goal::Drain, intent, pins)
                .await
                .pop()?
        };

        inquiry.decide(context).await;
        Some(inquiry.explain(&context.membership)?.text)
    }

    /// Asks the allocated peers of a few dozen unsharded pins at most, and counts the replicas of
    /// each.
    pub fn count_replicas<'a>(
        &'a self,
        pins: &'a [Pin],
        purpose: Purpose,
    ) -> BoxFuture<'a, Vec<ReplicaCount>> {
        Box::pin(super::replicas::count(&self.context, pins, purpose))
    }

    /// Asks each of `peers` about its replica of a CID. Concurrent questions share their requests.
    pub fn evidence_of<'a>(
        &'a self,
        cid: Cid,
        peers: &'a [PeerId],
    ) -> BoxFuture<'a, Vec<(PeerId, wire::replicas::Evidence)>> {
        Box::pin(self.context.batches.replicas(cid, peers))
    }

    /// Returns the pins whose replicas on a Go peer were found corrupt here.
    pub fn damaged_on(&self, peer: PeerId) -> Vec<Cid> {
        self.context.remote_checks.findings.damaged_on(peer)
    }

    /// Returns whether a pin has such a replica.
    pub fn has_known_damage(&self, pin: &Pin) -> bool {
        let findings = &self.context.remote_checks.findings;
        let mut members = self.context.membership.listed().into_iter();
        members.any(|peer| findings.damage_of(peer, pin.cid).is_some())
    }

    /// Returns the true status of such a replica, if its peer reports it as pinned.
    pub fn corrected_status(
        &self,
        peer: PeerId,
        cid: Cid,
        reported: &PinInfoShort,
    ) -> Option<PinInfoShort> {
        if reported.status != TrackerStatus::PINNED {
            return None;
        }

        let error = self.context.remote_checks.findings.damage_of(peer, cid)?;
        Some(PinInfoShort {
            status: TrackerStatus::PIN_ERROR,
            error,
            ..reported.clone()
        })
    }

    /// Counts the replicas of an unsharded pin from the statuses of all members.
    pub fn count_listed(&self, pin: &Pin, info: &GlobalPinInfo) -> ReplicaCount {
        super::replicas::count_listed(&self.context, pin, info)
    }

    /// Returns the time on the slowest clock among the members. Only a pin that has expired by then
    /// may be neglected.
    pub fn slowest_clock(&self) -> Time {
        self.context.slowest_clock()
    }

    /// Returns whether a pin is allocated to a member that is not known to be a Rust peer.
    pub fn may_be_on_go_peer(&self, pin: &Pin) -> bool {
        let context = &self.context;
        let mut holders = context.membership.members();
        holders.retain(|peer| *peer != context.peer && !pin.is_remote(peer));

        holders
            .iter()
            .any(|peer| !context.network.speaks(peer, wire::tokens::PROTOCOL))
    }

    /// Returns the long-gone members that the cluster cannot do without, because the others are no
    /// majority, or have only one daemon.
    pub fn missed_members(&self) -> Vec<PeerId> {
        let membership = &self.context.membership;
        let is_drained = |peer: &PeerId| self.peers().is_drained(peer);
        let mut long_gone = membership.long_gone_members();
        if long_gone.is_empty() {
            return long_gone;
        }

        let mut present = membership.listed();
        present.retain(|peer| !membership.is_long_gone(peer));
        if self.view().n_daemons(&present) > 1 && !membership.lacks_majority(is_drained) {
            return Vec::new();
        }

        long_gone.retain(|peer| !is_drained(peer));
        long_gone
    }

    /// Waits until the pinset covers what has been written so far to the members' MFS. Returns
    /// the members whose MFS could not be read.
    pub fn wait_for_mfs_pins(&self) -> BoxFuture<'_, cluster_api::Result<Vec<PeerId>>> {
        Box::pin(super::mfs_root::wait_until_all_pinned(&self.context))
    }

    /// Records that this peer keeps the root of its daemon's MFS pinned, so that it is needed until
    /// others have that root.
    pub fn protect_mfs(&self) {
        self.context.replicates_mfs.store(true, Ordering::Relaxed);
    }

    /// Records an MFS root that no peer can complete, and the root without its unavailable entries.
    pub fn set_pruned_mfs_root(&self, roots: Option<(Cid, Cid)>) {
        *self.context.pruned_mfs_root.lock() = roots;
    }

    /// Lists the pins that would have fewer replicas than their minimum if `peer` stopped.
    pub fn pins_at_risk(&self, peer: PeerId) -> Items<PinAtRisk> {
        coverage::pins_at_risk(Arc::clone(&self.context), peer)
    }

    /// Returns whether a peer or its IPFS daemon is known to be offline. One that has only just
    /// stopped is noticed too.
    pub async fn is_down(&self, peer: PeerId) -> bool {
        !self.context.membership.is_online(&peer)
            || matches!(
                self.context.repo_stat(peer).await,
                Err(rpc::Error::Method(_) | rpc::Error::Dial(_) | rpc::Error::Unknown)
            )
    }

    /// Lists the pins of which `peer` may have the last copy. No replica is read.
    pub fn last_replicas(&self, peer: PeerId) -> Items<PinAtRisk> {
        coverage::last_replicas(Arc::clone(&self.context), peer)
    }

    /// Like [`Self::last_replicas`], followed by the pins of which no other replica can be read. A
    /// finished drain has read them already.
    pub fn last_whole_replicas(&self, peer: PeerId) -> Items<PinAtRisk> {
        let drains = self.drains.list();
        if drains
            .iter()
            .any(|drain| drain.id == peer && drain.left == Some(0))
        {
            return self.last_replicas(peer);
        }

        let unreadable = coverage::unreadable_elsewhere(Arc::clone(&self.context), peer);
        self.last_replicas(peer).chain(unreadable).boxed()
    }

    /// Notifies placement that any member has written a pin. `None` means that many pins may have
    /// changed.
    pub fn on_pinned(&self, pin: Option<&Pin>) {
        self.drains.wake(pin);
        if let Some(pin) = pin {
            self.scanner.on_pinned(pin);
        }
    }

    /// Called after a user has written a pin through this peer. If the allocations still include
    /// previous holders, the controller removes them once the new peers have the content.
    pub fn finish_handover(&self, pin: &Pin) {
        if Replication::of(pin).is_some_and(|replication| replication.peers.len() > replication.max)
        {
            self.controller.try_submit(pin.cid, Lane::User);
        }
    }
}
