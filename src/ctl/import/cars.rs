//! Reads CAR files as a source. Their roots are the pins, and each pin takes its blocks from
//! whichever file has them.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use cluster_types::Cid;
use futures::{StreamExt as _, stream};
use ipld::car;

use super::listing::{Entry, Listing};
use super::progress::Progress;
use super::scan;
use crate::upload::car_files::{self, SectionStream};

/// Maximum number of blocks in one import. Each takes about 200 bytes of memory.
const MAX_BLOCKS: usize = 20_000_000;

/// Maximum depth of directories, which ends a cycle of symbolic links.
const MAX_DEPTH: usize = 16;

/// The place of each block in the files, by its multihash.
#[derive(Default)]
pub(super) struct Index {
    paths: Vec<PathBuf>,
    places: HashMap<Vec<u8>, Place>,
}

#[derive(Clone, Copy)]
struct Place {
    file: usize,
    offset: u64,
    n_bytes: usize,
}

/// Returns whether a path is a directory or a CAR file. Performs blocking I/O.
pub(super) fn is_source(path: &Path) -> bool {
    path.is_dir()
        || path.is_file() && (path.extension().is_some_and(|end| end == "car") || has_header(path))
}

/// Returns whether a regular file begins like a CAR file. Performs blocking I/O.
fn has_header(path: &Path) -> bool {
    let mut start = Vec::new();
    let read = File::open(path).and_then(|file| file.take(16).read_to_end(&mut start));

    // The header is a CBOR map, and its first key follows the length.
    let follows_map = |key: &[u8]| {
        start
            .windows(key.len() + 1)
            .any(|at| at[0] >> 4 == 0xa && at[1..] == *key)
    };
    read.is_ok() && (follows_map(b"eroots") || follows_map(b"gversion"))
}

/// Lists the files at or below `path`. Hidden ones, such as `.DS_Store`, count only if they are CAR
/// files. Performs blocking I/O.
fn list(
    path: &Path,
    depth: usize,
    is_hidden: bool,
    files: &mut Vec<PathBuf>,
) -> Result<(), String> {
    if !path.is_dir() || depth == MAX_DEPTH {
        if !is_hidden || path.is_file() && has_header(path) {
            files.push(path.to_owned());
        }
        return Ok(());
    }

    let names = path
        .read_dir()
        .and_then(|names| names.map(|name| Ok(name?.file_name())).collect());
    let mut names: Vec<OsString> =
        names.map_err(|cause: io::Error| format!("{}: {cause}", path.display()))?;
    names.sort();

    for name in names {
        let is_hidden = is_hidden || name.as_encoded_bytes().starts_with(b".");
        list(&path.join(name), depth + 1, is_hidden, files)?;
    }
    Ok(())
}

/// Verifies and indexes the files, and returns their roots. What cannot be imported is rejected in
/// `listing`.
pub(super) async fn read(
    sources: &[OsString],
    listing: &mut Listing,
    progress: &mut Progress<'_, '_>,
) -> Result<(Index, Vec<Entry>), String> {
    let mut index = Index::default();
    for source in sources {
        list(source.as_ref(), 0, false, &mut index.paths)?;
    }
    if index.paths.is_empty() {
        return Err("the directory has no files".to_owned());
    }

    progress.note(&format!("Verifying {} CAR files", index.paths.len()));
    let mut roots = Vec::new();
    let mut linked = HashSet::new();
    for (file, path) in index.paths.clone().iter().enumerate() {
        if let Err(cause) = index.add(file, path, &mut roots, &mut linked).await {
            listing.reject(&path.display().to_string(), cause);
        }
    }

    linked.extend(roots.iter().map(|root| root.cid.hash().to_bytes()));
    let mut n_unlinked = vec![0_usize; index.paths.len()];
    for (multihash, place) in &index.places {
        if !linked.contains(multihash) {
            n_unlinked[place.file] += 1;
        }
    }
    for (path, n) in index.paths.iter().zip(n_unlinked).filter(|(_, n)| *n > 0) {
        let reason = format!(
            "{n} of its blocks belong to no root; give all CAR files of the upload together"
        );
        listing.reject(&path.display().to_string(), reason);
    }

    Ok((index, roots))
}

