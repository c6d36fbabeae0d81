//! The cluster as a guest sees it: a pinset with only her own claims. A guest is a token with the
//! scope `own`.
//!
//! The pins of other parties look like CIDs that are not pinned. She gets neither `Operations` nor
//! `Access`, so whatever is added to those is closed to her.

mod api;
mod files;
mod quota;
mod sorted;

use std::sync::Arc;

use cluster_api::{ClusterApi, Error, Items, Result};
use cluster_types::{
    CLAIM_PREFIX, Cid, Claim, ClaimSize, GlobalPinInfo, MAX_PAGE_PINS, Party, Pin, PinInfoShort,
    PinMode, PinOptions, PinQuery, PinSort, PinType, PinTypes,
};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use state::Cursor;

use crate::Cluster;

/// A handle to the cluster for one token.
#[derive(Clone)]
struct Guest(Cluster);

fn refused<T>() -> Result<T> {
    Err(Error::forbidden(
        "a token with the scope own can only add, list and remove its own pins",
    ))
}

fn refused_items<T: Send + 'static>() -> Items<T> {
    stream::iter([refused()]).boxed()
}

impl Cluster {
    /// Returns the API of a party that sees and removes only its own claims.
    pub fn limited_to_own_pins(&self, party: Party) -> Arc<dyn ClusterApi> {
        let mut cluster = self.clone();
        cluster.caller.party = party;
        cluster.caller.is_guest = true;
        Arc::new(Guest(cluster))
    }
}

impl Guest {
    /// Streams the token's pins in the order of the pinset. Some before the cursor may be among
    /// them.
    fn pins_after(&self, types: PinTypes, after: Option<Cursor>) -> Items<Pin> {
        let this = self.clone();
        let key = format!("{CLAIM_PREFIX}{}", self.0.caller.party);
        let pins = if types.matches(PinType::Data) {
            self.0.peer.reader.with_key(key, after)
        } else {
            self.0.allocations(types)
        };
        self.with_refused(pins)
            .try_filter(move |pin| future::ready(types.matches(pin.pin_type)))
            .try_filter_map(move |pin| future::ok(this.view(pin)))
            .boxed()
    }

    /// Streams the pins from which the page of a query is chosen, and returns how many matches are
    /// enough. Only a page in the order of the pinset can be found without reading all.
    fn candidates(&self, query: &PinQuery) -> Result<(Items<Pin>, usize)> {
        if query.order() != PinSort::Cid || query.is_descending {
            return Ok((self.allocations(query.types), usize::MAX));
        }

        let position = query.position().map_err(Error::bad_request)?;
        let after = position.as_deref().map(Cursor::at_position);
        let pins = self
            .pins_after(query.types, after)
            .try_filter(move |pin| future::ready(PinSort::Cid.place(pin) > position));

        // One more shows that there is a next page.
        let limit = query.limit.unwrap_or(MAX_PAGE_PINS);
        Ok((pins.boxed(), limit.saturating_add(1)))
    }

    /// Returns the statuses of a few dozen of the token's pins, without those that have just gone.
    async fn listed(self, pins: Vec<Pin>, local: bool) -> Result<Vec<GlobalPinInfo>> {
        let cids: Vec<Cid> = pins.into_iter().map(|pin| pin.cid).collect();
        let mut listed = Vec::new();
        for info in self.0.statuses(&cids, local).await {
            listed.extend(self.view_status(info?)?);
        }
        Ok(listed)
    }

    fn claim_on(&self, pin: &Pin) -> Option<Claim> {
        let key = format!("{CLAIM_PREFIX}{}", self.0.caller.party);
        // Most pins are not hers, and this spares decoding their claims.
        if !pin.options.metadata.as_ref()?.contains_key(&key) {
            return None;
        }

        let mut claims = pin.claims().into_iter();
        claims.find(|claim| claim.party == self.0.caller.party && !claim.is_given_up())
    }

    /// Returns a pin with the options and the time of the token's claim, if it has one.
    fn view(&self, pin: Pin) -> Option<Pin> {
        let mut claim = self.claim_on(&pin)?;
        let timestamp = claim.since.unwrap_or(pin.timestamp);
        if matches!(claim.size, ClaimSize::Pending(_) | ClaimSize::Refused(_)) {
            claim.options.mode = PinMode::Recursive;
        }

        let mut own = pin.as_asked_by(claim);
        own.options.pin_update = None;
        own.timestamp = timestamp;
        Some(own)
    }

    fn own(&self, read: Result<Pin>) -> Result<Pin> {
        self.view(read?).ok_or_else(Error::not_found)
    }

    /// Like [`Self::own`], but a pin that has been refused is found too.
    fn own_or_refused(&self, cid: &Cid, read: Result<Pin>) -> Result<Pin> {
        match self.own(read) {
            Err(cause) if cause.is_not_found() => {
                let refused = self.0.layer.undo.refused_pin(&self.0.caller.party, cid)?;
                self.own(refused.ok_or(cause))
            }
            own => own,
        }
    }

    /// Returns the whole pin on which the token has a claim, or else its refused pin.
    fn whole(&self, cid: &Cid) -> Result<Option<Pin>> {
        let pin = self.0.peer.reader.get_local(cid)?;
        match pin.filter(|pin| self.claim_on(pin).is_some()) {
            Some(pin) => Ok(Some(pin)),
            None => self.0.layer.undo.refused_pin(&self.0.caller.party, cid),
        }
    }

    /// Returns a status with the options of the token's claim, if it has one on that pin.
    fn view_status(&self, info: GlobalPinInfo) -> Result<Option<GlobalPinInfo>> {
        let Some(cid) = info.cid else { return Ok(None) };
        let Some(pin) = self.whole(&cid)? else {
            return Ok(None);
        };

        let info = self.with_measurement(info, &pin);
        Ok(self.view(pin).map(|pin| with_options(info, pin)))
    }

    /// An update of another pin would copy the options of its other parties.
    fn check_update(&self, options: &PinOptions) -> Result<()> {
        match options.pin_update {
            Some(_) => Err(Error::forbidden(
                "a token with the scope own cannot update a pin; pin the new CID instead",
            )),
            None => Ok(()),
        }
    }
}

fn with_options(
    mut info: GlobalPinInfo,
    Pin {
        options, timestamp, ..
    }: Pin,
) -> GlobalPinInfo {
    for (peer, row) in std::mem::take(&mut info.peer_map).iter() {
        // An earlier time would tell when another party has pinned the content.
        info.peer_map.insert(
            peer.clone(),
            PinInfoShort {
                timestamp: row.timestamp.max(timestamp),
                ..row.clone()
            },
        );
    }

    GlobalPinInfo {
        name: options.name,
        metadata: options.metadata,
        origins: options.origins,
        created: timestamp,
        ..info
    }
}
