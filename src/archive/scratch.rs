//! Bytes that stay in memory while they are few, and move to an unnamed temporary file beyond a
//! limit.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

/// Number of bytes that [`Scratch::chunks`] reads at once.
const CHUNK_BYTES: u64 = 256 << 10;

/// A growable array of bytes. Its methods perform blocking I/O, which the page cache usually
/// absorbs.
pub(crate) struct Scratch {
    memory: Vec<u8>,
    file: Option<File>,
    len: u64,
    max_memory_bytes: u64,
}

impl Scratch {
    pub(crate) const fn new(max_memory_bytes: u64) -> Self {
        Self {
            memory: Vec::new(),
            file: None,
            len: 0,
            max_memory_bytes,
        }
    }

    pub(crate) const fn len(&self) -> u64 {
        self.len
    }

    /// Appends zeros.
    pub(crate) fn grow(&mut self, n_bytes: u64) -> io::Result<()> {
        self.reserve(n_bytes)?;
        if let Some(file) = &self.file {
            file.set_len(self.len)?;
        }
        Ok(())
    }

    /// Appends bytes, and returns their position.
    pub(crate) fn append(&mut self, bytes: &[u8]) -> io::Result<u64> {
        let at = self.len;
        self.reserve(bytes.len() as u64)?;
        self.write_at(at, bytes)?;
        Ok(at)
    }

    fn reserve(&mut self, n_bytes: u64) -> io::Result<()> {
        self.len += n_bytes;
        if self.len <= self.max_memory_bytes {
            self.memory.resize(self.len as usize, 0);
        } else if self.file.is_none() {
            let file = tempfile::tempfile()?;
            file.write_all_at(&std::mem::take(&mut self.memory), 0)?;
            self.file = Some(file);
        }
        Ok(())
    }

    pub(crate) fn write_at(&mut self, at: u64, bytes: &[u8]) -> io::Result<()> {
        if let Some(file) = &self.file {
            return file.write_all_at(bytes, at);
        }

        let range = at as usize..at as usize + bytes.len();
        self.memory
            .get_mut(range)
            .ok_or(io::ErrorKind::UnexpectedEof)?
            .copy_from_slice(bytes);
        Ok(())
    }

    pub(crate) fn read_at(&self, at: u64, bytes: &mut [u8]) -> io::Result<()> {
        if let Some(file) = &self.file {
            return file.read_exact_at(bytes, at);
        }

        let range = at as usize..at as usize + bytes.len();
        bytes.copy_from_slice(self.memory.get(range).ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    /// Returns all bytes, piece by piece.
    pub(crate) fn chunks(&self) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        self.chunks_of(CHUNK_BYTES)
    }

    /// Returns all bytes in pieces of `n_bytes`. Only the last may be shorter.
    pub(crate) fn chunks_of(&self, n_bytes: u64) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        (0..self.len).step_by(n_bytes as usize).map(move |at| {
            let mut chunk = vec![0; n_bytes.min(self.len - at) as usize];
            self.read_at(at, &mut chunk).map(|()| chunk)
        })
    }

    /// Returns the lines without their line feeds. A line that has none, or more than `max_bytes`,
    /// is an error of the kind `InvalidData`.
    pub(crate) fn lines(&self, max_bytes: u64) -> impl Iterator<Item = io::Result<Vec<u8>>> {
        use io::{BufRead as _, Read as _};

        let reader = Reader {
            scratch: self,
            at: 0,
        };
        let mut reader = io::BufReader::with_capacity(CHUNK_BYTES as usize, reader);

        std::iter::from_fn(move || {
            let mut line = Vec::new();
            match (&mut reader).take(max_bytes).read_until(b'\n', &mut line) {
                Ok(0) => None,
                Ok(_) if line.pop() == Some(b'\n') => Some(Ok(line)),
                Ok(_) => Some(Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "a line has no end",
                ))),
                Err(cause) => Some(Err(cause)),
            }
        })
    }
}

struct Reader<'a> {
    scratch: &'a Scratch,
    at: u64,
}

impl io::Read for Reader<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let n = (self.scratch.len - self.at).min(bytes.len() as u64) as usize;
        self.scratch.read_at(self.at, &mut bytes[..n])?;
        self.at += n as u64;
        Ok(n)
    }
}
