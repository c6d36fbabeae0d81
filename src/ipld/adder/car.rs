//! Imports CAR files. Their blocks are already encoded and only need to be verified.
//!
//! The section being read is held in memory and has at most 32 MiB. The sections that are being
//! verified on other threads add at most 16 MiB.

use std::collections::{HashMap, HashSet, VecDeque};

use bytes::Bytes;
use cluster_types::api::{Entry, EntryKind, Upload};
use cluster_types::{AddedOutput, Block, Cid, ImportEvent, Imported};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::completeness::Completeness;
use super::meter::Meter;
use super::omission::{self, Reason};
use super::sink::Sink;
use super::{Error, decode, paths};
use crate::car;
use crate::car::{Sections, check};

/// Size range of the CAR sections that are verified on a blocking thread. Smaller sections are not
/// worth the thread switch, and larger ones would use too much memory while queued.
const OFFLOADED_SIZES: std::ops::Range<usize> = 128 * 1024..4 * 1024 * 1024;

/// Maximum number of roots in a CAR file. The limit exists because each root becomes a pin.
const MAX_ROOTS: usize = 16384;

/// Maximum number of sections that are being verified while the next section is read.
const MAX_CHECKING: usize = 4;

/// Maximum number of blocks among which missing ones are searched.
const MAX_TRACKED_BLOCKS: usize = 100_000;

/// The memory of each such block.
const TRACKED_BLOCK_BYTES: usize = 40;

/// An incomplete file is accepted as in the Go implementation, because another upload or another
/// IPFS node may have the rest.
const INCOMPLETE: &str = "the CAR file lacks some blocks, so the pin is stored only when the \
                          cluster has found them; upload the rest, or check the pin's status";

/// Imports the first part of an upload as a CAR file and returns its roots. Further parts must have
/// no content. With `reports_gaps`, the events of the roots say if blocks are missing.
pub(super) async fn read(
    upload: &mut dyn Upload,
    sink: &mut Sink,
    mut meter: Meter,
    outputs: &mpsc::Sender<ImportEvent>,
    reports_gaps: bool,
) -> Result<Vec<Cid>, Error> {
    meter.charge(0, 0).await?;
    let Some(entry) = upload.next_entry().await? else {
        return Err(Error::NoParts);
    };
    let name = name(&entry)?;

    let mut sections = Sections::of_upload(upload, car::MAX_SECTION_BYTES);
    let mut roots = sections.roots().await?;
    let mut seen = HashSet::new();
    roots.retain(|root| seen.insert(*root));
    check_root_count(roots.len(), sink)?;

    let sizes = roots.iter().map(|root| (*root, 0)).collect();
    let mut blocks = BlockWriter {
        sink,
        meter,
        sizes,
        n_bytes: 0,
        n_blocks: 0,
        completeness: reports_gaps.then(Completeness::default),
    };
    let mut checking = VecDeque::with_capacity(MAX_CHECKING);
    while let Some(section) = sections.next().await? {
        // An identity CID that is too long for `Cid` contains its block, so the links to it need no
        // section.
        if crate::take_cid(&mut &section[..]) == Ok(None) {
            continue;
        }

        blocks.charge(section.len()).await?;
        if checking.len() == MAX_CHECKING {
            blocks.put_oldest(&mut checking).await?;
        }
        debug_assert!(
            checking.len() < MAX_CHECKING,
            "too many sections are being verified"
        );
        checking.push_back(PendingCheck::start(section));
    }

    while !checking.is_empty() {
        blocks.put_oldest(&mut checking).await?;
    }

    let BlockWriter {
        sizes,
        n_bytes,
        n_blocks,
        completeness,
        ..
    } = blocks;
    if n_blocks == 0 {
        return Err(Error::NoBlocks);
    }

    drop(sections);
    while let Some(further) = upload.next_entry().await? {
        omission::check(upload, &further, Reason::FollowsCar).await?;
    }

    let has_gap = completeness
        .is_some_and(|mut blocks| roots.iter().any(|root| blocks.check(*root).is_err()));
    let warning = has_gap.then_some(INCOMPLETE);

    for root in &roots {
        sink.set_root(*root);
        let output = AddedOutput {
            name: name.clone(),
            cid: Some(*root),
            bytes: n_bytes,
            size: sizes.get(root).copied().unwrap_or_default(),
            allocations: sink.allocations(),
        };
        let mut event = ImportEvent::new(output, Imported::Other, true);
        event.warning = warning;

        // A send error is ignored. It means that the client dropped the event stream, which also
        // cancels the import.
        let _ = outputs.send(event).await;
    }

    Ok(roots)
}

