//! A streaming merge join of the daemon's pin listing with the pinset.
//!
//! ```text
//!   pin/ls of the daemon ─► held     listed by the daemon, not yet reached in the pinset
//!                             ╳ ───► a status
//!   pinset, page by page ─► waiting  reached in the pinset, not yet listed by the daemon
//! ```
//!
//! Daemons list pins sorted by the bytes of their CIDs or by a base encoding of those bytes, and so
//! does the pinset. The orders differ somewhat, so unmatched entries of both sides are buffered,
//! typically about a tenth of the pins. If the daemon's listing is unordered, or the daemon has
//! lost more than [`MAX_WAITING`] pins, the whole listing is buffered.
//!
//! A short listing is read completely before the pinset. The output is then in pinset order, and is
//! empty if the daemon fails. For a long listing, the daemon's first pins are emitted immediately,
//! because the two inputs may take a while to meet. Those pins are skipped when the pinset reaches
//! them.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use cluster_types::{Cid, Pin, TrackerStatus};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::time::Instant;

use super::Shared;
use super::fingerprints::Fingerprints;
use super::status::LISTED_TYPES;

/// How long the daemon's pin listing is read on its own before the pinset is read too. If the
/// listing fails within this time, no pins are emitted.
const JOIN_DELAY: Duration = Duration::from_millis(20);

/// Number of pins that are processed in one step.
const N_PER_PAGE: usize = 256;

/// A step ends early once its pins have this many [excess bytes](Pin::excess_bytes).
const MAX_EXCESS_BYTES: usize = 512 << 10;

/// Number of pages of a long daemon listing that a separate task parses ahead.
const PAGES_AHEAD: usize = 16;

/// The IPFS daemon's pin listing is read this many pins ahead of the pinset, so that most pinset
/// entries find their match immediately.
const READ_AHEAD_PINS: usize = if cfg!(test) { 64 } else { 32_768 };

/// Maximum number of pinset entries that are set aside because the IPFS daemon's listing has not
/// included them yet.
const MAX_WAITING: usize = if cfg!(test) { 32 } else { 16_384 };

/// One pin of the daemon's listing, or the error that ends the listing.
type Item = Result<(Cid, kubo::IpfsPinStatus), kubo::Error>;

/// The state of a merge join between the daemon's listing and the pinset.
pub(super) struct MergeJoin {
    /// The rest of the daemon's listing, or `None` after its end.
    listed: Option<BoxStream<'static, Vec<Item>>>,
    /// The rest of the pinset, or `None` after its end.
    pages: Option<BoxStream<'static, Result<Vec<Pin>, state::Error>>>,
    held: Fingerprints,
    /// Peak number of pins that the daemon had listed and the pinset scan had not reached yet.
    n_held_max: usize,
    waiting: BTreeSet<Cid>,
    /// CIDs from the pinset that were waiting for the daemon to list them, and that it has now
    /// listed.
    found: Vec<Cid>,
    /// When to start reading the pinset even if the daemon's listing has not ended.
    join_at: Instant,
    is_joining: bool,
    /// The first pins of the daemon's listing, collected until the pinset scan starts.
    first: Vec<Cid>,
    /// Pins that were emitted as soon as the daemon listed them, and must be skipped when the
    /// pinset scan reaches them.
    emitted_early: HashSet<Cid>,
}

/// The result of one step of the merge join.
pub(super) enum Next {
    /// Pins of the pinset that are ready to be matched against the daemon's listing.
    Pins(Vec<Pin>),
    /// The join advanced but has no pins to emit.
    Progress,
    /// The daemon's listing failed.
    DaemonFailed(kubo::Error),
    /// The pinset could not be read.
    PinsetFailed(state::Error),
    /// Both the pinset and the IPFS daemon's pin listing have been read to the end.
    End,
}

impl MergeJoin {
    /// Starts a join. `n_held` is the initial buffer capacity, taken from the peak of the previous
    /// join.
    pub(super) fn new(shared: &Shared, n_held: usize) -> Self {
        Self {
            listed: Some(
                shared
                    .ipfs
                    .pin_ls(LISTED_TYPES)
                    .ready_chunks(N_PER_PAGE)
                    .boxed(),
            ),
            pages: Some(shared.pinset.pages()),
            held: Fingerprints::with_capacity(n_held),
            n_held_max: 0,
            waiting: BTreeSet::new(),
            found: Vec::new(),
            join_at: Instant::now() + JOIN_DELAY,
            is_joining: false,
            first: Vec::new(),
            emitted_early: HashSet::new(),
        }
    }

    /// Returns the peak number of buffered daemon pins.
    pub(super) fn n_held_max(&self) -> usize {
        self.n_held_max
    }

    /// Removes and returns the status with which the daemon listed `cid`, if it has been listed.
    pub(super) fn take(&mut self, cid: &Cid) -> Option<TrackerStatus> {
        self.held.take(cid)
    }

