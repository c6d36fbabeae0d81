//! The sources of an `add` upload: local files, directories and symbolic links, standard input, and
//! URLs.

use std::ffi::{OsStr, OsString};
use std::fs::Metadata;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use cluster_api::{self as api, Entry, EntryKind, Upload};
use cluster_http::inflate::Inflate;
use cluster_types::FileMetadata;
use cluster_types::go::system::error_text;
use futures::StreamExt;
use futures::stream::BoxStream;
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};

use super::exclude::{Excludes, refuse_expansion};
use super::local_file::LocalFile;
use super::name_clash::{self, NamedOrigin};
use super::tally::Tally;
use crate::web;

/// The argument that selects standard input, provided that no file has this name.
const STDIN: &str = "-";

/// File name given to standard input if `--stdin-name` is not set.
const STDIN_NAME: &str = "stdin";

/// The error for `-` without any input. It starts with the text of the Go implementation.
const EMPTY_STDIN: &str = "lstat -: no such file or directory, and standard input is empty; to \
    store an empty file, give --stdin-name";

/// The paths under which a process finds its open files.
const DESCRIPTOR_PATHS: [&str; 3] = ["/dev/stdin", "/dev/fd", "/proc/self/fd"];

/// The directory in which a site has its standard resources (RFC 8615).
const WELL_KNOWN: &str = ".well-known";

/// Size of the buffer for reading a file.
pub(crate) const READ_BYTES: usize = 256 * 1024;

/// Maximum number of files and directories that are scanned to compute the size of an upload.
const MAX_SCANNED: usize = 100_000;

/// Progress bar template for the time after the last byte is sent, while the peer still writes
/// blocks.
const SENT_TEMPLATE: &str = "{spinner} {decimal_bytes} sent, waiting for the peer, {elapsed}";

/// Options that control which files are uploaded.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct FileOptions {
    /// Whether directories are uploaded with their contents.
    pub(crate) recursive: bool,
    /// Whether directory entries whose names start with a dot are included.
    pub(crate) hidden: bool,
    /// Whether `.well-known` is included even if other such entries are not.
    pub(crate) well_known: bool,
    /// Whether `--nocopy` is set, which allows only URLs.
    pub(crate) no_copy: bool,
    /// Whether modes and modification times are sent, which only local files have.
    pub(crate) sends_metadata: bool,
}

/// Standard input as an upload source.
pub(crate) struct Stdin {
    /// File name in the upload. If a name is set, standard input is uploaded even if it is empty.
    pub(crate) name: Option<String>,
    pub(crate) reader: Box<dyn AsyncBufRead + Send + Unpin>,
}

/// An upload that opens and reads its sources lazily.
pub(crate) struct Files {
    options: FileOptions,
    excludes: Excludes,
    /// Stack of sources that have not been sent yet. The next source is at the end.
    pending: Vec<Source>,
    stdin: Stdin,
    current: Content,
    current_metadata: FileMetadata,
    progress: Option<ProgressBar>,
    /// The lock is never held across an await.
    pub(super) tally: Arc<Mutex<Tally>>,
}

/// A source to upload. `name` is its path inside the upload.
enum Source {
    Local { path: PathBuf, name: Vec<u8> },
    Web { url: String, name: Vec<u8> },
    Stdin { name: Vec<u8> },
}

