//! Finds and describes what is at a path, as far as the caller may know.

use cluster_api::{Code, Error, Result};
use cluster_types::{
    Cid, ContentEntry, ContentPath, FileKind, FolderMoment, NameVersion, Permission, PublishedName,
    TreeItem, byte_text,
};
use folders::{Names, time_of};

use super::path::{TreePath, from_top};
use crate::View;
use crate::folders::no_folder;

/// An item, with what it takes to read below it.
pub(super) struct Located {
    pub(super) item: TreeItem,
    /// The ID of its folder.
    pub(super) id: String,
    /// The stored path in that folder.
    pub(super) names: Names,
    pub(super) source: ContentPath,
    /// What the caller may do with the items below it.
    pub(super) may_below: Vec<Permission>,
    /// Whether it is a site whose first version still waits for its replicas.
    pub(super) is_pending: bool,
}

impl Located {
    /// Returns whether it is a directory, or may be one that cannot be read now.
    pub(super) const fn may_be_directory(&self) -> bool {
        matches!(
            self.item.entry.kind,
            FileKind::Directory | FileKind::Unknown
        )
    }
}

impl View {
    /// Returns whether the caller may know a folder, and the contents that its paths have had.
    pub(super) fn may_see(&self, name: &str) -> bool {
        let names = &self.caller.publishable;
        self.has_tree() && (names.is_empty() || names.iter().any(|own| own == name))
    }

    /// Returns whether the caller sees any folders. Guests and the visitors of links do not.
    pub(super) const fn has_tree(&self) -> bool {
        !self.caller.is_guest && self.caller.share.is_none()
    }

    pub(super) fn check_reader(&self, name: &str) -> Result<()> {
        if self.may_see(name) {
            return Ok(());
        }
        Err(Error::forbidden("this token may not read that folder"))
    }

    /// Returns what the caller may do with a folder, or with the items inside it.
    fn permissions(&self, name: &str, is_inside: bool) -> Vec<Permission> {
        if self.peer.config.follower_mode || self.check_publisher(Some(name)).is_err() {
            Vec::new()
        } else if self.check_publisher(None).is_ok() {
            vec![Permission::Write, Permission::Remove, Permission::Delete]
        } else if is_inside {
            vec![Permission::Write, Permission::Remove]
        } else {
            vec![Permission::Write]
        }
    }

    pub(super) async fn locate(
        &self,
        path: &TreePath,
        at: Option<FolderMoment>,
    ) -> Result<Located> {
        self.check_reader(&path.folder)?;

        // Clients ask this about the names of pins too, so it does not catch up with the members.
        let folder = self.layer.names.directory.find(&path.folder).await?;
        let folder = folder.ok_or_else(|| no_folder(&path.folder))?;
        let located = match at {
            Some(moment) => self.locate_earlier(&folder, path, moment).await?,
            None if path.is_folder() => self.locate_folder(&folder).await?,
            None => self.locate_latest(&folder, path).await?,
        };

        let needs_directory = path.inner.has_slash || path.inner.has_dot;
        if needs_directory && !located.may_be_directory() {
            let message = format!("{path} is not a directory");
            return Err(Error::new(Code::NoPath, message));
        }
        Ok(located)
    }

    /// Describes a folder. One whose content cannot be read has an unknown kind, so that it is still
    /// listed and can be removed.
    pub(super) async fn locate_folder(&self, folder: &PublishedName) -> Result<Located> {
        let readable = readable_version(folder);
        let version = readable.or_else(|| folder.versions.first());
        let version = version.ok_or_else(|| no_folder(&folder.name))?;
        let source = ContentPath::from(version.cid);

        let mut entry = unknown(version.cid);
        if readable.is_some() {
            match self.peer.content.stat(&self.caller, &source).await {
                Ok(found) => entry = found,
                Err(cause) if cause.code == Code::Forbidden => return Err(cause),
                Err(_) => {}
            }
        }

        let mut located = self.located(folder, Names::new(), source, version.version, entry);
        located.item.changed_at = Some(time_of(version.stamp));
        located.is_pending = readable.is_none();
        Ok(located)
    }

    async fn locate_latest(&self, folder: &PublishedName, path: &TreePath) -> Result<Located> {
        let version = readable_version(folder).ok_or_else(|| not_replicated(&folder.name))?;
        let job = self.layer.host.job(folder.id());
        let found = job.resolve(version.cid, &path.inner).await?;
        let (names, _) = found.ok_or_else(|| path.absent())?;

        let source = ContentPath {
            root: version.cid,
            segments: names.clone(),
        };
        let entry = self.peer.content.stat(&self.caller, &source).await?;
        Ok(self.located(folder, names, source, version.version, entry))
    }

    async fn locate_earlier(
        &self,
        folder: &PublishedName,
        path: &TreePath,
        moment: FolderMoment,
    ) -> Result<Located> {
        let job = self.layer.host.job(folder.id());
        let found = job.at(&path.inner, moment).await?;
        let entry = self.peer.content.stat(&self.caller, &found.source).await?;

        let mut located = self.located(folder, found.path, found.source, found.number, entry);
        located.item.may.clear();
        located.may_below.clear();
        located.item.includes_until = found.includes_until;
        if path.is_folder() {
            located.item.changed_at = Some(time_of(found.stamp));
        }
        Ok(located)
    }

    fn located(
        &self,
        folder: &PublishedName,
        names: Names,
        source: ContentPath,
        version: u64,
        entry: ContentEntry,
    ) -> Located {
        // Content that is read by its CID has that as its name.
        let folder_name = byte_text::to_bytes(&folder.name);
        let name = names.last().unwrap_or(&folder_name);
        let named = ContentEntry::new(name, entry.cid, entry.kind, entry.size);
        let entry = ContentEntry {
            name: named.name,
            segment: named.segment,
            ..entry
        };

        let path = from_top(&folder.name, &names);
        let mut item = TreeItem::new(path, entry, source.to_string(), version);
        item.may = self.permissions(&folder.name, !names.is_empty());
        Located {
            item,
            id: folder.id().to_owned(),
            names,
            source,
            may_below: self.permissions(&folder.name, true),
            is_pending: false,
        }
    }
}

/// Returns the version that readers see: the latest of a folder, or the current one of a site.
fn readable_version(folder: &PublishedName) -> Option<&NameVersion> {
    folder.latest.as_ref().or(folder.current.as_ref())
}

/// Describes content that is denied or out of reach, as the list of a directory does.
pub(super) fn unknown(cid: Cid) -> ContentEntry {
    ContentEntry::new(b"", cid, FileKind::Unknown, 0)
}

pub(super) fn not_replicated(name: &str) -> Error {
    Error::bad_request(format!(
        "no version of {name:?} has its replicas yet; `names ls` shows its versions"
    ))
}
