//! Protects the content of many new pins with one GC lock, so that a pin is acknowledged without a
//! request to the daemon.
//!
//! ```text
//!   take the GC lock ─► pins arrive, and the tracker pins them ─► one temporary pin for the rest ─► release the lock
//!   └──────────────── one window, of at most a second ──────────┘
//! ```
//!
//! If the peer crashes during a window, the daemon releases the lock, and the content that the
//! tracker has not pinned yet is unprotected. A clean stop closes the window with its temporary
//! pin.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{Cid, Pin};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use ipld::adder::TempPinBuilder;
use kubo::GcLock;
use parking_lot::Mutex;
use state::Pinset;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::{debug, warn};
use tracker::Tracker;

use crate::handles::Handles;
use crate::writes::pending::PendingWrites;

/// How long a window accepts pins. A garbage collection waits for it, and blocks all pins in the
/// daemon meanwhile.
const WINDOW: Duration = Duration::from_secs(1);

/// Interval at which a window checks whether it is still needed.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// How long after the start of a window its pins wait for the lock. It takes longer only if the
/// daemon hangs, or if a garbage collection was requested before the pin.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// How long the request for the lock stays open.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum number of pins in a window, which is what one temporary pin can wait for.
const MAX_ROOTS: usize = 4096;

/// Maximum number of windows that are open or closing. Further pins wait.
const MAX_WINDOWS: usize = 16;

/// Number of roots that a closing window looks up in the daemon concurrently.
const MAX_LOOKUPS: usize = 16;

/// The sequence of windows.
pub(crate) struct GcWindows {
    ipfs: kubo::Client,
    tracker: Tracker,
    pinset: Pinset,
    pending: Arc<PendingWrites>,
    tasks: Tasks,
    /// The newest window. The mutex is never held across an await.
    current: Mutex<Option<Arc<Window>>>,
    slots: Arc<Semaphore>,
}

/// One period during which the daemon's GC lock is held.
pub(crate) struct Window {
    opened_at: Instant,
    lock: watch::Sender<LockState>,
    /// `None` once the window accepts no more pins. The mutex is never held across an await.
    roots: Mutex<Option<Vec<Root>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LockState {
    Requested,
    Held,
    Failed,
    Unsupported,
}

#[derive(Clone, Copy)]
struct Root {
    cid: Cid,
    is_direct: bool,
    /// Whether the daemon is known to have all blocks.
    is_complete: bool,
}

/// What the daemon has of a root: the whole DAG and its approximate size, or with `None` only the
/// root block.
type Local = (Cid, Option<u64>);

impl Window {
    fn push(&self, root: Root) -> bool {
        match &mut *self.roots.lock() {
            Some(roots) if roots.len() < MAX_ROOTS => {
                roots.push(root);
                true
            }
            _ => false,
        }
    }

    fn is_open(&self) -> bool {
        self.roots
            .lock()
            .as_ref()
            .is_some_and(|roots| roots.len() < MAX_ROOTS)
    }

    /// Adds a DAG whose blocks were all stored since [`GcWindows::held`] returned. Returns false if
    /// it is too late.
    pub(crate) fn add_stored(&self, cid: Cid) -> bool {
        self.push(Root {
            cid,
            is_direct: false,
            is_complete: true,
        })
    }
}

impl GcWindows {
    pub(crate) fn new(handles: &Handles) -> Arc<Self> {
        Arc::new(Self {
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            pinset: handles.consensus.pinset(),
            pending: Arc::clone(&handles.pending),
            tasks: handles.tasks.clone(),
            current: Mutex::default(),
            slots: Arc::new(Semaphore::new(MAX_WINDOWS)),
        })
    }

    /// Protects whatever the daemon has of a pin's content. Returns false if the daemon offers no
    /// GC lock.
    pub(crate) async fn add(self: &Arc<Self>, pin: &Pin) -> bool {
        loop {
            let (window, lock) = self.open().await;
            if lock == LockState::Unsupported {
                return false;
            }

            let root = Root {
                cid: pin.cid,
                is_direct: pin.max_depth == 0,
                is_complete: false,
            };
            if window.push(root) {
                self.tracker.protect_later(pin);
                return true;
            }
        }
    }

    /// Returns a window that holds the lock, if the daemon grants it in time.
    pub(crate) async fn held(self: &Arc<Self>) -> Option<Arc<Window>> {
        let (window, lock) = self.open().await;
        (lock == LockState::Held).then_some(window)
    }

    /// Returns the open window, or opens one. Waits briefly for its lock.
    async fn open(self: &Arc<Self>) -> (Arc<Window>, LockState) {
        let current = self
            .current
            .lock()
            .clone()
            .filter(|window| window.is_open());
        let window = match current {
            Some(window) => window,
            None => self.start_window().await,
        };

        let mut lock = window.lock.subscribe();
        let _ = timeout_at(
            window.opened_at + MAX_WAIT,
            lock.wait_for(|lock| *lock != LockState::Requested),
        )
        .await;
        let lock = *lock.borrow();
        (window, lock)
    }

