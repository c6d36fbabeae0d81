//! The `files/*` endpoints of the mutable file system (MFS). Every change is durable before its
//! response, regardless of the `flush` option. Go: Kubo `core/commands/files.go`, also for the
//! error messages.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use cluster_api::rpc::call::{Call, Files};
use cluster_api::rpc::reply::{Reply, enclosed};
use cluster_api::{EntryKind as PartKind, Upload as _};
use cluster_types::go::json;
use cluster_types::go::path::from_uri;
use cluster_types::go::query::lossy;
use cluster_types::rpc::Failure;
use cluster_types::{Cid, byte_text};
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use ipld::pb::PbLink;
use ipld::read::directory::Entries;
use ipld::read::path;
use ipld::read::unixfs::{self, EntryKind};
use ipld::read::walk::{Fingerprint, LinkList, MAX_VISITED, Visited, Walk};
use ipld::{DAG_PB, RAW, names};
use serde::Serialize;

use super::files::with_entries;
use super::reads::{Returns, guarded};
use crate::Core;
use crate::content::mfs::{self, CidFormat, Edit, WriteArgs, parent_dir};
use crate::content::source::Source;
use crate::error::Error;

/// The `format` that Kubo's command line sends with every `files/stat` unless the user gives
/// another.
const DEFAULT_STAT_FORMAT: &str = "<hash>\nSize: <size>\nCumulativeSize: <cumulsize>\n\
    ChildBlocks: <childs>\nType: <type>\nMode: <mode> (<mode-octal>)\nMtime: <mtime>";

/// Validates and normalizes an MFS path, preserving a trailing slash.
fn normalize_path(path: &str) -> Result<String, Failure> {
    if path.is_empty() {
        return Err(Failure::new("paths must not be empty"));
    }
    if !path.starts_with('/') {
        return Err(Failure::new("paths must start with a leading slash"));
    }
    path::check_limits(path)?;

    let mut names: Vec<&str> = Vec::new();
    for name in path.split('/') {
        match name {
            "" | "." => {}
            ".." => {
                names.pop();
            }
            name => names.push(name),
        }
    }

    let is_dir = path.ends_with('/') && path != "/";
    Ok(format!(
        "/{}{}",
        names.join("/"),
        if is_dir { "/" } else { "" }
    ))
}

/// Fails if the source's filter denies what is at a path of the MFS or at a content path. The
/// command itself reports any other fault of the path.
async fn refuse_denied(source: &Source, text: &str) -> Result<(), Error> {
    if source.filter().is_none() {
        return Ok(());
    }

    let root = mfs::lookup(&source.clone().filtered(None), "/").await?;
    for text in [text.to_owned(), format!("/ipfs/{root}{text}")] {
        if let Ok(path) = path::parse(&text)
            && let Err(denial @ Error::Denied) = source.open(&path).await
        {
            return Err(denial);
        }
    }
    Ok(())
}

/// Returns the response of a command that has no output.
fn no_output() -> Reply {
    Reply::Many(stream::empty().boxed())
}

/// Returns the CID format that the `cid-version` and `hash` options request, if either is given.
fn cid_format(call: &Call) -> Result<Option<CidFormat>, Failure> {
    if !call.has("cid-version") && !call.has("hash") {
        return Ok(None);
    }

    let hash = if call.has("hash") {
        call.text("hash").to_lowercase()
    } else {
        "sha2-256".to_owned()
    };
    let version = match call.number("cid-version").unwrap_or(0) {
        0 if call.has("hash") => 1,
        version => version,
    };

    if !(0..=1).contains(&version) {
        return Err(Failure::new(format!("unknown CID version: {version}")));
    }
    if names::hash_code(&hash).is_none() {
        return Err(Failure::new(format!(
            "unrecognized hash function: {:?}",
            call.text("hash")
        )));
    }
    if !names::hash_code(&hash).is_some_and(names::is_allowed) {
        return Err(Failure::new(names::INSECURE_HASH));
    }
    Ok(Some(CidFormat { version, hash }))
}

