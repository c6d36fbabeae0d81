//! Verified blocks, in the form of CAR sections.

use bytes::Bytes;
use cluster_api as api;
use cluster_client::Items;
use cluster_types::Cid;
use futures::{StreamExt as _, TryStreamExt as _};
use ipld::car::{self, Sections};

/// Maximum size of a section, without its length.
pub(crate) const MAX_SECTION_BYTES: usize = car::MAX_SECTION_BYTES as usize;

/// Size from which a section is hashed on another thread.
const OFFLOADED_BYTES: usize = 64 << 10;

/// Why a section holds no usable block.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("a block has {0} bytes, more than {MAX_SECTION_BYTES}")]
    TooLarge(usize),
    #[error("a block has an invalid length: {0}")]
    InvalidLength(unsigned_varint::decode::Error),
    #[error("a block has the wrong length")]
    WrongLength,
    #[error("a block has an invalid CID: {0}")]
    InvalidCid(cid::Error),
    #[error("block {0} does not match its hash")]
    WrongHash(Cid),
    #[error("block {0} has an unknown hash function")]
    UnknownHash(Cid),
    #[error("block {0} cannot be decoded: {1}")]
    Undecodable(Cid, ipld::Error),
    #[error(transparent)]
    Interrupted(#[from] tokio::task::JoinError),
}

/// A block that matches its CID.
#[derive(Debug, Clone)]
pub(crate) struct Block {
    pub(crate) cid: Cid,
    /// The length, the CID and the data, as in a CAR file.
    pub(crate) section: Bytes,
    /// The binary CIDs that the block links to. An inlined block is replaced by its own links.
    pub(crate) links: Bytes,
}

impl Block {
    /// Checks the hash of a section, and reads its links.
    pub(crate) fn verify(section: Bytes) -> Result<Self, Error> {
        if section_len(&section)? != Some(section.len()) {
            return Err(Error::WrongLength);
        }

        let (_, mut data) =
            unsigned_varint::decode::usize(&section).map_err(Error::InvalidLength)?;
        let cid = Cid::read_bytes(&mut data).map_err(Error::InvalidCid)?;
        ipld::hash::verify(&cid, data).map_err(|found| match found {
            Some(_) => Error::WrongHash(cid),
            None => Error::UnknownHash(cid),
        })?;

        let mut links = Vec::new();
        ipld::each_nested_link(&cid, data, &mut |link| {
            if !link.is_inline() {
                // Writing to a vector cannot fail.
                let _ = link.cid.write_bytes(&mut links);
            }
            Ok(())
        })
        .map_err(|cause| Error::Undecodable(cid, cause))?;

        Ok(Self {
            cid,
            section,
            links: links.into(),
        })
    }

    /// Like [`Self::verify`], but leaves this thread free while a large block is hashed.
    pub(crate) async fn verify_in_background(section: Bytes) -> Result<Self, Error> {
        if section.len() < OFFLOADED_BYTES {
            return Self::verify(section);
        }
        tokio::task::spawn_blocking(move || Self::verify(section)).await?
    }

    /// Returns whether this is the block of a CID of either version.
    pub(crate) fn is(&self, cid: &Cid) -> bool {
        (self.cid.codec(), self.cid.hash()) == (cid.codec(), cid.hash())
    }

    pub(crate) fn new(cid: &Cid, data: &[u8]) -> Result<Self, Error> {
        let mut section = Vec::new();
        car::put_section(&mut section, &cid.to_bytes(), data);
        Self::verify(section.into())
    }
}

/// Returns the header of a CAR file with one root, including its length.
pub(crate) fn car_header(root: Cid) -> Bytes {
    let mut header = Vec::new();
    car::put_section(&mut header, &car::header(&[root]), &[]);
    header.into()
}

/// Returns the size of the section that starts with `bytes`, or `None` if they end within its
/// length prefix.
pub(crate) fn section_len(bytes: &[u8]) -> Result<Option<usize>, Error> {
    match unsigned_varint::decode::usize(bytes) {
        Ok((len, rest)) if len <= MAX_SECTION_BYTES => Ok(Some(bytes.len() - rest.len() + len)),
        Ok((len, _)) => Err(Error::TooLarge(len)),
        Err(unsigned_varint::decode::Error::Insufficient) => Ok(None),
        Err(cause) => Err(Error::InvalidLength(cause)),
    }
}

/// Reads the header of a CAR stream.
pub(crate) async fn open_car(body: Items<Bytes>) -> Result<Sections<'static>, car::Error> {
    let body = body
        .map_err(|cause| api::Error::internal(cause.message))
        .boxed();
    let mut sections = Sections::new(body, car::MAX_SECTION_BYTES);
    sections.roots().await?;
    Ok(sections)
}

/// Returns the next section with its length, in a buffer of its own, so that it keeps no larger
/// network buffer alive.
pub(crate) async fn next_section(sections: &mut Sections<'_>) -> Result<Option<Bytes>, car::Error> {
    let section = sections.next().await?;
    Ok(section.map(|section| {
        let mut own = Vec::with_capacity(car::MAX_LENGTH_BYTES + section.len());
        car::put_section(&mut own, &section, &[]);
        own.into()
    }))
}
