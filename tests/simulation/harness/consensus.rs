//! The real CRDT core, driven by tasks instead of a thread, and replicated over the simulated
//! network.
//!
//! It has no batching, snapshots, compaction or index. An untrusted peer is a follower, and so
//! writes nothing. With a [`Roster`] it has Raft's explicit membership, but not its consistency.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base::task::Tasks;
use cluster_compat::config;
use cluster_compat::types::{Cid, PeerId, Pin};
use crdt::Committed;
use crdt::core::{self, Event, State};
use net::ClusterNetwork as _;
use parking_lot::Mutex;
use state::Pinset;
use state::consensus::{Consensus, Error, PinsetEvent, Replacement};
use store::{blocks, kv};
use tokio::sync::{Notify, Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use wire::edit::PinVersion;
use wire::{crdt_pb, key, pin_pb};

use super::network::{Port, Switch, latency};
use super::{Disk, peer_id, simulate};

/// Minimum interval between two announcements, as in the `crdt` crate.
const ANNOUNCE_EVERY: Duration = Duration::from_millis(50);
/// How long a block may be unavailable before the core is told so, and how often it is looked for
/// until then.
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);
const FETCH_EVERY: Duration = Duration::from_secs(1);
/// Number of DAG nodes that arrive in one round trip.
const NODES_PER_ROUND: usize = 256;

/// An explicit list of members, which all peers share.
pub(super) type Roster = Arc<Mutex<BTreeSet<PeerId>>>;

/// How a replica learns who the members are.
pub(super) enum Members {
    /// The function returns the peers that send pings.
    Pinging(Box<dyn Fn() -> Vec<PeerId> + Send + Sync>),
    Listed(Roster),
}

/// One peer's replica of the pinset.
pub(super) struct Replica {
    disk: Disk,
    port: Port,
    topic: String,
    members: Members,
    /// `None` if every peer is trusted.
    trusted: Option<Vec<PeerId>>,
    state: Mutex<State>,
    /// Keeps the events in the order of the transactions. It is closed when the replica stops.
    writing: Semaphore,
    events: mpsc::Sender<PinsetEvent>,
    /// The DAG nodes that the core has asked for, each with the time of the request.
    wanted: Mutex<VecDeque<(Cid, Instant)>>,
    has_work: Notify,
    is_fetching: watch::Sender<bool>,
    announcement_due: Notify,
}

impl Replica {
    pub(super) fn start(
        config: &config::Crdt,
        disk: Disk,
        port: Port,
        members: Members,
        events: mpsc::Sender<PinsetEvent>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        store::sync_state::init(&disk).unwrap();
        let topic = crdt::topic(&config.cluster_name);
        port.foreign_peers().set_own_topic(&topic);
        let replica = Arc::new(Self {
            topic,
            state: Mutex::new(kv::read(&disk, State::load).unwrap()),
            trusted: (!config.trust_all).then(|| config.trusted_peers.clone()),
            writing: Semaphore::new(1),
            wanted: Mutex::default(),
            has_work: Notify::new(),
            is_fetching: watch::Sender::new(false),
            announcement_due: Notify::new(),
            disk,
            port,
            members,
            events,
        });
        let this = Arc::clone(&replica);
        let every = config.rebroadcast_interval.to_std();
        tasks.spawn_until_stopped("crdt", async move {
            tokio::join!(
                this.announce(every),
                this.listen(),
                this.greet(),
                this.fetch()
            );
        });
        replica
    }

    /// Passes an event to the core in a transaction of its own. Returns which replacements were
    /// applied.
    async fn handle(&self, event: Event<'_>) -> Result<Vec<bool>, Error> {
        let _writing = self
            .writing
            .acquire()
            .await
            .map_err(|_| Error::Message("shutting down".into()))?;
        if self.disk.has_failed() {
            return Err(Error::Message(super::disk::IO_ERROR.into()));
        }

        let mut done = Committed::default();
        let effects = {
            let mut state = self.state.lock();
            let effects = kv::write(&self.disk, |t| done.handle(&mut state, event, t)).unwrap();
            let is_fetching = state.n_unfinished() > state.n_stalled();
            self.is_fetching
                .send_if_modified(|was| std::mem::replace(was, is_fetching) != is_fetching);
            if state.has_more() || !effects.fetch.is_empty() {
                self.has_work.notify_one();
            }
            effects
        };
        self.wanted.lock().extend(
            effects
                .fetch
                .iter()
                .map(|fetch| (fetch.cid, Instant::now())),
        );
        if effects.made.is_some() {
            self.announcement_due.notify_one();
        }
        for event in done.into_events() {
            let _ = self.events.send(event).await;
        }
        Ok(effects.replaced)
    }

