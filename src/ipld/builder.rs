//! Builds the blocks of files, links and directories, as Kubo writes them.

use base::protobuf::{put_bytes, put_bytes_head};
use bytes::Bytes;
use cluster_compat::types::{Block, Cid};

use super::cids::CidBuilder;
use super::pb::RawLink;
use super::unixfs::{self, Kind};

/// Room in front of a chunk for the headers of a dag-pb leaf: two tags of one byte with lengths of up to
/// four bytes (chunks are below 2 MiB), and the two bytes of the type.
pub(crate) const LEAF_HEAD: usize = 12;
/// Room behind a chunk: tag and value of the file size.
pub(crate) const LEAF_TAIL: usize = 6;

/// A link of a dag-pb node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    /// Any bytes.
    pub name: Vec<u8>,
    /// What it leads to.
    pub cid: Cid,
    /// Cumulative size of what it leads to.
    pub tsize: u64,
}

/// A finished node with what its parent needs to know.
#[derive(Debug, Clone)]
pub struct Node {
    /// Name and bytes.
    pub block: Block,
    /// Length of the block plus the cumulative sizes of its children.
    pub tsize: u64,
    /// Bytes of file content beneath it.
    pub(crate) file_size: u64,
}

/// How leaves of a file are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeafKind {
    /// The chunk itself.
    Raw,
    /// A UnixFS file in a dag-pb node (balanced).
    File,
    /// UnixFS raw data in a dag-pb node (trickle).
    Data,
}

/// The leaf of one chunk. `owner` has [`LEAF_HEAD`] free bytes and then the chunk; the chunk is not copied.
pub fn leaf(kind: LeafKind, cids: CidBuilder, mut owner: impl AsMut<Vec<u8>> + Into<Bytes>) -> Node {
    let buffer = owner.as_mut();
    let len = buffer.len() - LEAF_HEAD;
    let (data, cid) = match kind {
        LeafKind::Raw => {
            let data = owner.into().slice(LEAF_HEAD..);
            let cid = cids.raw(&data);
            (data, cid)
        }
        LeafKind::File | LeafKind::Data => {
            let kind = if kind == LeafKind::File { Kind::File } else { Kind::Raw };
            let (before, behind) = unixfs::around_content(kind, len);
            let mut head = Vec::with_capacity(LEAF_HEAD);
            put_bytes_head(&mut head, 1, before.len() + len + behind.len());
            head.extend(before);
            let start = LEAF_HEAD - head.len();
            buffer[start..LEAF_HEAD].copy_from_slice(&head);
            buffer.extend(behind);
            let data = owner.into().slice(start..);
            let cid = cids.dag_pb(&data);
            (data, cid)
        }
    };
    Node { tsize: data.len() as u64, file_size: len as u64, block: Block { cid, data, is_spare: false } }
}

/// An inner node of a file, over children of `(cid, cumulative size, file size)`.
pub(crate) fn file_node(cids: CidBuilder, children: &[(Cid, u64, u64)]) -> Node {
    let sizes = children.iter().map(|child| child.2);
    let links = children.iter().map(|&(cid, tsize, _)| (&[][..], cid, tsize));
    Node { file_size: sizes.clone().sum(), ..dag_pb(cids, links, &unixfs::file_of_parts(sizes)) }
}

/// A symbolic link.
pub fn symlink(cids: CidBuilder, target: &[u8]) -> Node {
    with_links(cids, &[], &unixfs::symlink(target))
}

/// A directory in one node. Links are sorted by name.
pub fn directory(cids: CidBuilder, links: &[Link]) -> Node {
    with_links(cids, links, &unixfs::begin(Kind::Directory))
}

/// The node of named links and a UnixFS message.
pub(super) fn with_links(cids: CidBuilder, links: &[Link], message: &[u8]) -> Node {
    dag_pb(cids, links.iter().map(|link| (&link.name[..], link.cid, link.tsize)), message)
}

/// A dag-pb node: links in the order given, then the data.
fn dag_pb<'a>(
    cids: CidBuilder,
    links: impl Iterator<Item = (&'a [u8], Cid, u64)> + Clone,
    message: &[u8],
) -> Node {
    // Hash, name and size of a link with their tags take less than 24 bytes besides the CID and the name.
    let estimate: usize = links.clone().map(|(name, cid, _)| name.len() + cid.encoded_len() + 24).sum();
    let mut out = Vec::with_capacity(estimate + message.len() + 8);
    let mut tsize = 0u64;
    for (name, cid, link_size) in links {
        RawLink { hash: &cid.to_bytes(), name: Some(name), tsize: Some(link_size) }.put(&mut out);
        tsize = tsize.saturating_add(link_size);
    }
    put_bytes(&mut out, 1, message);
    let data = Bytes::from(out);
    let cid = cids.dag_pb(&data);
    Node {
        tsize: tsize.saturating_add(data.len() as u64),
        file_size: 0,
        block: Block { cid, data, is_spare: false },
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
    fn an_empty_file_is_six_bytes() {
        let node = leaf(LeafKind::File, v0(), buffer(b""));
        assert_eq!(&node.block.data[..], &[0x0a, 4, 8, 2, 0x18, 0]);
        assert_eq!(node.block.cid.to_string(), "QmbFMke1KXqnYyBBWxB74N4c5SBnJMVAiMNRcGu6x1AwQH");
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
    fn an_empty_directory_has_its_well_known_cid() {
        assert_eq!(
            directory(v0(), &[]).block.cid.to_string(),
            "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn"
        );
    }
}
