//! Gives a live folder back what the trash has of it: after a change that was concurrent with its
//! removal, and after a removal or a restore that was interrupted.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::Result;
use cluster_types::PeerId;
use folders::{Contact, Host as _};
use peer::{Caller, Peer};
use placement::{Placement, n_closer};
use state::consensus::operation;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::Trash;
use super::folder::{Relation, TrashedFolder};

/// The shortest pause between two searches. It is also how long a member waits for each one that is
/// closer to the folder's last version.
const TURN: Duration = Duration::from_secs(2);

/// After a search, the next one also waits this many times its duration.
const PAUSE_FACTOR: u32 = 20;

/// How long a removal or a restore may take before it counts as interrupted.
const INTERRUPTED_AFTER: Duration = Duration::from_secs(60);

pub(super) struct Revival {
    peer: PeerId,
    placement: Placement,
    trash: Arc<Trash>,
    /// Since when each removed folder has had its relation to a live one, by its ID in the trash.
    waiting: HashMap<String, (Relation, Instant)>,
}

impl Revival {
    pub(super) fn new(peer: &Peer, trash: &Arc<Trash>) -> Self {
        Self {
            peer: peer.id,
            placement: peer.placement.clone(),
            trash: Arc::clone(trash),
            waiting: HashMap::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let mut changes = self.trash.publisher.directory.all.subscribe();
        changes.mark_changed();

        while !self.waiting.is_empty() || changes.changed().await.is_ok() {
            if changes.borrow_and_update().is_empty() {
                self.waiting.clear();
                continue;
            }

            let started_at = Instant::now();
            let found = self.trash.wrapped_folders().await;
            let mut pause = TURN.max(started_at.elapsed() * PAUSE_FACTOR);
            if let Err(cause) = self.revive_due(found).await {
                warn!(target: "cluster", "a folder's history stays in the trash for now: {cause}");
                pause = pause.max(INTERRUPTED_AFTER);
                changes.mark_changed();
            }
            sleep(pause).await;
        }
    }

    async fn revive_due(&mut self, found: Result<Vec<TrashedFolder>>) -> Result<()> {
        let members = self.placement.membership().live_members();
        let mut earlier = std::mem::take(&mut self.waiting);

        for folder in found? {
            let relation = self.announced_relation(&folder);
            let delay = match relation {
                Relation::Unrelated => continue,
                Relation::Overlapping => INTERRUPTED_AFTER,
                Relation::Continued => Duration::ZERO,
            };

            let known = earlier.remove(&folder.trash_id);
            let known = known.filter(|(known, _)| *known == relation);
            let since = known.map_or_else(Instant::now, |(_, since)| since);
            self.waiting
                .insert(folder.trash_id.clone(), (relation, since));

            let n_turns = n_closer(&folder.last.cid, &self.peer, &members);
            if since.elapsed() >= delay + TURN * n_turns {
                Box::pin(self.revive(&folder, relation)).await?;
            }
        }
        Ok(())
    }

    fn announced_relation(&self, folder: &TrashedFolder) -> Relation {
        let all = self.trash.publisher.directory.all.borrow();
        let live = all.get(folder.id());
        live.map_or(Relation::Unrelated, |live| folder.relation_to(live))
    }

    async fn revive(&self, folder: &TrashedFolder, relation: Relation) -> Result<()> {
        let trash = &self.trash;
        let id = folder.id();
        let Some(stamp) = folder.stamp else {
            return Ok(());
        };

        // A member that is out of reach may have gone on to end the claims that this peer still sees.
        if relation == Relation::Overlapping && trash.host.contact().await != Contact::Complete {
            return Ok(());
        }

        operation(trash.publisher.catch_up()).await?;
        let removed = trash.wrapped_folder(id, stamp).await?;
        let live = trash.publisher.directory.get(id).await?;
        if let Some((removed, live)) = removed.zip(live)
            && removed.relation_to(&live) == relation
        {
            info!(target: "cluster", "{} exists, so its history leaves the trash", removed.name());
            let users = Caller::users();
            trash.bring_back(&removed, stamp, id, None, &users).await?;
        }
        Ok(())
    }
}
