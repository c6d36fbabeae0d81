//! Learns the records that this peer lacks, from the members and from its own IPFS daemon.
//!
//! A new pin is tried a few times, with backoff. Rounds over the whole pinset cover the rest: older
//! pins, bursts that overflow the queue, and names that this peer has missed. A round also deletes
//! the records of pins that are gone.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId, Pin, PinType};
use futures::TryStreamExt as _;
use members::PinsetSync;
use parking_lot::Mutex;
use state::Pinset;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;
use tracker::Tracker;
use wire::files::MAX_RECORDS;

use super::exchange::Exchange;
use super::records::{Records, Update};
use crate::handles::Handles;

/// Maximum number of new pins that wait for an attempt.
const MAX_WAITING: usize = 4096;

/// The delays before the attempts for a new pin.
const ATTEMPT_BACKOFF: Policy = Policy::new(Duration::from_secs(1), Duration::from_secs(64));

/// Number of attempts for a new pin, which take about two minutes.
const MAX_ATTEMPTS: u32 = 7;

/// Number of members that are asked about new pins.
const MAX_ASKED: usize = 3;

/// Pause after each background request to the daemon, which leaves its time to the pins.
const LOOKUP_PAUSE: Duration = Duration::from_millis(20);

/// Timeout of a request to the daemon.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest time for which results of the daemon accumulate before they are stored.
const STORE_EVERY: Duration = Duration::from_secs(1);

/// Pause after each page of a round.
const PAGE_PAUSE: Duration = Duration::from_millis(50);

/// The pause between rounds is the larger of this and [`ROUND_PAUSE_PER_PIN`] for each pin.
const MIN_ROUND_PAUSE: Duration = Duration::from_secs(60);
const ROUND_PAUSE_PER_PIN: Duration = Duration::from_millis(20);

/// Interval at which the peer checks whether a round is due.
const ROUND_CHECK_EVERY: Duration = Duration::from_secs(3);

/// Fills in missing records.
pub(crate) struct Learner {
    peer: PeerId,
    pinset: Pinset,
    sync: Arc<PinsetSync>,
    ipfs: kubo::Client,
    tracker: Tracker,
    records: Arc<Records>,
    exchange: Arc<Exchange>,
    /// The time of the next attempt and the number of past ones, for new pins. The lock is never
    /// held across an await.
    waiting: Mutex<BTreeMap<Cid, (Instant, u32)>>,
    has_waiting: Notify,
    /// Whether some new pins are not in `waiting`, so that a round should start soon.
    has_missed: AtomicBool,
}

