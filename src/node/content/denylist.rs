//! The denylist: content that the node does not serve to its clients or to the public.
//!
//! ```text
//!   files ─ format ─▶ lists ─┬─▶ filter: the names, paths and blocks that a request reads
//!                            └─▶ ServedBlocks: the blocks that Bitswap sends
//! ```
//!
//! Invariants:
//! - Pins are kept and replicated whatever the lists say. Fetching, Bitswap to members and the
//!   blocks that the cluster peer reads for itself are not filtered.
//! - A list loses all its rules only if it is deleted, or at a start. An invalid line is reported,
//!   and affects no other line.

mod files;
mod filter;
mod format;
mod lists;
mod record;
mod rules;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use base::task::Tasks;
use blockstore::Repo;
use cluster_types::{Cid, PeerId};
use parking_lot::RwLock;

pub(crate) use self::filter::Filter;
use self::format::Root;
use self::lists::Lists;
use self::record::{Lifted, Record};
use self::rules::Verdict;
use crate::blocking;
use crate::error::Error;
use crate::network::swarm::Members;

/// The current rules of the configured lists.
pub(crate) struct Denylist {
    /// The lock is never held across an await.
    lists: RwLock<Arc<Lists>>,
    members: OnceLock<Members>,
    paths: Arc<[PathBuf]>,
    /// The files as they were at the start.
    first_snapshot: files::Snapshot,
    record: Record,
    lifted: Vec<Lifted>,
}

impl Denylist {
    /// Loads the lists at `paths`, which are relative to `config_dir`. Returns `None` if there are
    /// no paths.
    pub(crate) async fn open(
        config_dir: &Path,
        paths: &[String],
    ) -> Result<Option<Arc<Self>>, Error> {
        if paths.is_empty() {
            return Ok(None);
        }

        let config_dir = config_dir.to_owned();
        let paths = paths.to_vec();
        let denylist = blocking(move || Self::load(&config_dir, &paths)).await?;
        Ok(Some(Arc::new(denylist)))
    }

    /// Performs blocking I/O.
    pub(crate) fn load(config_dir: &Path, paths: &[String]) -> Result<Self, Error> {
        let failed = |cause: &str| Error::Start(format!("network.denylists: {cause}"));
        let paths: Arc<[PathBuf]> = paths.iter().map(|path| config_dir.join(path)).collect();
        let first_snapshot = files::scan(&paths);
        let lists = Lists::load(&first_snapshot, &Lists::default());
        if let Some(cause) = lists.unreadable_list(&paths) {
            return Err(failed(cause));
        }

        let record = Record::new(config_dir);
        let lifted = record
            .check(&first_snapshot, &lists)
            .map_err(|cause| failed(&cause.to_string()))?;
        Ok(Self {
            lists: RwLock::new(Arc::new(lists)),
            members: OnceLock::new(),
            paths,
            first_snapshot,
            record,
            lifted,
        })
    }

    /// Starts reloading the lists when their files change.
    pub(crate) fn watch(self: &Arc<Self>, tasks: &Tasks) {
        let watching = files::watch(
            Arc::clone(self),
            Arc::clone(&self.paths),
            self.first_snapshot.clone(),
        );
        tasks.spawn_until_stopped("denylist", watching);
    }

    /// Sets the function that names the IPFS nodes which still get denied blocks. Only the first
    /// call has an effect.
    pub(crate) fn set_members(&self, members: Members) {
        let _ = self.members.set(members);
    }

    /// Returns a filter for one request.
    pub(crate) fn filter(self: &Arc<Self>) -> Arc<Filter> {
        Arc::new(Filter::new(Arc::clone(self)))
    }

    /// Says which parts of the lists are not in force. Empty if all are.
    pub(crate) fn fault(&self) -> String {
        let lists = self.lists();
        let lifted = self.lifted.iter().filter_map(|list| list.report(&lists));
        let mut faults: Vec<String> = lifted.take(lists::MAX_FAULTS).collect();
        if !lists.fault.is_empty() {
            faults.push(lists.fault.clone());
        }
        faults.join("; ")
    }

