//! Whether this peer knows the pinset. An empty database is no evidence of an empty pinset.
//!
//! A CRDT peer whose state is new or was cleaned, and that has been told of other members, is
//! *never synchronised* until one of these happens:
//! - It has merged the heads of a trusted peer that knows the pinset.
//! - All peers that it or they have been told of respond, none of them knows the pinset, and it has
//!   merged whatever they have. That is how a new cluster starts. If one of them has lost its
//!   database, this peer inherits that loss.
//! - The operator imports a pinset, or declares the current one complete.
//!
//! Go peers cannot be asked for their heads. They list their pins instead.

mod freshness;
mod guard;
mod lost_database;
mod missed_pins;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_config as config;
use cluster_types::text::enumerate_first;
use cluster_types::{Cid, PeerId, Pin, PinInfo, Replica, TrackerStatus};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use net::SharedNetwork;
use net::rpc::{self, Call, Encoding, Method, NOTHING};
use parking_lot::Mutex;
use state::consensus::Consensus;
use store::{Kv, KvRead, KvWrite, Storage, Table, kv, orphan_candidates, sync_state};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::{error, info, warn};
use wire::encoding::no_argument;
use wire::replicas::{Position, decode_position, encode_position};

use crate::reliance::{Freshness, PinsetUse};
use crate::{Contacts, MemberState, Membership};

/// Timeout for a peer to send its heads.
const HEADS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a peer waits for another's changes before it gives up or asks again.
const MERGE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a backup waits for the members that its majority does not need.
const MINORITY_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a peer without `Cluster.Heads` to list its pins.
const LISTING_TIMEOUT: Duration = Duration::from_secs(120);
/// Number of pins of such a peer that must be in the local pinset.
const MAX_COMPARED_PINS: usize = 10_000;
/// Shortest and longest pause between two rounds of questions.
const PAUSE_BOUNDS: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(10)];
/// A Go peer that has any pins announces its heads within this many rebroadcast intervals.
const REBROADCASTS_UNTIL_EMPTY: u32 = 3;
/// Maximum number of peers that are asked concurrently, and that are awaited.
const MAX_CONCURRENT: usize = 32;
const MAX_AWAITED: usize = 4096;
/// Time after which a waiting peer logs whom it waits for.
const WARN_AFTER: Duration = Duration::from_secs(20);
/// Maximum number of peers that a message names.
const MAX_NAMED: usize = 3;

/// What one peer's response means for this peer.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    /// The peer knows the pinset, and this peer now has it too.
    Synced,
    /// The peer knows the pinset, but did not serve all of its history.
    Partial,
    /// The peer has nothing that this one lacks, but does not know the pinset either. It waits for
    /// these peers.
    Exhausted(Vec<PeerId>),
    /// The peer has not responded, or has changes that have not been merged.
    Open,
}

/// How a round of questions has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Round {
    /// This peer has the pinset of a member that knows it.
    Received,
    /// Nobody knows the pinset, and this peer has whatever the others have.
    Exhausted,
    /// Some peer has yet to respond.
    Open,
}

/// What this peer has received of the pins of a peer that lacks `Cluster.Heads`.
enum Evidence {
    /// Some of its pins may not have arrived yet.
    Incomplete,
    /// Its pins have arrived, and none is older than this peer's state.
    NoOldPins,
    /// Its pins have arrived, and some are older than this peer's state.
    OldPins,
}

/// Asks a peer for its position in the history of the pinset.
pub struct Heads;

impl rpc::Request for Heads {
    type Reply = Position;
    // A follower needs the heads too, and gossip shows them to every peer anyway.
    const METHOD: Method = Method::new("Cluster", "Heads").open();
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |_| NOTHING.to_vec(),
        read: |data| no_argument(data).map(|()| Some(Self)),
        write_reply: |position| encode_position(&position),
        read_reply: |_, data, _| decode_position(data),
    };
}

