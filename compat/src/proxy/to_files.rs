//! `add --to-files`: links the roots of an upload into the MFS of this peer's daemon. The errors
//! have Kubo's texts.

use std::time::Duration;

use cluster_api::{self as api, MfsWrite};
use cluster_types::Cid;
use cluster_types::byte_text::query_escape;
use cluster_types::go::quote::quote;
use serde_json::Value;

use super::dispatch::Context;
use super::mfs;
use super::probe::{CallError, OwnCalls};

/// Timeout of one MFS command. The daemon may have to fetch directories from other peers.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Why the roots cannot be linked at a path. The first field of a variant is that path.
#[derive(Debug, thiserror::Error)]
enum Error {
    #[error("cannot add unnamed files to MFS")]
    Unnamed,
    #[error("paths must start with a leading slash")]
    Relative,
    #[error("MFS destination is a file: only one entry can be copied to {}", quote(.0))]
    SeveralRoots(String),
    #[error("MFS destination {} is not a directory", quote(.0))]
    NotDirectory(String),
    #[error("MFS destination directory {} does not exist: {}", quote(.0), .1)]
    NoDirectory(String, CallError),
    #[error("MFS destination parent {} {} does not exist: {}", quote(.0), quote(.1), .2)]
    NoParent(String, String, CallError),
    #[error("cannot put node in path {}: {}", quote(.0), .1)]
    Copy(String, String),
}

/// Links `roots` at `path`, or under their names if `path` ends with a slash.
pub(super) async fn link(
    context: &Context,
    path: &str,
    roots: &[(String, Cid)],
) -> api::Result<()> {
    let path = if path.is_empty() { "/" } else { path };

    context.api.on_mfs_write(MfsWrite::Starting).await;
    let linked = link_all(&context.shared.own_calls, path, roots).await;
    context.api.on_mfs_write(MfsWrite::Finished).await;
    linked.map_err(|cause| api::Error::internal(format!("to-files: {cause}")))?;

    let flushed = mfs::wait_for_flush(&*context.api, &context.notice).await;
    flushed.map_err(api::Error::internal)
}

async fn link_all(daemon: &OwnCalls, path: &str, roots: &[(String, Cid)]) -> Result<(), Error> {
    for (n_linked, (name, cid)) in roots.iter().enumerate() {
        if name.is_empty() {
            return Err(Error::Unnamed);
        }
        let Some((parent, last)) = path.rsplit_once('/').filter(|_| path.starts_with('/')) else {
            return Err(Error::Relative);
        };
        let parent = if parent.is_empty() { "/" } else { parent };
        if n_linked > 0 && !last.is_empty() {
            return Err(Error::SeveralRoots(path.into()));
        }

        let target = match (last, is_directory(daemon, parent).await) {
            ("", Ok(true)) => format!("{path}{name}"),
            ("", Ok(false)) => return Err(Error::NotDirectory(path.into())),
            ("", Err(cause)) => return Err(Error::NoDirectory(path.into(), cause)),
            (_, Ok(_)) => path.to_owned(),
            (_, Err(cause)) => return Err(Error::NoParent(path.into(), parent.into(), cause)),
        };
        copy(daemon, *cid, &target).await?;
    }
    Ok(())
}

/// Returns whether an MFS path is a directory. A missing path is an error.
async fn is_directory(daemon: &OwnCalls, path: &str) -> Result<bool, CallError> {
    let command = format!("files/stat?arg={}", query_escape(path));
    let stat = daemon.call(&command, TIMEOUT).await?;
    Ok(serde_json::from_slice::<Value>(&stat).is_ok_and(|stat| stat["Type"] == "directory"))
}

/// Links `cid` into MFS at `target`.
async fn copy(daemon: &OwnCalls, cid: Cid, target: &str) -> Result<(), Error> {
    let command = format!("files/cp?arg=/ipfs/{cid}&arg={}", query_escape(target));
    let Err(cause) = daemon.call(&command, TIMEOUT).await else {
        return Ok(());
    };

    // Kubo words this error differently for `add` than for `files/cp`.
    let cause = cause.to_string();
    let prefix = format!("cp: cannot put node in path {target}: ");
    let cause = cause.strip_prefix(&prefix).unwrap_or(&cause);
    Err(Error::Copy(target.into(), cause.into()))
}