impl Learner {
    pub(super) fn start(
        handles: &Handles,
        records: &Arc<Records>,
        exchange: &Arc<Exchange>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            peer: handles.peer,
            pinset: handles.consensus.pinset(),
            sync: Arc::clone(&handles.sync),
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            records: Arc::clone(records),
            exchange: Arc::clone(exchange),
            waiting: Mutex::default(),
            has_waiting: Notify::new(),
            has_missed: AtomicBool::new(true),
        });

        handles.tasks.spawn_until_stopped(
            "learning the sizes of new pins",
            Arc::clone(&this).run_attempts(),
        );
        handles.tasks.spawn_until_stopped(
            "learning the sizes of all pins",
            Arc::clone(&this).run_rounds(),
        );
        this
    }

    /// Notes that a pin was written, or with `None` that many were.
    pub(crate) fn on_pinned(&self, pin: Option<&Pin>) {
        match pin {
            Some(pin) if is_content(pin) => self.wait(pin.cid, 0),
            Some(_) => {}
            None => self.has_missed.store(true, Ordering::SeqCst),
        }
    }

    fn wait(&self, cid: Cid, n_attempts: u32) {
        let mut waiting = self.waiting.lock();
        if waiting.len() < MAX_WAITING {
            waiting.entry(cid).or_insert((
                Instant::now() + ATTEMPT_BACKOFF.delay(n_attempts),
                n_attempts,
            ));
            self.has_waiting.notify_one();
        } else if n_attempts == 0 {
            self.has_missed.store(true, Ordering::SeqCst);
        }
    }

    /// Makes one attempt for a client that asks about a pin. If it fails, the size stays unknown.
    pub(super) async fn learn_now(&self, pin: &Pin) {
        self.records.flush().await;
        if let Err(cause) = self.attempt(vec![pin.clone()], Duration::ZERO).await {
            warn!(target: "cluster", "cannot learn the size of {}: {cause}", pin.cid);
        }
    }

    async fn run_attempts(self: Arc<Self>) {
        loop {
            let now = Instant::now();
            let due: BTreeMap<Cid, (Instant, u32)> = self
                .waiting
                .lock()
                .extract_if(.., |_, (at, _)| *at <= now)
                .take(MAX_RECORDS)
                .collect();
            if due.is_empty() {
                let is_idle = self.waiting.lock().is_empty();
                if is_idle {
                    self.has_waiting.notified().await;
                } else {
                    sleep(ATTEMPT_BACKOFF.first() / 2).await;
                }
                continue;
            }

            let pins = due
                .keys()
                .filter_map(|cid| self.pinset.get(cid).ok().flatten())
                .collect();
            let lacking = self
                .attempt(pins, LOOKUP_PAUSE)
                .await
                .unwrap_or_else(|cause| {
                    warn!(target: "cluster", "cannot learn the sizes of new pins: {cause}");
                    Vec::new()
                });

            for pin in lacking {
                if let Some((_, n_attempts)) = due.get(&pin.cid)
                    && n_attempts + 1 < MAX_ATTEMPTS
                {
                    self.wait(pin.cid, n_attempts + 1);
                }
            }
            sleep(PAGE_PAUSE).await;
        }
    }

    /// Asks a few members and then the daemon about the pins that lack a size. Returns those that
    /// still do.
    async fn attempt(&self, pins: Vec<Pin>, pause: Duration) -> Result<Vec<Pin>> {
        let pins = self.lacking(pins).await?;

        let mut partners = self.exchange.partners();
        partners.truncate(MAX_ASKED);
        self.exchange
            .exchange(&partners, pins.iter().map(|pin| pin.cid).collect())
            .await;

        self.ask_daemon(pins, pause).await
    }

    async fn lacking(&self, mut pins: Vec<Pin>) -> Result<Vec<Pin>> {
        pins.retain(is_content);
        let records = self
            .records
            .get_committed(pins.iter().map(|pin| pin.cid).collect())
            .await?;
        let pins = pins
            .into_iter()
            .zip(records)
            .filter(|(_, (_, record))| record.size.is_none());
        Ok(pins.map(|(pin, _)| pin).collect())
    }

    /// Asks the daemon about the pins that lack a size and that it should have. Returns those that
    /// still lack it.
    async fn ask_daemon(&self, pins: Vec<Pin>, pause: Duration) -> Result<Vec<Pin>> {
        let mut lacking = Vec::new();
        let mut updates = Vec::new();
        let mut stored_at = Instant::now();

        for pin in self.lacking(pins).await? {
            let holders = pin.allocations.as_deref().unwrap_or_default();
            let is_holder = holders.is_empty() || holders.contains(&self.peer);
            if !is_holder || self.has_failed(&pin.cid) {
                lacking.push(pin);
                continue;
            }

            match timeout(LOOKUP_TIMEOUT, self.ipfs.describe(&pin.cid)).await {
                // If the pin is allocated to all peers, each asks its own daemon.
                Ok(Ok(file)) => updates.push(Update {
                    is_shared: !holders.is_empty(),
                    ..Update::of(pin.cid, &file)
                }),
                // The daemon does not have the content yet, refuses to read it, or is down.
                _ => lacking.push(pin),
            }

            if stored_at.elapsed() >= STORE_EVERY && !updates.is_empty() {
                self.records.write(std::mem::take(&mut updates)).await?;
                stored_at = Instant::now();
            }
            sleep(pause).await;
        }

        if !updates.is_empty() {
            self.records.write(updates).await?;
        }
        Ok(lacking)
    }

    /// Returns whether pinning has failed on this peer, and no new attempt is fetching the content.
    fn has_failed(&self, cid: &Cid) -> bool {
        self.tracker.failure_of(cid).is_some() && self.ipfs.fetched_bytes(cid).is_none()
    }

    async fn run_rounds(self: Arc<Self>) {
        let mut ended_at = Instant::now();
        let mut was_alone = false;

        loop {
            sleep(ROUND_CHECK_EVERY).await;

            let n_pins = self
                .pinset
                .len()
                .map_or(0, |n| u32::try_from(n).unwrap_or(u32::MAX));
            let is_due = self.has_missed.swap(false, Ordering::SeqCst)
                || ended_at.elapsed() >= MIN_ROUND_PAUSE.max(ROUND_PAUSE_PER_PIN * n_pins)
                || (was_alone && !self.exchange.partners().is_empty());

            if is_due {
                was_alone = self.round().await.unwrap_or_else(|cause| {
                    warn!(target: "cluster", "cannot learn the sizes of the pins: {cause}");
                    false
                });
                ended_at = Instant::now();
            }
        }
    }

    /// Compares all records with one member's, and asks the daemon about the rest. Returns whether
    /// some records were compared with no member.
    async fn round(&self) -> Result<bool> {
        let mut pages = self.pinset.pages();
        let mut partners = Vec::new();
        let mut was_alone = false;

        while let Some(page) = pages.try_next().await.map_err(Error::internal)? {
            for pins in page.chunks(MAX_RECORDS) {
                if partners.is_empty() {
                    partners = self.exchange.partners();
                }

                let cids: Vec<Cid> = pins.iter().map(|pin| pin.cid).collect();
                while !partners.is_empty()
                    && !self.exchange.exchange(&partners[..1], cids.clone()).await
                {
                    partners.remove(0);
                }
                was_alone |= partners.is_empty();

                self.ask_daemon(pins.to_vec(), LOOKUP_PAUSE).await?;
                sleep(PAGE_PAUSE).await;
            }
        }

        // After `state cleanup`, the names wait for the pins that a member or an import brings back.
        let has_pins = self.pinset.len().map_err(Error::internal)? > 0;
        if !has_pins || !self.sync.is_synced() {
            return Ok(was_alone);
        }

        let mut after = self.records.trim_page(None).await?;
        while after.is_some() {
            sleep(PAGE_PAUSE).await;
            after = self.records.trim_page(after).await?;
        }
        Ok(was_alone)
    }
}

/// Returns whether a pin stands for a user's content, unlike the parts of a sharded upload.
const fn is_content(pin: &Pin) -> bool {
    !matches!(pin.pin_type, PinType::Shard | PinType::ClusterDag)
}