    async fn announce(&self, every: Duration) {
        loop {
            let _ = timeout(every, self.announcement_due.notified()).await;
            let heads = self.state.lock().heads().list();
            if !heads.is_empty() {
                self.port
                    .publish(&self.topic, crdt_pb::encode_heads(&heads));
            }
            sleep(ANNOUNCE_EVERY).await;
        }
    }

    async fn listen(&self) {
        let mut messages = self
            .port
            .subscribe(&self.topic, Arc::new(|_, _| true))
            .unwrap();
        while let Some(message) = messages.recv().await {
            let _ = self
                .handle(Event::Announced(
                    &crdt_pb::decode_heads(&message.data).unwrap(),
                ))
                .await;
        }
    }

    /// Announces the heads to each new neighbour, and asks it for the nodes that nobody has served.
    async fn greet(&self) {
        let Some(mut neighbours) = self.port.subscribers(&self.topic) else {
            return;
        };
        let unsettled = kv::read(&self.disk, core::unsettled).unwrap();
        for cid in unsettled
            .iter()
            .filter_map(|key| key::to_cid(key.as_bytes()))
        {
            let _ = self.events.send(PinsetEvent::Unsettled(cid)).await;
        }
        loop {
            self.announcement_due.notify_one();
            if self.handle(Event::Repair).await.is_err() || neighbours.changed().await.is_err() {
                return;
            }
        }
    }

    async fn fetch(&self) {
        loop {
            let is_idle = self.wanted.lock().is_empty();
            if is_idle {
                self.has_work.notified().await;
            } else {
                let _ = timeout(FETCH_EVERY, self.has_work.notified()).await;
            }
            latency().await;
            let mut unserved = Vec::new();
            for _ in 0..NODES_PER_ROUND {
                let next = self.wanted.lock().pop_front();
                let has_more = self.state.lock().has_more();
                let event = match next.map(|(cid, since)| (cid, since, self.port.fetch_block(&cid)))
                {
                    Some((cid, _, Some(data))) => Event::Block { cid, data },
                    Some((cid, since, None)) if since.elapsed() >= FETCH_TIMEOUT => {
                        Event::Unavailable(cid)
                    }
                    Some((cid, since, None)) => {
                        unserved.push((cid, since));
                        continue;
                    }
                    None if has_more => Event::Continue,
                    None => break,
                };
                let _ = self.handle(event).await;
            }
            self.wanted.lock().extend(unserved);
        }
    }
}

#[async_trait]
impl Consensus for Replica {
    async fn log_pin(&self, pin: Pin) -> Result<(), Error> {
        self.handle(Event::Put {
            key: &key::of_cid(&pin.cid),
            value: &pin_pb::encode(&pin),
        })
        .await
        .map(drop)
    }

    async fn log_unpin(&self, pin: Pin) -> Result<(), Error> {
        self.handle(Event::Delete {
            key: &key::of_cid(&pin.cid),
        })
        .await
        .map(drop)
    }

    async fn replace(&self, replacements: Vec<Replacement>) -> Result<Vec<bool>, Error> {
        let encode =
            |Replacement { read, pin }| (key::of_cid(&pin.cid), read.bytes, pin_pb::encode(&pin));
        let encoded: Vec<_> = replacements.into_iter().map(encode).collect();
        let items: Vec<_> = encoded
            .iter()
            .map(|(key, read, value)| core::Replacement { key, read, value })
            .collect();
        self.handle(Event::Replace(&items)).await
    }