/// Refuses a CAR file without roots, or with more than `sink` can take.
fn check_root_count(n_roots: usize, sink: &Sink) -> Result<(), Error> {
    if n_roots == 0 {
        return Err(Error::car("empty car, no roots"));
    }
    if n_roots > MAX_ROOTS {
        return Err(Error::car(format!(
            "a CAR file of {n_roots} roots, more than {MAX_ROOTS}"
        )));
    }
    if sink.needs_contiguous_roots() && n_roots > 1 {
        return Err(Error::NotSupported(format!(
            "sharding a CAR file of {n_roots} roots"
        )));
    }
    Ok(())
}

/// Forwards the verified blocks of a CAR file to the import's block sink, and counts them.
struct BlockWriter<'a> {
    sink: &'a mut Sink,
    meter: Meter,
    /// The UnixFS file size of each root. It is 0 if the root is not a file or its block has not
    /// arrived.
    sizes: HashMap<Cid, u64>,
    n_bytes: u64,
    n_blocks: u64,
    /// `None` if missing blocks are not searched, or no longer.
    completeness: Option<Completeness>,
}

impl BlockWriter<'_> {
    /// Waits until the import may hold what it has. The sections that are being verified, and the
    /// next one, are assumed to be as long as the latest.
    async fn charge(&mut self, n_section_bytes: usize) -> Result<(), Error> {
        let n_tracked = self.completeness.as_ref().map_or(0, Completeness::n_known);
        let n_buffer_bytes = (MAX_CHECKING + 1) * n_section_bytes;
        let n_entry_bytes = n_tracked * TRACKED_BLOCK_BYTES;
        self.meter.charge(n_buffer_bytes, n_entry_bytes).await
    }

    async fn put_oldest(&mut self, checking: &mut VecDeque<PendingCheck>) -> Result<(), Error> {
        let Some(oldest) = checking.pop_front() else {
            return Ok(());
        };
        let block = oldest.finish().await?;

        if let Some(size) = self.sizes.get_mut(&block.cid) {
            *size = decode::file_size(&block);
        }
        self.n_bytes += block.data.len() as u64;
        self.n_blocks += 1;

        if let Some(blocks) = &mut self.completeness {
            let is_readable = blocks.add(&block.cid, &block.data).is_ok();
            if !is_readable || blocks.n_known() > MAX_TRACKED_BLOCKS {
                self.completeness = None;
            }
        }

        self.sink.put(self.meter.track(block)).await
    }
}

/// A CAR section whose verification has started.
enum PendingCheck {
    Done(Result<Block, car::Error>),
    Offloaded(JoinHandle<Result<Block, car::Error>>),
}

impl PendingCheck {
    fn start(section: Bytes) -> Self {
        if OFFLOADED_SIZES.contains(&section.len()) {
            Self::Offloaded(tokio::task::spawn_blocking(move || check(section)))
        } else {
            Self::Done(check(section))
        }
    }

    async fn finish(self) -> Result<Block, Error> {
        match self {
            Self::Done(block) => Ok(block?),
            Self::Offloaded(task) => Ok(task.await.map_err(|_| Error::Interrupted)??),
        }
    }
}

/// Returns the name of the CAR part, which must be a top-level file. A symlink is treated like an
/// empty file.
fn name(entry: &Entry) -> Result<String, Error> {
    let path = paths::clean(&entry.path)?;
    match (&path[..], &entry.kind) {
        ([_, _, ..], _) | (_, EntryKind::Directory) => {
            Err(Error::car("expected CAR file is not of type file"))
        }
        (_, EntryKind::Symlink(_)) => Err(Error::car("EOF")),
        (path, EntryKind::File) => Ok(paths::text(&paths::join(path.iter().map(Vec::as_slice)))),
    }
}
