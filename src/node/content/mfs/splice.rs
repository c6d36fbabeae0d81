//! Builds the new version of a file from its old version and an [`Upload`].
//!
//! The result is the DAG that an import of the whole new content would give. Full subtrees of the
//! old file and of the upload are linked without being read, so only the paths to the two ends of
//! the upload and to the end of the file are rewritten. A file with another layout or format has no
//! such subtrees, and its first write reads all of it.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;
use cluster_types::Cid;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use ipld::builder::{LEAF_HEAD, Node};
use ipld::read::unixfs;
use ipld::unixfs::Kind;
use ipld::{DAG_PB, pb};

use super::super::source::{Source, compute};
use super::Item;
use super::trickle::{Encoder, FileFormat, Position, Subtree};
use super::upload::{BlockWriter, Upload};
use crate::error::Error;

/// The file that a write changes, as it is in the MFS tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) format: FileFormat,
    /// CID and size of the content that is kept, or `None` if the file is new or is truncated.
    pub(super) old: Option<(Cid, u64)>,
    /// Whether the file is a single raw block.
    pub(super) is_raw: bool,
}

/// A write whose old file has been examined.
pub(super) struct Splice<'a> {
    source: &'a Source,
    target: &'a Target,
    upload: &'a Upload,
    encoder: Encoder,
    old_size: u64,
    new_size: u64,
    /// The children of the old root, or none if they cannot be reused.
    old_children: Vec<Subtree>,
    /// Full subtrees of zeros by depth. They fill the gap before an offset that is beyond the end
    /// of the file.
    zeros: HashMap<u32, Subtree>,
    reader: Option<Reader>,
}

/// An open file. It is kept between leaves, so that a sequential read loads each block once.
struct Reader {
    cid: Cid,
    offset: u64,
    unread: Bytes,
    pieces: BoxStream<'static, Result<Bytes, Error>>,
}

fn intersect(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    one.start.max(other.start)..one.end.min(other.end)
}

/// Converts file offsets to indexes into bytes that start at the offset `start`.
fn relative(range: &Range<u64>, start: u64) -> Range<usize> {
    (range.start - start) as usize..(range.end - start) as usize
}

impl<'a> Splice<'a> {
    pub(super) async fn new(
        source: &'a Source,
        target: &'a Target,
        upload: &'a Upload,
    ) -> Result<Self, Error> {
        let old_size = target.old.map_or(0, |(_, size)| size);
        let mut splice = Self {
            source,
            target,
            upload,
            encoder: Encoder::new(&target.format)?,
            old_size,
            new_size: old_size.max(upload.range.end),
            old_children: Vec::new(),
            zeros: HashMap::new(),
            reader: None,
        };

        if let Some((cid, _)) = target.old {
            splice.old_children = splice.read_children(Position::ROOT, cid).await?;
        }

        // The links of a small balanced file look the same, but its leaves have another UnixFS
        // type.
        if let Some(first) = splice.old_children.first()
            && first.cid.codec() == DAG_PB
        {
            let kind = source
                .decode(first.cid, |block| Ok(unixfs::decode(&block)?.kind))
                .await?;
            if kind != Kind::Raw {
                splice.old_children.clear();
            }
        }

        Ok(splice)
    }

    /// Returns the number of bytes that must be imported again because the old file has another
    /// layout or format.
    pub(super) fn n_bytes_to_convert(&self) -> u64 {
        if self.old_children.is_empty() {
            self.old_size
        } else {
            0
        }
    }

    /// Stores the new version of the file and returns its root.
    pub(super) async fn build(mut self, writer: &mut BlockWriter<'_>) -> Result<Item, Error> {
        let old_children = std::mem::take(&mut self.old_children);
        let children = self
            .build_children(Position::ROOT, old_children, writer)
            .await?;

        // A file with one raw leaf is that leaf, and stays a raw block if it becomes empty. Go:
        // boxo `mod.DagModifier`.
        let root = match children[..] {
            [only] if self.encoder.raw_leaves => only,
            [] if self.target.is_raw => {
                let raw = Encoder::new(&FileFormat {
                    raw_leaves: true,
                    ..self.target.format.clone()
                })?;
                writer.put(raw.leaf(Encoder::leaf_buffer(0)), 0).await?
            }
            _ => {
                writer
                    .put(self.encoder.inner_node(&children), self.new_size)
                    .await?
            }
        };

        writer.flush().await?;
        Ok(Item {
            cid: root.cid,
            tsize: root.tsize,
        })
    }

    /// Reads the links of the old node at a position. Returns none if they differ from those of the
    /// trickle layout.
    async fn read_children(&mut self, position: Position, cid: Cid) -> Result<Vec<Subtree>, Error> {
        if cid.codec() != DAG_PB {
            return Ok(Vec::new());
        }

        // The positions are limited by the range that is written.
        self.source.record_progress();
        let encoder = self.encoder;
        let old_size = self.old_size;
        let children = self.source.decode(cid, move |block| {
            let message = unixfs::decode(&block)?;
            let mut expected = position.children(old_size);
            let mut is_trickle = message.kind == Kind::File && message.data.is_empty();
            let mut children = Vec::new();

            pb::each_link(&block, |link| {
                match (expected.next(), message.block_sizes.get(children.len())) {
                    (Some(child), Some(&size))
                        if size == child.range().end.min(old_size) - child.start
                            && encoder.matches(&link.cid, child) =>
                    {
                        children.push(Subtree {
                            cid: link.cid,
                            tsize: link.tsize,
                            size,
                        });
                    }
                    _ => is_trickle = false,
                }
                Ok(())
            })?;

            Ok(if is_trickle && expected.next().is_none() {
                children
            } else {
                Vec::new()
            })
        });
        Ok(children.await?)
    }

