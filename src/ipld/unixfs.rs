//! Encodes and decodes the UnixFS message in the data field of a dag-pb node. See
//! <https://specs.ipfs.tech/unixfs/>.

use base::protobuf::{Fields, Value as Field, put_bytes, put_bytes_head, put_number};
use cluster_types::Cid;

use crate::Error;

/// Multihash code of murmur3-x64-64, the hash function of HAMT directories.
const HAMT_HASH: u64 = 0x22;

/// The type of a UnixFS node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Raw = 0,
    Directory = 1,
    File = 2,
    Metadata = 3,
    Symlink = 4,
    Hamt = 5,
}

impl Kind {
    fn from_number(number: u64) -> Result<Self, Error> {
        match number {
            0 => Ok(Self::Raw),
            1 => Ok(Self::Directory),
            2 => Ok(Self::File),
            3 => Ok(Self::Metadata),
            4 => Ok(Self::Symlink),
            5 => Ok(Self::Hamt),
            other => Err(Error::NodeType(other)),
        }
    }
}

/// A decoded UnixFS message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnixFs {
    pub kind: Kind,
    pub data: Vec<u8>,
    pub(crate) file_size: Option<u64>,
    pub block_sizes: Vec<u64>,
    pub fanout: u64,
    pub mode: Option<u32>,
    pub mtime: Option<(i64, u32)>,
}

impl UnixFs {
    /// Decodes a UnixFS message.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        Self::decode_apart(bytes).map(|(message, data)| Self {
            data: data.to_vec(),
            ..message
        })
    }

    /// Like [`UnixFs::decode`], but returns the data field as a slice, and leaves it empty in the
    /// message.
    pub(crate) fn decode_apart(bytes: &[u8]) -> Result<(Self, &[u8]), Error> {
        let mut kind = None;
        let mut content = &[][..];
        let mut message = Self {
            kind: Kind::File,
            data: Vec::new(),
            file_size: None,
            block_sizes: Vec::new(),
            fanout: 0,
            mode: None,
            mtime: None,
        };

        let mut fields = Fields::new(bytes);
        while let Some(field) = fields.next()? {
            match field {
                (1, Field::Varint(number)) => kind = Some(Kind::from_number(number)?),
                (2, Field::Bytes(data)) => content = data,
                (3, Field::Varint(size)) => message.file_size = Some(size),
                (4, Field::Varint(size)) => message.block_sizes.push(size),
                (4, Field::Bytes(packed)) => {
                    let mut packed = Fields::new(packed);
                    while !packed.rest().is_empty() {
                        message.block_sizes.push(packed.varint()?);
                    }
                }
                (6, Field::Varint(fanout)) => message.fanout = fanout,
                (7, Field::Varint(mode)) => message.mode = u32::try_from(mode).ok(),
                (8, Field::Bytes(time)) => message.mtime = Some(decode_time(time)?),
                _ => {}
            }
        }

        message.kind = kind.ok_or(Error::Invalid(
            "proto: required field ipfs.boxo.ipld.unixfs.pb.Data.Type not set",
        ))?;
        Ok((message, content))
    }

    /// Returns the encoded message `bytes` with its mode and modification time replaced. Other
    /// fields are unchanged.
    pub fn with_meta(
        bytes: &[u8],
        mode: Option<u32>,
        mtime: Option<(i64, u32)>,
    ) -> Result<Vec<u8>, Error> {
        let mut out = Vec::with_capacity(bytes.len() + 24);
        let mut fields = Fields::new(bytes);
        loop {
            let full = fields.rest();
            let Some((number, _)) = fields.next()? else {
                break;
            };
            if number != 7 && number != 8 {
                out.extend_from_slice(&full[..full.len() - fields.rest().len()]);
            }
        }

        if let Some(mode) = mode {
            put_number(&mut out, 7, u64::from(mode));
        }

        if let Some((seconds, nanos)) = mtime {
            let mut time = Vec::new();
            put_number(&mut time, 1, seconds as u64);
            if nanos > 0 {
                time.push(0x15);
                time.extend(nanos.to_le_bytes());
            }
            put_bytes(&mut out, 8, &time);
        }
        Ok(out)
    }

    /// Encodes the message of a file whose content is stored in the node itself. Go: boxo
    /// `FilePBData`.
    pub fn file(data: &[u8]) -> Vec<u8> {
        let (before, after) = around_content(Kind::File, data.len());
        [&before, data, &after].concat()
    }

    /// Returns the number of content bytes under this node, which is 0 for directories.
    pub fn size(&self) -> u64 {
        match self.kind {
            Kind::File | Kind::Raw => self.file_size.unwrap_or(self.data.len() as u64),
            Kind::Symlink => self.data.len() as u64,
            Kind::Directory | Kind::Hamt | Kind::Metadata => 0,
        }
    }
}

