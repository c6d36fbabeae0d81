//! Downloads a snapshot from another Rust peer if walking the DAG takes too long.
//!
//! ```text
//!   worker ──walk start time──▶ client ──request──▶ a trusted Rust peer
//!      ▲                          │ ◀──header, node hashes, entries──┘
//!      └───── install steps ──────┘ (one at a time; the worker responds whether to continue)
//! ```
//!
//! A transfer only starts while ancestors are missing of a head that a trusted peer has announced
//! in a signed message. The server must be trusted too.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::PeerId;
use cluster_types::backoff::Policy;
use net::Network;
use rand::seq::SliceRandom as _;
use store::{Db, KvRead, Table, kv};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use crate::core;
use crate::protocol::context_pb;
use crate::snapshot::digests::Digests;
use crate::snapshot::install::{Declined, InstallStep, Installer};
use crate::transfer_error::{BadResponse, TransferError};
use crate::trust::Trust;

/// How long this peer fetches missing DAG nodes individually before it requests a snapshot instead.
/// Fetching usually finishes sooner.
pub(crate) const INITIAL_BACKOFF: Duration = Duration::from_secs(2);

/// The pauses between attempts while DAG nodes remain missing.
const ATTEMPTS: Policy = Policy::new(INITIAL_BACKOFF, Duration::from_secs(60));

/// If DAG nodes have been missing for this long, a snapshot is installed even if most of its nodes
/// are already merged.
const OVERDUE_AFTER: Duration = Duration::from_secs(60);

/// An attempt ends once this many sources have had no snapshot that is worth installing.
const MAX_UNWANTED: usize = 3;

/// Number of failed attempts in a row after which the cause is logged as a warning.
const WARN_AFTER_ATTEMPTS: u32 = 5;

#[derive(Clone)]
pub(crate) struct SnapshotClient {
    pub(crate) network: Network,
    pub(crate) trust: Arc<Trust>,
    pub(crate) installer: Installer,
    pub(crate) db: Db,
    pub(crate) digests: Arc<Digests>,
}

/// The reason why a snapshot transfer did not complete.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The local replica declined the snapshot, or could not install it.
    #[error("the snapshot was not installed")]
    Unwanted,
    #[error(
        "it or this peer has not downloaded the hashes of old changes yet; start a trusted member \
         that has been in the cluster for longer, or if there is none, run `ipfs-cluster-service \
         state cleanup` on the newer of the two"
    )]
    LacksHistory,
    /// The server, the connection or a local database read failed.
    #[error(transparent)]
    Transfer(#[from] TransferError),
}

impl From<BadResponse> for Failure {
    fn from(cause: BadResponse) -> Self {
        Self::Transfer(cause.into())
    }
}

impl From<Declined> for Failure {
    fn from(Declined: Declined) -> Self {
        Self::Unwanted
    }
}

/// The outcome of asking all sources for a snapshot.
enum Attempt {
    Installed,
    /// No source had a snapshot that is worth installing.
    Unwanted,
    Failed(PeerId, Box<Failure>),
}

/// Returns the pause before an attempt, shortened by up to a half.
///
/// A peer serves no snapshot while it takes one. Two peers that need each other's snapshot can
/// therefore refuse each other, and with equal pauses they would do so for ever.
fn random_pause(n_attempts: u32) -> Duration {
    let share = rand::random_range(0.5..=1.0);
    let pause = ATTEMPTS.delay(n_attempts).mul_f64(share);
    pause.max(ATTEMPTS.first())
}

impl SnapshotClient {
    /// Attempts snapshot transfers whenever fetching missing DAG nodes takes too long. `walking`
    /// has the time since which some have been missing. Returns when the CRDT's worker thread has
    /// stopped.
    pub(crate) async fn run(self, mut walking: watch::Receiver<Option<Instant>>) {
        while walking.wait_for(Option::is_some).await.is_ok() {
            self.attempt_until_installed(&mut walking).await;
        }
    }

    /// Returns once a snapshot is installed, or the current walk has ended.
    async fn attempt_until_installed(&self, walking: &mut watch::Receiver<Option<Instant>>) {
        let walk = *walking.borrow();
        let started_at = Instant::now();
        let mut n_failures = 0;

        for n_attempts in 0.. {
            let walk_ended = async { walking.wait_for(|now| *now != walk).await.is_ok() };
            tokio::select! {
                _ = walk_ended => return,
                () = sleep(random_pause(n_attempts)) => {}
            }

            match self.attempt(started_at.elapsed() >= OVERDUE_AFTER).await {
                Attempt::Installed => return,
                Attempt::Unwanted => n_failures = 0,
                Attempt::Failed(peer, cause) => {
                    n_failures += 1;
                    if n_failures == WARN_AFTER_ATTEMPTS {
                        warn!(
                            target: "crdt",
                            "this peer lacks changes of the pinset, and cannot download a \
                             snapshot from {peer}: {cause}"
                        );
                    }
                }
            }
        }
    }

    /// Tries the peers that serve snapshots until one transfer succeeds.
    async fn attempt(&self, is_overdue: bool) -> Attempt {
        let mut attempt = Attempt::Unwanted;
        let mut n_unwanted = 0;
        for peer in self.snapshot_sources() {
            // Once the walk is overdue, a single source may have what it lacks.
            if n_unwanted >= MAX_UNWANTED && !is_overdue {
                break;
            }

            match self.transfer(peer, is_overdue).await {
                Ok(()) => return Attempt::Installed,
                Err(Failure::Unwanted) => n_unwanted += 1,
                Err(cause) => {
                    debug!(target: "crdt", %peer, "cannot take its pinset: {cause}");
                    attempt = Attempt::Failed(peer, Box::new(cause));
                }
            }
        }
        attempt
    }

    /// Returns the connected, trusted peers that serve snapshots, in random order.
    pub(crate) fn snapshot_sources(&self) -> Vec<PeerId> {
        let mut peers = self.network.connected_peers();
        peers.retain(|peer| {
            self.network.speaks(peer, context_pb::PROTOCOL) && self.trust.is_trusted(peer)
        });
        peers.shuffle(&mut rand::rng());
        peers
    }

    async fn transfer(&self, peer: PeerId, is_overdue: bool) -> Result<(), Failure> {
        let missing = self.installer.missing().await?;
        let is_overdue = is_overdue || missing.is_stuck;
        self.check_offer(peer, missing.nodes, is_overdue).await?;

        self.installer.submit(InstallStep::Begin).await?;
        let outcome = self.install(peer).await;
        if outcome.is_err() {
            let _ = self.installer.submit(InstallStep::Abort).await;
        }
        outcome
    }

    /// Downloads the causal context and the entries of a snapshot, and completes it.
    async fn install(&self, peer: PeerId) -> Result<(), Failure> {
        let header = self.download_context(peer).await?;

        info!(
            target: "crdt",
            "downloading a snapshot of the pinset from {peer}: {} pins",
            header.n_keys
        );
        self.transfer_rows(peer, header.n_keys).await?;

        let end = InstallStep::End { header, from: peer };
        Ok(self.installer.submit(end).await?)
    }

    pub(super) fn n_keys(&self) -> Result<u64, TransferError> {
        self.db
            .len(Table::Values)
            .map_err(|cause| TransferError::Database(cause.into()))
    }

    /// Reads the local database on a blocking thread.
    pub(super) async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn KvRead) -> Result<T, core::Error> + Send + 'static,
    ) -> Result<T, TransferError> {
        let db = self.db.clone();
        Ok(tokio::task::spawn_blocking(move || kv::read(&db, read)).await??)
    }
}
