//! The `add` endpoint, which imports uploaded files into the node's repository.

use std::collections::VecDeque;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use cluster_compat::api::{Entry, EntryKind, Result as ApiResult, Upload};
use cluster_compat::rpc::call::{Call, Files};
use cluster_compat::rpc::reply::{Failure, Reply};
use cluster_compat::types::{AddParams, AddedOutput, Cid, Layout};
use futures::StreamExt as _;
use ipld::adder::{Shape, import_shaped};
use ipld::{adder, names};
use parking_lot::Mutex;
use serde::Serialize;

use super::super::Core;
use super::host::NodeHost;
use super::mfs;

/// Kubo options that this node rejects, because ignoring them would produce different content than was requested.
const UNSUPPORTED: [&str; 9] = [
    "nocopy",
    "preserve-mode",
    "preserve-mtime",
    "mode",
    "mtime",
    "mtime-nsecs",
    "max-directory-links",
    "max-hamt-fanout",
    "fscache",
];

/// Maximum size of a block inlined in an identity CID, which is the digest capacity of [`Cid`]. Go has a similar limit:
/// boxo `verifcid`, `DefaultMaxIdentityDigestSize`.
const MAX_INLINE: i64 = 64;
const DEFAULT_INLINE: i64 = 32;
/// Upper bound of `max-file-links`, which keeps a DAG node below the block size that other IPFS nodes accept.
const MAX_FILE_LINKS: usize = 8192;

#[derive(Serialize)]
struct Event {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "Hash", skip_serializing_if = "String::is_empty")]
    hash: String,
    #[serde(rename = "Bytes", skip_serializing_if = "is_zero")]
    bytes: u64,
    #[serde(rename = "Size", skip_serializing_if = "String::is_empty")]
    size: String,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Handles the `add` endpoint.
pub(super) async fn add(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let unsupported =
        UNSUPPORTED.into_iter().find(|name| call.has(name) && call.optional_flag(name) != Some(false));
    if let Some(name) = unsupported.filter(|name| !call.text(name).is_empty() || call.flag(name)) {
        return Err(Failure::new(format!("{name} is not supported by this node")));
    }
    let only_hash = call.flag("only-hash");
    let mut params = AddParams {
        wrap_with_directory: call.flag("wrap-with-directory"),
        progress: call.flag("progress"),
        layout: if call.flag("trickle") { Layout::Trickle } else { Layout::Balanced },
        cid_version: call.number("cid-version").unwrap_or(0),
        no_pin: !call.flag("pin") || only_hash,
        ..AddParams::default()
    };
    if call.has("pin-name") && !call.flag("pin") {
        return Err(Failure::new("pin-name option requires pin to be set"));
    }
    if call.has("to-files") && (only_hash || params.wrap_with_directory) {
        let other = if only_hash { "only-hash" } else { "wrap-with-directory" };
        return Err(Failure::new(format!("{other} and to-files options are not compatible")));
    }
    let hash = call.text("hash").to_lowercase();
    if !hash.is_empty() && names::hash_code(&hash).is_none() {
        return Err(Failure::new(format!("unrecognized hash function: {hash:?}")));
    }
    if !hash.is_empty() && hash != "sha2-256" {
        // Any hash function other than SHA2-256 requires CIDv1, which enables raw leaves by default.
        match call.number("cid-version") {
            Some(0) => return Err(Failure::new("CIDv0 only supports sha2-256")),
            None => params.cid_version = 1,
            Some(_) => {}
        }
    }
    let mut shape = Shape::default();
    if call.flag("inline") {
        let limit = call.number("inline-limit").unwrap_or(DEFAULT_INLINE);
        if limit > MAX_INLINE {
            return Err(Failure::new(format!(
                "inline-limit {limit} exceeds maximum allowed size of {MAX_INLINE} bytes"
            )));
        }
        shape.inline_limit = usize::try_from(limit).ok();
    }
    if let Some(links) = call.number("max-file-links") {
        let links = usize::try_from(links).ok().filter(|links| (2..=MAX_FILE_LINKS).contains(links));
        shape.max_file_links = links.ok_or_else(|| {
            Failure::new(format!(
                "max-file-links is {}, not 2 to {MAX_FILE_LINKS}",
                call.text("max-file-links")
            ))
        })?;
    }
    params.raw_leaves = call.optional_flag("raw-leaves").unwrap_or(params.cid_version > 0);
    for (name, value) in [("chunker", &mut params.chunker), ("hash", &mut params.hash)] {
        if !call.text(name).is_empty() {
            *value = call.text(name).to_owned();
        }
    }
    let encoder = call.encoder()?;
    let is_silent = call.flag("silent");
    let wraps = params.wrap_with_directory;
    let name = call.text("pin-name").to_owned();
    let host = NodeHost::new(Arc::clone(&core), name, only_hash);
    let to_files = call.has("to-files").then(|| call.text("to-files").to_owned());
    let target = to_files.map(|path| (Arc::clone(&core), core.source(call.is_offline()), path));
    let roots: Roots = Roots::default();
    let added = target.is_some().then(|| roots.clone());
    let paths = Paths::default();
    let upload = PathTrackingUpload { files: call.files()?, paths: paths.clone() };
    let events = import_shaped(params, shape, Box::new(upload), Arc::new(host));
    let events = events.filter_map(move |event| {
        let event = match event {
            Ok(output) => {
                if let (Some(added), Some(cid)) = (&added, output.cid.filter(|_| !output.name.contains('/')))
                {
                    added.lock().push((output.name.clone(), cid));
                }
                let hash = output.cid.map(|cid| encoder.text(&cid)).unwrap_or_default();
                let (event, is_file) = event_of(output, hash, wraps, &paths);
                (!is_silent || !is_file).then_some(Ok(event))
            }
            Err(adder::Error::NoParts) => Some(Err(Failure::new("expected a file argument"))),
            Err(cause) => {
                let message = cause.to_string();
                let message = message.strip_prefix("bad CID Version: ").unwrap_or(&message);
                Some(Err(Failure::new(message)))
            }
        };
        futures::future::ready(event)
    });
    let Some((core, source, path)) = target else { return Ok(Reply::many(events)) };
    let end = futures::stream::once(async move {
        let roots = std::mem::take(&mut *roots.lock());
        mfs::put_added(&core, source, &path, roots)
            .await
            .map_err(|cause| Failure::new(format!("to-files: {cause}")))
    });
    // An error from `to-files` is reported after the events of the added files.
    let end = end.filter_map(|done| futures::future::ready(done.err().map(Err)));
    Ok(Reply::many(events.chain(end)))
}

