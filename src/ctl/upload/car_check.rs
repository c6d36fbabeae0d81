//! Finds out during an upload whether a CAR file has all blocks of its DAGs.
//!
//! A peer accepts an incomplete file, as in the Go implementation, because an earlier upload or
//! another IPFS node may have the rest. Go peers do not tell, and Rust peers check fewer blocks.

use async_trait::async_trait;
use bytes::Bytes;
use cluster_api::{self as api, Entry, Upload};
use futures::channel::mpsc;
use futures::{SinkExt as _, StreamExt as _};
use ipld::adder::Completeness;
use ipld::car::{self, Sections};

/// Maximum number of blocks that are checked. Each takes up to 40 bytes of memory.
const MAX_BLOCKS: usize = 5_000_000;

/// An upload that copies its first file to the check.
struct Copied {
    upload: Box<dyn Upload>,
    copies: mpsc::Sender<Bytes>,
}

#[async_trait]
impl Upload for Copied {
    async fn next_entry(&mut self) -> api::Result<Option<Entry>> {
        self.upload.next_entry().await
    }

    async fn read(&mut self) -> api::Result<Option<Bytes>> {
        let piece = self.upload.read().await?;
        match &piece {
            // The upload continues if the check has ended early.
            Some(piece) => drop(self.copies.feed(piece.clone()).await),
            None => self.copies.close_channel(),
        }
        Ok(piece)
    }
}

const INCOMPLETE: &str = "Warning: the CAR upload lacks some blocks of its content. A pin is stored \
    only when the cluster has found all its blocks. Check it with \"status\", or give all CAR files \
    to one \"add\".";

/// Returns the upload to send, and a future that must run beside it and may yield a warning.
pub(super) fn watch(
    upload: Box<dyn Upload>,
) -> (Box<dyn Upload>, impl Future<Output = Option<String>>) {
    let (copies, pieces) = mpsc::channel(1);
    let sections = Sections::new(pieces.map(Ok).boxed(), car::MAX_SECTION_BYTES);

    let warning = async {
        let has_gap = matches!(is_complete(sections).await, Ok(false));
        has_gap.then(|| INCOMPLETE.to_owned())
    };
    (Box::new(Copied { upload, copies }), warning)
}

async fn is_complete(
    mut sections: Sections<'_>,
) -> Result<bool, Box<dyn std::error::Error + Send + Sync>> {
    let roots = sections.roots().await?;
    let mut blocks = Completeness::default();

    for _ in 0..=MAX_BLOCKS {
        let Some(section) = sections.next().await? else {
            return Ok(roots.into_iter().all(|root| blocks.check(root).is_ok()));
        };
        if let Some(block) = car::split(&section)? {
            blocks
                .add(&block.cid, &block.data)
                .map_err(|_| format!("the links of {} cannot be read", block.cid))?;
        }
    }
    Err(format!("it has more than {MAX_BLOCKS} blocks").into())
}