/// The reader for the content of the current upload entry.
enum Content {
    None,
    File(Box<LocalFile>),
    Stdin,
    Web { url: String },
    Body(BoxStream<'static, Result<Bytes, String>>),
}

impl Files {
    /// Validates the arguments before anything is sent. Error messages match the Go implementation.
    pub(crate) async fn new(
        arguments: &[OsString],
        options: FileOptions,
        mut stdin: Stdin,
    ) -> Result<Self, String> {
        let mut pending = Vec::with_capacity(arguments.len());
        for argument in arguments {
            let source = match argument.to_str() {
                Some(url) if has_http_scheme(url) => Source::Web {
                    url: url.to_owned(),
                    name: url_base(url).into_bytes(),
                },
                _ if options.no_copy => return Err("nocopy option is only valid for URLs".into()),
                Some(STDIN) if stdin.is_selected().await => {
                    if pending
                        .iter()
                        .any(|source| matches!(source, Source::Stdin { .. }))
                    {
                        return Err("standard input can be added once".into());
                    }
                    let name = stdin.name.as_deref().unwrap_or(STDIN_NAME);
                    Source::Stdin {
                        name: name.as_bytes().to_vec(),
                    }
                }
                Some(STDIN) if std::fs::symlink_metadata(STDIN).is_err() => {
                    return Err(EMPTY_STDIN.into());
                }
                _ => local(argument, options)?,
            };

            if options.sends_metadata && !matches!(source, Source::Local { .. }) {
                return Err(format!(
                    "{argument:?} is not a local file, so it has no permissions or time; add it \
                     without --preserve-mode and --preserve-mtime"
                ));
            }
            pending.push(source);
        }

        pending.reverse();
        Ok(Self {
            options,
            excludes: Excludes::default(),
            pending,
            stdin,
            current: Content::None,
            current_metadata: FileMetadata::default(),
            progress: None,
            tally: Arc::default(),
        })
    }

    /// Leaves out the directory entries that the patterns of `--exclude` match. Fails if they match
    /// an argument, because the user has then asked both for and against it.
    pub(super) fn exclude(&mut self, patterns: &[String]) -> Result<(), String> {
        let is_one_directory =
            matches!(&self.pending[..], [Source::Local { path, .. }] if path.is_dir());
        self.excludes = Excludes::parse(patterns, is_one_directory)?;
        let paths: Vec<&Path> = self.local_roots().map(|(path, _)| path).collect();
        refuse_expansion(patterns, &paths)?;
        self.tally.lock().unmatched = patterns.iter().cloned().collect();

        for (path, name) in self.local_roots() {
            // With a single directory, even `*` can only mean its entries.
            if !is_one_directory && let Some(pattern) = self.excludes.find(path, name) {
                return Err(format!(
                    "{path:?} is an argument, but --exclude {pattern:?} matches it; leave it out, \
                     or give the directory that contains it"
                ));
            }
        }
        Ok(())
    }

    /// Returns whether the directory entry at `path`, which would be uploaded as `name`, is sent.
    pub(super) fn includes(&self, path: &Path, name: &[u8]) -> bool {
        let is_hidden = path.file_name().is_some_and(is_hidden);
        let is_wanted =
            self.options.hidden || self.options.well_known && path.ends_with(WELL_KNOWN);
        (is_wanted || !is_hidden) && self.excludes.find(path, name).is_none()
    }

    /// Includes `.well-known`, although it is hidden.
    pub(super) fn include_well_known(&mut self) {
        self.options.well_known = true;
    }

    /// Includes all hidden entries.
    pub(super) fn include_hidden(&mut self) {
        self.options.hidden = true;
    }

    /// Returns an entry that is skipped only because it is hidden. Performs blocking I/O.
    pub(super) fn find_skipped(&self) -> api::Result<Option<PathBuf>> {
        let mut pending: Vec<_> = self
            .local_roots()
            .map(|(path, name)| (path.to_owned(), name.to_vec()))
            .collect();

        while let Some((path, name)) = pending.pop() {
            if !path.symlink_metadata().is_ok_and(|found| found.is_dir()) {
                continue;
            }

            let entries =
                children(&path, &name).map_err(|error| io_error("open", &path, &error))?;
            for (path, name) in entries {
                if self.includes(&path, &name) {
                    pending.push((path, name));
                } else if self.excludes.find(&path, &name).is_none() {
                    return Ok(Some(path));
                }
            }
        }
        Ok(None)
    }

    /// Returns the entries of a directory that are sent, like [`children`].
    pub(super) fn included_children(
        &self,
        path: &Path,
        name: &[u8],
    ) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
        let mut children = children(path, name)?;
        children.retain(|(path, name)| self.includes(path, name));
        Ok(children)
    }

