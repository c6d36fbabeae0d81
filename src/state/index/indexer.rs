//! When the index is built: at a start that finds none, and after most of the pinset has changed at once.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use store::{Db, Error, KvWrite};
use tokio::sync::Notify;
use tracing::error;

use super::{Build, Phase, ValueOf, clear, phase};

/// Pause before a build that has failed begins again.
const FAILURE_PAUSE: Duration = Duration::from_secs(600);

/// A handle on the task that builds the index. The default has no task.
#[derive(Clone, Default)]
pub struct Indexer {
    wanted: Arc<Notify>,
}

/// The index has been removed. Dropping this has it built again.
pub struct Suspension(Indexer);

impl Drop for Suspension {
    fn drop(&mut self) {
        self.0.wanted.notify_one();
    }
}

impl Indexer {
    /// Builds the index of a peer's pinset in the background, whenever it is not there.
    pub fn start(tasks: &Tasks, db: &Db, value_of: ValueOf) -> Self {
        let (kv, scratch) = (Arc::new(db.clone()), db.folder().to_owned());
        let build = Arc::new(Build { kv, value_of, scratch, stop: tasks.token() });
        let indexer = Self::default();
        tasks.spawn("pinset index", indexer.clone().run(build));
        indexer
    }

    /// Removes the index, unless it is being built: sorting the rows of a whole pinset costs less than putting each in its
    /// place. The suspension has to outlive the transaction.
    pub fn suspend(&self, t: &mut dyn KvWrite) -> Result<Option<Suspension>, Error> {
        if phase(t.as_read())? != Phase::Ready {
            return Ok(None);
        }
        clear(t)?;
        Ok(Some(Suspension(self.clone())))
    }

    async fn run(self, build: Arc<Build>) {
        while !build.stop.is_cancelled() {
            let building = Arc::clone(&build);
            match tokio::task::spawn_blocking(move || building.run()).await {
                Ok(Ok(_)) => build.stop.run_until_cancelled(self.wanted.notified()).await,
                Ok(Err(cause)) => {
                    let meanwhile = "queries read the whole pinset meanwhile";
                    error!(target: "dsstate", "building the index of the pinset: {cause}; {meanwhile}");
                    build.stop.run_until_cancelled(tokio::time::sleep(FAILURE_PAUSE)).await
                }
                // a runtime that is shut down builds no more
                Err(_) => return,
            };
        }
    }
}
