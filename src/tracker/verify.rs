//! The paced check of what the daemon lists as pinned: block by block, one pin after another.
//!
//! The pins are taken in the order of the pinset. How far a round is stands on disk, so that a peer that restarts often
//! gets to the last pin too.

use std::sync::Arc;
use std::time::Duration;

use cluster_compat::config;
use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, Pin, PinType};
use kubo::Verified;
use rand::RngExt as _;
use state::Cursor;
use store::{Table, kv};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, warn};

use super::Shared;

/// Where the place of the round is kept.
const ROUND: &[u8] = store::meta::TRACKER_SCRUB_ROUND;

/// Pins read at a time.
const N_PER_PAGE: usize = 64;

/// Time between two writes of the place.
const SAVE_EVERY: Duration = Duration::from_secs(60);

/// Pause after the pinset could not be read, or the daemon could not be reached.
const FAILURE_PAUSE: Duration = Duration::from_secs(60);

const DAY: Duration = Duration::from_secs(24 * 3600);

/// How often, and how much.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    /// Time from the start of one round to the start of the next, at least. Zero: there are none.
    pub(super) interval: Duration,
    /// How long the daemon may be busy with it in a day. Zero: not at all.
    pub(super) budget: Duration,
}

impl Pace {
    pub(super) fn of(config: &config::Verify) -> Self {
        Self { interval: config.interval.to_std(), budget: config.daily_budget.to_std() }
    }

    /// How long to leave the daemon alone after a check that took so long.
    fn pause(self, took: Duration) -> Duration {
        let per_day = DAY.as_secs_f64() / self.budget.as_secs_f64().clamp(1.0, DAY.as_secs_f64());
        took.mul_f64(per_day - 1.0)
    }
}

/// What became of the check of a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Check {
    /// The daemon was asked.
    Made,
    /// There was no need to ask it.
    Skipped,
    /// The daemon could not be reached.
    Failed,
}

/// A round through the pinset.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Round {
    began_at: Time,
    /// Where it goes on; `None` once it is over.
    after: Option<Cursor>,
}

impl Round {
    fn encode(&self) -> Vec<u8> {
        let after = self.after.as_ref().map_or(&[][..], Cursor::as_bytes);
        [&self.began_at.unix_nanos().to_be_bytes(), after].concat()
    }

    /// A row that is cut short is that of a peer that has checked nothing yet.
    fn decode(row: &[u8]) -> Option<Self> {
        let (began_at, after) = row.split_first_chunk()?;
        let after = (!after.is_empty()).then(|| Cursor::from_bytes(after.to_vec()));
        Some(Self { began_at: Time::from_unix_nanos(i64::from_be_bytes(*began_at)), after })
    }
}

/// Checks pins at this pace until stopped.
pub(super) async fn run(shared: Arc<Shared>, pace: Pace, stop: CancellationToken) {
    if pace.interval.is_zero() || pace.budget.is_zero() {
        return;
    }
    stop.run_until_cancelled(rounds(&shared, pace)).await;
}

async fn rounds(shared: &Arc<Shared>, pace: Pace) {
    let known = kv::read(&*shared.kv, |view| {
        Ok::<_, store::Error>(view.get(Table::Meta, ROUND)?.and_then(Round::decode))
    });
    let known = known.unwrap_or_else(|cause| {
        warn!(target: "pintracker", "checking pins from the first one on: {cause}");
        None
    });
    let mut round = match known {
        Some(round) => round,
        // what a new peer pins has just been fetched
        None => save(shared, Round { began_at: Time::now(), after: None }).await,
    };
    loop {
        if round.after.is_none() {
            let since = Time::now().unix_nanos().saturating_sub(round.began_at.unix_nanos());
            let since = Duration::from_nanos(u64::try_from(since).unwrap_or(0));
            tokio::time::sleep(pace.interval.saturating_sub(since)).await;
            round.began_at = Time::now();
        }
        round = save(shared, go_on(shared, pace, round).await).await;
    }
}

