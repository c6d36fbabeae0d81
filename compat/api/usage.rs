//! The operations on the trash, on quotas and on the use of space.

use async_trait::async_trait;
use cluster_types::go::time::Duration;
use cluster_types::{
    Cid, CreatedToken, GcReport, QuotaChange, RemovedPin, RestoredPin, SpaceUsage, TokenRequest,
};

use super::{Items, Result};

/// The use of space, as returned by [`ClusterApi::usage`](super::ClusterApi::usage).
#[async_trait]
pub trait UsageApi: Send + Sync {
    /// Returns what takes the space. It reads the whole pinset, unless the caller is a guest.
    async fn space(&self) -> Result<SpaceUsage>;

    /// Lists the removed pins, the most recent first, and says whether their content is still there.
    fn trash(&self, since: Option<Duration>) -> Items<RemovedPin>;

    /// Restores a removed pin, unless its content is gone.
    async fn restore_if_present(&self, cid: Cid) -> Result<RestoredPin>;

    /// Like [`Self::restore_if_present`], for the pins that were removed within `since`.
    fn restore_present(&self, since: Duration) -> Items<RestoredPin>;

    /// Collects garbage, and reports the bytes that each peer has freed.
    async fn empty_trash(&self, local: bool) -> Result<GcReport>;

    /// Creates a token with the scope `own`, and sets or lifts the quota of its name.
    async fn create_guest(
        &self,
        request: TokenRequest,
        quota_bytes: Option<u64>,
        creator: &str,
    ) -> Result<CreatedToken>;

    /// Sets or lifts the quota of the tokens with this name.
    async fn set_quota(&self, name: &str, quota_bytes: Option<u64>) -> Result<QuotaChange>;
}
