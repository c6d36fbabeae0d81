//! Makes the node's garbage collections wait for its cluster peer.
//!
//! The node's pins may be older than its blocks, for example after a restore from a backup. Only
//! the peer can tell, so nothing is collected until it has started and agrees. A node without a
//! cluster peer collects freely.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::task::Tasks;
use blockstore::Repo;
use cluster_types::api::phrases::GC_REFUSED;
use cluster_types::{Cid, api};
use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};

use crate::error::Error;

/// Asks the cluster peer whether the node may collect garbage. The argument is how long the peer
/// may wait for that. The result has the incomplete DAGs whose blocks must stay, or says why the
/// node may not collect.
pub type CollectionCheck =
    Box<dyn Fn(Duration) -> BoxFuture<'static, api::Result<Vec<Cid>>> + Send + Sync>;

/// Handle to the cluster peer's check. Clones share it.
#[derive(Clone)]
pub(crate) struct CollectionGate {
    check: Arc<OnceLock<CollectionCheck>>,
    /// Whether the node has a cluster peer that sets the check.
    expects_check: bool,
}

impl CollectionGate {
    /// Creates the gate, and puts it in front of the automatic collections of `repo`.
    pub(crate) fn start(repo: &Repo, expects_check: bool, tasks: &Tasks) -> Self {
        let gate = Self {
            check: Arc::default(),
            expects_check,
        };
        if !expects_check {
            return gate;
        }

        // Automatic collections run on blocking threads, one at a time.
        let (questions, mut inbox) = mpsc::channel::<oneshot::Sender<api::Result<Vec<Cid>>>>(1);
        repo.collector().set_gate(Box::new(move || {
            let (respond_to, response) = oneshot::channel();
            // If the task has stopped, the sender is dropped with the question.
            let _ = questions.blocking_send(respond_to);
            let stopped = |_| Err(api::Error::internal(Error::Stopped));
            response.blocking_recv().unwrap_or_else(stopped)
        }));

        let asked = gate.clone();
        tasks.spawn_until_stopped("node collection gate", async move {
            while let Some(respond_to) = inbox.recv().await {
                // A refused write may be waiting, so the collector repeats the question itself.
                let _ = respond_to.send(asked.pass(Duration::ZERO).await);
            }
        });
        gate
    }

    /// Sets the cluster peer's check. Only the first call has an effect.
    pub(crate) fn set_check(&self, check: CollectionCheck) {
        let _ = self.check.set(check);
    }

    /// Waits about `timeout` for permission to collect, like a [`CollectionCheck`].
    pub(crate) async fn pass(&self, timeout: Duration) -> api::Result<Vec<Cid>> {
        match self.check.get() {
            Some(check) => check(timeout).await,
            None if !self.expects_check => Ok(Vec::new()),
            None => Err(api::Error::internal(format!(
                "{GC_REFUSED}: the cluster peer has not started yet; try again later"
            ))),
        }
    }
}
