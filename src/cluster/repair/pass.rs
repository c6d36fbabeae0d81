//! One pass over the pinset: what is due, and the repairs of it.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, Metric, PeerId, Pin};
use futures::StreamExt as _;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::super::Cluster;
use super::super::closest::n_closer;
use super::plan::{refill, standing};
use super::watch::At;
use super::{PINGS_PER_TURN, TICKS_PER_PING, log_vanished};
use crate::allocator::{AllocateArgs, candidates};
use crate::consensus::{self, Replacement};
use crate::observe::metrics;
use crate::tracker::Mark;

/// Longest time without a pass.
const PASS_EVERY: Duration = Duration::from_secs(3600);

/// Pins that are remembered for repair in one pass; where more are due, those with the fewest copies, and another pass
/// follows.
const MAX_FOUND: usize = 50_000;

/// Pins that are written together: one node of the CRDT, one entry of the log.
const MAX_TOGETHER: u64 = 64;

/// Pages of the pinset that are read at once where pins are only counted.
const PAGES_AT_ONCE: u32 = 40;

/// The pause before each further page grows by this much, up to the longest: 100,000 pins take 20 seconds, a million six
/// minutes, ten million an hour.
const PAGE_PAUSE: Duration = Duration::from_millis(1);
const MAX_PAGE_PAUSE: Duration = Duration::from_millis(200);

/// What a pass has found.
#[derive(Default)]
struct Found {
    /// Pins that are due, by the number of their copies.
    due: BTreeMap<usize, Vec<Cid>>,
    n_due: usize,
    /// When the next pin is due that was not yet.
    next: Option<At>,
    /// Whether there were more than fit.
    is_cut: bool,
    /// Pins with fewer copies than their minimum, and than their maximum.
    n_below_min: i64,
    n_below_max: i64,
}

impl Found {
    fn add(&mut self, n_copies: usize, cid: Cid) {
        if self.n_due == MAX_FOUND {
            self.is_cut = true;
            let Some(mut last) = self.due.last_entry() else { return };
            if *last.key() <= n_copies {
                return;
            }
            last.get_mut().pop();
            if last.get().is_empty() {
                last.remove();
            }
            self.n_due -= 1;
        }
        self.due.entry(n_copies).or_default().push(cid);
        self.n_due += 1;
    }

    fn later(&mut self, at: At) {
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }
}

impl Cluster {
    /// Passes over the pinset when something is due.
    pub(in super::super) fn spawn_repairs(&self) {
        let cluster = self.clone();
        self.inner.tasks.spawn_until_stopped("repairs", async move { cluster.repair().await });
    }

    async fn repair(&self) {
        let repair = &self.inner.repair;
        let (mut last, mut next) = (Duration::ZERO, Some(Duration::ZERO));
        let (mut was_held, mut looked_at, mut failures) = (false, None::<At>, Mark::default());
        loop {
            tokio::time::sleep(repair.ping_every / TICKS_PER_PING).await;
            let now = repair.now();
            if looked_at.is_none_or(|at| now.saturating_sub(at) >= repair.ping_every) {
                self.look_at_daemons().await;
                looked_at = Some(now);
                if !self.is_passive() {
                    failures = self.give_away_stuck(failures).await;
                }
            }
            if self.inner.consensus.may_replace() == Some(false) {
                // a new leader begins with a pass
                next = Some(Duration::ZERO);
                continue;
            }
            let (vanished, due) = {
                let watch = repair.watch();
                (watch.vanished(), watch.next_due(last))
            };
            if let Some(vanished) = vanished {
                if !was_held && !self.is_passive() {
                    log_vanished(&vanished);
                }
                was_held = true;
                continue;
            }
            if was_held && !self.is_passive() {
                info!(target: "cluster", "enough members are here again: pins are repaired");
            }
            was_held = false;
            let due = due.into_iter().chain(next).chain([last + PASS_EVERY]).min();
            if due.is_some_and(|due| due <= now) {
                last = now;
                next = match self.is_passive() {
                    // counting takes its time, and others ask who works meanwhile
                    true => tokio::select! {
                        next = self.pass(now) => next,
                        next = self.keep_looking() => next,
                    },
                    false => self.pass(now).await,
                };
            }
        }
    }

