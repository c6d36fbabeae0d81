//! Streams the items below directories, each directory before what is in it.
//!
//! A directory that cannot be read does not hide the others: the first error ends the stream only
//! after them.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Items, Result};
use cluster_types::go::time::Time;
use cluster_types::{Cid, ContentEntry, ContentPath, FileKind, Permission, TreeItem, byte_text};
use folders::{Dates, Names};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use peer::ipfs::content::Browser;
use tokio::time::{Instant, timeout};
use tracing::debug;

use super::listing::Matcher;
use super::path::quoted;
use super::reading::Located;
use crate::View;
use crate::folders::ClusterHost;

/// Maximum number of open directories. Published content may be deeper than a new path.
const MAX_DEPTH: usize = 256;

/// Maximum number of entries that are read below one path.
const MAX_ENTRIES: u64 = 20_000_000;

/// How often directories may be listed again because several paths lead to them: this often, and
/// that often for each entry that was new. A few blocks can describe an endless number of paths.
const FREE_REPEATS: u64 = 10_000;
const REPEATS_PER_ENTRY: u64 = 100;

/// Maximum number of listed directories that are remembered.
const MAX_REMEMBERED: usize = 100_000;

/// The time that one request may spend on reading dates from the history.
const DATING_TIME: Duration = Duration::from_secs(3);

/// The first Unix time that JSON cannot express. A file may declare any time.
const YEAR_10000: i64 = 253_402_300_800;

/// Finds out when items have last changed.
pub(super) struct Dater {
    /// `None` if the history is not asked.
    host: Option<Arc<ClusterHost>>,
    time_left: Duration,
}

impl Dater {
    pub(super) const fn new(host: Option<Arc<ClusterHost>>) -> Self {
        Self {
            host,
            time_left: DATING_TIME,
        }
    }

    /// Dates the entries of a directory, as far as the history tells in time.
    async fn dates(&mut self, id: &str, directory: &[Vec<u8>]) -> Dates {
        let Some(host) = self.host.as_ref().filter(|_| !self.time_left.is_zero()) else {
            return Dates::default();
        };

        let started = Instant::now();
        let job = host.job(id);
        let dates = timeout(self.time_left, Box::pin(job.dates(directory))).await;
        self.time_left = self.time_left.saturating_sub(started.elapsed());

        match dates {
            Ok(Ok(dates)) => dates,
            Ok(Err(cause)) => {
                debug!(target: "cluster", "the files of {id} are listed without dates: {cause}");
                Dates::default()
            }
            Err(_elapsed) => Dates::default(),
        }
    }
}

fn date_of(dates: &Dates, name: &[u8], entry: &ContentEntry) -> Option<Time> {
    let stored = entry
        .mtime
        .filter(|seconds| (0..YEAR_10000).contains(seconds));
    let stored = stored.map(|seconds| Time::from_unix(seconds, 0));
    dates.of(name).or(stored)
}

/// Limits the work below one path.
#[derive(Default)]
struct Budget {
    n_entries: u64,
    n_new_entries: u64,
    n_repeats: u64,
}

impl Budget {
    const fn is_spent(&self) -> bool {
        self.n_entries > MAX_ENTRIES
            || self.n_repeats > FREE_REPEATS + REPEATS_PER_ENTRY * self.n_new_entries
    }
}

/// A directory, and the ways to name it.
struct Directory {
    cid: Cid,
    /// Its path from the top.
    path: String,
    /// Its path in the folder.
    names: Names,
    source: ContentPath,
}

/// A directory that is being listed.
struct Level {
    directory: Directory,
    /// The text of the directory's source.
    source: String,
    entries: Items<ContentEntry>,
    /// They are read for its first result.
    dates: Option<Dates>,
    is_repeat: bool,
    /// The number of results before it was entered.
    n_earlier: u64,
}

/// The walk below one path.
struct Descent {
    browser: Browser,
    /// The ID of the folder.
    id: String,
    version: u64,
    may: Vec<Permission>,
    includes_until: Option<Time>,
    open: Vec<Level>,
    /// The directory whose entries come next.
    to_enter: Option<Directory>,
    /// Whether each directory that has been listed had any result.
    has_results: HashMap<Cid, bool>,
    n_results: u64,
    budget: Budget,
}

impl Descent {
    async fn enter(&mut self, directory: Directory) -> Result<()> {
        let has_results = self.has_results.get(&directory.cid).copied();
        if has_results == Some(false) {
            return Ok(());
        }
        if self.open.len() == MAX_DEPTH {
            return Err(Error::bad_request(format!(
                "{} is more than {MAX_DEPTH} levels deep; choose a subdirectory",
                quoted(&directory.path)
            )));
        }

        let is_repeat = has_results.is_some();
        self.budget.n_repeats += u64::from(is_repeat);
        let entries = self.browser.list(&directory.source, directory.cid).await?;
        self.open.push(Level {
            source: directory.source.to_string(),
            directory,
            entries,
            dates: None,
            is_repeat,
            n_earlier: self.n_results,
        });
        Ok(())
    }

    fn leave(&mut self) {
        if let Some(level) = self.open.pop()
            && self.has_results.len() < MAX_REMEMBERED
        {
            let has_results = self.n_results > level.n_earlier;
            self.has_results.insert(level.directory.cid, has_results);
        }
    }