/// Resolves a content path or an MFS path to a CID. Below `/ipns` and `/ipld`, an entry of MFS
/// takes precedence.
async fn node_at(source: &Source, text: &str) -> Result<Cid, Error> {
    if !text.starts_with("/ipfs/") {
        let is_content_path = text.starts_with("/ipns/") || text.starts_with("/ipld/");
        match mfs::lookup(source, text).await {
            Err(Error::NoSuchFile) if is_content_path => {}
            found => return found,
        }
    }

    let resolved = source.resolve(&path::parse(text)?).await?;
    if resolved.remainder.is_empty() {
        Ok(resolved.cid)
    } else {
        Err(Error::message("got unixfs node with remaining path"))
    }
}

#[derive(Serialize)]
struct Stat {
    #[serde(rename = "Hash")]
    hash: String,
    #[serde(rename = "Size")]
    size: u64,
    #[serde(rename = "CumulativeSize")]
    cumulative: u64,
    #[serde(rename = "Blocks")]
    n_blocks: usize,
    #[serde(rename = "Type")]
    kind: &'static str,
    #[serde(rename = "WithLocality", skip_serializing_if = "std::ops::Not::not")]
    with_locality: bool,
    #[serde(rename = "Local", skip_serializing_if = "std::ops::Not::not")]
    local: bool,
    #[serde(rename = "SizeLocal", skip_serializing_if = "is_zero")]
    size_local: u64,
    #[serde(rename = "Mtime", skip_serializing_if = "Option::is_none")]
    mtime: Option<i64>,
    #[serde(rename = "MtimeNsecs", skip_serializing_if = "Option::is_none")]
    mtime_nanos: Option<u32>,
    #[serde(rename = "Mode", skip_serializing_if = "Option::is_none")]
    mode: Option<String>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Handles the `files/stat` endpoint.
pub(super) async fn stat(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let has_format = !["", DEFAULT_STAT_FORMAT].contains(&call.text("format"));
    let formats = [call.flag("hash"), call.flag("size"), has_format];
    if formats.into_iter().filter(|is_on| *is_on).count() > 1 {
        return Err(Failure::client(
            "invalid parameters: format was set by multiple options. Only one format option is \
             allowed",
        ));
    }

    let source = core.source(call.is_offline());
    let cid = node_at(&source, &normalize_path(&from_uri(&call.args[0]))?).await?;
    if cid.codec() != RAW && cid.codec() != DAG_PB {
        return Err(Failure::new("not unixfs node (proto or raw)"));
    }

    let item = mfs::item(&source, cid).await?;
    let entry = unixfs::stat(&source, cid).await?;
    let n_blocks = match cid.codec() {
        RAW => 0,
        _ => source.decode(cid, |block| unixfs::measure(&block)).await?.0,
    };
    let is_link = matches!(entry.kind, EntryKind::Symlink(_));
    // The default mode of a symbolic link is Go's `os.ModeSymlink | 0777`.
    let mode = entry
        .go_mode()
        .or_else(|| is_link.then_some(0o1_000_000_777));

    let mut stat = Stat {
        hash: call.encoder()?.text(&cid),
        size: entry.size,
        cumulative: item.tsize,
        n_blocks,
        kind: if entry.kind == EntryKind::Directory {
            "directory"
        } else {
            "file"
        },
        with_locality: call.flag("with-local"),
        local: false,
        size_local: 0,
        mtime: entry
            .mtime
            .map(|(seconds, _)| seconds)
            .filter(|seconds| *seconds != 0),
        mtime_nanos: entry
            .mtime
            .map(|(_, nanos)| nanos)
            .filter(|nanos| *nanos > 0),
        mode: mode.map(|mode| format!("{mode:04o}")),
    };

    if stat.with_locality {
        (stat.local, stat.size_local) = locality(&source, cid).await?;
    }
    Ok(Reply::one(&stat))
}

/// Returns whether all blocks of a DAG are stored locally, and the total size of those that are. A
/// block counts once for each link to it.
async fn locality(source: &Source, root: Cid) -> Result<(bool, u64), Failure> {
    let source = source.local();
    // The size of each finished sub-DAG is memoized, so that it is traversed once however often it
    // is linked.
    let mut sizes = Visited::<u64>::with_limit(MAX_VISITED);
    // Each block is popped from the stack twice. The first visit records the running total of bytes
    // and pushes the children. On the second visit, the growth of the total is the size of the
    // block's sub-DAG.
    let mut walk = Walk::<Option<u64>>::new(source.reader());
    walk.push(&root, None)?;
    let mut is_complete = true;
    let mut total = 0u64;

    while let Some((PbLink { cid, .. }, before)) = walk.next().await? {
        let fingerprint = Fingerprint::of(&cid);
        if let Some(before) = before {
            sizes.insert(fingerprint, total - before)?;
        } else if let Some(size) = sizes.get(fingerprint) {
            total = total.saturating_add(size);
        } else {
            // Each block is read once, and their number is limited.
            source.record_progress();
            walk.push(&cid, Some(total))?;
            let read = walk.descend(cid, move |block| {
                Ok((block.len(), LinkList::of_block(&cid, &block, None)?))
            });
            match read.await {
                Ok(size) => total = total.saturating_add(size as u64),
                Err(ipld::read::Error::NotFound(_)) => is_complete = false,
                Err(cause) => return Err(cause.into()),
            }
        }
    }

    Ok((is_complete, total))
}

#[derive(Serialize)]
struct Row {
    #[serde(rename = "Name")]
    name: String,
    /// Entry type: 0 for a file, 1 for a directory. Go: boxo `mfs`, `NodeType`.
    #[serde(rename = "Type")]
    kind: i32,
    #[serde(rename = "Size")]
    size: u64,
    #[serde(rename = "Hash")]
    hash: String,
}

/// Handles the `files/ls` endpoint.
pub(super) async fn ls(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let text = normalize_path(call.args.first().map_or("/", String::as_str))?;
    let cid = mfs::lookup(&source, &text).await?;
    let is_long = call.flag("long");
    let encoder = call.encoder()?;

    let mut links = match Entries::open(&source, cid).await? {
        Some(entries) => stream::iter(entries.sorted().await?).boxed(),
        None => {
            let mut link = PbLink::unnamed(cid, None);
            link.name = byte_text::to_bytes(text.rsplit('/').next().unwrap_or_default());
            stream::iter([Ok(link)]).boxed()
        }
    };
    let Some(first) = links.next().await else {
        return Ok(Reply::One("{\"Entries\":null}\n".into()));
    };

    let links = stream::iter([first]).chain(links).boxed();
    let rows = with_entries(source, links, move |_| is_long);
    let rows = rows.map_ok(move |(link, entry)| {
        let mut row = Row {
            name: lossy(&link.name),
            kind: 0,
            size: 0,
            hash: String::new(),
        };
        if let Some(entry) = entry {
            row.hash = encoder.link(&link.cid, link.long_cid.as_deref());
            match entry.kind {
                EntryKind::Directory => row.kind = 1,
                _ => row.size = entry.size,
            }
        }
        json::to_vec(&row)
    });
    Reply::document(enclosed(r#"{"Entries":["#, rows.err_into(), "]}\n")).await
}

/// Handles the `files/read` endpoint.
pub(super) async fn read(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let text = normalize_path(&call.args[0])?;
    let cid = mfs::lookup(&source, &text)
        .await
        .map_err(|cause| Failure::new(format!("{text}: {cause}")))?;

    let source = guarded(&core, &call, Returns::Files, source);
    refuse_denied(&source, &text).await?;

    let entry = unixfs::stat(&source, cid).await?;
    if matches!(entry.kind, EntryKind::Symlink(_)) {
        return Err(Failure::new("symlinks not yet supported"));
    }
    if entry.kind != EntryKind::File {
        return Err(Failure::new(format!("{text} was not a file")));
    }

    let Ok(offset) = u64::try_from(call.number("offset").unwrap_or(0)) else {
        return Err(Failure::new("cannot specify negative offset"));
    };
    if offset > entry.size {
        return Err(Failure::new(format!(
            "offset was past end of file ({offset} > {})",
            entry.size
        )));
    }
    let Ok(count) = call.number("count").map_or(Ok(u64::MAX), u64::try_from) else {
        return Err(Failure::new("cannot specify negative 'count'"));
    };

    let end = entry.size.min(offset.saturating_add(count));
    let pieces =
        unixfs::bytes(source.reader(), cid, offset..end).map(|piece| piece.map_err(Failure::from));
    Ok(Reply::Bytes("text/plain", None, pieces.boxed()))
}

/// Handles the `files/mkdir` endpoint.
pub(super) async fn mkdir(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let text = normalize_path(&call.args[0])?;
    let cid_format = cid_format(&call)?.or_else(|| core.import.cid_format());

    let edit = core
        .files
        .edit(core.source(call.is_offline()), None)
        .await?;
    edit.mkdir(&text, call.flag("parents"), cid_format).await?;
    Ok(no_output())
}

/// Handles the `files/cp` endpoint.
pub(super) async fn cp(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let cid_format = cid_format(&call)?.or_else(|| core.import.cid_format());
    let from = normalize_path(&from_uri(&call.args[0]))?;
    let from = from.trim_end_matches('/');
    let mut to = normalize_path(&call.args[1])?;
    if to.ends_with('/') {
        to.push_str(from.rsplit('/').next().unwrap_or_default());
    }

    refuse_denied(
        &guarded(&core, &call, Returns::Blocks, source.clone()),
        from,
    )
    .await?;
    let cid = node_at(&source, from).await;
    let cid = cid
        .map_err(|cause| Failure::new(format!("cp: cannot get node from path {from}: {cause}")))?;
    let invalid = "cp: source must be a valid UnixFS (dag-pb or raw codec)";
    match cid.codec() {
        RAW => {}
        DAG_PB => {
            let stat = unixfs::stat(&source, cid).await;
            stat.map_err(|cause| Failure::new(format!("{invalid}: {cause}")))?;
        }
        _ => return Err(Failure::new(invalid)),
    }

    let item = mfs::item(&source, cid).await?;
    let edit = core.files.edit(source, Some(cid)).await?;
    if call.flag("parents") && parent_dir(&to) != "/" {
        edit.mkdir(parent_dir(&to), true, cid_format).await?;
    }
    if call.flag("force") {
        unlink_file(&edit, &to)
            .await
            .map_err(|cause| Failure::new(format!("cp: cannot unlink existing file: {cause}")))?;
    }

    let done = edit.create(&to, item).await;
    done.map_err(|cause| Failure::new(format!("cp: cannot put node in path {to}: {cause}")))?;
    Ok(no_output())
}

/// Removes the file at `path` if it exists. Fails if `path` is a directory.
async fn unlink_file(edit: &Edit, path: &str) -> Result<(), Error> {
    let cid = match mfs::lookup(edit.source(), path).await {
        Ok(cid) => cid,
        Err(Error::NoSuchFile) => return Ok(()),
        Err(cause) => return Err(cause),
    };

    if mfs::is_directory(edit.source(), cid).await? {
        return Err(Error::message(format!("not a file: {path}")));
    }
    edit.set(path, None).await
}

/// Links the roots imported by `add --to-files` into MFS. Go: Kubo `commands/add.go`, also for the
/// error messages.
pub(super) async fn put_added(
    core: &Core,
    source: Source,
    path: &str,
    roots: Vec<(String, Cid)>,
) -> Result<(), Failure> {
    let to = normalize_path(if path.is_empty() { "/" } else { path })?;
    let is_dir = to.ends_with('/');
    let edit = core.files.edit(source, None).await?;

    if is_dir {
        let existing = mfs::lookup(edit.source(), &to).await;
        let existing = existing.map_err(|cause| {
            Failure::new(format!(
                "MFS destination directory {to:?} does not exist: {cause}"
            ))
        })?;
        if !mfs::is_directory(edit.source(), existing).await? {
            return Err(Failure::new(format!(
                "MFS destination {to:?} is not a directory"
            )));
        }
    }

    for (at, (name, cid)) in roots.into_iter().enumerate() {
        if name.is_empty() || name == cid.to_string() {
            return Err(Failure::new("cannot add unnamed files to MFS"));
        }
        if at > 0 && !is_dir {
            return Err(Failure::new(format!(
                "MFS destination is a file: only one entry can be copied to {to:?}"
            )));
        }

        let to = if is_dir {
            format!("{to}{name}")
        } else {
            to.clone()
        };
        if let Err(cause) = mfs::lookup(edit.source(), parent_dir(&to)).await {
            let parent = parent_dir(&to);
            return Err(Failure::new(format!(
                "MFS destination parent {to:?} {parent:?} does not exist: {cause}"
            )));
        }

        let item = mfs::item(edit.source(), cid).await?;
        let put = edit.create(&to, item).await;
        put.map_err(|cause| Failure::new(format!("cannot put node in path {to:?}: {cause}")))?;
    }
    Ok(())
}

/// Handles the `files/mv` endpoint.
pub(super) async fn mv(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let from = normalize_path(&call.args[0])?;
    let to = normalize_path(&call.args[1])?;
    let source = core.source(call.is_offline());
    refuse_denied(
        &guarded(&core, &call, Returns::Blocks, source.clone()),
        &from,
    )
    .await?;

    let edit = core.files.edit(source, None).await?;
    edit.rename(from.trim_end_matches('/'), &to).await?;
    Ok(no_output())
}

/// Handles the `files/rm` endpoint.
pub(super) async fn rm(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    if call.optional_flag("flush") == Some(false) {
        let message = "files rm always flushes for safety. The --flush flag cannot be set to false \
            for this command";
        return Err(Failure::new(message));
    }

    let edit = core
        .files
        .edit(core.source(call.is_offline()), None)
        .await?;
    let mut rows = Vec::new();
    for arg in &call.args {
        let path = match normalize_path(arg) {
            Ok(path) => path,
            Err(cause) => {
                let message = format!("{arg} is not a valid path: {cause}");
                rows.push(Ok(byte_text::printable(&message)));
                continue;
            }
        };
        if let Err(cause) = remove(&edit, &path, call.flag("recursive"), call.flag("force")).await {
            rows.push(Ok(byte_text::printable(&format!("{path}: {cause}"))));
        }
    }

    if rows.is_empty() {
        return Ok(no_output());
    }
    rows.push(Err(Failure::new("can't remove some files")));
    Ok(Reply::many(stream::iter(rows)))
}

async fn remove(edit: &Edit, path: &str, is_recursive: bool, is_forced: bool) -> Result<(), Error> {
    if path == "/" {
        if is_forced && edit.discard_lost_root().await? {
            return Ok(());
        }
        return Err(Error::message("cannot delete root"));
    }

    let path = path.trim_end_matches('/');
    let cid = match mfs::lookup(edit.source(), path).await {
        Ok(cid) => cid,
        Err(Error::NoSuchFile) if is_forced => return Ok(()),
        Err(cause) => return Err(cause),
    };

    if !is_forced && !is_recursive && mfs::is_directory(edit.source(), cid).await? {
        return Err(Error::message(
            "path is a directory, use -r to remove directories",
        ));
    }
    edit.set(path, None).await
}

#[derive(Serialize)]
struct Flushed {
    #[serde(rename = "Cid")]
    cid: String,
}

/// Handles `files/flush`. It only returns the CID of the path, because every MFS change is already
/// durable.
pub(super) async fn flush(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let cid = mfs::lookup(&source, call.args.first().map_or("/", String::as_str)).await?;
    Ok(Reply::one(&Flushed {
        cid: call.encoder()?.text(&cid),
    }))
}

/// Handles the `files/chcid` endpoint.
pub(super) async fn chcid(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let path = call.args[0].as_str();
    if path == "/" {
        return Err(Failure::new(
            "cannot change CID format of the MFS root; use 'ipfs config Import.CidVersion' and \
             'ipfs config Import.HashFunction' instead",
        ));
    }

    let edit = core
        .files
        .edit(core.source(call.is_offline()), None)
        .await?;
    mfs::lookup(edit.source(), path).await?;
    if let Some(cid_format) = cid_format(&call)? {
        edit.set_cid_format(path, &cid_format).await?;
    }
    Ok(no_output())
}

/// Handles the `files/chmod` endpoint.
pub(super) async fn chmod(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let path = normalize_path(&call.args[1])?;
    let text = &call.args[0];
    let mode = u32::from_str_radix(text, 8).map_err(|_| {
        Failure::new(format!(
            "strconv.ParseInt: parsing {text:?}: invalid syntax"
        ))
    })?;

    let edit = core
        .files
        .edit(core.source(call.is_offline()), None)
        .await?;
    edit.update_metadata(&path, |old, _| *old = Some(mode).filter(|mode| *mode != 0))
        .await?;
    Ok(no_output())
}

/// Handles the `files/touch` endpoint.
pub(super) async fn touch(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let path = normalize_path(&call.args[0])?;
    let nanos = call
        .number("mtime-nsecs")
        .and_then(|nanos| u32::try_from(nanos).ok())
        .unwrap_or(0);
    let time = match call.number("mtime").unwrap_or(0) {
        0 => {
            let now = SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default();
            (
                i64::try_from(now.as_secs()).unwrap_or(i64::MAX),
                now.subsec_nanos(),
            )
        }
        seconds => (seconds, nanos),
    };

    let edit = core
        .files
        .edit(core.source(call.is_offline()), None)
        .await?;
    edit.update_metadata(&path, |_, old| *old = Some(time))
        .await?;
    Ok(no_output())
}

/// Handles the `files/write` endpoint.
pub(super) async fn write(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let path = normalize_path(&call.args[0])?;
    let cid_format = cid_format(&call)?.or_else(|| core.import.cid_format());
    let Ok(offset) = u64::try_from(call.number("offset").unwrap_or(0)) else {
        return Err(Failure::new("cannot have negative write offset"));
    };
    let Ok(count) = call.number("count").map_or(Ok(u64::MAX), u64::try_from) else {
        return Err(Failure::new("cannot have negative byte count"));
    };

    let args = WriteArgs {
        path,
        offset,
        create: call.flag("create"),
        parents: call.flag("parents"),
        truncate: call.flag("truncate"),
        raw_leaves: call
            .optional_flag("raw-leaves")
            .or(core.import.section["UnixFSRawLeaves"].as_bool()),
        cid_format,
    };

    // An edit copies the old content into new blocks, which no rule would match.
    let source = if args.truncate {
        source
    } else {
        guarded(&core, &call, Returns::Blocks, source)
    };
    refuse_denied(&source, &args.path).await?;

    let data = stream::once(first_file(call.files()?))
        .map_ok(|files| content(files, count))
        .try_flatten();
    core.files
        .write(&source, &args, data.boxed(), &|cids| core.stored(cids))
        .await?;
    Ok(no_output())
}

/// Skips the parts of a multipart body that precede its first file.
async fn first_file(mut files: Files) -> Result<Files, Error> {
    loop {
        let entry = files.next_entry().await;
        match entry.map_err(|cause| Error::message(cause.message))? {
            Some(entry) if entry.kind == PartKind::File => return Ok(files),
            Some(_) => {}
            None => return Err(Error::message("file argument 'data' is required")),
        }
    }
}

/// Streams the first `count` bytes of the current file of a multipart body. The rest is read and
/// discarded.
fn content(files: Files, count: u64) -> impl Stream<Item = Result<Bytes, Error>> {
    stream::try_unfold((files, count), |(mut files, n_left)| async move {
        let piece = files.read().await.map_err(Error::message)?;
        Ok(piece.map(|mut piece| {
            piece.truncate(usize::try_from(n_left).unwrap_or(usize::MAX));
            let n_left = n_left - piece.len() as u64;
            (piece, (files, n_left))
        }))
    })
}
