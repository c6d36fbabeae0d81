//! CAR files. Version 1 is written and read; of version 2 the file of version 1 inside is read.
//! (<https://ipld.io/specs/transport/car/>)

use std::collections::HashSet;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use cluster_compat::api::{self, Upload};
use cluster_compat::types::{Block, Cid};

use super::hash::verify;
use super::names::{IDENTITY, MIN_DIGEST_BYTES};
use super::{DAG_CBOR, DAG_PB, RAW, Value, cbor, encode_cbor, pb};

/// Longest header or section. (Go: `go-car/util`)
const MAX_SECTION_BYTES: u64 = 32 * 1024 * 1024;

/// Most roots of a file; each is pinned.
const MAX_ROOTS: usize = 16384;

/// The first bytes of version 2 after their length, in place of a header of version 1.
const PRAGMA: &[u8] = b"\xa1gversion\x02";

/// Bytes of the pragma and of the header behind it.
const V2_HEADER_END: u64 = 51;

/// Most memory that is reserved for a section before its bytes have come.
const MAX_RESERVED_BYTES: usize = 4 * 1024 * 1024;

/// Most bytes of a section's length.
pub const MAX_LENGTH_BYTES: usize = 10;

/// Why a file cannot be read.
#[derive(Debug)]
pub enum Error {
    /// Its bytes did not arrive.
    Upload(api::Error),
    /// It is broken, or no CAR; the text is go-car's where that has one.
    Invalid(String),
    /// What it uses that is valid and not implemented.
    NotSupported(String),
}

fn invalid(text: impl Into<String>) -> Error {
    Error::Invalid(text.into())
}

/// The header of a file with these roots, which is the body of its first section.
pub fn header(roots: &[Cid]) -> Vec<u8> {
    encode_cbor(&Value::Map(vec![
        ("roots".into(), Value::List(roots.iter().map(|root| Value::link(*root, None)).collect())),
        ("version".into(), Value::Int(1)),
    ]))
}

/// Appends a section: its length, a head (the CID of a block) and a body.
pub fn put_section(out: &mut impl BufMut, head: &[u8], body: &[u8]) {
    let mut buffer = unsigned_varint::encode::u64_buffer();
    out.put_slice(unsigned_varint::encode::u64((head.len() + body.len()) as u64, &mut buffer));
    out.put_slice(head);
    out.put_slice(body);
}

/// The block of a section: a CID and its bytes, which must belong together and be readable.
pub fn check(section: Bytes) -> Result<Block, Error> {
    let mut rest = &section[..];
    let cid = Cid::read_bytes(&mut rest).map_err(|error| invalid(format!("invalid cid: {error}")))?;
    let data = section.slice(section.len() - rest.len()..);
    let n_bytes = cid.hash().size();
    if cid.hash().code() != IDENTITY && n_bytes < MIN_DIGEST_BYTES {
        let text = format!("the digest of {cid} has {n_bytes} bytes, fewer than {MIN_DIGEST_BYTES}");
        return Err(invalid(format!("invalid cid: {text}")));
    }
    verify(&cid, &data).map_err(|found| match found {
        Some(found) => invalid(format!("mismatch in content integrity, name: {cid}, data: {found}")),
        None => Error::NotSupported(format!("the hash function of block {cid}")),
    })?;
    match cid.codec() {
        RAW => {}
        DAG_PB => pb::check(&data).map_err(invalid)?,
        DAG_CBOR => cbor::check(&data).map_err(invalid)?,
        code => {
            let text = format!("no decoder registered for multicodec code {code} ({code:#x})");
            return Err(invalid(format!("could not choose a decoder: {text}")));
        }
    }
    Ok(Block { cid, data, is_spare: false })
}

/// A file read as sections of a length and that many bytes.
pub(crate) struct Sections<'a> {
    upload: &'a mut dyn Upload,
    rest: Bytes,
    /// Bytes that are still to come, where that is known.
    left: Option<u64>,
}

impl<'a> Sections<'a> {
    /// Reads the current entry of an upload, beginning with [`Sections::roots`].
    pub(crate) fn new(upload: &'a mut dyn Upload) -> Self {
        Self { upload, rest: Bytes::new(), left: None }
    }

    /// The roots the header names, each once.
    pub(crate) async fn roots(&mut self) -> Result<Vec<Cid>, Error> {
        let mut header = self.header().await?;
        if header == PRAGMA {
            self.enter_v2().await?;
            header = self.header().await?;
        }
        let header = read_header(&header).map_err(|error| invalid(format!("invalid header: {error}")))?;
        if header.version != 1 {
            return Err(invalid(format!("invalid car version: {}", header.version)));
        }
        if header.roots.is_empty() {
            return Err(invalid("empty car, no roots"));
        }
        let mut roots = Vec::new();
        let mut seen = HashSet::new();
        for root in header.roots {
            if seen.insert(root) {
                roots.push(root);
            }
        }
        if roots.len() > MAX_ROOTS {
            return Err(invalid(format!("a CAR file of {} roots, more than {MAX_ROOTS}", roots.len())));
        }
        Ok(roots)
    }

