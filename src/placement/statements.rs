//! What the members remember about a peer for the time when it is silent: whether it has an MFS,
//! which IPNS keys it has published, and whether its drain has ended with a clearance.
//!
//! Each peer has one last-writer-wins register, which travels with the directives. A peer withdraws
//! its clearance before it accepts content.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use blake2::digest::consts::U8;
use blake2::{Blake2b, Digest as _};
use cluster_types::{PeerId, Pin};
use custody::Possession;
use parking_lot::Mutex;
use store::{Kv, kv, move_requests};
use tokio::sync::Semaphore;
use tracing::error;
use wire::statements::{self as messages, Clearance, MAX_IPNS_NAMES, Statement, fingerprint};

use super::coverage::is_on;

/// Maximum number of peers about which a statement is stored. Nothing is presumed of the others.
const MAX_STATEMENTS: usize = 4096;

/// This peer's copy of the statements.
pub(super) struct Statements {
    peer: PeerId,
    db: Arc<dyn Kv>,
    /// The lock is never held across an await.
    state: Arc<Mutex<State>>,
    /// Serialises writes, so that the last one stores the latest statement.
    writing: Semaphore,
}

#[derive(Default)]
struct State {
    by_peer: BTreeMap<PeerId, Statement>,
    /// Number of requests with content that this peer has begun to accept.
    n_begun: u64,
    /// Number of those that are still running.
    n_running: u64,
}

/// Shows later that this peer has accepted no content since the ticket was taken.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ticket(Option<u64>);

/// A guard that keeps this peer from being cleared while it accepts content.
pub struct Acceptance(Arc<Mutex<State>>);

impl Drop for Acceptance {
    fn drop(&mut self) {
        self.0.lock().n_running -= 1;
    }
}

impl Statements {
    /// Loads the statements from the database. Performs blocking I/O.
    pub(super) fn load(db: Arc<dyn Kv>, peer: PeerId) -> Self {
        let rows = kv::read(&*db, move_requests::statements).unwrap_or_else(|cause| {
            error!(target: "cluster", "reading the statements about the peers: {cause}");
            Vec::new()
        });

        let mut state = State::default();
        for row in rows {
            match messages::decode(&row) {
                Ok(statement) => drop(state.merge(statement)),
                Err(cause) => error!(target: "cluster", "reading a statement: {cause}"),
            }
        }

        Self {
            peer,
            db,
            state: Arc::new(Mutex::new(state)),
            writing: Semaphore::new(1),
        }
    }

    pub(super) fn all(&self) -> Vec<Statement> {
        self.state.lock().by_peer.values().cloned().collect()
    }

    /// Returns a hash by which peers detect that their statements differ.
    pub(super) fn digest(&self) -> String {
        let mut hash = Blake2b::<U8>::new();
        for statement in self.state.lock().by_peer.values() {
            // 0.4.0 drops the IPNS names. The version shows that they have changed.
            hash.update(messages::encode(&Statement {
                ipns_names: Vec::new(),
                ..statement.clone()
            }));
        }
        hex::encode(hash.finalize())
    }

    /// Returns the peers that are cleared, each with the issuer of its clearance.
    pub(super) fn cleared(&self) -> Vec<(PeerId, PeerId)> {
        let state = self.state.lock();
        let issuers = state
            .by_peer
            .values()
            .filter_map(|statement| Some((statement.peer, statement.clearance.as_ref()?.issuer)));
        issuers.collect()
    }

    pub(super) fn is_cleared(&self, peer: &PeerId) -> bool {
        self.state.lock().clearance_of(peer).is_some()
    }

    /// Returns whether a peer has said that its MFS may have files.
    pub(super) fn has_mfs(&self, peer: &PeerId) -> bool {
        let state = self.state.lock();
        state.by_peer.get(peer).is_some_and(|found| found.has_mfs)
    }

    /// Returns the published IPNS names whose keys a peer has said that it has.
    pub(super) fn ipns_names(&self, peer: &PeerId) -> Vec<PeerId> {
        let state = self.state.lock();
        let statement = state.by_peer.get(peer);
        statement.map_or_else(Vec::new, |found| found.ipns_names.clone())
    }

