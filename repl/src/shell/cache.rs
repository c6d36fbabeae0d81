//! A cache of peer names and pins, used for completion and for displaying peers by name.
//!
//! Background tasks refresh stale entries. Completion never waits for them, and a command waits
//! only briefly.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_client::RestClient;
use cluster_types::PinQuery;
use ctl::escape::clean;
use ctl::lookup::labels;
use ctl::lookup::peer_names::{expired_names, member_names, ping_names};
use ctl::render::view::Names;
use futures::{Stream, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// Maximum number of pins cached for completion. Each takes about 150 bytes.
pub(crate) const MAX_PINS: usize = 10_000;

/// Timeout for fetching the cached pins.
const PINS_TIMEOUT: Duration = Duration::from_secs(5);

/// Age after which the cached pins are refreshed.
const PINS_MAX_AGE: Duration = Duration::from_secs(30);

/// Age after which the cached peer names are refreshed. It is short because the responses are
/// small.
const NAMES_MAX_AGE: Duration = Duration::from_secs(3);

/// How long a command waits for the first fetch of peer names.
const NAMES_TIMEOUT: Duration = Duration::from_millis(300);

/// A snapshot of the cached peer names and pins.
#[derive(Debug, Clone, Default)]
pub(crate) struct CacheSnapshot {
    /// Peer names by peer ID.
    pub(crate) names: Names,
    /// Whether at least one fetch of the peer names has finished, successfully or not.
    pub(crate) has_fetched_names: bool,
    /// The CID and name of up to [`MAX_PINS`] pins.
    pub(crate) pins: Arc<Vec<(String, String)>>,
}

/// The cache of peer names and pins for one connection. Clones share the same cache.
#[derive(Clone)]
pub(crate) struct Cache {
    snapshot: Arc<watch::Sender<CacheSnapshot>>,
    /// The start times and tasks of the cache's background refreshes. The lock is never held across
    /// an `await`.
    state: Arc<Mutex<RefreshState>>,
}

/// When the cached peer names and the cached pins last started to refresh, and the running refresh
/// tasks.
#[derive(Default)]
struct RefreshState {
    names_at: Option<Instant>,
    pins_at: Option<Instant>,
    tasks: JoinSet<()>,
}

impl Cache {
    pub(crate) fn new() -> Self {
        Self {
            snapshot: Arc::new(watch::channel(CacheSnapshot::default()).0),
            state: Arc::default(),
        }
    }

    /// Returns the cached data without waiting.
    pub(crate) fn snapshot(&self) -> CacheSnapshot {
        self.snapshot.borrow().clone()
    }

    /// Starts background refreshes of the peer names and pins if they are stale.
    pub(crate) fn refresh(&self, client: &RestClient) {
        self.refresh_names(client);

        let mut state = self.lock();
        if is_due(&mut state.pins_at, PINS_MAX_AGE) {
            state
                .tasks
                .spawn(fetch_pins(client.clone(), Arc::clone(&self.snapshot)));
        }
    }

    /// Starts a background refresh of only the peer names if they are stale. Scripts do not need
    /// the cached pins.
    fn refresh_names(&self, client: &RestClient) {
        let mut state = self.lock();
        // Reap the refresh tasks that have finished.
        while state.tasks.try_join_next().is_some() {}

        if is_due(&mut state.names_at, NAMES_MAX_AGE) {
            state
                .tasks
                .spawn(fetch_names(client.clone(), Arc::clone(&self.snapshot)));
        }
    }

    /// Marks the cached data as stale, so that the next refresh fetches it again.
    pub(crate) fn invalidate(&self) {
        let mut state = self.lock();
        state.names_at = None;
        state.pins_at = None;
    }

    /// Returns the peer names, waiting briefly if they have never been fetched.
    pub(crate) async fn names(&self, client: &RestClient) -> Names {
        self.refresh_names(client);
        let mut changes = self.snapshot.subscribe();
        let first = changes.wait_for(|snapshot| snapshot.has_fetched_names);
        match tokio::time::timeout(NAMES_TIMEOUT, first).await {
            Ok(Ok(snapshot)) => Arc::clone(&snapshot.names),
            _ => Names::default(),
        }
    }

    /// Adds the names of offline members. A peer that has restarted has neither pings nor alerts
    /// for them.
    pub(crate) async fn add_member_names(&self, client: &RestClient) {
        let mut all = member_names(client).await;
        self.snapshot.send_modify(|snapshot| {
            all.extend(HashMap::clone(&snapshot.names));
            snapshot.names = Arc::new(all);
        });
    }

    fn lock(&self) -> MutexGuard<'_, RefreshState> {
        self.state.lock()
    }
}

/// Returns whether a refresh is due, and if so records the current time as its start.
fn is_due(at: &mut Option<Instant>, age: Duration) -> bool {
    let is_due = at.is_none_or(|at| at.elapsed() > age);
    if is_due {
        *at = Some(Instant::now());
    }
    is_due
}

impl CacheSnapshot {
    /// Fetches the peer names and pins once, keeping whatever arrives before the timeout `limit`.
    pub(crate) async fn within(client: &RestClient, limit: Duration) -> Self {
        let snapshot = Arc::new(watch::channel(Self::default()).0);
        let names = tokio::time::timeout(limit, fetch_names(client.clone(), Arc::clone(&snapshot)));
        let pins = pins(client).take_until(Box::pin(tokio::time::sleep(limit)));
        let (_, pins) = tokio::join!(names, pins.collect::<Vec<_>>());

        let names = Arc::clone(&snapshot.borrow().names);
        Self {
            names,
            has_fetched_names: true,
            pins: Arc::new(pins),
        }
    }
}

async fn fetch_names(client: RestClient, snapshot: Arc<watch::Sender<CacheSnapshot>>) {
    let (pings, expired) = tokio::join!(client.metrics("ping"), expired_names(&client));
    let online = ping_names(&pings.ok().flatten().unwrap_or_default());

    snapshot.send_modify(|snapshot| {
        let mut all = HashMap::clone(&snapshot.names);
        all.extend(expired.into_iter().chain(online));
        snapshot.has_fetched_names = true;
        snapshot.names = Arc::new(all);
    });
}

/// Streams the CID and escaped name of up to [`MAX_PINS`] pins.
fn pins(client: &RestClient) -> impl Stream<Item = (String, String)> + use<> {
    let pins = labels::pins(client, &PinQuery::default())
        .take(MAX_PINS)
        .filter_map(|pin| async { pin.ok() });
    pins.map(|found| (found.pin.cid.to_string(), clean(found.label()).into_owned()))
}

async fn fetch_pins(client: RestClient, snapshot: Arc<watch::Sender<CacheSnapshot>>) {
    if let Ok(pins) = tokio::time::timeout(PINS_TIMEOUT, pins(&client).collect::<Vec<_>>()).await {
        snapshot.send_modify(|snapshot| snapshot.pins = Arc::new(pins));
    }
}
