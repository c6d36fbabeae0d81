//! Decides when to compact the history, based on whether all cluster members are Rust peers.
//!
//! Go peers can only synchronize from DAG nodes, so no node is deleted while one is a member. If
//! nodes have already been deleted, one Rust peer writes a checkpoint that contains the whole set.
//! An offline member that was never identified as a Rust peer counts as a Go peer until it is
//! removed or long gone.
//!
//! A follower considers only the trusted members, because they keep the history for the others.
//!
//! Each periodic check may also remove the older versions of rewritten pins ([`core::prune`]), or
//! correct the outdated pins of Go peers that were offline during a compaction.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_config::Compaction;
use cluster_types::{Cid, PeerId};
use net::Network;
use parking_lot::Mutex;
use store::{Db, Table, kv, members};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tracing::{debug, error, info};

use super::commands::{Cmd, HistoryCmd};
use super::core::prune::{self, Plan};
use super::trust::Trust;
use super::{confirm, core};
use crate::protocol::set_pb::PROTOCOL;

/// Maximum number of peers, and of heads per peer, whose announcements are remembered between two
/// compaction rounds.
const MAX_ANNOUNCERS: usize = 1024;
const MAX_ANNOUNCED_HEADS: usize = 256;

/// Upper bound on the time until a new member's first ping arrives, at the default ping interval.
const FIRST_PING_TIMEOUT: Duration = Duration::from_secs(30);

/// Number of compaction rounds for which a DAG node is kept, so that lagging peers can still fetch
/// it.
const ROUNDS_KEPT: usize = 2;

/// Key prefix in [`Table::Meta`] for members that were identified as Rust peers. The peer ID
/// follows.
const RUST_PEER_PREFIX: &[u8] = store::meta::CRDT_RUST_PEER_PREFIX;

/// Free database pages are released to the file system once they make up at least 1/N of the
/// database, where N is this constant.
const MIN_FREE_DIVISOR: u64 = 4;

/// Minimum amount of free database space that is worth releasing to the file system.
const MIN_FREE_BYTES: u64 = 64 << 20;

/// What compaction needs to know about the members, and cannot learn from connections.
pub struct MemberTraits {
    /// Whether this peer is in follower mode and is not on its own list of trusted peers.
    pub is_follower: bool,
    /// Returns whether a member's last ping says that it takes snapshots.
    pub takes_snapshots: Box<dyn Fn(&PeerId) -> bool + Send + Sync>,
}

impl Default for MemberTraits {
    fn default() -> Self {
        Self {
            is_follower: false,
            takes_snapshots: Box::new(|_| false),
        }
    }
}

/// The periodic task that decides, from the kinds of peers in the cluster, whether old DAG history
/// may be deleted.
pub(super) struct CompactionPolicy {
    pub(super) me: PeerId,
    pub(super) network: Network,
    pub(super) db: Db,
    /// Returns the online cluster members: the peers whose last ping has not expired.
    pub(super) members: Arc<dyn Fn() -> Vec<PeerId> + Send + Sync>,
    pub(super) traits: MemberTraits,
    pub(super) long_gone: watch::Receiver<Vec<PeerId>>,
    /// Whether this peer has addresses and has met nobody. They may be Go peers.
    pub(super) is_isolated: watch::Receiver<bool>,
    pub(super) commands: mpsc::Sender<Cmd>,
    pub(super) config: Compaction,
    pub(super) trust: Arc<Trust>,
    pub(super) announced: Arc<AnnouncedHeads>,
}

/// The heads that each peer announced since the last compaction round. Untrusted peers are
/// included, because a read-only follower can also be a Go peer whose stale pins need correcting.
#[derive(Default)]
pub(super) struct AnnouncedHeads(
    /// The latest heads of each peer. Locked when a gossip message is checked and once per
    /// compaction round; never held across an await.
    Mutex<HashMap<PeerId, Vec<Cid>>>,
);

impl AnnouncedHeads {
    pub(super) fn record(&self, peer: PeerId, heads: &[Cid]) {
        let mut announced = self.0.lock();
        let has_space = announced.len() < MAX_ANNOUNCERS || announced.contains_key(&peer);
        if !heads.is_empty() && has_space {
            let kept = heads.iter().take(MAX_ANNOUNCED_HEADS).copied().collect();
            announced.insert(peer, kept);
        }
    }
}