impl Index {
    /// Adds the intact blocks of a file, and collects its roots and the multihashes that its blocks
    /// link to.
    async fn add(
        &mut self,
        file: usize,
        path: &Path,
        roots: &mut Vec<Entry>,
        linked: &mut HashSet<Vec<u8>>,
    ) -> Result<(), String> {
        let (own, mut sections) = car_files::open(path).await?;

        let stem = path
            .file_stem()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let name = if own.len() == 1 && scan::cids(&stem).next().is_none() {
            stem
        } else {
            String::new()
        };
        roots.extend(own.into_iter().map(|cid| Entry {
            cid,
            name: name.clone(),
            ..Entry::default()
        }));

        let mut first_fault = Ok(());
        while let Some(section) = sections.next().await.map_err(|cause| cause.to_string())? {
            if self.places.len().max(linked.len()) >= MAX_BLOCKS {
                return Err(format!(
                    "one import takes at most {MAX_BLOCKS} blocks; import fewer files at a time"
                ));
            }
            if matches!(car::split(&section), Ok(None)) {
                continue;
            }

            let indexed = self.add_block(file, section, sections.position(), linked);
            first_fault = first_fault.and(indexed);
        }
        first_fault
    }

    /// Verifies and indexes the block of a section that ends at the offset `end` of a file.
    fn add_block(
        &mut self,
        file: usize,
        section: Bytes,
        end: u64,
        linked: &mut HashSet<Vec<u8>>,
    ) -> Result<(), String> {
        let block = car::check(section).map_err(|cause| cause.to_string())?;

        let n_bytes = block.data.len();
        let place = Place {
            file,
            offset: end - n_bytes as u64,
            n_bytes,
        };
        self.places.insert(block.cid.hash().to_bytes(), place);

        ipld::each_nested_link(&block.cid, &block.data, &mut |link| {
            linked.insert(link.cid.hash().to_bytes());
            Ok(())
        })
        .map_err(|cause| cause.to_string())
    }

    /// Streams the DAG of `root`. The stream ends with an error at the first block that no file
    /// has.
    pub(super) fn dag(self: Arc<Self>, root: Cid) -> SectionStream {
        let sections = stream::try_unfold(
            (self, vec![root], HashSet::new()),
            |(index, mut stack, mut seen)| async move {
                let Some(cid) = stack.pop() else {
                    return Ok::<_, String>(None);
                };

                let reader = Arc::clone(&index);
                let block = tokio::task::spawn_blocking(move || reader.block(&cid)).await;
                let block = block.map_err(|cause| cause.to_string())??;

                let n_before = stack.len();
                ipld::each_nested_link(&cid, &block, &mut |link| {
                    if !link.is_inline() && seen.insert(link.cid) {
                        stack.push(link.cid);
                    }
                    Ok(())
                })
                .map_err(|cause| cause.to_string())?;
                stack[n_before..].reverse();

                let section = Bytes::from([&cid.to_bytes()[..], &block[..]].concat());
                Ok(Some((section, (index, stack, seen))))
            },
        );
        sections.boxed()
    }

    /// Reads a block. The peer verifies it again. Performs blocking I/O.
    fn block(&self, cid: &Cid) -> Result<Bytes, String> {
        if let Some(block) = ipld::inline_block(cid) {
            return Ok(block);
        }

        let place = self.places.get(&cid.hash().to_bytes());
        let place = place.ok_or_else(|| {
            format!("no CAR file has its block {cid}; give all files of the upload")
        })?;

        let path = &self.paths[place.file];
        let mut block = vec![0; place.n_bytes];
        let read = File::open(path).and_then(|file| file.read_exact_at(&mut block, place.offset));
        read.map(|()| block.into())
            .map_err(|cause| format!("{}: {cause}", path.display()))
    }
}
