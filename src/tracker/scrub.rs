//! Scrubbing: a rate-limited background check that the daemon can read every block of its pins.
//!
//! Pins are checked one at a time, in pinset order. The cursor is persisted, so that a peer that
//! restarts often still reaches the last pin.

use std::sync::Arc;
use std::time::Duration;

use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{Cid, Pin, PinType};
use kubo::Verified;
use state::Cursor;
use store::{Table, kv};
use tokio::time::Instant;
use tracing::{debug, error, warn};
use wire::key;

use super::Shared;
use super::retry::Failure;

/// Key in [`Table::Meta`] that stores when the current scrub of the pinset started and how far it
/// has got.
const ROUND_KEY: &[u8] = store::meta::TRACKER_SCRUB_ROUND;

/// Number of pins that are read from the pinset at a time.
const N_PER_PAGE: usize = 64;

/// The most time that a crash may cost the scrub, apart from the pin that is being read.
const SAVE_EVERY: Duration = Duration::from_secs(5);

/// The budget of a search for corrupt blocks if scrubbing has none.
const DEFAULT_BUDGET: Duration = Duration::from_hours(1);

/// Delay before a retry if the pinset could not be read or the daemon was unreachable.
const FAILURE_PAUSE: Duration = Duration::from_secs(60);

const DAY: Duration = Duration::from_secs(24 * 3600);

/// How often, and with what time budget, the IPFS daemon is checked for unreadable blocks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    /// Minimum time between the starts of two scrubs of the whole pinset. Zero disables scrubbing.
    pub(super) interval: Duration,
    /// How much time per day the daemon may spend on scrubbing. Zero disables scrubbing.
    pub(super) budget: Duration,
}

impl Pace {
    pub(super) fn of(config: &config::Verify) -> Self {
        Self {
            interval: config.interval.to_std(),
            budget: config.daily_budget.to_std(),
        }
    }

    /// Returns the delay after a check that lasted `took`, which keeps scrubbing within its daily
    /// budget.
    pub(super) fn pause(self, took: Duration) -> Duration {
        let budget = if self.budget.is_zero() {
            DEFAULT_BUDGET
        } else {
            self.budget
        };
        let per_day = DAY.as_secs_f64() / budget.as_secs_f64().clamp(1.0, DAY.as_secs_f64());
        took.mul_f64(per_day - 1.0)
    }
}

/// The outcome of asking the IPFS daemon to verify one pin's blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    /// The IPFS daemon ran the check of the pin's blocks.
    Ran,
    /// The pin did not need a check.
    Skipped,
    /// The daemon could not be reached, or its disk has failed.
    Failed,
}

/// The progress of one scrub of the whole pinset.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Round {
    began_at: Time,
    /// The pinset cursor to continue after, or `None` if no scrub is in progress.
    after: Option<Cursor>,
}

impl Round {
    fn encode(&self) -> Vec<u8> {
        let after = self.after.as_ref().map_or(&[][..], Cursor::as_bytes);
        [&self.began_at.unix_nanos().to_be_bytes(), after].concat()
    }

    /// Decodes the stored progress of a scrub. Returns `None` for a truncated row, which is treated
    /// like a missing one.
    fn decode(row: &[u8]) -> Option<Self> {
        let (began_at, after) = row.split_first_chunk()?;
        let after = (!after.is_empty()).then(|| Cursor::from_bytes(after.to_vec()));
        Some(Self {
            began_at: Time::from_unix_nanos(i64::from_be_bytes(*began_at)),
            after,
        })
    }
}

/// Scrubs the pinset at the given pace.
pub(super) async fn run(shared: Arc<Shared>, pace: Pace) {
    if pace.interval.is_zero() || pace.budget.is_zero() {
        return;
    }
    rounds(&shared, pace).await;
}

async fn rounds(shared: &Arc<Shared>, pace: Pace) {
    let saved = kv::read(&*shared.kv, |view| {
        Ok::<_, store::Error>(view.get(Table::Meta, ROUND_KEY)?.and_then(Round::decode))
    });
    let saved = saved.unwrap_or_else(|cause| {
        warn!(target: "pintracker", "checking pins from the first one on: {cause}");
        None
    });

    let mut round = match saved {
        Some(round) => round,
        // A new peer has only just fetched its pins, so its first scrub starts after a full
        // interval.
        None => {
            save(
                shared,
                Round {
                    began_at: Time::now(),
                    after: None,
                },
            )
            .await
        }
    };

    loop {
        if round.after.is_none() {
            let since = Time::now()
                .unix_nanos()
                .saturating_sub(round.began_at.unix_nanos());
            let since = Duration::from_nanos(u64::try_from(since).unwrap_or(0));
            let pause = pace.interval.saturating_sub(since);
            let _ = tokio::time::timeout(pause, shared.scrub_requested.notified()).await;
            round.began_at = Time::now();
        }
        round = save(shared, finish_round(shared, pace, round).await).await;
    }
}

/// Checks the remaining pins of the current scrub, and returns its final progress record.
async fn finish_round(shared: &Arc<Shared>, pace: Pace, mut round: Round) -> Round {
    let mut saved_at = Instant::now();
    loop {
        let (pins, next) = match page(shared, round.after.clone(), N_PER_PAGE).await {
            Ok(page) => page,
            Err(cause) => {
                error!(target: "pintracker", "checking pins: {cause}");
                tokio::time::sleep(FAILURE_PAUSE).await;
                continue;
            }
        };

        for pin in pins {
            let pause = pace.pause(check(shared, &pin).await);
            if saved_at.elapsed() + pause >= SAVE_EVERY {
                round.after = Some(Cursor::from_bytes(key::of_cid(&pin.cid).into_bytes()));
                round = save(shared, round).await;
                saved_at = Instant::now();
            }
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
        }

        round.after = next;
        if round.after.is_none() {
            return round;
        }
    }
}

