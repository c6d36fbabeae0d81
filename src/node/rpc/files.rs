//! The `cat`, `get` and `ls` endpoints, which read UnixFS files and directories.

use std::cmp::Reverse;
use std::io::Write as _;
use std::ops::Range;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::{Reply, enclosed};
use cluster_types::go::json;
use cluster_types::go::path::from_uri;
use cluster_types::go::query::lossy;
use cluster_types::go::time::Time;
use cluster_types::rpc::Failure;
use cluster_types::rpc::encoder::Encoder;
use cluster_types::{Cid, byte_text};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use ipld::pb::PbLink;
use ipld::read::archive::OnDenied;
use ipld::read::directory::Entries;
use ipld::read::unixfs::{self, Entry, EntryKind};
use ipld::read::walk::{LinkList, MAX_LINK_BYTES};
use ipld::read::{Error, compute, path, tar};
use ipld::{DAG_PB, RAW};
use serde::Serialize;

use super::options::first_arg;
use super::reads::{Returns, guarded};
use crate::Core;
use crate::content::source::Source;

/// Number of directory entries whose metadata is fetched concurrently.
const PREFETCH: usize = 16;

/// Resolves a content path to a UnixFS entry. Fails if the path ends inside a block.
async fn entry(source: &Source, text: &str) -> Result<Entry, Failure> {
    let resolved = source.open(&path::parse_arg(text)?).await?;
    if !resolved.remainder.is_empty() {
        return Err(Failure::new("got unixfs node with remaining path"));
    }

    // Kubo looks for the block before it refuses the codec.
    if ![ipld::DAG_PB, ipld::RAW].contains(&resolved.cid.codec()) {
        source.block(resolved.cid).await?;
        return Err(Failure::new("unknown node type"));
    }
    Ok(unixfs::stat(source, resolved.cid).await?)
}

/// Handles the `cat` endpoint.
pub(super) async fn cat(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let source = guarded(
        &core,
        &call,
        Returns::Files,
        core.reading_source(call.is_offline()),
    );
    let offset = call.number("offset").unwrap_or(0);
    if offset < 0 {
        return Err(Failure::new("cannot specify negative offset"));
    }
    if call.number("length").is_some_and(|length| length < 0) {
        return Err(Failure::new("cannot specify negative length"));
    }

    let mut offset = offset.unsigned_abs();
    let mut left = call.number("length").map_or(u64::MAX, i64::unsigned_abs);
    let mut files = Vec::new();
    let mut length = 0;
    for arg in call.take_args().await? {
        if left == 0 {
            break;
        }

        let entry = entry(&source, &arg).await?;
        match entry.kind {
            EntryKind::File => {}
            EntryKind::Directory => return Err(Failure::new("this dag node is a directory")),
            // The content of a symbolic link is its target path.
            EntryKind::Symlink(_) => {}
        }

        if offset > entry.size {
            offset -= entry.size;
            continue;
        }

        let start = std::mem::take(&mut offset);
        let len = (entry.size - start).min(left);
        left -= len;
        length += len;
        // The target of a symbolic link can be as large as a block, so it is read again later
        // instead of kept in memory.
        files.push((entry.cid, entry.kind == EntryKind::File, start..start + len));
    }

    let pieces = stream::iter(files)
        .flat_map(move |(cid, is_file, range)| {
            source.record_progress();
            if is_file {
                unixfs::bytes(source.reader(), cid, range).boxed()
            } else {
                stream::once(link_target(source.clone(), cid, range)).boxed()
            }
        })
        .map(|piece| piece.map_err(Failure::from));
    Ok(Reply::Bytes("text/plain", Some(length), pieces.boxed()))
}

/// Reads a range of the target path of a symbolic link.
async fn link_target(source: Source, cid: Cid, range: Range<u64>) -> Result<Bytes, Error> {
    let link = source.decode(cid, |block| unixfs::decode(&block)).await?;
    Ok(Bytes::from(link.data).slice(range.start as usize..range.end as usize))
}

/// Handles `get`, which returns a tar archive, a gzipped tar archive, or a single gzipped file.
pub(super) async fn get(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let source = guarded(
        &core,
        &call,
        Returns::Files,
        core.reading_source(call.is_offline()),
    );
    let archives = call.flag("archive");
    let compresses = call.flag("compress");
    let level = call
        .number("compression-level")
        .unwrap_or(if compresses { 6 } else { 0 });
    if compresses && !(1..=9).contains(&level) {
        return Err(Failure::new("compression level must be between 1 and 9"));
    }

    let arg = first_arg(&mut call).await?;
    let entry = entry(&source, &arg).await?;
    let name = byte_text::to_bytes(
        from_uri(&arg)
            .trim_end_matches('/')
            .rsplit('/')
            .next()
            .unwrap_or_default(),
    );
    let size = entry.total;

    let pieces = if compresses && !archives {
        if entry.kind != EntryKind::File {
            return Err(Failure::new("file is not regular"));
        }
        unixfs::bytes(source.reader(), entry.cid, 0..entry.size).boxed()
    } else {
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |now| now.as_secs() as i64);
        let times = tar::Times {
            now,
            has_fractions: !archives,
        };
        tar::pack(source.reader(), entry, name, times, OnDenied::Fail).boxed()
    };

    let pieces = pieces.map(|piece| piece.map_err(Failure::from));
    if !compresses {
        return Ok(Reply::Bytes(
            "application/x-tar",
            Some(size),
            pieces.boxed(),
        ));
    }

    let level = Compression::new(u32::try_from(level).unwrap_or(6));
    Ok(Reply::Bytes(
        "application/gzip",
        Some(size),
        gzip(pieces, level).boxed(),
    ))
}

