//! The `dag/export` and `dag/import` endpoints, which transfer DAGs as CAR files.

use std::collections::HashSet;
use std::sync::Arc;

use blockstore::{Pin, PinKind};
use bytes::Bytes;
use cluster_api::rpc::call::{Call, Files, failed};
use cluster_api::rpc::reply::Reply;
use cluster_api::{EntryKind, Upload as _};
use cluster_types::kubo::Link;
use cluster_types::rpc::Failure;
use cluster_types::{Block, Cid};
use futures::StreamExt as _;
use ipld::car::Sections;
use ipld::hash::verify;
use ipld::names::no_such_hash;
use ipld::read::car::{self, ExportScope, ExportSpec};
use ipld::read::walk::MAX_VISITED;
use serde::Serialize;

use super::block::check_size;
use super::options::Announcement;
use super::options::first_arg;
use super::reads::{Returns, guarded};
use super::refs::async_rows;
use crate::content::pins::{self, Progress};
use crate::content::source::{Source, compute};
use crate::error::Error;
use crate::{Core, blocking};

/// Maximum size of a CAR header or section. Go: `go-car/v2`, `DefaultMaxAllowedSectionSize`.
const MAX_SECTION_BYTES: u64 = 8 << 20;
/// Total size of imported blocks at which a batch is written to the repository.
const BATCH_BYTES: usize = 8 << 20;
/// Estimated memory overhead of each block in an import batch.
const BLOCK_OVERHEAD_BYTES: usize = 256;
/// Maximum number of roots across all CAR files of one import.
const MAX_ROOTS: usize = 100_000;
/// Sections up to this size are copied, because a slice would keep the whole read buffer alive
/// until its block is written.
const MAX_COPIED_BYTES: usize = 64 << 10;

/// Handles the `dag/export` endpoint.
pub(super) async fn export(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let is_local = call.flag("local-only");
    if is_local && call.optional_flag("offline") == Some(false) {
        return Err(Failure::new(
            "--local-only implies --offline and cannot be combined with --offline=false; please \
             drop one of them",
        ));
    }

    let source = core.reading_source(call.is_offline() || is_local);
    let source = guarded(&core, &call, Returns::Blocks, source);
    let path = ipld::read::path::parse_arg(&first_arg(&mut call).await?)?;
    let root = source.open(&path).await?.cid;
    // A missing root is reported before the response begins.
    source.block(root).await?;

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
    Ok(Reply::Bytes(
        "application/vnd.ipld.car",
        None,
        pieces.boxed(),
    ))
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
    let pins_roots = call.optional_flag("pin-roots");
    let is_local = call.flag("local-only");
    if is_local && pins_roots == Some(true) {
        return Err(Failure::new(
            "--local-only implies --pin-roots=false and cannot be combined with \
             --pin-roots=true; please drop one of them",
        ));
    }

    let pins_roots = pins_roots.unwrap_or(true) && !is_local;
    let shows_stats = call.flag("stats");
    let allows_big = call.flag("allow-big-block");
    let announcement = Announcement::of(&call)?;

    // A cluster peer takes Kubo's GC lock with an import whose body it sends later.
    let lease = if pins_roots && call.expects_continue() {
        core.repo.leases().lock_gc()
    } else {
        core.repo.leases().acquire(None)
    };
    let source = core.source(true);
    let mut files = call.files()?;

    let rows = async_rows(move |rows| async move {
        let _lease = lease;
        let (roots, stats) = import_files(&mut files, &source, allows_big).await?;

        if pins_roots {
            for cid in roots {
                let root = pin_root(&source, cid).await;
                if root.pin_error.is_empty() {
                    announcement.announce(&core, cid).await?;
                }

                let row = Imported {
                    root: Some(root),
                    stats: None,
                };
                if rows.send(Ok(row)).await.is_err() {
                    return Ok(());
                }
            }
        }

        if shows_stats {
            let row = Imported {
                root: None,
                stats: Some(stats),
            };
            let _ = rows.send(Ok(row)).await;
        }
        Ok(())
    });
    Ok(Reply::many(rows))
}

