//! Periodic maintenance of the pinset: restoring pins that the IPFS daemon has lost, and unpinning
//! expired ones.
//!
//! Both jobs run in one loop, so they never overlap.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use base::task::Tasks;
use cluster_config as config;
use cluster_types::go::time::Time;
use futures::StreamExt as _;
use tokio::time::Instant;
use tracing::error;
use tracker::Tracker;

use crate::handles::Handles;
use crate::jobs::expiry::Expiry;

/// The time at which a job runs next, in Unix nanoseconds. Zero means unknown.
#[derive(Default)]
struct NextRun(AtomicI64);

impl NextRun {
    fn set_after(&self, delay: std::time::Duration) {
        let nanos = i64::try_from(delay.as_nanos()).unwrap_or(i64::MAX);
        let at = Time::now().add(cluster_types::go::time::Duration(nanos));
        self.0.store(at.unix_nanos(), Ordering::Relaxed);
    }

    fn get(&self) -> Option<Time> {
        match self.0.load(Ordering::Relaxed) {
            0 => None,
            nanos => Some(Time::from_unix_nanos(nanos)),
        }
    }
}

/// Periodically recovers pins that the IPFS daemon has lost, and unpins expired pins.
pub(crate) struct PinsetWatch {
    config: Arc<config::Cluster>,
    tracker: Tracker,
    tasks: Tasks,
    expiry: Arc<Expiry>,
    recover_at: NextRun,
}

impl PinsetWatch {
    pub(crate) fn new(handles: &Handles, expiry: &Arc<Expiry>) -> Arc<Self> {
        Arc::new(Self {
            config: Arc::clone(&handles.config),
            tracker: handles.tracker.clone(),
            tasks: handles.tasks.clone(),
            expiry: Arc::clone(expiry),
            recover_at: NextRun::default(),
        })
    }

    /// Returns the time at which this peer will next check its IPFS daemon for lost pins, or `None`
    /// until the first check has finished.
    pub(crate) fn next_recover_at(&self) -> Option<Time> {
        self.recover_at.get()
    }

    /// Starts the loop that recovers lost pins immediately and then every `pin_recover_interval`,
    /// and unpins expired pins every `state_sync_interval`. Each interval starts when the previous
    /// run ends.
    pub(crate) fn spawn_pinset_watch(self: &Arc<Self>) {
        let this = Arc::clone(self);
        let stop = self.tasks.token();
        self.tasks.spawn("pinset watch", async move {
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = this.run() => {}
            }
        });
    }

    async fn run(&self) {
        let recover_every = self.config.pin_recover_interval.to_std();
        let sync_every = self.config.state_sync_interval.to_std();
        let mut recover_at = Instant::now();
        let mut sync_at = Instant::now() + sync_every;

        loop {
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(recover_at) => {
                    self.recover_lost_now().await;
                    recover_at = Instant::now() + recover_every;
                    self.recover_at.set_after(recover_every);
                }
                () = tokio::time::sleep_until(sync_at) => {
                    self.expiry.unpin_expired().await;
                    sync_at = Instant::now() + sync_every;
                }
            }
        }
    }

    /// Pins again the content that the IPFS daemon has lost. Failed operations are retried by the
    /// tracker itself.
    pub(crate) async fn recover_lost_now(&self) {
        let mut items = self.tracker.recover_lost();
        while let Some(item) = items.next().await {
            if let Err(cause) = item {
                error!(target: "cluster", "recovering pins: {cause}");
            }
        }
    }
}