/// Names and CIDs of the top-level entries that were added. The lock is never held across an await.
type Roots = Arc<Mutex<Vec<(String, Cid)>>>;

/// Converts importer output to an RPC event, and also returns whether the event is about a file.
fn event_of(output: AddedOutput, hash: String, wraps: bool, paths: &Paths) -> (Event, bool) {
    let mut is_file = hash.is_empty();
    let name = match &hash[..] {
        "" if wraps => output.name,
        "" => paths.full_path(output.name),
        hash => {
            is_file = paths.is_done(&output.name);
            if output.name.is_empty() && !wraps { hash.to_owned() } else { output.name }
        }
    };
    let size = if output.size > 0 { output.size.to_string() } else { String::new() };
    (Event { name, hash, bytes: output.bytes, size }, is_file)
}

/// Full paths of the uploaded files that have not been reported yet. They are needed because the importer's progress
/// events omit the first path component. The lock is never held across an await.
#[derive(Clone, Default)]
struct Paths(Arc<Mutex<VecDeque<String>>>);

impl Paths {
    fn push(&self, path: &[u8]) {
        let path = String::from_utf8_lossy(path).into_owned();
        self.0.lock().push_back(path);
    }

    fn full_path(&self, name: String) -> String {
        let paths = self.0.lock();
        let below = |path: &str| path.split_once('/').map_or("", |(_, below)| below).to_owned();
        paths.iter().find(|path| below(path) == name).cloned().unwrap_or(name)
    }

    /// Removes a path, and all paths before it, from the queue of unreported files. Returns whether the path was in the
    /// queue.
    fn is_done(&self, name: &str) -> bool {
        let mut paths = self.0.lock();
        match paths.iter().position(|path| path == name) {
            Some(at) => {
                paths.drain(..=at);
                true
            }
            None => false,
        }
    }
}

/// Wrapper of an upload that records the path of each file as the importer reads it.
struct PathTrackingUpload {
    files: Files,
    paths: Paths,
}

#[async_trait]
impl Upload for PathTrackingUpload {
    async fn next_entry(&mut self) -> ApiResult<Option<Entry>> {
        let entry = self.files.next_entry().await?;
        if let Some(entry) = &entry
            && entry.kind == EntryKind::File
        {
            self.paths.push(&entry.path);
        }
        Ok(entry)
    }

    async fn read(&mut self) -> ApiResult<Option<Bytes>> {
        self.files.read().await
    }
}
