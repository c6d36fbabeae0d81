//! The background task that builds the index: at startup if it is missing, and after a bulk load
//! has dropped it.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use store::{Db, Error, KvWrite};
use tokio::sync::Notify;
use tracing::error;

use super::{Build, Phase, ValueOf, clear, phase};

/// Delay before a failed index build is retried.
const RETRY_DELAY: Duration = Duration::from_secs(600);

/// A handle to the task that builds the index. The default handle has no task.
#[derive(Clone, Default)]
pub struct Indexer {
    wanted: Arc<Notify>,
}

/// A guard for the time during which the index is removed. Dropping the guard triggers a rebuild.
pub struct Suspension(Indexer);

impl Drop for Suspension {
    fn drop(&mut self) {
        self.0.wanted.notify_one();
    }
}

impl Indexer {
    /// Starts the task that builds the index in the background whenever it is missing.
    pub fn start(tasks: &Tasks, db: &Db, value_of: ValueOf) -> Self {
        let kv = Arc::new(db.clone());
        let scratch = db.folder().to_owned();
        let build = Arc::new(Build {
            kv,
            value_of,
            scratch,
            stop: tasks.token(),
        });

        let indexer = Self::default();
        tasks.spawn("pinset index", indexer.clone().run(build));
        indexer
    }

    /// Drops the index for a bulk load, because a sorted rebuild is cheaper than many random
    /// inserts. Returns `None` if the index is not ready. The caller must keep the guard until
    /// after the transaction has committed.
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
                    error!(
                        target: "dsstate",
                        "building the index of the pinset: {cause}; queries read the whole pinset \
                         meanwhile"
                    );
                    build
                        .stop
                        .run_until_cancelled(tokio::time::sleep(RETRY_DELAY))
                        .await
                }
                // The runtime is shutting down, or the build panicked.
                Err(_) => return,
            };
        }
    }
}
