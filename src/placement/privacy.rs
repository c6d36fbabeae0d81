//! Decides which members must not get the content of a private cluster.
//!
//! Each ping says whether its sender's IPFS daemon is private, or its addresses show that. A
//! private peer always regards its cluster as private. Any other peer does so if at least as many
//! trusted members are private as are public, so that one stray swarm key cannot stop a public
//! cluster. A public member of a private cluster is *exposed*.
//!
//! The verdict is stored. If it was "private", a member that has sent no ping since this peer
//! started counts as private.
//!
//! A ping can be missing or stale, so it never permits an upload. Each destination is examined
//! first, and one that fails counts as exposed until it passes. A daemon whose peer does not call
//! it private passes only by a connection to this peer's daemon.

mod connection;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{PeerId, Privacy};
use futures::future::join_all;
use futures::{StreamExt as _, stream};
use members::{Membership, Ping};
use net::monitor::{Monitor, PING};
use net::rpc::{Call, Encoding, Method};
use net::{SharedNetwork, rpc};
use parking_lot::Mutex;
use state::consensus::Consensus;
use store::{Kv, Table, kv, meta};
use tokio::time::{Instant, timeout};
use tracing::warn;

/// Asks a peer for the privacy of its daemon.
#[derive(Default)]
pub(super) struct GetPrivacy;

impl rpc::Request for GetPrivacy {
    type Reply = Privacy;
    const METHOD: Method = Method::command("privacy").also_for_public_members();
    const ENCODING: Encoding<Self> = Encoding::<Self>::BARE_COMMAND;
}

const QUERY_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a ping waits for the daemon to list its listeners.
const PING_WAIT: Duration = Duration::from_secs(2);
/// How long an upload waits for that list. It is shorter than [`QUERY_TIMEOUT`].
const UPLOAD_WAIT: Duration = Duration::from_secs(10);

/// How long the count of private and public members is reused.
const COUNT_LIFETIME: Duration = Duration::from_millis(200);

/// How long after its start a peer may lack the pings of members that it is connected to.
const STARTUP: Duration = Duration::from_secs(30);

/// Maximum number of members that are examined at a time in the background.
const MAX_EXAMINATIONS: usize = 16;

/// The response of `swarm/addrs/listen`.
#[derive(serde::Deserialize)]
struct Listeners {
    #[serde(rename = "Strings")]
    addrs: Option<Vec<String>>,
}

/// The privacy of the trusted members' daemons, including this peer's.
type Census = BTreeMap<PeerId, Privacy>;

/// When an examination dials a daemon that is not connected.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Dial {
    Always,
    /// An upload does not wait for a dial that has failed before.
    UnlessFailed,
}

/// What this peer knows about the privacy of the members.
pub struct MemberPrivacy {
    peer: PeerId,
    /// The privacy of this peer's daemon by its configuration.
    configured: Privacy,
    ipfs: kubo::Client,
    consensus: Arc<dyn Consensus>,
    monitor: Monitor,
    network: SharedNetwork,
    membership: Arc<Membership>,
    db: Arc<dyn Kv>,
    /// The stored verdict.
    was_private: AtomicBool,
    started_at: Instant,
    /// Whether the cluster was private at the last count. The lock is never held across an await.
    counted: Mutex<Option<(Instant, bool)>>,
    /// Whether each member passed its last examination. The lock is never held across an await.
    results: Mutex<BTreeMap<PeerId, bool>>,
}

impl MemberPrivacy {
    /// Performs blocking I/O.
    pub(super) fn new(
        configured: Privacy,
        ipfs: kubo::Client,
        consensus: Arc<dyn Consensus>,
        monitor: Monitor,
        network: SharedNetwork,
        membership: Arc<Membership>,
        db: Arc<dyn Kv>,
    ) -> Self {
        let stored = kv::read(&*db, |view| {
            Ok::<_, store::Error>(view.get(Table::Meta, meta::PRIVATE_CLUSTER)?.is_some())
        });
        if let Err(cause) = &stored {
            warn!(target: "cluster", "cannot read whether the cluster is private: {cause}");
        }

        Self {
            peer: network.local_peer(),
            configured,
            ipfs,
            consensus,
            monitor,
            network,
            membership,
            db,
            was_private: AtomicBool::new(matches!(stored, Ok(true))),
            started_at: Instant::now(),
            counted: Mutex::default(),
            results: Mutex::default(),
        }
    }

