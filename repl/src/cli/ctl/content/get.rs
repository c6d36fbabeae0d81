//! The `get` command: downloads a file or a directory.
//!
//! The whole tree is listed and its names are checked before anything is written. Symbolic links are created last, so no
//! write passes through one.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::{Duration, UNIX_EPOCH};

use cluster_compat::client::RestClient;
use cluster_compat::go::system::error_text;
use cluster_compat::go::time::Time;
use cluster_compat::types::{ContentEntry, ContentPath, FileKind};
use cluster_compat::values::format_size;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::ProgressBar;
use serde::Serialize;

use super::staging::{Staging, append};
use super::transfer::Transfer;
use super::tree::{self, Node};
use super::{local_failure, source};
use crate::answer::{Cell, Rows};
use crate::cli::ctl::add::progress_bar;
use crate::cli::ctl::format::{Lines, Text};
use crate::cli::ctl::output::{Failure, Output};
use crate::cli::ctl::request::Request;

const ERROR_CONTEXT: &str = "downloading";
/// Number of files that are downloaded at a time.
const CONCURRENT_FILES: usize = 4;
/// Maximum number of entries in a download. Each takes about 500 bytes of memory.
const MAX_ENTRIES: usize = 2_000_000;

/// The result of a download.
#[derive(Serialize)]
struct Saved {
    path: String,
    files: usize,
    bytes: u64,
}

/// Runs the `get` command.
pub(in crate::cli::ctl) async fn get(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let given = match (request.args.get(1), request.flags.string("output")) {
        (Some(target), "") => Path::new(target),
        (Some(_), _) => {
            return Err(Failure::new("", "give the target as an argument or with --output, not both"));
        }
        (None, target) => Path::new(target),
    };
    let (path, name) = source(request, 2).await?;
    let entry = request.client.content_stat(&path).await?;
    let (cid, target) = (entry.cid, target(given, &name)?);
    let may_replace = request.flags.bool("force") && entry.kind != FileKind::Directory;
    check_free(&target, may_replace)?;
    let nodes = list(&request.client, &path, entry).await?;
    let files = || nodes.iter().filter(|node| node.entry.kind == FileKind::File);
    let n_bytes = files().fold(0_u64, |sum, node| sum.saturating_add(node.entry.size));

    let staging = Staging::open(&target, cid).map_err(unwritable(&target))?;
    let bar = if output.wants_progress() { progress_bar(Some(n_bytes)) } else { ProgressBar::hidden() };
    output.show_progress(&bar);
    let download = Download { client: &request.client, path, target: &target, staging: &staging, bar: &bar };
    let result = download.all(&nodes).await;
    bar.finish_and_clear();
    let has_progress = staging.is_resumed || bar.position() > 0;
    match result {
        Ok(()) => {}
        Err(Failure::Call(error)) if has_progress && error.code != 416 => {
            let advice =
                format!("; run the command again to resume, or remove {}", staging.directory.display());
            return Err(local_failure(ERROR_CONTEXT, &error, &advice));
        }
        Err(failure) => {
            // The first error is the one to report.
            let _ = staging.remove();
            return Err(failure);
        }
    }
    // The target may have appeared meanwhile.
    check_free(&target, may_replace)?;
    fs::rename(staging.content(), &target).and_then(|()| staging.remove()).map_err(unwritable(&target))?;
    output.show(&Saved { path: target.display().to_string(), files: files().count(), bytes: bar.position() })
}

/// Chooses the path of the download as `cp` does. `name` is untrusted.
fn target(given: &Path, name: &[u8]) -> Result<PathBuf, Failure> {
    if !given.as_os_str().is_empty() && !given.is_dir() {
        return match given.file_name().filter(|_| !given.as_os_str().as_bytes().ends_with(b"/")) {
            Some(_) => Ok(given.to_owned()),
            None => Err(Failure::new(ERROR_CONTEXT, format!("there is no directory {}", given.display()))),
        };
    }
    if !tree::is_plain(name) {
        let cause =
            format!("{:?} cannot be the name of a file; give a target", String::from_utf8_lossy(name));
        return Err(Failure::new(ERROR_CONTEXT, cause));
    }
    Ok(given.join(OsStr::from_bytes(name)))
}

fn check_free(target: &Path, may_replace: bool) -> Result<(), Failure> {
    match fs::symlink_metadata(target) {
        Ok(existing) if existing.is_dir() || !may_replace => {
            let cause =
                format!("{} exists; give another target, or replace a file with --force", target.display());
            Err(Failure::new(ERROR_CONTEXT, cause))
        }
        // Renaming would replace a device such as /dev/null.
        Ok(existing) if !existing.is_file() && !existing.is_symlink() => Err(Failure::new(
            ERROR_CONTEXT,
            format!("{} is not a regular file; use \"cat\"", target.display()),
        )),
        _ => Ok(()),
    }
}