/// Checks one pin as soon as the daemon can be reached, and returns how long that took.
async fn check(shared: &Shared, pin: &Pin) -> Duration {
    loop {
        let start = Instant::now();
        match shared.scrub(pin).await {
            Check::Ran => return start.elapsed(),
            Check::Skipped => return Duration::ZERO,
            Check::Failed => tokio::time::sleep(FAILURE_PAUSE).await,
        }
    }
}

/// Reads a page of the pinset on a blocking thread, and returns it with the cursor to continue
/// after.
pub(super) async fn page(
    shared: &Shared,
    after: Option<Cursor>,
    limit: usize,
) -> Result<(Vec<Pin>, Option<Cursor>), state::Error> {
    let pinset = shared.pinset.clone();
    let page = base::task::spawn_blocking(move || pinset.page(after, limit)).await;
    page.unwrap_or_else(|cause| Err(state::Error::Aborted(cause.to_string())))
}

/// Persists the start time and cursor of the current scrub.
async fn save(shared: &Arc<Shared>, round: Round) -> Round {
    let kv = Arc::clone(&shared.kv);
    let row = round.encode();
    let saved = base::task::spawn_blocking(move || {
        kv::write(&*kv, |t| t.put(Table::Meta, ROUND_KEY, &row))
    })
    .await;

    if let Ok(Err(cause)) = saved {
        warn!(target: "pintracker", "noting how far the check of pins is: {cause}");
    }
    round
}

impl Shared {
    /// Checks one pin that the daemon should hold. A damaged pin is marked as failed and scheduled
    /// for repair.
    async fn scrub(&self, pin: &Pin) -> Check {
        let cid = pin.cid;
        let is_elsewhere = pin.pin_type == PinType::Meta || pin.is_remote(&self.peer);
        // If the daemon is the IPFS proxy of another cluster, that cluster's peers scrub their own
        // daemons.
        if is_elsewhere || self.ipfs.is_cluster() || self.lock().ops.get(&cid).is_some() {
            return Check::Skipped;
        }

        if self.require_storage().is_err() {
            return Check::Failed;
        }

        match self.verify(pin).await {
            // A pin that the daemon has lost entirely is not handled here; background
            // reconciliation pins it again.
            Ok(is_whole) => debug!(target: "pintracker", %cid, is_whole, "checked"),
            Err(cause @ kubo::Error::Unreachable { .. }) if !cause.is_late() => {
                return Check::Failed;
            }
            Err(cause @ kubo::Error::Argument(_)) => {
                warn!(target: "pintracker", %cid, "could not be checked: {cause}");
            }
            Err(cause) => debug!(target: "pintracker", %cid, "could not be checked: {cause}"),
        }
        Check::Ran
    }

    /// Reads every block of a pin, and returns whether all are present and unchanged. A damaged pin
    /// is marked as failed.
    pub(super) async fn verify(&self, pin: &Pin) -> Result<bool, kubo::Error> {
        Ok(match self.ipfs.verify_hashes(pin).await? {
            Verified::Whole => true,
            Verified::NotPinned => false,
            Verified::Damaged(message) => {
                self.on_damage_found(pin.cid, message);
                false
            }
        })
    }

    /// Marks an allocated pin as failed and schedules its repair. Returns false for any other pin.
    pub(super) fn on_damaged(&self, cid: Cid, failure: Failure) -> bool {
        let _guard = self.sync_lock();
        // Missing blocks are expected if the pin was removed or allocated to other peers during the
        // check.
        let pin = match self.pinset.get(&cid) {
            Ok(Some(pin)) if !pin.is_remote(&self.peer) => pin,
            Ok(_) => return false,
            Err(cause) => {
                error!(target: "pintracker", %cid, "{cause}");
                return false;
            }
        };
        error!(
            target: "pintracker",
            %cid,
            "blocks of a pin are missing or damaged: {}",
            failure.text
        );

        let jitter = base::task::jitter();
        let mut state = self.lock();
        let is_new = state
            .ops
            .damaged(Arc::new(pin), failure, Time::now(), jitter);
        if is_new && let Some(operation) = state.ops.get(&cid) {
            self.report(operation);
            self.outbox.update(&cid, operation.to_row());
        }
        state.ops.mark_damaged(&cid);
        self.on_failure(state);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scrub_delays_respect_daily_budget() {
        let pause = |budget, took| {
            let pace = Pace {
                interval: DAY,
                budget: Duration::from_secs(budget),
            };
            pace.pause(Duration::from_millis(took)).as_millis()
        };
        assert_eq!(
            (
                pause(8640, 10),
                pause(43_200, 10),
                pause(86_400, 10),
                pause(900_000, 10)
            ),
            (90, 10, 0, 0)
        );
    }

    #[test]
    fn scrub_round_encoding_round_trips() {
        for after in [None, Some(Cursor::from_bytes(b"/KEY".to_vec()))] {
            let round = Round {
                began_at: Time::from_unix(1_700_000_000, 5),
                after,
            };
            assert_eq!(Round::decode(&round.encode()), Some(round));
        }
        assert_eq!(Round::decode(b"short"), None);
    }
}
