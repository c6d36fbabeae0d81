//! The daemon's list and the pinset, read side by side.
//!
//! ```text
//!   pin/ls of the daemon ─► held     listed, and not yet come to in the pinset
//!                             ╳ ───► a status
//!   pinset, page by page ─► waiting  come to, and not yet listed
//! ```
//!
//! Daemons list their pins in the order of their CIDs' bytes or of a base of them, and so does the pinset: what has to be
//! remembered is how far the two orders are apart, some tenth of the pins. Where a daemon has no such order, or has lost
//! more than [`N_WAITING`] pins, it is the whole list.
//!
//! A list that is short is known as a whole before the pinset is read, so that its answer is in the order of the pinset,
//! and a daemon that fails has no answer. Of a longer one the first pins of the daemon are shown at once, since it may take a
//! while until both lists meet; they are left out later.

use std::collections::HashSet;
use std::time::Duration;

use cluster_compat::types::{Cid, Pin, TrackerStatus};
use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::time::Instant;

use super::Shared;
use super::fingerprints::Fingerprints;
use super::status::LISTED_TYPES;

/// How long the daemon may list before the pinset is read beside it. A list that fails sooner shows no pin.
const BESIDE_AFTER: Duration = Duration::from_millis(20);

/// Pins worked on in one go.
const N_PER_PAGE: usize = 256;

/// Pages of a long list of the daemon that are parsed ahead, on another core.
const PAGES_AHEAD: usize = 16;

/// Pins that the daemon's list is ahead of the pinset, so that most are known when the pinset comes to them.
const N_AHEAD: usize = if cfg!(test) { 64 } else { 32_768 };

/// Pins of the pinset that wait for the daemon to list them. Each is read again then.
const N_WAITING: usize = if cfg!(test) { 32 } else { 16_384 };

/// A pin of the daemon, or why its list ends.
type Item = Result<(Cid, kubo::IpfsPinStatus), kubo::Error>;

/// Both lists, as far as they are.
pub(super) struct Beside {
    /// `None` after its end.
    listed: Option<BoxStream<'static, Vec<Item>>>,
    /// `None` after its end.
    pages: Option<BoxStream<'static, Result<Vec<Pin>, state::Error>>>,
    held: Fingerprints,
    /// Most that `held` has had.
    n_held_max: usize,
    waiting: HashSet<Cid>,
    /// Those that have waited, and are listed now.
    found: Vec<Cid>,
    /// When the pinset is read, though the daemon still lists.
    beside_at: Instant,
    is_beside: bool,
    /// The first pins of the daemon, until the pinset is read.
    first: Vec<Cid>,
    /// Those of them that were shown, until the pinset comes to them.
    shown: HashSet<Cid>,
}

/// What comes next.
pub(super) enum Next {
    /// Pins of the pinset, which the daemon may have listed.
    Pins(Vec<Pin>),
    /// Nothing that could be shown.
    Progress,
    /// The daemon's list ends early.
    DaemonFailed(kubo::Error),
    /// The pinset cannot be read.
    PinsetFailed(state::Error),
    /// Both are over.
    End,
}

impl Beside {
    /// `n_held` is how many pins the last list had to remember.
    pub(super) fn new(shared: &Shared, n_held: usize) -> Self {
        Self {
            listed: Some(shared.ipfs.pin_ls(LISTED_TYPES).ready_chunks(N_PER_PAGE).boxed()),
            pages: Some(shared.pinset.pages()),
            held: Fingerprints::with_room(n_held),
            n_held_max: 0,
            waiting: HashSet::new(),
            found: Vec::new(),
            beside_at: Instant::now() + BESIDE_AFTER,
            is_beside: false,
            first: Vec::new(),
            shown: HashSet::new(),
        }
    }

    /// Most pins that had to be remembered.
    pub(super) fn n_held_max(&self) -> usize {
        self.n_held_max
    }

    /// How the daemon has listed a pin that the pinset has come to.
    pub(super) fn take(&mut self, cid: &Cid) -> Option<TrackerStatus> {
        self.held.take(cid)
    }

    /// Whether a pin that was not listed may still be: then it comes again.
    pub(super) fn waits_for(&mut self, cid: &Cid) -> bool {
        self.listed.is_some() && {
            self.waiting.insert(*cid);
            true
        }
    }

    /// The daemon lists no more, and what it has listed does not count.
    pub(super) fn forget_daemon(&mut self) {
        (self.listed, self.held) = (None, Fingerprints::default());
    }

    /// Reads on in one of the lists.
    pub(super) async fn next(&mut self, shared: &Shared) -> Next {
        if !self.found.is_empty() {
            let found = std::mem::take(&mut self.found);
            return read(shared, found);
        }
        let Some(listed) = &mut self.listed else { return self.next_known(shared).await };
        let may_begin = !self.is_beside && !self.first.is_empty();
        // a daemon that never pauses leaves a timer no chance: look at the clock as well
        if may_begin && Instant::now() >= self.beside_at {
            return self.begin_beside(shared);
        }
        let reads_pinset = self.is_beside && self.pages.is_some() && self.waiting.len() < N_WAITING;
        let is_ahead = self.held.len() >= N_AHEAD;
        let pages = &mut self.pages;
        let page = async {
            if !is_ahead {
                // most pins would have to wait
                tokio::time::sleep(BESIDE_AFTER).await;
            }
            match pages {
                Some(pages) => pages.next().await,
                None => None,
            }
        };
        tokio::select! {
            biased;
            () = tokio::time::sleep_until(self.beside_at), if may_begin => self.begin_beside(shared),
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

    /// From now on the pinset is read too.
    fn begin_beside(&mut self, shared: &Shared) -> Next {
        self.is_beside = true;
        self.listed =
            self.listed.take().map(|listed| shared.tasks.read_ahead("tracker list", listed, PAGES_AHEAD));
        let next = read(shared, std::mem::take(&mut self.first));
        if let Next::Pins(pins) = &next {
            self.shown = pins.iter().map(|pin| pin.cid).collect();
        }
        next
    }

    fn on_page(&mut self, page: Result<Vec<Pin>, state::Error>) -> Next {
        match page {
            Ok(mut pins) => {
                if !self.shown.is_empty() {
                    pins.retain(|pin| !self.shown.remove(&pin.cid));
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
            if !self.is_beside && self.first.len() < N_PER_PAGE {
                self.first.push(cid);
            }
            if !self.waiting.is_empty() && self.waiting.remove(&cid) {
                self.found.push(cid);
            }
        }
        self.n_held_max = self.n_held_max.max(self.held.len());
        Next::Progress
    }

    /// The rest, when all is known of the daemon.
    async fn next_known(&mut self, shared: &Shared) -> Next {
        if !self.waiting.is_empty() {
            let some: Vec<Cid> = self.waiting.iter().take(N_PER_PAGE).copied().collect();
            some.iter().for_each(|cid| _ = self.waiting.remove(cid));
            return read(shared, some);
        }
        let Some(pages) = &mut self.pages else { return Next::End };
        match pages.next().await {
            Some(page) => self.on_page(page),
            None => Next::End,
        }
    }
}

/// Pins as they are now; those that have left the pinset meanwhile are none.
fn read(shared: &Shared, cids: Vec<Cid>) -> Next {
    let pins: Result<Vec<Option<Pin>>, _> = cids.iter().map(|cid| shared.pinset.get(cid)).collect();
    match pins {
        Ok(pins) => Next::Pins(pins.into_iter().flatten().collect()),
        Err(cause) => Next::PinsetFailed(cause),
    }
}