/// State that the compaction policy carries from one round to the next.
#[derive(Default)]
struct RoundState {
    /// The time since which all members have been Rust peers.
    rust_only_since: Option<Instant>,
    /// Connected members that did not advertise the snapshot protocol in the last compaction round,
    /// and so may be Go peers.
    without_protocol: Vec<PeerId>,
    /// The peer that was last logged as preventing compaction.
    logged: Option<PeerId>,
    /// The position at which the next search for superseded adds (older versions of rewritten pins)
    /// resumes.
    cursor: Vec<u8>,
    /// The plan for removing old versions of pins that all members confirmed in the previous
    /// compaction round. Each member responded with its own DAG heads. The plan runs one round
    /// later, so that this peer has time to merge those heads.
    confirmed: Option<Plan>,
}

/// The other cluster members, by what is known about their implementation.
struct MemberKinds {
    /// All online members that count.
    live: Vec<PeerId>,
    /// The online members that advertise the snapshot protocol, or say so in their pings.
    rust_peers: Vec<PeerId>,
    /// The online members that do neither, or not yet.
    others: Vec<PeerId>,
    /// Those of `others` that were connected without it in two consecutive rounds.
    go_peers: Vec<PeerId>,
    /// The offline members that were never identified as Rust peers.
    offline: Vec<PeerId>,
}

impl CompactionPolicy {
    /// Builds the callback that tells the announcer whether a Go peer may be waiting for a
    /// checkpoint, the replacement for deleted history
    /// ([`Announcer::awaits_checkpoint`](super::announce::Announcer::awaits_checkpoint)).
    pub(super) fn awaits_checkpoint(&self) -> Box<dyn Fn(usize) -> bool + Send + Sync> {
        let network = self.network.clone();
        let db = self.db.clone();

        Box::new(move |n_subscribers| {
            let n_rust_peers = network
                .connected_peers()
                .iter()
                .filter(|peer| network.speaks(peer, PROTOCOL))
                .count();

            // A database read error can be ignored here, because the CRDT's worker thread reports
            // database failures.
            n_subscribers > n_rust_peers && kv::read(&db, core::needs_checkpoint).unwrap_or(false)
        })
    }

    /// Returns how long a new Go member may have to wait for a checkpoint (DAG nodes that contain
    /// the whole pinset): the time until its first ping arrives, plus two compaction rounds.
    pub(super) fn checkpoint_delay(&self) -> Duration {
        self.config
            .check_interval
            .to_std()
            .saturating_mul(2)
            .saturating_add(FIRST_PING_TIMEOUT)
    }

    /// Spawns the task that runs one compaction round per `check_interval`.
    pub(super) fn spawn(self, tasks: &Tasks) {
        tasks.spawn_until_stopped("crdt history", async move {
            let mut round = RoundState::default();
            loop {
                tokio::time::sleep(self.config.check_interval.to_std()).await;
                if let Err(cause) = self.run_round(&mut round).await {
                    error!(target: "crdt", "error looking after the history: {cause}");
                }
            }
        });
    }

    async fn run_round(&self, round: &mut RoundState) -> Result<(), core::Error> {
        let confirmed = round.confirmed.take();
        if *self.is_isolated.borrow() {
            round.rust_only_since = None;
            return Ok(());
        }

        let members = self.classify_members(round)?;
        let (is_compacted, needs_checkpoint) = kv::read(&self.db, |view| {
            Ok::<_, store::Error>((core::is_compacted(view)?, core::needs_checkpoint(view)?))
        })?;

        if let Some(peer) = members.others.first().or(members.offline.first()) {
            round.rust_only_since = None;
            let is_go_peer = members.go_peers.contains(peer) || members.offline.contains(peer);
            if is_go_peer && round.logged != Some(*peer) {
                round.logged = Some(*peer);
                info!(
                    target: "crdt",
                    routine = true,
                    "{peer} is, or may be, a Go peer: the history of the pinset is kept while it \
                     is a member"
                );
            }

            if is_compacted {
                self.send(HistoryCmd::DisableCompaction).await;
            }
            self.update_go_peers(members, needs_checkpoint).await;
            return Ok(());
        }

        round.logged = None;
        let rust_only_since = *round.rust_only_since.get_or_insert_with(Instant::now);
        if !is_compacted {
            if rust_only_since.elapsed() >= self.config.delay.to_std() && self.is_history_long()? {
                let which = if self.traits.is_follower {
                    "trusted members"
                } else {
                    "members"
                };
                info!(
                    target: "crdt",
                    routine = true,
                    "history compaction is enabled, because all {which} are Rust peers"
                );
                self.send(HistoryCmd::EnableCompaction).await;
            }
            return Ok(());
        }

        let compact = HistoryCmd::Compact {
            n_kept: ROUNDS_KEPT,
        };
        self.send(compact).await;
        self.release_free_space().await;

        // A follower may have ignored a Go peer, and the trusted peers prune for it anyway.
        if self.traits.is_follower {
            return Ok(());
        }

        // Pruning removes old versions of pins with tombstones, but a Go peer unpins at every
        // tombstone, even if a newer version remains. So pruning waits until compaction has deleted
        // blocks. A Go peer that joins after that gets the whole pinset instead of the history, and
        // never sees those tombstones.
        if let Some(plan) = confirmed {
            self.send(HistoryCmd::Prune(plan)).await;
        } else if needs_checkpoint {
            round.confirmed = self.plan_pruning(&mut round.cursor, members.live).await?;
        }
        Ok(())
    }

