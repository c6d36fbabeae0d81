//! What `archive create` and `archive restore` ask of a peer.

use cluster_api::Result;
use cluster_types::ArchiveState;
use cluster_types::go::time::Time;
use tracing::warn;

use super::Archives;
use super::record::Record;
use crate::Peer;
use crate::tokens::Tokens;

impl Peer {
    /// Asks the members, and returns the cluster's state. Only an administrator may get the names of
    /// users and tokens.
    pub async fn archive_state(&self, is_admin: bool) -> Result<ArchiveState> {
        let archives = &self.archives;
        let mut state = ArchiveState::default();
        let settings = &mut state.settings;

        let oldest_other = if is_admin {
            *settings = archives.own_settings().await;
            let tokens = self.tokens.get().map(Tokens::list).unwrap_or_default();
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
        state.never_stored = self.health.never_stored().await?;
        Ok(state)
    }
}

impl Archives {
    /// Records a run, and tells the members. `is_good` says that it has left nothing out.
    pub async fn record_run(&self, id: &str, is_good: bool) -> Result<()> {
        let archived_at = is_good.then(|| Time::now().truncate_to_secs());
        self.merge(Record {
            runs: [id.to_owned()].into(),
            archived_at,
        })
        .await?;
        self.exchange(None).await.map(drop)
    }

    /// Returns when the last good run was saved.
    pub async fn archived_at(&self) -> Option<Time> {
        let record = self.recent().await;
        record
            .inspect_err(|cause| warn!(target: "cluster", "reading the archive runs: {cause}"))
            .ok()?
            .archived_at
    }
}
