//! The claims by which shares into published names keep their content.

use std::sync::Arc;

use base::task::spawn_blocking;
use cluster_api::acknowledgement::Notice;
use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{Cid, Claim, Party, Pin, PinOptions, Token};
use futures::TryStreamExt as _;
use peer::Peer;
use peer::tokens::share::Share;
use peer::writes::{Change, PinWriter, Request};
use state::consensus::{Consensus, operation};

/// The claim of one share.
pub(super) struct Hold {
    pub(super) cid: Cid,
    pub(super) name: String,
    pub(super) token_id: String,
}

impl Hold {
    /// Returns the claim that a share needs while it works.
    pub(super) fn of(share: &Share) -> Option<Self> {
        Some(Self {
            cid: share.content()?,
            name: share.name()?,
            token_id: share.token.id.clone(),
        })
    }
}

/// Makes, lists and ends the claims of shares.
pub(super) struct Holds {
    consensus: Arc<dyn Consensus>,
    writer: Arc<PinWriter>,
}

impl Holds {
    pub(super) fn new(peer: &Peer) -> Self {
        Self {
            consensus: Arc::clone(&peer.consensus),
            writer: Arc::clone(&peer.writer),
        }
    }

    /// Keeps `cid` until the share expires, on the peers of the `version` of `name` that has it.
    pub(super) async fn make(
        &self,
        token: &Token,
        name: &str,
        cid: Cid,
        version: &Pin,
        notice: &Notice,
    ) -> Result<()> {
        let mut options = PinOptions {
            name: token.name.clone(),
            expire_at: token.expires_at.unwrap_or_default(),
            ..PinOptions::default()
        };
        options.set_factors(version.options.factors());

        let mut pin = Pin::new(cid);
        pin.timestamp = Time::now();
        pin.allocations.clone_from(&version.allocations);
        pin.set_claims(vec![Claim::new(Party::share(name, &token.id), options)]);

        // Unlike a new claim, a restore succeeds while some of those peers are offline.
        let mut request = Request::new(cid, Party::users(), Change::Restore(Box::new(pin)));
        request.notice = notice.clone();
        operation(self.writer.apply(request)).await?;
        self.writer.acknowledger.wait_for_record(cid, notice).await
    }

    pub(super) async fn release(&self, hold: &Hold) -> Result<()> {
        let party = Party::share(&hold.name, &hold.token_id);
        let request = Request::new(hold.cid, party, Change::Release);
        match operation(self.writer.apply(request)).await {
            Err(cause) if !cause.is_not_found() => Err(cause),
            _ => Ok(()),
        }
    }

    pub(super) async fn list(&self) -> Result<Vec<Hold>> {
        let pinset = self.consensus.pinset();
        let indexed = spawn_blocking(move || pinset.with_key_prefix(&Party::share_key_prefix()));
        let indexed = indexed.await.map_err(Error::internal)?;
        if let Some(pins) = indexed.map_err(Error::internal)? {
            return Ok(pins.iter().flat_map(holds_on).collect());
        }

        // The index is still being built.
        let mut holds = Vec::new();
        let mut pages = self.consensus.pinset().pages();
        while let Some(pins) = pages.try_next().await.map_err(Error::internal)? {
            holds.extend(pins.iter().flat_map(holds_on));
        }
        Ok(holds)
    }
}

fn holds_on(pin: &Pin) -> Vec<Hold> {
    if !pin.options.has_marks() {
        return Vec::new();
    }

    let hold_of = |claim: &Claim| {
        let (name, token_id) = claim.party.as_share()?;
        Some(Hold {
            cid: pin.cid,
            name: name.to_owned(),
            token_id: token_id.to_owned(),
        })
    };
    pin.claims().iter().filter_map(hold_of).collect()
}
