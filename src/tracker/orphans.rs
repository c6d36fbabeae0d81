//! Lists and removes orphans: daemon pins that the pinset does not allocate to this peer.
//!
//! An orphan is attributed to the cluster if it has an outbox row, or if it was recorded as an
//! orphan candidate when the pinset was replaced. Any other pin may belong to another user of the
//! daemon, and is never removed.

use std::sync::Arc;

use cluster_types::{Cid, Orphan, Pin, PinType};
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use store::{kv, orphan_candidates};
use tracing::{info, warn};
use wire::orphan::Wanted;
use wire::{key, pin_pb};

use super::handover::{Handover, Released};
use super::operation::Kind;
use super::status::LISTED_TYPES;
use super::{Error, Shared, Tracker};

/// The error for a request to remove a daemon pin that the cluster did not create.
const NOT_FROM_CLUSTER: &str = "the cluster did not pin it, so it stays: `ipfs pin rm` removes it";
/// The error for a request to remove a daemon pin that is the replica of another peer.
const SHARED: &str =
    "it is allocated to a peer that uses the same IPFS daemon or lower Go cluster, so it stays";
/// The error for a request to remove a daemon pin whose cluster pin was written meanwhile.
const CHANGED: &str = "its pin has just changed, so it stays";

impl Tracker {
    /// Lists orphans (daemon pins that the pinset does not allocate to this peer). With
    /// `wanted.removes`, unpins those that the cluster created and lists only them.
    pub fn orphans(&self, wanted: Wanted) -> BoxStream<'static, Result<Orphan, Error>> {
        let shared = Arc::clone(&self.shared);
        let listed = match wanted.cid {
            None => shared
                .ipfs
                .pin_ls(LISTED_TYPES)
                .map_ok(|(cid, _)| cid)
                .left_stream(),
            Some(cid) => {
                let shared = Arc::clone(&shared);
                let held = async move {
                    let status = shared.ipfs.pin_ls_cid(&cid, -1).await;
                    status
                        .map(|status| status.is_pinned(-1).then_some(cid))
                        .transpose()
                };
                stream::once(held)
                    .filter_map(std::future::ready)
                    .right_stream()
            }
        };

        let orphans = listed.map_err(Error::Listing).try_filter_map(move |cid| {
            let shared = Arc::clone(&shared);
            async move { shared.handle_orphan(cid, wanted).await }
        });
        orphans.boxed()
    }
}

impl Shared {
    /// Lists or removes one daemon pin, as `wanted` asks. Returns `None` if it is not to be listed.
    async fn handle_orphan(&self, cid: Cid, wanted: Wanted) -> Result<Option<Orphan>, Error> {
        // A replica that is kept until its allocated peers have the content is not listed as an
        // orphan. A request to remove it by CID gets an explanation.
        if wanted.cid.is_none() && self.lock().retained.get(&cid).is_some() {
            return Ok(None);
        }
        let Some(orphan) = self.orphan(&cid)? else {
            return Ok(None);
        };

        if !wanted.removes {
            Ok(Some(orphan))
        } else if orphan.from_cluster {
            self.remove_orphan(orphan).await.map(Some)
        } else if wanted.cid.is_some() {
            Ok(Some(Orphan {
                error: NOT_FROM_CLUSTER.into(),
                ..orphan
            }))
        } else {
            Ok(None)
        }
    }

    /// Describes a daemon pin that is not allocated to this peer. Returns `None` if the daemon is
    /// supposed to have the pin.
    fn orphan(&self, cid: &Cid) -> Result<Option<Orphan>, Error> {
        let is_wanted = |pin: &Pin| pin.pin_type == PinType::Meta || !pin.is_remote(&self.peer);
        if self.ipfs.is_temp_pin(cid) || self.pinset.get(cid)?.as_ref().is_some_and(is_wanted) {
            return Ok(None);
        }

        let key = key::of_cid(cid);
        let candidate = kv::read(&*self.kv, |view| {
            let value = orphan_candidates::get(view, key.as_bytes())?;
            // A record that cannot be decoded is no evidence that the cluster created the pin.
            Ok::<_, store::Error>(value.and_then(|value| pin_pb::decode_as(*cid, value).ok()))
        });
        let candidate = candidate
            .map_err(state::Error::from)?
            .filter(|pin| !pin.is_remote(&self.peer));
        let is_pending = self.outbox.get(cid).map_err(state::Error::from)?.is_some();

        Ok(Some(Orphan {
            cid: Some(*cid),
            from_cluster: (is_pending || candidate.is_some())
                && !self.ipfs.is_foreign_pin(cid)?
                && !self.is_operators_pin(cid)?,
            name: candidate.map(|pin| pin.options.name).unwrap_or_default(),
            peer: self.peer,
            peername: self.peername.clone(),
            error: String::new(),
        }))
    }

    async fn remove_orphan(&self, orphan: Orphan) -> Result<Orphan, Error> {
        let Some(cid) = orphan.cid else {
            return Ok(orphan);
        };

        let released = match self.pinset.get(&cid)? {
            None => self.release_unneeded(&cid, None).await,
            Some(pin) if !pin.is_remote(&self.peer) => Ok(Released::Outdated),
            Some(pin) => match self.handover_of(&pin).await {
                Handover::Release(permit) => self.release(&permit, |_| true).await,
                Handover::Share => return Ok(kept(orphan, SHARED)),
                Handover::Retain(retention) => {
                    let waits_for = retention.describe(ToString::to_string);
                    return Ok(kept(
                        orphan,
                        format!("the replica is retained: {waits_for}"),
                    ));
                }
            },
        };

        match released {
            Ok(Released::Unpinned) => {}
            Ok(Released::Outdated) => return Ok(kept(orphan, CHANGED)),
            Err(cause) => {
                warn!(
                    target: "pintracker",
                    %cid,
                    "removing a pin that the pinset does not have: {cause}"
                );
                return Ok(kept(orphan, cause));
            }
        }

        info!(target: "pintracker", "removed the pin of {cid}, which the pinset does not have");
        self.outbox.on_orphan_removed(&cid);

        // The CID may have been added to the pinset during the unpin.
        if let Some(pin) = self
            .pinset
            .get(&cid)?
            .filter(|pin| !pin.is_remote(&self.peer))
        {
            let _guard = self.sync_lock();
            self.submit(Kind::Pin, pin, None, |_| ())?;
        }
        Ok(orphan)
    }
}

/// Returns the row of an orphan that was not removed.
fn kept(orphan: Orphan, cause: impl ToString) -> Orphan {
    Orphan {
        error: cause.to_string(),
        ..orphan
    }
}