/// Finds out whether this peer knows the pinset, and brings it up to date before somebody acts on
/// it.
pub struct PinsetSync {
    peer: PeerId,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    rpc: rpc::Client,
    db: Arc<dyn Storage>,
    membership: Arc<Membership>,
    is_follower: bool,
    /// The peers that can supply the pins of a lost database. Those that join later cannot. The
    /// lock is never held across an await.
    suppliers: Mutex<BTreeSet<PeerId>>,
    /// The trusted peers whose last response has reported a lost database. The lock is never held
    /// across an await.
    peers_with_loss: Mutex<BTreeSet<PeerId>>,
    /// Whether the pinset has come from members that may all have missed the latest pins.
    has_outdated_source: AtomicBool,
    max_silence: Duration,
    is_synced: watch::Sender<bool>,
    /// The peers that the last round got no sufficient answer from. No lock is held across an
    /// await.
    unanswered: Mutex<BTreeSet<PeerId>>,
    /// When each peer that can only announce its heads was first reached.
    listening_since: Mutex<BTreeMap<PeerId, Instant>>,
    /// The lock is never held across an await.
    freshness: Mutex<Freshness>,
    /// The purposes that have been refused. The lock is never held across an await.
    waiting: Mutex<BTreeSet<PinsetUse>>,
}

impl PinsetSync {
    /// Reads the stored state. Performs blocking I/O.
    pub fn new(
        config: &config::Cluster,
        contacts: &Contacts,
        membership: Arc<Membership>,
        consensus: Arc<dyn Consensus>,
        network: SharedNetwork,
        db: Arc<dyn Storage>,
        calls: &rpc::Registry,
    ) -> Arc<Self> {
        let peer = network.local_peer();
        let is_alone = membership.named.is_empty() && !membership.has_unnamed;
        let is_synced = match consensus.dag_heads() {
            // A Raft member that has no pins knows that there are none once its consensus is ready.
            None => consensus
                .pinset()
                .is_empty()
                .is_ok_and(|is_empty| !is_empty),
            Some(_) => load(&*db, is_alone).unwrap_or_else(|cause| {
                error!(
                    target: "cluster",
                    "reading whether this peer has received the pinset: {cause}"
                );
                false
            }),
        };
        if is_synced {
            membership.on_pinset_known();
        }

        let this = Arc::new(Self {
            peer,
            rpc: rpc::Client::on(Arc::clone(&network)),
            unanswered: Mutex::new(membership.named.clone()),
            listening_since: Mutex::default(),
            freshness: Mutex::new(Freshness::Unknown),
            max_silence: contacts.rebroadcast_interval * REBROADCASTS_UNTIL_EMPTY,
            is_synced: watch::Sender::new(is_synced),
            suppliers: Mutex::new(lost_database::peers_before_loss(&*db, &membership.named)),
            peers_with_loss: Mutex::default(),
            has_outdated_source: AtomicBool::new(false),
            consensus,
            network,
            db,
            membership,
            is_follower: config.follower_mode,
            waiting: Mutex::default(),
        });

        calls.serve(&this, |this, Heads| async move { Ok(this.position()) });
        this
    }

    /// Returns whether this peer knows the pinset.
    pub fn is_synced(&self) -> bool {
        *self.is_synced.borrow()
    }

    /// Waits until this peer knows the pinset.
    pub async fn synced(&self) {
        // The wait cannot fail, because `self` keeps the sender alive.
        let _ = self
            .is_synced
            .subscribe()
            .wait_for(|is_synced| *is_synced)
            .await;
    }

    /// Returns whether the members share one log, instead of merging their own.
    fn is_raft(&self) -> bool {
        self.consensus.dag_heads().is_none()
    }

    /// Returns whether the first synchronisation waits for a peer. A follower that cannot be
    /// reached does not hold up a peer that can write.
    fn awaits(&self, peer: &PeerId) -> bool {
        let membership = &self.membership;
        let is_absent_follower = !self.is_follower
            && membership.is_follower(peer)
            && !self.rpc.is_connected(peer)
            && membership.uptime() >= membership.time_to_reach();

        let has_left = matches!(
            membership.state_of(peer),
            MemberState::LongGone | MemberState::Removed | MemberState::Foreign
        );
        *peer != self.peer && !has_left && !is_absent_follower && !membership.has_given_up_on(peer)
    }