    /// Returns the value for this peer's next ping. The daemon is examined only in a private
    /// cluster.
    pub async fn to_announce(&self) -> Privacy {
        let is_private = self.is_cluster_private();
        if is_private != self.was_private.load(Ordering::Relaxed) {
            Box::pin(self.store_verdict(is_private)).await;
        }

        if !is_private {
            return self.configured;
        }

        let examined = Box::pin(self.examine_own_within(PING_WAIT)).await;
        examined.unwrap_or_else(|| self.of(&self.peer))
    }

    /// A failed write is repeated with the next ping.
    async fn store_verdict(&self, is_private: bool) {
        let written = kv::write_async(&self.db, move |tables| {
            if is_private {
                tables.put(Table::Meta, meta::PRIVATE_CLUSTER, &[])
            } else {
                tables.delete(Table::Meta, meta::PRIVATE_CLUSTER).map(drop)
            }
        });

        match written.await {
            Ok(()) => self.was_private.store(is_private, Ordering::Relaxed),
            Err(cause) => {
                warn!(target: "cluster", "cannot store whether the cluster is private: {cause}");
            }
        }
    }

    /// Returns the privacy of this peer's daemon now, for a member that wants to send it blocks.
    pub async fn examine_own(&self) -> Privacy {
        let examined = self.examine_own_within(UPLOAD_WAIT).await;
        examined.unwrap_or(Privacy::Unknown)
    }

    /// Returns the privacy of this peer's daemon, or `None` if the daemon is too slow. Its
    /// listeners can show that it is public, whatever the configuration says. An external daemon
    /// can lose its key at any restart.
    async fn examine_own_within(&self, limit: Duration) -> Option<Privacy> {
        if self.configured == Privacy::Public {
            return Some(Privacy::Public);
        }

        let asked = self.ipfs.call::<Listeners>("swarm/addrs/listen");
        match timeout(limit, asked).await.ok()? {
            Ok(listeners) => match Privacy::of_addresses(listeners.addrs.iter().flatten()) {
                Privacy::Public => Some(Privacy::Public),
                _ => Some(self.configured),
            },
            Err(cause) if cause.is_late() => None,
            // The daemon is down and takes no blocks, or it does not offer the command.
            Err(_) => Some(self.of(&self.peer)),
        }
    }

    /// Returns the privacy of a member's daemon by its last ping, even if that has expired.
    pub fn of(&self, peer: &PeerId) -> Privacy {
        match self.pinged_by(peer) {
            Some(privacy) => privacy,
            None if *peer == self.peer => self.configured,
            None => Privacy::Unknown,
        }
    }

    /// Returns whether only the empty placeholder of a newly met peer makes it a member.
    fn is_newly_met(&self, peer: &PeerId) -> bool {
        let ping = self.monitor.latest_of(PING, peer);
        ping.is_some_and(|ping| ping.value.is_empty() && !ping.is_discarded_at(Time::now()))
    }

    /// Returns what a peer's last ping says. A placeholder is no ping.
    fn pinged_by(&self, peer: &PeerId) -> Option<Privacy> {
        let ping = self.monitor.latest_of(PING, peer);
        let ping = ping.filter(|ping| !ping.value.is_empty())?;
        let ping: Ping = serde_json::from_str(&ping.value).unwrap_or_default();
        Some(ping.privacy())
    }

    /// Returns whether a member counts as public although the cluster is private.
    pub fn is_exposed(&self, peer: &PeerId) -> bool {
        self.is_cluster_private() && (self.of(peer) == Privacy::Public || self.has_failed(peer))
    }

    /// Returns whether a member is private although most members are public.
    pub fn is_isolated(&self, peer: &PeerId) -> bool {
        !self.is_cluster_private() && self.of(peer) == Privacy::Private
    }

    /// Returns whether this peer must not ask a member for content. That member may not have its
    /// ping yet, and would respond.
    pub fn is_closed_to_us(&self, peer: &PeerId) -> bool {
        self.configured == Privacy::Public && self.of(peer) == Privacy::Private
    }

    pub fn is_cluster_private(&self) -> bool {
        if self.configured == Privacy::Private {
            return true;
        }

        let counted = *self.counted.lock();
        if let Some((at, is_private)) = counted
            && at.elapsed() < COUNT_LIFETIME
        {
            return is_private;
        }

        self.count(&self.census_of_pings())
    }

    /// Returns whether the cluster's content is private, or `None` if neither the members nor this
    /// peer's daemon show that.
    pub async fn is_content_private(&self) -> Option<bool> {
        if self.is_cluster_private() {
            return Some(true);
        }

        let is_public = self.examine_own().await == Privacy::Public;
        is_public.then_some(false)
    }