    async fn header(&mut self) -> Result<Bytes, Error> {
        let Some(len) = self.length().await? else { return Err(invalid("EOF")) };
        if len > MAX_SECTION_BYTES {
            return Err(invalid("unexpected EOF"));
        }
        self.take(len as usize).await
    }

    /// After the pragma of version 2: goes to the file of version 1 inside, and ends with it. The index, which
    /// stands behind it or before it, is not read.
    async fn enter_v2(&mut self) -> Result<(), Error> {
        let mut header = self.take(V2_HEADER_END as usize - PRAGMA.len() - 1).await?;
        // what readers may expect of the index, which is no matter here
        header.advance(16);
        let (offset, size, index) = (header.get_u64_le(), header.get_u64_le(), header.get_u64_le());
        let bad = |text: String| Err(invalid(format!("invalid header of CAR version 2: {text}")));
        if offset < V2_HEADER_END {
            return bad(format!("data offset {offset} is inside the header of {V2_HEADER_END} bytes"));
        }
        if size == 0 {
            return bad("data size is 0".into());
        }
        let Some(end) = offset.checked_add(size) else {
            return bad(format!("data offset {offset} and data size {size} are more than 64 bits hold"));
        };
        if index != 0 && (index < V2_HEADER_END || (offset..end).contains(&index)) {
            return bad(format!("index offset {index} is inside the header or the data"));
        }
        self.skip(offset - V2_HEADER_END).await?;
        let n = (self.rest.len() as u64).min(size);
        self.rest.truncate(n as usize);
        self.left = Some(size - n);
        Ok(())
    }

    /// The next section; one without bytes ends the file.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        match self.length().await? {
            None | Some(0) => Ok(None),
            Some(len) if len > MAX_SECTION_BYTES => {
                Err(invalid(format!("a section has {len} bytes, more than {MAX_SECTION_BYTES}")))
            }
            Some(len) => self.take(len as usize).await.map(Some),
        }
    }

    /// A varint; `None` at the end of the file.
    async fn length(&mut self) -> Result<Option<u64>, Error> {
        let mut value = 0u64;
        for n in 0..10 {
            if self.rest.is_empty() && !self.fill().await? {
                // a file of known length ends there and not before
                let is_end = n == 0 && self.left.is_none_or(|left| left == 0);
                return if is_end { Ok(None) } else { Err(invalid("unexpected EOF")) };
            }
            let byte = self.rest.get_u8();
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

    /// So many bytes.
    async fn take(&mut self, len: usize) -> Result<Bytes, Error> {
        if self.rest.len() >= len {
            return Ok(self.rest.split_to(len));
        }
        let mut taken = BytesMut::with_capacity(len.min(MAX_RESERVED_BYTES));
        while taken.len() < len {
            if self.rest.is_empty() && !self.fill().await? {
                return Err(invalid("unexpected EOF"));
            }
            let n = self.rest.len().min(len - taken.len());
            taken.extend_from_slice(&self.rest[..n]);
            self.rest.advance(n);
        }
        Ok(taken.freeze())
    }

    /// Passes over so many bytes.
    async fn skip(&mut self, mut len: u64) -> Result<(), Error> {
        while len > 0 {
            if self.rest.is_empty() && !self.fill().await? {
                return Err(invalid("unexpected EOF"));
            }
            let n = (self.rest.len() as u64).min(len);
            self.rest.advance(n as usize);
            len -= n;
        }
        Ok(())
    }

    /// The next piece that is not empty; `false` at the end of the file.
    async fn fill(&mut self) -> Result<bool, Error> {
        while self.rest.is_empty() {
            if self.left == Some(0) {
                return Ok(false);
            }
            match self.upload.read().await.map_err(Error::Upload)? {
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

/// A CAR's header.
#[derive(Debug, Default)]
struct Header {
    roots: Vec<Cid>,
    version: u64,
}

/// Reads a header: a map with `roots` and `version`.
fn read_header(bytes: &[u8]) -> Result<Header, String> {
    if bytes.is_empty() {
        return Err("EOF".into());
    }
    let mut header = Header::default();
    cbor::each_entry(bytes, |key, value| {
        match key {
            b"version" => match cbor::decode(value, true)? {
                Value::Int(version) => {
                    header.version =
                        u64::try_from(version).map_err(|_| format!("the version is {version}"))?;
                }
                _ => return Err("the version is a number".into()),
            },
            b"roots" => {
                let Value::List(roots) = cbor::decode(value, true)? else {
                    return Err("roots are a list".into());
                };
                for root in roots {
                    let Value::Link(root) = root else { return Err("roots are links".into()) };
                    header.roots.push(*root);
                }
            }
            _ => {}
        }
        Ok(())
    })?;
    Ok(header)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_that_is_cut_or_made_up_makes_it_panic() {
        let header = hex::decode("a265726f6f747381d82a58250001551220b94d27b9934d3e08a52e52d7da7dabfac484efe37a5380ee9088f7ace2efcde96776657273696f6e01").unwrap();
        assert_eq!(read_header(&header).unwrap().roots.len(), 1);
        for len in 0..header.len() {
            assert!(read_header(&header[..len]).is_err());
        }
        for byte in 0..=255 {
            let _ = read_header(&[byte, 255, 255, 255, 255, 255, 255, 255, 255]);
            let _ = pb::check(&[byte, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255]);
        }
    }
}