    fn awaited(&self) -> Vec<PeerId> {
        let named = self.membership.named.iter().copied();
        named.filter(|peer| self.awaits(peer)).collect()
    }

    /// Returns this peer's position for another peer.
    pub fn position(&self) -> Position {
        let is_synced = self.check(PinsetUse::Vouch).is_ok();
        let awaited = if is_synced {
            Vec::new()
        } else {
            self.awaited()
        };
        Position {
            is_synced,
            has_loss: self.database_loss().is_some(),
            may_be_outdated: self.freshness() == Freshness::Unknown,
            heads: self.consensus.dag_heads().unwrap_or_default(),
            awaited,
        }
    }

    /// Takes the operator's word that this peer's pinset is complete.
    pub async fn assume_synced(&self) -> Result<()> {
        if self.is_raft() {
            self.check(PinsetUse::Read)?;
        }

        warn!(target: "cluster", "an operator has declared the pinset of this peer complete");
        self.mark_synced().await?;
        self.forget_loss().await?;
        self.membership.dismiss_addresses();
        self.membership.update_roll();
        *self.freshness.lock() = Freshness::Assumed;
        Ok(())
    }

    async fn mark_synced(&self) -> Result<()> {
        if !self.is_synced() && !self.is_raft() {
            self.write(|t| sync_state::set(t, true)).await?;
        }

        self.is_synced.send_replace(true);
        self.membership.on_pinset_known();
        Ok(())
    }

    async fn write(
        &self,
        job: impl FnOnce(&mut dyn KvWrite) -> Result<(), store::Error> + Send + 'static,
    ) -> Result<()> {
        kv::write_async(&self.db, job)
            .await
            .map_err(Error::internal)
    }

    /// Fails unless this peer knows the pinset and has the latest changes of the trusted peers that
    /// it is connected to. A Raft member needs a read barrier for the latter.
    pub async fn catch_up(&self) -> Result<()> {
        self.check(PinsetUse::Read)?;
        if self.is_raft() {
            return Ok(());
        }

        let merges = stream::iter(self.trusted_neighbours()).map(|peer| async move {
            // A peer that cannot be asked has no changes to offer.
            let Ok(position) = self.position_of(peer).await else {
                return Ok(());
            };
            if self.merge_in_time(peer, &position.heads).await {
                return Ok(());
            }
            Err(Error::internal(format!(
                "this peer is still fetching the changes of {peer}; try again later"
            )))
        });
        merges.buffer_unordered(MAX_CONCURRENT).try_collect().await
    }

    /// Fetches the changes of a trusted CRDT member for at most `limit`, and returns whether some
    /// are still missing. Announcements alone do not bring them if the member uses another topic.
    pub async fn lags_behind(&self, peer: PeerId, limit: Duration) -> bool {
        if self.is_raft() || !self.consensus.is_trusted(&peer) {
            return false;
        }

        // A Go peer does not tell its heads, and the caller notices a silent member by itself.
        let Ok(Position { heads, .. }) = self.position_of(peer).await else {
            return false;
        };
        if !self.consensus.has_merged(&heads) {
            let _ = timeout(limit, self.consensus.merge_heads(Some(peer), &heads)).await;
        }
        !self.consensus.has_merged(&heads)
    }

    /// Returns the heads of some connected CRDT peers that this one does not trust. If they are not
    /// merged after a catch-up, their peer has changes that this one ignores.
    pub async fn untrusted_heads(&self) -> Vec<(PeerId, Vec<Cid>)> {
        let mut peers = self.network.connected_peers();
        peers.retain(|peer| {
            !self.consensus.is_trusted(peer) && self.network.speaks(peer, rpc::PROTOCOL)
        });
        peers.truncate(MAX_CONCURRENT);

        let questions = peers.into_iter().map(|peer| async move {
            let position = self.position_of(peer).await.ok()?;
            Some((peer, position.heads))
        });
        let responses = future::join_all(questions.collect::<Vec<_>>()).await;
        responses.into_iter().flatten().collect()
    }

    /// Merges the heads of a peer. Returns `false` if that takes longer than [`MERGE_TIMEOUT`].
    async fn merge_in_time(&self, peer: PeerId, heads: &[Cid]) -> bool {
        let merged = self.consensus.merge_heads(Some(peer), heads);
        timeout(MERGE_TIMEOUT, merged).await.is_ok()
    }

