//! The `dag/export` and `dag/import` endpoints, which transfer DAGs as CAR files.

use std::collections::HashSet;
use std::sync::Arc;

use blockstore::{Pin, PinKind};
use bytes::{Buf as _, Bytes, BytesMut};
use cluster_compat::api::{EntryKind, Upload as _};
use cluster_compat::rpc::call::{Call, Files, failed};
use cluster_compat::rpc::reply::{Failure, Reply};
use cluster_compat::types::kubo::Link;
use cluster_compat::types::{Block, Cid};
use futures::StreamExt as _;
use ipld::Value;
use ipld::hash::verify;
use ipld::names::no_such_hash;
use ipld::read::car::{self, ExportScope, ExportSpec};
use ipld::read::walk::MAX_VISITED;
use serde::Serialize;

use super::block::check_size;
use super::options::Announcement;
use super::pin::root_of;
use super::refs::async_rows;
use crate::content::pins::{self, Progress};
use crate::content::source::{Source, compute};
use crate::{Core, Error, blocking};

/// Maximum size of a CAR header or section. Go: `go-car/v2`, `DefaultMaxAllowedSectionSize`.
const MAX_SECTION_BYTES: u64 = 8 << 20;
/// Total size of imported blocks at which a batch is written to the repository.
const BATCH_BYTES: usize = 8 << 20;
/// Estimated memory overhead of each block in an import batch.
const BLOCK_OVERHEAD_BYTES: usize = 256;
/// Maximum number of roots across all CAR files of one import.
const MAX_ROOTS: usize = 100_000;
/// The magic bytes at the start of a CARv2 file.
const V2_PRAGMA: [u8; 11] = [0x0a, 0xa1, 0x67, b'v', b'e', b'r', b's', b'i', b'o', b'n', 0x02];
/// Length of the CARv2 header that follows the magic bytes.
const V2_HEADER: u64 = 40;

/// Handles the `dag/export` endpoint.
pub(super) async fn export(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let is_local = call.flag("local-only");
    if is_local && call.optional_flag("offline") == Some(false) {
        return Err(Failure::new(
            "--local-only implies --offline and cannot be combined with --offline=false; please drop one of them",
        ));
    }
    let source = core.source(call.is_offline() || is_local);
    let root = root_of(&source, &call.args[0]).await?;
    let spec = ExportSpec {
        root,
        path_blocks: Vec::new(),
        rest: Some((root, ExportScope::All)),
        skips_missing: is_local,
        includes_inlined: true,
        allows_duplicates: false,
        max_blocks: MAX_VISITED,
    };
    let pieces = car::write(source.reader(), spec).map(|piece| piece.map_err(Failure::from));
    Ok(Reply::Bytes("application/vnd.ipld.car", None, pieces.boxed()))
}

#[derive(Serialize, Default)]
struct Imported {
    #[serde(rename = "Root", skip_serializing_if = "Option::is_none")]
    root: Option<Root>,
    #[serde(rename = "Stats", skip_serializing_if = "Option::is_none")]
    stats: Option<Stats>,
}

#[derive(Serialize)]
struct Root {
    #[serde(rename = "Cid")]
    cid: Link,
    #[serde(rename = "PinErrorMsg")]
    pin_error: String,
}

#[derive(Serialize, Default, Clone, Copy)]
struct Stats {
    #[serde(rename = "BlockCount")]
    n_blocks: u64,
    #[serde(rename = "BlockBytesCount")]
    n_bytes: u64,
}

