//! The [`RestClient`] methods for published names.

use async_trait::async_trait;
use cluster_api::{self as api, FolderUpload, NameApi, Publication, Upload};
use cluster_types::go::query::{Query, escape};
use cluster_types::go::time::Duration;
use cluster_types::{
    ChangedFolder, CreatedToken, FolderMoment, FolderRequest, ImportOptions, NameVersion,
    PathVersion, PublishedName, check_published_name,
};
use http::Method;

use super::request::{Payload, no_document};
use super::{Error, RestClient, Result};

impl RestClient {
    /// Lists the published names (`GET /names`).
    pub async fn published_names(&self) -> Result<Vec<PublishedName>> {
        self.document(Method::GET, "/names").await
    }

    /// Returns a published name with its versions (`GET /names/{name}`).
    pub async fn published_name(&self, name: &str) -> Result<PublishedName> {
        self.document(Method::GET, &path(name)?).await
    }

    /// Returns the host names under which the peer serves a published name (`GET /names/{name}`).
    /// They have the form `HOST:PORT` if other machines reach them without a reverse proxy.
    pub async fn site_hosts(&self, name: &str) -> Result<Vec<String>> {
        #[derive(serde::Deserialize)]
        struct Site {
            hosts: Vec<String>,
            port: Option<u16>,
        }

        let mut site: Site = self.document(Method::GET, &path(name)?).await?;

        if let Some(port) = site.port {
            for host in &mut site.hosts {
                *host = format!("{host}:{port}");
            }
        }
        Ok(site.hosts)
    }

    /// Adds a version to a name (`POST /names/{name}`). `query` has the parameters of an add and
    /// optionally `keep`. Without an upload it must have `cid`.
    pub async fn publish_version(
        &self,
        name: &str,
        query: &Query,
        upload: Option<Box<dyn Upload>>,
    ) -> Result<NameVersion> {
        let target = format!("{}?{}", path(name)?, query.encode());
        let payload = upload.map_or(Payload::None, Payload::Files);

        let version = self.optional(Method::POST, &target, payload).await?;
        version.ok_or_else(no_document)
    }

    /// Makes an earlier version current (`POST /names/{name}/rollback`).
    pub async fn rollback_name(&self, name: &str, version: Option<&str>) -> Result<NameVersion> {
        let target = format!("{}/rollback{}", path(name)?, version_query(version));
        self.document(Method::POST, &target).await
    }

    /// Releases all versions of a name, or one (`DELETE /names/{name}`).
    pub async fn remove_name(&self, name: &str, version: Option<&str>) -> Result<Vec<NameVersion>> {
        let target = format!("{}{}", path(name)?, version_query(version));
        self.document(Method::DELETE, &target).await
    }

    /// Creates a token that is limited to publishing the given names (`POST /tokens`).
    pub async fn create_token_for_names(
        &self,
        token_name: &str,
        names: &[String],
        expire_in: Option<Duration>,
    ) -> Result<CreatedToken> {
        self.create_limited_token(token_name, [("publish", names.join(","))], expire_in)
            .await
    }

    /// Creates a token with the scope `own` (`POST /tokens`).
    pub async fn create_own_token(
        &self,
        token_name: &str,
        expire_in: Option<Duration>,
    ) -> Result<CreatedToken> {
        self.create_limited_token(
            token_name,
            [("scope", cluster_types::OWN_SCOPE.into())],
            expire_in,
        )
        .await
    }

    pub(super) async fn create_limited_token<const N: usize>(
        &self,
        token_name: &str,
        limits: [(&str, String); N],
        expire_in: Option<Duration>,
    ) -> Result<CreatedToken> {
        let mut query = Query::parse("");
        query.set("name", token_name);
        for (key, limit) in limits {
            query.set(key, limit);
        }
        if let Some(span) = expire_in {
            query.set("expire-in", span.to_string());
        }

        self.document(Method::POST, &format!("/tokens?{}", query.encode()))
            .await
    }
}

#[async_trait]
impl NameApi for RestClient {
    async fn list(&self) -> api::Result<Vec<PublishedName>> {
        Ok(self.published_names().await?)
    }

    async fn get(&self, name: &str) -> api::Result<PublishedName> {
        Ok(self.published_name(name).await?)
    }

    async fn publish(
        &self,
        name: &str,
        keep: Option<u32>,
        content: Publication,
    ) -> api::Result<NameVersion> {
        let (mut query, upload) = match content {
            Publication::Cid(pin) => {
                let mut query = pin.options.to_query();
                query.set("cid", pin.cid.to_string());
                (query, None)
            }
            Publication::Upload(_, options, _) if options != ImportOptions::default() => {
                return Err(api::Error::bad_request(
                    "this client supports only the default import options",
                ));
            }
            Publication::Upload(params, _, upload) => (params.to_query(), Some(upload)),
            _ => {
                return Err(api::Error::bad_request(
                    "this client cannot publish that kind of content",
                ));
            }
        };

        if let Some(keep) = keep {
            query.set("keep", keep.to_string());
        }
        Ok(self.publish_version(name, &query, upload).await?)
    }

    async fn rollback(&self, name: &str, version: Option<&str>) -> api::Result<NameVersion> {
        Ok(self.rollback_name(name, version).await?)
    }

    async fn remove(&self, name: &str, version: Option<&str>) -> api::Result<Vec<NameVersion>> {
        Ok(self.remove_name(name, version).await?)
    }

    async fn change_folder(
        &self,
        name: &str,
        request: FolderRequest,
        upload: Option<FolderUpload>,
    ) -> api::Result<ChangedFolder> {
        let upload = match upload {
            Some(upload) if upload.options != ImportOptions::default() => {
                return Err(api::Error::bad_request(
                    "this client supports only the default import options",
                ));
            }
            Some(upload) => Some((upload.params.to_query(), upload.files)),
            None => None,
        };
        Ok(self.send_changes(name, &request, upload).await?)
    }

    async fn path_versions(
        &self,
        name: &str,
        path: &str,
        moment: Option<FolderMoment>,
    ) -> api::Result<Vec<PathVersion>> {
        Ok(self.folder_history(name, path, moment).await?)
    }

    async fn purge_path(
        &self,
        name: &str,
        path: &str,
        is_recursive: bool,
    ) -> api::Result<ChangedFolder> {
        Ok(self.purge_from_history(name, path, is_recursive).await?)
    }

    async fn create_publish_token(
        &self,
        token_name: &str,
        names: &[String],
        expire_in: Option<Duration>,
        _creator: &str,
    ) -> api::Result<CreatedToken> {
        Ok(self
            .create_token_for_names(token_name, names, expire_in)
            .await?)
    }
}

/// Returns the URL path of a name. An invalid name could address another route, so it is never
/// sent.
pub(super) fn path(name: &str) -> Result<String> {
    check_published_name(name).map_err(|message| Error { code: 400, message })?;
    Ok(format!("/names/{name}"))
}

fn version_query(version: Option<&str>) -> String {
    version
        .map(|version| format!("?version={}", escape(version)))
        .unwrap_or_default()
}
