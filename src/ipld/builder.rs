//! Encodes the UnixFS blocks of files, symlinks and directories exactly as Kubo does.

use base::protobuf::{Fields, Value as Field, put_bytes, put_bytes_head};
use bytes::Bytes;
use cluster_types::{Block, Cid};

use super::cids::CidBuilder;
use super::pb::RawLink;
use super::unixfs::{self, Kind, UnixFs};

/// Bytes reserved before a chunk for the headers of a dag-pb leaf: two one-byte tags, each with a
/// length of up to four bytes, and two bytes for the UnixFS type.
pub const LEAF_HEAD: usize = 12;
/// Bytes reserved after a chunk for the tag and value of the UnixFS file size.
pub const LEAF_TAIL: usize = 6;

/// A named link to be written into a dag-pb node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// The link's name, which need not be UTF-8.
    pub name: Vec<u8>,
    /// The CID of the link's target.
    pub cid: Cid,
    /// Cumulative size of the target's DAG in bytes.
    pub tsize: u64,
}

/// An encoded node, with the sizes that its parent needs.
#[derive(Debug, Clone)]
pub struct Node {
    /// The node's CID and encoded bytes.
    pub block: Block,
    /// Length of the block plus the cumulative sizes of its children.
    pub tsize: u64,
    /// Number of bytes of file content under this node.
    pub(crate) file_size: u64,
}

/// The encoding of a file's leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeafKind {
    /// A raw block that contains only the chunk.
    Raw,
    /// A dag-pb node of UnixFS type `File`, as used by the balanced layout.
    File,
    /// A dag-pb node of UnixFS type `Raw`, as used by the trickle layout.
    Data,
}

/// Encodes a chunk as a leaf without copying it. `owner` must hold `LEAF_HEAD` reserved bytes
/// followed by the chunk.
pub fn leaf(
    kind: LeafKind,
    cids: CidBuilder,
    mut owner: impl AsMut<Vec<u8>> + Into<Bytes>,
) -> Node {
    let buffer = owner.as_mut();
    let len = buffer.len() - LEAF_HEAD;

    let (data, cid) = match kind {
        LeafKind::Raw => {
            let data = owner.into().slice(LEAF_HEAD..);
            let cid = cids.raw(&data);
            (data, cid)
        }
        LeafKind::File | LeafKind::Data => {
            let kind = if kind == LeafKind::File {
                Kind::File
            } else {
                Kind::Raw
            };

            let (before, after) = unixfs::around_content(kind, len);
            let mut head = Vec::with_capacity(LEAF_HEAD);
            put_bytes_head(&mut head, 1, before.len() + len + after.len());
            head.extend(before);
            let start = LEAF_HEAD - head.len();
            buffer[start..LEAF_HEAD].copy_from_slice(&head);
            buffer.extend(after);

            let data = owner.into().slice(start..);
            let cid = cids.dag_pb(&data);
            (data, cid)
        }
    };

    Node {
        tsize: data.len() as u64,
        file_size: len as u64,
        block: Block {
            cid,
            data,
            is_spare: false,
        },
    }
}

/// Encodes an inner node of a file. Each child is given as `(cid, cumulative size, file size)`.
pub fn file_node(cids: CidBuilder, children: &[(Cid, u64, u64)]) -> Node {
    let sizes = children.iter().map(|child| child.2);
    let links = children
        .iter()
        .map(|&(cid, tsize, _)| (&[][..], cid, tsize));
    Node {
        file_size: sizes.clone().sum(),
        ..dag_pb(cids, links, &unixfs::file_of_parts(sizes))
    }
}

/// Encodes a symbolic link.
pub fn symlink(cids: CidBuilder, target: &[u8]) -> Node {
    with_links(cids, &[], &unixfs::symlink(target))
}

/// Encodes a single-node directory. `links` must be sorted by name.
pub fn directory(cids: CidBuilder, links: &[Link]) -> Node {
    with_links(cids, links, &unixfs::with_type(Kind::Directory))
}