    /// Fails unless a majority of `members` confirms that this peer has all of their changes.
    /// Returns those that have not confirmed it. One that is long gone counts, but is not waited
    /// for. A Raft member needs a read barrier instead.
    pub async fn confirm_with_majority(&self, mut members: Vec<PeerId>) -> Result<Vec<PeerId>> {
        if self.is_raft() {
            return Ok(Vec::new());
        }

        let n_members = members.len();
        let n_needed = n_members / 2 + 1;
        let minority_deadline = Instant::now() + MINORITY_TIMEOUT;
        let mut silent = members.clone();
        members.retain(|peer| !self.membership.is_long_gone(peer));
        let mut confirmations = stream::iter(members)
            .map(|peer| async move { self.confirms(peer).await.then_some(peer) })
            .buffer_unordered(MAX_CONCURRENT)
            .filter_map(future::ready);

        for n_confirmed in 0..n_needed {
            let Some(peer) = confirmations.next().await else {
                return Err(Error::internal(format!(
                    "it has compared its pinset with only {n_confirmed} of {n_members} members, \
                     itself included"
                )));
            };
            silent.retain(|other| *other != peer);
        }

        // A write needs no majority, so any member may have changes that the others lack.
        while let Ok(Some(peer)) = timeout_at(minority_deadline, confirmations.next()).await {
            silent.retain(|other| *other != peer);
        }
        Ok(silent)
    }

    async fn confirms(&self, peer: PeerId) -> bool {
        if peer == self.peer {
            return true;
        }

        match self.position_of(peer).await {
            Ok(position) => position.is_synced && self.merge_in_time(peer, &position.heads).await,
            Err(rpc::Error::Server(_)) => {
                // A pin that the peer lists may still be on its way here.
                for pause in [Duration::ZERO, PAUSE_BOUNDS[0], PAUSE_BOUNDS[0] * 10] {
                    sleep(pause).await;
                    if self.compare_pins(peer).await != Answer::Open {
                        return true;
                    }
                }
                false
            }
            Err(_) => false,
        }
    }

    /// Asks the other peers until this one knows the pinset. Call this once the consensus is ready.
    pub async fn run(&self) {
        let began = Instant::now();
        let mut has_warned = false;
        let mut partial = BTreeSet::new();

        while let Err(waiting) = self.check(PinsetUse::Read) {
            let round = if self.is_raft() {
                Box::pin(self.ask_raft_members()).await
            } else {
                self.round(&mut partial).await
            };

            if round != Round::Open {
                match Box::pin(self.finish(round)).await {
                    Ok(()) => {
                        self.mark_compared();
                        if has_warned {
                            info!(target: "cluster", routine = true, "this peer has received the pinset");
                        }
                        return;
                    }
                    Err(cause) => error!(
                        target: "cluster",
                        "recording the first synchronisation: {}",
                        cause.message
                    ),
                }
            }

            let is_downloading = !self.is_raft() && !self.consensus.is_keeping_up().await;
            if !has_warned && !is_downloading && began.elapsed() >= WARN_AFTER {
                has_warned = true;
                warn!(target: "cluster", "{}", waiting.message);
            }
            sleep((began.elapsed() / 8).clamp(PAUSE_BOUNDS[0], PAUSE_BOUNDS[1])).await;
        }
    }

    /// Ends the first synchronisation.
    async fn finish(&self, round: Round) -> Result<()> {
        if round == Round::Exhausted {
            self.inherit_loss().await?;
        }

        self.try_to_recover(None).await;
        self.mark_synced().await
    }

