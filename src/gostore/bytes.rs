//! Bounds-checked reading of binary data, checksums and decompression.

use crc::{CRC_32_ISCSI, Crc, Table};

use crate::error::{Decoded, Fault, damaged, require};

/// Maximum size of a block, before or after decoding. The largest value of a Go peer is a DAG node
/// of about 4 MiB.
pub(crate) const MAX_BLOCK_BYTES: usize = 64 << 20;

/// Snappy encodes at most 64 bytes in three.
const MAX_SNAPPY_RATIO: usize = 22;

static CRC32C: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);

/// Reads from the front of a slice.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub(crate) rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(crate) const fn new(rest: &'a [u8]) -> Self {
        Self { rest }
    }

    /// Starts reading at `offset`.
    pub(crate) fn at(data: &'a [u8], offset: u64) -> Decoded<Self> {
        let mut reader = Self::new(data);
        reader.take(offset)?;
        Ok(reader)
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    pub(crate) fn take(&mut self, n_bytes: u64) -> Decoded<&'a [u8]> {
        let n_bytes = usize::try_from(n_bytes).ok();
        n_bytes
            .and_then(|n_bytes| self.rest.split_off(..n_bytes))
            .ok_or_else(ends_early)
    }

    /// Takes bytes from the end.
    pub(crate) fn take_last(&mut self, n_bytes: u64) -> Decoded<&'a [u8]> {
        let n_front_bytes = (self.rest.len() as u64).checked_sub(n_bytes);
        let front = self.take(n_front_bytes.ok_or_else(ends_early)?)?;
        Ok(std::mem::replace(&mut self.rest, front))
    }

    pub(crate) fn byte(&mut self) -> Decoded<u8> {
        self.rest.split_off_first().copied().ok_or_else(ends_early)
    }

    /// Reads a little-endian number of up to eight bytes.
    pub(crate) fn le(&mut self, n_bytes: u64) -> Decoded<u64> {
        Ok(le(self.take(n_bytes)?))
    }

    /// Reads a big-endian number of up to eight bytes.
    pub(crate) fn be(&mut self, n_bytes: u64) -> Decoded<u64> {
        Ok(be(self.take(n_bytes)?))
    }

    pub(crate) fn varint(&mut self) -> Decoded<u64> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(damaged("a number is too long"))
    }

    /// Reads bytes that are preceded by their length as a varint.
    pub(crate) fn sized(&mut self) -> Decoded<&'a [u8]> {
        let n_bytes = self.varint()?;
        self.take(n_bytes)
    }
}

pub(crate) fn ends_early() -> Fault {
    damaged("the data ends early")
}

pub(crate) fn le(bytes: &[u8]) -> u64 {
    match bytes.try_into() {
        Ok(word) => u64::from_le_bytes(word),
        Err(_) => bytes
            .iter()
            .rev()
            .fold(0, |number, byte| number << 8 | u64::from(*byte)),
    }
}

pub(crate) fn be(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

pub(crate) fn crc32c(data: &[u8]) -> u64 {
    CRC32C.checksum(data).into()
}

/// Computes a checksum of LevelDB and Pebble, which is a rotated and offset CRC-32C.
pub(crate) fn masked_crc32c(data: &[u8]) -> u64 {
    CRC32C
        .checksum(data)
        .rotate_right(15)
        .wrapping_add(0xa282_ead8)
        .into()
}

pub(crate) fn decompress_snappy(data: &[u8]) -> Decoded<Vec<u8>> {
    let failed = |cause: snap::Error| damaged(cause.to_string());
    let n_bytes = snap::raw::decompress_len(data).map_err(failed)?;
    let limit = MAX_BLOCK_BYTES.min(data.len().saturating_mul(MAX_SNAPPY_RATIO));
    require(n_bytes <= limit, "a compressed block is too large")?;

    snap::raw::Decoder::new()
        .decompress_vec(data)
        .map_err(failed)
}
