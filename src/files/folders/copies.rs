//! Stores the content of a CID before a folder links to it. A version with missing content could
//! never be replicated, and neither could any later one.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::backoff::Policy;
use cluster_types::go::time::Time;
use cluster_types::{Cid, Claim, Party, Pin, PinOptions};
use folders::{Host as _, Need, Placement};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use peer::writes::{Change, Request, UPLOAD_LIFETIME};
use state::consensus::operation;
use tokio::time::sleep;
use tracing::warn;

use super::host::ClusterHost;

const MAX_CONCURRENT: usize = 16;

/// The pauses between the checks of the version that has taken the content.
const CHECK_BACKOFF: Policy = Policy::new(Duration::from_millis(50), Duration::from_secs(30));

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
    /// Returns once a peer of the folder has all content of each CID.
    pub(super) async fn store(
        host: &Arc<ClusterHost>,
        cids: Vec<Cid>,
        placement: &Placement,
    ) -> Result<Self> {
        // This exists before the first claim, so that a failure or a cancellation ends them all.
        let copies = Self {
            host: Arc::clone(host),
            party: Party::upload(rand::random()),
            cids,
            successor: None,
        };

        let this = &copies;
        let stored = stream::iter(copies.cids.clone()).map(|cid| this.store_one(cid, placement));
        stored
            .buffer_unordered(MAX_CONCURRENT)
            .try_collect::<()>()
            .await?;
        Ok(copies)
    }

    async fn store_one(&self, cid: Cid, placement: &Placement) -> Result<()> {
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

        let writer = &self.host.writer;
        let request = Request::new(cid, Party::users(), Change::Restore(Box::new(pin)));
        let pin = operation(writer.apply(request)).await?;
        writer.reader.get_submitted(&cid).await?;
        if writer.replicas.is_stored(&pin).await
            || writer
                .acknowledger
                .wait_for_first_replica(&pin)
                .await
                .is_ok()
        {
            return Ok(());
        }

        Err(Error::internal(format!(
            "no peer could fetch all of {cid}, so the folder is unchanged"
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
