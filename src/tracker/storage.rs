//! Keeps this peer from confirming any replica while one of its disks has failed. The daemon may
//! still list its pins then, from memory.

use kubo::Probed;
use tokio::time::Instant;

use super::{Shared, Tracker};

/// Why this peer cannot store content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StorageFault {
    /// Names the disk and its error.
    pub text: String,
    /// When the disk was last known to work.
    pub since: Instant,
}

impl Tracker {
    /// Records the result of the storage probes.
    pub fn set_storage_fault(&self, fault: Option<StorageFault>) {
        let works = fault.is_none();
        let before = std::mem::replace(&mut *self.shared.storage_fault.lock(), fault);
        if works && before.is_some() {
            // The disk may have been replaced.
            self.shared.daemon_watch.withdraw();
        }
    }

    /// Returns why this peer cannot store content, if it cannot.
    pub fn storage_fault(&self) -> Option<StorageFault> {
        self.shared.storage_fault.lock().clone()
    }

    /// Makes the daemon read the root of a confirmed pin. Successive calls go round the pinset. A
    /// missing root starts a search for others.
    pub async fn probe_read(&self) -> Probed {
        let shared = &self.shared;
        let sample = self.next_sample(&shared.daemon_watch.probe_cursor).await;
        let sample = sample.unwrap_or_default();
        let chosen = (base::task::jitter() * sample.len() as f64) as usize;
        let Some(pin) = sample.get(chosen) else {
            return Probed::Passed;
        };

        let probed = shared.ipfs.probe_read(&pin.cid).await;
        if probed == Probed::Missing {
            shared.roots_suspected.notify_one();
        }
        probed
    }
}

impl Shared {
    /// Fails while a disk has failed, so that the daemon is not believed.
    pub(super) fn require_storage(&self) -> Result<(), kubo::Error> {
        match &*self.storage_fault.lock() {
            Some(fault) => Err(kubo::Error::Reply(fault.text.clone())),
            None => Ok(()),
        }
    }
}
