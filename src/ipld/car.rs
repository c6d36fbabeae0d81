//! Reads and writes CARv1 files, and reads the CARv1 payload of CARv2 files. See
//! <https://ipld.io/specs/transport/car/>.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use cluster_types::api::{self, Upload};
use cluster_types::{Block, Cid};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};

use super::Error::Invalid as InvalidHeader;
use super::hash::verify;
use super::names::{IDENTITY, MIN_DIGEST_BYTES};
use super::read::compute;
use super::{Value, cbor, check_codec, encode_cbor};

/// Maximum size of a CAR header or section. Go: `go-car/util`.
pub const MAX_SECTION_BYTES: u64 = 32 * 1024 * 1024;

/// The CARv2 pragma without its length prefix. It appears where a CARv1 file has its header.
const PRAGMA: &[u8] = b"\xa1gversion\x02";

/// Combined size of the CARv2 pragma and header in bytes.
const V2_HEADER_END: u64 = 51;

/// Maximum memory that is allocated for a section before its bytes arrive, because the declared
/// length is untrusted.
const MAX_RESERVED_BYTES: usize = 4 * 1024 * 1024;

/// Maximum size of a section's varint length prefix in bytes.
pub const MAX_LENGTH_BYTES: usize = 10;

/// An error while reading a CAR file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Reading the input failed.
    #[error("{0}")]
    Input(api::Error),
    /// The file is not a valid CAR. The message is the same as go-car's if go-car detects the same
    /// error.
    #[error("{0}")]
    Invalid(String),
    /// A section is longer than the reader's limit.
    #[error("a section has {n_bytes} bytes, more than {max_bytes}")]
    TooLong { n_bytes: u64, max_bytes: u64 },
    /// The file is valid but uses the named feature, which is not implemented.
    #[error("{0} is not supported")]
    NotSupported(String),
}

fn invalid(cause: impl std::fmt::Display) -> Error {
    Error::Invalid(cause.to_string())
}

/// Encodes a CARv1 header with the given roots, without its length prefix.
pub fn header(roots: &[Cid]) -> Vec<u8> {
    encode_cbor(&Value::Map(vec![
        (
            "roots".into(),
            Value::List(roots.iter().map(|root| Value::link(*root, None)).collect()),
        ),
        ("version".into(), Value::Int(1)),
    ]))
}

/// Appends a CAR section: a length prefix, `head` (the block's CID) and `body`.
pub fn put_section(out: &mut impl BufMut, head: &[u8], body: &[u8]) {
    put_section_head(out, head, body.len());
    out.put_slice(body);
}

/// Appends the start of a CAR section, which a body of `n_body_bytes` must follow.
pub fn put_section_head(out: &mut impl BufMut, head: &[u8], n_body_bytes: usize) {
    let mut buffer = unsigned_varint::encode::u64_buffer();
    let n_bytes = (head.len() + n_body_bytes) as u64;
    out.put_slice(unsigned_varint::encode::u64(n_bytes, &mut buffer));
    out.put_slice(head);
}

/// Splits a CAR section into an unverified block. Returns `None` for an identity CID that is too
/// long for `Cid`, because the links to such a block contain it.
pub fn split(section: &Bytes) -> Result<Option<Block>, Error> {
    let mut rest = &section[..];
    let cid = super::take_cid(&mut rest).map_err(invalid)?;
    Ok(cid.map(|cid| Block {
        cid,
        data: section.slice_ref(rest),
        is_spare: false,
    }))
}

/// Parses a CAR section into a block, and verifies that the block matches its CID and can be
/// decoded.
pub fn check(section: Bytes) -> Result<Block, Error> {
    let mut rest = &section[..];
    let cid =
        Cid::read_bytes(&mut rest).map_err(|error| invalid(format!("invalid cid: {error}")))?;
    let data = section.slice(section.len() - rest.len()..);

    let n_bytes = cid.hash().size();
    if cid.hash().code() != IDENTITY && n_bytes < MIN_DIGEST_BYTES {
        let text =
            format!("the digest of {cid} has {n_bytes} bytes, fewer than {MIN_DIGEST_BYTES}");
        return Err(invalid(format!("invalid cid: {text}")));
    }

    verify(&cid, &data).map_err(|found| match found {
        Some(found) => invalid(format!(
            "mismatch in content integrity, name: {cid}, data: {found}"
        )),
        None => Error::NotSupported(format!("the hash function of block {cid}")),
    })?;

    check_codec(cid.codec())
        .map_err(|cause| invalid(format!("could not choose a decoder: {cause}")))?;
    super::check(&cid, &data, &mut |_| Ok(())).map_err(invalid)?;

    Ok(Block {
        cid,
        data,
        is_spare: false,
    })
}

