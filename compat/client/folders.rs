//! The [`RestClient`] methods for folders.

use cluster_api::Upload;
use cluster_types::go::json;
use cluster_types::go::query::Query;
use cluster_types::{ChangedFolder, FolderMoment, FolderRequest, PathVersion};
use http::Method;

use super::names::path;
use super::request::{Payload, no_document};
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
        let changes = json::to_vec(&request.changes);
        let (mut query, payload) = match upload {
            Some((mut query, files)) => {
                query.set("changes", String::from_utf8_lossy(&changes));
                (query, Payload::Files(files))
            }
            None => (Query::parse(""), Payload::Document(changes)),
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
        let mut query = Query::parse("");
        query.set("path", below);
        if let Some(moment) = moment {
            query.set("at", moment.to_string());
        }

        let target = format!("{}/history?{}", path(name)?, query.encode());
        self.document(Method::GET, &target).await
    }

    /// Removes a path from a folder and from all its versions (`DELETE /names/{name}/history`).
    pub async fn purge_from_history(
        &self,
        name: &str,
        below: &str,
        is_recursive: bool,
    ) -> Result<ChangedFolder> {
        let mut query = Query::parse("");
        query.set("path", below);
        query.set("recursive", is_recursive.to_string());

        let target = format!("{}/history?{}", path(name)?, query.encode());
        self.document(Method::DELETE, &target).await
    }
}
