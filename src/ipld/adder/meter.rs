//! Measures the memory that an import holds, and reports it to the host.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster_types::Block;
use tokio::time::{Instant, timeout};

use super::{Error, Host, MemoryUse};

/// The buffers of the client's connection and of those to the destinations, and the batch that is
/// being filled.
const CONNECTION_BYTES: usize = 768 << 10;

/// A block on its way exists twice, because it is encoded for its destinations.
const N_BLOCK_COPIES: usize = 2;

/// The host hears of changes in steps of this size.
const STEP_BYTES: usize = 256 << 10;

/// The host hears from a working import at least this often.
const REPORT_EVERY: Duration = Duration::from_secs(1);

/// Interval at which an import that waits for memory measures its needs again.
const MEASURE_EVERY: Duration = Duration::from_millis(20);

/// The memory of one import.
pub(super) struct Meter {
    /// `None` if the host does not limit memory.
    host: Option<Arc<dyn Host>>,
    /// The size of the blocks that some destination has not taken yet.
    n_queued_bytes: Arc<AtomicUsize>,
    reported: Option<(MemoryUse, Instant)>,
}

/// The data of a block, which counts as queued until it is dropped.
struct Queued {
    data: Bytes,
    n_queued_bytes: Arc<AtomicUsize>,
}

impl Meter {
    pub(super) fn new(host: &Arc<dyn Host>) -> Self {
        Self {
            host: host.limits_memory().then(|| Arc::clone(host)),
            n_queued_bytes: Arc::default(),
            reported: None,
        }
    }

    /// Makes a block count until its last copy is dropped.
    pub(super) fn track(&self, mut block: Block) -> Block {
        if self.host.is_some() {
            let n_queued_bytes = Arc::clone(&self.n_queued_bytes);
            n_queued_bytes.fetch_add(block.data.len(), Ordering::Relaxed);
            block.data = Bytes::from_owner(Queued {
                data: block.data,
                n_queued_bytes,
            });
        }
        block
    }

    /// Waits until the import may hold its queued blocks, its other buffers and its entries.
    pub(super) async fn charge(
        &mut self,
        n_buffer_bytes: usize,
        n_entry_bytes: usize,
    ) -> Result<(), Error> {
        let Some(host) = &self.host else {
            return Ok(());
        };

        let mut memory = self.measure(n_buffer_bytes, n_entry_bytes);
        let is_known = self
            .reported
            .is_some_and(|(reported, at)| reported == memory && at.elapsed() < REPORT_EVERY);
        if is_known {
            return Ok(());
        }

        // The queued blocks leave meanwhile, so the import may get along with what it has.
        let n_granted_bytes = self.reported.map_or(0, |(last, _)| last.total_bytes);
        loop {
            if let Ok(charged) = timeout(MEASURE_EVERY, host.charge(memory)).await {
                self.reported = Some((memory, Instant::now()));
                return charged;
            }

            memory = self.measure(n_buffer_bytes, n_entry_bytes);
            memory.total_bytes = memory.total_bytes.max(n_granted_bytes);
        }
    }

    fn measure(&self, n_buffer_bytes: usize, n_entry_bytes: usize) -> MemoryUse {
        let n_block_bytes = N_BLOCK_COPIES * self.n_queued_bytes.load(Ordering::Relaxed);
        let rounded = |n_bytes: usize| n_bytes.next_multiple_of(STEP_BYTES) as u64;
        MemoryUse {
            total_bytes: rounded(CONNECTION_BYTES + n_block_bytes + n_buffer_bytes + n_entry_bytes),
            entry_bytes: rounded(n_entry_bytes),
        }
    }
}

impl AsRef<[u8]> for Queued {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.n_queued_bytes
            .fetch_sub(self.data.len(), Ordering::Relaxed);
    }
}
