//! The kind and size of content that the daemon has, and how much of a running pin it has fetched.

use std::collections::HashMap;

use cluster_types::{Cid, FileInfo, FileKind};
use parking_lot::Mutex;

use super::json::{self, Text};
use super::{Client, Error};

json::object! {
    /// The response of `files/stat` or of `dag/stat`.
    StatReply {
        kind: Text<'a> = "Type",
        size: u64 = "Size",
        cumulative_size: u64 = "CumulativeSize",
        total_size: u64 = "TotalSize",
    }
}

/// The fetched bytes of the running pins whose daemon reports them. The lock is held only to change
/// or copy an entry.
#[derive(Default)]
pub(super) struct FetchedBytes(Mutex<HashMap<Cid, u64>>);

/// The entry of one running pin, which is removed when this is dropped.
pub(super) struct FetchedEntry<'a>(pub(super) &'a FetchedBytes, pub(super) Cid);

impl FetchedEntry<'_> {
    pub(super) fn set(&self, n_bytes: u64) {
        self.0.0.lock().insert(self.1, n_bytes);
    }
}

impl Drop for FetchedEntry<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl Client {
    /// Returns how many bytes the daemon has fetched for a running pin. Older versions of Kubo do
    /// not report them.
    pub fn fetched_bytes(&self, cid: &Cid) -> Option<u64> {
        self.inner.fetched.0.lock().get(cid).copied()
    }

    /// Returns the kind and the sizes of content without fetching it. Of UnixFS content only the
    /// root block is read. Any other DAG is read completely.
    pub async fn describe(&self, cid: &Cid) -> Result<FileInfo, Error> {
        // A nested cluster may keep the block on another one of its daemons than the contacted one.
        let offline = if self.is_cluster() {
            ""
        } else {
            "&offline=true"
        };
        let is_unixfs = matches!(cid.codec(), ipld::RAW | ipld::DAG_PB);
        let command = if is_unixfs {
            format!("files/stat?arg=/ipfs/{cid}{offline}")
        } else {
            format!("dag/stat?arg={cid}&progress=false{offline}")
        };

        let body = self.request(&command).await?;
        let reply: StatReply<'_> = json::document(&body)?;

        let kind = FileKind::parse(&reply.kind.0).unwrap_or(FileKind::Other);
        let dag_size = if is_unixfs {
            reply.cumulative_size
        } else {
            reply.total_size
        };
        let size = if kind == FileKind::File {
            reply.size
        } else {
            dag_size
        };

        Ok(FileInfo {
            kind: Some(kind),
            size: Some(size),
            dag_size: Some(dag_size),
            ..FileInfo::default()
        })
    }
}