/// Checks all pins that are left of a round; returns the round as it is over.
async fn go_on(shared: &Arc<Shared>, pace: Pace, mut round: Round) -> Round {
    let mut saved_at = Instant::now();
    loop {
        match page(shared, round.after.clone(), N_PER_PAGE).await {
            Ok((pins, next)) => {
                for pin in pins {
                    let mut start = Instant::now();
                    let mut check = shared.verify(&pin).await;
                    while check == Check::Failed {
                        tokio::time::sleep(FAILURE_PAUSE).await;
                        start = Instant::now();
                        check = shared.verify(&pin).await;
                    }
                    if check == Check::Made {
                        tokio::time::sleep(pace.pause(start.elapsed())).await;
                    }
                }
                round.after = next;
            }
            Err(cause) => {
                error!(target: "pintracker", "checking pins: {cause}");
                tokio::time::sleep(FAILURE_PAUSE).await;
                continue;
            }
        }
        if round.after.is_none() {
            return round;
        }
        if saved_at.elapsed() >= SAVE_EVERY {
            round = save(shared, round).await;
            saved_at = Instant::now();
        }
    }
}

/// Some pins of the pinset, and where to go on.
pub(super) async fn page(
    shared: &Shared,
    after: Option<Cursor>,
    limit: usize,
) -> Result<(Vec<Pin>, Option<Cursor>), state::Error> {
    let pinset = shared.pinset.clone();
    let page = tokio::task::spawn_blocking(move || pinset.page(after, limit)).await;
    page.unwrap_or_else(|cause| Err(state::Error::Aborted(cause.to_string())))
}

/// Notes how far a round is.
async fn save(shared: &Arc<Shared>, round: Round) -> Round {
    let (kv, row) = (Arc::clone(&shared.kv), round.encode());
    let saved =
        tokio::task::spawn_blocking(move || kv::write(&*kv, |t| t.put(Table::Meta, ROUND, &row))).await;
    if let Ok(Err(cause)) = saved {
        warn!(target: "pintracker", "noting how far the check of pins is: {cause}");
    }
    round
}

impl Shared {
    /// Checks one pin that the daemon should hold; a damaged one is in error from then on, and fetched again.
    async fn verify(&self, pin: &Pin) -> Check {
        let cid = pin.cid;
        let is_elsewhere = pin.pin_type == PinType::Meta || pin.is_remote(&self.peer);
        // the peers of a cluster below check their own daemons
        if is_elsewhere || self.ipfs.is_cluster() || self.lock().ops.get(&cid).is_some() {
            return Check::Skipped;
        }
        match self.ipfs.verify(pin).await {
            Ok(Verified::Whole) => debug!(target: "pintracker", %cid, "every block is there"),
            // the recover of lost pins sees to it
            Ok(Verified::NotPinned) => debug!(target: "pintracker", %cid, "not pinned on the daemon"),
            Ok(Verified::Damaged(message)) => self.on_damaged(cid, message),
            Err(cause @ kubo::Error::Unreachable { .. }) if !cause.is_late() => return Check::Failed,
            Err(cause) => debug!(target: "pintracker", %cid, "could not be checked: {cause}"),
        }
        Check::Made
    }

    fn on_damaged(&self, cid: Cid, message: String) {
        let _turn = self.looking();
        // one that was removed or went to other peers meanwhile may well miss blocks
        match self.pinset.get(&cid) {
            Ok(Some(pin)) if !pin.is_remote(&self.peer) => {
                error!(target: "pintracker", %cid, "blocks of a pin are missing or damaged: {message}");
                let chance = rand::rng().random_range(0.0..1.0);
                let mut state = self.lock();
                if state.ops.damaged(Arc::new(pin), message, Time::now(), chance)
                    && let Some(operation) = state.ops.get(&cid)
                {
                    self.report(operation);
                    self.journal.keep(&cid, operation.to_row());
                }
                self.on_failure(state);
            }
            Ok(_) => {}
            Err(cause) => error!(target: "pintracker", %cid, "{cause}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_keep_to_the_budget_of_a_day() {
        let pause = |budget, took| {
            let pace = Pace { interval: DAY, budget: Duration::from_secs(budget) };
            pace.pause(Duration::from_millis(took)).as_millis()
        };
        assert_eq!(
            (pause(8640, 10), pause(43_200, 10), pause(86_400, 10), pause(900_000, 10)),
            (90, 10, 0, 0)
        );
    }

    #[test]
    fn a_round_is_read_as_it_was_written() {
        for after in [None, Some(Cursor::from_bytes(b"/KEY".to_vec()))] {
            let round = Round { began_at: Time::from_unix(1_700_000_000, 5), after };
            assert_eq!(Round::decode(&round.encode()), Some(round));
        }
        assert_eq!(Round::decode(b"short"), None);
    }
}
