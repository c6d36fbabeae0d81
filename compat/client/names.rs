//! The [`RestClient`] methods for published names.

use cluster_api::Upload;
use cluster_types::go::query::{Query, escape, path_escape_raw};
use cluster_types::go::quote::quote;
use cluster_types::go::time::Duration;
use cluster_types::{
    Cid, CreatedToken, MAX_NAME_BYTES, NameVersion, PublishedName, byte_text, excerpt,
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

    /// Returns the CID to which a name points, or `None` if the text is not a published name. For a
    /// folder, that is the version with the latest changes.
    pub async fn current_version(&self, name: &str) -> Result<Option<Cid>> {
        let published = match self.published_name(name).await {
            // A Go peer, which knows no names, responds with 404 too. Text that cannot be a name
            // gets 400.
            Err(error) if matches!(error.code, 400 | 404) => return Ok(None),
            published => published?,
        };
        let Some(version) = published.latest.or(published.current) else {
            let message = format!(
                "no version of {name} has its replicas yet; `names ls {name}` lists the versions"
            );
            return Err(Error::refusal(500, message));
        };
        Ok(Some(version.cid))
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

    /// Moves a folder or site to the trash, or releases one version (`DELETE /names/{name}`).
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

/// Returns the URL path of a name. The peer checks the name, unless it would address another route
/// or could not be sent.
pub(super) fn path(name: &str) -> Result<String> {
    let bytes = byte_text::to_bytes(name);
    let fault = if matches!(name, "" | "." | "..") || name.contains('/') {
        "a name has no slash, and is not empty, \".\" or \"..\"".to_owned()
    } else if bytes.len() > MAX_NAME_BYTES {
        format!("a name has at most {MAX_NAME_BYTES} bytes")
    } else {
        return Ok(format!("/names/{}", path_escape_raw(&bytes)));
    };

    let shown = quote(&excerpt(&byte_text::printable(name)));
    let message = format!("{shown} is not a valid name: {fault}");
    Err(Error::refusal(400, message))
}

fn version_query(version: Option<&str>) -> String {
    version
        .map(|version| format!("?version={}", escape(version)))
        .unwrap_or_default()
}
