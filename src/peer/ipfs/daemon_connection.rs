//! Keeps the local IPFS daemon connected to the daemon of one member, and decides when that daemon
//! counts as unreachable.
//!
//! It does once all tests have failed for [`GRACE_PERIOD`] while the member said that its daemon
//! runs. One successful test ends that. A test that cannot be made changes nothing. The
//! tests are pings; `download_watch` notices a connection that passes them but no blocks.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{Multiaddr, PeerId};
use kubo::{ConnectionFault, ConnectionState, Route};
use net::SharedNetwork;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::handles::Handles;
use crate::membership::members::MemberClient;

/// What the operator can do about daemons that do not reach each other.
pub(crate) const REMEDY: &str = "Open the IPFS port (4001 by default) between the machines, and \
    check that no daemon has another swarm.key or filters the others' addresses.";

/// How long tests must fail before a daemon counts as unreachable. If only the other daemon can
/// dial, its peer restores a lost connection within this time.
const GRACE_PERIOD: Duration = Duration::from_secs(25);

/// A connection that stays open this long without responding to pings is only congested. The
/// keep-alives of both kinds of daemon close a dead one within 40 seconds.
const CONGESTED_AFTER: Duration = Duration::from_secs(60);

/// Pause between two tests during the grace period.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// How long a successful ping is relied on while the connection stays listed.
const PING_LIFETIME: Duration = Duration::from_secs(15);

/// Maximum number of connections that are checked at the same time. Kubo takes a second for a ping.
const MAX_CONCURRENT_CHECKS: usize = 16;

/// What the connections of one peer share.
pub(super) struct ConnectionDeps {
    peer: PeerId,
    is_follower: bool,
    network: SharedNetwork,
    ipfs: kubo::Client,
    tasks: Tasks,
    members: Arc<MemberClient>,
    slots: Semaphore,
}

impl ConnectionDeps {
    pub(super) fn new(handles: &Handles, members: &Arc<MemberClient>) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            is_follower: handles.config.follower_mode,
            network: handles.network.clone(),
            ipfs: handles.ipfs.clone(),
            tasks: handles.tasks.clone(),
            members: Arc::clone(members),
            slots: Semaphore::new(MAX_CONCURRENT_CHECKS),
        })
    }

    /// Returns whether this peer pings daemons and reports on them. Followers are too many for
    /// that, and the daemon behind a proxy is only one of a lower cluster's daemons.
    pub(super) fn is_monitoring(&self) -> bool {
        !self.is_follower && !self.ipfs.is_cluster()
    }
}

/// The connection to one member's daemon. It has a task of its own, so that a slow check does not
/// hold up other connections. The task ends after this value is dropped.
pub(super) struct DaemonConnection {
    route: watch::Sender<Option<Route>>,
    fault: watch::Receiver<Option<ConnectionFault>>,
}

impl DaemonConnection {
    pub(super) fn start(deps: &Arc<ConnectionDeps>, member: PeerId) -> Self {
        let (route, routes) = watch::channel(None);
        let (fault_tx, fault) = watch::channel(None);

        let worker = Worker {
            deps: Arc::clone(deps),
            member,
            fault: fault_tx,
            worked_at: None,
            silent_since: None,
        };
        deps.tasks
            .spawn_until_stopped("daemon link", worker.run(routes));
        Self { route, fault }
    }

    /// Asks for a check. `route` is the connection that the local daemon lists.
    pub(super) fn request_check(&self, route: Option<Route>) {
        self.route.send_replace(route);
    }

    /// Returns why the member's daemon is unreachable, if it is.
    pub(super) fn fault(&self) -> Option<ConnectionFault> {
        self.fault.borrow().clone()
    }
}

struct Worker {
    deps: Arc<ConnectionDeps>,
    member: PeerId,
    fault: watch::Sender<Option<ConnectionFault>>,
    /// The start of the last check, if it succeeded.
    worked_at: Option<Instant>,
    /// If calls to the member fail, the arrival time of its last ping metric before the first one.
    silent_since: Option<i64>,
}