    /// Returns whether any rule is in force.
    pub(crate) fn has_rules(&self) -> bool {
        self.lists().has_rules()
    }

    /// Puts `lists` in force, and records which of them have rules.
    async fn install(self: &Arc<Self>, lists: Arc<Lists>) {
        let denylist = Arc::clone(self);
        // This fails only while the node stops.
        let _ = blocking(move || {
            denylist.record.save(&lists, &denylist.lifted);
            *denylist.lists.write() = lists;
            Ok(())
        })
        .await;
    }

    fn lists(&self) -> Arc<Lists> {
        Arc::clone(&self.lists.read())
    }

    fn verdict(&self, root: &Root, path: &[u8]) -> Verdict {
        self.lists().rules.verdict(root, path)
    }

    fn is_member(&self, peer: &PeerId) -> bool {
        self.members
            .get()
            .is_some_and(|members| members().iter().any(|member| member.peer == *peer))
    }
}

/// Fails if the denylists at `paths`, which are relative to `config_dir`, cannot be read or have an
/// invalid line.
pub async fn check_denylists(config_dir: &Path, paths: &[String]) -> Result<(), Error> {
    let Some(denylist) = Denylist::open(config_dir, paths).await? else {
        return Ok(());
    };

    let fault = denylist.fault();
    if fault.is_empty() {
        Ok(())
    } else {
        Err(Error::message(fault))
    }
}

/// Returns the lists in and below `directory`, in the order in which they apply. A directory that
/// does not exist has none. Performs blocking I/O.
pub fn denylists_in(directory: &Path) -> Result<Vec<PathBuf>, Error> {
    if directory.try_exists().is_ok_and(|exists| !exists) {
        return Ok(Vec::new());
    }

    let mut lists = Vec::new();
    for (path, found) in files::scan(&[directory.to_owned()]) {
        match found {
            files::Found::File(_) => lists.push(path),
            files::Found::Directory(_)
            | files::Found::EmptyDirectory(_)
            | files::Found::Misnamed => {}
            files::Found::Deleted(cause) | files::Found::Unreadable(cause) => {
                return Err(Error::Message(cause));
            }
        }
    }
    Ok(lists)
}

/// Returns the lists in `directory` that `paths` do not include. Performs blocking I/O.
pub fn unread_denylists(config_dir: &Path, paths: &[String], directory: &Path) -> Vec<PathBuf> {
    let paths: Vec<PathBuf> = paths.iter().map(|path| config_dir.join(path)).collect();
    let read: Vec<PathBuf> = files::scan(&paths)
        .into_iter()
        .filter_map(|(file, _)| file.canonicalize().ok())
        .collect();

    let mut lists = denylists_in(directory).unwrap_or_default();
    lists.retain(|list| list.canonicalize().is_ok_and(|list| !read.contains(&list)));
    lists
}

/// The blocks that Bitswap serves.
pub(crate) struct ServedBlocks {
    pub(crate) repo: Repo,
    pub(crate) denylist: Option<Arc<Denylist>>,
}

impl net::Blocks for ServedBlocks {
    fn block(&self, cid: &Cid) -> Option<Vec<u8>> {
        self.size(cid)?;
        self.repo.get(cid).ok().flatten().map(Vec::from)
    }

    /// Does not wait for an incomplete index, because other nodes mostly ask for blocks that this
    /// one lacks.
    fn size(&self, cid: &Cid) -> Option<usize> {
        self.repo.peek_size(cid).map(|n_bytes| n_bytes as usize)
    }

    /// The rules are not searched for a block that the node lacks, because most wants are for such
    /// blocks.
    fn is_withheld(&self, cid: &Cid, peer: &PeerId) -> bool {
        let Some(denylist) = &self.denylist else {
            return false;
        };
        if self.size(cid).is_none() {
            return true;
        }

        let verdict = denylist.verdict(&Root::Block(*cid.hash()), b"");
        verdict == Verdict::Denied && !denylist.is_member(peer)
    }
}
