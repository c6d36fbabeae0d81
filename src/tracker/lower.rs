//! Watches a lower cluster whose IPFS proxy is this peer's daemon.
//!
//! A Rust cluster says which pins it has lost, and those are treated like the damaged pins of the
//! embedded node. A Go cluster says nothing about content, so its pins are read through its proxy
//! before they count as evidence.

mod claims;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::backoff::Policy;
use cluster_types::go::time::Time;
use cluster_types::{Cid, Pin, TrackerStatus};
use futures::TryStreamExt as _;
use store::{Table, kv, meta};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, warn};

use self::claims::Claims;
use super::status::LISTED_TYPES;
use super::{Error, Shared};

/// Interval between two checks of all pins.
const CHECK_EVERY: Duration = Duration::from_secs(10);
/// Shortest pause between two checks.
const MIN_PAUSE: Duration = Duration::from_millis(200);
/// The pauses between attempts to read the pins that a Go cluster has not shown.
const READ_BACKOFF: Policy = Policy::new(MIN_PAUSE, Duration::from_mins(1));
/// Number of pins of a Go cluster that are asked about one by one. Of those that have been read, a
/// check looks for this many root blocks. Of the others, a listing finds those worth reading.
const MAX_SINGLE_QUERIES: usize = 4;
/// A check is followed by a pause of this multiple of the time that it took, up to [`MAX_IDLE`].
const IDLE_FACTOR: u32 = 10;
const MAX_IDLE: Duration = Duration::from_mins(5);
/// Maximum number of pins that one check reads through a Go cluster's proxy, or marks as lost.
const MAX_PER_CHECK: usize = 100_000;

/// Runs for as long as the peer does. It has no timer unless the daemon is a cluster. `had_pins`
/// says whether the database had pins at the start.
pub(super) async fn run(shared: Arc<Shared>, had_pins: bool) {
    let started_at = Time::now();
    shared.ipfs.kind_changed().await;
    if let Err(cause) = adopt_earlier_pins(&shared, had_pins.then_some(started_at)).await {
        warn!(
            target: "pintracker",
            "recording this peer's pins in the lower cluster: {cause}"
        );
    }

    let mut claims = Claims::new(had_pins);
    let mut watch = GoWatch::new();
    loop {
        while !shared.ipfs.is_cluster() {
            shared.ipfs.kind_changed().await;
        }

        claims.update(&shared).await;

        let began = Instant::now();
        let checked = if shared.ipfs.is_go_cluster() {
            watch.check(&shared).await
        } else {
            check_rust_cluster(&shared).await
        };
        if let Err(cause) = checked {
            debug!(target: "pintracker", "listing the pins of the lower cluster: {cause}");
        }

        let idle_for = (began.elapsed() * IDLE_FACTOR).clamp(MIN_PAUSE, MAX_IDLE);
        sleep(idle_for).await;
        let rest = watch.pause().saturating_sub(idle_for);
        let new_pin = shared.pinned_in_go_cluster.notified();
        if timeout(rest, new_pin).await.is_ok() {
            watch.on_new_pin();
        }
    }
}

/// Marks the allocated pins that a Rust cluster has lost.
async fn check_rust_cluster(shared: &Arc<Shared>) -> Result<(), Error> {
    let mut listed = shared.ipfs.pin_ls(&["recursive"]);
    let mut lost = Vec::new();

    while lost.len() < MAX_PER_CHECK
        && let Some((cid, status)) = listed.try_next().await?
    {
        if status.to_tracker_status() == TrackerStatus::UNEXPECTEDLY_UNPINNED
            && allocated_pin(shared, &cid)?.is_some()
        {
            lost.push(cid);
        }
    }

    shared.set_damaged(lost.into()).await;
    Ok(())
}

fn allocated_pin(shared: &Shared, cid: &Cid) -> Result<Option<Pin>, Error> {
    let pin = shared.pinset.get(cid)?;
    Ok(pin.filter(|pin| shared.status_by_pin(pin).is_none()))
}

/// Gathers evidence for the pins of a Go cluster, and checks that it still holds.
struct GoWatch {
    /// Number of attempts to read pins since this peer last added one.
    n_attempts: u32,
    /// When the next attempt is due. `None` if all pins had been read at the last check.
    read_at: Option<Instant>,
    roots_due_at: Instant,
    /// The last pin whose root block was looked for. The checks take turns in the order of CIDs.
    last_root: Option<Cid>,
}

impl GoWatch {
    fn new() -> Self {
        Self {
            n_attempts: 0,
            read_at: None,
            roots_due_at: Instant::now(),
            last_root: None,
        }
    }

