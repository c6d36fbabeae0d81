//! Reads a local file for an upload, and notices if it is cut or overwritten meanwhile.

use std::fs::Metadata;
use std::io;
use std::path::PathBuf;

use bytes::{Bytes, BytesMut};
use cluster_api as api;
use crc32fast::Hasher;
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _};

use super::files::{READ_BYTES, io_error};

pub(super) struct LocalFile {
    file: File,
    path: PathBuf,
    opened: Metadata,
    n_read: u64,
    checksum: Hasher,
}

impl LocalFile {
    pub(super) async fn open(path: PathBuf) -> api::Result<Self> {
        let file = File::open(&path)
            .await
            .map_err(|error| io_error("open", &path, &error))?;
        let opened = file
            .metadata()
            .await
            .map_err(|error| io_error("stat", &path, &error))?;

        Ok(Self {
            file,
            path,
            opened,
            n_read: 0,
            checksum: Hasher::new(),
        })
    }

    /// Returns the next piece. At the end, it fails if the pieces are cut off or mix two versions
    /// of the file.
    pub(super) async fn read(&mut self) -> api::Result<Option<Bytes>> {
        let mut chunk = BytesMut::with_capacity(READ_BYTES);
        let n = self
            .file
            .read_buf(&mut chunk)
            .await
            .map_err(|error| io_error("read", &self.path, &error))?;
        if n > 0 {
            self.n_read += n as u64;
            self.checksum.update(&chunk);
            return Ok(Some(chunk.freeze()));
        }

        let is_consistent = self.is_consistent().await;
        if is_consistent.map_err(|error| io_error("read", &self.path, &error))? {
            return Ok(None);
        }
        Err(api::Error::internal(format!(
            "{} changed while it was read; try again when nothing writes to it, or add a copy",
            self.path.display()
        )))
    }

    /// Returns whether the file has not shrunk and still begins with what was read, as a growing
    /// log does.
    async fn is_consistent(&mut self) -> io::Result<bool> {
        let now = self.file.metadata().await?;
        if now.len() == self.opened.len() && now.modified().ok() == self.opened.modified().ok() {
            return Ok(true);
        }
        if self.n_read < self.opened.len() {
            return Ok(false);
        }

        self.file.rewind().await?;
        let mut start = (&mut self.file).take(self.n_read);
        let mut buffer = vec![0; READ_BYTES];
        let mut checksum = Hasher::new();
        loop {
            match start.read(&mut buffer).await? {
                0 => break,
                n => checksum.update(&buffer[..n]),
            }
        }

        let has_all_bytes = start.limit() == 0;
        Ok(has_all_bytes && checksum.finalize() == self.checksum.clone().finalize())
    }
}