impl Worker {
    async fn run(mut self, mut routes: watch::Receiver<Option<Route>>) {
        let deps = Arc::clone(&self.deps);
        while routes.changed().await.is_ok() {
            let is_connected = *routes.borrow_and_update() == Some(Route::Direct);
            if is_connected && !self.is_ping_due() {
                continue;
            }

            // The slot is kept through the grace period, so that the first verdicts come in time
            // even if many connections break at once. The semaphore is never closed.
            let began_at = Instant::now();
            let _slot = deps.slots.acquire().await;
            let state = self.check(is_connected).await;

            self.worked_at = (state == ConnectionState::Works).then_some(began_at);
            self.record(state);
        }
    }

    fn is_ping_due(&self) -> bool {
        let is_fresh = self
            .worked_at
            .is_some_and(|at| at.elapsed() < PING_LIFETIME);
        self.is_unreachable() || (self.deps.is_monitoring() && !is_fresh)
    }

    fn is_unreachable(&self) -> bool {
        self.fault.borrow().is_some()
    }

    /// Tests the connection until it works, cannot be tested, or has used up its grace period.
    async fn check(&mut self, is_connected: bool) -> ConnectionState {
        // The usual case needs no call to the member.
        if is_connected
            && let Some(daemon) = self.deps.members.last_ping(&self.member).ipfs_id
            && self.deps.ipfs.ping(&daemon).await == ConnectionState::Works
        {
            return ConnectionState::Works;
        }

        let mut first_test_at = None;
        loop {
            let Some((daemon, mut addresses)) = self.running_daemon().await else {
                return ConnectionState::Unknown;
            };
            if Some(daemon) == self.deps.members.last_ping(&self.deps.peer).ipfs_id {
                return ConnectionState::Works;
            }

            let ips = self.deps.network.ips_of(&self.member);
            addresses.extend(net::guessed_addresses(&addresses, ips.into_iter()));
            let began_at = *first_test_at.get_or_insert_with(Instant::now);
            let state = self.deps.ipfs.test_connection(&daemon, &addresses).await;

            let may_retry = !self.is_unreachable() && began_at.elapsed() < GRACE_PERIOD;
            match state {
                ConnectionState::Stalled if began_at.elapsed() >= CONGESTED_AFTER => {
                    return ConnectionState::Works;
                }
                ConnectionState::Stalled => {}
                ConnectionState::Broken(_) if may_retry => {}
                state => return state,
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns the ID and the addresses of the member's daemon, if that daemon seems to run.
    async fn running_daemon(&mut self) -> Option<(PeerId, Vec<Multiaddr>)> {
        let members = &self.deps.members;
        if let Some(id) = members.id_of(self.member).await {
            self.silent_since = None;
            return Some((id.ipfs.id?, id.ipfs.addresses.unwrap_or_default()));
        }

        // The fault may separate the two peers as well. New ping metrics, which other members pass
        // on, then show that the member runs.
        let Some(arrived_at) = members.valid_ping_arrival(&self.member) else {
            self.silent_since = None;
            return None;
        };
        if *self.silent_since.get_or_insert(arrived_at) == arrived_at {
            return None;
        }

        let ping = members.last_ping(&self.member);
        Some((ping.ipfs_id?, ping.ipfs_addresses))
    }

    /// Publishes the result of a check, and logs it if it is a change.
    fn record(&mut self, state: ConnectionState) {
        let member = self.member;
        match state {
            ConnectionState::Works => {
                self.silent_since = None;
                if self.fault.send_replace(None).is_some() {
                    info!(
                        target: "ipfshttp",
                        "the IPFS daemon reaches that of member {member} again"
                    );
                }
            }
            ConnectionState::Broken(fault) => {
                if !self.is_unreachable() {
                    warn!(
                        target: "ipfshttp",
                        "the IPFS daemon cannot connect to that of member {member}: {fault}. \
                         {REMEDY}"
                    );
                }
                self.fault.send_replace(Some(fault));
            }
            ConnectionState::Stalled | ConnectionState::Unknown => {}
        }
    }
}