    /// Returns what a peer that does not respond possesses of a pin, according to its clearance.
    pub(super) fn presume(&self, peer: &PeerId, pin: &Pin) -> Possession {
        let state = self.state.lock();
        let Some(clearance) = state.clearance_of(peer) else {
            return Possession::Unknown;
        };

        // An upload through another peer may have sent its blocks to the peer since.
        if is_on(pin, peer) {
            return Possession::Unknown;
        }

        let is_listed = clearance.lacking.binary_search(&fingerprint(&pin.cid));
        if is_listed.is_ok() || pin.timestamp.unix() > clearance.at {
            Possession::Nothing
        } else if pin.is_remote(peer) {
            Possession::Blocks
        } else {
            Possession::Unknown
        }
    }

    /// Stores each statement that is newer than the known one.
    pub(super) async fn merge(&self, statements: Vec<Statement>) {
        for statement in statements {
            let peer = statement.peer;
            let has_changed = self.state.lock().merge(statement);
            if has_changed {
                self.save(peer).await;
            }
        }
    }

    /// Takes a ticket before the pins are judged for a clearance.
    pub(super) fn ticket(&self) -> Ticket {
        let state = self.state.lock();
        Ticket((state.n_running == 0).then_some(state.n_begun))
    }

    /// Marks the beginning of a request that may bring content to this peer.
    pub(super) fn accept(&self) -> Acceptance {
        let mut state = self.state.lock();
        state.n_begun += 1;
        state.n_running += 1;
        Acceptance(Arc::clone(&self.state))
    }

    /// Records that the drain of `peer` has ended. Returns whether that is news for the members.
    pub(super) async fn clear(&self, peer: PeerId, clearance: Clearance, ticket: Ticket) -> bool {
        let has_changed = {
            let mut state = self.state.lock();
            let is_outdated = peer == self.peer && ticket.0 != Some(state.n_begun);
            let is_known = state.clearance_of(&peer).is_some_and(|known| {
                let is_listed = |hash| known.lacking.binary_search(hash).is_ok();
                clearance.lacking.iter().all(is_listed)
            });
            !is_outdated && !is_known && state.change(peer, |own| own.clearance = Some(clearance))
        };
        self.save_if(has_changed, peer).await
    }

    /// Withdraws this peer's clearance. Returns whether it had one.
    pub(super) async fn withdraw(&self) -> bool {
        let has_changed = {
            let mut state = self.state.lock();
            state.clearance_of(&self.peer).is_some()
                && state.change(self.peer, |own| own.clearance = None)
        };
        self.save_if(has_changed, self.peer).await
    }

    /// Lets the clearance of another peer lapse. The version stays, so that the peer's own next
    /// statement wins.
    pub(super) async fn revoke(&self, peer: &PeerId) {
        let known = self.state.lock().by_peer.get(peer).cloned();
        let revoked = known.map(|statement| Statement {
            clearance: None,
            ..statement
        });
        self.merge(Vec::from_iter(revoked)).await;
    }

    /// Records whether this peer's MFS may have files. Returns whether that has changed.
    pub(super) async fn set_has_mfs(&self, has_mfs: bool) -> bool {
        let has_changed = self.has_mfs(&self.peer) != has_mfs
            && self
                .state
                .lock()
                .change(self.peer, |own| own.has_mfs = has_mfs);
        self.save_if(has_changed, self.peer).await
    }

    /// Records the published IPNS names of this peer's keys. Returns whether they have changed.
    pub(super) async fn set_ipns_names(&self, names: BTreeSet<PeerId>) -> bool {
        let names: Vec<PeerId> = names.into_iter().take(MAX_IPNS_NAMES).collect();
        let has_changed = self.ipns_names(&self.peer) != names
            && self
                .state
                .lock()
                .change(self.peer, |own| own.ipns_names = names);
        self.save_if(has_changed, self.peer).await
    }

    async fn save_if(&self, has_changed: bool, peer: PeerId) -> bool {
        if has_changed {
            self.save(peer).await;
        }
        has_changed
    }

    /// Writes a peer's statement. If that fails, the other members still remember it.
    async fn save(&self, peer: PeerId) {
        let _writing = self.writing.acquire().await;
        let Some(row) = self.state.lock().by_peer.get(&peer).map(messages::encode) else {
            return;
        };

        let written = kv::write_async(&self.db, move |t| {
            move_requests::put_statement(t, &peer, &row)
        });
        if let Err(cause) = written.await {
            error!(target: "cluster", "storing the statement about {peer}: {cause}");
        }
    }
}