    /// Returns the next entry, which is in the last of the open directories. It can be called again
    /// after an error.
    async fn next_entry(&mut self) -> Result<Option<ContentEntry>> {
        if self.budget.is_spent() {
            return Err(self.give_up());
        }
        if let Some(directory) = self.to_enter.take() {
            self.enter(directory).await?;
        }

        while let Some(level) = self.open.last_mut() {
            match level.entries.try_next().await {
                Ok(Some(entry)) => {
                    self.budget.n_entries += 1;
                    self.budget.n_new_entries += u64::from(!level.is_repeat);
                    return Ok(Some(entry));
                }
                Ok(None) => self.leave(),
                Err(cause) => {
                    self.leave();
                    return Err(cause);
                }
            }
        }
        Ok(None)
    }

    fn give_up(&mut self) -> Error {
        let top = self.open.first().map(|level| quoted(&level.directory.path));
        self.open.clear();
        self.to_enter = None;
        self.budget = Budget::default();

        Error::bad_request(format!(
            "{} has too many paths to list them all, or repeats its directories too often; choose a \
             subdirectory",
            top.unwrap_or_default()
        ))
    }
}

pub(super) struct Walk {
    view: View,
    matcher: Matcher,
    is_recursive: bool,
    dater: Option<Dater>,
    descent: Option<Descent>,
    /// The folders that come next.
    folders: VecDeque<Located>,
    failure: Option<Error>,
}

impl Walk {
    pub(super) const fn new(
        view: View,
        matcher: Matcher,
        is_recursive: bool,
        dater: Option<Dater>,
    ) -> Self {
        Self {
            view,
            matcher,
            is_recursive,
            dater,
            descent: None,
            folders: VecDeque::new(),
            failure: None,
        }
    }

    /// Makes this list some folders, each followed by what is in it.
    pub(super) fn through_folders(mut self, folders: Vec<Located>) -> Self {
        self.folders = folders.into();
        self
    }

    /// Makes the entries of a directory come next.
    pub(super) async fn begin(&mut self, located: Located) -> Result<()> {
        let Located {
            item,
            id,
            names,
            source,
            may_below,
            ..
        } = located;

        // The memory of the last one is released first.
        self.descent = None;
        let content = &self.view.peer.content;
        let mut descent = Descent {
            browser: content.browse(&self.view.caller, &source).await?,
            id,
            version: item.version,
            may: may_below,
            includes_until: item.includes_until,
            open: Vec::new(),
            to_enter: None,
            has_results: HashMap::new(),
            n_results: 0,
            budget: Budget::default(),
        };

        let directory = Directory {
            cid: item.entry.cid,
            path: item.path,
            names,
            source,
        };
        descent.enter(directory).await?;
        self.descent = Some(descent);
        Ok(())
    }

    /// Gives a file its date.
    pub(super) async fn date(&mut self, file: &mut Located) {
        if let Some(dater) = &mut self.dater
            && let Some((name, directory)) = file.names.split_last()
        {
            let dates = dater.dates(&file.id, directory).await;
            file.item.changed_at = date_of(&dates, name, &file.item.entry);
        }
    }

    pub(super) fn into_items(self) -> Items<TreeItem> {
        let next = |mut walk: Box<Self>| async move {
            let item = walk.next().await?;
            Ok(item.map(|item| (item, walk)))
        };
        stream::try_unfold(Box::new(self), next).boxed()
    }

    async fn next(&mut self) -> Result<Option<TreeItem>> {
        loop {
            match self.next_below().await {
                Ok(Some(item)) => return Ok(Some(item)),
                Ok(None) => {}
                Err(cause) => {
                    self.failure.get_or_insert(cause);
                    continue;
                }
            }

            let Some(folder) = self.folders.pop_front() else {
                return self.failure.take().map_or(Ok(None), Err);
            };
            let item = folder.item.clone();
            if folder.may_be_directory()
                && !folder.is_pending
                && let Err(cause) = Box::pin(self.begin(folder)).await
            {
                self.failure.get_or_insert(cause);
            }
            if self.matcher.matches(&item.entry.name) {
                return Ok(Some(item));
            }
        }
    }

    /// Returns the next result below the present path.
    async fn next_below(&mut self) -> Result<Option<TreeItem>> {
        let Some(descent) = &mut self.descent else {
            return Ok(None);
        };

        while let Some(entry) = descent.next_entry().await? {
            let is_wanted = self.matcher.matches(&entry.name);
            let is_entered = self.is_recursive && entry.kind == FileKind::Directory;
            let Some(level) = descent.open.last_mut().filter(|_| is_wanted || is_entered) else {
                continue;
            };

            let name = entry.name_bytes();
            let parent = &level.directory;
            let path = format!("{}/{}", parent.path, byte_text::from_bytes(&name));
            if is_entered && is_plain(&name) {
                descent.to_enter = Some(Directory {
                    cid: entry.cid,
                    path: path.clone(),
                    names: [&parent.names[..], std::slice::from_ref(&name)].concat(),
                    source: parent.source.join(&name),
                });
            }
            if !is_wanted {
                continue;
            }

            if let Some(dater) = self.dater.as_mut().filter(|_| level.dates.is_none()) {
                level.dates = Some(Box::pin(dater.dates(&descent.id, &parent.names)).await);
            }
            let changed_at = level
                .dates
                .as_ref()
                .and_then(|it| date_of(it, &name, &entry));

            let source = format!("{}/{}", level.source, entry.segment);
            let mut item = TreeItem::new(path, entry, source, descent.version);
            item.changed_at = changed_at;
            item.may.clone_from(&descent.may);
            item.includes_until = descent.includes_until;
            descent.n_results += 1;
            return Ok(Some(item));
        }
        Ok(None)
    }
}

/// Returns whether a path can have a name. Published content may have any bytes as names.
fn is_plain(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..") && !name.contains(&b'/') && !name.contains(&0)
}