    /// Looks at the daemons for as long as something else lasts.
    async fn keep_looking(&self) -> Option<At> {
        loop {
            tokio::time::sleep(self.inner.repair.ping_every).await;
            self.look_at_daemons().await;
        }
    }

    /// Whether this peer only counts what is missing.
    fn is_passive(&self) -> bool {
        self.inner.config.disable_repinning || self.inner.config.follower_mode
    }

    /// Repairs what is due; returns when the next of the others is.
    async fn pass(&self, at: At) -> Option<At> {
        let found = match self.find(at).await {
            Ok(found) => found,
            Err(cause) => {
                warn!(target: "cluster", "looking for pins to repair: {cause}");
                return Some(at + self.inner.repair.ping_every * PINGS_PER_TURN);
            }
        };
        metrics::PINS_UNDER_REPLICATED.set(found.n_below_min);
        metrics::PINS_TO_REFILL.set(found.n_below_max);
        if self.is_passive() || found.n_due == 0 {
            return found.next;
        }
        let n_due = found.n_due;
        let due: Vec<Cid> = found.due.into_values().flatten().collect();
        let (n_repaired, is_through) = self.repair_all(&due).await;
        if n_repaired > 0 {
            info!(target: "cluster", "{n_repaired} of {n_due} pins got new peers");
        }
        // a pin that no peer could take waits for another peer; what did not fit comes next
        match is_through {
            true if found.is_cut && n_repaired > 0 => Some(at),
            true => found.next,
            false => Some(self.inner.repair.now() + self.inner.repair.ping_every * PINGS_PER_TURN),
        }
    }

    async fn find(&self, at: At) -> Result<Found, crate::state::Error> {
        let inner = &self.inner;
        let turn = inner.repair.ping_every * PINGS_PER_TURN;
        let (mut found, now) = (Found::default(), Time::now());
        let live = inner.repair.watch().live_members();
        let n_before = |cid: &Cid| match inner.consensus.may_replace() {
            Some(_) => 0,
            None => n_closer(cid, &inner.peer, &live),
        };
        let mut pages = inner.consensus.pinset().pages();
        let mut n_pages = 0;
        while let Some(page) = pages.next().await {
            let page = page?;
            n_pages += 1;
            if n_pages > PAGES_AT_ONCE && self.is_passive() {
                tokio::time::sleep((PAGE_PAUSE * n_pages).min(MAX_PAGE_PAUSE)).await;
            }
            let watch = inner.repair.watch();
            for pin in page {
                let Some(standing) = standing(&pin, &watch, now) else { continue };
                found.n_below_min += i64::from(standing.n_copies < standing.min);
                found.n_below_max += i64::from(standing.n_copies < standing.max);
                let Some(due) = standing.due else { continue };
                match due + turn * n_before(&pin.cid) {
                    due if due <= at => found.add(standing.n_copies, pin.cid),
                    due => found.later(due),
                }
            }
        }
        Ok(found)
    }

