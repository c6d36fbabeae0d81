//! Whether anything protects the blocks of an upload from garbage collection until they are pinned.
//!
//! Only a receipt shows that another peer protects them. A Go peer sends none, and does not protect
//! them. An earlier release sends none either, and is just as silent if it stops before it has
//! stored them. An upload that nobody is known to protect is acknowledged once it has a replica.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::backoff::Policy;
use cluster_types::{Pin, Purpose, TrackerStatus};
use tokio::time::{Instant, sleep};

use crate::pins::replicas::ReplicaCounter;

/// How long the client of an unprotected upload waits for its first replica.
const REPLICA_TIMEOUT: Duration = Duration::from_mins(10);

/// The pauses between two counts of its replicas.
const BACKOFF: Policy = Policy::new(Duration::from_millis(50), Duration::from_secs(2));

/// Who has failed to protect some blocks of one upload.
#[derive(Default)]
pub(super) struct ProtectionGaps {
    has_local_gap: AtomicBool,
    has_remote_gap: AtomicBool,
}

impl ProtectionGaps {
    /// Records that this peer does not protect some of the blocks.
    pub(super) fn on_local_gap(&self) {
        self.has_local_gap.store(true, Ordering::Relaxed);
    }

    /// Records that other peers have stored some of the blocks, and none is known to protect them.
    pub(super) fn on_remote_gap(&self) {
        self.has_remote_gap.store(true, Ordering::Relaxed);
    }

    /// Returns once a garbage collection can no longer delete the content of a written pin.
    pub(super) async fn wait_until_safe(&self, pin: &Pin, replicas: &ReplicaCounter) -> Result<()> {
        let is_unprotected = self.has_local_gap.load(Ordering::Relaxed)
            && self.has_remote_gap.load(Ordering::Relaxed);
        if !is_unprotected {
            return Ok(());
        }

        let deadline = Instant::now() + REPLICA_TIMEOUT;
        let mut backoff = BACKOFF.start();
        loop {
            let count = replicas.count(pin, Purpose::Report).await;
            let statuses = || count.lacking.iter().map(|peer| peer.status);

            // An untrusted peer is believed, as it was when it received the blocks.
            if count.confirmed > 0 || statuses().any(|status| status == TrackerStatus::PINNED) {
                return Ok(());
            }

            let have_all_failed = statuses().all(|status| {
                status == TrackerStatus::PIN_ERROR || status == TrackerStatus::CLUSTER_ERROR
            });
            if have_all_failed || Instant::now() > deadline {
                return Err(Error::internal(format!(
                    "{} is in the pinset, but no peer has confirmed a replica, and the Go or older \
                     peers that received its blocks may not have kept them; add \
                     the content again",
                    pin.cid
                )));
            }
            sleep(backoff.next_delay()).await;
        }
    }
}