    fn on_new_pin(&mut self) {
        self.n_attempts = 0;
        self.read_at = None;
    }

    /// Returns the time until the next check.
    fn pause(&self) -> Duration {
        let until_read = self.read_at.map(|at| at.duration_since(Instant::now()));
        until_read.map_or(CHECK_EVERY, |pause| pause.min(CHECK_EVERY))
    }

    async fn check(&mut self, shared: &Shared) -> Result<(), Error> {
        let is_read_due = self.read_at.is_none_or(|at| at <= Instant::now());
        if is_read_due {
            self.read_at = Some(Instant::now() + READ_BACKOFF.delay(self.n_attempts));
            self.n_attempts = self.n_attempts.saturating_add(1);
        }

        let (observed, unobserved) = list_allocated(shared).await?;
        if self.roots_due_at <= Instant::now() {
            self.roots_due_at = Instant::now() + CHECK_EVERY;
            self.check_roots(shared, &observed).await?;
        }

        if unobserved.is_empty() {
            self.on_new_pin();
        } else if is_read_due {
            read_through_proxy(shared, unobserved).await?;
        }
        Ok(())
    }

    /// Looks for the root blocks of the next few pins, and of all if one is missing.
    async fn check_roots(
        &mut self,
        shared: &Shared,
        observed: &BTreeSet<Cid>,
    ) -> Result<(), Error> {
        let last = self.last_root;
        let later = observed.iter().filter(|cid| Some(**cid) > last);
        let earlier = observed.iter().filter(|cid| Some(**cid) <= last);
        let in_turn: Vec<Cid> = later.chain(earlier).copied().collect();

        let mut has_loss = false;
        for (n, cid) in in_turn.into_iter().enumerate() {
            if n >= MAX_SINGLE_QUERIES && !has_loss {
                break;
            }
            has_loss |= !shared.ipfs.recheck_root(&cid).await?;
            self.last_root = Some(cid);
        }
        Ok(())
    }
}

/// Returns the allocated pins of a Go cluster that have been read, and those that have not.
async fn list_allocated(shared: &Shared) -> Result<(BTreeSet<Cid>, Vec<Pin>), Error> {
    let mut listed = shared.ipfs.pin_ls(LISTED_TYPES);
    let mut observed = BTreeSet::new();
    let mut unobserved = Vec::new();

    while let Some((cid, _)) = listed.try_next().await? {
        let Some(pin) = allocated_pin(shared, &cid)? else {
            continue;
        };

        if !shared.ipfs.is_unobserved(&cid) {
            observed.insert(cid);
            if observed.len() > MAX_PER_CHECK {
                observed.pop_last();
            }
        } else if unobserved.len() < MAX_PER_CHECK {
            unobserved.push(pin);
        }
    }
    Ok((observed, unobserved))
}

/// Reads pins through the proxy of a Go cluster. The client remembers those that are complete.
async fn read_through_proxy(shared: &Shared, mut pins: Vec<Pin>) -> Result<(), Error> {
    if pins.len() > MAX_SINGLE_QUERIES {
        shared.ipfs.retain_pinned_behind_proxy(&mut pins).await?;
    }

    for pin in &pins {
        let verified = shared.ipfs.verify(pin).await;
        debug!(target: "pintracker", cid = %pin.cid, ?verified, "read through the lower cluster");
    }
    Ok(())
}

/// Once for each database, records the pins that were allocated to this peer before `started_at` as
/// its own in a lower Go cluster. A Go peer or an older release has made them, and kept no record.
async fn adopt_earlier_pins(shared: &Arc<Shared>, started_at: Option<Time>) -> Result<(), Error> {
    let is_done = kv::read(&*shared.kv, |view| {
        Ok::<_, store::Error>(view.get(Table::Meta, meta::LOWER_PINS_ADOPTED)?.is_some())
    });
    if is_done.map_err(state::Error::from)? {
        return Ok(());
    }

    if let Some(started_at) = started_at
        && shared.ipfs.is_go_cluster()
    {
        let mut pages = shared.pinset.pages();
        while let Some(page) = pages.try_next().await? {
            let own = page
                .iter()
                .filter(|pin| pin.timestamp < started_at && shared.status_by_pin(pin).is_none());
            shared
                .ipfs
                .adopt_pins(own.map(|pin| pin.cid).collect::<Vec<Cid>>())
                .await?;
        }
    }

    Ok(shared
        .write(|t| t.put(Table::Meta, meta::LOWER_PINS_ADOPTED, b""))
        .await?)
}
