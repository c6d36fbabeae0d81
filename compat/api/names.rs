//! The operations on published names.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use cluster_types::{
    AddParams, ChangedFolder, Cid, FolderMoment, FolderRequest, ImportOptions, NameVersion,
    PathVersion, Pin, PublishedName, RemovedPath,
};

use super::{Result, Upload};

/// The content of a new version.
#[non_exhaustive]
pub enum Publication {
    /// Content that the IPFS daemons have or can fetch, with the options of its pin.
    Cid(Box<Pin>),
    /// Files that are imported as by [`ClusterApi::add`](super::ClusterApi::add). They must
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
    /// Receives the CID of the first entry that is imported. A look at the folder could not tell
    /// it, because another request may have replaced the file by then.
    pub first_cid: Arc<OnceLock<Cid>>,
}

impl FolderUpload {
    /// Combines files with their options.
    pub fn new(params: AddParams, options: ImportOptions, files: Box<dyn Upload>) -> Self {
        Self {
            params,
            options,
            files,
            first_cid: Arc::default(),
        }
    }
}

/// Published names and folders, as returned by [`Files::names`](super::Files::names).
#[async_trait]
pub trait NameApi: Send + Sync {
    /// Lists all names in alphabetical order.
    async fn list(&self) -> Result<Vec<PublishedName>>;

    /// Returns a name with its versions, or an error with the status 404.
    async fn get(&self, name: &str) -> Result<PublishedName>;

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

    /// Moves a folder or site to the trash, or releases one version that is not current. Returns
    /// the versions.
    async fn remove(&self, name: &str, version: Option<&str>) -> Result<Vec<NameVersion>>;

    /// Applies changes to a folder as one version, or changes nothing. The first change creates the
    /// folder.
    async fn change_folder(
        &self,
        name: &str,
        request: FolderRequest,
        upload: Option<FolderUpload>,
    ) -> Result<ChangedFolder>;

    /// Returns the contents that a path in a folder has had, the latest first, or only that of one
    /// moment.
    async fn path_versions(
        &self,
        name: &str,
        path: &str,
        moment: Option<FolderMoment>,
    ) -> Result<Vec<PathVersion>>;

    /// Returns the paths that were removed from a folder and can be brought back, the latest first.
    async fn removed_paths(&self, name: &str) -> Result<Vec<RemovedPath>>;

    /// Removes a path from a folder and from all its versions. A directory with entries needs
    /// `is_recursive`.
    async fn purge_path(&self, name: &str, path: &str, is_recursive: bool)
    -> Result<ChangedFolder>;
}
