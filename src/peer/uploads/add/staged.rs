//! Stores blocks for a version of a folder. Temporary pins protect them until that is pinned.

use std::sync::Arc;

use cluster_api::{Error, Existing, FolderUpload, LocalBlocks, Result};
use cluster_types::{Block, Cid, ImportEvent, PeerId, PinOptions};
use futures::{TryStreamExt as _, future};
use ipld::adder::{Guard, Host as _};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{Client, Uploads};
use crate::Caller;
use crate::uploads::holders::Holders;

/// Number of blocks that are sent together.
const BATCH_BLOCKS: usize = 16;

/// Blocks that are stored, and wait for their pin. Dropping this ends their protection in the local
/// daemon.
#[derive(Default)]
pub struct Staged {
    pub root: Cid,
    /// The peers that protect the blocks.
    pub holders: Vec<PeerId>,
    /// The peers that have taken the blocks, whether or not they protect them.
    pub receivers: Vec<PeerId>,
    guard: Option<Box<dyn Guard>>,
}

impl Staged {
    /// Keeps the blocks protected, because their pin has been written or may have been.
    pub fn submitted(&mut self) {
        if let Some(guard) = self.guard.take() {
            guard.submitted();
        }
    }
}

/// An upload on its way to becoming [`Staged`].
pub(super) struct Staging {
    pub(super) destinations: Vec<PeerId>,
    /// The lock is never held across an await.
    result: Mutex<Staged>,
}

impl Staging {
    pub(super) fn on_protected(&self, guard: Box<dyn Guard>) {
        self.result.lock().guard = Some(guard);
    }

    pub(super) fn on_root(&self, root: Cid, holders: &Holders, receivers: &Holders) {
        let mut result = self.result.lock();
        result.root = root;
        result.holders = holders.get().unwrap_or_default();
        result.receivers = receivers.get().unwrap_or_default();
    }
}

impl Uploads {
    /// Imports files into one directory, and stores that on `destinations`.
    pub async fn stage_files(
        self: &Arc<Self>,
        mut upload: FolderUpload,
        client: Client,
        destinations: Vec<PeerId>,
    ) -> Result<Staged> {
        upload.params.options = PinOptions::default();
        upload.params.wrap_with_directory = true;
        upload.options.unique_names = true;

        let staging = Arc::new(Staging {
            destinations,
            result: Mutex::default(),
        });
        let mut host = self.host(client);
        host.staging = Some(Arc::clone(&staging));

        let events = self.import(upload.params, upload.options, host, upload.files);
        let first_cid = upload.first_cid;
        let note_first = |event: ImportEvent| {
            if let Some(cid) = event.output.cid {
                first_cid.get_or_init(|| cid);
            }
            future::ok(())
        };
        events.try_for_each(note_first).await?;
        Ok(std::mem::take(&mut *staging.result.lock()))
    }

    /// Stores the new blocks of the pin `root` on `destinations`.
    pub async fn stage_blocks(
        self: &Arc<Self>,
        root: Cid,
        blocks: Vec<Block>,
        destinations: &[PeerId],
    ) -> Result<Staged> {
        let mut staged = Staged {
            root,
            ..Staged::default()
        };
        if blocks.is_empty() {
            return Ok(staged);
        }

        self.placement.check_upload().await?;
        let host = self.host(Caller::users().client(Existing::Replace, LocalBlocks::IfAllocated));
        let hold = host.hold(destinations);

        let function = |block: &Block| (block.cid.hash().code(), block.cid.hash().size());
        for run in blocks.chunk_by(|one, other| function(one) == function(other)) {
            let batches = run.chunks(BATCH_BLOCKS);
            let (sender, receiver) = mpsc::channel(batches.len());
            for batch in batches {
                let queued = sender.try_send(batch.to_vec());
                queued.map_err(|cause| Error::internal(cause.to_string()))?;
            }
            drop(sender);
            host.put_blocks(destinations, hold.clone(), receiver)
                .await?;
        }

        if let Some(hold) = hold {
            staged.guard = Some(hold.keep_until(root).await?);
        }
        staged.holders = host.holders.get().unwrap_or_default();
        Ok(staged)
    }
}