    /// Sorts the other members by their implementation, and records which ones are Rust peers.
    fn classify_members(&self, round: &mut RoundState) -> Result<MemberKinds, store::Error> {
        let mut live = (self.members)();
        live.retain(|peer| *peer != self.me && self.counts(peer));
        let (rust_peers, others): (Vec<_>, Vec<_>) = live
            .iter()
            .copied()
            .partition(|peer| self.takes_snapshots(peer));

        // A peer advertises its protocols only shortly after connecting. So it counts as a Go peer
        // only if it lacks the snapshot protocol in two consecutive compaction rounds.
        let connected = self.network.connected_peers();
        let mut without_protocol = others.clone();
        without_protocol.retain(|peer| connected.contains(peer));
        let mut go_peers = without_protocol.clone();
        go_peers.retain(|peer| round.without_protocol.contains(peer));
        round.without_protocol = without_protocol;

        let mut offline = update_rust_members(&self.db, &self.me, &rust_peers, &live)?;
        offline.retain(|peer| self.counts(peer) && !self.is_long_gone(peer));
        Ok(MemberKinds {
            live,
            rust_peers,
            others,
            go_peers,
            offline,
        })
    }

    /// Returns whether this peer must keep the history for a member that needs it.
    fn counts(&self, peer: &PeerId) -> bool {
        !self.traits.is_follower || self.trust.is_trusted(peer)
    }

    fn takes_snapshots(&self, peer: &PeerId) -> bool {
        self.network.speaks(peer, PROTOCOL) || (self.traits.takes_snapshots)(peer)
    }

    fn is_long_gone(&self, peer: &PeerId) -> bool {
        self.long_gone.borrow().contains(peer)
    }

    /// Has a checkpoint written for the Go members, or else corrections of their outdated pins.
    async fn update_go_peers(&self, members: MemberKinds, needs_checkpoint: bool) {
        let MemberKinds {
            rust_peers,
            others,
            go_peers,
            ..
        } = members;
        let Some(go_peer) = go_peers.first() else {
            return;
        };

        // Only the trusted Rust peer with the lowest ID writes checkpoints. The writer must be
        // trusted, or the other peers would ignore its DAG nodes. It must also be connected, since
        // a peer that this one cannot reach may never meet the Go peer either.
        let has_other_writer = rust_peers.iter().any(|peer| {
            *peer < self.me && self.trust.is_trusted(peer) && self.network.speaks(peer, PROTOCOL)
        });
        if has_other_writer {
            return;
        }

        if needs_checkpoint {
            info!(
                target: "crdt",
                "writing the whole pinset anew for {go_peer}, since its history has ended"
            );
            self.send(HistoryCmd::Checkpoint).await;
            return;
        }

        let mut announced = std::mem::take(&mut *self.announced.0.lock());
        let heads = others
            .iter()
            .filter_map(|peer| announced.remove(peer))
            .flatten()
            .collect();
        self.send(HistoryCmd::Reconcile { heads, go_peers }).await;
    }