    /// Builds the children of an inner node. The depth of the recursion is limited by that of
    /// [`Position::ROOT`].
    fn build_children<'b>(
        &'b mut self,
        position: Position,
        old_children: Vec<Subtree>,
        writer: &'b mut BlockWriter<'_>,
    ) -> BoxFuture<'b, Result<Vec<Subtree>, Error>> {
        async move {
            let mut children = Vec::new();
            for (at, child) in position.children(self.new_size).enumerate() {
                let old = old_children.get(at).copied();
                children.push(self.build_subtree(child, old, writer).await?);
            }
            Ok(children)
        }
        .boxed()
    }

    /// Returns the new subtree at a position. `old` is the subtree that the old file has there.
    async fn build_subtree(
        &mut self,
        position: Position,
        old: Option<Subtree>,
        writer: &mut BlockWriter<'_>,
    ) -> Result<Subtree, Error> {
        let range = intersect(&position.range(), &(0..self.new_size));
        let size = range.end - range.start;
        let is_full = range == position.range();
        let is_written = !intersect(&range, &self.upload.range).is_empty();
        let is_gap = is_full && !is_written && range.start >= self.old_size;

        let reusable = if is_gap {
            self.zeros.get(&position.depth).copied()
        } else if is_written {
            self.uploaded_subtree(position)
        } else {
            // The size of a partly filled subtree does not show whether its leaves are regular.
            old.filter(|old| is_full && old.size == size)
        };
        if let Some(subtree) = reusable {
            return Ok(subtree);
        }

        let node = if position.depth == 0 {
            self.build_leaf(range, old).await?
        } else {
            let old_children = match old {
                Some(old) => self.read_children(position, old.cid).await?,
                None => Vec::new(),
            };
            let children = self.build_children(position, old_children, writer).await?;
            self.encoder.inner_node(&children)
        };

        let subtree = match old {
            Some(old) if !is_written && old.cid == node.block.cid => Subtree {
                tsize: node.tsize,
                ..old
            },
            _ => writer.put(node, size).await?,
        };

        if is_gap {
            self.zeros.insert(position.depth, subtree);
        }
        Ok(subtree)
    }

    /// Returns the full subtree that the upload has at a position, if the file can link to it.
    fn uploaded_subtree(&self, position: Position) -> Option<Subtree> {
        // The formats differ if another request has replaced the file during the upload.
        if self.upload.format != self.target.format {
            return None;
        }

        let subtrees = &self.upload.subtrees;
        let (_, subtree) = subtrees.iter().find(|(other, _)| *other == position)?;
        Some(*subtree)
    }

    /// Encodes the leaf for a range: zeros, overwritten by the old file, overwritten by the upload.
    async fn build_leaf(&mut self, range: Range<u64>, old: Option<Subtree>) -> Result<Node, Error> {
        let upload = self.upload;
        let len = (range.end - range.start) as usize;
        let mut buffer = Encoder::leaf_buffer(len);
        buffer.resize(LEAF_HEAD + len, 0);
        let content = &mut buffer[LEAF_HEAD..];

        let kept = intersect(&range, &(0..self.old_size));
        if let Some((root, size)) = self.target.old
            && !kept.is_empty()
            && intersect(&kept, &upload.range) != kept
        {
            let out = &mut content[relative(&kept, range.start)];
            match old {
                Some(leaf) => self.read(leaf.cid, 0..leaf.size, out).await?,
                None => self.read(root, kept.start..size, out).await?,
            }
        }

        for (position, subtree) in &upload.subtrees {
            if position.range().contains(&range.start) {
                let rest = range.start - position.start..subtree.size;
                self.read(subtree.cid, rest, content).await?;
            }
        }
        for (start, fragment) in &upload.fragments {
            if range.contains(start) {
                let at = (start - range.start) as usize;
                content[at..][..fragment.len()].copy_from_slice(fragment);
            }
        }

        let encoder = self.encoder;
        compute(len, move || Ok(encoder.leaf(buffer))).await
    }

    /// Fills `out` from the start of a range of a file. The rest of the range may be read ahead for
    /// the next call.
    async fn read(&mut self, cid: Cid, range: Range<u64>, mut out: &mut [u8]) -> Result<(), Error> {
        let open = self
            .reader
            .take()
            .filter(|reader| reader.cid == cid && reader.offset == range.start);
        let reader = self.reader.insert(open.unwrap_or_else(|| {
            Reader {
                cid,
                offset: range.start,
                unread: Bytes::new(),
                pieces: unixfs::bytes(self.source.reader(), cid, range)
                    .err_into()
                    .boxed(),
            }
        }));

        while !out.is_empty() {
            if reader.unread.is_empty() {
                reader.unread = reader.pieces.try_next().await?.ok_or_else(|| {
                    Error::message(format!(
                        "{cid} is shorter than it declares; replace the file with --truncate"
                    ))
                })?;
            }

            let piece = reader.unread.split_to(reader.unread.len().min(out.len()));
            let (filled, rest) = out.split_at_mut(piece.len());
            filled.copy_from_slice(&piece);
            out = rest;
            reader.offset += piece.len() as u64;
        }
        Ok(())
    }
}
