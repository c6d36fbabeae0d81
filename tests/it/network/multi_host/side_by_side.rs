//! Compares a bare node with Kubo on the simulated public network, for `SIDE_BY_SIDE_MINUTES`.
//!
//! Each side has default settings and a home router of its own. Both run every operation at the
//! same time, so other load on the machine slows them equally. Every pair in these modules has the
//! node first and Kubo second.
//!
//! The first quarter of the run has the restarts. Each other quarter repeats the same conditions,
//! so the processes warm up in the second, and the third and fourth should use equal resources.

mod conditions;
mod operations;
mod resources;
mod timings;

use std::time::Duration;

use cluster_compat::testing::skip;
use futures::future::join_all;
use test_support::setting;
use tokio::time::{Instant, sleep, sleep_until};

use self::conditions::{Condition, Side};
use self::operations::{Operation, Partners};
use self::resources::Usage;
use self::timings::{Timing, Timings};
use super::internet::Internet;
use super::internet::crowd::Crowd;
use super::internet::daemon::Program;

const ONE_WAY_DELAY: Duration = Duration::from_millis(25);
const LIVE_SERVERS: u32 = 120;
const DEAD_SERVERS: u32 = 30;

/// A shorter run has only the first two quarters, and does not check the growth of resources.
const MIN_FULL_RUN: Duration = Duration::from_secs(30 * 60);

/// The minimum length of a round, in which each operation runs once.
const ROUND_EVERY: Duration = Duration::from_secs(30);

/// The pause between the starts of two operations, so that they rarely compete for the CPU.
const OPERATION_EVERY: Duration = Duration::from_secs(2);

#[tokio::test(flavor = "multi_thread")]
async fn node_keeps_up_with_kubo() {
    let Some(minutes) = setting("SIDE_BY_SIDE_MINUTES") else {
        return skip("SIDE_BY_SIDE_MINUTES is not set");
    };
    let Some(mut run) = Run::start().await else {
        return;
    };

    let length = Duration::from_secs(minutes * 60);
    let is_full = length >= MIN_FULL_RUN;
    let n_quarters = if is_full { 4 } else { 2 };
    let mut earlier = Usage::default();
    let mut later = run.quarter(&Condition::OPENING, length / n_quarters).await;
    for n in 2..=n_quarters {
        earlier = later;
        later = run
            .quarter(&Condition::CYCLE, length * n / n_quarters)
            .await;
    }

    run.timings.print_table();
    let mut failures = run.timings.failures();
    if is_full {
        resources::print_table(&[("third quarter", &earlier), ("last quarter", &later)]);
        failures.extend(resources::failures(&earlier, &later));
    } else {
        resources::print_table(&[("second half", &later)]);
        println!("\nThe run is too short to check the growth of resources.");
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

struct Run {
    sides: [Side; 2],
    partners: Partners,
    internet: Internet,
    timings: Timings,
    started_at: Instant,
}

impl Run {
    async fn start() -> Option<Self> {
        let mut internet = Internet::with_kubo()?;
        println!("The logs are in {}.", internet.log_dir().display());
        internet.add_delay(ONE_WAY_DELAY).await?;
        let crowd = Crowd::start(&mut internet, LIVE_SERVERS, DEAD_SERVERS).await?;

        let partners = Partners::start(&internet, crowd).await;
        let sides = tokio::join!(
            Side::start(&internet, Program::Node, "node"),
            Side::start(&internet, Program::Kubo, "kubo"),
        );
        Some(Self {
            sides: sides.into(),
            partners,
            internet,
            timings: Timings::default(),
            started_at: Instant::now(),
        })
    }

    /// Shares the time until the run has lasted `until` among the conditions. Each gets at least
    /// one round, even if that takes longer.
    async fn quarter(&mut self, conditions: &[Condition], until: Duration) -> Usage {
        let mut usage = Usage::default();
        for (i, &condition) in conditions.iter().enumerate() {
            let n_left = u32::try_from(conditions.len() - i).unwrap();
            let share = until.saturating_sub(self.started_at.elapsed()) / n_left;
            self.phase(condition, Instant::now() + share, &mut usage)
                .await;
        }
        usage
    }

    async fn phase(&mut self, condition: Condition, ends_at: Instant, usage: &mut Usage) {
        println!("{} begins", self.label(condition));
        let [node, kubo] = &mut self.sides;
        tokio::join!(
            node.enter(condition, &self.internet),
            kubo.enter(condition, &self.internet)
        );

        loop {
            let next_round_at = Instant::now() + ROUND_EVERY;
            self.round(condition).await;
            sleep_until(next_round_at.min(ends_at)).await;

            let sample = usage.sample(&self.sides).await;
            println!("{} {sample}", self.label(condition));
            if Instant::now() >= ends_at {
                break;
            }
        }

        for side in &self.sides {
            side.leave(condition);
        }
    }

    async fn round(&mut self, condition: Condition) {
        let mut comparisons = Vec::new();
        let mut pause = Duration::ZERO;
        for operation in Operation::ALL {
            if operation.is_possible(condition) {
                comparisons.push(self.compare_after(pause, operation, condition));
                pause += OPERATION_EVERY;
            }
        }

        let timings = join_all(comparisons).await;
        self.timings.extend(timings);
    }

    async fn compare_after(
        &self,
        pause: Duration,
        operation: Operation,
        condition: Condition,
    ) -> Timing {
        sleep(pause).await;

        let daemons = self.sides.each_ref().map(|side| &side.daemon);
        let outcomes = self.partners.compare(operation, daemons).await;
        let timing = Timing {
            label: self.label(condition),
            operation,
            outcomes,
        };
        println!("{timing}");
        timing
    }

    /// Returns the start of a line of output: the time of day, as in the logs, and the condition.
    fn label(&self, condition: Condition) -> String {
        let seconds = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
        format!(
            "{:02}:{:02}:{:02} (minute {:2}) {:19}",
            seconds / 3600 % 24,
            seconds / 60 % 60,
            seconds % 60,
            self.started_at.elapsed().as_secs() / 60,
            format!("{condition:?}")
        )
    }
}