/// Compresses a byte stream incrementally with gzip.
fn gzip(
    pieces: impl Stream<Item = Result<Bytes, Failure>> + Send + Unpin + 'static,
    level: Compression,
) -> impl Stream<Item = Result<Bytes, Failure>> + Send + 'static {
    let state = (pieces, Some(GzEncoder::new(Vec::new(), level)));
    stream::try_unfold(state, |(mut pieces, encoder)| async move {
        let failed = |cause: std::io::Error| Error::message(cause);
        let Some(mut encoder) = encoder else {
            return Ok(None);
        };

        while let Some(piece) = pieces.try_next().await? {
            let written = compute(piece.len(), move || {
                encoder.write_all(&piece).map(|()| encoder).map_err(failed)
            });
            encoder = written.await?;
            let compressed = std::mem::take(encoder.get_mut());
            if !compressed.is_empty() {
                return Ok(Some((Bytes::from(compressed), (pieces, Some(encoder)))));
            }
        }

        Ok(Some((
            Bytes::from(encoder.finish().map_err(failed)?),
            (pieces, None),
        )))
    })
}

#[derive(Serialize)]
struct Listing {
    #[serde(rename = "Objects")]
    objects: Vec<Object>,
}

#[derive(Serialize)]
struct Object {
    #[serde(rename = "Hash")]
    hash: String,
    #[serde(rename = "Links")]
    links: Vec<LsLink>,
}

#[derive(Serialize)]
struct LsLink {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "Hash")]
    hash: String,
    #[serde(rename = "Size")]
    size: u64,
    /// UnixFS type code: 0 for unknown, 1 for a directory, 2 for a file, 4 for a symbolic link.
    #[serde(rename = "Type")]
    kind: i32,
    #[serde(rename = "Target")]
    target: String,
    #[serde(rename = "Mode")]
    mode: u32,
    #[serde(rename = "ModTime")]
    mod_time: Time,
}

/// The order of the rows of `ls`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Order {
    /// The order in the DAG, in which rows are streamed.
    Stored,
    Name,
    /// The largest first, and those of one size by name.
    Size,
}

impl Order {
    fn of(call: &Call) -> Result<Self, Failure> {
        match (call.flag("sort-size"), call.flag("stream")) {
            (false, false) => Ok(Self::Name),
            (false, true) => Ok(Self::Stored),
            (true, true) => Err(Failure::client("cannot use --sort-size with --stream")),
            (true, false) if call.flag("size") => Ok(Self::Size),
            (true, false) => Err(Failure::client("cannot use --sort-size with --size=false")),
        }
    }
}

/// Handles the `ls` endpoint.
pub(super) async fn ls(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let source = guarded(
        &core,
        &call,
        Returns::Blocks,
        core.reading_source(call.is_offline()),
    );
    let resolves = call.flag("resolve-type") || call.flag("size");
    let encoder = call.encoder()?;
    let order = Order::of(&call)?;
    let args = call.take_args().await?;

    if order == Order::Stored {
        let listings = stream::iter(args).flat_map(move |arg| {
            let hash = byte_text::printable(&arg);
            let rows = rows_of(source.clone(), arg, order, resolves, encoder);
            rows.map_ok(move |row| Listing {
                objects: vec![Object {
                    hash: hash.clone(),
                    links: vec![row],
                }],
            })
        });
        return Ok(Reply::many(listings));
    }

    let objects = stream::iter(args).enumerate().flat_map(move |(at, arg)| {
        let separator = if at > 0 { "," } else { "" };
        let opening = format!(
            r#"{separator}{{"Hash":{},"Links":["#,
            json::to_string(&byte_text::printable(&arg))
        );
        let rows = rows_of(source.clone(), arg, order, resolves, encoder);
        enclosed(opening, rows.map_ok(|row| json::to_vec(&row)), "]}")
    });

    let text = |text: &'static str| stream::iter([Ok(Bytes::from(text))]);
    Reply::document(
        text(r#"{"Objects":["#)
            .chain(objects)
            .chain(text("]}\n"))
            .boxed(),
    )
    .await
}

/// Streams the output rows for one path argument of `ls`.
fn rows_of(
    source: Source,
    path: String,
    order: Order,
    resolves: bool,
    encoder: Encoder,
) -> BoxStream<'static, Result<LsLink, Failure>> {
    let entries = async move {
        let mut links = links_of(&source, &path, order == Order::Name).await?;

        // As in Kubo, only dag-pb blocks are read. A denied entry is listed like any other.
        let source = source.filtered(None);
        let is_resolved = move |cid: &Cid| resolves && cid.codec() == DAG_PB;
        if order == Order::Size {
            links = sorted_by_size(with_entries(source.clone(), links, is_resolved)).await?;
        }
        Ok::<_, Error>(with_entries(source, links, is_resolved))
    };
    let rows = stream::once(entries)
        .try_flatten()
        .map_ok(move |(link, entry)| row(&link, entry, encoder));
    rows.err_into().boxed()
}

