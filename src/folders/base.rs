//! Finds the version on which a change builds, and merges concurrent versions first.

use std::collections::HashSet;

use cluster_types::{Cid, VersionVector};
use ipld::edit::Item;
use ipld::read;
use tracing::warn;

use crate::Job;
use crate::error::{Error, Result};
use crate::folder::{Folder, Version, heads_among};
use crate::host::{Need, Progress};
use crate::merge::merge;
use crate::write::NewVersion;

/// Maximum depth to which the ancestors of ancestors are merged.
const MAX_NESTED_MERGES: usize = 8;

/// A tree that a merge can start from.
#[derive(Clone)]
struct State {
    stamp: u64,
    seen: VersionVector,
    cid: Cid,
    was_stored: bool,
}

impl State {
    fn of(version: &Version) -> Self {
        Self {
            stamp: version.stamp,
            seen: version.seen.clone(),
            cid: version.cid,
            was_stored: version.was_stored(),
        }
    }
}

/// The version on which the next change builds.
pub(crate) struct Base {
    /// `None` if the folder does not exist.
    pub(crate) version: Option<Version>,
    /// Whether other versions could not be merged into it yet.
    pub(crate) progress: Progress,
}

impl Job<'_> {
    /// Merges the concurrent versions of the folder, if it has any.
    pub async fn converge(&self) -> Result<Progress> {
        let mut folder = self.read().await?;
        if !folder.is_folder() {
            return Ok(Progress::Done);
        }
        Ok(self.base(&mut folder).await?.progress)
    }

    /// Returns the version that has all changes. If that takes a merge, adds it to `folder`.
    pub(crate) async fn base(&self, folder: &mut Folder) -> Result<Base> {
        if !folder.exists() {
            return Ok(Base {
                version: None,
                progress: Progress::Done,
            });
        }

        let heads = self.usable_heads(folder).await?;
        let all_heads = heads_among(folder.versions.iter().collect());
        let is_usable = |head: &&Version| heads.iter().any(|it| it.stamp == head.stamp);
        let mut progress = if all_heads.iter().all(is_usable) {
            Progress::Done
        } else {
            Progress::Waiting
        };

        if let [head] = heads[..]
            && becomes_current(folder, head)
        {
            return Ok(Base {
                version: Some(head.clone()),
                progress,
            });
        }

        let version = match self.merge_heads(folder, &heads).await {
            Ok(merged) => self.commit(folder, merged).await?.0,
            Err(cause) => {
                warn!(target: "cluster", "the versions of {} are merged later: {cause}", self.id);
                progress = Progress::Waiting;

                let writer = self.host.writer();
                let own = heads.iter().max_by_key(|head| head.seen.get(&writer));
                Version::clone(own.ok_or(cause)?)
            }
        };
        Ok(Base {
            version: Some(version),
            progress,
        })
    }

    /// Returns the heads among the versions that are stored and can be read. There is at least one.
    async fn usable_heads<'f>(&self, folder: &'f Folder) -> Result<Vec<&'f Version>> {
        let mut candidates: Vec<&Version> = folder.versions.iter().collect();
        let mut failure = None;
        loop {
            let heads = heads_among(candidates.clone());
            let mut unusable = HashSet::new();
            for head in &heads {
                if let Err(cause) = self.check_usable(head).await {
                    failure.get_or_insert(cause);
                    unusable.insert((head.stamp, head.cid));
                }
            }

            match failure {
                Some(cause) if heads.is_empty() => return Err(cause),
                _ if unusable.is_empty() => return Ok(heads),
                _ => candidates.retain(|it| !unusable.contains(&(it.stamp, it.cid))),
            }
        }
    }

    async fn check_usable(&self, version: &Version) -> Result<()> {
        let Version { cid, number, .. } = *version;
        if !version.was_stored() && !self.host.has_replicas(cid, Need::Acknowledged).await {
            return Err(Error::refusal(format!(
                "version {number} of {} is not stored yet; `why {cid}` explains the delay",
                self.id
            )));
        }

        self.editor.source().record_progress();
        self.editor.source().block(cid).await?;
        Ok(())
    }

    /// Merges versions, which are in the order of their stamps.
    async fn merge_heads(&self, folder: &Folder, heads: &[&Version]) -> Result<NewVersion> {
        // A name may have been published anew as a file, which cannot take changes.
        let mut directories = Vec::new();
        for head in heads {
            if self.editor.is_directory(head.cid).await? {
                directories.push(*head);
            }
        }
        let latest = directories.last().or(heads.last());
        let latest = latest.ok_or_else(|| Error::absent("the folder has no version"))?;

        let mut states: Vec<State> = directories.iter().map(|it| State::of(it)).collect();
        for (seen, files) in self.deletions(folder).await? {
            for state in states.iter_mut().filter(|it| !it.seen.contains(&seen)) {
                state.cid = self.without_files(state.cid, &files).await?;
            }
        }

        let known = self.known_states(folder).await?;
        let merged = self.merge_states(&known, &states, 0).await?;
        let root = self.editor.item(merged.unwrap_or(latest.cid)).await?;

        let vectors = heads.iter().map(|head| &head.seen);
        let seen = vectors.fold(VersionVector::default(), VersionVector::join);
        Ok(NewVersion::after(folder, latest, root, seen).with_parents(heads))
    }

    /// Returns the versions, and the released ones that are kept whole, in the order of their stamps.
    async fn known_states(&self, folder: &Folder) -> Result<Vec<State>> {
        let mut states: Vec<State> = folder.versions.iter().map(State::of).collect();
        for ancestor in self.ancestors_of(folder).await? {
            states.push(State {
                stamp: ancestor.stop.stamp,
                seen: ancestor.seen,
                cid: ancestor.cid,
                was_stored: true,
            });
        }
        states.sort_by_key(|state| (state.stamp, state.cid));
        Ok(states)
    }

    /// Merges states into the last of them. Returns `None` if there is none.
    async fn merge_states(
        &self,
        known: &[State],
        states: &[State],
        depth: usize,
    ) -> Result<Option<Cid>> {
        let Some((latest, others)) = states.split_last() else {
            return Ok(None);
        };

        let mut root = self.editor.item(latest.cid).await?;
        let mut seen = latest.seen.clone();
        for other in others.iter().rev() {
            // Sides that have merged the same versions by themselves have several ancestors.
            let mut ancestors = self.ancestors(known, &seen.meet(&other.seen)).await?;
            if depth == MAX_NESTED_MERGES {
                ancestors.truncate(1);
            }
            let ancestor = Box::pin(self.merge_states(known, &ancestors, depth + 1)).await?;

            let second = self.editor.item(other.cid).await?;
            root = merge(&self.editor, ancestor, root, second).await?;
            seen = seen.join(&other.seen);
        }
        Ok(Some(root.cid))
    }

    /// Returns the latest states that have only `common` changes, in the order of their stamps.
    async fn ancestors(&self, known: &[State], common: &VersionVector) -> Result<Vec<State>> {
        let mut found: Vec<State> = Vec::new();
        for state in known.iter().rev() {
            // A publication that was never current is an ancestor only if a change builds on it.
            let is_shared =
                state.seen == *common || state.was_stored && common.contains(&state.seen);
            if !is_shared || found.iter().any(|later| later.seen.contains(&state.seen)) {
                continue;
            }

            if self.is_available(state.cid).await? {
                found.retain(|later| !state.seen.contains(&later.seen));
                found.push(state.clone());
            }
        }
        found.reverse();
        Ok(found)
    }

    /// Returns whether the pin of `cid` is a directory whose content has not been lost. Fails if only
    /// an offline peer may have it.
    pub(crate) async fn is_available(&self, cid: Cid) -> Result<bool> {
        match self.editor.is_directory(cid).await {
            Err(read::Error::NotFound(_)) if !self.host.may_return(cid) => Ok(false),
            found => Ok(found?),
        }
    }

    /// Returns whether the content of a pin is lost. Fails if only an offline peer may have it.
    pub(crate) async fn is_lost(&self, cid: Cid) -> Result<bool> {
        self.editor.source().record_progress();
        match self.editor.source().block(cid).await {
            Ok(_) => Ok(false),
            Err(read::Error::NotFound(_)) if !self.host.may_return(cid) => Ok(true),
            Err(cause) => Err(cause.into()),
        }
    }

    /// Returns the root of a version. A publication can be of any kind, and then has no known size.
    pub(crate) async fn root_item(&self, cid: Cid) -> Result<Item> {
        if self.editor.is_directory(cid).await? {
            Ok(self.editor.item(cid).await?)
        } else {
            Ok(Item { cid, tsize: 0 })
        }
    }

    pub(crate) async fn root_of(&self, version: &Version) -> Result<Item> {
        if !self.editor.is_directory(version.cid).await? {
            return Err(Error::refusal(format!(
                "{} is a published file, and not a folder",
                self.id
            )));
        }
        Ok(self.editor.item(version.cid).await?)
    }
}

/// Returns whether the name will point to its only head. That takes a claim of the name, and a stamp
/// above those of the versions that the head contains.
fn becomes_current(folder: &Folder, head: &Version) -> bool {
    let outranks = |it: &Version| it.stamp > head.stamp && head.descends_from(it);
    head.claim.is_some() && !folder.versions.iter().any(outranks)
}
