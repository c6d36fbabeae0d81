//! The claims by which shares into published names keep their content.

use std::sync::Arc;

use base::task::spawn_blocking;
use cluster_api::acknowledgement::Notice;
use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{Claim, Party, Pin, PinOptions, Token};
use futures::TryStreamExt as _;
use peer::Peer;
use peer::tokens::share::Hold;
use peer::writes::{Change, PinWriter, Request};
use state::consensus::{Consensus, operation};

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

    /// Keeps content until its share expires, on the peers of a `version` of its folder.
    pub(super) async fn make(
        &self,
        token: &Token,
        hold: &Hold,
        version: &Pin,
        notice: &Notice,
    ) -> Result<()> {
        let mut options = PinOptions {
            name: token.name.clone(),
            expire_at: token.expires_at.unwrap_or_default(),
            ..PinOptions::default()
        };
        options.set_factors(version.options.factors());

        let cid = hold.cid;
        let mut pin = Pin::new(cid);
        pin.timestamp = Time::now();
        pin.allocations.clone_from(&version.allocations);
        pin.set_claims(vec![Claim::new(hold.party(), options)]);

        // Unlike a new claim, a restore succeeds while some of those peers are offline.
        let mut request = Request::new(cid, Party::users(), Change::Restore(Box::new(pin)));
        request.notice = notice.clone();
        operation(self.writer.apply(request)).await?;
        self.writer.acknowledger.wait_for_record(cid, notice).await
    }

    pub(super) async fn release(&self, hold: &Hold) -> Result<()> {
        let request = Request::new(hold.cid, hold.party(), Change::Release);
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

    let hold_of = |claim: &Claim| Hold::of(pin.cid, &claim.party);
    pin.claims().iter().filter_map(hold_of).collect()
}