/// Stream of the links of a directory or file.
pub(super) type Links = BoxStream<'static, Result<PbLink, Error>>;

/// Streams the entries of a directory, or the links of any other DAG node.
async fn links_of(source: &Source, text: &str, sorts: bool) -> Result<Links, Error> {
    let cid = source.open(&path::parse_arg(text)?).await?.cid;
    let directory = if cid.codec() == DAG_PB {
        Entries::open(source, cid).await?
    } else {
        None
    };

    Ok(match directory {
        Some(entries) if sorts => stream::iter(entries.sorted().await?).boxed(),
        Some(entries) => stream::try_unfold(entries, |mut entries| async move {
            Ok(entries.next().await?.map(|link| (link, entries)))
        })
        .boxed(),
        None => {
            let links = source.decode(cid, move |block| {
                let mut links = LinkList::new();
                ipld::check(&cid, &block, &mut |link| links.push(&link, link.tsize))?;
                if sorts {
                    links.sort_by_name();
                }
                Ok(links)
            });
            stream::iter(links.await?.into_sized_links()).boxed()
        }
    })
}

/// Sorts links by the size that `ls` shows. Only the links are kept, and their entries must be read
/// again, because the target of a symbolic link can be as large as a block.
async fn sorted_by_size(
    mut entries: BoxStream<'static, Result<(PbLink, Option<Entry>), Error>>,
) -> Result<Links, Error> {
    let mut all = LinkList::new();
    while let Some((link, entry)) = entries.try_next().await? {
        let unsortable = |cause| Error::message(format!("{cause}; list it with `ls --stream`"));
        let size = shown_size(&link, entry.as_ref());
        all.push(&link, (size, link.tsize)).map_err(unsortable)?;
    }

    let sorted = compute(MAX_LINK_BYTES - all.unused_bytes(), move || {
        all.sort_by_key_and_name(|(size, _)| Reverse(*size));
        Ok(all)
    });
    let links = sorted.await?.into_links().map(|item| {
        let (mut link, (_, tsize)) = item?;
        link.tsize = tsize;
        Ok(link)
    });
    Ok(stream::iter(links).boxed())
}

/// Pairs each link with the UnixFS metadata of its target, if `is_resolved` selects its CID.
pub(super) fn with_entries(
    source: Source,
    links: Links,
    is_resolved: impl Fn(&Cid) -> bool + Send + 'static,
) -> BoxStream<'static, Result<(PbLink, Option<Entry>), Error>> {
    let resolve = move |link: Result<PbLink, Error>| {
        let source = source.clone();
        let resolves = link.as_ref().is_ok_and(|link| is_resolved(&link.cid));
        async move {
            let link = link?;
            source.record_progress();
            let entry = if resolves {
                Some(unixfs::stat(&source, link.cid).await?)
            } else {
                None
            };
            Ok((link, entry))
        }
    };
    links.map(resolve).buffered(PREFETCH).boxed()
}

fn shown_size(link: &PbLink, entry: Option<&Entry>) -> u64 {
    match entry {
        Some(entry) if entry.kind != EntryKind::Directory => entry.size,
        None if link.cid.codec() == RAW => link.tsize,
        _ => 0,
    }
}

fn row(link: &PbLink, entry: Option<Entry>, encoder: Encoder) -> LsLink {
    let mut row = LsLink {
        name: lossy(&link.name),
        hash: encoder.link(&link.cid, link.long_cid.as_deref()),
        size: shown_size(link, entry.as_ref()),
        kind: 0,
        target: String::new(),
        mode: 0,
        mod_time: Time::ZERO,
    };

    let Some(entry) = entry else {
        // A raw block is known to be a file without being read.
        if link.cid.codec() == RAW {
            row.kind = 2;
        }
        return row;
    };

    row.mode = entry.go_mode().unwrap_or(0);
    if let Some((seconds, nanos)) = entry.mtime {
        row.mod_time = Time::from_unix(seconds, nanos).local();
    }
    match entry.kind {
        EntryKind::File => row.kind = 2,
        EntryKind::Directory => row.kind = 1,
        EntryKind::Symlink(target) => {
            row.kind = 4;
            row.target = lossy(&target);
        }
    }

    row
}