    /// Fails if different files would get the same name, because the peer would keep only the last
    /// of them.
    pub(crate) fn check_names(&self) -> Result<(), String> {
        let mut entries: Vec<NamedOrigin> = Vec::new();
        for source in self.pending.iter().rev() {
            match source {
                // The entries of a directory without a name, such as `..`, stand beside the other
                // arguments.
                Source::Local { path, name } if path.file_name().is_none() => {
                    entries.extend(name_clash::entries_of(self, path, name)?);
                }
                Source::Local { path, name } => entries.push((name.clone(), path.into())),
                Source::Web { url, name } => entries.push((name.clone(), url.into())),
                Source::Stdin { name } => entries.push((name.clone(), STDIN.into())),
            }
        }

        name_clash::check(self, entries)
    }

    /// Returns a warning for each argument that is a symbolic link. Fails for a link that stands
    /// for an open file, such as the shell passes for `<(command)`.
    pub(crate) fn link_warnings(&self) -> Result<Vec<String>, String> {
        let mut warnings = Vec::new();
        for (path, _) in self.local_roots().filter(|(path, _)| path.is_symlink()) {
            if DESCRIPTOR_PATHS
                .into_iter()
                .any(|start| path.starts_with(start))
            {
                return Err(format!(
                    "{path:?} is a link to an open file; pass the content on standard input, \
                     with the path -"
                ));
            }
            warnings.push(format!(
                "Warning: {path:?} is a symbolic link, so only the link is stored. To store \
                 the content, give the path that it points to."
            ));
        }

        Ok(warnings)
    }

    /// Replaces each argument that is a symbolic link by its target. Links inside directories stay
    /// links.
    pub(crate) fn follow_links(&mut self) -> Result<(), String> {
        for source in &mut self.pending {
            if let Source::Local { path, .. } = source
                && path.is_symlink()
            {
                *path = link_target(path)?;
            }
        }
        Ok(())
    }

    /// Returns the path and the uploaded name of each argument that is a local file or directory.
    pub(crate) fn local_roots(&self) -> impl Iterator<Item = (&Path, &[u8])> {
        self.pending.iter().filter_map(|source| match source {
            Source::Local { path, name } => Some((path.as_path(), name.as_slice())),
            Source::Web { .. } | Source::Stdin { .. } => None,
        })
    }

    /// Returns the total size of the local files. Returns `None` if the upload includes a URL or
    /// standard input, or has too many files to scan in advance.
    pub(crate) fn local_bytes(&self) -> Option<u64> {
        let mut paths = Vec::new();
        for source in &self.pending {
            let Source::Local { path, name } = source else {
                return None;
            };
            paths.push((path.clone(), name.clone()));
        }

        let mut total = 0;
        let mut n_seen = 0;

        while let Some((path, name)) = paths.pop() {
            n_seen += 1;
            let file_metadata = std::fs::symlink_metadata(&path).ok()?;
            if file_metadata.is_dir() {
                paths.extend(self.included_children(&path, &name).ok()?);
            } else if file_metadata.is_file() {
                total += file_metadata.len();
            }
            if n_seen > MAX_SCANNED {
                return None;
            }
        }
        Some(total)
    }

    /// Attaches a progress bar that advances as bytes are read.
    pub(crate) fn with_progress(mut self, bar: ProgressBar) -> Self {
        self.progress = Some(bar);
        self
    }

    /// Opens a local entry. The children of a directory are queued to be sent next.
    async fn open(&mut self, path: PathBuf, name: Vec<u8>) -> api::Result<Entry> {
        let file_metadata = file_metadata(&path).map_err(api::Error::internal)?;
        if self.options.sends_metadata {
            self.current_metadata = to_upload_metadata(&file_metadata);
        }

        let kind = if file_metadata.is_symlink() {
            let target =
                std::fs::read_link(&path).map_err(|error| io_error("readlink", &path, &error))?;
            self.tally.lock().n_links += 1;
            EntryKind::Symlink(target.as_os_str().as_bytes().to_vec())
        } else if file_metadata.is_dir() {
            self.queue_children(&path, &name)?;
            EntryKind::Directory
        } else {
            self.current = Content::File(Box::new(LocalFile::open(path).await?));
            self.tally.lock().n_files += 1;
            EntryKind::File
        };

        Ok(Entry {
            path: name,
            kind,
            abspath: None,
        })
    }

