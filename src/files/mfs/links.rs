//! Protects content that a client has linked into MFS, until a root with the link is replicated.
//!
//! `files cp` fetches only one block. The others may be on daemons that know nothing of this MFS,
//! so a temporary claim tells their peers that the content is needed.
//!
//! A file that is linked by its own CID gets a temporary pin if its directory is unpinned. That
//! does not protect a file on a Go peer or across several shards, which must be linked as
//! `/ipfs/DIRECTORY/file`.

use std::time::Duration;

use cluster_api::{DaemonResponse, Result};
use cluster_types::{Cid, ContentState, Pin, PinOptions, PinType};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use peer::writes::{Change, Source};
use tokio::time::timeout;
use tracing::warn;

use super::MfsReplicator;

/// How long a link waits for each of its lookups. Without a result, the content is claimed.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

impl MfsReplicator {
    /// Handles a client's link to `cid`.
    pub async fn on_link(&self, cid: Cid) {
        if !self.is_started() {
            return;
        }

        if let Err(cause) = Box::pin(self.claim_link(cid)).await {
            warn!(
                target: "cluster",
                "{cid} is in MFS, but is not protected until the MFS root is replicated: {cause}"
            );
        }
    }

    async fn claim_link(&self, cid: Cid) -> Result<()> {
        match self.writer.reader.get_submitted(&cid).await? {
            Some(pin) if !pin.is_internal() => {
                let (_, party) = self.parties().await?;
                self.apply(cid, &party, Change::Join).await
            }
            // The content may be part of a pinned directory.
            None if self.needs_other_daemons(cid).await => {
                let (_, party) = self.parties().await?;
                let pinned = self.pin(&party, cid, PinOptions::default(), Source::Network);
                pinned.await.map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Returns whether another daemon may have blocks of a DAG that this peer's daemon lacks.
    async fn needs_other_daemons(&self, cid: Cid) -> bool {
        let is_elsewhere = timeout(LOOKUP_TIMEOUT, self.may_have_root_elsewhere(cid)).await;
        if is_elsewhere == Ok(false) {
            return false;
        }
        timeout(LOOKUP_TIMEOUT, self.ipfs.has_all(&cid, 0)).await != Ok(true)
    }

    async fn may_have_root_elsewhere(&self, cid: Cid) -> bool {
        let command = format!("block/stat?arg={cid}&offline=true");
        let mut lookups = FuturesUnordered::new();
        for peer in self.daemons.peers().into_iter().skip(1) {
            if !self.daemons.is_go_peer(&peer) {
                lookups.push(self.daemons.query(peer, &command));
            }
        }

        while let Some(response) = lookups.next().await {
            if !matches!(response, Ok(DaemonResponse::Failure(_))) {
                return true;
            }
        }
        false
    }

    /// Returns whether a link needs its claim no longer, although only a root without the
    /// unavailable entries is replicated. That root has the content, or no daemon has it whole.
    pub(super) async fn is_settled(&self, link: &Pin) -> bool {
        if self.is_stored(link).await {
            return true;
        }

        link.is_internal()
            && link.pin_type == PinType::Data
            && self.daemons.find_content(link.cid, false).await == ContentState::Missing
    }
}
