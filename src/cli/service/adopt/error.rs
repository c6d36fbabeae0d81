//! Why an adoption cannot begin or continue. What is lost without ending it is in
//! [`Leftovers`](super::Leftovers).

use std::io;
use std::path::{Path, PathBuf};

use cluster_compat::config;
use cluster_compat::go::size;
use cluster_compat::types::PeerId;

use super::repository::VERSIONS;

type Cause = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{}: {cause}", path.display())]
    InFile { path: PathBuf, cause: Cause },
    #[error("{cause}; {advice}")]
    Remediable { cause: Cause, advice: &'static str },
    #[error(transparent)]
    Config(#[from] config::Error),
    #[error(transparent)]
    Store(#[from] ::blockstore::Error),
    #[error(transparent)]
    Datastore(#[from] gostore::Error),
    #[error(transparent)]
    Node(#[from] ::node::Error),
    /// The process cannot switch between its own user and the caller.
    #[error(transparent)]
    Rights(io::Error),
    #[error("starting a thread: {0}")]
    Thread(io::Error),

    #[error(
        "the repository has version {0:?}, but only {VERSIONS:?} can be read; migrate an older \
         one with Kubo, or use `pin import`"
    )]
    Version(String),
    #[error(
        "the repository's datastore is {}, but only flatfs with levelds can be adopted; start \
         Kubo, and use `ipfs-cluster-ctl pin import`", .0.join(" with ")
    )]
    Layout(Vec<String>),
    #[error("{} is locked; stop Kubo first", .0.display())]
    Locked(PathBuf),
    #[error(
        "{} is also the directory of the embedded node; move it, or change \
         ipfs_connector.embedded.folder", .0.display()
    )]
    SameDirectory(PathBuf),
    #[error("the peer and Kubo have different swarm keys; remove the swarm.key that is not wanted")]
    OtherSwarmKey,
    #[error(
        "blockstore.directories belong to the IPFS node {0}, so its peer ID cannot change; use \
         `pin import`"
    )]
    OwnedDirectories(PeerId),
    #[error("the node's block index is incomplete; run `blockstore rebuild-index`")]
    IncompleteIndex,
    #[error(
        "the blocks need {} of free space, but {} has {}; {advice}",
        size::bytes(*needed), dir.display(), size::bytes(*free)
    )]
    NoSpace {
        needed: u64,
        dir: PathBuf,
        free: u64,
        advice: &'static str,
    },
}

/// Returns a closure for `map_err` that puts a path before an error.
pub(super) fn in_file<E: Into<Cause>>(path: &Path) -> impl FnOnce(E) -> Error {
    move |cause| Error::InFile {
        path: path.to_owned(),
        cause: cause.into(),
    }
}

/// Returns a closure for `map_err` that adds what the user can do about an error.
pub(super) fn advise<E: Into<Cause>>(advice: &'static str) -> impl FnOnce(E) -> Error {
    move |cause| Error::Remediable {
        cause: cause.into(),
        advice,
    }
}