/// Reads a CAR file as a sequence of length-prefixed sections. A section may share its memory with
/// a piece of the input.
pub struct Sections<'a> {
    input: BoxStream<'a, api::Result<Bytes>>,
    max_bytes: u64,
    rest: Bytes,
    /// Number of CARv2 payload bytes that are still to be read from the input. It is `None` for
    /// CARv1.
    left: Option<u64>,
    position: u64,
}

impl<'a> Sections<'a> {
    /// Creates a reader that refuses sections of more than `max_bytes`. [`Sections::roots`] must be
    /// called first.
    pub fn new(input: BoxStream<'a, api::Result<Bytes>>, max_bytes: u64) -> Self {
        Self {
            input,
            max_bytes,
            rest: Bytes::new(),
            left: None,
            position: 0,
        }
    }

    /// Like [`Sections::new`], for the current entry of an upload.
    pub fn of_upload(upload: &'a mut dyn Upload, max_bytes: u64) -> Self {
        let pieces = stream::try_unfold(upload, |upload| async move {
            Ok(upload.read().await?.map(|piece| (piece, upload)))
        });
        Self::new(pieces.boxed(), max_bytes)
    }

    /// Returns the offset in the file at which the last section ended.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// Reads the CAR header and returns its roots.
    pub async fn roots(&mut self) -> Result<Vec<Cid>, Error> {
        let mut header = self.header().await?;
        if header == PRAGMA {
            self.enter_v2().await?;
            header = self.header().await?;
        }

        // A header may have 32 MiB, which takes too long for an async thread.
        let header = compute(header.len(), move || Ok(read_header(&header))).await;
        let header = header.map_err(|cause| Error::Input(api::Error::internal(cause)))?;
        let header = header.map_err(|error| invalid(format!("invalid header: {error}")))?;

        if header.version != 1 {
            return Err(invalid(format!("invalid car version: {}", header.version)));
        }
        Ok(header.roots)
    }

    async fn header(&mut self) -> Result<Bytes, Error> {
        let Some(len) = self.length().await? else {
            return Err(invalid("EOF"));
        };
        if len > self.max_bytes {
            return Err(invalid("unexpected EOF"));
        }
        self.take(len as usize).await
    }

    /// Reads the CARv2 header after the pragma, skips to the CARv1 payload and limits reading to
    /// that payload. The CARv2 index is ignored.
    async fn enter_v2(&mut self) -> Result<(), Error> {
        let mut header = self.take(V2_HEADER_END as usize - PRAGMA.len() - 1).await?;
        // Skip the 16-byte characteristics field, which only describes the index.
        header.advance(16);
        let offset = header.get_u64_le();
        let size = header.get_u64_le();
        let index = header.get_u64_le();

        let bad = |text: String| Err(invalid(format!("invalid header of CAR version 2: {text}")));
        if offset < V2_HEADER_END {
            return bad(format!(
                "data offset {offset} is inside the header of {V2_HEADER_END} bytes"
            ));
        }
        if size == 0 {
            return bad("data size is 0".into());
        }
        let Some(end) = offset.checked_add(size) else {
            return bad(format!(
                "data offset {offset} and data size {size} are more than 64 bits hold"
            ));
        };
        if index != 0 && (index < V2_HEADER_END || (offset..end).contains(&index)) {
            return bad(format!(
                "index offset {index} is inside the header or the data"
            ));
        }

        self.skip(offset - V2_HEADER_END).await?;
        let n = (self.rest.len() as u64).min(size);
        self.rest.truncate(n as usize);
        self.left = Some(size - n);
        Ok(())
    }