/// Handles the `dag/import` endpoint.
pub(super) async fn import(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let (pins_roots, is_local) = (call.optional_flag("pin-roots"), call.flag("local-only"));
    if is_local && pins_roots == Some(true) {
        return Err(Failure::new(
            "--local-only implies --pin-roots=false and cannot be combined with --pin-roots=true; please drop one of \
             them",
        ));
    }
    let pins_roots = pins_roots.unwrap_or(true) && !is_local;
    let (shows_stats, allows_big) = (call.flag("stats"), call.flag("allow-big-block"));
    let announcement = Announcement::of(&call)?;
    // A cluster peer takes Kubo's GC lock with an import whose body it sends later.
    let lease = match pins_roots && call.expects_continue() {
        true => core.repo.leases().lock_gc(),
        false => core.repo.leases().acquire(None),
    };
    let source = core.source(true);
    let mut reader = Reader { files: call.files()?, rest: BytesMut::new(), payload_left: None };
    let rows = async_rows(move |rows| async move {
        let _lease = lease;
        let (mut roots, mut distinct) = (Vec::new(), HashSet::new());
        let mut stats = Stats::default();
        while reader.next_file().await? {
            let found = import_car(&mut reader, &source, allows_big, &mut stats).await?;
            roots.extend(found.into_iter().filter(|root| distinct.insert(*root)));
            check_roots(roots.len()).map_err(Failure::new)?;
        }
        if pins_roots {
            for cid in roots {
                let pin = Pin { kind: PinKind::Recursive, name: String::new() };
                let done = pins::pin(&source, cid, pin, Arc::new(Progress::default())).await;
                let pin_error = done.err().map(|cause| cause.to_string()).unwrap_or_default();
                let pin_error = pin_error.strip_prefix("pin: ").unwrap_or(&pin_error).to_owned();
                if pin_error.is_empty() {
                    announcement.announce(&core, cid).await?;
                }
                let root = Root { cid: Link { cid: cid.to_string() }, pin_error };
                if rows.send(Ok(Imported { root: Some(root), stats: None })).await.is_err() {
                    return Ok(());
                }
            }
        }
        if shows_stats {
            let _ = rows.send(Ok(Imported { root: None, stats: Some(stats) })).await;
        }
        Ok(())
    });
    Ok(Reply::many(rows))
}

/// Imports one CAR file and returns its roots.
async fn import_car(
    reader: &mut Reader,
    source: &Source,
    allows_big: bool,
    stats: &mut Stats,
) -> Result<Vec<Cid>, Failure> {
    let roots = reader.header().await?;
    let mut previous: Option<Cid> = None;
    let mut batch: Vec<Block> = Vec::new();
    let mut n_bytes = 0;
    loop {
        let next = reader.block().await.map_err(|cause| match previous {
            Some(cid) => Failure::new(format!("import failed after block \"{cid}\": {cause}")),
            None => Failure::new(format!("import failed: {cause}")),
        })?;
        let is_end = next.is_none();
        if let Some(block) = next {
            let checked =
                compute(block.data.len(), move || check(&block, previous, allows_big).map(|()| block));
            let block = checked.await?;
            stats.n_blocks += 1;
            stats.n_bytes += block.data.len() as u64;
            n_bytes += block.data.len() + BLOCK_OVERHEAD_BYTES;
            previous = Some(block.cid);
            batch.push(block);
        }
        if is_end || n_bytes >= BATCH_BYTES {
            let (repo, blocks) = (source.repo().clone(), std::mem::take(&mut batch));
            n_bytes = 0;
            blocking(move || Ok(repo.put(&blocks)?)).await?;
        }
        if is_end {
            return Ok(roots);
        }
    }
}

/// Checks that a block matches its CID and can be decoded.
fn check(block: &Block, previous: Option<Cid>, allows_big: bool) -> Result<(), Error> {
    if let Err(found) = verify(&block.cid, &block.data) {
        let context = previous.map_or_else(String::new, |cid| format!(" after block \"{cid}\""));
        let message = match found {
            Some(found) => format!("mismatch in content integrity, expected: {}, got: {found}", block.cid),
            None => no_such_hash(block.cid.hash().code()),
        };
        return Err(Error::message(format!("import failed{context}: {message}")));
    }
    check_size(allows_big, block.data.len())
        .and_then(|()| ipld::check(&block.cid, &block.data, &mut |_| Ok(())).map_err(Error::message))
        .map_err(|cause| Error::message(format!("import failed at block \"{}\": {cause}", block.cid)))
}

fn check_roots(n_roots: usize) -> Result<(), String> {
    if n_roots > MAX_ROOTS {
        Err(format!("the import exceeds the limit of {MAX_ROOTS} roots"))
    } else {
        Ok(())
    }
}

/// Parses a CARv1 header and returns its roots.
fn roots_of(header: &[u8]) -> Result<Vec<Cid>, String> {
    let value = ipld::decode_cbor(header, true).map_err(|cause| format!("invalid header: {cause}"))?;
    if value.step("version") != Some(&Value::Int(1)) {
        return Err("invalid car version".into());
    }
    let mut roots = Vec::new();
    if let Some(list) = value.step("roots") {
        list.each_link(&mut |link| {
            roots.push(link.cid);
            check_roots(roots.len())
        })?;
    }
    Ok(roots)
}

/// Streaming parser for the CAR files in a multipart body.
struct Reader {
    files: Files,
    rest: BytesMut,
    /// Remaining bytes of the data payload of a CARv2 file. An index may follow the payload.
    payload_left: Option<u64>,
}

