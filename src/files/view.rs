//! Serves the requests about the trash, the quotas and the use of space.

mod census;

use async_trait::async_trait;
use cluster_api::{Items, Result, UsageApi};
use cluster_types::go::time::Duration;
use cluster_types::{
    Cid, CreatedToken, GcReport, Party, QuotaChange, RemovedPin, RestoredPin, SpaceUsage,
    TokenRequest,
};
use macros::outline_futures;
use state::removed::Log;

pub(crate) use self::census::of_guest;
use crate::jobs::undo::Restorer;
use crate::memory::charging_large_pins;
use crate::{Cluster, refuse_follower};

impl Cluster {
    /// Returns the log of the removals that the caller can undo.
    pub(crate) fn log(&self) -> Log {
        if self.is_own_only {
            Log::Guest(self.party.clone())
        } else {
            Log::Cluster
        }
    }

    pub(crate) fn restorer(&self) -> Restorer {
        Restorer {
            log: self.log(),
            author: self.author(),
            needs_content: false,
        }
    }

    fn careful_restorer(&self) -> Restorer {
        Restorer {
            needs_content: true,
            ..self.restorer()
        }
    }
}

#[async_trait]
#[outline_futures]
impl UsageApi for Cluster {
    async fn space(&self) -> Result<SpaceUsage> {
        census::of_cluster(&self.inner).await
    }

    fn trash(&self, since: Option<Duration>) -> Items<RemovedPin> {
        let log = self.log();
        let removed = self.list(move |cluster| cluster.inner.undo.list_with_content(log, since));
        charging_large_pins(removed, |removed| removed.pin.excess_bytes())
    }

    async fn restore_if_present(&self, cid: Cid) -> Result<RestoredPin> {
        self.inner.undo.restore(&self.careful_restorer(), cid).await
    }

    fn restore_present(&self, since: Duration) -> Items<RestoredPin> {
        let restorer = self.careful_restorer();
        self.inner.undo.restore_recent(restorer, since)
    }

    async fn empty_trash(&self, local: bool) -> Result<GcReport> {
        self.inner.mfs.flush().await;
        self.inner.repos.repo_gc_with_sizes(local).await
    }

    async fn create_guest(
        &self,
        request: TokenRequest,
        quota_bytes: Option<u64>,
        creator: &str,
    ) -> Result<CreatedToken> {
        refuse_follower(&self.inner.config)?;
        let tokens = self.token_registry()?;
        tokens
            .create_with_quota(request, quota_bytes, creator)
            .await
    }

    async fn set_quota(&self, name: &str, quota_bytes: Option<u64>) -> Result<QuotaChange> {
        refuse_follower(&self.inner.config)?;

        let mut change = QuotaChange::default();
        change.warning = self.token_registry()?.set_quota(name, quota_bytes).await?;
        change.guest = census::of_guest(&self.inner, &Party::token(name)).await?;
        Ok(change)
    }
}
