//! Keeps the logs of removed pins within their limits, and deletes old records whose content is
//! gone.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_api::Result;
use cluster_types::go::time::{self, Time};
use cluster_types::{ContentState, Party, Pin, PinType};
use futures::TryStreamExt as _;
use state::removed::{Log, Position};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::{PAGE_RECORDS, Undo};

/// Shortest interval at which the records that exceed the limits are deleted.
const TRIM_EVERY: Duration = Duration::from_secs(60);

/// After a trim, the next one also waits this many times its duration.
const TRIM_PAUSE_FACTOR: u32 = 100;

/// Interval at which a peer with an embedded node looks for old records whose content is gone.
const PRUNE_EVERY: time::Duration = time::Duration::from_hours(24);

/// Number of the oldest records of a log whose content is looked for at a time.
const PRUNE_RECORDS: usize = 1000;

/// Pause after each such search, which leaves the daemons' time to the pins.
const PRUNE_PAUSE: Duration = Duration::from_millis(20);

/// Which limit a record counts against. No class can push out the records of another.
#[derive(PartialEq, Eq, Hash)]
pub(super) enum Class {
    Users,
    Parts,
    /// The pins of this guest that have expired or were taken down.
    Guest(Party),
    /// The pins of other tokens and of secrets.
    Restricted,
}

impl Class {
    pub(super) fn of(pin: &Pin) -> Self {
        if matches!(pin.pin_type, PinType::Shard | PinType::ClusterDag) {
            return Self::Parts;
        }

        let mut claims = pin.claims();
        if !claims.iter().all(|claim| claim.party.is_restricted()) {
            return Self::Users;
        }

        let has_only_guests = claims.iter().all(|claim| claim.is_guest);
        match claims.pop() {
            Some(claim) if has_only_guests => Self::Guest(claim.party),
            _ => Self::Restricted,
        }
    }
}

impl Undo {
    pub(super) async fn run_upkeep(self: Arc<Self>) {
        let mut pause = TRIM_EVERY;
        let mut pruned_at = Time::ZERO;

        loop {
            sleep(pause).await;
            let started_at = Instant::now();
            if let Err(cause) = self.trim().await {
                warn!(target: "cluster", "cannot forget the oldest removed pins: {cause}");
            }
            pause = TRIM_EVERY.max(started_at.elapsed() * TRIM_PAUSE_FACTOR);

            // Only the embedded node collects garbage without a request through the cluster.
            let has_collected = self.has_collected.swap(false, Ordering::SeqCst);
            let is_due = self.ipfs.is_embedded() && pruned_at.add(PRUNE_EVERY) <= Time::now();
            if has_collected || is_due {
                pruned_at = Time::now();
                if let Err(cause) = self.prune().await {
                    warn!(target: "cluster", "cannot forget the pins that are gone: {cause}");
                }
            }
        }
    }

    /// Deletes the records that are too old or too many.
    async fn trim(self: &Arc<Self>) -> Result<()> {
        for log in self.read(Log::all).await? {
            self.trim_log(&log).await?;
        }
        Ok(())
    }

    async fn trim_log(self: &Arc<Self>, log: &Log) -> Result<()> {
        let horizon = self.horizon(log, None);
        let max_pins = self.limits.max_pins;
        let count = |n_records: u64, _| std::future::ready(Ok(n_records + 1));
        let is_full = self.positions(log).try_fold(0, count).await? > max_pins;

        let mut n_kept = HashMap::<Class, u64>::new();
        let mut pages = self.positions(log).try_chunks(PAGE_RECORDS);
        while let Some(page) = pages.try_next().await.map_err(|failure| failure.1)? {
            // The class of a record matters only if one of the limits can be exceeded.
            let classes = if is_full && *log == Log::Cluster {
                self.classes_of(page.clone()).await?
            } else {
                page.iter().map(|_| Class::Users).collect()
            };

            let mut surplus = Vec::new();
            for (position, class) in page.into_iter().zip(classes) {
                let n_kept = n_kept.entry(class).or_default();
                *n_kept += 1;
                if *n_kept > max_pins || position.time() <= horizon {
                    surplus.push(position);
                }
            }
            self.forget_all(log, surplus).await?;
        }
        Ok(())
    }

    async fn classes_of(&self, page: Vec<Position>) -> Result<Vec<Class>> {
        self.read(move |view| {
            let mut classes = Vec::new();
            for position in page {
                let record = match position.cid() {
                    Some(cid) => Log::Cluster.get(view, &cid)?,
                    None => None,
                };
                classes.push(record.map_or(Class::Users, |record| Class::of(&record.pin)));
            }
            Ok(classes)
        })
        .await
    }

    /// Deletes the old records whose content is gone.
    async fn prune(self: &Arc<Self>) -> Result<()> {
        for log in self.read(Log::all).await? {
            // The oldest content goes first, so the search ends where most of it is still there.
            while self.prune_oldest(&log).await? > PRUNE_RECORDS / 2 {}
        }
        Ok(())
    }

    /// Looks for the content of a log's oldest records, and returns how many it has deleted.
    async fn prune_oldest(self: &Arc<Self>, log: &Log) -> Result<usize> {
        let mut oldest = VecDeque::new();
        let mut positions = self.positions(log);
        while let Some(position) = positions.try_next().await? {
            if self.ends_with_content(position.time()) {
                oldest.push_front(position);
                oldest.truncate(PRUNE_RECORDS);
            }
        }

        let mut gone = Vec::new();
        for position in oldest {
            let Some(cid) = position.cid() else { continue };
            let log = log.clone();
            // An unknown result keeps the record, because an offline daemon may have the content.
            if let Some(record) = self.read(move |view| log.get(view, &cid)).await?
                && self.look_for_root(&record.pin).await == ContentState::Missing
            {
                gone.push(position);
            }
            sleep(PRUNE_PAUSE).await;
        }

        let n_gone = gone.len();
        self.forget_all(log, gone).await?;
        Ok(n_gone)
    }

    async fn forget_all(&self, log: &Log, positions: Vec<Position>) -> Result<()> {
        if positions.is_empty() {
            return Ok(());
        }

        let log = log.clone();
        self.write(move |t| {
            let mut positions = positions.iter();
            positions.try_for_each(|position| log.forget_at(t, position))
        })
        .await
    }
}