    /// Waits for a free slot and starts a window, unless another caller has started one meanwhile.
    async fn start_window(self: &Arc<Self>) -> Arc<Window> {
        let slot = Arc::clone(&self.slots).acquire_owned().await;
        let mut current = self.current.lock();
        if let Some(window) = &*current
            && window.is_open()
        {
            return Arc::clone(window);
        }

        let window = Arc::new(Window {
            opened_at: Instant::now(),
            lock: watch::Sender::new(LockState::Requested),
            roots: Mutex::new(Some(Vec::new())),
        });
        *current = Some(Arc::clone(&window));

        let this = Arc::clone(self);
        let running = Arc::clone(&window);
        self.tasks.spawn("window of the GC lock", async move {
            this.run(&running).await;
            drop(slot);
        });
        window
    }

    async fn run(&self, window: &Window) {
        let stop = self.tasks.token();
        let Some(lock) = stop
            .run_until_cancelled(self.ipfs.lock_gc(LOCK_TIMEOUT))
            .await
        else {
            return;
        };

        let state = if lock.is_held() {
            LockState::Held
        } else if lock.is_unsupported() {
            LockState::Unsupported
        } else {
            LockState::Failed
        };
        window.lock.send_replace(state);

        let until = Instant::now() + WINDOW;
        let mut n_before = 0;
        while stop.run_until_cancelled(sleep(CHECK_EVERY)).await.is_some()
            && Instant::now() < until
            && window.is_open()
        {
            let roots = window.roots.lock().clone().unwrap_or_default();
            let has_grown = roots.len() != n_before;
            n_before = roots.len();
            if !has_grown && !roots.iter().any(|root| self.is_exposed(root)) {
                break;
            }
        }

        let roots = window.roots.lock().take().unwrap_or_default();
        // A daemon that has not granted the lock is down or busy. The tracker pins the content as
        // soon as it can.
        if lock.is_held()
            && let Err(cause) = self.close(lock, roots).await
        {
            warn!(
                target: "cluster",
                "the content of new pins is not protected from garbage collection until the IPFS \
                 daemon has pinned it: {cause}"
            );
        }
    }

    /// Returns whether the pinset needs a root, or is about to, and the tracker has not pinned it
    /// yet.
    fn is_exposed(&self, root: &Root) -> bool {
        if self.pending.is_expected(&root.cid) {
            return true;
        }

        match self.pinset.get(&root.cid) {
            Ok(Some(pin)) => !self.tracker.has_pinned(&pin),
            Ok(None) => false,
            Err(_) => true,
        }
    }

    /// Releases the lock with a temporary pin of the content that still needs it.
    async fn close(&self, lock: GcLock, roots: Vec<Root>) -> Result<(), kubo::Error> {
        let lookups = stream::iter(roots)
            .map(|root| self.look_up(root))
            .buffer_unordered(MAX_LOOKUPS);
        let local: Vec<Local> = lookups
            .try_filter_map(async |local| Ok(local))
            .try_collect()
            .await?;
        if local.is_empty() {
            return Ok(());
        }

        let mut links = TempPinBuilder::default();
        let mut n_bytes = 0_u64;
        for (cid, size) in &local {
            match size {
                Some(_) => links.push_keeper(cid),
                None => links.push(cid),
            }
            n_bytes = n_bytes.saturating_add(size.unwrap_or(0));
        }

        debug!(target: "cluster", "protecting {} new pins with a temporary pin", local.len());
        let cids: Vec<Cid> = local.iter().map(|(cid, _)| *cid).collect();
        lock.pin_temporarily(links.into_nodes(), &cids, n_bytes)
            .await
            .map(drop)
    }

    /// Finds out what the daemon has of a root, unless the tracker pins it first.
    async fn look_up(&self, root: Root) -> Result<Option<Local>, kubo::Error> {
        let pinned = async {
            while self.is_exposed(&root) {
                sleep(CHECK_EVERY).await;
            }
        };
        tokio::select! {
            biased;
            () = pinned => Ok(None),
            local = self.find_local(root) => local,
        }
    }

    /// Asks the daemon what it has of a root. Returns `None` if it lacks even the root block.
    async fn find_local(&self, root: Root) -> Result<Option<Local>, kubo::Error> {
        let cid = root.cid;
        if root.is_complete {
            return Ok(Some((cid, Some(0))));
        }

        match self.ipfs.has_block(&cid).await {
            Ok(true) => {}
            Ok(false) | Err(kubo::Error::Refused { .. }) => return Ok(None),
            Err(cause) => return Err(cause),
        }
        if root.is_direct || cid.codec() == ipld::RAW {
            return Ok(Some((cid, None)));
        }

        let n_bytes = self.ipfs.stored_size_of(&cid).await.unwrap_or(0);
        let has_all = self.ipfs.has_all(&cid, n_bytes).await;
        Ok(Some((cid, has_all.then_some(n_bytes))))
    }
}
