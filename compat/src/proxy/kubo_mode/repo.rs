//! `repo/stat` and `repo/gc` in `kubo` mode.

use std::collections::HashSet;

use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::RepoGcKey;
use cluster_types::go::size;
use cluster_types::kubo::{Link, RemovedBlock};
use cluster_types::rpc::Failure;
use futures::{StreamExt as _, stream};

use super::super::dispatch::Context;
use super::super::repo::sum;
use super::Format;

/// Handles `repo/stat`.
pub(super) async fn stat(context: &Context, call: &Call, format: Format) -> Result<Reply, Failure> {
    let wants_sizes_only = call.flag("size-only");
    let stat = sum(&context.shared, wants_sizes_only, None, &call.headers).await?;

    let size = |n_bytes: u64| {
        if call.flag("human") {
            size::bytes(n_bytes)
        } else {
            n_bytes.to_string()
        }
    };
    let output = format.encode(&stat, |stat| {
        let sizes = format!(
            "RepoSize:   {}\nStorageMax: {}\n",
            size(stat.repo_size),
            size(stat.storage_max)
        );
        if wants_sizes_only {
            return sizes;
        }

        let details = &stat.details;
        format!(
            "NumObjects: {}\n{sizes}RepoPath:   {}\nVersion:    {}\n",
            details.num_objects, details.repo_path, details.version
        )
    });
    Ok(Reply::One(output))
}

/// Handles `repo/gc`. A block that several daemons removed is listed once. A daemon that fails is
/// an error.
pub(super) async fn gc(context: &Context, call: &Call, format: Format) -> Result<Reply, Failure> {
    let shows_errors = call.flag("stream-errors");
    let is_silent = call.flag("silent");
    let prefix = if call.flag("quiet") { "" } else { "removed " };

    let mut seen = HashSet::new();
    let mut removed = Vec::new();
    let mut errors = Vec::new();
    for peer in context.api.repo_gc(false).await?.peer_map.into_values() {
        if !peer.error.is_empty() {
            errors.push(format!("peer {}: {}", peer.peername, peer.error));
        }
        for RepoGcKey { key, error } in peer.keys.unwrap_or_default() {
            match key {
                _ if !error.is_empty() => errors.push(error),
                Some(cid) if (shows_errors || !is_silent) && seen.insert(cid) => removed.push(cid),
                _ => {}
            }
        }
    }

    let failure = if errors.is_empty() {
        None
    } else if shows_errors {
        Some(Failure::new("encountered errors during gc run"))
    } else {
        // The errors are reported together, instead of in lines of their own.
        Some(Failure::new(std::mem::take(&mut errors).join("; ")))
    };

    let removed = removed.into_iter().map(|cid| RemovedBlock {
        key: Some(Link {
            cid: cid.to_string(),
        }),
        error: String::new(),
    });
    let failed = errors
        .into_iter()
        .map(|error| RemovedBlock { key: None, error });
    let lines = removed.chain(failed).map(move |block| {
        let line = format.encode(&block, |RemovedBlock { key, error }| match key {
            _ if is_silent => String::new(),
            Some(Link { cid }) => format!("{prefix}{cid}\n"),
            None => format!("Error: {error}\n"),
        });
        Ok(line)
    });
    let lines = stream::iter(lines.chain(failure.map(Err)));
    Ok(Reply::Many(lines.boxed()))
}
