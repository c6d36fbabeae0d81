//! Support for long CIDs: identity CIDs with 65 to 128 bytes of inline data, which Kubo allows. Go:
//! boxo `verifcid`.
//!
//! The `Cid` type holds at most 64 digest bytes. A long CID is therefore replaced by a substitute:
//! the SHA2-256 CID of its inline data. That data is stored as an ordinary block along with the
//! block that links to it ([`stored_apart`]).

use bytes::Bytes;
use cid::CidGeneric;
use cluster_types::{Block, Cid};
use multihash_codetable::{Code, MultihashDigest as _};

use super::names::IDENTITY;
use super::pb::PbLink;
use super::sink::LinkVisitor;
use super::{Error, RAW, each_link};

/// Maximum size of the inline data in an identity CID.
const MAX_BYTES: usize = 128;

type Long = CidGeneric<MAX_BYTES>;

/// The binary form of an identity CID whose inline data does not fit in a `Cid`.
pub type LongCid = Box<[u8]>;

/// Returns the block that is inlined in an identity CID, or `None` for any other CID.
pub fn inline_block(cid: &Cid) -> Option<Bytes> {
    (cid.hash().code() == IDENTITY).then(|| Bytes::copy_from_slice(cid.hash().digest()))
}

impl PbLink {
    /// Returns whether the link contains its block, which therefore needs no storage.
    pub fn is_inline(&self) -> bool {
        self.long_cid.is_some() || self.cid.hash().code() == IDENTITY
    }
}

/// Like [`each_link`], but also visits the links of inlined blocks, which may lead to stored
/// blocks. The recursion ends soon, because an inlined block has at most 128 bytes.
pub fn each_nested_link(cid: &Cid, block: &[u8], visit: LinkVisitor<'_>) -> Result<(), Error> {
    each_link(cid, block, &mut |link| {
        let target = link.cid;
        let inner = match link.long_cid.as_deref() {
            Some(long) => block_of_long(long).map(|inner| inner.data),
            None => inline_block(&target),
        };

        visit(link)?;
        match inner {
            Some(inner) => each_nested_link(&target, &inner, &mut *visit),
            None => Ok(()),
        }
    })
}

/// Decodes the CID of a link. For an identity CID that is too long for `Cid`, returns the SHA2-256
/// CID of its inline data together with the original bytes.
pub(crate) fn read(bytes: &[u8]) -> Result<(Cid, Option<LongCid>), Error> {
    let cause = match Cid::try_from(bytes) {
        Ok(cid) => return Ok((cid, None)),
        Err(cause) => cause,
    };

    match Long::try_from(bytes) {
        Ok(long) if long.hash().code() == IDENTITY => {
            Ok((substitute_cid(&long), Some(long.to_bytes().into())))
        }
        _ => Err(Error::invalid_cid(cause)),
    }
}

/// Parses the text of an identity CID that is too long for `Cid`. Returns its inline block and its
/// binary form.
pub fn parse(text: &str) -> Option<(Block, LongCid)> {
    cluster_types::check_id_length(text).ok()?;
    let (_, bytes) = multibase::decode(text).ok()?;
    let long = Long::try_from(&bytes[..])
        .ok()
        .filter(|long| long.hash().code() == IDENTITY)?;
    Some((inlined(&long), long.to_bytes().into()))
}

/// Reads the CID that precedes a block. Returns `None` for an identity CID that is too long for
/// `Cid`; such a block need not be stored.
pub fn take(bytes: &mut &[u8]) -> Result<Option<Cid>, Error> {
    let mut rest = *bytes;
    match Cid::read_bytes(&mut rest) {
        Ok(cid) => {
            *bytes = rest;
            Ok(Some(cid))
        }
        Err(cause) => match Long::read_bytes(*bytes) {
            Ok(long) if long.hash().code() == IDENTITY => Ok(None),
            _ => Err(Error::invalid_cid(cause)),
        },
    }
}

/// Returns the block that is inlined in the bytes of a long CID.
pub(crate) fn block_of_long(long: &[u8]) -> Option<Block> {
    Long::try_from(long).ok().map(|long| inlined(&long))
}

fn substitute_cid(long: &Long) -> Cid {
    Cid::new_v1(long.codec(), Code::Sha2_256.digest(long.hash().digest()))
}

fn inlined(long: &Long) -> Block {
    Block {
        cid: substitute_cid(long),
        data: Bytes::copy_from_slice(long.hash().digest()),
        is_spare: false,
    }
}