    /// Queues the entries of the directory at `path`, which is uploaded as `name`, in sorted order.
    fn queue_children(&mut self, path: &Path, name: &[u8]) -> api::Result<()> {
        let children = children(path, name).map_err(|error| io_error("open", path, &error))?;

        let mut included = Vec::new();
        for (path, name) in children {
            for pattern in self.excludes.matching(&path, &name) {
                self.tally.lock().unmatched.remove(pattern);
            }

            if self.includes(&path, &name) {
                included.push(Source::Local { path, name });
            } else if self.excludes.find(&path, &name).is_some() {
                self.tally.lock().excluded.push(&name);
            } else {
                self.tally.lock().hidden.push(&name);
            }
        }

        self.pending.extend(included.into_iter().rev());
        Ok(())
    }
}

impl Stdin {
    /// Returns whether `-` selects standard input: no file is named `-`, and the input has a name
    /// or some content.
    async fn is_selected(&mut self) -> bool {
        if std::fs::symlink_metadata(STDIN).is_ok() {
            return false;
        }
        if self.name.is_some() {
            return true;
        }

        let start = self.reader.fill_buf().await;
        start.is_ok_and(|bytes| !bytes.is_empty())
    }
}

#[async_trait]
impl Upload for Files {
    async fn next_entry(&mut self) -> api::Result<Option<Entry>> {
        self.current = Content::None;
        match self.pending.pop() {
            None => {
                if let (Some(bar), Ok(style)) =
                    (&self.progress, ProgressStyle::with_template(SENT_TEMPLATE))
                {
                    bar.set_style(style);
                }
                Ok(None)
            }
            Some(Source::Local { path, name }) => self.open(path, name).await.map(Some),
            Some(Source::Web { url, name }) => {
                self.current = Content::Web { url: url.clone() };
                self.tally.lock().n_files += 1;
                Ok(Some(Entry {
                    path: name,
                    kind: EntryKind::File,
                    abspath: Some(url),
                }))
            }
            Some(Source::Stdin { name }) => {
                self.current = Content::Stdin;
                self.tally.lock().n_files += 1;
                Ok(Some(Entry {
                    path: name,
                    kind: EntryKind::File,
                    abspath: None,
                }))
            }
        }
    }

    async fn read(&mut self) -> api::Result<Option<Bytes>> {
        if let Content::Web { url } = &self.current {
            let url = url.clone();
            let body = fetch(&url).await.map_err(api::Error::internal)?;
            self.current = Content::Body(body);
        }

        let chunk = match &mut self.current {
            Content::None | Content::Web { .. } => None,
            Content::File(file) => file.read().await?,
            Content::Stdin => {
                let mut chunk = BytesMut::with_capacity(READ_BYTES);
                let n = self.stdin.reader.read_buf(&mut chunk).await;
                let n = n.map_err(|error| io_error("read", Path::new("/dev/stdin"), &error))?;
                (n > 0).then(|| chunk.freeze())
            }
            Content::Body(body) => body
                .next()
                .await
                .transpose()
                .map_err(api::Error::internal)?,
        };

        self.tally.lock().n_bytes += chunk.as_ref().map_or(0, |chunk| chunk.len() as u64);
        if let (Some(bar), Some(chunk)) = (&self.progress, &chunk) {
            bar.inc(chunk.len() as u64);
        }
        Ok(chunk)
    }

    fn metadata(&self) -> FileMetadata {
        self.current_metadata
    }

