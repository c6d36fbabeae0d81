//! Downloads the hashes that a snapshot has [deferred](crate::core::deferred).
//!
//! They must outlive the members that have them now. A follower needs them too, because the trusted
//! peers can lose their history, for example by importing a backup. Only the hashes then tell it
//! that their low nodes are new.
//!
//! Until then this peer keeps all its blocks. A member with an old, unknown write could not join
//! its snapshot, but it can fetch the blocks.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::PeerId;
use cluster_types::backoff::Policy;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::{debug, info};

use super::client::{Failure, SnapshotClient};
use super::lease::Leases;
use super::response::Response;
use crate::core::deferred::{self, HistoryPage};
use crate::core::sender_context::ContextStep;
use crate::protocol::context_pb::{Frame, Request};
use crate::transfer_error::BadResponse;

/// The pauses before the attempts. The first leaves the link to more urgent downloads.
const ATTEMPTS: Policy = Policy::new(Duration::from_secs(10), Duration::from_secs(600));

/// The task that downloads deferred hashes.
pub(crate) struct HistoryDownload {
    pub(crate) client: SnapshotClient,
    pub(crate) leases: Arc<Leases>,
    pub(crate) has_deferred: watch::Receiver<bool>,
}

/// The outcome of a request for hashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// Hashes have arrived, and more can be requested.
    Continues,
    /// The download is complete, or cannot continue now.
    Paused,
}

impl HistoryDownload {
    /// Returns when the CRDT's worker thread has stopped.
    pub(crate) async fn run(mut self) {
        while self.has_deferred.wait_for(|has| *has).await.is_ok() {
            self.leases.keep_all(true);
            self.download().await;
            self.leases.keep_all(false);
        }
    }

    /// Returns once no hash is missing.
    async fn download(&self) {
        info!(target: "crdt", "this peer will download the hashes of old changes in the background");

        let mut backoff = ATTEMPTS.start();
        while *self.has_deferred.borrow() {
            sleep(backoff.next_delay()).await;
            while self.request_from_any().await == Outcome::Continues {
                self.leases.keep_all(true);
                backoff = ATTEMPTS.start();
            }
        }

        info!(target: "crdt", "this peer now has the hashes of all old changes");
    }

    async fn request_from_any(&self) -> Outcome {
        for peer in self.client.snapshot_sources() {
            match self.request(peer).await {
                Ok(outcome) => return outcome,
                Err(cause) => debug!(target: "crdt", %peer, "cannot take old hashes: {cause}"),
            }
        }
        Outcome::Paused
    }

    async fn request(&self, peer: PeerId) -> Result<Outcome, Failure> {
        let Some(request) = self.client.read(deferred::request).await? else {
            return Ok(Outcome::Paused);
        };
        let request = Request::History(request);
        let mut response = Response::of_context(&self.client.network, peer, &request).await?;

        let mut outcome = Outcome::Paused;
        while *self.has_deferred.borrow() {
            let page: HistoryPage = match response.next_context().await? {
                Frame::History(page) => page,
                Frame::End => return Ok(outcome),
                _ => return Err(BadResponse::Missing("hashes").into()),
            };

            outcome = match page.next {
                Some(_) => Outcome::Continues,
                None => Outcome::Paused,
            };
            self.client
                .submit_context(ContextStep::History(page))
                .await?;
        }
        Ok(Outcome::Paused)
    }
}
