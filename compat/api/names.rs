//! The operations on published names.

use async_trait::async_trait;
use cluster_types::go::time::Duration;
use cluster_types::{
    AddParams, Cid, CreatedToken, ImportOptions, NameVersion, Pin, PublishedName,
    check_published_name,
};

use super::{Error, ErrorKind, Result, Upload};

/// The content of a new version.
#[non_exhaustive]
pub enum Publication {
    /// Content that the IPFS daemons have or can fetch, with the options of its pin.
    Cid(Box<Pin>),
    /// Files that are imported as by [`ClusterApi::import`](super::ClusterApi::import). They must
    /// have one root.
    Upload(Box<AddParams>, ImportOptions, Box<dyn Upload>),
}

/// Published names, as returned by [`ClusterApi::names`](super::ClusterApi::names).
#[async_trait]
pub trait NameApi: Send + Sync {
    /// Lists all names in alphabetical order.
    async fn list(&self) -> Result<Vec<PublishedName>>;

    /// Returns a name with its versions, or an error of the kind [`ErrorKind::NotFound`].
    async fn get(&self, name: &str) -> Result<PublishedName>;

    /// Returns the CID to which a name points, or `None` if the text is not a published name.
    async fn current(&self, name: &str) -> Result<Option<Cid>> {
        if check_published_name(name).is_err() {
            return Ok(None);
        }

        match self.get(name).await {
            Ok(PublishedName {
                current: Some(version),
                ..
            }) => Ok(Some(version.cid)),
            Ok(_) => Err(Error::internal(format!(
                "no version of {name} has its replicas yet; `names ls {name}` lists the versions"
            ))),
            Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Adds a version, which becomes current once it has its minimum of replicas. Without `keep`,
    /// the name keeps as many versions as before.
    async fn publish(
        &self,
        name: &str,
        keep: Option<u32>,
        content: Publication,
    ) -> Result<NameVersion>;

    /// Makes a version current again once it has its minimum of replicas. `version` is a number, an
    /// ID or a CID, and defaults to [`PublishedName::previous`].
    async fn rollback(&self, name: &str, version: Option<&str>) -> Result<NameVersion>;

    /// Releases all versions of a name, or one that is not current, and returns them.
    async fn remove(&self, name: &str, version: Option<&str>) -> Result<Vec<NameVersion>>;

    /// Creates a token that can only publish, list and roll back the given names. A remote peer
    /// determines the creator itself.
    async fn create_publish_token(
        &self,
        token_name: &str,
        names: &[String],
        expire_in: Option<Duration>,
        creator: &str,
    ) -> Result<CreatedToken>;
}