    fn size_hint(&self) -> Option<u64> {
        match &self.progress {
            Some(bar) => bar.length(),
            None => self.local_bytes(),
        }
    }
}

/// Returns the mode and time as Kubo sends them. Go's `fs.FileMode` has the directory, setuid,
/// setgid and sticky bits in other places than POSIX.
fn to_upload_metadata(local: &Metadata) -> FileMetadata {
    let directory = u32::from(local.is_dir()) << 31;
    let set_ids = (local.mode() & 0o6000) << 12;
    let sticky = (local.mode() & 0o1000) << 11;

    FileMetadata {
        mode: directory | set_ids | sticky | (local.mode() & 0o777),
        mtime: Some((local.mtime(), local.mtime_nsec() as u32)),
    }
}

/// Resolves a local path argument to an upload source.
fn local(argument: &OsStr, options: FileOptions) -> Result<Source, String> {
    let mut path = if argument == "." {
        std::env::current_dir()
            .and_then(std::fs::canonicalize)
            .map_err(|error| format!("getwd: {}", error_text(&error)))?
    } else {
        clean(Path::new(argument))
    };

    let name = match path.components().next_back() {
        Some(Component::Normal(name)) => name.as_bytes().to_vec(),
        Some(other) => other.as_os_str().as_bytes().to_vec(),
        None => b".".to_vec(),
    };

    // As in other programs, `link/` means the directory that the link points to.
    let typed = argument.as_bytes();
    if (typed.ends_with(b"/") || typed.ends_with(b"/.")) && path.is_symlink() {
        path = link_target(&path)?;
    }

    if file_metadata(&path)?.is_dir() && !options.recursive {
        return Err(format!(
            "{} is a directory, but Recursive option is not set",
            path.display()
        ));
    }

    Ok(Source::Local { path, name })
}

fn link_target(link: &Path) -> Result<PathBuf, String> {
    std::fs::canonicalize(link).map_err(|error| {
        format!(
            "cannot follow the link {}: {}",
            link.display(),
            error_text(&error)
        )
    })
}

/// Returns the metadata of a path. Fails unless the path is a file, directory or symbolic link.
fn file_metadata(path: &Path) -> Result<Metadata, String> {
    let file_metadata = std::fs::symlink_metadata(path)
        .map_err(|error| format!("lstat {}: {}", path.display(), error_text(&error)))?;

    let kind = file_metadata.file_type();
    if kind.is_file() || kind.is_dir() || kind.is_symlink() {
        Ok(file_metadata)
    } else {
        Err(format!(
            "unrecognized file type for {}: a socket, pipe or device cannot be stored; move it \
             or leave it out with --exclude",
            path.display()
        ))
    }
}

/// Returns the local and the uploaded path of each entry of the directory at `path`, which is
/// uploaded as `name`, in sorted order.
fn children(path: &Path, name: &[u8]) -> io::Result<Vec<(PathBuf, Vec<u8>)>> {
    let mut children = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let child = entry?.file_name();
        children.push((path.join(&child), [name, b"/", child.as_bytes()].concat()));
    }

    children.sort_by(|(_, one), (_, other)| one.cmp(other));
    Ok(children)
}

fn is_hidden(name: &OsStr) -> bool {
    name.as_bytes().starts_with(b".")
}

/// Normalizes a path lexically, like Go's `filepath.Clean`.
pub(crate) fn clean(path: &Path) -> PathBuf {
    let mut out = PathBuf::new();
    for part in path.components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => match out.components().next_back() {
                Some(Component::Normal(_)) => {
                    out.pop();
                }
                Some(Component::RootDir) => {}
                _ => out.push(".."),
            },
            other => out.push(other),
        }
    }

    if out.as_os_str().is_empty() {
        PathBuf::from(".")
    } else {
        out
    }
}

pub(crate) fn io_error(what: &str, path: &Path, error: &io::Error) -> api::Error {
    api::Error::internal(format!("{what} {}: {}", path.display(), error_text(error)))
}

