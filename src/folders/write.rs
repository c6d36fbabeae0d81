//! Applies requests that have waited together as one version.

use cluster_types::{
    Cid, FolderChange, FolderHold, Lineage, MAX_KEEP, PeerId, VersionClaim, VersionVector, excerpt,
    parse_cid,
};
use ipld::edit::{Entries, Item};
use serde::{Deserialize, Serialize};

use crate::Job;
use crate::changes::Tree;
use crate::error::{Error, Result};
use crate::folder::{Folder, Placement, Version, options_of, time_of};

/// Maximum number of versions. Thinning keeps a folder far below it, unless replicas are missing.
const MAX_VERSIONS: usize = 2000;

/// A batch of changes whose content is stored.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Request {
    /// A random number, by which a repetition is recognised.
    pub id: u64,
    pub changes: Vec<FolderChange>,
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
}

/// A version that is about to be written.
pub(crate) struct NewVersion {
    root: Item,
    parent: Option<Cid>,
    placement: Placement,
    lineage: Lineage,
    /// A merge adds no change of its own, so that equal merges have equal vectors.
    is_merge: bool,
}

impl NewVersion {
    /// Describes a merge with the settings of `parent`.
    pub(crate) fn after(parent: &Version, root: Item, seen: VersionVector) -> Self {
        let mut lineage = Lineage::default();
        lineage.seen = seen;
        lineage.keep = parent.keep();
        Self {
            root,
            parent: Some(parent.cid),
            placement: parent.placement.clone(),
            lineage,
            is_merge: true,
        }
    }
}

impl Job<'_> {
    /// Applies each request atomically, and returns their results in order.
    pub async fn apply(&self, requests: &[Request]) -> Vec<Result<Applied>> {
        match self.try_apply(requests).await {
            Ok(results) => results,
            Err(cause) => vec![Err(cause); requests.len()],
        }
    }

    async fn try_apply(&self, requests: &[Request]) -> Result<Vec<Result<Applied>>> {
        let mut folder = self.read().await?;
        if folder.versions.len() >= MAX_VERSIONS {
            return Err(Error::refusal(format!(
                "{} has {MAX_VERSIONS} versions that wait for replicas, which is the limit; `health \
                 summary` shows why",
                self.name
            )));
        }
        let base = self.base(&mut folder).await?.version;
        let mut new = self.begin(base.as_ref(), &folder).await?;

        let mut outcomes = Vec::new();
        for request in requests {
            if was_applied(&folder, request) {
                outcomes.push(Ok(()));
                continue;
            }

            outcomes.push(self.apply_one(request, base.as_ref(), &mut new).await);
            self.editor.retain([new.root.cid]);
        }

        let is_same = |base: &&Version| {
            base.cid == new.root.cid
                && base.placement == new.placement
                && base.keep() == new.lineage.keep
        };
        let applied = match base.as_ref().filter(is_same) {
            Some(base) => Ok(Applied {
                version: base.clone(),
                parent: None,
                holders: Vec::new(),
            }),
            None if new.lineage.requests.is_empty() => Err(Error::absent("the folder is gone")),
            None => self.commit(&mut folder, new).await.map(|written| Applied {
                version: written.0,
                parent: base,
                holders: written.1,
            }),
        };

        let outcomes = outcomes.into_iter();
        Ok(outcomes
            .map(|it| it.and_then(|()| applied.clone()))
            .collect())
    }

    /// Returns a version without changes.
    async fn begin(&self, base: Option<&Version>, folder: &Folder) -> Result<NewVersion> {
        if let Some(base) = base {
            let same = NewVersion::after(base, self.root_of(base).await?, base.seen.clone());
            return Ok(NewVersion {
                is_merge: false,
                ..same
            });
        }

        // The holds of a removed folder of this name must not be merged into the new one.
        let mut lineage = Lineage::default();
        for left in &folder.versions {
            lineage.seen = lineage.seen.join(&left.seen);
        }
        Ok(NewVersion {
            root: self.editor.directory(Entries::new(), None)?,
            parent: None,
            placement: Placement::default(),
            lineage,
            is_merge: false,
        })
    }

    async fn apply_one(
        &self,
        request: &Request,
        base: Option<&Version>,
        new: &mut NewVersion,
    ) -> Result<()> {
        let is_first = new.lineage.requests.is_empty();
        if let Some(expect) = &request.expect {
            self.check_expected(expect, base, is_first)?;
        }

        let upload = request.upload.as_deref().map(parse_cid).transpose();
        let mut tree = Tree {
            editor: &self.editor,
            root: new.root,
            is_new: base.is_none() && is_first,
            upload: upload.map_err(|cause| Error::refusal(cause.to_string()))?,
        };
        for change in &request.changes {
            Box::pin(tree.apply(change)).await?;
            self.editor.retain([new.root.cid, tree.root.cid]);
        }

        new.root = tree.root;
        new.lineage.requests.push(request.id);
        new.lineage.uploads.extend(request.upload.clone());
        if let Some(keep) = request.keep {
            new.lineage.keep = (keep > 0).then_some(keep);
        }
        if tree.is_new || request.is_moved {
            new.placement = request.placement.clone();
        }
        Ok(())
    }

    fn check_expected(&self, expect: &str, base: Option<&Version>, is_first: bool) -> Result<()> {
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
        if is_first && names.iter().any(|name| name == expect) {
            return Ok(());
        }

        let number = base.map_or(0, |base| base.number) + u64::from(!is_first);
        Err(Error::refusal(format!(
            "{} is at version {number}, and not at {:?}",
            self.name,
            excerpt(expect)
        )))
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
            let writer = self.writer_after(folder, &lineage.seen);
            lineage.seen.advance(&writer, lineage.stamp);
        }

        let mut claim = VersionClaim::default();
        self.name.clone_into(&mut claim.name);
        claim.number = lineage.number;
        claim.id = lineage.stamp;
        claim.stamp = lineage.stamp;
        claim.keep = MAX_KEEP;

        let hold = FolderHold::Version(lineage.stamp);
        let parties = vec![claim.party(&cid), hold.party(self.name)];
        let options = options_of(self.name, &lineage);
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

    /// Returns the name under which this peer adds a change to `seen`. A change claims to contain all
    /// earlier ones of its writer, so another name is needed if one of those is out of reach.
    fn writer_after(&self, folder: &Folder, seen: &VersionVector) -> String {
        let mut writer = self.host.writer();
        while (folder.versions.iter()).any(|it| it.seen.get(&writer) > seen.get(&writer)) {
            writer.push('x');
        }
        writer
    }
}

fn was_applied(folder: &Folder, request: &Request) -> bool {
    let mut records = folder.versions.iter().filter_map(|it| it.lineage.as_ref());
    records.any(|lineage| lineage.requests.contains(&request.id))
}
