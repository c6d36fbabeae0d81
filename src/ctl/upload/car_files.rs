//! Reads local CAR files, and uploads blocks from any source as one CAR file.

use std::collections::{HashMap, hash_map};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use cluster_api::{self as api, Entry, EntryKind, Upload};
use cluster_types::Cid;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use indicatif::ProgressBar;
use ipld::car::{self, Sections};
use tokio::io::AsyncReadExt as _;

/// Size of the buffer for reading a file.
const READ_BYTES: usize = 1 << 20;

/// The sections of a CAR file, each with a CID and its block.
pub(crate) type SectionStream = BoxStream<'static, Result<Bytes, String>>;

/// An upload of one CAR file.
pub(crate) struct CarUpload {
    name: Option<Vec<u8>>,
    pieces: BoxStream<'static, Result<Bytes, String>>,
}

impl CarUpload {
    pub(crate) fn new(name: &[u8], roots: &[Cid], sections: SectionStream) -> Self {
        let sections = stream::iter([Ok(Bytes::from(car::header(roots)))]).chain(sections);
        let pieces = sections.map_ok(|section| {
            let mut piece = BytesMut::with_capacity(section.len() + car::MAX_LENGTH_BYTES);
            car::put_section(&mut piece, &[], &section);
            piece.freeze()
        });
        Self {
            name: Some(name.to_vec()),
            pieces: pieces.fuse().boxed(),
        }
    }
}

#[async_trait]
impl Upload for CarUpload {
    async fn next_entry(&mut self) -> api::Result<Option<Entry>> {
        Ok(self.name.take().map(|path| Entry {
            path,
            kind: EntryKind::File,
            abspath: None,
        }))
    }

    async fn read(&mut self) -> api::Result<Option<Bytes>> {
        self.pieces.try_next().await.map_err(api::Error::internal)
    }
}

/// Opens a CAR file, and returns its roots and the reader of its sections.
pub(crate) async fn open(path: &Path) -> Result<(Vec<Cid>, Sections<'static>), String> {
    // A pipe cannot be read a second time.
    let metadata = tokio::fs::metadata(path)
        .await
        .map_err(|cause| cause.to_string())?;
    if !metadata.is_file() {
        return Err("it is not a regular file".to_owned());
    }

    let file = tokio::fs::File::open(path)
        .await
        .map_err(|cause| cause.to_string())?;
    let pieces = stream::try_unfold(file, |mut file| async move {
        let mut piece = BytesMut::with_capacity(READ_BYTES);
        let n = file
            .read_buf(&mut piece)
            .await
            .map_err(|cause| api::Error::internal(cause.to_string()))?;
        Ok::<_, api::Error>((n > 0).then(|| (piece.freeze(), file)))
    });

    let mut sections = Sections::new(pieces.boxed(), car::MAX_SECTION_BYTES);
    let mut roots = sections
        .roots()
        .await
        .map_err(|cause| format!("it is not a CAR file: {cause}"))?;
    // Some programs name the empty identity CID in a file that has no root.
    roots.retain(|root| root.hash().size() > 0);
    Ok((roots, sections))
}

/// Joins CAR files into one upload that has the roots and the blocks of all. It is named after the
/// first with a root.
///
/// Also returns the name of the file that lists each root.
pub(crate) async fn join(
    paths: &[OsString],
    bar: Option<ProgressBar>,
) -> Result<(Box<dyn Upload>, HashMap<Cid, String>), String> {
    let paths: Vec<PathBuf> = paths.iter().map(PathBuf::from).collect();

    let mut roots = Vec::new();
    let mut file_names = HashMap::new();
    let mut name = None;
    for path in &paths {
        let (own, _) = open(path)
            .await
            .map_err(|cause| format!("{}: {cause}", path.display()))?;
        if name.is_none() && !own.is_empty() {
            name = path.file_name();
        }

        for root in own {
            if let hash_map::Entry::Vacant(slot) = file_names.entry(root) {
                let file_name = path.file_name().unwrap_or_default();
                slot.insert(file_name.to_string_lossy().into_owned());
                roots.push(root);
            }
        }
    }
    let name = name
        .ok_or("none of the CAR files names a root; give all files of the upload")?
        .to_owned();

    let sections = stream::iter(paths)
        .flat_map(sections_of)
        .inspect_ok(move |section| {
            if let Some(bar) = &bar {
                bar.inc(section.len() as u64);
            }
        });
    let upload: Box<dyn Upload> = Box::new(CarUpload::new(
        name.as_encoded_bytes(),
        &roots,
        sections.boxed(),
    ));
    Ok((upload, file_names))
}

fn sections_of(path: PathBuf) -> SectionStream {
    let place = path.display().to_string();
    let opened = stream::once(async move { open(&path).await }).map_ok(|(_, sections)| {
        stream::try_unfold(sections, |mut sections| async move {
            let section = sections.next().await.map_err(|cause| cause.to_string())?;
            Ok::<_, String>(section.map(|section| (section, sections)))
        })
    });
    opened
        .try_flatten()
        .map_err(move |cause| format!("{place}: {cause}"))
        .boxed()
}
