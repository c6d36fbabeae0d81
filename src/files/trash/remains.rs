//! Says what else has content that was deleted for good.
//!
//! It looks at a sample of the deleted files, and into as much of the folders as is cheap.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use cluster_api::Result;
use cluster_types::{Cid, Claim, ContentState, byte_text};
use folders::Host as _;
use futures::{StreamExt as _, future, stream};
use ipld::edit::{Editor, SizeCache};
use state::removed::Log;
use tokio::time::{Instant, timeout};

use crate::View;

/// Number of deleted files and directories that are looked at.
pub(super) const SAMPLE_ENTRIES: usize = 1000;

/// Number of entries of the folders among which equal content is sought.
const SEARCHED_ENTRIES: usize = 10_000;

/// How long one walk may read.
const WALK_TIMEOUT: Duration = Duration::from_secs(5);

/// Number of files that are looked for on the daemons at a time.
const MAX_CONCURRENT_LOOKUPS: usize = 16;

/// Maximum number of files about which a response says something.
const MAX_REPORTED: usize = 20;

/// Finds the files in some trees, until it has used up its entries or its time.
pub(super) struct Walk {
    editor: Editor,
    n_entries_left: usize,
    time_left: Duration,
    seen: HashSet<Cid>,
    /// Each content with one of its paths.
    files: Vec<(Cid, String)>,
}

impl Walk {
    pub(super) fn new(view: &View, n_entries: usize) -> Self {
        Self {
            editor: Editor::new(view.layer.trash.host.blocks(), SizeCache::default()),
            n_entries_left: n_entries,
            time_left: WALK_TIMEOUT,
            seen: HashSet::new(),
            files: Vec::new(),
        }
    }

    pub(super) async fn add(&mut self, path: String, cid: Cid) {
        if self.n_entries_left == 0 || self.time_left.is_zero() {
            return;
        }

        let started_at = Instant::now();
        let _ = timeout(self.time_left, self.visit(path, cid)).await;
        self.time_left = self.time_left.saturating_sub(started_at.elapsed());
    }

    async fn visit(&mut self, path: String, cid: Cid) {
        let mut pending = VecDeque::from([(cid, path)]);
        while self.n_entries_left > 0
            && let Some((cid, path)) = pending.pop_front()
        {
            if !self.seen.insert(cid) {
                continue;
            }
            self.n_entries_left -= 1;

            // What cannot be read as a directory stands for itself.
            if !matches!(self.editor.is_directory(cid).await, Ok(true)) {
                self.files.push((cid, path));
            } else if let Ok(entries) = self.editor.entries(cid).await {
                let n_wanted = self.n_entries_left.saturating_sub(pending.len());
                for (name, item) in entries.iter().take(n_wanted) {
                    let name = byte_text::from_bytes(name);
                    pending.push_back((item.cid, format!("{path}/{name}")));
                }
            }
        }
    }
}

impl View {
    /// Describes what keeps those of the `deleted` files that are still stored. If some daemon has
    /// not collected, a file whose keeper is unknown may have none.
    pub(super) async fn keepers_of(
        &self,
        deleted: Walk,
        has_all_collected: bool,
    ) -> Result<Vec<String>> {
        let lookups = stream::iter(deleted.files)
            .map(|(cid, path)| async move { self.is_stored(cid).await.then_some((cid, path)) });
        let stored = lookups.buffered(MAX_CONCURRENT_LOOKUPS);
        let stored: Vec<(Cid, String)> = stored.filter_map(future::ready).collect().await;
        if stored.is_empty() {
            return Ok(Vec::new());
        }

        let in_folders = self.files_in_folders().await?;
        let mut lines = Vec::new();
        for (cid, path) in stored {
            let keeper = match in_folders.get(&cid) {
                Some(other) => Some(other.clone()),
                None => self.pin_with(cid).await?,
            };
            let keeper = match keeper {
                Some(keeper) => keeper,
                None if has_all_collected => "another pin, version or item in the trash".to_owned(),
                None => continue,
            };
            lines.push(byte_text::printable(&format!(
                "{keeper}, which has the content of {path}"
            )));
        }

        if lines.len() > MAX_REPORTED {
            let n_more = lines.split_off(MAX_REPORTED - 1).len();
            lines.push(format!("whatever has the content of {n_more} more files"));
        }
        Ok(lines)
    }

    async fn is_stored(&self, cid: Cid) -> bool {
        // Every daemon has the empty block, and a block that its CID contains.
        let is_everywhere = cid.hash().code() == 0 || ipld::hash::verify(&cid, &[]).is_ok();
        !is_everywhere && self.layer.undo.look_for_block(cid).await == ContentState::Present
    }

    /// Returns where the last versions of the live and the removed folders have which content.
    async fn files_in_folders(&self) -> Result<HashMap<Cid, String>> {
        let mut walk = Walk::new(self, SEARCHED_ENTRIES);
        for folder in self.layer.names.directory.named().await? {
            if let Some(last) = folder.latest.or(folder.current) {
                walk.add(folder.name, last.cid).await;
            }
        }
        for folder in self.layer.trash.wrapped_folders().await? {
            let name = format!("the removed {}", folder.name());
            walk.add(name, folder.last.cid).await;
        }
        Ok(walk.files.into_iter().collect())
    }

    /// Describes the pin or the removed pin of a CID, if there is one.
    async fn pin_with(&self, cid: Cid) -> Result<Option<String>> {
        if let Some(pin) = self.peer.reader.get_local(&cid)? {
            let owner = pin.claims().first().map(Claim::describe);
            return Ok(Some(format!(
                "the pin {cid} of {}",
                owner.unwrap_or_default()
            )));
        }

        let record = self.layer.undo.record(&Log::Cluster, cid).await?;
        Ok(record.map(|_| format!("the removed pin {cid} in the trash")))
    }
}
