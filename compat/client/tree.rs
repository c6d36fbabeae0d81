//! The [`RestClient`] methods for the tree of files and for the trash.

use cluster_api::Upload;
use cluster_types::byte_text::query_escape;
use cluster_types::go::json;
use cluster_types::go::query::{Query, escape};
use cluster_types::{
    ChangedTree, Deletion, FolderMoment, PathVersion, RestoredItem, TrashItem, TreeItem, TreeQuery,
    TreeRequest,
};
use http::Method;
use serde::de::DeserializeOwned;

use super::request::{Payload, no_document};
use super::{Items, RestClient, Result};

impl RestClient {
    /// Lists or searches what is below a path (`GET /tree`). A path starts with the name of a
    /// folder, and the empty path is the top.
    pub fn tree_list(&self, path: &str, query: &TreeQuery) -> Items<TreeItem> {
        let mut target = format!("/tree?{}", path_query(path, query.at));
        if query.is_recursive {
            target += "&recursive=true";
        }
        if !query.pattern.is_empty() {
            target += &format!("&pattern={}", query_escape(&query.pattern));
        }
        if query.has_dates {
            target += "&dates=true";
        }

        self.stream(Method::GET, target, Payload::None)
    }

    /// Describes what is at a path (`GET /tree/item`).
    pub async fn tree_item(&self, path: &str, at: Option<FolderMoment>) -> Result<TreeItem> {
        let target = format!("/tree/item?{}", path_query(path, at));
        self.document(Method::GET, &target).await
    }

    /// Applies changes (`POST /tree/changes`). An upload comes with the import parameters of an
    /// add.
    pub async fn change_tree(
        &self,
        request: &TreeRequest,
        upload: Option<(Query, Box<dyn Upload>)>,
    ) -> Result<ChangedTree> {
        let changes = json::to_vec(&request.changes);
        let (mut query, payload) = match upload {
            Some((mut query, files)) => {
                query.set("changes", String::from_utf8_lossy(&changes));
                query.set("escaped-names", "true");
                (query, Payload::Files(files))
            }
            None => (Query::default(), Payload::Document(changes)),
        };

        for (key, value) in request.options.to_query().iter() {
            query.set(key, value);
        }
        if let Some(expect) = &request.expect {
            query.set("expect", expect);
        }
        if let Some(keep) = request.keep {
            query.set("keep", keep.to_string());
        }
        if request.force {
            query.set("force", "true");
        }

        let target = format!("/tree/changes?{}", query.encode());
        let changed = self.optional(Method::POST, &target, payload).await?;
        changed.ok_or_else(no_document)
    }

    /// Lists the versions of the file at a path, the latest first (`GET /tree/versions`).
    pub async fn tree_versions(&self, path: &str) -> Result<Vec<PathVersion>> {
        let target = format!("/tree/versions?{}", path_query(path, None));
        self.document(Method::GET, &target).await
    }

    /// Deletes all versions of a folder but the latest (`DELETE /tree/versions`).
    pub async fn drop_older_versions(&self, folder: &str) -> Result<Deletion> {
        let target = format!("/tree/versions?folder={}", query_escape(folder));
        self.document(Method::DELETE, &target).await
    }

    /// Lists what was removed at or below a path, the latest first (`GET /trash`). The empty path
    /// also lists the pins.
    pub fn trash_list(&self, path: &str) -> Items<TrashItem> {
        let target = format!("/trash?{}", path_query(path, None));
        self.stream(Method::GET, target, Payload::None)
    }

    /// Restores up to 100,000 items of the trash (`POST /trash/restore`). There is a result for
    /// each, in order.
    pub async fn trash_restore(&self, ids: &[String]) -> Result<Vec<RestoredItem>> {
        self.send_ids("/trash/restore", ids).await
    }

    /// Deletes up to 100,000 items of the trash for good (`POST /trash/delete`).
    pub async fn trash_delete(&self, ids: &[String]) -> Result<Deletion> {
        self.send_ids("/trash/delete", ids).await
    }

    async fn send_ids<T: DeserializeOwned>(&self, target: &str, ids: &[String]) -> Result<T> {
        let payload = Payload::Document(json::to_vec(&ids));
        let result = self.optional(Method::POST, target, payload).await?;
        result.ok_or_else(no_document)
    }
}

/// Returns the query that names a path, with its exact bytes, and a moment.
fn path_query(path: &str, at: Option<FolderMoment>) -> String {
    let path = query_escape(path);
    match at {
        Some(moment) => format!("path={path}&at={}", escape(&moment.to_string())),
        None => format!("path={path}"),
    }
}