/// Returns whether an argument is a URL. As in the Go implementation, any scheme that starts with
/// `http` counts.
fn has_http_scheme(argument: &str) -> bool {
    argument.split_once(':').is_some_and(|(scheme, _)| {
        scheme.to_ascii_lowercase().starts_with("http")
            && scheme
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
    })
}

/// Returns the last segment of a URL's path, like Go's `path.Base`.
fn url_base(url: &str) -> String {
    let after_scheme = url.split_once("://").map_or("", |(_, rest)| rest);
    let path = after_scheme.find('/').map_or("", |at| &after_scheme[at..]);
    let path = path.split(['?', '#']).next().unwrap_or_default();

    match path.trim_end_matches('/').rsplit('/').next() {
        _ if path.is_empty() => ".".into(),
        None | Some("") => "/".into(),
        Some(name) => percent_encoding::percent_decode_str(name)
            .decode_utf8_lossy()
            .into_owned(),
    }
}

/// Requests a URL and returns the response body as a stream. Like Go's HTTP client, it removes a
/// gzip content encoding, which object stores apply even if the request does not ask for it.
async fn fetch(url: &str) -> Result<BoxStream<'static, Result<Bytes, String>>, String> {
    let failed = |error| web_error(url, &error);
    let client = cluster_outbound::client_builder().build().map_err(failed)?;
    let response = client.get(url).send().await.map_err(failed)?;
    if !response.status().is_success() {
        return Err(format!(
            "got non-2XX status code {}: {url}",
            response.status().as_u16()
        ));
    }
    web::check_whole(&response).map_err(|cause| format!("{url}: {cause}"))?;

    let encoding = response.headers().get(reqwest::header::CONTENT_ENCODING);
    let is_compressed = encoding.is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"gzip"))
        && response.content_length() != Some(0);
    let url = url.to_owned();
    let body = response
        .bytes_stream()
        .map(move |chunk| chunk.map_err(|error| web_error(&url, &error)))
        .boxed();
    Ok(if is_compressed {
        decompress(body)
    } else {
        body
    })
}

/// Decodes a gzip stream. A truncated or damaged stream ends with an error.
fn decompress(
    body: BoxStream<'static, Result<Bytes, String>>,
) -> BoxStream<'static, Result<Bytes, String>> {
    futures::stream::try_unfold(Some((body, Inflate::default())), |state| async move {
        let Some((mut body, mut inflate)) = state else {
            return Ok::<_, String>(None);
        };
        loop {
            let chunk = inflate.decode().map_err(|cause| cause.to_string())?;
            if !chunk.is_empty() {
                return Ok(Some((chunk, Some((body, inflate)))));
            }

            let Some(compressed) = body.next().await else {
                let rest = inflate.finish().map_err(|cause| cause.to_string())?;
                return Ok((!rest.is_empty()).then_some((rest, None)));
            };
            inflate.feed(compressed?);
        }
    })
    .boxed()
}

/// Formats a download error like Go's HTTP client. TLS and HTTP errors keep the wording of the Rust
/// libraries.
fn web_error(url: &str, error: &reqwest::Error) -> String {
    let mut cause: &dyn std::error::Error = error;
    while let Some(found) = cause.source() {
        cause = found;
        let Some(io) = found.downcast_ref::<io::Error>() else {
            continue;
        };
        // An I/O error can wrap a TLS error, so continue with the inner error.
        if io.get_ref().is_some() {
            continue;
        }

        let parsed = reqwest::Url::parse(url).ok();
        let host = parsed
            .as_ref()
            .and_then(|url| Some((url.host_str()?, url.port_or_known_default()?)));
        return match host {
            Some((host, port)) if error.is_connect() => {
                format!(
                    "Get \"{url}\": dial tcp {host}:{port}: connect: {}",
                    error_text(io)
                )
            }
            _ => format!("Get \"{url}\": {}", error_text(io)),
        };
    }
    format!("Get \"{url}\": {cause}")
}

#[cfg(test)]
mod tests;
