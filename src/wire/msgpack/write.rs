//! The msgpack encoder.

use std::collections::BTreeMap;

use cluster_types::go::time::Time;
use cluster_types::{Cid, Multiaddr, PeerId};

use super::NIL;

/// Encodes consecutive msgpack values into a buffer.
#[derive(Debug, Default)]
pub struct Writer {
    out: Vec<u8>,
}

impl Writer {
    /// Creates a writer with an empty buffer.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the encoded bytes.
    pub fn into_bytes(self) -> Vec<u8> {
        self.out
    }

    /// Writes `nil`.
    pub fn nil(&mut self) {
        self.out.push(NIL);
    }

    /// Writes a boolean.
    pub fn bool(&mut self, value: bool) {
        self.out.push(if value { 0xc3 } else { 0xc2 });
    }

    /// Writes a signed integer. As in Go, values above 127 use the signed formats (`d1` and up),
    /// not the unsigned ones.
    pub fn int(&mut self, value: i64) {
        if (-32..=127).contains(&value) {
            self.out.push(value as u8);
        } else if let Ok(small) = i8::try_from(value) {
            self.head(0xd0, &small.to_be_bytes());
        } else if let Ok(small) = i16::try_from(value) {
            self.head(0xd1, &small.to_be_bytes());
        } else if let Ok(small) = i32::try_from(value) {
            self.head(0xd2, &small.to_be_bytes());
        } else {
            self.head(0xd3, &value.to_be_bytes());
        }
    }

    /// Writes an unsigned integer in the shortest format.
    pub fn uint(&mut self, value: u64) {
        if value < 128 {
            self.out.push(value as u8);
        } else if let Ok(small) = u8::try_from(value) {
            self.head(0xcc, &[small]);
        } else if let Ok(small) = u16::try_from(value) {
            self.head(0xcd, &small.to_be_bytes());
        } else if let Ok(small) = u32::try_from(value) {
            self.head(0xce, &small.to_be_bytes());
        } else {
            self.head(0xcf, &value.to_be_bytes());
        }
    }

    /// Writes a 64-bit float.
    pub fn float(&mut self, value: f64) {
        self.head(0xcb, &value.to_be_bytes());
    }

    /// Writes bytes or a string as the old "raw" type. The format cannot represent more than 4 GiB.
    pub fn raw(&mut self, value: &[u8]) {
        self.length(value.len(), 32, 0xa0, 0xda);
        self.out.extend_from_slice(value);
    }

    /// Writes a time as raw bytes in the layout of a msgpack timestamp. The zero time is written as
    /// `nil`.
    pub fn time(&mut self, value: Time) {
        if value.is_zero() {
            return self.nil();
        }

        let secs = value.unix();
        let nanos = value.subsec_nanos();
        match u64::try_from(secs) {
            Ok(secs) if nanos == 0 && u32::try_from(secs).is_ok() => {
                self.raw(&(secs as u32).to_be_bytes());
            }
            Ok(secs) if secs >> 34 == 0 => {
                self.raw(&((u64::from(nanos) << 34) | secs).to_be_bytes());
            }
            _ => {
                let mut bytes = [0; 12];
                bytes[..4].copy_from_slice(&nanos.to_be_bytes());
                bytes[4..].copy_from_slice(&secs.to_be_bytes());
                self.raw(&bytes);
            }
        }
    }

    /// Writes a list header. The caller must then write `len` values.
    pub fn list(&mut self, len: usize) {
        self.length(len, 16, 0x90, 0xdc);
    }

    /// Writes a map header. The caller must then write `len` key-value pairs.
    pub fn map(&mut self, len: usize) {
        self.length(len, 16, 0x80, 0xde);
    }

    /// Writes a peer id in binary form.
    pub fn peer(&mut self, peer: &PeerId) {
        self.raw(&peer.to_bytes());
    }

    /// Writes a CID in binary form.
    pub fn cid(&mut self, cid: &Cid) {
        self.raw(&cid.to_bytes());
    }

    /// Encodes a single value with `write` and returns its bytes.
    pub fn one(write: impl FnOnce(&mut Self)) -> Vec<u8> {
        // This capacity avoids reallocation for most messages.
        let mut out = Self {
            out: Vec::with_capacity(256),
        };
        write(&mut out);
        out.into_bytes()
    }

    /// Writes a list of peer ids.
    pub fn peers(&mut self, peers: &[PeerId]) {
        self.list(peers.len());
        for peer in peers {
            self.peer(peer);
        }
    }

