//! The share of `memory_limit` that follows what an upload holds.

use cluster_api::{Error, Result};
use cluster_http::admission::TRANSFER_BYTES;
use cluster_types::values::format_size;
use cluster_types::{AddParams, Party};
use ipld::adder::{self, MemoryUse};

use crate::memory::{Memory, Share};

/// The entries of a guest's or an adder's upload may take the memory for requests divided by this
/// number. They cannot be moved to disk.
const ENTRY_MEMORY_DIVISOR: u64 = 2;

/// The memory of one upload.
pub(super) struct UploadCharge {
    share: Share,
    max_entry_bytes: u64,
}

impl UploadCharge {
    /// Waits until an upload at full speed would fit, so that the running ones can still grow.
    /// Returns `None` if there is no limit.
    pub(super) async fn admit(memory: &Memory, params: &AddParams, party: &Party) -> Option<Self> {
        let capacity = memory.pool()?.capacity();
        let max_entry_bytes = if party.is_restricted() {
            capacity / ENTRY_MEMORY_DIVISOR
        } else {
            u64::MAX
        };

        Some(Self {
            share: memory.take(adder::memory_of(params)).await,
            max_entry_bytes,
        })
    }

    /// Waits until the upload may hold this much.
    pub(super) async fn follow(&self, memory: MemoryUse) -> Result<()> {
        if memory.entry_bytes > self.max_entry_bytes {
            return Err(Error::bad_request(format!(
                "the names of the upload's files and directories need more than {} of the peer's \
                 memory_limit; split it into several uploads",
                format_size(self.max_entry_bytes)
            )));
        }

        self.share.grow(memory.total_bytes).await;
        Ok(())
    }
}

impl Drop for UploadCharge {
    fn drop(&mut self) {
        // The request keeps its share until the client has read the response.
        self.share.resize(TRANSFER_BYTES);
    }
}
