//! Collects garbage when that of a guest exceeds her quota. `docs/design/space.md` explains the
//! design.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_api::Result;
use cluster_types::{Party, PeerId};
use futures::future::join_all;
use net::rpc::{Encoding, Method, Request};
use store::meta::QUOTA_GARBAGE;
use store::{Kv, Table, kv};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{debug, info, warn};

use crate::handles::Handles;
use crate::ipfs::daemons::Daemons;
use crate::ipfs::repos::Repos;
use crate::membership::members::REQUEST_TIMEOUT;
use crate::quotas::{GarbageCounts, Quotas};

/// Interval at which the counts are compared with the quotas, and are saved.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// How long the daemon gets to unpin what has just been counted.
const UNPIN_DELAY: Duration = Duration::from_secs(1);

/// A collection blocks all pins in Kubo, so the next one waits this many times its duration.
const IDLE_FACTOR: u32 = 10;

/// How long the other peers may protect the blocks of an upload that gets no pin.
const RECEIVED_BLOCKS_LIFETIME: Duration = Duration::from_mins(11);

/// Says that guests have left blocks in a peer's daemon, which the peer then collects.
#[derive(Default)]
struct CollectGarbage;

impl Request for CollectGarbage {
    type Reply = ();
    const METHOD: Method = Method::command("repo/guest-garbage");
    const ENCODING: Encoding<Self> = Encoding::<Self>::BARE_COMMAND;
}

/// The job that keeps the garbage of each guest within her quota.
pub(crate) struct GuestGarbage {
    peer: PeerId,
    db: Arc<dyn Kv>,
    quotas: Arc<Quotas>,
    daemons: Arc<Daemons>,
    repos: Arc<Repos>,
    /// The counts that the database has.
    saved: GarbageCounts,
    next_collection_at: Instant,
    /// Since when each guest has had too much garbage on the other peers.
    excess_since: HashMap<Party, Instant>,
}

impl GuestGarbage {
    pub(crate) fn start(
        handles: &Handles,
        db: Arc<dyn Kv>,
        daemons: &Arc<Daemons>,
        repos: &Arc<Repos>,
    ) {
        let this = Self {
            peer: handles.peer,
            saved: load(&*db),
            db,
            quotas: Arc::clone(&handles.quotas),
            daemons: Arc::clone(daemons),
            repos: Arc::clone(repos),
            next_collection_at: Instant::now(),
            excess_since: HashMap::new(),
        };
        this.quotas.restore_garbage(&this.saved);
        handles
            .calls
            .serve(&this.quotas, |quotas, CollectGarbage| async move {
                quotas.request_collection();
                Ok(())
            });

        let tasks = &handles.tasks;
        tasks.spawn_until_stopped("collecting guests' garbage", Box::pin(this.run()));
    }

    async fn run(mut self) {
        loop {
            let _ = timeout(LOOK_EVERY, self.quotas.collections.is_awaited.notified()).await;
            self.save().await;
            self.ask_others_if_due().await;

            let failure = self.collect_if_due().await.err();
            let earlier = self
                .quotas
                .collections
                .failure
                .send_replace(failure.clone());
            if let Some(cause) = failure.filter(|_| earlier.is_none()) {
                warn!(target: "cluster", "cannot collect the garbage of guests yet: {cause}");
            }
        }
    }

    fn guests(&self) -> impl Iterator<Item = Party> + use<> {
        self.quotas.garbage().into_keys().map(Party::from)
    }

    async fn collect_if_due(&mut self) -> Result<()> {
        let quotas = Arc::clone(&self.quotas);
        let is_requested = &quotas.collections.is_requested;
        let is_due = is_requested.load(Ordering::Relaxed)
            || self.guests().any(|guest| quotas.has_excess_here(&guest));
        if !is_due || !quotas.needs_collections() {
            return Ok(());
        }

        sleep_until(self.next_collection_at).await;
        let before = quotas.garbage();
        sleep(UNPIN_DELAY).await;

        let started_at = Instant::now();
        let collected = Box::pin(self.repos.gc_sparing_trash(&quotas)).await;
        self.next_collection_at = Instant::now() + started_at.elapsed() * IDLE_FACTOR;

        quotas.on_collected_here(&before, &collected?);
        is_requested.store(false, Ordering::Relaxed);
        info!(target: "cluster", "collected garbage, because that of a guest exceeded her quota");
        Ok(())
    }

    /// Asks the other peers for a collection once they no longer protect a guest's excess.
    async fn ask_others_if_due(&mut self) {
        for guest in self.guests() {
            if !self.quotas.has_excess_elsewhere(&guest) {
                self.excess_since.remove(&guest);
                continue;
            }

            let entry = self.excess_since.entry(guest.clone());
            if entry.or_insert_with(Instant::now).elapsed() >= RECEIVED_BLOCKS_LIFETIME {
                let mut others = self.daemons.peers();
                others.retain(|peer| *peer != self.peer && !self.daemons.is_go_peer(peer));
                join_all(others.into_iter().map(|peer| self.ask(peer))).await;

                self.quotas.on_collected_elsewhere(&guest);
                self.excess_since.remove(&guest);
            }
        }
    }

    /// A peer that misses the request deletes the blocks in its next collection.
    async fn ask(&self, peer: PeerId) {
        if peer == self.peer {
            return self.quotas.request_collection();
        }

        let asked = Box::pin(self.daemons.ask(peer, CollectGarbage));
        if !matches!(timeout(REQUEST_TIMEOUT, asked).await, Ok(Ok(()))) {
            debug!(target: "cluster", %peer, "the peer was not told to collect guests' garbage");
        }
    }

    async fn save(&mut self) {
        let counts = self.quotas.garbage();
        if counts == self.saved {
            return;
        }

        let json = serde_json::json!(counts).to_string();
        let written = kv::write_async(&self.db, move |t| {
            t.put(Table::Meta, QUOTA_GARBAGE, json.as_bytes())
        });
        match written.await {
            Ok(()) => self.saved = counts,
            // The next round tries again, and health reports a database that cannot be written.
            Err(cause) => debug!(target: "cluster", "cannot save guests' garbage: {cause}"),
        }
    }
}

/// Reads the saved counts. Without them, the next collection only comes later.
fn load(db: &dyn Kv) -> GarbageCounts {
    let row = kv::read(db, |view| {
        let row = view.get(Table::Meta, QUOTA_GARBAGE)?;
        Ok::<_, store::Error>(row.map(serde_json::from_slice::<GarbageCounts>))
    });

    let cause = match row {
        Ok(None) => return GarbageCounts::new(),
        Ok(Some(Ok(counts))) => return counts,
        Ok(Some(Err(cause))) => cause.to_string(),
        Err(cause) => cause.to_string(),
    };
    warn!(target: "cluster", "cannot read how much garbage the guests have left: {cause}");
    GarbageCounts::new()
}
