//! `add --to-files`: links the roots of an upload into the MFS of this peer's daemon. The errors
//! have Kubo's texts.

use std::time::Duration;

use cluster_api::MfsWrite;
use cluster_types::Cid;
use cluster_types::byte_text::query_escape;
use cluster_types::go::quote::quote;
use serde_json::Value;

use super::dispatch::Context;
use super::mfs;
use super::probe::{CallError, OwnCalls};

/// Timeout of one MFS command. The daemon may have to fetch directories from other peers.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Links `roots` at `path`, or under their names if `path` ends with a slash.
pub(super) async fn link(
    context: &Context,
    path: &str,
    roots: &[(String, Cid)],
) -> Result<(), String> {
    let path = if path.is_empty() { "/" } else { path };

    context.api.on_mfs_write(MfsWrite::Starting).await;
    let linked = link_all(&context.shared.own_calls, path, roots).await;
    context.api.on_mfs_write(MfsWrite::Finished).await;
    linked.map_err(|cause| format!("to-files: {cause}"))?;

    let flushed = mfs::wait_for_flush(&*context.api).await;
    flushed.map_err(|timeout| timeout.to_string())
}

async fn link_all(daemon: &OwnCalls, path: &str, roots: &[(String, Cid)]) -> Result<(), String> {
    for (n_linked, (name, cid)) in roots.iter().enumerate() {
        if name.is_empty() {
            return Err("cannot add unnamed files to MFS".to_owned());
        }
        let Some((parent, last)) = path.rsplit_once('/').filter(|_| path.starts_with('/')) else {
            return Err("paths must start with a leading slash".to_owned());
        };
        let shown = quote(path);
        let parent = if parent.is_empty() { "/" } else { parent };
        if n_linked > 0 && !last.is_empty() {
            return Err(format!(
                "MFS destination is a file: only one entry can be copied to {shown}"
            ));
        }

        let target = match (last, is_directory(daemon, parent).await) {
            ("", Ok(true)) => format!("{path}{name}"),
            ("", Ok(false)) => return Err(format!("MFS destination {shown} is not a directory")),
            ("", Err(cause)) => {
                return Err(format!(
                    "MFS destination directory {shown} does not exist: {cause}"
                ));
            }
            (_, Ok(_)) => path.to_owned(),
            (_, Err(cause)) => {
                return Err(format!(
                    "MFS destination parent {shown} {} does not exist: {cause}",
                    quote(parent)
                ));
            }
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
async fn copy(daemon: &OwnCalls, cid: Cid, target: &str) -> Result<(), String> {
    let command = format!("files/cp?arg=/ipfs/{cid}&arg={}", query_escape(target));
    let Err(cause) = daemon.call(&command, TIMEOUT).await else {
        return Ok(());
    };

    // Kubo words this error differently for `add` than for `files/cp`.
    let cause = cause.to_string();
    let prefix = format!("cp: cannot put node in path {target}: ");
    Err(format!(
        "cannot put node in path {}: {}",
        quote(target),
        cause.strip_prefix(&prefix).unwrap_or(&cause)
    ))
}
