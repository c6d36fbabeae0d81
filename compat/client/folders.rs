//! The [`RestClient`] methods for folders.

use cluster_api::Upload;
use cluster_types::go::query::Query;
use cluster_types::{ChangedFolder, FolderMoment, FolderRequest, PathVersion};
use http::Method;

use super::names::path;
use super::request::no_document;
use super::tree::{changes_request, path_query, set_expect_and_keep};
use super::{RestClient, Result};

impl RestClient {
    /// Applies changes to a folder as one version (`POST /names/{name}/changes`). An upload comes
    /// with the import parameters of an add.
    pub async fn send_changes(
        &self,
        name: &str,
        request: &FolderRequest,
        upload: Option<(Query, Box<dyn Upload>)>,
    ) -> Result<ChangedFolder> {
        let (mut query, payload) = changes_request(&request.changes, &request.options, upload);
        set_expect_and_keep(&mut query, request.expect.as_deref(), request.keep);

        let target = format!("{}/changes?{}", path(name)?, query.encode());
        let changed = self.optional(Method::POST, &target, payload).await?;
        changed.ok_or_else(no_document)
    }

    /// Lists the contents that a path in a folder has had, or only that of one moment
    /// (`GET /names/{name}/history`).
    pub async fn folder_history(
        &self,
        name: &str,
        below: &str,
        moment: Option<FolderMoment>,
    ) -> Result<Vec<PathVersion>> {
        let target = format!("{}/history?{}", path(name)?, path_query(below, moment));
        self.document(Method::GET, &target).await
    }

    /// Removes a path from a folder and from all its versions (`DELETE /names/{name}/history`).
    pub async fn purge_from_history(
        &self,
        name: &str,
        below: &str,
        is_recursive: bool,
    ) -> Result<ChangedFolder> {
        let query = path_query(below, None);
        let target = format!("{}/history?{query}&recursive={is_recursive}", path(name)?);
        self.document(Method::DELETE, &target).await
    }
}
