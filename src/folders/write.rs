//! Applies requests that have waited together. They share a version unless that would hide what one
//! of them has done.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use cluster_types::{
    Cid, DEFAULT_KEEP, FolderHold, Lineage, MAX_KEEP, PeerId, Title, VersionClaim, VersionVector,
    excerpt, parse_cid,
};
use ipld::edit::{Entries, Item};
use serde::{Deserialize, Serialize};

use crate::Job;
use crate::changes::{Draft, Outcome, Tree};
use crate::error::{Error, Result};
use crate::folder::{Folder, Placement, Version, options_of, time_of};
use crate::journal::{DAY, Entry, Event, Kind, Stop};
use crate::path::Names;
use crate::step::Step;

/// Maximum number of versions. Thinning keeps a folder far below it, unless replicas are missing.
const MAX_VERSIONS: usize = 2000;

/// A batch of changes whose content is stored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Request {
    /// A random number, by which a repetition is recognised.
    pub id: u64,
    pub changes: Vec<Step>,
    /// The directory that has the uploaded files.
    pub upload: Option<String>,
    /// See [`cluster_types::FolderRequest::expect`].
    pub expect: Option<String>,
    /// The number of versions to keep from now on. With 0 they are kept by age.
    pub keep: Option<u32>,
    /// Where a new folder is stored.
    pub placement: Placement,
    /// Whether an existing folder moves there too.
    pub is_moved: bool,
    /// The name of a new folder, if that is not its ID.
    #[serde(default)]
    pub name: Option<String>,
    /// The ID of the client's token.
    #[serde(default)]
    pub author: String,
}

/// The result of a request.
#[derive(Debug, Clone)]
pub struct Applied {
    /// The version that has its changes.
    pub version: Version,
    /// The version before, if the request has made a new one from it.
    pub parent: Option<Version>,
    /// The peers that protect the new directories.
    pub holders: Vec<PeerId>,
    /// What the request has moved, removed and restored, in order.
    pub events: Vec<Event>,
}

/// A version that is about to be written.
pub(crate) struct NewVersion {
    root: Item,
    parent: Option<Cid>,
    placement: Placement,
    lineage: Lineage,
    /// A merge adds no change of its own, so that equal merges have equal vectors.
    is_merge: bool,
    events: Vec<Event>,
    /// The paths at which its requests have put something.
    placed: BTreeSet<Names>,
}

impl NewVersion {
    fn new(root: Item, lineage: Lineage) -> Self {
        Self {
            root,
            parent: None,
            placement: Placement::default(),
            lineage,
            is_merge: false,
            events: Vec::new(),
            placed: BTreeSet::new(),
        }
    }

    /// Describes a version with the settings of `parent`.
    pub(crate) fn after(
        folder: &Folder,
        parent: &Version,
        root: Item,
        seen: VersionVector,
    ) -> Self {
        let mut lineage = folder.next_record();
        lineage.seen = seen;
        lineage.keep = parent.keep();
        lineage.parents = vec![parent.stamp];
        Self {
            parent: Some(parent.cid),
            placement: parent.placement.clone(),
            ..Self::new(root, lineage)
        }
    }

    /// Makes this the merge of some versions.
    pub(crate) fn with_parents(mut self, parents: &[&Version]) -> Self {
        self.lineage.parents = parents.iter().map(|it| it.stamp).collect();
        self.is_merge = true;
        self
    }
}

/// Whether a request has become a part of the version that is being made.
#[derive(PartialEq, Eq)]
enum Turn {
    Taken,
    Next,
}