    /// Reads the next section. Returns `None` at the end of the file or at a zero-length section.
    pub async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        match self.length().await? {
            None | Some(0) => Ok(None),
            Some(n_bytes) if n_bytes > self.max_bytes => Err(Error::TooLong {
                n_bytes,
                max_bytes: self.max_bytes,
            }),
            Some(len) => self.take(len as usize).await.map(Some),
        }
    }

    /// Reads a varint length prefix. Returns `None` at the end of the file.
    async fn length(&mut self) -> Result<Option<u64>, Error> {
        let mut value = 0u64;
        for n in 0..10 {
            if self.rest.is_empty() && !self.fill().await? {
                // A CARv2 payload must not end before its declared size.
                let is_end = n == 0 && self.left.is_none_or(|left| left == 0);
                return if is_end {
                    Ok(None)
                } else {
                    Err(invalid("unexpected EOF"))
                };
            }

            let byte = self.rest.get_u8();
            self.position += 1;
            if n == 9 && byte > 1 {
                break;
            }
            value |= u64::from(byte & 0x7f) << (7 * n);
            if byte < 0x80 {
                return Ok(Some(value));
            }
        }
        Err(invalid("binary: varint overflows a 64-bit integer"))
    }

    /// Reads exactly `len` bytes.
    async fn take(&mut self, len: usize) -> Result<Bytes, Error> {
        self.position += len as u64;
        if self.rest.len() >= len {
            return Ok(self.rest.split_to(len));
        }

        let mut bytes = BytesMut::with_capacity(len.min(MAX_RESERVED_BYTES));
        while bytes.len() < len {
            if self.rest.is_empty() && !self.fill().await? {
                return Err(invalid("unexpected EOF"));
            }
            let n = self.rest.len().min(len - bytes.len());
            bytes.extend_from_slice(&self.rest[..n]);
            self.rest.advance(n);
        }
        Ok(bytes.freeze())
    }

    /// Skips exactly `len` bytes.
    async fn skip(&mut self, mut len: u64) -> Result<(), Error> {
        while len > 0 {
            if self.rest.is_empty() && !self.fill().await? {
                return Err(invalid("unexpected EOF"));
            }
            let n = (self.rest.len() as u64).min(len);
            self.rest.advance(n as usize);
            len -= n;
            self.position += n;
        }
        Ok(())
    }

    /// Refills the buffer from the input if it is empty. Returns `false` at the end of the file.
    async fn fill(&mut self) -> Result<bool, Error> {
        while self.rest.is_empty() {
            if self.left == Some(0) {
                return Ok(false);
            }
            match self.input.try_next().await.map_err(Error::Input)? {
                Some(piece) => self.rest = piece,
                None => return Ok(false),
            }

            if let Some(left) = &mut self.left {
                let n = (self.rest.len() as u64).min(*left);
                self.rest.truncate(n as usize);
                *left -= n;
            }
        }
        Ok(true)
    }
}

/// A decoded CARv1 header.
#[derive(Debug, Default)]
struct Header {
    roots: Vec<Cid>,
    version: u64,
}

/// Decodes a CARv1 header, which is a CBOR map with the keys `roots` and `version`.
fn read_header(bytes: &[u8]) -> Result<Header, crate::Error> {
    if bytes.is_empty() {
        return Err(InvalidHeader("EOF"));
    }

    let mut header = Header::default();
    cbor::each_entry(bytes, |key, value| {
        match key {
            b"version" => header.version = read_version(value)?,
            b"roots" => header.roots.extend(read_roots(value)?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(header)
}

fn read_version(encoded: &[u8]) -> Result<u64, crate::Error> {
    let Value::Int(version) = cbor::decode(encoded, true)? else {
        return Err(InvalidHeader("the version is a number"));
    };
    // The decoder has refused the numbers below `i64::MIN`.
    u64::try_from(version).map_err(|_| crate::Error::CarVersion(version as i64))
}

fn read_roots(encoded: &[u8]) -> Result<Vec<Cid>, crate::Error> {
    let items = match cbor::decode(encoded, true)? {
        Value::List(items) => items,
        // Go encodes a nil slice in this way.
        Value::Null => Vec::new(),
        _ => return Err(InvalidHeader("roots are a list")),
    };

    let roots = items.into_iter().map(|item| match item {
        Value::Link(root) => Ok(*root),
        _ => Err(InvalidHeader("roots are links")),
    });
    roots.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncated_or_invalid_input_does_not_panic() {
        let header = hex::decode("a265726f6f747381d82a58250001551220b94d27b9934d3e08a52e52d7da7dabfac484efe37a5380ee9088f7ace2efcde96776657273696f6e01").unwrap();
        assert_eq!(read_header(&header).unwrap().roots.len(), 1);
        for len in 0..header.len() {
            assert!(read_header(&header[..len]).is_err());
        }
        for byte in 0..=255 {
            let _ = read_header(&[byte, 255, 255, 255, 255, 255, 255, 255, 255]);
            let node = [byte, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255];
            let _ = crate::check(
                &Cid::new_v1(crate::DAG_PB, Default::default()),
                &node,
                &mut |_| Ok(()),
            );
        }
    }
}