impl State {
    fn clearance_of(&self, peer: &PeerId) -> Option<&Clearance> {
        self.by_peer.get(peer)?.clearance.as_ref()
    }

    /// Writes the next version of a peer's statement. Returns whether it was accepted.
    fn change(&mut self, peer: PeerId, change: impl FnOnce(&mut Statement)) -> bool {
        let mut statement = self.by_peer.get(&peer).cloned().unwrap_or(Statement {
            peer,
            version: 0,
            has_mfs: false,
            ipns_names: Vec::new(),
            clearance: None,
        });
        statement.version = statement.version.saturating_add(1);
        change(&mut statement);
        self.merge(statement)
    }

    /// Keeps the later of two statements. Of equal versions, the one that promises less wins.
    /// Returns whether `statement` has won.
    fn merge(&mut self, statement: Statement) -> bool {
        fn order(statement: &Statement) -> impl Ord {
            let clearance = statement.clearance.as_ref();
            (
                statement.version,
                clearance.is_none(),
                statement.has_mfs,
                clearance,
                &statement.ipns_names,
            )
        }

        let has_won = match self.by_peer.get(&statement.peer) {
            Some(known) => order(known) < order(&statement),
            None => self.by_peer.len() < MAX_STATEMENTS,
        };
        if has_won {
            self.by_peer.insert(statement.peer, statement);
        }
        has_won
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::go::time::Time;
    use cluster_types::testing::samples::pin;

    use super::*;

    fn clearance(issuer: PeerId, lacking: &[&Pin]) -> Clearance {
        Clearance {
            issuer,
            at: 100,
            lacking: lacking.iter().map(|pin| fingerprint(&pin.cid)).collect(),
        }
    }

    #[tokio::test]
    async fn clearance_survives_a_restart_and_speaks_only_for_listed_and_later_pins() {
        let db: Arc<dyn Kv> = Arc::new(store::Mem::new());
        let [peer, other] = [PeerId::random(), PeerId::random()];
        let pin_of = |n: u8, seconds, holder| Pin {
            cid: wire::crdt_pb::node_cid(&[n]),
            timestamp: Time::from_unix(seconds, 0),
            ..pin(1, 1, &[holder])
        };
        let pins = [
            pin_of(0, 100, other),
            pin_of(1, 101, other),
            pin_of(2, 100, other),
            pin_of(3, 101, peer),
        ];

        let statements = Statements::load(Arc::clone(&db), peer);
        assert_eq!(statements.presume(&peer, &pins[0]), Possession::Unknown);
        let ticket = statements.ticket();
        assert!(
            statements
                .clear(peer, clearance(peer, &[&pins[0]]), ticket)
                .await
        );

        let reopened = Statements::load(db, peer);
        let expected = [
            Possession::Nothing,
            Possession::Nothing,
            Possession::Blocks,
            Possession::Unknown,
        ];
        assert_eq!(pins.map(|pin| reopened.presume(&peer, &pin)), expected);
    }

    #[tokio::test]
    async fn peer_that_accepts_content_during_the_count_is_not_cleared() {
        let peer = PeerId::random();
        let statements = Statements::load(Arc::new(store::Mem::new()), peer);

        let before = statements.ticket();
        let acceptance = statements.accept();
        let during = statements.ticket();
        drop(acceptance);

        for ticket in [before, during] {
            assert!(!statements.clear(peer, clearance(peer, &[]), ticket).await);
        }
        let after = statements.ticket();
        assert!(statements.clear(peer, clearance(peer, &[]), after).await);
    }

    #[tokio::test]
    async fn revocation_beats_its_clearance_but_not_a_renewal() {
        let peer = PeerId::random();
        let own = Statements::load(Arc::new(store::Mem::new()), peer);
        let other = Statements::load(Arc::new(store::Mem::new()), PeerId::random());
        own.clear(peer, clearance(peer, &[]), own.ticket()).await;
        other.merge(own.all()).await;

        other.revoke(&peer).await;
        other.merge(own.all()).await;
        own.merge(other.all()).await;
        assert!(!own.is_cleared(&peer) && !other.is_cleared(&peer));

        own.clear(peer, clearance(peer, &[]), own.ticket()).await;
        other.merge(own.all()).await;
        assert!(other.is_cleared(&peer));
        assert_eq!(own.digest(), other.digest());
    }
}
