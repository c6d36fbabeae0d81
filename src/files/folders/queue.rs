//! Does the work on one folder in turn. Requests that wait together share a version.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use base::task::Tasks;
use cluster_api::{Error, Result};
use folders::{Applied, Progress, Request};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::host::ClusterHost;

/// Maximum number of requests that share a version, and that wait for one folder.
const MAX_SHARING: usize = 64;
const MAX_WAITING: usize = 1024;

enum Work {
    Apply(Box<Request>, oneshot::Sender<Result<Applied>>),
    Converge(oneshot::Sender<Result<Progress>>),
}

pub(super) struct Queue {
    host: Arc<ClusterHost>,
    tasks: Tasks,
    /// A folder has an entry while a task works on it. The lock is never held across an await.
    waiting: Mutex<HashMap<String, VecDeque<Work>>>,
}

impl Queue {
    pub(super) fn new(host: &Arc<ClusterHost>, tasks: &Tasks) -> Arc<Self> {
        Arc::new(Self {
            host: Arc::clone(host),
            tasks: tasks.clone(),
            waiting: Mutex::default(),
        })
    }

    pub(super) async fn apply(self: &Arc<Self>, id: &str, request: Request) -> Result<Applied> {
        let (respond_to, response) = oneshot::channel();
        self.push(id, Work::Apply(Box::new(request), respond_to))?;
        response.await.map_err(stopping)?
    }

    /// Merges the concurrent versions of a folder.
    pub(super) async fn converge(self: &Arc<Self>, id: &str) -> Result<Progress> {
        let (respond_to, response) = oneshot::channel();
        self.push(id, Work::Converge(respond_to))?;
        response.await.map_err(stopping)?
    }

    fn push(self: &Arc<Self>, id: &str, work: Work) -> Result<()> {
        match self.waiting.lock().entry(id.to_owned()) {
            Entry::Occupied(queue) if queue.get().len() >= MAX_WAITING => {
                return Err(Error::too_many_requests(format!(
                    "{MAX_WAITING} changes of the folder are waiting, which is the limit"
                )));
            }
            Entry::Occupied(mut queue) => queue.get_mut().push_back(work),
            Entry::Vacant(slot) => {
                slot.insert(VecDeque::from([work]));
                let worker = Arc::clone(self).work_on(id.to_owned());
                self.tasks.spawn_until_stopped("changing a folder", worker);
            }
        }
        Ok(())
    }

    async fn work_on(self: Arc<Self>, id: String) {
        while let Some(batch) = self.take(&id) {
            let mut requests = Vec::new();
            let mut clients = Vec::new();
            for work in batch {
                match work {
                    // Its client has gone, and so has the protection of the content that it has
                    // staged.
                    Work::Apply(_, client) if client.is_closed() => {}
                    Work::Apply(request, client) => {
                        requests.push(*request);
                        clients.push(client);
                    }
                    Work::Converge(keeper) => {
                        let converged = self.host.job(&id).converge().await;
                        let _ = keeper.send(converged.map_err(Error::from));
                    }
                }
            }

            if !requests.is_empty() {
                let results = self.host.job(&id).apply(&requests).await;
                for (client, result) in clients.into_iter().zip(results) {
                    let _ = client.send(result.map_err(Error::from));
                }
            }
        }
    }

    /// Returns the next work on a folder, or ends its queue.
    fn take(&self, id: &str) -> Option<Vec<Work>> {
        let mut waiting = self.waiting.lock();
        let queue = waiting.get_mut(id)?;
        // The entry goes under the same lock that finds it empty, or a request could be queued
        // without a worker.
        if queue.is_empty() {
            waiting.remove(id);
            return None;
        }
        Some(queue.drain(..queue.len().min(MAX_SHARING)).collect())
    }
}

fn stopping(_: oneshot::error::RecvError) -> Error {
    Error::internal("the peer is stopping")
}