    /// Sets aside a pin that the daemon has not listed yet, to be emitted again later. Returns
    /// false, and does nothing, if the daemon's listing has ended.
    pub(super) fn defer(&mut self, cid: &Cid) -> bool {
        if self.listed.is_none() {
            return false;
        }

        self.waiting.insert(*cid);
        true
    }

    /// Abandons the daemon's listing and discards its buffered entries.
    pub(super) fn abandon_listing(&mut self) {
        self.listed = None;
        self.held = Fingerprints::default();
    }

    /// Reads the next items from either the daemon's listing or the pinset.
    pub(super) async fn next(&mut self, shared: &Shared) -> Next {
        if !self.found.is_empty() {
            return read(shared, &mut self.found);
        }
        let Some(listed) = &mut self.listed else {
            return self.next_after_listing(shared).await;
        };

        let may_begin = !self.is_joining && !self.first.is_empty();
        // The clock is checked directly, because the timer below may not fire while the daemon
        // sends without a pause.
        if may_begin && Instant::now() >= self.join_at {
            return self.begin_join(shared);
        }

        let reads_pinset =
            self.is_joining && self.pages.is_some() && self.waiting.len() < MAX_WAITING;
        let is_ahead = self.held.len() >= READ_AHEAD_PINS;
        let pages = &mut self.pages;
        let page = async {
            if !is_ahead {
                // Delay reading the pinset until the daemon's listing is ahead; otherwise most pins
                // would find no match and have to be read again.
                tokio::time::sleep(JOIN_DELAY).await;
            }
            match pages {
                Some(pages) => pages.next().await,
                None => None,
            }
        };

        tokio::select! {
            biased;
            () = tokio::time::sleep_until(self.join_at), if may_begin => self.begin_join(shared),
            items = listed.next(), if !reads_pinset || !is_ahead => self.on_listed(items),
            page = page, if reads_pinset => match page {
                Some(page) => self.on_page(page),
                None => {
                    self.pages = None;
                    Next::Progress
                }
            },
        }
    }

    /// Starts reading the pinset concurrently with the listing, and emits the daemon's first pins.
    fn begin_join(&mut self, shared: &Shared) -> Next {
        self.is_joining = true;
        self.listed = self
            .listed
            .take()
            .map(|listed| shared.tasks.read_ahead("tracker list", listed, PAGES_AHEAD));

        // Those that do not fit into this step are emitted when the pinset scan reaches them.
        let next = read(shared, &mut std::mem::take(&mut self.first));
        if let Next::Pins(pins) = &next {
            self.emitted_early = pins.iter().map(|pin| pin.cid).collect();
        }
        next
    }

    fn on_page(&mut self, page: Result<Vec<Pin>, state::Error>) -> Next {
        match page {
            Ok(mut pins) => {
                if !self.emitted_early.is_empty() {
                    pins.retain(|pin| !self.emitted_early.remove(&pin.cid));
                }
                Next::Pins(pins)
            }
            Err(cause) => Next::PinsetFailed(cause),
        }
    }

    fn on_listed(&mut self, items: Option<Vec<Item>>) -> Next {
        let Some(items) = items else {
            self.listed = None;
            return Next::Progress;
        };

        for item in items {
            let (cid, status) = match item {
                Ok(item) => item,
                Err(cause) => return Next::DaemonFailed(cause),
            };
            self.held.insert(&cid, status.to_tracker_status());
            // A pin that changes its type meanwhile is listed twice.
            if !self.is_joining && self.first.len() < N_PER_PAGE && !self.first.contains(&cid) {
                self.first.push(cid);
            }
            if !self.waiting.is_empty() && self.waiting.remove(&cid) {
                self.found.push(cid);
            }
        }

        self.n_held_max = self.n_held_max.max(self.held.len());
        Next::Progress
    }

    /// After the daemon's listing has ended, emits the pins that were waiting for a match, and then
    /// the rest of the pinset.
    async fn next_after_listing(&mut self, shared: &Shared) -> Next {
        if !self.waiting.is_empty() {
            self.found
                .extend(std::iter::from_fn(|| self.waiting.pop_first()).take(N_PER_PAGE));
            return read(shared, &mut self.found);
        }

        let Some(pages) = &mut self.pages else {
            return Next::End;
        };
        match pages.next().await {
            Some(page) => self.on_page(page),
            None => Next::End,
        }
    }
}

/// Removes as many of the first `cids` as fit into one step, and reads their current pins. Skips
/// CIDs that have left the pinset.
fn read(shared: &Shared, cids: &mut Vec<Cid>) -> Next {
    let mut pins = Vec::new();
    let mut n_read = 0;
    let mut n_excess_bytes = 0;

    while n_read < cids.len() && n_excess_bytes < MAX_EXCESS_BYTES {
        match shared.pinset.get(&cids[n_read]) {
            Ok(Some(pin)) => {
                n_excess_bytes += pin.excess_bytes();
                pins.push(pin);
            }
            Ok(None) => {}
            Err(cause) => return Next::PinsetFailed(cause),
        }
        n_read += 1;
    }

    cids.drain(..n_read);
    Next::Pins(pins)
}
