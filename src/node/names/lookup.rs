//! Chooses the newest IPNS record among those that DHT servers return.

use std::time::{Duration, SystemTime};

use cluster_types::PeerId;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use super::Search;
use super::ipns::SignedRecord;

/// How long a lookup waits for a newer record after it has found the first valid record. Go waits
/// for up to a minute. Our lookup passes over dead servers within this time, so waiting longer
/// would only delay the response.
const NEWER_WAIT: Duration = Duration::from_secs(5);
/// Number of servers that must return the same record before the lookup has a provisional result.
const QUORUM: u64 = 3;
/// How long a newer record may still overtake one that has reached the quorum.
const QUORUM_WAIT: Duration = Duration::from_millis(250);

/// A running DHT search for the records of a name.
pub(super) struct Lookup {
    name: PeerId,
    found: mpsc::Receiver<Vec<u8>>,
    /// The time at which the records must be valid.
    valid_at: SystemTime,
    deadline: Instant,
    /// Number of valid records that may still be read.
    n_remaining: u64,
    best: Option<SignedRecord>,
    /// How often `best` has been returned.
    n_copies: u64,
}

impl Lookup {
    pub(super) fn new(
        name: PeerId,
        found: mpsc::Receiver<Vec<u8>>,
        valid_at: SystemTime,
        search: Search,
    ) -> Self {
        let deadline = Instant::now() + search.timeout;
        Self {
            name,
            found,
            valid_at,
            deadline,
            n_remaining: search.max_records,
            best: None,
            n_copies: 0,
        }
    }

    /// Returns the newest record as soon as a quorum of servers has returned it, or else when the
    /// lookup ends.
    pub(super) async fn provisional(&mut self) -> Option<SignedRecord> {
        let mut decided_at = None;
        while self.read(decided_at.unwrap_or(self.deadline)).await {
            if self.n_copies < QUORUM {
                decided_at = None;
            } else if decided_at.is_none() {
                decided_at = Some(Instant::now() + QUORUM_WAIT);
            }
        }

        self.best.clone()
    }

    /// Returns the newest record when the lookup ends.
    pub(super) async fn finish(mut self) -> Option<SignedRecord> {
        while self.read(self.deadline).await {}
        self.best
    }

    /// Reads one record. Returns false if none arrives in time, or if the lookup has ended.
    async fn read(&mut self, until: Instant) -> bool {
        if self.n_remaining == 0 {
            return false;
        }
        let Ok(Some(bytes)) = timeout_at(until.min(self.deadline), self.found.recv()).await else {
            return false;
        };

        match SignedRecord::read(&self.name, bytes, self.valid_at) {
            Ok(found) => {
                self.n_remaining -= 1;
                self.deadline = self.deadline.min(Instant::now() + NEWER_WAIT);
                match &self.best {
                    Some(best) if *best == found => self.n_copies += 1,
                    Some(best) if best.supersedes(&found) => {}
                    _ => {
                        self.best = Some(found);
                        self.n_copies = 1;
                    }
                }
            }
            Err(cause) => {
                debug!(
                    target: "namesys",
                    name = %self.name,
                    "ignoring an invalid record: {cause}"
                );
            }
        }

        true
    }
}

#[cfg(test)]
mod tests {
    use libp2p::identity::Keypair;

    use super::*;
    use crate::names::ipns::{Record, sign};

    /// Starts a lookup. Returns it with a function that delivers a record with the given sequence
    /// number.
    fn start() -> (Lookup, impl Fn(u64)) {
        let key = Keypair::generate_ed25519();
        let (servers, found) = mpsc::channel(16);
        let lookup = Lookup::new(
            key.public().to_peer_id(),
            found,
            SystemTime::now(),
            Search::default(),
        );
        let deliver = move |sequence| {
            let value = "/ipfs/bafkqaaa".into();
            let expires_at = "2200-01-02T03:04:05Z".into();
            let record = Record {
                value,
                sequence,
                expires_at,
                ttl: Duration::ZERO,
            };
            servers.try_send(sign(&record, &key).unwrap()).unwrap();
        };
        (lookup, deliver)
    }

    #[tokio::test(start_paused = true)]
    async fn quorum_does_not_wait_for_a_slow_server() {
        let (mut lookup, deliver) = start();
        let started = Instant::now();
        [1, 1, 0, 1].into_iter().for_each(&deliver);
        assert_eq!(lookup.provisional().await.unwrap().record.sequence, 1);
        assert!(started.elapsed() < 2 * QUORUM_WAIT);
        deliver(2);
        assert_eq!(lookup.finish().await.unwrap().record.sequence, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn newer_record_needs_its_own_quorum() {
        let (mut lookup, deliver) = start();
        let started = Instant::now();
        [1, 1, 1, 2, 1].into_iter().for_each(&deliver);
        assert_eq!(lookup.provisional().await.unwrap().record.sequence, 2);
        assert!((NEWER_WAIT..2 * NEWER_WAIT).contains(&started.elapsed()));
    }
}