/// Adds a mode and a modification time to a node that this module has encoded. A raw block is
/// returned unchanged.
pub(crate) fn with_metadata(
    cids: CidBuilder,
    node: Node,
    mode: Option<u32>,
    mtime: Option<(i64, u32)>,
) -> Node {
    if (mode.is_none() && mtime.is_none()) || node.block.cid.codec() != super::DAG_PB {
        return node;
    }

    let old = &node.block.data[..];
    let mut fields = Fields::new(old);
    let mut n_link_bytes = 0;
    // The links come first, and the UnixFS message is the last field.
    let message = loop {
        match fields.next() {
            Ok(Some((1, Field::Bytes(message)))) => {
                break UnixFs::with_meta(message, mode, mtime).ok();
            }
            Ok(Some(_)) => n_link_bytes = old.len() - fields.rest().len(),
            Ok(None) | Err(_) => break None,
        }
    };
    #[expect(clippy::expect_used, reason = "this module encoded the node")]
    let message = message.expect("a node from this module has a valid UnixFS message");

    let mut data = old[..n_link_bytes].to_vec();
    put_bytes(&mut data, 1, &message);
    let tsize = (node.tsize - old.len() as u64).saturating_add(data.len() as u64);

    let block = Block {
        cid: cids.dag_pb(&data),
        data: data.into(),
        is_spare: false,
    };
    Node {
        block,
        tsize,
        file_size: node.file_size,
    }
}

/// Encodes a dag-pb node with named links and a UnixFS message.
pub(super) fn with_links(cids: CidBuilder, links: &[Link], message: &[u8]) -> Node {
    dag_pb(
        cids,
        links
            .iter()
            .map(|link| (&link.name[..], link.cid, link.tsize)),
        message,
    )
}

/// Encodes a dag-pb node: the links in the given order, followed by the data.
fn dag_pb<'a>(
    cids: CidBuilder,
    links: impl Iterator<Item = (&'a [u8], Cid, u64)> + Clone,
    message: &[u8],
) -> Node {
    // A link takes less than 24 bytes in addition to its CID and name.
    let estimate: usize = links
        .clone()
        .map(|(name, cid, _)| name.len() + cid.encoded_len() + 24)
        .sum();
    let mut out = Vec::with_capacity(estimate + message.len() + 8);

    let mut tsize = 0u64;
    for (name, cid, link_size) in links {
        RawLink {
            hash: &cid.to_bytes(),
            name: Some(name),
            tsize: Some(link_size),
        }
        .put(&mut out);
        tsize = tsize.saturating_add(link_size);
    }
    put_bytes(&mut out, 1, message);

    let data = Bytes::from(out);
    let cid = cids.dag_pb(&data);
    Node {
        tsize: tsize.saturating_add(data.len() as u64),
        file_size: 0,
        block: Block {
            cid,
            data,
            is_spare: false,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn buffer(chunk: &[u8]) -> Vec<u8> {
        [&[0; LEAF_HEAD], chunk].concat()
    }

    fn v0() -> CidBuilder {
        CidBuilder::new(0, "sha2-256").unwrap()
    }

    #[test]
    fn empty_file_is_six_bytes() {
        let node = leaf(LeafKind::File, v0(), buffer(b""));
        assert_eq!(&node.block.data[..], &[0x0a, 4, 8, 2, 0x18, 0]);
        assert_eq!(
            node.block.cid.to_string(),
            "QmbFMke1KXqnYyBBWxB74N4c5SBnJMVAiMNRcGu6x1AwQH"
        );
    }

    #[test]
    fn leaves_of_any_length_keep_their_chunk_in_place() {
        for len in [1usize, 127, 128, 16383, 16384, 262_144, 2_096_896] {
            let chunk = vec![7; len];
            let node = leaf(LeafKind::Data, v0(), buffer(&chunk));
            let at = node.block.data.len() - len - 1 - base::protobuf::varint_len(len as u64);
            assert_eq!(&node.block.data[at..at + len], &chunk[..]);
            assert_eq!(node.file_size, len as u64);
        }
    }

    #[test]
    fn empty_directory_has_its_well_known_cid() {
        assert_eq!(
            directory(v0(), &[]).block.cid.to_string(),
            "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn"
        );
    }
}