    /// Finds the older versions of rewritten pins. Returns a plan for removing them if every
    /// trusted member confirms that it has merged this peer's current heads.
    async fn plan_pruning(
        &self,
        cursor: &mut Vec<u8>,
        mut peers: Vec<PeerId>,
    ) -> Result<Option<Plan>, core::Error> {
        let db = self.db.clone();
        let mut next = cursor.clone();
        let found = tokio::task::spawn_blocking(move || {
            kv::read(&db, |view| {
                Ok::<_, core::Error>((prune::find(&mut next, view)?, members::all(view)?, next))
            })
        });
        let (plan, members, next) = found
            .await
            .map_err(|cause| store::Error::Database(cause.to_string()))??;

        *cursor = next;
        let Some(mut plan) = plan else {
            return Ok(None);
        };

        let stored = members.into_iter().map(|member| member.peer);
        peers.extend(stored.filter(|peer| !self.is_long_gone(peer)));
        peers.retain(|peer| *peer != self.me && self.trust.is_trusted(peer));
        peers.sort_unstable();
        peers.dedup();

        let local_heads = plan.heads.clone();
        for peer in peers {
            match confirm::request_confirmation(&self.network, peer, &local_heads).await {
                Ok(remote_heads) => plan.heads.extend(remote_heads),
                Err(cause) => {
                    debug!(target: "crdt", %peer, "superseded versions of pins are kept: {cause}");
                    return Ok(None);
                }
            }
        }

        Ok(Some(plan))
    }

    fn is_history_long(&self) -> Result<bool, store::Error> {
        let tables = [Table::Blocks, Table::Adds, Table::Tombs].into_iter();
        let n_bytes: u64 = tables
            .map(|table| self.db.bytes_of(table))
            .sum::<Result<_, _>>()?;

        let allowed = self
            .config
            .history_ratio
            .saturating_mul(self.db.bytes_of(Table::Values)?);
        Ok(n_bytes > self.config.min_history_bytes.max(allowed))
    }

    async fn send(&self, history: HistoryCmd) {
        // Sending only fails if the CRDT's worker thread has stopped, and then the history needs no
        // more maintenance.
        let _ = self.commands.send(Cmd::History(history)).await;
    }

    /// Releases free database pages to the file system if compaction has freed enough of them.
    async fn release_free_space(&self) {
        let db = self.db.clone();
        let released = tokio::task::spawn_blocking(move || {
            let free = db.free_bytes()?;
            let is_worthwhile =
                free >= MIN_FREE_BYTES && free >= db.size_bytes()? / MIN_FREE_DIVISOR;
            if is_worthwhile {
                db.punch_holes()
            } else {
                Ok(0)
            }
        });

        if let Ok(Err(cause)) = released.await {
            error!(target: "crdt", "error giving back room on disk: {cause}");
        }
    }
}

/// Records which members are Rust peers. Returns the offline members that may be Go peers.
fn update_rust_members(
    db: &Db,
    me: &PeerId,
    rust_peers: &[PeerId],
    live: &[PeerId],
) -> Result<Vec<PeerId>, store::Error> {
    let row = |peer: &PeerId| [RUST_PEER_PREFIX, &peer.to_bytes()].concat();
    let (known, members) = kv::read(db, |view| {
        let mut known = Vec::new();
        view.scan(Table::Meta, RUST_PEER_PREFIX, None, &mut |key, _| {
            known.extend(
                key.strip_prefix(RUST_PEER_PREFIX)
                    .and_then(|id| PeerId::from_bytes(id).ok()),
            );
            std::ops::ControlFlow::Continue(())
        })?;
        let members = members::all(view)?.into_iter().map(|member| member.peer);
        Ok::<_, store::Error>((known, members.collect::<Vec<_>>()))
    })?;

    let forgotten: Vec<PeerId> = known
        .iter()
        .copied()
        .filter(|peer| !live.contains(peer) && !members.contains(peer))
        .collect();
    let new: Vec<PeerId> = rust_peers
        .iter()
        .copied()
        .filter(|peer| !known.contains(peer))
        .collect();

    if !forgotten.is_empty() || !new.is_empty() {
        kv::write(db, |t| {
            for peer in &forgotten {
                t.delete(Table::Meta, &row(peer))?;
            }
            for peer in &new {
                t.put(Table::Meta, &row(peer), b"")?;
            }
            Ok::<_, store::Error>(())
        })?;
    }

    let is_offline = |peer: &PeerId| peer != me && !live.contains(peer) && !known.contains(peer);
    Ok(members.into_iter().filter(is_offline).collect())
}

