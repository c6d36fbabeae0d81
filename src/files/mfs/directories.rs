//! Reads the directories of an MFS root, copies them into the local MFS, and builds a root without
//! unavailable entries.

use std::collections::{HashMap, HashSet};

use cluster_api::{Error, Result};
use cluster_types::go::query::escape;
use cluster_types::{Cid, ContentState, parse_cid};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use ipld::adder::{DirectoryEntry, directory_of};
use peer::ipfs::daemons::{Daemons, daemon_error};
use serde::Deserialize;

/// Maximum depth at which an incomplete directory is searched for complete entries.
const MAX_DEPTH: usize = 32;

/// Maximum number of DAGs that are remembered as complete.
const MAX_COMPLETE: usize = 200_000;

/// A link in the output of `files/stat`, `files/ls` or `ls`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Entry {
    #[serde(default)]
    pub(super) name: String,
    pub(super) hash: String,
    #[serde(default)]
    size: u64,
}

/// The output of `files/ls`, or one directory in the output of `ls`.
#[derive(Deserialize)]
struct Directory {
    #[serde(rename = "Entries", alias = "Links")]
    entries: Option<Vec<Entry>>,
}

#[derive(Deserialize)]
struct Listing {
    #[serde(rename = "Objects")]
    directories: Vec<Directory>,
}

/// The output of `files/stat`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Stat {
    r#type: String,
}

pub(super) async fn is_directory(
    ipfs: &kubo::Client,
    cid: Cid,
    is_offline: bool,
) -> Result<bool, kubo::Error> {
    let command = format!("files/stat?arg=/ipfs/{cid}&offline={is_offline}");
    let stat: Stat = ipfs.call(&command).await?;
    Ok(stat.r#type == "directory")
}

pub(super) async fn list(
    ipfs: &kubo::Client,
    directory: Cid,
    is_offline: bool,
) -> Result<Vec<Entry>, kubo::Error> {
    let command = format!("ls?arg={directory}&resolve-type=false&size=false&offline={is_offline}");
    let listing: Listing = ipfs.call(&command).await?;
    Ok(listing
        .directories
        .into_iter()
        .flat_map(|directory| directory.entries)
        .flatten()
        .collect())
}

/// Copies the entries of a root into the local MFS. Copies nothing if one of them exists with other
/// content.
pub(super) async fn copy(ipfs: &kubo::Client, root: Cid) -> Result<()> {
    let mut entries = list(ipfs, root, false).await.map_err(daemon_error)?;
    let local: Directory = ipfs
        .call("files/ls?arg=/&long=true")
        .await
        .map_err(daemon_error)?;
    let local: HashMap<String, String> = local
        .entries
        .into_iter()
        .flatten()
        .map(|entry| (entry.name, entry.hash))
        .collect();

    entries.retain(|entry| local.get(&entry.name) != Some(&entry.hash));
    if let Some(Entry { name, .. }) = entries.iter().find(|entry| local.contains_key(&entry.name)) {
        return Err(Error::bad_request(format!(
            "/{name} exists in MFS with other content, so nothing was restored; rename or remove \
             it first"
        )));
    }

    for Entry { name, hash, .. } in entries {
        let command = format!("files/cp?arg=/ipfs/{hash}&arg=/{}", escape(&name));
        let copied = ipfs.call::<serde::de::IgnoredAny>(&command).await;
        copied.map_err(|cause| {
            Error::internal(format!("cannot restore /{name}: {}", daemon_error(cause)))
        })?;
    }
    Ok(())
}

/// Builds a copy of a root that lacks the entries of which no daemon has all blocks.
pub(super) struct Pruner<'a> {
    pub(super) ipfs: &'a kubo::Client,
    pub(super) daemons: &'a Daemons,
    /// Whether the root is another daemon's, so that its directories must be fetched.
    pub(super) is_foreign: bool,
    /// The DAGs that earlier runs have found to be complete.
    pub(super) complete: HashSet<Cid>,
    /// The paths of the entries that were left out.
    pub(super) gaps: Vec<String>,
}

impl Pruner<'_> {
    /// Returns the DAG that takes the place of `cid`, or `None` if nothing of it is available.
    /// `before` was at the same path in a root that is replicated, so only what differs from it is
    /// read.
    pub(super) fn prune(
        &mut self,
        cid: Cid,
        before: Option<Cid>,
        path: String,
    ) -> BoxFuture<'_, Result<Option<Cid>>> {
        let pruned = async move {
            if before == Some(cid) || self.complete.contains(&cid) {
                return Ok(Some(cid));
            }

            // Comparing two directories is cheaper than reading the whole DAG.
            let earlier = self.entries(before).await?;
            let mut entries = if earlier.is_some() {
                self.entries(Some(cid)).await?
            } else {
                None
            };

            if entries.is_none() {
                if self.daemons.find_content(cid, false).await == ContentState::Present {
                    if self.complete.len() < MAX_COMPLETE {
                        self.complete.insert(cid);
                    }
                    return Ok(Some(cid));
                }
                entries = self.entries(Some(cid)).await?;
            }

            let depth = path.matches('/').count();
            match entries {
                Some(entries) if depth < MAX_DEPTH => {
                    let earlier = earlier.unwrap_or_default();
                    self.prune_directory(cid, entries, earlier, &path).await
                }
                _ => {
                    self.gaps.push(path);
                    Ok(None)
                }
            }
        };
        pruned.boxed()
    }

    /// Prunes each of the `entries` of the directory `cid`, which had the entries `earlier` in the
    /// replicated root. Returns `cid` if nothing was left out, or else a newly stored directory.
    async fn prune_directory(
        &mut self,
        cid: Cid,
        entries: Vec<Entry>,
        earlier: Vec<Entry>,
        path: &str,
    ) -> Result<Option<Cid>> {
        let earlier: HashMap<String, String> = earlier
            .into_iter()
            .map(|entry| (entry.name, entry.hash))
            .collect();

        let n_gaps = self.gaps.len();
        let mut kept = Vec::new();
        for Entry { name, hash, size } in entries {
            let before = earlier.get(&name).and_then(|hash| parse_cid(hash).ok());
            let child = parse_cid(&hash).map_err(Error::internal)?;
            if let Some(pruned) = self.prune(child, before, format!("{path}/{name}")).await? {
                kept.push(DirectoryEntry {
                    name: name.into_bytes(),
                    cid: pruned,
                    tsize: size,
                });
            }
        }

        if self.gaps.len() == n_gaps {
            return Ok(Some(cid));
        }

        let blocks: Vec<_> = directory_of(kept, 1, "sha2-256")
            .map_err(Error::internal)?
            .into_iter()
            .map(|(block, _)| block)
            .collect();
        let root = blocks.last().map(|block| block.cid);
        self.ipfs
            .put_blocks(blocks)
            .await
            .map_err(Error::internal)?;
        Ok(root)
    }

    /// Lists a directory. Returns `None` if it is not one, or if its block is unavailable.
    async fn entries(&self, cid: Option<Cid>) -> Result<Option<Vec<Entry>>> {
        let Some(cid) = cid else { return Ok(None) };
        let is_offline =
            !self.is_foreign || self.daemons.find_content(cid, true).await != ContentState::Present;

        let listed = async {
            if is_directory(self.ipfs, cid, is_offline).await? {
                list(self.ipfs, cid, is_offline).await.map(Some)
            } else {
                Ok(None)
            }
        };

        match listed.await {
            Err(kubo::Error::Daemon { .. }) => Ok(None),
            listed => listed.map_err(Error::internal),
        }
    }
}