/// Returns the blocks that are inlined in those links of `block` whose identity CIDs are too long
/// for `Cid`. They must be stored along with `block`.
pub fn stored_apart(block: &Block) -> Vec<Block> {
    if block.cid.codec() == RAW || !may_have_long_cid(&block.data) {
        return Vec::new();
    }

    let mut found = Vec::new();
    let decoded = each_link(&block.cid, &block.data, &mut |link| {
        if let Some(Ok(long)) = link.long_cid.as_deref().map(Long::try_from) {
            let inner = inlined(&long);
            found.extend(stored_apart(&inner));
            found.push(inner);
        }
        Ok(())
    });

    if decoded.is_ok() { found } else { Vec::new() }
}

/// Whether a block may contain an identity CID that is too long for `Cid`. This quick scan avoids
/// decoding most blocks.
fn may_have_long_cid(data: &[u8]) -> bool {
    memchr::memchr_iter(1, data).any(|at| {
        let rest = &data[at..];
        // The CID version is followed by the codec, the identity hash code 0 and the digest length.
        rest.get(1..4).is_some_and(|next| next.contains(&0))
            && Long::read_bytes(rest)
                .is_ok_and(|long| long.hash().code() == IDENTITY && long.hash().digest().len() > 64)
    })
}

#[cfg(test)]
mod tests {
    use super::super::{DAG_PB, pb};
    use super::*;

    /// Returns an identity CID with `len` bytes of inline data.
    fn identity_cid(len: u8) -> Vec<u8> {
        let mut length = unsigned_varint::encode::u8_buffer();
        [
            &[1, 0x55, 0],
            unsigned_varint::encode::u8(len, &mut length),
            &vec![7; usize::from(len)],
        ]
        .concat()
    }

    #[test]
    fn directory_links_may_inline_up_to_128_bytes() {
        for len in [0, 64, 65, 127, 128] {
            let cid = identity_cid(len);
            let link = [&[0x0a, cid.len() as u8][..], &cid, &[0x12, 1, b'a']].concat();
            // Lengths above 127 take two bytes as varints.
            let mut hash_len = unsigned_varint::encode::u64_buffer();
            let mut link_len = unsigned_varint::encode::u64_buffer();
            let hash_len = unsigned_varint::encode::u64(cid.len() as u64, &mut hash_len);
            let link = [&[0x0a], hash_len, &link[2..]].concat();
            let node = [
                &[0x12],
                unsigned_varint::encode::u64(link.len() as u64, &mut link_len),
                &link,
            ]
            .concat();
            let block = Block {
                cid: Cid::new_v1(DAG_PB, Code::Sha2_256.digest(&node)),
                data: node.clone().into(),
                is_spare: false,
            };
            let found = pb::Node::decode(&node).unwrap().links;
            let apart = stored_apart(&block);
            assert_eq!(apart.len(), usize::from(len > 64), "{len}");
            if let Some(inlined) = apart.first() {
                assert_eq!(
                    (inlined.cid, inlined.data.len()),
                    (found[0].cid, usize::from(len))
                );
            }
            assert_eq!(
                pb::Node::decode(&node).unwrap().encode(),
                node,
                "the node must round-trip"
            );
        }
        assert!(read(&identity_cid(129)).is_err());
    }

    /// Bytes that follow an identity CID must not become part of it. The CID's length must stay
    /// bounded, because base58 conversion takes quadratic time.
    #[test]
    fn long_cid_never_includes_trailing_bytes() {
        let padded = [identity_cid(100), vec![7; 10_000]].concat();
        assert_eq!(
            read(&padded).unwrap().1.unwrap().len(),
            identity_cid(100).len()
        );
        assert!(parse(&multibase::encode(multibase::Base::Base32Lower, padded)).is_none());
    }

    #[test]
    fn file_content_resembling_a_long_cid_is_ignored() {
        let node = [b"\x0a\x80\x02".as_slice(), &identity_cid(100), &[9; 152]].concat();
        assert!(may_have_long_cid(&node));
        let cid = Cid::new_v1(DAG_PB, Code::Sha2_256.digest(&node));
        assert!(pb::Node::decode(&node).is_ok());
        assert_eq!(
            stored_apart(&Block {
                cid,
                data: node.into(),
                is_spare: false
            }),
            []
        );
    }
}
