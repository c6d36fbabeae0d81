//! Probes the storage behind the daemon's API.
//!
//! Kubo skips the write of a block that it has, and removes one only after a walk over all pins. So
//! each write probe leaves a small block for the next garbage collection.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use cluster_types::api::is_no_space;
use cluster_types::{Block, Cid};
use multihash_codetable::{Code, MultihashDigest as _};
use tokio::sync::mpsc;

use super::upload::Format;
use super::verify::{has_bytes, means_missing, shows_empty_block};
use super::{Client, Error, means_corruption};

/// What a probe has shown about the daemon's storage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Probed {
    /// The daemon has reported no fault of its storage. It may be full.
    Passed,
    /// The storage has failed with this message.
    Failed(String),
    /// The daemon lacks the block, or has an empty file in its place.
    Missing,
    /// The daemon is not running.
    Unreachable,
}

impl From<Error> for Probed {
    fn from(failure: Error) -> Self {
        match failure {
            late if late.is_late() => Self::Failed(late.to_string()),
            Error::Daemon {
                message,
                status: 200 | 500,
                ..
            } if means_corruption(&message) => Self::Failed(message),
            Error::Daemon { message, .. } if means_missing(&message) => Self::Missing,
            Error::Unreachable { .. } | Error::Limit(_) => Self::Unreachable,
            _ => Self::Passed,
        }
    }
}

impl Client {
    /// Makes the daemon read one block from its storage.
    pub async fn probe_read(&self, cid: &Cid) -> Probed {
        let path = format!("block/stat?arg={cid}&offline=true");
        let read = self.request(&path).await;
        match read {
            Ok(stat) if shows_empty_block(&stat) && has_bytes(cid) == Some(true) => Probed::Missing,
            Ok(_) => Probed::Passed,
            Err(failure) => failure.into(),
        }
    }

    /// Makes the daemon store a new block and read it back. The caller must set a deadline.
    pub async fn probe_write(&self) -> Probed {
        let data = Bytes::from(format!("storage probe {}\n", base::task::jitter()));
        let cid = Cid::new_v1(ipld::RAW, Code::Sha2_256.digest(&data));
        let block = Block {
            cid,
            data,
            is_spare: false,
        };

        let no_more = mpsc::channel(1).1;
        let stored = self
            .upload_within(Duration::ZERO, Format::Parts, vec![block], no_more)
            .await;

        let is_full = matches!(&stored, Err(cause) if is_no_space(&cause.to_string()));
        self.inner.is_disk_full.store(is_full, Ordering::Relaxed);
        match stored {
            Ok(()) => self.probe_read(&cid).await,
            Err(failure) => failure.into(),
        }
    }

    /// Returns whether the last write probe has met a full disk. Kubo's own figures do not show
    /// that.
    pub fn is_disk_full(&self) -> bool {
        self.inner.is_disk_full.load(Ordering::Relaxed)
    }

    /// Returns how many uploads of blocks have failed since this client was created.
    pub fn n_failed_uploads(&self) -> u64 {
        self.inner.n_failed_uploads.load(Ordering::Relaxed)
    }
}
