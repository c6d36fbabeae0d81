//! The operations on published names.

use async_trait::async_trait;
use cluster_types::go::time::Duration;
use cluster_types::{
    AddParams, ChangedFolder, Cid, CreatedToken, FolderMoment, FolderRequest, ImportOptions,
    NameVersion, PathVersion, Pin, PublishedName, RemovedPath, check_published_name,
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

/// The files of a request that changes a folder, with the options by which they are imported.
#[non_exhaustive]
pub struct FolderUpload {
    /// The parameters of an add. Those of a pin are not used.
    pub params: AddParams,
    /// The further options of an import.
    pub options: ImportOptions,
    /// The files.
    pub files: Box<dyn Upload>,
}

impl FolderUpload {
    /// Combines files with their options.
    pub fn new(params: AddParams, options: ImportOptions, files: Box<dyn Upload>) -> Self {
        Self {
            params,
            options,
            files,
        }
    }
}

fn no_folders() -> Error {
    Error::bad_request("this peer has no folders")
}

/// Published names, as returned by [`ClusterApi::names`](super::ClusterApi::names).
#[async_trait]
pub trait NameApi: Send + Sync {
    /// Lists all names in alphabetical order.
    async fn list(&self) -> Result<Vec<PublishedName>>;

    /// Returns a name with its versions, or an error of the kind [`ErrorKind::NotFound`].
    async fn get(&self, name: &str) -> Result<PublishedName>;

    /// Returns the CID to which a name points, or `None` if the text is not a published name. For a
    /// folder, that is the version with the latest changes.
    async fn current(&self, name: &str) -> Result<Option<Cid>> {
        if check_published_name(name).is_err() {
            return Ok(None);
        }

        match self.get(name).await {
            Ok(
                PublishedName {
                    latest: Some(version),
                    ..
                }
                | PublishedName {
                    current: Some(version),
                    ..
                },
            ) => Ok(Some(version.cid)),
            Ok(_) => Err(Error::internal(format!(
                "no version of {name} has its replicas yet; `names ls {name}` lists the versions"
            ))),
            Err(error) if error.is_not_found() => Ok(None),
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

    /// Applies changes to a folder as one version, or changes nothing. The first change creates the
    /// folder.
    async fn change_folder(
        &self,
        _name: &str,
        _request: FolderRequest,
        _upload: Option<FolderUpload>,
    ) -> Result<ChangedFolder> {
        Err(no_folders())
    }

    /// Returns the contents that a path in a folder has had, the latest first, or only that of one
    /// moment.
    async fn path_versions(
        &self,
        _name: &str,
        _path: &str,
        _moment: Option<FolderMoment>,
    ) -> Result<Vec<PathVersion>> {
        Err(no_folders())
    }

    /// Returns the paths that were removed from a folder and can be brought back, the latest first.
    async fn removed_paths(&self, _name: &str) -> Result<Vec<RemovedPath>> {
        Err(no_folders())
    }

    /// Removes a path from a folder and from all its versions. A directory with entries needs
    /// `is_recursive`.
    async fn purge_path(
        &self,
        _name: &str,
        _path: &str,
        _is_recursive: bool,
    ) -> Result<ChangedFolder> {
        Err(no_folders())
    }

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
