//! Starts the Raft engine, and restarts it from durable state after a disk failure once the disk
//! accepts writes again.

use std::sync::Arc;
use std::time::Duration;

use base::task::PanicGuard;
use cluster_types::PeerId;
use openraft::Config;
use openraft::async_runtime::WatchReceiver as _;
use state::consensus::{Error, PinsetEvent};
use state::index::Indexer;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::disk::{Disk, WriteQueue};
use super::error::stop_reason;
use super::incarnation::IncarnationGate;
use super::log::Log;
use super::network::{ClientFactory, Transport};
use super::schema;
use super::state_machine::StateMachine;
use super::types::Engine;
use super::unstable_log::UnstableLog;
use crate::protocol::Member;

/// Interval between attempts to restart the Raft engine after a failure.
const RESTART_BACKOFF: Duration = Duration::from_secs(5);

/// Dependencies for building the Raft engine, at start-up and again after a disk failure.
pub(super) struct EngineDeps {
    pub(super) config: Arc<Config>,
    pub(super) peer: PeerId,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) writes: WriteQueue,
    pub(super) unstable: Arc<UnstableLog>,
    pub(super) events: mpsc::Sender<PinsetEvent>,
    pub(super) indexer: Indexer,
    pub(super) applied: Arc<watch::Sender<u64>>,
    pub(super) progress: Arc<watch::Sender<()>>,
    pub(super) gate: Arc<IncarnationGate>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) disk_stall_timeout: Duration,
    /// A handle that is cloned into each of openraft's tasks, so that a panic in one of them stops
    /// the peer. After such a panic, the Raft state can no longer be trusted.
    pub(super) panic_guard: PanicGuard,
}

impl EngineDeps {
    pub(super) async fn start(&self) -> Result<Engine, Error> {
        self.unstable.reset();

        let state_machine = StateMachine::open(self).await?;
        let log = Log {
            disk: Arc::clone(&self.disk),
            writes: self.writes.clone(),
            unstable: Arc::clone(&self.unstable),
        };

        let metrics = Arc::default();
        let factory = ClientFactory {
            metrics: Arc::clone(&metrics),
            transport: Arc::clone(&self.transport),
            unstable: Arc::clone(&self.unstable),
            disk_stall_timeout: self.disk_stall_timeout,
            _panic_guard: self.panic_guard.clone(),
        };

        let engine = Engine::new(
            Member(self.peer),
            Arc::clone(&self.config),
            factory,
            log,
            state_machine,
        )
        .await;
        let engine = engine.map_err(|cause| Error::Message(cause.to_string()))?;
        metrics.get_or_init(|| engine.metrics());
        Ok(engine)
    }

    /// Restarts the Raft engine whenever it fails, and publishes each new instance through
    /// `engines`.
    pub(super) async fn keep_running(
        self,
        engines: watch::Sender<Engine>,
        stop: CancellationToken,
    ) {
        loop {
            let cause = tokio::select! {
                biased;
                // During shutdown the engine stops too, which must not be logged as a failure.
                () = stop.cancelled() => return,
                cause = wait_until_stopped(&engines) => cause,
            };
            error!(
                target: "raft",
                "this peer takes no part in the cluster's decisions for now: {cause}"
            );

            let engine = self.restart(cause).await;
            info!(target: "raft", "this peer takes part again");
            engines.send_replace(engine);
        }
    }

    /// Tries to restart the engine until it succeeds. `logged` is the failure that was logged last.
    async fn restart(&self, mut logged: String) -> Engine {
        let mut logged_before = String::new();

        loop {
            tokio::time::sleep(RESTART_BACKOFF).await;
            let cause = match self.try_restart().await {
                Ok(engine) => return engine,
                Err(cause) => cause.to_string(),
            };

            // An error is not logged again on every attempt. A full disk alternates between two.
            if !logged.ends_with(&cause) && !logged_before.ends_with(&cause) {
                error!(target: "raft", "this peer still takes no part: {cause}");
                logged_before = std::mem::replace(&mut logged, cause);
            }
        }
    }

    /// Restarts the engine if a test write succeeds. A node that cannot write would only disrupt
    /// the others with elections.
    async fn try_restart(&self) -> Result<Engine, Error> {
        self.writes.clear_error().await;
        self.writes
            .commit(|t| schema::put_test_write(t, true))
            .await?;
        self.writes
            .commit(|t| schema::put_test_write(t, false))
            .await?;
        self.start().await
    }
}

/// Waits until the Raft engine has stopped, and returns the reason.
async fn wait_until_stopped(engines: &watch::Sender<Engine>) -> String {
    let mut metrics = engines.borrow().metrics();
    loop {
        if let Err(cause) = &metrics.borrow_watched().running_state {
            return stop_reason(cause);
        }
        if metrics.changed().await.is_err() {
            return "it has ended".into();
        }
    }
}
