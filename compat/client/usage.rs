//! The [`RestClient`] methods for the use of space and for quotas.

use cluster_types::go::query::escape;
use cluster_types::go::time::Duration;
use cluster_types::{CreatedToken, GcReport, NO_QUOTA, OWN_SCOPE, QuotaChange, SpaceUsage};
use http::Method;

use super::{RestClient, Result};

impl RestClient {
    /// Returns what takes the space of the cluster (`GET /space`). A guest gets only her own usage.
    pub async fn space_usage(&self) -> Result<SpaceUsage> {
        self.document(Method::GET, "/space").await
    }

    /// Like [`Self::collect_garbage`], with the bytes that each peer has freed. Go peers do not
    /// report them.
    pub async fn empty_trash(&self, local: bool) -> Result<GcReport> {
        self.document(Method::POST, &format!("/ipfs/gc?local={local}&freed=true"))
            .await
    }

    /// Like [`Self::create_own_token`], and sets or lifts the quota of the token's name.
    pub async fn create_guest(
        &self,
        token_name: &str,
        expire_in: Option<Duration>,
        quota_bytes: Option<u64>,
    ) -> Result<CreatedToken> {
        let limits = [
            ("scope", OWN_SCOPE.to_owned()),
            ("quota", quota_text(quota_bytes)),
        ];
        self.create_limited_token(token_name, limits, expire_in)
            .await
    }

    /// Sets or lifts the quota of a token with the scope `own` (`PUT /tokens/{name}/quota`).
    pub async fn set_quota(&self, name: &str, quota_bytes: Option<u64>) -> Result<QuotaChange> {
        let quota = quota_text(quota_bytes);
        let target = format!("/tokens/{}/quota?quota={quota}", escape(name));
        self.document(Method::PUT, &target).await
    }
}

fn quota_text(quota_bytes: Option<u64>) -> String {
    quota_bytes.map_or_else(|| NO_QUOTA.to_owned(), |n_bytes| n_bytes.to_string())
}
