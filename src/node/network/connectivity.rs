//! The node's connection to the public DHT: observes it, restores it, and reports it.
//!
//! The node is connected while it has a connection to a server of the public DHT that is not a
//! member's node. Without one, it dials its bootstrap nodes, then the servers in `saved` and those
//! that the members name through `exchange`. `assess` derives the state, and `status` publishes it.
//! `visitor` examines a node from the outside.
//!
//! Invariants:
//! - A node with a `swarm.key` or an empty bootstrap list neither saves, dials nor shares any
//!   server.
//! - Only servers that have responded to this node are saved, and only such servers replace saved
//!   ones.

mod addresses;
mod assess;
mod exchange;
mod saved;
mod status;
mod visitor;

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::backoff::{Backoff, Policy};
use cluster_types::{Multiaddr, PeerId};
use futures::future::{BoxFuture, OptionFuture};
use futures::{FutureExt as _, StreamExt as _, stream};
use net::{Contact, Scope};
use parking_lot::Mutex;
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout};
use tracing::{debug, info, warn};

pub(crate) use self::addresses::may_be_public;
use self::assess::Observation;
use self::saved::SavedServers;
pub use self::status::{ConnectivityMonitor, ConnectivityStatus, DhtState};
pub use self::visitor::{Sighting, Visitor, VisitorError};
use super::peering::contacts;
use crate::Core;

/// Interval between observations of the connections.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Time for which the node may lack a DHT server before it counts as cut off. It covers a dial that
/// times out.
const GRACE: Duration = Duration::from_secs(20);

/// Time that the bootstrap nodes get before other servers are dialled.
const BOOTSTRAP_HEAD_START: Duration = Duration::from_secs(3);

/// The delays between attempts to rejoin, and the share by which jitter may lengthen them.
const REJOIN_BACKOFF: Policy = Policy::new(Duration::from_secs(2), Duration::from_secs(60));
const REJOIN_JITTER: f64 = 0.25;

/// Time after which an attempt stops waiting for a dial. The dial itself continues.
const DIAL_WAIT: Duration = Duration::from_secs(4);

/// Maximum number of dials from one list that an attempt waits for concurrently.
const MAX_DIALS: usize = 16;

/// Maximum number of members that one attempt asks for servers.
const MAX_ASKED_MEMBERS: usize = 8;

/// Maximum number of members' nodes that are remembered.
const MAX_MEMBERS: usize = 4096;

/// Loads the saved servers from the node's directory, and starts the tasks. Performs blocking I/O.
pub(crate) fn start(
    core: &Arc<Core>,
    dir: &Path,
    has_swarm_key: bool,
    tasks: &Tasks,
) -> ConnectivityMonitor {
    let monitor = ConnectivityMonitor::default();
    let mut supervisor = Supervisor {
        core: Arc::clone(core),
        has_swarm_key,
        saved: SavedServers::load(dir),
        members: Arc::default(),
        bootstrap: Vec::new(),
        monitor: monitor.clone(),
        alone_since: None,
        backoff: REJOIN_BACKOFF.start(),
        next_attempt: Instant::now(),
    };

    supervisor.observe();
    if !has_swarm_key {
        exchange::serve(&core.swarm, monitor.clone(), tasks);
    }

    let stop = tasks.token();
    tasks.spawn("connectivity", async move {
        stop.run_until_cancelled(supervisor.run()).await;
        supervisor.saved.write().await;
    });
    monitor
}

/// The nodes that are or were those of members. A member's Kubo daemon keeps running while its peer
/// is offline.
type MemberNodes = Arc<Mutex<HashSet<PeerId>>>;

/// The task that observes the connections and starts the attempts to rejoin.
struct Supervisor {
    core: Arc<Core>,
    has_swarm_key: bool,
    saved: SavedServers,
    members: MemberNodes,
    /// The bootstrap list at the last observation.
    bootstrap: Vec<Multiaddr>,
    monitor: ConnectivityMonitor,
    /// The time since which the node has wanted a DHT server and has had none.
    alone_since: Option<Instant>,
    backoff: Backoff,
    next_attempt: Instant,
}

