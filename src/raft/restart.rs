//! A member whose disk has failed: it logs that once, waits until the disk takes writes, and begins anew from what is there.

use std::sync::Arc;
use std::time::Duration;

use base::task::PanicGuard;
use cluster_compat::types::PeerId;
use openraft::Config;
use state::consensus::{Error, PinsetEvent};
use state::index::Indexer;
use store::kv;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::disk::{Disk, Writes};
use super::gate::Gate;
use super::log::Log;
use super::machine::Machine;
use super::network::{Couriers, Transport};
use super::rows;
use super::tail::Tail;
use super::types::Engine;
use crate::protocol::{Member, Vote};

/// Pause before a member looks whether its disk takes writes again.
const PAUSE: Duration = Duration::from_secs(5);

/// What the engine is made of, time and again.
pub(super) struct Parts {
    pub(super) config: Arc<Config>,
    pub(super) peer: PeerId,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) writes: Writes,
    pub(super) tail: Arc<Tail>,
    pub(super) events: mpsc::Sender<PinsetEvent>,
    pub(super) indexer: Indexer,
    pub(super) applied: Arc<watch::Sender<u64>>,
    pub(super) progress: Arc<watch::Sender<()>>,
    pub(super) gate: Arc<Gate>,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) disk_patience: Duration,
    pub(super) max_entries: usize,
    /// Goes to each task of the engine. After a panic its state cannot be trusted, so the peer stops.
    pub(super) panic_guard: PanicGuard,
}

impl Parts {
    pub(super) async fn start(&self) -> Result<Engine, Error> {
        self.tail.reset();
        self.resign().await?;
        let machine = Machine::open(self).await?;
        let log = Log {
            disk: Arc::clone(&self.disk),
            writes: self.writes.clone(),
            tail: Arc::clone(&self.tail),
            covered: machine.covered(),
        };
        let metrics = Arc::default();
        let couriers = Couriers {
            metrics: Arc::clone(&metrics),
            transport: Arc::clone(&self.transport),
            disk: Arc::clone(&self.disk),
            tail: Arc::clone(&self.tail),
            disk_patience: self.disk_patience,
            max_entries: self.max_entries,
            panic_guard: self.panic_guard.clone(),
        };
        let engine = Engine::new(Member(self.peer), Arc::clone(&self.config), couriers, log, machine).await;
        let engine = engine.map_err(|cause| Error::Message(cause.to_string()))?;
        metrics.get_or_init(|| engine.metrics());
        Ok(engine)
    }

    /// A member that led does not go on with its term: others may have entries of it that this disk has lost, and would take new
    /// ones for the same.
    async fn resign(&self) -> Result<(), Error> {
        let vote = kv::read(self.disk.kv(), rows::vote)?;
        match vote.filter(|vote| vote.committed && vote.leader_id.node_id == Member(self.peer)) {
            Some(vote) => {
                self.writes.commit(move |t| rows::put_vote(t, &Vote { committed: false, ..vote })).await
            }
            None => Ok(()),
        }
    }

    /// Starts the engine again whenever it has ended, and hands it to `engines`.
    pub(super) async fn keep_running(self, engines: watch::Sender<Engine>, stop: CancellationToken) {
        loop {
            let mut logged = tokio::select! {
                biased;
                // the engine ends then too, which is no failure
                () = stop.cancelled() => return,
                cause = self.tail.failed() => {
                    // it may have nothing to write that would show it
                    let engine = engines.borrow().clone();
                    let _ = engine.shutdown().await;
                    cause
                }
                cause = end_of(&engines) => cause,
            };
            error!(target: "raft", "this peer takes no part in the cluster's decisions for now: {logged}");
            loop {
                tokio::time::sleep(PAUSE).await;
                match self.begin_again().await {
                    Ok(engine) => {
                        info!(target: "raft", "this peer takes part again");
                        engines.send_replace(engine);
                        break;
                    }
                    // the same cause need not be read every few seconds
                    Err(cause) if logged.ends_with(&cause.to_string()) => {}
                    Err(cause) => {
                        logged = cause.to_string();
                        error!(target: "raft", "this peer still takes no part: {logged}");
                    }
                }
            }
        }
    }

    /// An engine that could not write would only disturb the others with elections.
    async fn begin_again(&self) -> Result<Engine, Error> {
        self.writes.begin_again().await;
        self.writes.commit(|t| rows::put_trial(t, true)).await?;
        self.writes.commit(|t| rows::put_trial(t, false)).await?;
        self.start().await
    }
}

/// Waits until the engine has ended; returns why.
async fn end_of(engines: &watch::Sender<Engine>) -> String {
    let mut metrics = engines.borrow().metrics();
    loop {
        if let Err(cause) = &metrics.borrow().running_state {
            return cause.to_string();
        }
        if metrics.changed().await.is_err() {
            return "it has ended".into();
        }
    }
}