impl Job<'_> {
    /// Applies each request atomically, and returns their results in order.
    pub async fn apply(&self, requests: &[Request]) -> Vec<Result<Applied>> {
        let mut results = Vec::new();
        while results.len() < requests.len() {
            match self.make_version(&requests[results.len()..]).await {
                Ok(some) => results.extend(some),
                Err(cause) => results.resize(requests.len(), Err(cause)),
            }
            self.editor.retain([]);
        }
        results
    }

    /// Applies the first request, and those after it that can share its version.
    async fn make_version(&self, requests: &[Request]) -> Result<Vec<Result<Applied>>> {
        let mut folder = self.read().await?;
        if folder.versions.len() >= MAX_VERSIONS {
            return Err(Error::refusal(format!(
                "{} has {MAX_VERSIONS} versions that wait for replicas, which is the limit; `health \
                 summary` shows why",
                folder.name()
            )));
        }
        let base = self.base(&mut folder).await?.version;
        let mut new = self.begin(base.as_ref(), &folder).await?;

        let keep_before = new.lineage.keep;
        let mut outcomes = Vec::new();
        for request in requests {
            if let Some(version) = version_with(&folder, request) {
                outcomes.push(self.events_of(&folder, version).await);
                continue;
            }

            let turn = self
                .apply_one(request, &folder, base.as_ref(), &mut new)
                .await;
            if matches!(turn, Ok(Turn::Next)) {
                break;
            }
            outcomes.push(turn.map(|_| new.events.clone()));
            if !new.events.is_empty() {
                break;
            }
            self.editor.retain([new.root.cid]);
        }

        let is_same = |base: &&Version| {
            base.cid == new.root.cid
                && base.placement == new.placement
                && keep_before == new.lineage.keep
                && folder.title() == new.lineage.title.as_ref()
                && new.events.is_empty()
        };
        let written = match base.as_ref().filter(is_same) {
            Some(base) => Ok((base.clone(), None, Vec::new())),
            None if new.lineage.requests.is_empty() => Err(Error::absent("the folder is gone")),
            None => {
                let written = self.commit(&mut folder, new).await;
                written.map(|(version, holders)| (version, base, holders))
            }
        };

        let result_of = |events: Result<Vec<Event>>| {
            let events = events?;
            let (version, parent, holders) = written.clone()?;
            Ok(Applied {
                version,
                parent,
                holders,
                events,
            })
        };
        Ok(outcomes.into_iter().map(result_of).collect())
    }

    /// Returns the events of a version whose request is repeated.
    async fn events_of(&self, folder: &Folder, version: &Version) -> Result<Vec<Event>> {
        if !version.lineage.as_ref().is_some_and(|it| it.has_events) {
            return Ok(Vec::new());
        }

        let journal = self.read_journal(folder, version.stamp / DAY).await?;
        let entries = journal.steps_to(version.stamp);
        Ok(entries.flat_map(|entry| entry.events.clone()).collect())
    }

    /// Returns a version without changes.
    async fn begin(&self, base: Option<&Version>, folder: &Folder) -> Result<NewVersion> {
        if let Some(base) = base {
            let root = self.root_of(base).await?;
            let mut new = NewVersion::after(folder, base, root, base.seen.clone());

            // A site keeps a few versions by default, but a folder keeps its history.
            let is_site = !folder.versions.iter().any(Version::is_change);
            new.lineage
                .keep
                .take_if(|keep| is_site && *keep == DEFAULT_KEEP);
            return Ok(new);
        }

        // The holds of a removed folder with this ID must not be merged into the new one.
        let mut lineage = Lineage::default();
        for left in &folder.versions {
            lineage.seen = lineage.seen.join(&left.seen);
        }
        let root = self.editor.directory(Entries::new(), None)?;
        Ok(NewVersion::new(root, lineage))
    }

    async fn apply_one(
        &self,
        request: &Request,
        folder: &Folder,
        base: Option<&Version>,
        new: &mut NewVersion,
    ) -> Result<Turn> {
        let is_first = new.lineage.requests.is_empty();
        if !is_first && (request.expect.is_some() || request.author != new.lineage.author) {
            return Ok(Turn::Next);
        }
        if let Some(expect) = &request.expect {
            check_expected(folder, expect, base)?;
        }

        let is_new = base.is_none() && is_first;
        let (root, outcome) = self.run(request, folder, new, is_new).await?;
        if !is_first && (outcome.has_overwritten || !outcome.events.is_empty()) {
            return Ok(Turn::Next);
        }

        new.root = root;
        new.events = outcome.events;
        new.placed.extend(outcome.placed);
        new.lineage.author.clone_from(&request.author);
        new.lineage.requests.push(request.id);
        new.lineage.uploads.extend(request.upload.clone());
        if let Some(keep) = request.keep {
            new.lineage.keep = (keep > 0).then_some(keep);
        }
        if is_new || request.is_moved {
            new.placement = request.placement.clone();
        }

        let name = outcome
            .name
            .or_else(|| request.name.clone().filter(|_| is_new));
        if let Some(name) = name {
            let stamp = self.host.stamp_after(folder.last_stamp());
            new.lineage.title = Some(Title { stamp, name });
        }
        Ok(Turn::Taken)
    }

    /// Applies the steps of a request to the tree of `new`, and returns the new root.
    async fn run(
        &self,
        request: &Request,
        folder: &Folder,
        new: &NewVersion,
        is_new: bool,
    ) -> Result<(Item, Outcome)> {
        let mut trash = HashMap::new();
        if (request.changes.iter()).any(|step| matches!(step, Step::Restore { .. })) {
            let removals = self.removals_in(folder).await?.into_iter();
            trash.extend(removals.map(|removal| (removal.key.clone(), removal)));
        }

        let upload = request.upload.as_deref().map(parse_cid).transpose();
        let mut tree = Tree {
            draft: Draft::new(self, new.root),
            request: request.id,
            is_new,
            upload: upload.map_err(Error::refusal)?,
            trash,
            placed_before: &new.placed,
            outcome: Outcome::default(),
        };
        for step in &request.changes {
            Box::pin(tree.apply(step)).await?;
        }
        Ok((tree.draft.flush().await?, tree.outcome))
    }

    /// Writes a version and adds it to `folder`. Also returns the peers that protect its new blocks.
    pub(crate) async fn commit(
        &self,
        folder: &mut Folder,
        new: NewVersion,
    ) -> Result<(Version, Vec<PeerId>)> {
        let cid = new.root.cid;
        let mut lineage = new.lineage;
        lineage.is_change = true;
        lineage.number = folder.next_number();
        lineage.stamp = self.host.stamp_after(folder.last_stamp());
        if !new.is_merge {
            self.advance(folder, &mut lineage.seen, lineage.stamp);
        }

        if new.parent.is_none() {
            lineage.born = Some(lineage.stamp);
        }
        if !new.events.is_empty() {
            lineage.has_events = true;
            self.record_events(folder, &lineage, cid, new.events, &new.placement)
                .await?;
        }

        let mut claim = VersionClaim::default();
        self.id.clone_into(&mut claim.name);
        claim.number = lineage.number;
        claim.id = lineage.stamp;
        claim.stamp = lineage.stamp;
        claim.keep = MAX_KEEP;

        let hold = FolderHold::Version(lineage.stamp);
        let parties = vec![claim.party(&cid), hold.party(self.id)];
        let options = options_of(self.id, &lineage);
        let mut pin = new
            .placement
            .pin(cid, &parties, options.clone(), new.parent);
        pin.timestamp = time_of(lineage.stamp);
        let holders = self.host.store(pin, self.editor.new_blocks([cid])).await?;

        let version = Version {
            cid,
            number: lineage.number,
            stamp: lineage.stamp,
            placement: new.placement,
            claim: Some(claim),
            seen: lineage.seen.clone(),
            lineage: Some(lineage),
            parties,
            options,
        };
        folder.versions.push(version.clone());
        Ok((version, holders))
    }

    /// Stores the entry of a version that is about to be written.
    async fn record_events(
        &self,
        folder: &Folder,
        lineage: &Lineage,
        root: Cid,
        events: Vec<Event>,
        placement: &Placement,
    ) -> Result<()> {
        let parent = folder
            .versions
            .iter()
            .find(|it| lineage.parents.contains(&it.stamp));
        let before = match parent {
            Some(parent) => parent.cid,
            None => self.editor.directory(Entries::new(), Some(root))?.cid,
        };

        let from = parent.map(Version::stop).unwrap_or_default();
        let to = Stop {
            stamp: lineage.stamp,
            number: lineage.number,
        };
        let lines = self.diff_with(before, root, &events).await?;
        let entry = Entry {
            author: lineage.author.clone(),
            events,
            is_tentative: true,
            ..Entry::new(from, to, Kind::Change, Some(lines))
        };
        self.store_entries([Arc::new(entry)], to.stamp / DAY, placement)
            .await
    }
}

/// Returns the version that has applied a request already.
fn version_with<'a>(folder: &'a Folder, request: &Request) -> Option<&'a Version> {
    let has_request = |lineage: &Lineage| lineage.requests.contains(&request.id);
    let mut versions = folder.versions.iter();
    versions.find(|it| it.lineage.as_ref().is_some_and(has_request))
}

fn check_expected(folder: &Folder, expect: &str, base: Option<&Version>) -> Result<()> {
    let names = match base {
        Some(base) => {
            let id = base.claim.as_ref().map_or(base.stamp, |claim| claim.id);
            vec![
                base.number.to_string(),
                format!("{id:x}"),
                base.cid.to_string(),
            ]
        }
        None => vec!["0".to_owned()],
    };
    if names.iter().any(|name| name == expect) {
        return Ok(());
    }

    Err(Error::refusal(format!(
        "{} is at version {}, and not at {:?}",
        folder.name(),
        base.map_or(0, |base| base.number),
        excerpt(expect)
    )))
}
