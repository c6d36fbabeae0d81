//! Lists the versions of a file through all folders that it has been in, and what a folder has lost.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet, VecDeque};
use std::ops::Range;

use cluster_api::Result;
use cluster_types::spellings::composed;
use cluster_types::{
    Cid, ContentEntry, ContentPath, FolderMoment, PathState, PathVersion, RemovedPath,
};
use folders::{FolderPath, Found, History, Origin, time_of};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::path::from_top;
use super::reading::unknown;
use crate::View;

const MAX_CONCURRENT_READS: usize = 16;

/// The history of a file is followed through this many moves between folders, and until it has this
/// many versions.
const MAX_ORIGINS: usize = 256;
const MAX_VERSIONS: usize = 100_000;

/// A version of a file, with its path from the top.
struct Row {
    path: String,
    found: Found,
}

/// The versions of a file so far.
#[derive(Default)]
struct Rows {
    rows: Vec<Row>,
    /// Where they continue, each with the rows of the folder that was moved into.
    origins: VecDeque<(Origin, Range<usize>)>,
}

impl Rows {
    fn add(&mut self, folder: &str, history: History) {
        let start = self.rows.len();
        self.rows.extend(history.found.into_iter().map(|found| Row {
            path: from_top(folder, &found.path),
            found,
        }));

        let added = start..self.rows.len();
        let origins = history.origins.into_iter();
        self.origins.extend(origins.map(|it| (it, added.clone())));
    }

    /// Adds the versions before a move. The content that was moved is one version, as in a folder.
    fn add_earlier(&mut self, folder: &str, mut history: History, later: Range<usize>) {
        if let Some(moved) = history.found.first() {
            let later = self.rows[later].iter_mut().map(|row| &mut row.found);
            let same = later.filter(|it| it.cid == moved.cid && it.stamp >= moved.stamp);
            if let Some(arrived) = same.min_by_key(|it| it.stamp) {
                arrived.stamp = moved.stamp;
                history.found.remove(0);
            }
        }
        self.add(folder, history);
    }

    /// Returns each version once, the latest first.
    fn sorted(mut self) -> Vec<Row> {
        let mut seen = HashSet::new();
        self.rows
            .retain(|row| seen.insert((row.path.clone(), row.found.stamp, row.found.cid)));

        let order = |found: &Found| (found.state != PathState::Current, Reverse(found.stamp));
        self.rows.sort_by_key(|row| order(&row.found));
        self.rows
    }
}

impl View {
    /// Returns the versions of the file at a path in a folder, or the one of a moment.
    pub(crate) async fn read_history(
        &self,
        name: &str,
        path: &str,
        moment: Option<FolderMoment>,
    ) -> Result<Vec<PathVersion>> {
        let path = FolderPath::parse(path)?;
        self.check_reader(name)?;
        let folder = self.open_existing(name).await?.folder;

        let job = self.layer.host.job(&folder.id);
        let history = match moment {
            Some(moment) => History {
                found: vec![job.at(&path, moment).await?],
                origins: Vec::new(),
            },
            None => job.history(&path).await?,
        };
        let rows = self.follow_origins(&folder.name, history).await?;

        let sources = rows
            .iter()
            .map(|it| (it.found.cid, it.found.source.clone()));
        let entries = self.describe_each(sources.collect()).await?;

        let asked = from_top(&folder.name, &path.names);
        let asked = composed(&asked);
        let version_of = |Row { path, found }| {
            let time = time_of(found.stamp);
            let entry = &entries[&found.cid];
            let mut version =
                PathVersion::new(found.number, time, found.state, &found.source, entry);
            version.includes_until = found.includes_until;
            if composed(&path) != asked {
                version.moved_from = path;
            }
            version
        };
        Ok(rows.into_iter().map(version_of).collect())
    }

    /// Continues a history in the folders from which files have come, if the caller may see those.
    async fn follow_origins(&self, name: &str, history: History) -> Result<Vec<Row>> {
        let mut rows = Rows::default();
        rows.add(name, history);

        // A removed folder may have had the name that a token has now.
        if !self.caller.publishable.is_empty() {
            return Ok(rows.rows);
        }

        for _ in 0..MAX_ORIGINS {
            let next = rows.origins.pop_front();
            let Some((origin, later)) = next.filter(|_| rows.rows.len() < MAX_VERSIONS) else {
                break;
            };
            if let Some((folder, earlier)) = Box::pin(self.earlier_history(&origin)).await? {
                rows.add_earlier(&folder, earlier, later);
            }
        }
        Ok(rows.sorted())
    }

    /// Returns what can be restored in a folder, the latest first.
    pub(crate) async fn read_removals(&self, name: &str) -> Result<Vec<RemovedPath>> {
        self.check_reader(name)?;
        let folder = self.open_existing(name).await?.folder;
        let removals = self.layer.host.job(&folder.id).removals().await?;

        let cids = removals.iter().map(|removal| removal.content.cid);
        let entries = self.describe_each(cids.map(|cid| (cid, cid.into())).collect());
        let entries = entries.await?;

        let mut removed = Vec::new();
        for removal in removals {
            let cid = removal.content.cid;
            let time = time_of(removal.stamp);
            let state = PathState::Removed;
            let content =
                PathVersion::new(removal.number, time, state, &cid.into(), &entries[&cid]);
            removed.push(RemovedPath::new(&removal.path, time, content));
        }
        Ok(removed)
    }

    async fn describe_each(
        &self,
        sources: HashMap<Cid, ContentPath>,
    ) -> Result<HashMap<Cid, ContentEntry>> {
        let described = stream::iter(sources).map(|(cid, source)| async move {
            match self.peer.content.stat(&self.caller, &source).await {
                Err(cause) if cause.is_not_found() => Ok((cid, unknown(cid))),
                entry => entry.map(|entry| (cid, entry)),
            }
        });
        described
            .buffer_unordered(MAX_CONCURRENT_READS)
            .try_collect()
            .await
    }
}