    /// Repairs pins at the configured rates, until the members vanish or a write fails. Returns how many changed, and
    /// whether all were looked at.
    async fn repair_all(&self, due: &[Cid]) -> (usize, bool) {
        let (repair, rates) = (&self.inner.repair, &self.inner.config.repair);
        let rate = rates.max_pins_per_second.max(1);
        let n_together = usize::try_from(rate.min(MAX_TOGETHER)).unwrap_or(1);
        let mut n_repaired = 0;
        for cids in due.chunks(n_together) {
            if repair.watch().vanished().is_some() || self.inner.consensus.may_replace() == Some(false) {
                return (n_repaired, false);
            }
            let begun = Instant::now();
            let (n_written, n_bytes) = match self.repair_some(cids).await {
                Ok(written) => written,
                Err(cause) => {
                    warn!(target: "cluster", "repairing pins: {cause}");
                    return (n_repaired, false);
                }
            };
            n_repaired += n_written;
            let for_pins = Duration::from_secs(1).mul_f64(n_written as f64 / rate as f64);
            let for_bytes = match rates.max_bytes_per_second {
                0 => Duration::ZERO,
                rate => Duration::from_secs(1).mul_f64(n_bytes as f64 / rate as f64),
            };
            tokio::time::sleep(for_pins.max(for_bytes).saturating_sub(begun.elapsed())).await;
        }
        (n_repaired, true)
    }

    /// Gives pins the peers they lack. Returns how many changed, and how many bytes that moves where this is limited.
    async fn repair_some(&self, cids: &[Cid]) -> Result<(usize, u64), consensus::Error> {
        let inner = &self.inner;
        let metrics: Vec<_> =
            inner.allocate_by.iter().map(|name| (name.clone(), inner.monitor.latest_valid(name))).collect();
        let (mut replacements, mut n_bytes) = (Vec::new(), 0_u64);
        for cid in cids {
            let stored = inner.consensus.pinset().stored(cid);
            let stored = stored.map_err(|cause| consensus::Error::Message(cause.to_string()))?;
            let Some(read) = stored else { continue };
            let Some(peers) = self.new_peers(&read.pin, &metrics) else { continue };
            let pin = Pin { allocations: Some(peers), ..read.pin.clone() };
            if inner.config.repair.dry_run {
                info!(target: "cluster", "dry run: {cid} would move {}", moved(&read.pin, &pin));
                continue;
            }
            if inner.config.repair.max_bytes_per_second > 0 {
                n_bytes += inner.ipfs.size_of(cid).await.unwrap_or_default();
            }
            replacements.push(Replacement { read, pin });
        }
        if replacements.is_empty() {
            return Ok((0, 0));
        }
        let written = inner.consensus.replace(replacements.clone()).await?;
        let mut n_written = 0;
        for (Replacement { read, pin }, is_written) in replacements.iter().zip(written) {
            if is_written {
                n_written += 1;
                metrics::PINS_REPAIRED.inc();
                info!(target: "cluster", "repinned {} {}", pin.cid, moved(&read.pin, pin));
            } else {
                debug!(target: "cluster", "{} was changed elsewhere meanwhile", pin.cid);
            }
        }
        Ok((n_written, n_bytes))
    }

    /// The peers a pin gets now; `None` where nothing changes.
    fn new_peers(&self, pin: &Pin, metrics: &[(String, Vec<Metric>)]) -> Option<Vec<PeerId>> {
        let watch = self.inner.repair.watch();
        let standing = standing(pin, &watch, Time::now())?;
        let candidates = candidates(&AllocateArgs {
            cid: &pin.cid,
            min: pin.options.replication_factor_min,
            max: pin.options.replication_factor_max,
            current: pin.allocations.as_deref().unwrap_or_default(),
            complete: &[],
            blacklist: &[],
            preferred: &[],
            metrics,
            is_eligible: &|peer| self.may_hold(peer) && watch.missing_since(peer).is_none(),
        });
        refill(pin, &standing, &watch, self.inner.repair.now(), &candidates)
    }
}

/// Out of which peers a pin moves, and to which.
fn moved(from: &Pin, to: &Pin) -> String {
    let list = |pin: &Pin, other: &Pin| {
        let others = other.allocations.as_deref().unwrap_or_default();
        let peers = pin.allocations.iter().flatten().filter(|peer| !others.contains(peer));
        peers.map(ToString::to_string).collect::<Vec<_>>().join(" ")
    };
    let (out_of, to) = (list(from, to), list(to, from));
    if out_of.is_empty() { format!("to {to}") } else { format!("out of {out_of} to {to}") }
}
