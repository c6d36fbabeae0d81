//! The operations on the tree of files and on the trash.

use async_trait::async_trait;
use cluster_types::{
    ChangedTree, Deletion, FolderMoment, PathVersion, RestoredItem, TrashItem, TreeItem, TreeQuery,
    TreeRequest,
};

use crate::{FolderUpload, Items, Result};

/// Files by their paths, as returned by [`Files::tree`](super::Files::tree). A path starts with the
/// name of a folder, and the empty path is the top.
#[async_trait]
pub trait TreeApi: Send + Sync {
    /// Describes what is at a path, or fails with the status 404.
    async fn resolve(&self, path: &str, at: Option<FolderMoment>) -> Result<TreeItem>;

    /// Lists or searches what is below a path. A file lists itself.
    async fn list(&self, path: &str, query: TreeQuery) -> Result<Items<TreeItem>>;

    /// Applies changes. If a move between folders is interrupted, the file is in one place or in
    /// both.
    async fn change(
        &self,
        request: TreeRequest,
        upload: Option<FolderUpload>,
    ) -> Result<ChangedTree>;

    /// Returns the versions of the file at a path, and of those that were removed there, the latest
    /// first.
    async fn versions(&self, path: &str) -> Result<Vec<PathVersion>>;

    /// Deletes all versions of a folder but the latest. Its trash and its shares stay.
    async fn drop_older_versions(&self, folder: &str) -> Result<Deletion>;
}

/// The trash, as returned by [`Files::trash`](super::Files::trash). That of a guest has only her
/// pins, and nobody else sees those.
#[async_trait]
pub trait TrashApi: Send + Sync {
    /// Lists the items at or below a path, the latest first. The empty path also lists the pins.
    async fn list(&self, path: &str) -> Result<Items<TrashItem>>;

    /// Restores items. There is a result for each, in order, and one that fails stops no other.
    async fn restore(&self, ids: Vec<String>) -> Result<Vec<RestoredItem>>;

    /// Deletes items for good.
    async fn delete(&self, ids: Vec<String>) -> Result<Deletion>;
}
