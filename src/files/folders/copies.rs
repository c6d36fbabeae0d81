//! Stores the content of a CID before a folder links to it. A version with missing content could
//! never be replicated, and neither could any later one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::backoff::Policy;
use cluster_types::go::time::Time;
use cluster_types::{Block, Cid, Claim, FolderChange, Party, Pin, PinOptions};
use folders::{Host as _, Need, Placement, Step};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use ipld::edit::Entries;
use peer::writes::{Change, Request, UPLOAD_LIFETIME};
use state::consensus::operation;
use tokio::time::sleep;
use tracing::warn;

use super::host::ClusterHost;

const MAX_CONCURRENT: usize = 16;

/// The pauses between the checks of the version that has taken the content.
const CHECK_BACKOFF: Policy = Policy::new(Duration::from_millis(50), Duration::from_secs(30));

/// The content that a request needs, besides an upload.
#[derive(Default)]
pub(super) struct Sources {
    /// What a client has named by its CID, and may have to be fetched.
    named: BTreeSet<Cid>,
    /// What the cluster has.
    stored: BTreeSet<Cid>,
}

impl Sources {
    pub(super) fn of(steps: &[Step], also_stored: &[Cid]) -> Self {
        let mut sources = Self::default();
        sources.stored.extend(also_stored);
        for step in steps {
            match step {
                Step::Change(FolderChange::Link { .. }) | Step::Arrive { from: None, .. } => {
                    sources.named.extend(step.linked());
                }
                _ => sources.stored.extend(step.linked()),
            }
        }
        sources
    }

    pub(super) fn is_empty(&self) -> bool {
        self.named.is_empty() && self.stored.is_empty()
    }
}

/// The claims that keep the content of some CIDs for one request. They end when this is dropped,
/// and expire if the peer crashes.
pub(super) struct Copies {
    host: Arc<ClusterHost>,
    party: Party,
    cids: Vec<Cid>,
    /// The version that must have its replicas before the claims end.
    pub(super) successor: Option<Cid>,
}

impl Copies {
    /// Returns once a peer of the folder has all content of each CID. The claims are named after
    /// the ID of the `request`, so that a deletion can end those that a crash has left.
    pub(super) async fn store(
        host: &Arc<ClusterHost>,
        request: u64,
        sources: Sources,
        placement: &Placement,
    ) -> Result<Self> {
        // Thousands of files are moved or restored with one pin of a directory that has them all.
        let Sources { named, mut stored } = sources;
        let mut bundled = None;
        if stored.len() > MAX_CONCURRENT {
            bundled = Some(bundle(host, std::mem::take(&mut stored)).await?);
        }
        let single: Vec<Cid> = named.union(&stored).copied().collect();

        // This exists before the first claim, so that a failure or a cancellation ends them all.
        let mut copies = Self {
            host: Arc::clone(host),
            party: Party::upload(request),
            cids: single.clone(),
            successor: None,
        };
        if let Some((root, blocks)) = bundled {
            copies.cids.push(root);
            copies.store_bundle(root, blocks, placement).await?;
        }

        let this = &copies;
        let stored = stream::iter(single).map(|cid| this.store_one(cid, placement));
        stored
            .buffer_unordered(MAX_CONCURRENT)
            .try_collect::<()>()
            .await?;
        Ok(copies)
    }

    async fn store_one(&self, cid: Cid, placement: &Placement) -> Result<()> {
        let change = Change::Restore(Box::new(self.pin_of(cid, placement)));
        let request = Request::new(cid, Party::users(), change);
        let pin = operation(self.host.writer.apply(request)).await?;
        self.wait_for_content(&pin, &cid.to_string()).await
    }

    async fn store_bundle(
        &self,
        root: Cid,
        blocks: Vec<Block>,
        placement: &Placement,
    ) -> Result<()> {
        let pin = self.pin_of(root, placement);
        self.host.store(pin.clone(), blocks).await?;
        self.wait_for_content(&pin, "the files").await
    }

    fn pin_of(&self, cid: Cid, placement: &Placement) -> Pin {
        let now = Time::now();
        let mut options = PinOptions {
            expire_at: now.add(UPLOAD_LIFETIME),
            ..PinOptions::default()
        };
        options.set_factors(placement.factors);

        let mut pin = Pin::new(cid);
        pin.timestamp = now;
        pin.allocations = Some(placement.peers.clone());
        pin.set_claims(vec![Claim::new(self.party.clone(), options)]);
        pin
    }

    async fn wait_for_content(&self, pin: &Pin, what: &str) -> Result<()> {
        let writer = &self.host.writer;
        writer.reader.get_submitted(&pin.cid).await?;
        if writer.replicas.is_stored(pin).await
            || writer
                .acknowledger
                .wait_for_first_replica(pin)
                .await
                .is_ok()
        {
            return Ok(());
        }

        Err(Error::internal(format!(
            "no peer could fetch all of {what}, so the folder is unchanged"
        )))
    }
}

impl Drop for Copies {
    fn drop(&mut self) {
        if self.cids.is_empty() {
            return;
        }

        let host = Arc::clone(&self.host);
        let party = self.party.clone();
        let cids = std::mem::take(&mut self.cids);
        let release = release(host, party, cids, self.successor);
        self.host
            .tasks
            .spawn_until_stopped("releasing copied content", release);
    }
}

/// Returns the root and the blocks of a directory with some content.
async fn bundle(host: &ClusterHost, cids: BTreeSet<Cid>) -> folders::Result<(Cid, Vec<Block>)> {
    let editor = &host.editor();
    let entry_of = |cid: Cid| async move {
        let item = editor.item(cid).await?;
        Ok::<_, folders::Error>((cid.to_string().into_bytes(), item))
    };
    let entries = stream::iter(cids).map(entry_of);
    let entries: Entries = entries
        .buffer_unordered(MAX_CONCURRENT)
        .try_collect()
        .await?;

    let root = editor.directory(entries, None)?.cid;
    Ok((root, editor.new_blocks([root])))
}

async fn release(host: Arc<ClusterHost>, party: Party, cids: Vec<Cid>, successor: Option<Cid>) {
    let mut backoff = CHECK_BACKOFF.start();
    while let Some(successor) = successor
        && !matches!(host.writer.reader.get_local(&successor), Ok(None))
        && !host.has_replicas(successor, Need::Acknowledged).await
    {
        sleep(backoff.next_delay()).await;
    }

    for cid in cids {
        let request = Request::new(cid, party.clone(), Change::Release);
        if let Err(cause) = host.publisher.change(request).await {
            warn!(target: "cluster", "{cid} stays pinned until its claim expires: {cause}");
        }
    }
}
