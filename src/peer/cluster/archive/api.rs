//! Implements `ArchiveApi` for [`Cluster`].

use async_trait::async_trait;
use cluster_compat::api::{ArchiveApi, Result};
use cluster_compat::go::time::Time;
use cluster_compat::types::{ArchiveState, Scope};
use tracing::warn;

use super::record::Record;
use crate::cluster::Cluster;

#[async_trait]
impl ArchiveApi for Cluster {
    async fn state(&self) -> Result<ArchiveState> {
        let archives = &self.inner.archives;
        let mut state = ArchiveState::default();
        let settings = &mut state.settings;
        // The names of users and tokens are for administrators only.
        if self
            .caller
            .as_ref()
            .is_none_or(|token| token.scope == Scope::Admin)
        {
            *settings = archives.own_settings().await;
            let tokens = self
                .inner
                .tokens
                .get()
                .into_iter()
                .flat_map(|tokens| tokens.list());
            let active = tokens
                .map(|token| token.details)
                .filter(|token| token.is_active(Time::now()));
            settings.tokens = active.map(|token| token.name).collect();
            archives.exchange(Some(settings)).await?;
        } else {
            settings.private = archives.configured.get().and_then(|own| own.private);
            settings.partial = true;
            archives.exchange(None).await?;
        }
        Record {
            runs: state.runs,
            archived_at: state.archived_at,
        } = archives.merge(Record::default()).await?;
        state.state_created_at = archives.state_created_at().await?;
        state.never_stored = self.inner.health.never_stored().await?;
        Ok(state)
    }

    async fn record_run(&self, id: &str, is_good: bool) -> Result<()> {
        let archived_at = is_good.then(|| Time::now().truncate_to_secs());
        self.inner
            .archives
            .merge(Record {
                runs: [id.to_owned()].into(),
                archived_at,
            })
            .await?;
        self.inner.archives.exchange(None).await
    }

    async fn archived_at(&self) -> Option<Time> {
        let record = self.inner.archives.recent().await;
        record
            .inspect_err(|cause| warn!(target: "cluster", "reading the archive runs: {cause}"))
            .ok()?
            .archived_at
    }
}