    /// Writes a list of multiaddresses in binary form.
    pub fn addrs(&mut self, addrs: &[Multiaddr]) {
        self.list(addrs.len());
        for addr in addrs {
            self.raw(addr.as_ref());
        }
    }

    /// Starts a Go struct. The caller must finish it with [`Record::end`].
    pub fn record(&mut self) -> Record<'_> {
        let start = self.out.len();
        self.out.push(0x80);
        Record {
            out: self,
            start,
            len: 0,
        }
    }

    fn head(&mut self, kind: u8, payload: &[u8]) {
        self.out.push(kind);
        self.out.extend_from_slice(payload);
    }

    fn length(&mut self, len: usize, fix_below: usize, fix: u8, wide: u8) {
        if len < fix_below {
            self.out.push(fix | len as u8);
        } else if let Ok(len) = u16::try_from(len) {
            self.head(wide, &len.to_be_bytes());
        } else {
            self.head(
                wide + 1,
                &u32::try_from(len).unwrap_or(u32::MAX).to_be_bytes(),
            );
        }
    }
}

/// Encodes a Go struct as a map. Write the fields in Go's declaration order. The typed methods omit
/// zero values, like Go's `omitempty`, while [`Record::field`] always writes its key.
#[derive(Debug)]
pub struct Record<'a> {
    out: &'a mut Writer,
    start: usize,
    len: usize,
}

impl Record<'_> {
    /// Writes a key. The caller must then write exactly one value.
    pub fn field(&mut self, key: &str) -> &mut Writer {
        self.len += 1;
        self.out.raw(key.as_bytes());
        self.out
    }

    /// Writes a signed integer field unless it is zero.
    pub fn int(&mut self, key: &str, value: i64) {
        if value != 0 {
            self.field(key).int(value);
        }
    }

    /// Writes an unsigned integer field unless it is zero.
    pub fn uint(&mut self, key: &str, value: u64) {
        if value != 0 {
            self.field(key).uint(value);
        }
    }

    /// Writes a boolean field if it is true.
    pub fn bool(&mut self, key: &str, value: bool) {
        if value {
            self.field(key).bool(true);
        }
    }

    /// Writes a string field unless it is empty.
    pub fn text(&mut self, key: &str, value: &str) {
        if !value.is_empty() {
            self.field(key).raw(value.as_bytes());
        }
    }

    /// Writes a byte string field unless it is empty.
    pub fn bytes(&mut self, key: &str, value: &[u8]) {
        if !value.is_empty() {
            self.field(key).raw(value);
        }
    }

    /// Writes a time field unless it is the zero time.
    pub fn time(&mut self, key: &str, value: Time) {
        if !value.is_zero() {
            self.field(key).time(value);
        }
    }

    /// Writes a peer id field unless it is `None`.
    pub fn peer(&mut self, key: &str, value: Option<&PeerId>) {
        if let Some(peer) = value {
            self.field(key).peer(peer);
        }
    }

    /// Writes a CID field unless it is `None`.
    pub fn cid(&mut self, key: &str, value: Option<&Cid>) {
        if let Some(cid) = value {
            self.field(key).cid(cid);
        }
    }

    /// Writes a list of peer ids unless it is `None`. An empty list is written.
    pub fn peers(&mut self, key: &str, value: Option<&[PeerId]>) {
        if let Some(peers) = value {
            self.field(key).peers(peers);
        }
    }

    /// Writes a list of multiaddresses unless it is `None`. An empty list is written.
    pub fn addrs(&mut self, key: &str, value: Option<&[Multiaddr]>) {
        if let Some(addrs) = value {
            self.field(key).addrs(addrs);
        }
    }

    /// Writes a string map unless it is `None`. An empty map is written.
    pub fn texts(&mut self, key: &str, value: Option<&BTreeMap<String, String>>) {
        if let Some(map) = value {
            let out = self.field(key);
            out.map(map.len());
            for (key, value) in map {
                out.raw(key.as_bytes());
                out.raw(value.as_bytes());
            }
        }
    }

    /// Finishes the struct by writing the number of fields into its map header.
    pub fn end(self) {
        if self.len < 16 {
            self.out.out[self.start] = 0x80 | self.len as u8;
        } else {
            // No struct has 65,536 fields, so a 16-bit count is enough.
            let [high, low] = (self.len as u16).to_be_bytes();
            self.out
                .out
                .splice(self.start..=self.start, [0xde, high, low]);
        }
    }
}