    async fn edit(&self, replacement: Replacement) -> Result<bool, Error> {
        let survives_deletes = replacement.survives_deletes();
        let Replacement { read, pin } = replacement;
        let item = core::Replacement {
            key: &key::of_cid(&pin.cid),
            read: &read.bytes,
            value: &pin_pb::encode(&pin),
        };
        Ok(self
            .handle(Event::Edit {
                item,
                survives_deletes,
            })
            .await?
            == [true])
    }

    async fn settle(&self, cid: &Cid) -> Result<(), Error> {
        self.handle(Event::Settle {
            key: &key::of_cid(cid),
        })
        .await
        .map(drop)
    }

    fn version_of(&self, cid: &Cid) -> Option<u64> {
        let version = kv::read(&self.disk, |view| {
            let row = view.get(store::Table::Values, key::of_cid(cid).as_bytes())?;
            Ok::<_, store::Error>(row.map_or(0, |row| core::Row::parse(row).unwrap().priority))
        });
        Some(version.unwrap())
    }

    fn pin_version(&self, cid: &Cid) -> Result<PinVersion, Error> {
        Ok(kv::read(&self.disk, |view| core::version(&key::of_cid(cid), view)).unwrap())
    }

    fn has_merged(&self, nodes: &[Cid]) -> bool {
        nodes.iter().all(|node| {
            kv::read(&self.disk, |view| core::is_merged(&blocks::key(node), view)).unwrap()
        })
    }

    async fn is_caught_up(&self) -> bool {
        self.state.lock().n_unfinished() == 0
    }

    fn dag_heads(&self) -> Option<Vec<Cid>> {
        Some(self.state.lock().heads().list())
    }

    async fn merge_heads(&self, _: Option<PeerId>, heads: &[Cid]) {
        if !self.has_merged(heads) {
            let _ = self.handle(Event::Announced(heads)).await;
        }
        while !self.has_merged(heads) {
            sleep(ANNOUNCE_EVERY).await;
        }
        let _ = self
            .is_fetching
            .subscribe()
            .wait_for(|is_fetching| !is_fetching)
            .await;
    }

    fn pinset(&self) -> Pinset {
        self.disk.pinset()
    }

    async fn peers(&self) -> Result<Vec<PeerId>, Error> {
        let mut peers = match &self.members {
            Members::Pinging(pinging) => pinging(),
            Members::Listed(roster) => return Ok(roster.lock().iter().copied().collect()),
        };
        peers.push(self.port.local_peer());
        peers.sort_unstable();
        peers.dedup();
        Ok(peers)
    }

    fn kind(&self) -> &'static str {
        "crdt"
    }

    fn is_trusted(&self, peer: &PeerId) -> bool {
        self.would_trust(peer) && !self.port.foreign_peers().contains(peer)
    }

    fn would_trust(&self, peer: &PeerId) -> bool {
        *peer == self.port.local_peer()
            || self
                .trusted
                .as_ref()
                .is_none_or(|trusted| trusted.contains(peer))
    }

    async fn add_peer(&self, _: PeerId) -> Result<(), Error> {
        Ok(())
    }

    fn can_remove(&self) -> bool {
        matches!(self.members, Members::Listed(_))
    }

    async fn rm_peer(&self, peer: PeerId) -> Result<(), Error> {
        let Members::Listed(roster) = &self.members else {
            return Err(Error::Message(
                "crdt consensus component cannot remove peers".into(),
            ));
        };

        roster.lock().remove(&peer);
        Ok(())
    }

    async fn prepare_backup(&self) -> Result<(), Error> {
        Ok(())
    }

    async fn stop(&self) -> Result<(), Error> {
        self.writing.close();
        Ok(())
    }
}

#[test]
fn simulated_replica_passes_the_consensus_suite() {
    let subject = || {
        let tasks = Tasks::new();
        let disk = Disk::default();
        let (sender, events) = mpsc::channel(1024);
        let (port, _) = Switch::new(tasks.clone()).plug(peer_id(0, 0), [].into(), disk.clone());
        let consensus = Replica::start(
            &config::Crdt::default(),
            disk,
            port,
            Members::Pinging(Box::new(Vec::new)),
            sender,
            &tasks,
        );
        consensus_suite::Subject {
            consensus,
            events,
            guard: Box::new(tasks),
        }
    };
    simulate(0, consensus_suite::run(subject));
}
