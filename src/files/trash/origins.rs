//! Finds the live or removed folder from which files have moved.

use cluster_api::Result;
use cluster_types::{Cid, PublishedName};
use folders::{History, Host as _, Job, Origin, Target};
use tracing::warn;

use super::folder::TrashedFolder;
use super::host::RemovedHost;
use crate::View;

/// A live or removed folder on which jobs can run.
pub(super) struct Place {
    pub(super) name: String,
    pub(super) published: PublishedName,
    removed: Option<RemovedHost>,
}

impl Place {
    pub(super) fn live(published: PublishedName) -> Self {
        Self {
            name: published.name.clone(),
            published,
            removed: None,
        }
    }

    /// Returns `None` if only the log of removed pins has the folder.
    pub(super) fn removed(view: &View, folder: TrashedFolder) -> Option<Self> {
        Some(Self {
            name: folder.name().to_owned(),
            removed: Some(RemovedHost::new(&view.layer.trash, folder.stamp?)),
            published: folder.published,
        })
    }

    pub(super) fn id(&self) -> &str {
        self.published.id()
    }

    pub(super) fn job<'a>(&'a self, view: &'a View) -> Job<'a> {
        match &self.removed {
            Some(host) => host.job(self.id()),
            None => view.layer.trash.host.job(self.id()),
        }
    }

    /// Returns the CIDs of its pins.
    pub(super) async fn cids(&self, view: &View) -> Result<Vec<Cid>> {
        let pins = match &self.removed {
            Some(host) => host.pins(self.id()).await?,
            None => view.layer.names.directory.folder_pins(self.id()).await?,
        };
        Ok(pins.iter().map(|pin| pin.cid).collect())
    }
}

impl View {
    /// Returns the name of the folder from which files have come, and their versions in it. Returns
    /// `None` if that folder, or its history of that time, is gone.
    pub(crate) async fn earlier_history(
        &self,
        origin: &Origin,
    ) -> Result<Option<(String, History)>> {
        let Some((place, _)) = self.find_origins(vec![origin.clone()]).await?.pop() else {
            return Ok(None);
        };

        let history = place.job(self).history_of(&origin.target).await?;
        Ok(Some((place.name, history)))
    }

    /// Returns the folders that have some origins, each with the targets in it.
    pub(super) async fn find_origins(
        &self,
        mut origins: Vec<Origin>,
    ) -> Result<Vec<(Place, Vec<Target>)>> {
        if origins.is_empty() {
            return Ok(Vec::new());
        }

        // A restored folder can have another ID than it had.
        let (named, others): (Vec<Place>, Vec<Place>) = (self.places().await?.into_iter())
            .partition(|place| origins.iter().any(|origin| origin.folder == place.id()));

        let mut found = Vec::new();
        for place in named {
            let targets = self.take_targets(&place, &mut origins).await?;
            found.push((place, targets));
        }
        for place in others {
            match self.take_targets(&place, &mut origins).await {
                Ok(targets) => found.push((place, targets)),
                Err(cause) => {
                    let name = place.name;
                    warn!(target: "cluster", "cannot look for moved files in {name}: {cause}");
                }
            }
        }

        found.retain(|(_, targets)| !targets.is_empty());
        Ok(found)
    }

    /// Returns all folders, the live ones first.
    async fn places(&self) -> Result<Vec<Place>> {
        let trash = &self.layer.trash;
        let live = self.layer.names.directory.named().await?;
        let mut places: Vec<Place> = live.into_iter().map(Place::live).collect();

        let removed = trash.wrapped_folders().await?.into_iter();
        places.extend(removed.filter_map(|folder| Place::removed(self, folder)));
        places.retain(|place| place.published.latest.is_some());
        Ok(places)
    }

    /// Takes the targets that a folder has out of `origins`. A failure takes none.
    async fn take_targets(&self, place: &Place, origins: &mut Vec<Origin>) -> Result<Vec<Target>> {
        let job = place.job(self);
        let mut targets = Vec::new();
        let mut left = Vec::new();
        for origin in origins.clone() {
            if job.has_target(&origin.target).await? {
                targets.push(origin.target);
            } else {
                left.push(origin);
            }
        }

        *origins = left;
        Ok(targets)
    }
}
