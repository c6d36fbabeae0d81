//! Copies Kubo's blocks into the node's block store, and verifies each against its hash.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ::blockstore::Repo;
use cluster_compat::go::size;
use cluster_compat::types::{Block, Cid};
use parking_lot::Mutex;

use super::datastore::{Reference, raw_cid};
use super::repository::Repository;
use super::{Error, Leftovers, as_caller, in_file, on_threads};
use crate::cli::exit::print_error;

/// Number of threads. While one waits for the disk, the others read and hash.
const N_THREADS: usize = 6;

/// A thread stores its blocks with one sync when they reach this size or number.
const BATCH_BYTES: u64 = 16 << 20;
const BATCH_BLOCKS: usize = 4096;

/// Size of the largest block that is read. IPFS nodes exchange only 4 MiB.
const MAX_BLOCK_BYTES: u64 = 256 << 20;

/// An upper estimate of what the store needs for a block besides its data.
const OVERHEAD_BYTES: u64 = 256;

/// Time between two lines of progress.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

/// Where Kubo has a block.
struct Source {
    cid: Cid,
    path: PathBuf,
    n_bytes: u64,
    /// The position in a file of the filestore, which belongs to the user. `None` for a block file.
    offset: Option<u64>,
}

/// A block, or the reason why a file is none. The outer error ends the copy.
type Listed = Result<Result<Source, String>, Error>;

/// A copy for which there is enough free space.
pub(super) struct Plan<'a> {
    kubo: &'a Repository,
    repo: &'a Repo,
    deletes: bool,
    total_bytes: u64,
}

impl<'a> Plan<'a> {
    /// Measures the blocks, and fails unless those that the store lacks fit into it.
    pub(super) fn new(kubo: &'a Repository, repo: &'a Repo, deletes: bool) -> Result<Self, Error> {
        let mut total_bytes = 0_u64;
        // What the store needs for the blocks that it lacks, by where Kubo has them.
        let mut block_file_bytes = 0_u64;
        let mut filestore_bytes = 0_u64;

        let kubo_device = as_caller(|| {
            for source in sources(kubo)? {
                let Ok(source) = source? else { continue };
                total_bytes += source.n_bytes;
                if repo.peek_size(&source.cid).is_some() {
                    continue;
                }

                let n_bytes = source.n_bytes + OVERHEAD_BYTES;
                if source.offset.is_none() {
                    block_file_bytes += n_bytes;
                } else {
                    filestore_bytes += n_bytes;
                }
            }
            device_of(&kubo.blocks_dir)
        })?;

        // Deleting block files on the same disk frees space for the next batches.
        let shares_disk = device_of(repo.dir())? == kubo_device;
        let at_once = if deletes && shares_disk {
            block_file_bytes.min(N_THREADS as u64 * BATCH_BYTES)
        } else {
            block_file_bytes
        };

        let needed = at_once + filestore_bytes;
        let free = repo.blocks().space();
        if needed > free {
            let advice = if shares_disk && !deletes {
                "free some, or pass --delete-blocks"
            } else {
                "free some"
            };
            return Err(Error::NoSpace {
                needed,
                dir: repo.dir().to_owned(),
                free,
                advice,
            });
        }

        Ok(Self {
            kubo,
            repo,
            deletes,
            total_bytes,
        })
    }

    /// Copies the blocks. One that cannot be read or verified is recorded in `left`, and its file
    /// is kept.
    pub(super) fn copy(self, left: &mut Leftovers) -> Result<(), Error> {
        let Self {
            kubo,
            repo,
            deletes,
            total_bytes,
        } = self;
        print_error(&format!(
            "Copying {} of blocks.\n",
            size::bytes(total_bytes)
        ));

        let copier = Copier {
            repo,
            deletes,
            left: Mutex::new(left),
        };
        let sources = Mutex::new(as_caller(|| sources(kubo))?);
        let has_failed = AtomicBool::new(false);
        let progress = Mutex::new((0, Instant::now()));

        let work = || {
            while !has_failed.load(Ordering::Relaxed) {
                let batch = as_caller(|| copier.next_batch(&mut *sources.lock()))?;
                if batch.is_empty() {
                    break;
                }
                copier.store(&batch)?;

                let (done, printed_at) = &mut *progress.lock();
                *done += batch.iter().map(|source| source.n_bytes).sum::<u64>();
                if printed_at.elapsed() >= LINE_INTERVAL {
                    *printed_at = Instant::now();
                    print_error(&format!(
                        "Copied {} of {}.\n",
                        size::bytes(*done),
                        size::bytes(total_bytes)
                    ));
                }
            }
            Ok::<_, Error>(())
        };

        on_threads(N_THREADS, || {
            work().inspect_err(|_| has_failed.store(true, Ordering::Relaxed))
        })
    }
}

fn device_of(path: &Path) -> Result<u64, Error> {
    let metadata = path.metadata().map_err(in_file(path))?;
    Ok(metadata.dev())
}

/// What the copying threads share.
struct Copier<'a> {
    repo: &'a Repo,
    deletes: bool,
    left: Mutex<&'a mut Leftovers>,
}