    /// Returns whether a census shows a private cluster, and keeps that result for reuse.
    fn count(&self, census: &Census) -> bool {
        let is_private = self.configured == Privacy::Private || has_private_majority(census);
        *self.counted.lock() = Some((Instant::now(), is_private));
        is_private
    }

    fn census_of_pings(&self) -> Census {
        let pinged = self.monitor.last_received(PING).into_iter();
        let others = pinged
            .map(|(peer, _)| peer)
            .filter(|peer| *peer != self.peer && self.consensus.is_trusted(peer));

        let mut census: Census = others
            .chain([self.peer])
            .map(|peer| (peer, self.of(&peer)))
            .collect();

        if self.was_private.load(Ordering::Relaxed) {
            let mut silent = self.membership.listed();
            silent.retain(|peer| *peer != self.peer && self.pinged_by(peer).is_none());
            census.extend(silent.into_iter().map(|peer| (peer, Privacy::Private)));
        }
        census
    }

    pub(crate) fn is_configured_private(&self) -> bool {
        self.configured == Privacy::Private
    }

    /// Fails if this peer must not store an upload, because it is exposed.
    pub async fn check_own_daemon(&self) -> Result<()> {
        // An earlier count may lack a ping that has just arrived.
        let mut census = self.census_of_pings();
        if self.configured != Privacy::Private {
            census.extend(Box::pin(self.ask_silent_members()).await);
        }

        if !self.count(&census) {
            return Ok(());
        }

        match Box::pin(self.is_own_daemon_outside(&census, Dial::UnlessFailed)).await {
            Some(false) => Ok(()),
            Some(true) => Err(Error::forbidden(
                "the cluster is private, but the IPFS daemon of this peer is public, so it would \
                 publish the content; give it the cluster's swarm.key, and restart it. If it has \
                 that key, set ipfs_connector.network.private",
            )),
            None => Err(Error::internal(
                "the cluster is private, and this peer cannot tell whether its IPFS daemon is \
                 too, because that daemon or every private member does not respond; try again \
                 later",
            )),
        }
    }

    /// Returns whether this peer's daemon is outside the network of its private cluster, or `None`
    /// if that cannot be found out now.
    async fn is_own_daemon_outside(&self, census: &Census, dial: Dial) -> Option<bool> {
        let privacy = self.examine_own_within(UPLOAD_WAIT).await?;
        if !privacy.is_unknown() {
            return Some(privacy == Privacy::Public);
        }

        // The other daemons of unknown privacy may be public too, and the key a stray one.
        let mut private: Vec<PeerId> = members_with(census, Privacy::Private).collect();
        if private.len() * 2 < census.len() {
            self.record(self.peer, true);
            return Some(false);
        }

        let may_dial = self.may_dial(&self.peer, dial);
        let live = self.membership.live_members();
        let connected = self.network.connected_peers();
        private.retain(|peer| match self.pinged_by(peer) {
            Some(_) => live.contains(peer),
            None => connected.contains(peer),
        });
        let mut tests = stream::iter(private)
            .map(|peer| self.shares_network_with(peer, may_dial))
            .buffer_unordered(MAX_EXAMINATIONS);

        let mut has_passed = None;
        while let Some(test) = tests.next().await {
            let Ok(is_shared) = test else { continue };
            has_passed = Some(is_shared);
            if is_shared {
                break;
            }
        }

        let has_passed = has_passed?;
        self.record(self.peer, has_passed);
        Some(!has_passed)
    }

    /// Asks the connected members whose first ping has not arrived yet.
    async fn ask_silent_members(&self) -> Census {
        let mut silent = self.network.connected_peers();
        silent.retain(|peer| {
            (self.started_at.elapsed() < STARTUP || self.is_newly_met(peer))
                && self.consensus.is_trusted(peer)
                && self.network.speaks(peer, wire::tokens::PROTOCOL)
                && self.pinged_by(peer).is_none()
        });

        let questions = silent.into_iter().map(|peer| async move {
            let privacy = self.ask(peer).await.ok().flatten()?;
            Some((peer, privacy))
        });
        join_all(questions).await.into_iter().flatten().collect()
    }

    /// Fails if another member must not get the blocks of an upload. The member is asked, because
    /// its daemon may have restarted without its key since its last ping.
    pub async fn check_destination(&self, peer: PeerId) -> Result<(), rpc::Error> {
        if !self.is_cluster_private() {
            return Ok(());
        }

        if self.of(&peer) == Privacy::Public
            || !Box::pin(self.examine(peer, Dial::UnlessFailed)).await?
        {
            let refusal = "its IPFS daemon is public or cannot be reached, but the cluster is \
                private; see `health summary`";
            return Err(rpc::Error::Method(refusal.to_owned()));
        }
        Ok(())
    }

