//! The background jobs of the block store: automatic collection, conversion, compaction and the
//! paced scrub.

use std::time::Duration;

use base::task::Tasks;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::lease::stamp_before;
use super::{Error, gc};
use crate::Repo;
use crate::blocks::scrub::{self, Cursor};
use crate::blocks::{Coverage, compaction, conversion};

/// Interval at which the use of space is compared with the watermark.
const CHECK_SPACE_EVERY: Duration = Duration::from_secs(1);
/// Interval at which packs are checked for whether they must be moved, and the delay after a
/// failure.
const REARRANGE_EVERY: Duration = Duration::from_secs(30);
/// Lowest rate of the scrub, so that a small store is done soon instead of being read a little all
/// the time.
const MIN_SCRUB_BYTES_PER_SECOND: f64 = (1 << 20) as f64;
/// Interval at which the progress of the scrub is saved.
const SAVE_EVERY: Duration = Duration::from_secs(60);

pub fn start(repo: &Repo, scrub_interval: Duration, tasks: &Tasks) {
    if repo.collector().is_automatic() {
        tasks.spawn_until_stopped("node automatic collection", collect_when_due(repo.clone()));
        tasks.spawn_until_stopped("node survey of the trash", survey_when_due(repo.clone()));
    }
    tasks.spawn_until_stopped("node compaction", rearrange(repo.clone()));
    if !scrub_interval.is_zero() {
        tasks.spawn_until_stopped("node scrub", scrub_rounds(repo.clone(), scrub_interval));
    }
}

/// Runs a blocking job once the index is complete, and logs its failure.
async fn run<R: Send + 'static>(
    repo: &Repo,
    job: impl FnOnce(&Repo) -> Result<R, Error> + Send + 'static,
) -> Option<R> {
    while repo.blocks().health.coverage() < Coverage::Complete {
        sleep(CHECK_SPACE_EVERY).await;
    }

    let repo = repo.clone();
    let joined = tokio::task::spawn_blocking(move || job(&repo)).await;
    match joined.unwrap_or(Err(Error::Stopped)) {
        Ok(result) => Some(result),
        Err(Error::Stopped) => None,
        Err(cause) => {
            warn!(
                target: "node",
                "a background job of the block store has failed and will be repeated: {cause}"
            );
            None
        }
    }
}

/// Watches the use of space, and collects garbage when that is due.
async fn collect_when_due(repo: Repo) {
    loop {
        sleep(CHECK_SPACE_EVERY).await;
        run(&repo, |repo| {
            gc::make_space(repo, 0);
            Ok(())
        })
        .await;
    }
}

/// Keeps the figure of the reclaimable space current.
async fn survey_when_due(repo: Repo) {
    loop {
        sleep(CHECK_SPACE_EVERY).await;
        run(&repo, gc::survey_if_due).await;
    }
}

/// Converts the blocks of an earlier release, and empties the packs that are damaged or whose
/// directory has no limit left.
async fn rearrange(repo: Repo) {
    loop {
        run(&repo, |repo| conversion::convert(repo.blocks())).await;
        run(&repo, |repo| compaction::compact(repo.blocks(), None)).await;
        run(&repo, gc::forget_old_unpins).await;
        sleep(REARRANGE_EVERY).await;
    }
}

/// The progress of the scrub. The cursor is `None` between two rounds.
#[derive(Clone, Copy)]
struct Round {
    began_at: u64,
    cursor: Option<Cursor>,
}

impl Round {
    fn encode(self) -> Vec<u8> {
        let cursor = self
            .cursor
            .into_iter()
            .flat_map(|cursor| [cursor.pack, cursor.offset]);
        [self.began_at]
            .into_iter()
            .chain(cursor)
            .flat_map(u64::to_be_bytes)
            .collect()
    }

    fn decode(row: &[u8]) -> Option<Self> {
        let mut numbers = row
            .as_chunks()
            .0
            .iter()
            .map(|number| u64::from_be_bytes(*number));
        let began_at = numbers.next()?;
        let cursor = numbers
            .next()
            .zip(numbers.next())
            .map(|(pack, offset)| Cursor { pack, offset });
        Some(Self { began_at, cursor })
    }

    async fn save(self, repo: &Repo) {
        run(repo, move |repo| repo.set_scrub_progress(self.encode())).await;
    }
}

/// Scrubs the store once per `interval`, at a rate that spreads the reads over it.
async fn scrub_rounds(repo: Repo, interval: Duration) {
    let now = || stamp_before(Duration::ZERO);
    let saved = run(&repo, Repo::scrub_progress)
        .await
        .flatten()
        .and_then(|row| Round::decode(&row));
    let mut round = saved.unwrap_or(Round {
        began_at: now(),
        cursor: None,
    });
    if saved.is_none() {
        round.save(&repo).await;
    }

    let mut saved_at = Instant::now();
    loop {
        let Some(cursor) = round.cursor else {
            let elapsed = Duration::from_micros(now().saturating_sub(round.began_at));
            sleep(interval.saturating_sub(elapsed)).await;
            round = Round {
                began_at: now(),
                cursor: Some(Cursor::default()),
            };
            run(&repo, Repo::scrub_metadata).await;
            continue;
        };

        let started_at = Instant::now();
        let Some(step) = run(&repo, move |repo| scrub::step(repo.blocks(), cursor)).await else {
            sleep(REARRANGE_EVERY).await;
            continue;
        };

        round.cursor = step.map(|(next, _)| next);
        if step.is_none() || saved_at.elapsed() >= SAVE_EVERY {
            round.save(&repo).await;
            saved_at = Instant::now();
        }

        let rate =
            (repo.stat().n_bytes as f64 / interval.as_secs_f64()).max(MIN_SCRUB_BYTES_PER_SECOND);
        let n_bytes = step.map_or(0, |(_, n_bytes)| n_bytes);
        tokio::time::sleep_until(started_at + Duration::from_secs_f64(n_bytes as f64 / rate)).await;
    }
}
