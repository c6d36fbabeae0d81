//! Combines the local pinset with the peers' statuses. The pinset decides whether a pin exists and
//! what its options are, because other peers may not have received the latest write yet.

use std::sync::Arc;

use cluster_api::listing::in_batches;
use cluster_api::{ClusterApi, Items, Result};
use cluster_types::{Cid, GlobalPinInfo, Party, PartyKind, Pin, ReplicaCount};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::convert;
use super::types::Status;

/// Maximum number of batches of statuses that one request asks for at a time.
const MAX_CONCURRENT_BATCHES: usize = 4;

/// A pin with the options that one client sees, its statuses on the peers, and its status in this
/// API.
pub(super) struct Found {
    pub(super) info: GlobalPinInfo,
    pub(super) status: Status,
    /// Why the pin has failed, or empty.
    pub(super) details: String,
}

/// The pins as one client sees them.
#[derive(Clone)]
pub(super) struct Lookup {
    pub(super) api: Arc<dyn ClusterApi>,
    /// The client's party.
    pub(super) party: Party,
    /// Whether the members ignore this peer, so that it cannot tell which pins they have.
    pub(super) is_untrusted: bool,
}

impl Lookup {
    /// Returns a pin with the options of the client's own claim, if it has one, and without the
    /// marks of claims.
    pub(super) fn shown(&self, pin: Pin) -> Pin {
        if pin.options.has_marks() {
            let mut claims = pin.claims();
            let own = claims.iter().position(|claim| claim.party == self.party);
            return pin.as_asked_by(claims.swap_remove(own.unwrap_or(0)));
        }
        pin
    }

    /// Returns the status of a pin, or `None` if the client does not see it.
    pub(super) async fn status(&self, cid: Cid) -> Result<Option<Found>> {
        let Some(pin) = visible(self.api.submitted_allocation(cid).await)? else {
            return Ok(None);
        };

        let info = self.api.status(cid, false).await?;
        Ok(Some(self.judge(info, pin).await))
    }

    /// Streams the statuses of those of `cids` that the client sees, in order. Each peer is asked
    /// about many at a time.
    pub(super) fn statuses(&self, cids: Vec<Cid>) -> Items<Found> {
        let api = Arc::clone(&self.api);
        let pins = stream::iter(cids).filter_map(move |cid| {
            let api = Arc::clone(&api);
            async move { visible(api.allocation(cid).await).transpose() }
        });

        let lookup = self.clone();
        in_batches(pins.boxed())
            .map_ok(move |pins| lookup.clone().judge_batch(pins))
            .try_buffered(MAX_CONCURRENT_BATCHES)
            .map_ok(|found| stream::iter(found).map(Ok))
            .try_flatten()
            .boxed()
    }

    async fn judge_batch(self, pins: Vec<Pin>) -> Result<Vec<Found>> {
        let cids: Vec<Cid> = pins.iter().map(|pin| pin.cid).collect();
        let infos = self.api.statuses(&cids, false).await;

        let mut found = Vec::new();
        for (info, pin) in infos.into_iter().zip(pins) {
            match info {
                Ok(info) => found.push(self.judge(info, pin).await),
                // The client's claim has just been removed.
                Err(cause) if cause.is_not_found() => {}
                Err(cause) => return Err(cause),
            }
        }
        Ok(found)
    }

    /// Completes a status from a listing, or returns `None` if the client does not see its pin.
    pub(super) async fn complete(&self, info: GlobalPinInfo) -> Result<Option<Found>> {
        let Some(cid) = info.cid else { return Ok(None) };
        let Some(pin) = visible(self.api.allocation(cid).await)? else {
            return Ok(None);
        };

        Ok(Some(self.judge(info, pin).await))
    }

    pub(super) async fn judge(&self, info: GlobalPinInfo, pin: Pin) -> Found {
        let mut count = self.api.listed_replica_count(&pin, &info).await;
        let Pin {
            options,
            timestamp,
            cid,
            ..
        } = self.shown(pin);

        // The replicas are those of the whole pin, but the minimum is that of the client's claim.
        if let Ok(min @ 1..) = u64::try_from(options.replication_factor_min) {
            count.minimum = count.minimum.min(min);
        }
        let status = match convert::status_of(&count) {
            // The request reaches the cluster once a member trusts this peer.
            Status::PINNED if self.is_untrusted => Status::QUEUED,
            status => status,
        };

        let info = GlobalPinInfo {
            cid: Some(cid),
            name: options.name,
            metadata: options.metadata,
            origins: options.origins,
            created: timestamp,
            ..info
        };
        Found {
            details: self.details(&count, status),
            info,
            status,
        }
    }

    /// Returns why a pin has failed. Only a token is told, because Go peers accept none, and their
    /// responses have no such field.
    fn details(&self, count: &ReplicaCount, status: Status) -> String {
        if status != Status::FAILED || self.party.kind() != PartyKind::Token {
            return String::new();
        }

        let failed = count.lacking.iter().find(|peer| !peer.error.is_empty());
        failed.map(|peer| peer.error.clone()).unwrap_or_default()
    }
}

/// Converts the result of reading a pin to the pin, if it exists and is not internal.
pub(super) fn visible(read: Result<Pin>) -> Result<Option<Pin>> {
    match read {
        Ok(pin) => Ok(Some(pin).filter(|pin| !pin.is_internal())),
        Err(cause) if cause.is_not_found() => Ok(None),
        Err(cause) => Err(cause),
    }
}