/// Decodes a modification time into seconds and nanoseconds.
fn decode_time(bytes: &[u8]) -> Result<(i64, u32), Error> {
    let mut seconds = 0;
    let mut nanos = 0;

    let mut fields = Fields::new(bytes);
    while let Some(field) = fields.next()? {
        match field {
            (1, Field::Varint(number)) => seconds = number as i64,
            (2, Field::Fixed(four)) => {
                nanos = four
                    .first_chunk::<4>()
                    .map_or(0, |four| u32::from_le_bytes(*four));
            }
            _ => {}
        }
    }
    Ok((seconds, nanos))
}

/// Returns whether a block is raw, or is a dag-pb node that consists almost entirely of file
/// content. The time to decode such a block does not depend on its size.
pub(crate) fn is_plain_leaf(cid: &Cid, block: &[u8]) -> bool {
    const MAX_OTHER_BYTES: usize = 64;

    if cid.codec() != crate::DAG_PB {
        return cid.codec() == crate::RAW;
    }

    let Ok(Some((1, Field::Bytes(message)))) = Fields::new(block).next() else {
        return false;
    };

    // The type is followed by the content.
    let mut fields = Fields::new(message);
    let Ok(Some((1, _))) = fields.next() else {
        return false;
    };
    let Ok(Some((2, Field::Bytes(content)))) = fields.next() else {
        return false;
    };
    block.len() - content.len() <= MAX_OTHER_BYTES
}

/// Encodes a message with only the type field. That is the complete message of a basic directory.
pub(super) fn with_type(kind: Kind) -> Vec<u8> {
    let mut message = Vec::with_capacity(16);
    put_number(&mut message, 1, kind as u64);
    message
}

/// Returns the bytes that precede and follow `len` bytes of content in a leaf's UnixFS message.
pub(super) fn around_content(kind: Kind, len: usize) -> (Vec<u8>, Vec<u8>) {
    let mut before = with_type(kind);
    let mut after = Vec::new();
    if len > 0 {
        put_bytes_head(&mut before, 2, len);
    }
    put_number(&mut after, 3, len as u64);
    (before, after)
}

/// Encodes the message of an inner file node whose children have the given content sizes.
pub(super) fn file_of_parts(sizes: impl Iterator<Item = u64> + Clone) -> Vec<u8> {
    let mut message = with_type(Kind::File);
    put_number(&mut message, 3, sizes.clone().sum());
    for size in sizes {
        put_number(&mut message, 4, size);
    }
    message
}

/// Encodes the message of a symbolic link.
pub(super) fn symlink(target: &[u8]) -> Vec<u8> {
    let mut message = with_type(Kind::Symlink);
    put_bytes(&mut message, 2, target);
    message
}

/// Encodes the message of a HAMT node. `bitfield` is big-endian without leading zeros.
pub(super) fn hamt(fanout: u64, bitfield: &[u8]) -> Vec<u8> {
    let mut message = with_type(Kind::Hamt);
    put_bytes(&mut message, 2, bitfield);
    put_number(&mut message, 5, HAMT_HASH);
    put_number(&mut message, 6, fanout);
    message
}
