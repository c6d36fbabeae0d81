//! Claims this peer's earlier pins in a lower Rust cluster.
//!
//! A pin that was made while either side ran Go belongs to the lower cluster's own users, who could
//! remove it. Another `pin/add` adds this peer's claim.

use std::sync::Arc;
use std::time::Duration;

use cluster_types::Cid;
use cluster_types::backoff::Policy;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use store::{Table, kv, meta};
use tokio::time::Instant;
use tracing::warn;

use crate::{Error, Shared};

/// The pauses between two attempts to claim all pins.
const BACKOFF: Policy = Policy::new(Duration::from_secs(10), Duration::from_hours(1));
/// Maximum number of concurrent requests.
const MAX_CONCURRENT: usize = 8;

/// Decides when the pins are claimed.
pub(super) struct Claims {
    /// Whether a pin can be older than the lower cluster's claims.
    has_earlier_pins: bool,
    n_failures: u32,
    retry_at: Instant,
}

impl Claims {
    pub(super) fn new(has_earlier_pins: bool) -> Self {
        Self {
            has_earlier_pins,
            n_failures: 0,
            retry_at: Instant::now(),
        }
    }

    /// Claims all pins, unless that has been done since the lower cluster last ran Go.
    pub(super) async fn update(&mut self, shared: &Arc<Shared>) {
        if Instant::now() < self.retry_at {
            return;
        }

        if let Err(cause) = Box::pin(self.try_update(shared)).await {
            warn!(target: "pintracker", "claiming this peer's pins in the lower cluster: {cause}");
            self.retry_at = Instant::now() + BACKOFF.delay(self.n_failures);
            self.n_failures = self.n_failures.saturating_add(1);
        }
    }

    async fn try_update(&mut self, shared: &Arc<Shared>) -> Result<(), Error> {
        let key = meta::LOWER_PINS_CLAIMED;
        let is_done = kv::read(&*shared.kv, |view| {
            Ok::<_, store::Error>(view.get(Table::Meta, key)?.is_some())
        });
        let is_done = is_done.map_err(state::Error::from)?;

        if !shared.ipfs.merges_pins() {
            self.has_earlier_pins = true;
            if is_done {
                shared
                    .write(move |t| t.delete(Table::Meta, key).map(drop))
                    .await?;
            }
        } else if !is_done {
            if self.has_earlier_pins {
                claim_all(shared).await?;
            }
            shared.write(move |t| t.put(Table::Meta, key, b"")).await?;
        }
        Ok(())
    }
}

/// Tries every pin, and returns the first error.
async fn claim_all(shared: &Shared) -> Result<(), Error> {
    let mut outcome = Ok(());
    let mut pages = shared.pinset.pages();

    while let Some(page) = pages.try_next().await? {
        let mut claimed = stream::iter(page)
            .map(|pin| claim(shared, pin.cid))
            .buffer_unordered(MAX_CONCURRENT);
        while let Some(result) = claimed.next().await {
            outcome = outcome.and(result);
        }
    }
    outcome
}

async fn claim(shared: &Shared, cid: Cid) -> Result<(), Error> {
    // The pin may have been removed since its page was read. A worker requests an unconfirmed one.
    let pin = shared.pinset.get(&cid)?;
    let Some(mut pin) = pin.filter(|pin| shared.is_confirmed(pin)) else {
        return Ok(());
    };

    pin.options.pin_update = None;
    pin.options.origins = None;
    Ok(shared.ipfs.pin(&pin).await?)
}
