//! Presents a partly overwritten MFS file to the importer as an upload, for `files/write`.

use async_trait::async_trait;
use bytes::Bytes;
use cluster_compat::api::{self, Entry, EntryKind as PartKind, Upload};
use cluster_compat::rpc::call::Files;
use cluster_compat::types::Cid;
use futures::stream::BoxStream;
use futures::{StreamExt as _, stream};

use super::super::source::Source;
use super::super::{Error, unixfs};

/// A chunk of zeros for filling the gap between the end of a file and the write offset.
const ZEROS: Bytes = Bytes::from_static(&[0; 64 << 10]);

/// Content of a partly overwritten file: the old bytes before the offset, the new bytes, and the old bytes after them.
pub(super) struct Content {
    source: Source,
    /// CID and size of the file before the write.
    old: Option<(Cid, u64)>,
    before: BoxStream<'static, Result<Bytes, Error>>,
    files: Files,
    /// Number of bytes of the request body that may still be written.
    left: u64,
    /// File offset of the next byte of the request body.
    at: u64,
    after: Option<BoxStream<'static, Result<Bytes, Error>>>,
}

impl Content {
    pub(super) fn new(
        source: Source,
        old: Option<(Cid, u64)>,
        files: Files,
        offset: u64,
        count: u64,
    ) -> Self {
        let size = old.map_or(0, |(_, size)| size);
        let prefix = match old {
            Some((cid, _)) => unixfs::bytes(source.clone(), cid, 0..offset.min(size)).boxed(),
            None => stream::empty().fuse().boxed(),
        };
        // If the offset is beyond the end of the file, the gap is filled with zeros.
        let gap = stream::unfold(offset.saturating_sub(size), |left| async move {
            let piece =
                ZEROS.slice(..usize::try_from(left).map_or(ZEROS.len(), |left| left.min(ZEROS.len())));
            (left > 0).then(|| (Ok(piece.clone()), left - piece.len() as u64))
        });
        Self {
            source,
            old,
            before: prefix.chain(gap).fuse().boxed(),
            files,
            left: count,
            at: offset,
            after: None,
        }
    }

    async fn next(&mut self) -> api::Result<Option<Bytes>> {
        let failed = |cause: Error| api::Error::internal(cause.to_string());
        if let Some(piece) = self.before.next().await {
            return piece.map(Some).map_err(failed);
        }
        while self.after.is_none() {
            match self.files.read().await? {
                // Once `count` bytes have been written, the rest of the request body is discarded.
                Some(_) if self.left == 0 => {}
                Some(mut piece) => {
                    piece.truncate(usize::try_from(self.left).unwrap_or(usize::MAX));
                    self.left -= piece.len() as u64;
                    self.at = self.at.saturating_add(piece.len() as u64);
                    return Ok(Some(piece));
                }
                None => {
                    let rest = self.old.filter(|(_, size)| self.at < *size);
                    self.after = Some(match rest {
                        Some((cid, size)) => {
                            unixfs::bytes(self.source.clone(), cid, self.at..size).fuse().boxed()
                        }
                        None => stream::empty().fuse().boxed(),
                    });
                }
            }
        }
        match &mut self.after {
            Some(after) => after.next().await.transpose().map_err(failed),
            None => Ok(None),
        }
    }
}

/// An upload that consists of a single partly overwritten file.
pub(super) struct Patched {
    pub(super) is_started: bool,
    pub(super) content: Content,
}

#[async_trait]
impl Upload for Patched {
    async fn next_entry(&mut self) -> api::Result<Option<Entry>> {
        let is_first = !std::mem::replace(&mut self.is_started, true);
        Ok(is_first.then(|| Entry { path: b"file".to_vec(), kind: PartKind::File, abspath: None }))
    }

    async fn read(&mut self) -> api::Result<Option<Bytes>> {
        self.content.next().await
    }
}
