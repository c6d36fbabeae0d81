//! Finds what would break a site, before `publish` creates a version of it.
//!
//! Content that is published by its CID is checked only if the cluster has it and the token may
//! read it. An uploaded CAR file is never checked.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::time::Duration;

use cluster_api::Code;
use cluster_client::{self as client, RestClient};
use cluster_types::{Cid, ContentEntry, ContentFormat, ContentPath, FileKind};
use futures::TryStreamExt as _;
use ipld::read::redirects;

use super::super::files::Files;

const REDIRECTS: &str = "_redirects";
const INDEX: &str = "index.html";
const EMPTY: &str =
    "the build is empty: it has no file with content, apart from any skipped hidden files";

/// Timeout for reading the top of content that is published by its CID.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns what is wrong with an upload, if anything. Performs blocking I/O.
pub(super) fn upload(files: &Files, is_wrapped: bool) -> Option<String> {
    let at_top = |wanted: &str| {
        let path = files.local_roots().find_map(|(path, name)| {
            if is_wrapped {
                (name == wanted.as_bytes()).then(|| path.to_owned())
            } else {
                let path = path.join(wanted);
                let name = [name, b"/", wanted.as_bytes()].concat();
                files.includes(&path, &name).then_some(path)
            }
        })?;
        let is_file = path.symlink_metadata().ok()?.is_file();
        Some((path, is_file))
    };

    for name in [INDEX, REDIRECTS] {
        if matches!(at_top(name), Some((_, false))) {
            return Some(not_a_file(name));
        }
    }
    if files.local_bytes() == Some(0) {
        return Some(EMPTY.to_owned());
    }

    let (path, _) = at_top(REDIRECTS)?;
    match read_start(&path) {
        Ok(bytes) => rules(&bytes),
        Err(cause) => Some(format!("cannot read {}: {cause}", path.display())),
    }
}

/// Returns the size of stored content, and what is wrong with it. Fails if the peer does not show
/// the content.
pub(super) async fn stored(client: &RestClient, cid: Cid) -> Result<(u64, Option<String>), String> {
    let read = tokio::time::timeout(READ_TIMEOUT, read_stored(client, &cid.into())).await;
    let read =
        read.map_err(|_| format!("the peer did not find it in {} s", READ_TIMEOUT.as_secs()))?;
    read.map_err(|error| error.message)
}

async fn read_stored(
    client: &RestClient,
    root: &ContentPath,
) -> client::Result<(u64, Option<String>)> {
    let entry = client.content_stat(root).await?;
    if entry.kind != FileKind::Directory {
        let is_empty = entry.size == 0 || entry.kind == FileKind::Symlink;
        return Ok((entry.size, is_empty.then(|| EMPTY.to_owned())));
    }

    let index = stat(client, &root.join(INDEX.as_bytes())).await?;
    if index.is_some_and(|index| index.kind != FileKind::File) {
        return Ok((entry.size, Some(not_a_file(INDEX))));
    }
    if !has_content(client, root).await? {
        return Ok((0, Some(EMPTY.to_owned())));
    }

    let path = root.join(REDIRECTS.as_bytes());
    let fault = match stat(client, &path).await? {
        None => None,
        Some(file) if file.kind != FileKind::File => Some(not_a_file(REDIRECTS)),
        Some(file) => {
            let length = Some(file.size.min(redirects::MAX_BYTES as u64 + 1));
            let pieces = client
                .content_read(&path, ContentFormat::File { offset: 0, length })
                .await?;
            rules(&pieces.try_collect::<Vec<_>>().await?.concat())
        }
    };
    Ok((entry.size, fault))
}

/// Describes the entry at a path. Returns `None` if its directory has no such entry.
async fn stat(client: &RestClient, path: &ContentPath) -> client::Result<Option<ContentEntry>> {
    match client.content_stat(path).await {
        Err(error) if error.is(Code::NoPath) => Ok(None),
        found => found.map(Some),
    }
}

/// Returns whether a directory may have a file with content at any depth. [`READ_TIMEOUT`] bounds
/// the search.
async fn has_content(client: &RestClient, root: &ContentPath) -> client::Result<bool> {
    let mut pending = vec![root.clone()];
    while let Some(directory) = pending.pop() {
        let mut entries = client.content_list(&directory).await?;
        while let Some(entry) = entries.try_next().await? {
            match entry.kind {
                FileKind::Directory => {
                    let name: Vec<u8> =
                        percent_encoding::percent_decode_str(&entry.segment).collect();
                    pending.push(directory.join(&name));
                }
                FileKind::Symlink => {}
                FileKind::File if entry.size == 0 => {}
                _ => return Ok(true),
            }
        }
    }

    Ok(false)
}

fn not_a_file(name: &str) -> String {
    format!("{name} is not a regular file, so the gateway cannot use it")
}

/// Reads one byte more than the gateway accepts, so that the parser detects an oversized file.
fn read_start(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(redirects::MAX_BYTES as u64 + 1)
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn rules(bytes: &[u8]) -> Option<String> {
    redirects::parse(bytes)
        .err()
        .map(|cause| format!("the gateway cannot use {REDIRECTS}: {cause}"))
}