/// Returns the root and every entry below it. Fails if one of them cannot be saved.
async fn list(client: &RestClient, path: &ContentPath, root: ContentEntry) -> Result<Vec<Node>, Failure> {
    let is_directory = root.kind == FileKind::Directory;
    let below =
        if is_directory { tree::walk(client.clone(), path.clone()).boxed() } else { stream::empty().boxed() };
    let mut all = pin!(stream::iter([Ok(Node { names: Vec::new(), entry: root })]).chain(below));
    let (mut nodes, mut sibling_names) = (Vec::<Node>::new(), HashSet::new());
    while let Some(node) = all.try_next().await? {
        let parent = |node: &Node| node.names.split_last().map(|(_, parent)| parent.to_vec());
        if nodes.last().is_some_and(|previous| parent(previous) != parent(&node)) {
            sibling_names.clear();
        }
        let fault = match (node.names.last(), node.entry.kind) {
            (Some(name), _) if !tree::is_plain(name) => "has a name that is not safe to create",
            (Some(name), _) if !sibling_names.insert(name.clone()) => "occurs twice",
            (_, FileKind::Other) => "is not UnixFS; the REST API sends it with format=car",
            (_, FileKind::Unknown) => "is on no online peer, or on a denylist",
            _ if nodes.len() == MAX_ENTRIES => {
                "exceeds the limit of two million entries; get the subdirectories"
            }
            _ => {
                nodes.push(node);
                continue;
            }
        };
        let name = if node.names.is_empty() { node.entry.name_bytes() } else { node.names.join(&b'/') };
        let cause =
            format!("{:?} ({}) {fault}; nothing was saved", String::from_utf8_lossy(&name), node.entry.cid);
        return Err(Failure::new(ERROR_CONTEXT, cause));
    }
    Ok(nodes)
}

struct Download<'a> {
    client: &'a RestClient,
    path: ContentPath,
    target: &'a Path,
    staging: &'a Staging,
    /// Its position is the number of bytes on disk.
    bar: &'a ProgressBar,
}

impl Download<'_> {
    async fn all(&self, nodes: &[Node]) -> Result<(), Failure> {
        let of_kind = |kind| nodes.iter().filter(move |node| node.entry.kind == kind);
        of_kind(FileKind::Directory).try_for_each(|node| self.create(node, |path| fs::create_dir(path)))?;
        let files = (0..nodes.len()).filter(|n| nodes[*n].entry.kind == FileKind::File);
        let downloads = stream::iter(files).map(|n| self.file(n, &nodes[n]));
        downloads.buffer_unordered(CONCURRENT_FILES).try_collect::<()>().await?;
        of_kind(FileKind::Symlink).try_for_each(|node| {
            let target = node.entry.target_bytes().unwrap_or_default();
            self.create(node, |path| std::os::unix::fs::symlink(OsStr::from_bytes(&target), path))
        })
    }

    /// Calls `create` with the place of `node` in the staging directory, unless an earlier run has done that.
    fn create(&self, node: &Node, create: impl FnOnce(&Path) -> io::Result<()>) -> Result<(), Failure> {
        let path = below(&self.staging.content(), node);
        let created = self
            .staging
            .has(&path, node.entry.kind)
            .and_then(|exists| if exists { Ok(()) } else { create(&path) });
        created.map_err(unwritable(&below(self.target, node)))
    }

    async fn file(&self, n: usize, node: &Node) -> Result<(), Failure> {
        let (shown, part) = (below(self.target, node), self.staging.part(n));
        let unwritable = unwritable(&shown);
        if self.staging.has(&below(&self.staging.content(), node), FileKind::File).map_err(&unwritable)? {
            self.bar.inc(node.entry.size);
            return Ok(());
        }
        // The umask applies, and bits such as setuid are dropped.
        let mode = node.entry.mode.map_or(0o666, |mode| mode & 0o777 | 0o600);
        let mut file = append(&part, mode).map_err(&unwritable)?;
        // The last byte is read again, because a range must not be empty.
        let offset = file.metadata().map_err(&unwritable)?.len().saturating_sub(1);
        file.set_len(offset).map_err(&unwritable)?;
        self.bar.inc(offset);
        let mut transfer = Transfer::new(self.client, tree::path_of(&self.path, &node.names), offset);
        while let Some(piece) = transfer.next().await? {
            file.write_all(&piece).map_err(&unwritable)?;
            self.bar.inc(piece.len() as u64);
        }
        let since_epoch =
            node.entry.mtime.and_then(|seconds| u64::try_from(seconds).ok()).map(Duration::from_secs);
        if let Some(mtime) = since_epoch.and_then(|since| UNIX_EPOCH.checked_add(since)) {
            file.set_modified(mtime).map_err(&unwritable)?;
        }
        // Without this, a power cut could leave a short file under the final name.
        let synced = tokio::task::spawn_blocking(move || file.sync_data()).await;
        synced.map_err(io::Error::other).flatten().map_err(&unwritable)?;
        self.create(node, |path| fs::rename(&part, path))
    }
}

fn below(root: &Path, node: &Node) -> PathBuf {
    node.names.iter().fold(root.to_owned(), |path, name| path.join(OsStr::from_bytes(name)))
}

fn unwritable(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |cause| Failure::new(ERROR_CONTEXT, format!("writing {}: {}", path.display(), error_text(&cause)))
}

impl Text for Saved {
    fn text(&self, _: Time, out: &mut Lines) {
        let files = if self.files == 1 { "file" } else { "files" };
        out.line(format_args!("Saved {} {files} ({}) to {}", self.files, format_size(self.bytes), self.path));
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let row = vec![Cell::text(&self.path), Cell::number(self.files), Cell::Bytes(self.bytes)];
        Some(Rows::one(&["saved", "files", "size"], row))
    }
}