impl Supervisor {
    async fn run(&mut self) {
        let mut ticks = tokio::time::interval(CHECK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut attempt: Option<BoxFuture<'static, ()>> = None;
        loop {
            tokio::select! {
                _ = ticks.tick() => {}
                Some(()) = OptionFuture::from(attempt.as_mut()) => attempt = None,
            }

            let lacks_servers = self.observe();
            if self.bootstrap.is_empty() {
                attempt = None;
            }
            if lacks_servers && attempt.is_none() && Instant::now() >= self.next_attempt {
                let delay = self
                    .backoff
                    .next_delay_with_jitter(REJOIN_JITTER, base::task::jitter());
                self.next_attempt = Instant::now() + delay;
                attempt = Some(self.attempt().run().boxed());
            }

            self.saved.write_if_due().await;
        }
    }

    /// Updates the saved servers and the published state. Returns whether the node should try to
    /// rejoin.
    fn observe(&mut self) -> bool {
        let swarm = &self.core.swarm;
        let mut bootstrap = self.core.peer_lists.get().bootstrap;
        // Members may share one list, which then names each of them.
        let own_suffix =
            Multiaddr::empty().with(libp2p::multiaddr::Protocol::P2p(swarm.local_peer()));
        bootstrap.retain(|addr| !addr.ends_with(&own_suffix));

        let online = swarm.members();
        let connections = swarm.connections();
        let mut members = self.members.lock();
        if members.len() > MAX_MEMBERS {
            members.clear();
        }
        let n_known = members.len();
        members.extend(online.iter().map(|member| member.peer));
        let seen = Observation::of(&connections, &members, &bootstrap, self.has_swarm_key);
        if seen.may_join {
            self.saved.update(&seen, &members, &bootstrap);
        }
        let has_news = members.len() != n_known || bootstrap != self.bootstrap;
        drop(members);

        let now = Instant::now();
        if has_news || !seen.servers.is_empty() {
            self.backoff.reset();
            self.next_attempt = now;
        }

        let state = self.update_state(&seen, now);

        let saved = if seen.may_join {
            self.saved.usable_with(&bootstrap)
        } else {
            Vec::new()
        };
        let status = ConnectivityStatus {
            state,
            n_servers: seen.servers.len(),
            explanation: seen.explain(state, saved.len()),
            router_note: self.core.fetcher.searcher.auto_router_note(),
            bootstrap: bootstrap.clone(),
            saved,
        };

        self.publish(status);
        self.bootstrap = bootstrap;
        seen.may_join && seen.servers.is_empty()
    }

    /// Records since when the node has lacked a DHT server, and returns the resulting state.
    fn update_state(&mut self, seen: &Observation, now: Instant) -> DhtState {
        if seen.private_reason.is_some() {
            self.alone_since = None;
            return DhtState::Private;
        }
        if !seen.servers.is_empty() {
            self.alone_since = None;
            return DhtState::Connected;
        }

        let alone_since = *self.alone_since.get_or_insert(now);
        if now - alone_since >= GRACE {
            DhtState::CutOff
        } else {
            DhtState::Connecting
        }
    }

    /// Publishes the status, and logs each outage and its end once.
    fn publish(&self, status: ConnectivityStatus) {
        let state = status.state;
        let explanation = &status.explanation;
        match (self.monitor.state(), state) {
            (DhtState::CutOff, DhtState::CutOff) => {}
            (_, DhtState::CutOff) => {
                warn!(
                    target: "node",
                    "the IPFS node is cut off from the IPFS network. {explanation}"
                );
            }
            (DhtState::CutOff, DhtState::Connected) => {
                info!(target: "node", "the IPFS node is connected to the public DHT again");
            }
            (DhtState::CutOff, _) => {
                info!(target: "node", "the IPFS node is no longer cut off. {explanation}");
            }
            _ => {}
        }
        self.monitor.set(status);
    }

    fn attempt(&self) -> Attempt {
        Attempt {
            core: Arc::clone(&self.core),
            members: Arc::clone(&self.members),
            bootstrap: self.bootstrap.clone(),
            saved: contacts(&self.saved.usable_with(&self.bootstrap)),
        }
    }
}

/// One attempt to rejoin the DHT.
struct Attempt {
    core: Arc<Core>,
    members: MemberNodes,
    bootstrap: Vec<Multiaddr>,
    saved: Vec<Contact>,
}

impl Attempt {
    async fn run(self) {
        let others = async {
            sleep(BOOTSTRAP_HEAD_START).await;
            if !self.has_server() {
                tokio::join!(self.dial(self.saved.clone()), self.ask_members());
            }
        };
        tokio::join!(self.dial(contacts(&self.bootstrap)), others);

        // A server enters the routing table only after it has identified itself.
        sleep(CHECK_EVERY).await;
        if self.has_server() {
            // A lookup of the node's own ID refills the routing table. Without servers, the next
            // attempt follows.
            let swarm = &self.core.swarm;
            let key = swarm.local_peer().to_bytes();
            let _ = timeout(GRACE / 2, swarm.network().closest_servers(Scope::Wan, &key)).await;
        }
    }

    fn has_server(&self) -> bool {
        let connections = self.core.swarm.connections();
        !Observation::of(&connections, &self.members.lock(), &self.bootstrap, false)
            .servers
            .is_empty()
    }

    /// Dials the servers in order, until the node has a connection to the DHT.
    async fn dial(&self, servers: Vec<Contact>) {
        let dials = stream::iter(servers).for_each_concurrent(MAX_DIALS, |server| async move {
            if !self.has_server()
                && let Ok(Err(cause)) = timeout(DIAL_WAIT, self.core.swarm.dial(&server)).await
            {
                debug!(target: "node", "cannot reach a DHT server: {cause}");
            }
        });
        dials.await;
    }

    /// Dials the servers that some members name. A node whose bootstrap nodes are all in a private
    /// network does not ask, because its operator may be keeping it there.
    async fn ask_members(&self) {
        use rand::seq::SliceRandom as _;

        if !self.bootstrap.iter().any(may_be_public) {
            return;
        }

        let swarm = &self.core.swarm;
        let mut members = swarm.members();
        members.shuffle(&mut rand::rng());
        members.sort_by_cached_key(|member| !swarm.is_connected(&member.peer));
        members.truncate(MAX_ASKED_MEMBERS);

        let asked = stream::iter(members).for_each_concurrent(None, |member| async move {
            match exchange::ask(swarm, &member).await {
                Ok(servers) => self.dial(servers).await,
                Err(cause) => {
                    debug!(target: "node", peer = %member.peer, "got no DHT servers: {cause}");
                }
            }
        });
        asked.await;
    }
}
