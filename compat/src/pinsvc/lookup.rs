//! Combines the local pinset with the peers' statuses. The pinset decides whether a pin exists and what its options are,
//! because other peers may not have received the latest write yet.

use std::sync::Arc;

use super::convert;
use crate::api::{ClusterApi, ErrorKind, Result};
use crate::types::{Cid, GlobalPinInfo, Party, Pin, TrackerStatus};

/// The pins as one client sees them.
#[derive(Clone)]
pub(super) struct Lookup {
    pub(super) api: Arc<dyn ClusterApi>,
    /// The client's party.
    pub(super) party: Party,
    /// Whether the root of a sharded pin counts as pinned. Otherwise it has no status in this API.
    pub(super) shows_sharded: bool,
}

impl Lookup {
    /// Returns a pin with the options of the client's own claim, if it has one, and without the marks of claims.
    pub(super) fn shown(&self, mut pin: Pin) -> Pin {
        if pin.options.has_marks() {
            let mut claims = pin.claims();
            let own = claims.iter().position(|claim| claim.party == self.party);
            pin.options = claims.swap_remove(own.unwrap_or(0)).options;
        }
        pin
    }

    /// Returns the status of a pin, or `None` if the client does not see it.
    pub(super) async fn status(&self, cid: Cid) -> Result<Option<GlobalPinInfo>> {
        let Some(pin) = visible(self.api.submitted_allocation(cid).await)? else { return Ok(None) };
        let mut info = self.api.status(cid, false).await?;
        // An allocated peer that has not received or processed the pin yet reports a status that the API lacks.
        for (peer, row) in info.peer_map.iter_mut() {
            let is_allocated =
                pin.allocations.iter().flatten().any(|allocated| allocated.to_string() == *peer);
            let is_unaware =
                convert::from_tracker(row.status).is_none() && row.status != TrackerStatus::SHARDED;
            if is_unaware && (is_allocated || pin.is_pin_everywhere()) {
                row.status = TrackerStatus::PIN_QUEUED;
            }
        }
        Ok(Some(self.with_options(info, pin)))
    }

    /// Corrects a status from a listing, or returns `None` if the client does not see its pin.
    pub(super) async fn correct(&self, info: GlobalPinInfo) -> Result<Option<GlobalPinInfo>> {
        let Some(cid) = info.cid else { return Ok(None) };
        Ok(visible(self.api.allocation(cid).await)?.map(|pin| self.with_options(info, pin)))
    }

    fn with_options(&self, mut info: GlobalPinInfo, pin: Pin) -> GlobalPinInfo {
        for (_, row) in info.peer_map.iter_mut() {
            if self.shows_sharded && row.status == TrackerStatus::SHARDED {
                row.status = TrackerStatus::PINNED;
            }
        }
        let Pin { options, timestamp, cid, .. } = self.shown(pin);
        GlobalPinInfo {
            cid: Some(cid),
            name: options.name,
            metadata: options.metadata,
            origins: options.origins,
            created: timestamp,
            ..info
        }
    }
}

/// Converts the result of reading a pin to the pin, if it exists and is not internal.
pub(super) fn visible(read: Result<Pin>) -> Result<Option<Pin>> {
    match read {
        Ok(pin) => Ok(Some(pin).filter(|pin| !pin.is_internal())),
        Err(cause) if cause.kind == ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(cause),
    }
}
