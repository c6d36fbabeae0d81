//! The operations on a cluster's record of its archives.

use async_trait::async_trait;
use cluster_types::ArchiveState;
use cluster_types::go::time::Time;

use super::Result;

/// What a cluster remembers of the runs of `archive create`.
#[async_trait]
pub trait ArchiveApi: Send + Sync {
    /// Asks the members, and returns the cluster's state.
    async fn state(&self) -> Result<ArchiveState>;
    /// Records that the cluster makes a run, or has restored all of it. `is_good` says that the run
    /// has just been saved, and has left nothing out.
    async fn record_run(&self, id: &str, is_good: bool) -> Result<()>;
    /// Returns when the last good run was saved. It waits only briefly for other members.
    async fn archived_at(&self) -> Option<Time>;
}