impl Copier<'_> {
    fn next_batch(&self, sources: &mut impl Iterator<Item = Listed>) -> Result<Vec<Source>, Error> {
        let mut batch = Vec::new();
        let mut n_bytes = 0;
        while n_bytes < BATCH_BYTES && batch.len() < BATCH_BLOCKS {
            match sources.next().transpose()? {
                Some(Ok(source)) => {
                    n_bytes += source.n_bytes;
                    batch.push(source);
                }
                Some(Err(loss)) => self.left.lock().lose(loss),
                None => break,
            }
        }
        Ok(batch)
    }

    fn store(&self, batch: &[Source]) -> Result<(), Error> {
        let mut blocks = Vec::new();
        let mut block_files = Vec::<&PathBuf>::new();
        as_caller(|| {
            for source in batch {
                let deletes = self.deletes && source.offset.is_none();
                // Before a file is deleted, `put` compares a stored copy with it.
                if !deletes && self.repo.peek_size(&source.cid).is_some() {
                    continue;
                }

                match source.read() {
                    Ok(block) => {
                        blocks.push(block);
                        if deletes {
                            block_files.push(&source.path);
                        }
                    }
                    Err(cause) => {
                        self.left.lock().lose(format!(
                            "block {} in {}: {cause}",
                            source.cid,
                            source.path.display()
                        ));
                    }
                }
            }
            Ok(())
        })?;

        self.repo.put(&blocks)?;

        as_caller(|| {
            for path in &block_files {
                fs::remove_file(path).map_err(in_file(path))?;
            }
            Ok(())
        })
    }
}

impl Source {
    /// Reads and verifies the block.
    fn read(&self) -> Result<Block, String> {
        let mut data = vec![0; self.n_bytes as usize];
        let read = File::open(&self.path)
            .and_then(|file| file.read_exact_at(&mut data, self.offset.unwrap_or(0)));
        read.map_err(|cause| cause.to_string())?;

        ipld::hash::verify(&self.cid, &data).map_err(|found| match found {
            Some(_) => "its content does not match its hash",
            None => "its hash function is not supported",
        })?;

        // Kubo does not record the codec. The store uses it only to look for inlined blocks and to
        // recognise leaves.
        let codec = match data.first() {
            Some(0x12) => ipld::DAG_PB,
            Some(0x80..=0xbf) => ipld::DAG_CBOR,
            _ => ipld::RAW,
        };
        Ok(Block {
            cid: Cid::new_v1(codec, *self.cid.hash()),
            data: data.into(),
            is_spare: false,
        })
    }
}

/// Lists the block files, and then the blocks of the filestore.
fn sources(kubo: &Repository) -> Result<impl Iterator<Item = Listed> + Send, Error> {
    let shards =
        fs::read_dir(&kubo.blocks_dir).and_then(|dir| dir.map(|shard| Ok(shard?.path())).collect());
    let mut shards: Vec<PathBuf> = shards.map_err(in_file::<io::Error>(&kubo.blocks_dir))?;
    // `.temp` has unfinished writes.
    shards.retain(|shard| {
        shard.is_dir() && !shard.ends_with(".temp") && !shard.ends_with("lost+found")
    });

    let files = shards
        .into_iter()
        .flat_map(|shard| match block_files(&shard) {
            Ok(files) => files.into_iter().map(Ok).collect::<Vec<Listed>>(),
            Err(cause) => vec![Err(in_file(&shard)(cause))],
        });

    let root = kubo.dir.parent().unwrap_or(&kubo.dir);
    let references = kubo
        .data
        .references
        .iter()
        .map(move |reference| Ok(filestore_source(root, reference)));

    Ok(files.chain(references))
}

/// Locates a block of the filestore, whose paths start at `root`.
fn filestore_source(root: &Path, reference: &Reference) -> Result<Source, String> {
    let Reference {
        cid,
        path,
        offset,
        n_bytes,
    } = reference;
    if path.starts_with("http://") || path.starts_with("https://") {
        return Err(format!("block {cid}, which Kubo reads from {path}"));
    }

    bounded(Source {
        cid: *cid,
        path: root.join(path),
        n_bytes: *n_bytes,
        offset: Some(*offset),
    })
}

/// Lists one directory of flatfs, in which a block is a file `KEY.data`.
fn block_files(shard: &Path) -> io::Result<Vec<Result<Source, String>>> {
    let mut files = Vec::new();
    for file in fs::read_dir(shard)? {
        let file = file?;
        let name = file.file_name();
        let path = file.path();
        let Some(key) = name.as_encoded_bytes().strip_suffix(b".data") else {
            continue;
        };

        files.push(match (raw_cid(key), path.metadata()) {
            (Some(cid), Ok(found)) => bounded(Source {
                cid,
                path,
                n_bytes: found.len(),
                offset: None,
            }),
            (None, _) => Err(format!("{}, whose name is not a multihash", path.display())),
            (_, Err(cause)) => Err(in_file(&path)(cause).to_string()),
        });
    }
    Ok(files)
}

fn bounded(source: Source) -> Result<Source, String> {
    match source.n_bytes {
        0..=MAX_BLOCK_BYTES => Ok(source),
        n => Err(format!(
            "block {}, which has {n} bytes, more than {MAX_BLOCK_BYTES}",
            source.cid
        )),
    }
}