    /// Examines the members whose pings leave a doubt, so that allocations and health agree with
    /// [`Self::check_destination`].
    pub(super) async fn examine_members(&self) {
        if !self.is_cluster_private() {
            return;
        }

        // A connection to a daemon that is outside itself shows nothing about the others.
        let census = self.census_of_pings();
        if self.configured != Privacy::Private
            && Box::pin(self.is_own_daemon_outside(&census, Dial::Always)).await != Some(false)
        {
            return;
        }

        self.results
            .lock()
            .retain(|peer, _| self.monitor.latest_of(PING, peer).is_some());
        let pings = self.monitor.latest_valid(PING).into_iter();
        let mut doubtful: Vec<PeerId> = pings.filter_map(|ping| ping.peer).collect();
        doubtful.retain(|peer| {
            *peer != self.peer && (self.of(peer).is_unknown() || self.has_failed(peer))
        });

        stream::iter(doubtful)
            .for_each_concurrent(MAX_EXAMINATIONS, |peer| async move {
                // The last result stands while a member does not respond.
                let _ = Box::pin(self.examine(peer, Dial::Always)).await;
            })
            .await;
    }

    /// Finds out whether a member's daemon may get content now, and records the result.
    async fn examine(&self, peer: PeerId, dial: Dial) -> Result<bool, rpc::Error> {
        let has_passed = match self.ask(peer).await? {
            Some(Privacy::Private) => true,
            Some(Privacy::Public) => false,
            _ => {
                self.shares_network_with(peer, self.may_dial(&peer, dial))
                    .await?
            }
        };

        self.record(peer, has_passed);
        Ok(has_passed)
    }

    fn record(&self, peer: PeerId, has_passed: bool) {
        self.results.lock().insert(peer, has_passed);
    }

    fn has_failed(&self, peer: &PeerId) -> bool {
        self.results.lock().get(peer) == Some(&false)
    }

    fn may_dial(&self, examined: &PeerId, dial: Dial) -> bool {
        dial == Dial::Always || !self.has_failed(examined)
    }

    /// Returns whether a member's daemon could have a swarm key, and connects to this peer's.
    async fn shares_network_with(&self, peer: PeerId, may_dial: bool) -> Result<bool, rpc::Error> {
        let client = rpc::Client::on(Arc::clone(&self.network));
        let reply = client
            .call(peer, Call::Id, rpc::NOTHING.to_vec(), Some(QUERY_TIMEOUT))
            .await?;
        let daemon = wire::id::decode(&reply)?.ipfs;
        let Some(id) = daemon.id else {
            return Err(undecided(cluster_types::excerpt(&daemon.error)));
        };

        let addrs = daemon.addresses.unwrap_or_default();
        let texts: Vec<String> = addrs.iter().map(ToString::to_string).collect();
        if Privacy::of_addresses(&texts) == Privacy::Public {
            return Ok(false);
        }

        let dialled = if may_dial { &addrs[..] } else { &[] };
        let test = timeout(
            QUERY_TIMEOUT,
            connection::can_connect(&self.ipfs, id, dialled),
        );
        test.await.map_err(undecided)?.map_err(undecided)
    }

    /// Asks a member for its privacy. Returns `None` if it does not know or refuses the question.
    async fn ask(&self, peer: PeerId) -> Result<Option<Privacy>, rpc::Error> {
        let client = rpc::Client::on(Arc::clone(&self.network));
        match client.send(peer, &GetPrivacy, Some(QUERY_TIMEOUT)).await {
            Ok(privacy) => Ok(Some(privacy)),
            Err(
                rpc::Error::Method(_)
                | rpc::Error::Server(_)
                | rpc::Error::Authorization(_)
                | rpc::Error::Command(_),
            ) => Ok(None),
            Err(cause) => Err(cause),
        }
    }
}

fn undecided(cause: impl std::fmt::Display) -> rpc::Error {
    rpc::Error::Method(format!(
        "cannot tell whether its IPFS daemon is private: {cause}"
    ))
}

/// Returns whether a member is private, and no more members are public. A tie counts as private.
fn has_private_majority(census: &Census) -> bool {
    let count = |wanted| members_with(census, wanted).count();
    count(Privacy::Private) >= count(Privacy::Public).max(1)
}

fn members_with(census: &Census, wanted: Privacy) -> impl Iterator<Item = PeerId> {
    census
        .iter()
        .filter(move |(_, privacy)| **privacy == wanted)
        .map(|(peer, _)| *peer)
}
