//! msgpack in the dialect of ugorji/go's `MsgpackHandle`, which go-libp2p-gorpc uses.
//!
//! The Go implementation writes strings, bytes and times as the "raw" type of the old msgpack
//! specification, uses different forms for signed and unsigned integers, and omits empty fields.
//! [`Writer`] does the same. [`Reader`] accepts everything that Go's decoder accepts: the newer
//! string and binary types, integers of any width, structs as maps or arrays, and `nil` for any
//! zero value.
//!
//! [`Scanner`] finds the end of a value in a byte stream, because RPC has no other framing.

mod read;
mod write;

pub use self::read::Reader;
pub use self::write::{Record, Writer};
use super::Error;

const NIL: u8 = 0xc0;
const BIN32: u8 = 0xc6;
const STR32: u8 = 0xdb;

/// Incrementally finds the end of a msgpack value while its bytes arrive, without rescanning
/// completed parts.
#[derive(Debug, Clone, Copy)]
pub struct Scanner {
    at: usize,
    /// Number of values, including nested ones, whose header has not been scanned yet.
    pending: u64,
}

impl Scanner {
    /// Creates a scanner positioned at the start of a value.
    pub const fn new() -> Self {
        Self { at: 0, pending: 1 }
    }

    /// Returns the length of the first value in `data`, or `None` if the value is incomplete. After
    /// `None`, call this method again with the same bytes followed by more.
    pub fn scan(&mut self, data: &[u8]) -> Result<Option<usize>, Error> {
        let mut reader = Reader::starting_at(data, self.at);
        while self.pending > 0 {
            match reader.pass_head() {
                Ok(n_inside) => self.pending = (self.pending - 1).saturating_add(n_inside),
                Err(Error::Cut { .. }) => return Ok(None),
                Err(other) => return Err(other),
            }
            self.at = reader.at();
        }
        Ok(Some(self.at))
    }

    /// Returns a lower bound for the length of the incomplete value in `data`. If the value is cut
    /// off inside a long string, the bound includes that string's declared length.
    pub fn min_len(&self, data: &[u8]) -> usize {
        let announced = match data.get(self.at..) {
            Some([STR32 | BIN32, a, b, c, d, ..]) => u32::from_be_bytes([*a, *b, *c, *d]),
            _ => 0,
        };
        let announced = usize::try_from(announced).unwrap_or(usize::MAX);

        data.len().max(self.at.saturating_add(announced))
    }
}

impl Default for Scanner {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests;
