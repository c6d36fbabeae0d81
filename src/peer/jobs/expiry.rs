//! Ends expired claims, and unpins the pins that have no other. Go: `cluster.go`, `StateSync`.
//!
//! Expiry deletes content based on one peer's pinset and clock. A peer therefore expires pins only
//! if it is in contact with a quorum of the members, has caught up with them, and its clock is not
//! ahead of theirs.

use std::collections::HashSet;
use std::sync::Arc;

use cluster_api::Error;
use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{
    Cid, Party, PeerId, Pin, PinType, REVIEW_EXPIRY, REVIEW_KEY, REVIEW_SUCCESSOR,
};
use futures::{StreamExt as _, TryStreamExt as _};
use members::{PinsetSync, PinsetUse};
use placement::{Placement, n_closer};
use state::consensus::Consensus;
use tracing::{error, info, warn};

use crate::handles::Handles;
use crate::membership::members::REQUEST_TIMEOUT;
use crate::pins::reader::PinReader;
use crate::writes::{Change, PinWriter, Request};

/// How long an offline member counts towards the majority that lets pins expire.
const COUNTED_WHILE_OFFLINE: std::time::Duration = std::time::Duration::from_hours(24);

/// Proof that this peer is in contact with a majority of the members and may expire pins.
struct Quorum {
    /// The other members whose clocks agree with this peer's.
    others: Vec<PeerId>,
    /// Pins for which one of the other members has a different version. They are not expired.
    differing: HashSet<Cid>,
}

/// Unpins expired pins.
pub(crate) struct Expiry {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    placement: Placement,
    reader: Arc<PinReader>,
    writer: Arc<PinWriter>,
    sync: Arc<PinsetSync>,
}

impl Expiry {
    pub(crate) fn new(
        handles: &Handles,
        reader: &Arc<PinReader>,
        writer: &Arc<PinWriter>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            placement: handles.placement.clone(),
            reader: Arc::clone(reader),
            writer: Arc::clone(writer),
            sync: Arc::clone(&handles.sync),
        })
    }

    /// Unpins the expired pins that this peer is responsible for. Does nothing on a follower.
    pub(crate) async fn unpin_expired(&self) {
        if !self.config.follower_mode
            && let Err(cause) = self.try_unpin_expired(Time::now()).await
        {
            warn!(target: "cluster", "expired pins are kept for now: {cause}");
        }
    }

    async fn try_unpin_expired(&self, now: Time) -> Result<(), Error> {
        let shared = self.reader.with_metadata(REVIEW_KEY, REVIEW_EXPIRY);
        let waiting = self.reader.with_metadata(REVIEW_KEY, REVIEW_SUCCESSOR);
        let mut pins = self.reader.expired(now).chain(shared).chain(waiting);
        let mut cached_quorum = None;

        while let Some(listed) = pins.try_next().await? {
            // The parts of a sharded pin are skipped here, because they are unpinned together with
            // its root (the meta pin).
            if matches!(listed.pin_type, PinType::Shard | PinType::ClusterDag)
                || !has_expired_claim(&listed, now)
            {
                continue;
            }

            let quorum = match &mut cached_quorum {
                Some(quorum) => quorum,
                None => cached_quorum.insert(Quorum::gather(self).await?),
            };
            let Some(due) = quorum.due_at(self, &listed, now) else {
                continue;
            };

            if listed.is_expired_at(due) {
                info!(
                    target: "cluster",
                    "Unpinning {}: pin expired at {}",
                    listed.cid,
                    listed.options.expire_at
                );
            }

            // The write reads the pin again behind a read barrier, because any member may have
            // edited it meanwhile.
            let request = Request::new(listed.cid, Party::users(), Change::Expire(due));
            if let Err(cause) = self.writer.apply(request).await
                && !cause.is_not_found()
            {
                error!(target: "cluster", "unpinning expired {}: {cause}", listed.cid);
            }
        }
        Ok(())
    }
}

impl Quorum {
    async fn gather(expiry: &Expiry) -> Result<Self, Error> {
        let membership = expiry.placement.membership();
        membership.refresh().await;

        // A member that is offline was stopped on purpose if it is drained, or stays away.
        let mut others = membership.other_writers();
        others.retain(|peer| {
            let is_retired = expiry.placement.peers().is_drained(peer)
                || membership.offline_for(peer) >= Some(COUNTED_WHILE_OFFLINE);
            !membership.is_missing(peer) || !is_retired
        });
        Box::pin(expiry.sync.require_among(PinsetUse::Expire, &others)).await?;
        others.retain(|peer| membership.agrees_on_time(peer));

        let mut differing = HashSet::new();
        for peer in &others {
            let compared = tokio::time::timeout(REQUEST_TIMEOUT, expiry.consensus.differing(*peer))
                .await
                .map_err(|_| Error::internal(format!("{peer} does not respond")))?
                .map_err(|cause| {
                    Error::internal(format!("comparing the pinset with {peer}: {cause}"))
                })?;
            // Comparing pinsets yields `None` for a Go peer, which does not support the comparison.
            differing.extend(compared.into_iter().flatten());
        }
        Ok(Self { others, differing })
    }

    /// If this peer should end expired claims now, returns the time by which they must have
    /// expired. The member whose id is closest to the CID acts first. Every other member waits
    /// twice `state_sync_interval` for each closer one.
    fn due_at(&self, expiry: &Expiry, pin: &Pin, now: Time) -> Option<Time> {
        let turn = expiry.config.state_sync_interval.0.saturating_mul(2);
        let delay = turn.saturating_mul(i64::from(n_closer(&pin.cid, &expiry.peer, &self.others)));
        let due = Time::from_unix_nanos(now.unix_nanos().saturating_sub(delay));

        if self.differing.contains(&pin.cid) || !has_expired_claim(pin, due) {
            return None;
        }
        Some(due)
    }
}

fn has_expired_claim(pin: &Pin, now: Time) -> bool {
    pin.claims().iter().any(|claim| claim.is_expired_at(now))
}
