//! The activity report: running pins with their download rates, and the queue lengths.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_types::{Activity, Cid, FetchedPin};
use tokio::time::Instant;
use wire::activity::MAX_FETCHING;

use super::operation::Kind;
use super::{Shared, Tracker};

/// Sampling interval for download rates. The daemon reports progress twice a second.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

impl Tracker {
    /// Returns the CIDs of the running pins, oldest first.
    pub fn running_pins(&self) -> Vec<Cid> {
        let pins = self.shared.fetching();
        pins.into_iter().map(|pin| pin.cid).collect()
    }

    /// Returns the current activity. If pins are running, this takes one second to measure their
    /// rates.
    pub async fn activity(&self) -> Activity {
        let shared = &self.shared;
        let began = Instant::now();
        let before = shared.fetching();
        if !before.is_empty() {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }

        let seconds = began.elapsed().as_secs_f64();
        let before: HashMap<Cid, u64> = before
            .into_iter()
            .map(|pin| (pin.cid, pin.blocks))
            .collect();
        let mut fetching = shared.fetching();
        for pin in &mut fetching {
            let n_new = pin
                .blocks
                .saturating_sub(before.get(&pin.cid).copied().unwrap_or(0));
            pin.blocks_per_second = n_new as f64 / seconds;
        }

        let (waiting, next_retry) = {
            let state = shared.lock();
            (state.ops.waiting(), state.ops.next_retry())
        };
        Activity {
            peer: shared.peer,
            peername: shared.peername.clone(),
            error: String::new(),
            fetching,
            waiting,
            next_retry,
        }
    }
}

impl Shared {
    /// Returns the pins that the IPFS daemon is currently fetching, oldest first.
    fn fetching(&self) -> Vec<FetchedPin> {
        let state = self.lock();
        let mut ids: Vec<_> = state.running.keys().copied().collect();
        ids.sort_unstable();

        let pins = ids.into_iter().filter_map(|id| {
            let operation = state
                .ops
                .by_id(id)
                .filter(|operation| operation.kind == Kind::Pin)?;
            let progress = &state.running.get(&id)?.progress;

            Some(FetchedPin {
                cid: operation.pin.cid,
                name: operation.pin.options.name.clone(),
                since: operation.changed_at,
                attempt: operation.n_attempts,
                blocks: progress.n_blocks.load(Ordering::Relaxed),
                blocks_per_second: 0.0,
            })
        });
        pins.take(MAX_FETCHING).collect()
    }
}