#[cfg(test)]
mod tests {
    use libp2p::identity::Keypair;
    use net::NetworkArgs;

    use super::*;

    /// A member that is online and has no connection to the peer under test.
    #[derive(Clone, Copy)]
    struct Unconnected {
        is_trusted: bool,
        takes_snapshots: bool,
    }

    /// Returns whether a peer with one other member enables compaction.
    async fn compacts(is_follower: bool, member: Unconnected) -> bool {
        let tasks = Tasks::new();
        let config = cluster_config::Cluster {
            listen_multiaddress: vec!["/ip4/127.0.0.1/tcp/0".parse().unwrap()],
            mdns_interval: cluster_types::go::time::Duration(0),
            ..cluster_config::Cluster::default()
        };
        let args = NetworkArgs {
            gate: net::Gate::default(),
            keypair: Keypair::generate_ed25519(),
            secret: Some([7; 32]),
            config: &config,
            peerstore: Vec::new(),
            tasks: tasks.clone(),
        };
        let network = Network::start(args).await.unwrap();

        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path(), 1 << 24).unwrap();
        kv::write(&db, |t| t.put(Table::Blocks, b"node", b"history")).unwrap();

        let me = network.local_peer();
        let other = PeerId::random();
        let traits = MemberTraits {
            is_follower,
            takes_snapshots: Box::new(move |_| member.takes_snapshots),
        };
        let (commands, mut sent) = mpsc::channel(1);
        let policy = CompactionPolicy {
            me,
            network,
            db,
            members: Arc::new(move || vec![other]),
            traits,
            long_gone: watch::channel(Vec::new()).1,
            is_isolated: watch::channel(false).1,
            commands,
            config: Compaction {
                delay: cluster_types::go::time::Duration(0),
                min_history_bytes: 0,
                history_ratio: 0,
                ..Compaction::default()
            },
            trust: Arc::new(Trust::new(me, false, member.is_trusted.then_some(other))),
            announced: Arc::default(),
        };

        policy.run_round(&mut RoundState::default()).await.unwrap();
        tasks.stop();
        matches!(
            sent.try_recv(),
            Ok(Cmd::History(HistoryCmd::EnableCompaction))
        )
    }

    #[tokio::test]
    async fn unconnected_member_is_a_rust_peer_if_its_ping_says_so() {
        for is_trusted in [false, true] {
            for takes_snapshots in [false, true] {
                let member = Unconnected {
                    is_trusted,
                    takes_snapshots,
                };
                assert_eq!(compacts(false, member).await, takes_snapshots);
            }
        }
    }

    #[tokio::test]
    async fn follower_keeps_the_history_only_for_a_trusted_go_peer() {
        for is_trusted in [false, true] {
            let member = Unconnected {
                is_trusted,
                takes_snapshots: false,
            };
            assert_eq!(compacts(true, member).await, !is_trusted);
        }
    }

    #[test]
    fn offline_member_counts_as_go_peer_until_identified_or_removed() {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path(), 1 << 24).unwrap();
        let [me, rust_peers, unknown] = std::array::from_fn(|_| PeerId::random());
        let remember = |peer| {
            let member = members::Member {
                peer,
                name: String::new(),
                seen_at: 1,
            };
            kv::write(&db, |t| members::put(t, &member)).unwrap();
        };
        for peer in [me, rust_peers, unknown] {
            remember(peer);
        }
        let update_rust_members = |rust_peers: &[PeerId], live: &[PeerId]| {
            update_rust_members(&db, &me, rust_peers, live).unwrap()
        };
        assert_eq!(
            update_rust_members(&[rust_peers], &[rust_peers, unknown]),
            []
        );
        assert_eq!(update_rust_members(&[], &[]), [unknown]);
        kv::write(&db, |t| members::remove(t, &unknown)).unwrap();
        assert_eq!(update_rust_members(&[], &[]), []);
        // Forget that a removed member was a Rust peer, because it may rejoin as a Go peer.
        kv::write(&db, |t| members::remove(t, &rust_peers)).unwrap();
        assert_eq!(update_rust_members(&[], &[]), []);
        remember(rust_peers);
        assert_eq!(update_rust_members(&[], &[]), [rust_peers]);
    }
}