    /// Asks every peer once. `partial` collects the peers that did not serve all of their history.
    /// If such a peer responds again, it did not fail halfway, and nobody has the rest.
    async fn round(&self, partial: &mut BTreeSet<PeerId>) -> Round {
        let was_partial = std::mem::take(partial);
        let mut asked = BTreeSet::from_iter(self.awaited());
        asked.extend(self.trusted_neighbours());
        let mut wave: Vec<PeerId> = asked.iter().copied().collect();
        let mut unanswered = BTreeSet::new();
        // Connected peers respond first, and one of them may be enough.
        wave.sort_by_cached_key(|peer| !self.rpc.is_connected(peer));

        while !wave.is_empty() {
            let answers = stream::iter(std::mem::take(&mut wave))
                .map(|peer| async move { (peer, self.ask(peer).await) });
            let mut answers = answers.buffer_unordered(MAX_CONCURRENT);
            while let Some((peer, answer)) = answers.next().await {
                match answer {
                    Answer::Synced => return Round::Received,
                    Answer::Partial if was_partial.contains(&peer) => return Round::Received,
                    Answer::Partial => {
                        partial.insert(peer);
                        unanswered.insert(peer);
                    }
                    Answer::Open => {
                        unanswered.insert(peer);
                    }
                    Answer::Exhausted(awaited) => {
                        for other in awaited {
                            if self.awaits(&other)
                                && asked.len() < MAX_AWAITED
                                && asked.insert(other)
                            {
                                wave.push(other);
                            }
                        }
                    }
                }
            }
        }

        let is_complete =
            unanswered.is_empty() && !(self.membership.has_unnamed && asked.is_empty());
        *self.unanswered.lock() = unanswered;
        if is_complete {
            Round::Exhausted
        } else {
            Round::Open
        }
    }

    async fn ask(&self, peer: PeerId) -> Answer {
        let position = match self.position_of(peer).await {
            Ok(position) => position,
            Err(rpc::Error::Server(_)) => return self.compare_pins(peer).await,
            Err(_) => return Answer::Open,
        };

        if !self.consensus.is_trusted(&peer) {
            let own = self.consensus.dag_heads().unwrap_or_default();
            let has_more = position.heads.iter().any(|head| !own.contains(head));
            return if has_more {
                Answer::Open
            } else {
                Answer::Exhausted(Vec::new())
            };
        }

        if !self.merge_in_time(peer, &position.heads).await {
            return Answer::Open;
        }

        let is_caught_up = self.consensus.is_caught_up().await;
        if position.is_synced && is_caught_up {
            Answer::Synced
        } else if position.is_synced {
            Answer::Partial
        } else if is_caught_up {
            Answer::Exhausted(position.awaited)
        } else {
            Answer::Open
        }
    }

    /// Judges a peer that lacks `Cluster.Heads`. Such a peer is taken to know the pinset if it has
    /// a pin that is older than this peer's state. A newer pin shows nothing, because a cleaned
    /// peer accepts and replicates writes.
    async fn compare_pins(&self, peer: PeerId) -> Answer {
        let evidence = match timeout(LISTING_TIMEOUT, self.check_listed_pins(peer)).await {
            Ok(Ok(evidence)) => evidence,
            Ok(Err(rpc::Error::Authorization(_))) => self.check_announced_pins(peer).await,
            _ => Evidence::Incomplete,
        };

        match evidence {
            Evidence::Incomplete => Answer::Open,
            Evidence::OldPins if self.consensus.is_trusted(&peer) => {
                if self.consensus.is_caught_up().await {
                    Answer::Synced
                } else {
                    Answer::Partial
                }
            }
            Evidence::OldPins | Evidence::NoOldPins => Answer::Exhausted(Vec::new()),
        }
    }

    /// Looks up the first pins that a peer lists in the local pinset.
    async fn check_listed_pins(&self, peer: PeerId) -> Result<Evidence, rpc::Error> {
        let pinset = self.consensus.pinset();
        let filter = wire::status::encode_filter(TrackerStatus::UNDEFINED);
        let mut replies = self
            .rpc
            .stream(peer, Call::StatusAll, stream::iter([filter.into()]).boxed())
            .take(MAX_COMPARED_PINS);

        let mut evidence = Evidence::NoOldPins;
        while let Some(reply) = replies.try_next().await? {
            let row = wire::status::decode(&reply, peer)?;
            if is_unpin(&row) {
                continue;
            }

            let Ok(Some(pin)) = pinset.get(&row.cid) else {
                return Ok(Evidence::Incomplete);
            };
            if self.is_old(&pin) {
                evidence = Evidence::OldPins;
            }
        }
        Ok(evidence)
    }