/// Imports the CAR files of a request, and returns their distinct roots in order.
async fn import_files(
    files: &mut Files,
    source: &Source,
    allows_big: bool,
) -> Result<(Vec<Cid>, Stats), Failure> {
    let mut roots = Vec::new();
    let mut distinct = HashSet::new();
    let mut stats = Stats::default();

    while let Some(entry) = files.next_entry().await.map_err(failed)? {
        if entry.kind != EntryKind::File {
            return Err(Failure::new("expected a file handle"));
        }

        let sections = Sections::of_upload(&mut *files, MAX_SECTION_BYTES);
        let found = import_car(sections, source, allows_big, &mut stats).await?;
        roots.extend(found.into_iter().filter(|root| distinct.insert(*root)));
        if roots.len() > MAX_ROOTS {
            return Err(Failure::new(format!(
                "the import exceeds the limit of {MAX_ROOTS} roots"
            )));
        }
    }

    Ok((roots, stats))
}

/// Pins an imported root recursively, and returns the outcome as the client sees it.
async fn pin_root(source: &Source, cid: Cid) -> Root {
    let pin = Pin {
        kind: PinKind::Recursive,
        name: String::new(),
    };
    let pin_error = match pins::fetch_and_pin(source, cid, pin, &Progress::default()).await {
        Ok(()) => String::new(),
        Err(cause) => cause.to_string(),
    };

    Root {
        cid: Link {
            cid: cid.to_string(),
        },
        pin_error,
    }
}

/// Imports one CAR file and returns its roots.
async fn import_car(
    mut sections: Sections<'_>,
    source: &Source,
    allows_big: bool,
    stats: &mut Stats,
) -> Result<Vec<Cid>, Failure> {
    let roots = sections
        .roots()
        .await
        .map_err(|cause| Failure::new(cause.to_string()))?;

    let mut previous: Option<Cid> = None;
    let mut batch: Vec<Block> = Vec::new();
    let mut n_bytes = 0;
    loop {
        let next = next_block(&mut sections)
            .await
            .map_err(|cause| import_failure(previous, &cause))?;

        let is_end = next.is_none();
        if let Some(block) = next {
            let checked = compute(block.data.len(), move || {
                check(&block, previous, allows_big).map(|()| block)
            });
            let block = checked.await?;
            stats.n_blocks += 1;
            stats.n_bytes += block.data.len() as u64;
            n_bytes += block.data.len() + BLOCK_OVERHEAD_BYTES;
            previous = Some(block.cid);
            batch.push(block);
        }

        if is_end || n_bytes >= BATCH_BYTES {
            let repo = source.repo().clone();
            let blocks = std::mem::take(&mut batch);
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
            Some(found) => format!(
                "mismatch in content integrity, expected: {}, got: {found}",
                block.cid
            ),
            None => no_such_hash(block.cid.hash().code()),
        };
        return Err(Error::message(format!("import failed{context}: {message}")));
    }

    let failed =
        |cause: Error| Error::message(format!("import failed at block \"{}\": {cause}", block.cid));
    check_size(allows_big, block.data.len()).map_err(failed)?;
    ipld::check(&block.cid, &block.data, &mut |_| Ok(()))
        .map_err(|cause| failed(Error::message(cause)))
}

/// Returns Kubo's failure for a CAR file that cannot be read after the block `previous`.
fn import_failure(previous: Option<Cid>, cause: &ipld::car::Error) -> Failure {
    let cause: &dyn std::fmt::Display = match cause {
        ipld::car::Error::TooLong { .. } => {
            &"invalid section data, length of read beyond allowable maximum"
        }
        cause => cause,
    };
    match previous {
        Some(cid) => Failure::new(format!("import failed after block \"{cid}\": {cause}")),
        None => Failure::new(format!("import failed: {cause}")),
    }
}

/// Reads the next block of a CAR file. Returns `None` after the last block.
async fn next_block(sections: &mut Sections<'_>) -> Result<Option<Block>, ipld::car::Error> {
    while let Some(mut section) = sections.next().await? {
        if section.len() <= MAX_COPIED_BYTES {
            section = Bytes::copy_from_slice(&section);
        }
        if let Some(block) = ipld::car::split(&section)? {
            return Ok(Some(block));
        }
    }
    Ok(None)
}