impl Reader {
    async fn next_file(&mut self) -> Result<bool, Failure> {
        let entry = self.files.next_entry().await.map_err(failed)?;
        self.rest.clear();
        self.payload_left = None;
        match entry {
            None => Ok(false),
            Some(entry) if entry.kind == EntryKind::File => Ok(true),
            Some(_) => Err(Failure::new("expected a file handle")),
        }
    }

    /// Reads until `len` bytes are buffered. Returns false if the file ends first.
    async fn fill(&mut self, len: usize) -> Result<bool, Failure> {
        while self.rest.len() < len {
            let Some(piece) = self.files.read().await.map_err(failed)? else { return Ok(false) };
            self.rest.extend_from_slice(&piece);
        }
        Ok(true)
    }

    /// Reads the length prefix of the next CAR section. Returns `None` at the end of the file.
    async fn length(&mut self) -> Result<Option<usize>, Failure> {
        for n in 1..=10 {
            if !self.fill(n).await? {
                return if self.rest.is_empty() { Ok(None) } else { Err(Failure::new("unexpected EOF")) };
            }
            if self.rest[n - 1] < 0x80 {
                let (length, _) = unsigned_varint::decode::u64(&self.rest[..n])
                    .map_err(|cause| Failure::new(cause.to_string()))?;
                if length > MAX_SECTION_BYTES {
                    return Err(Failure::new(
                        "invalid section data, length of read beyond allowable maximum",
                    ));
                }
                self.count(n)?;
                self.rest.advance(n);
                return Ok(Some(length as usize));
            }
        }
        Err(Failure::new("varints larger than uint63 not supported"))
    }

    async fn take(&mut self, len: usize) -> Result<Bytes, Failure> {
        self.count(len)?;
        if !self.fill(len).await? {
            return Err(Failure::new("unexpected EOF"));
        }
        // The bytes are copied, because a slice would keep the whole read buffer alive until its block is written.
        let bytes = Bytes::copy_from_slice(&self.rest[..len]);
        self.rest.advance(len);
        Ok(bytes)
    }

    /// Deducts `len` from the remaining CARv2 payload, and fails if the payload is too short.
    fn count(&mut self, len: usize) -> Result<(), Failure> {
        if let Some(payload_left) = &mut self.payload_left {
            let rest = payload_left.checked_sub(len as u64);
            *payload_left = rest.ok_or_else(|| Failure::new("unexpected EOF"))?;
        }
        Ok(())
    }

    /// Reads the CAR header and returns its roots. For CARv2, it skips ahead to the embedded CARv1 payload.
    async fn header(&mut self) -> Result<Vec<Cid>, Failure> {
        if self.fill(V2_PRAGMA.len()).await? && self.rest.starts_with(&V2_PRAGMA) {
            self.take(V2_PRAGMA.len()).await?;
            let header = self.take(V2_HEADER as usize).await?;
            let number = |at: usize| {
                let bytes = header.get(at..).and_then(|bytes| bytes.first_chunk::<8>());
                bytes.map_or(0, |bytes| u64::from_le_bytes(*bytes))
            };
            let (offset, n_bytes) = (number(16), number(24));
            let read = V2_PRAGMA.len() as u64 + V2_HEADER;
            let mut skipped = offset.saturating_sub(read);
            while skipped > 0 {
                if !self.fill(1).await? {
                    return Err(Failure::new("unexpected EOF"));
                }
                let len = skipped.min(self.rest.len() as u64);
                self.rest.advance(len as usize);
                skipped -= len;
            }
            self.payload_left = Some(n_bytes);
        }
        let length = self.length().await?.ok_or_else(|| Failure::new("EOF"))?;
        let header = self.take(length).await?;
        Ok(compute(length, move || roots_of(&header).map_err(Error::message)).await?)
    }

    /// Reads the next block of the CAR file. Returns `None` after the last block.
    async fn block(&mut self) -> Result<Option<Block>, Failure> {
        loop {
            if self.payload_left == Some(0) {
                return Ok(None);
            }
            let Some(length) = self.length().await? else { return Ok(None) };
            if length == 0 {
                // A section of length zero is padding at the end of the file.
                return Ok(None);
            }
            let section = self.take(length).await?;
            let mut rest = &section[..];
            if let Some(cid) = ipld::take_cid(&mut rest).map_err(Failure::new)? {
                let data = section.slice(section.len() - rest.len()..);
                return Ok(Some(Block { cid, data, is_spare: false }));
            }
        }
    }
}