    /// Judges a peer that does not trust this one by the first page of the local pinset. Such a
    /// peer only announces its heads, and announces nothing if it has none.
    async fn check_announced_pins(&self, peer: PeerId) -> Evidence {
        let reached_at = *self
            .listening_since
            .lock()
            .entry(peer)
            .or_insert_with(Instant::now);
        let Ok(page) = self.consensus.pinset().pages().try_next().await else {
            return Evidence::Incomplete;
        };
        let page = page.unwrap_or_default();

        if page.is_empty() && reached_at.elapsed() < self.max_silence {
            Evidence::Incomplete
        } else if page.iter().any(|pin| self.is_old(pin)) {
            Evidence::OldPins
        } else {
            Evidence::NoOldPins
        }
    }

    fn is_old(&self, pin: &Pin) -> bool {
        kv::read(&*self.db, |view| predates_state(view, pin)).unwrap_or(false)
    }

    async fn position_of(&self, peer: PeerId) -> Result<Position, rpc::Error> {
        let position = self.rpc.send(peer, &Heads, Some(HEADS_TIMEOUT)).await?;
        self.note_loss(peer, &position);
        Ok(position)
    }

    fn trusted_neighbours(&self) -> Vec<PeerId> {
        let mut peers = self.network.connected_peers();
        peers.retain(|peer| {
            self.consensus.is_trusted(peer) && self.network.speaks(peer, rpc::PROTOCOL)
        });
        peers
    }
}

/// Returns whether a row of a status list is about a pin that has been removed.
fn is_unpin(row: &PinInfo) -> bool {
    Replica::of(&row.short) == Replica::Retained && row.short.retained.is_none()
}

/// Names the first few of the peers that this one waits for, and counts the rest.
fn name_peers(peers: &BTreeSet<PeerId>) -> String {
    let named: Vec<String> = peers
        .iter()
        .take(MAX_NAMED)
        .map(PeerId::to_string)
        .collect();
    if named.is_empty() {
        return "another member".to_owned();
    }
    enumerate_first(&named, peers.len())
}

/// Returns whether a pin is known to be older than this peer's state. After a cleanup, only the
/// pins that it removed are, because another peer may have been cleaned and restarted earlier.
fn predates_state(view: &dyn KvRead, pin: &Pin) -> Result<bool, store::Error> {
    if view.len(Table::Former)? > 0 {
        return Ok(orphan_candidates::get(view, wire::key::of_cid(&pin.cid).as_bytes())?.is_some());
    }
    Ok(sync_state::waiting_since(view)?.is_some_and(|since| pin.timestamp.unix() < since))
}

/// Returns the stored state. A peer that has been told of nobody founds a cluster, whose pinset it
/// knows.
fn load(db: &dyn Kv, is_alone: bool) -> Result<bool, store::Error> {
    let is_synced = kv::read(db, sync_state::is_synced)?;
    if is_alone && !is_synced {
        kv::write(db, |t| sync_state::set(t, true))?;
    }
    Ok(is_synced || is_alone)
}

#[cfg(test)]
mod tests {
    use cluster_types::go::time::Time;
    use cluster_types::parse_cid;
    use store::Mem;

    use super::*;

    #[test]
    fn only_an_older_or_a_removed_pin_predates_the_state() {
        let db = Mem::new();
        let cid = "QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq";
        sync_state::init(&db).unwrap();
        let new = Pin {
            timestamp: Time::now(),
            ..Pin::new(parse_cid(cid).unwrap())
        };
        let old = Pin {
            timestamp: Time::from_unix(1, 0),
            ..new.clone()
        };
        let predates = |pin: &Pin| kv::read(&db, |view| predates_state(view, pin)).unwrap();
        assert!(predates(&old) && !predates(&new));
        let remove =
            |key: &str| kv::write(&db, |t| t.put(Table::Former, key.as_bytes(), b"")).unwrap();
        remove("/ANOTHER");
        assert!(!predates(&old));
        remove(&wire::key::of_cid(&old.cid));
        assert!(predates(&old));
    }
}
