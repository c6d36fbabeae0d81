//! The operations on files by their paths, which start with the name of a folder.
//!
//! ```text
//!   resolve ─► reading           change ─► planning ─► plan ─► changing ─► folders, trash
//!   list ────► listing ─► walk                └─► moving
//!   versions ► versions
//! ```
//!
//! A request is planned as a whole before anything is changed.

mod changing;
mod listing;
mod moving;
mod path;
mod plan;
mod planning;
mod reading;
mod versions;
mod walk;

use async_trait::async_trait;
use cluster_api::{FolderUpload, Items, Result, TreeApi};
use cluster_types::{
    ChangedTree, Deletion, FolderMoment, PathVersion, TreeItem, TreeQuery, TreeRequest,
};
use macros::outline_futures;

use self::path::TreePath;
use crate::View;
use crate::folders::check_upload;

#[async_trait]
#[outline_futures]
impl TreeApi for View {
    async fn resolve(&self, path: &str, at: Option<FolderMoment>) -> Result<TreeItem> {
        let path = TreePath::parse(path)?;
        Ok(Box::pin(self.locate(&path, at)).await?.item)
    }

    async fn list(&self, path: &str, query: TreeQuery) -> Result<Items<TreeItem>> {
        if TreePath::is_top(path) {
            Box::pin(self.list_top(&query)).await
        } else {
            Box::pin(self.list_below(&TreePath::parse(path)?, &query)).await
        }
    }

    async fn change(
        &self,
        request: TreeRequest,
        upload: Option<FolderUpload>,
    ) -> Result<ChangedTree> {
        check_upload(upload.as_ref())?;
        let plan = Box::pin(self.plan_changes(request, upload.is_some())).await?;
        Box::pin(self.carry_out(plan, upload)).await
    }

    async fn versions(&self, path: &str) -> Result<Vec<PathVersion>> {
        let path = TreePath::parse(path)?;
        Box::pin(self.read_history(&path.folder, &path.text, None)).await
    }

    async fn drop_older_versions(&self, folder: &str) -> Result<Deletion> {
        let path = TreePath::parse(folder)?;
        path.require_folder()?;
        Box::pin(self.drop_older(&path.folder)).await
    }
}
