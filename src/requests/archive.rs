//! Implements `ArchiveApi` for [`Cluster`].

use async_trait::async_trait;
use cluster_api::{ArchiveApi, Result};
use cluster_types::go::time::Time;
use cluster_types::{ArchiveState, Scope};
use macros::outline_futures;
use tracing::warn;

use super::record::Record;
use crate::Cluster;
use crate::tokens::Tokens;

#[async_trait]
#[outline_futures]
impl ArchiveApi for Cluster {
    async fn state(&self) -> Result<ArchiveState> {
        let archives = &self.inner.archives;
        let mut state = ArchiveState::default();
        let settings = &mut state.settings;

        // The names of users and tokens are for administrators only.
        let is_admin = self
            .caller
            .as_ref()
            .is_none_or(|token| token.scope == Scope::Admin);
        let oldest_other = if is_admin {
            *settings = archives.own_settings().await;
            let tokens = self
                .inner
                .tokens
                .get()
                .map(Tokens::list)
                .unwrap_or_default();
            settings.tokens = tokens
                .into_iter()
                .filter(|token| token.details.is_active(Time::now()))
                .map(|token| token.details.name)
                .collect();

            archives.exchange(Some(settings)).await?
        } else {
            settings.partial = true;
            archives.exchange(None).await?
        };

        state.settings.private = archives.placement.privacy().is_content_private().await;

        let record = archives.merge(Record::default()).await?;
        state.runs = record.runs;
        state.archived_at = record.archived_at;
        state.state_created_at = archives.state_created_at().await?;
        state.cluster_created_at = oldest_other.into_iter().chain(state.state_created_at).min();

        let members = archives.placement.membership().listed();
        state.members = members.iter().map(ToString::to_string).collect();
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
        self.inner.archives.exchange(None).await.map(drop)
    }

    async fn archived_at(&self) -> Option<Time> {
        let record = self.inner.archives.recent().await;
        record
            .inspect_err(|cause| warn!(target: "cluster", "reading the archive runs: {cause}"))
            .ok()?
            .archived_at
    }
}
