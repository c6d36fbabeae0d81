//! A cache of peer names and pins, used for completion and for displaying peers by name.
//!
//! Background tasks refresh stale entries. Completion never waits for them, and a command waits only briefly.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_compat::client::RestClient;
use cluster_compat::types::{Metric, PeerId};
use futures::{Stream, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::escape::clean;
use crate::view::Names;

/// Maximum number of pins cached for completion. Each takes about 150 bytes.
pub(crate) const MAX_PINS: usize = 10_000;

/// Timeout for fetching the cached pins.
const PINS_TIMEOUT: Duration = Duration::from_secs(5);

/// Age after which the cached pins are refreshed.
const MAX_AGE: Duration = Duration::from_secs(30);

/// Age after which the cached peer names are refreshed. It is short because the responses are small.
const MAX_AGE_OF_NAMES: Duration = Duration::from_secs(3);

/// How long a command waits for the first fetch of peer names.
const NAMES_TIMEOUT: Duration = Duration::from_millis(300);

/// A snapshot of the cached peer names and pins.
#[derive(Debug, Clone, Default)]
pub(crate) struct Known {
    /// Peer names by peer ID.
    pub(crate) names: Names,
    /// Whether at least one fetch of the peer names has finished, successfully or not.
    pub(crate) has_asked: bool,
    /// The CID and name of up to [`MAX_PINS`] pins.
    pub(crate) pins: Arc<Vec<(String, String)>>,
}

/// The cache of peer names and pins for one connection. Clones share the same cache.
#[derive(Clone)]
pub(crate) struct Live {
    known: Arc<watch::Sender<Known>>,
    /// The refresh state. The lock is never held across an `await`.
    fetching: Arc<Mutex<Fetching>>,
}

/// The start time of the latest refresh of each kind, and the running refresh tasks.
#[derive(Default)]
struct Fetching {
    names_at: Option<Instant>,
    pins_at: Option<Instant>,
    tasks: JoinSet<()>,
}

impl Live {
    pub(crate) fn new() -> Self {
        Self { known: Arc::new(watch::channel(Known::default()).0), fetching: Arc::default() }
    }

    /// Returns the cached data without waiting.
    pub(crate) fn known(&self) -> Known {
        self.known.borrow().clone()
    }

    /// Starts background refreshes of the peer names and pins if they are stale.
    pub(crate) fn renew(&self, client: &RestClient) {
        self.renew_names(client);
        let mut fetching = self.lock();
        if is_due(&mut fetching.pins_at, MAX_AGE) {
            fetching.tasks.spawn(fetch_pins(client.clone(), Arc::clone(&self.known)));
        }
    }

    /// Starts a background refresh of only the peer names if they are stale. Scripts do not need the cached pins.
    fn renew_names(&self, client: &RestClient) {
        let mut fetching = self.lock();
        // Reap the refresh tasks that have finished.
        while fetching.tasks.try_join_next().is_some() {}
        if is_due(&mut fetching.names_at, MAX_AGE_OF_NAMES) {
            fetching.tasks.spawn(fetch_names(client.clone(), Arc::clone(&self.known)));
        }
    }

    /// Marks the cached data as stale, so that the next refresh fetches it again.
    pub(crate) fn outdate(&self) {
        let mut fetching = self.lock();
        (fetching.names_at, fetching.pins_at) = (None, None);
    }

    /// Returns the peer names, waiting briefly if they have never been fetched.
    pub(crate) async fn names(&self, client: &RestClient) -> Names {
        self.renew_names(client);
        let mut changes = self.known.subscribe();
        let first = changes.wait_for(|known| known.has_asked);
        match tokio::time::timeout(NAMES_TIMEOUT, first).await {
            Ok(Ok(known)) => Arc::clone(&known.names),
            _ => Names::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Fetching> {
        self.fetching.lock()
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

impl Known {
    /// Fetches the peer names and pins once, keeping whatever arrives within `limit`.
    pub(crate) async fn within(client: &RestClient, limit: Duration) -> Self {
        let known = Arc::new(watch::channel(Self::default()).0);
        let names = tokio::time::timeout(limit, fetch_names(client.clone(), Arc::clone(&known)));
        let pins = pins(client).take_until(Box::pin(tokio::time::sleep(limit)));
        let (_, pins) = tokio::join!(names, pins.collect::<Vec<_>>());
        let names = Arc::clone(&known.borrow().names);
        Self { names, has_asked: true, pins: Arc::new(pins) }
    }
}

async fn fetch_names(client: RestClient, known: Arc<watch::Sender<Known>>) {
    // The names of offline peers come from the alerts about their expired ping metrics.
    let (pings, alerts) = tokio::join!(client.metrics("ping"), client.alerts());
    let mut pings = pings.ok().flatten().unwrap_or_default();
    let gone = alerts.ok().flatten().unwrap_or_default().into_iter().map(|alert| alert.metric);
    pings.extend(gone.filter(|metric| metric.name == "ping"));
    known.send_modify(|known| {
        let mut all = HashMap::clone(&known.names);
        all.extend(names(&pings));
        (known.has_asked, known.names) = (true, Arc::new(all));
    });
}

/// Streams the CID and escaped name of up to [`MAX_PINS`] pins.
fn pins(client: &RestClient) -> impl Stream<Item = (String, String)> + use<> {
    let pins = client.allocations("all").take(MAX_PINS).filter_map(|pin| async { pin.ok() });
    pins.map(|pin| (pin.cid.to_string(), clean(&pin.options.name).into_owned()))
}

async fn fetch_pins(client: RestClient, known: Arc<watch::Sender<Known>>) {
    if let Ok(pins) = tokio::time::timeout(PINS_TIMEOUT, pins(&client).collect::<Vec<_>>()).await {
        known.send_modify(|known| known.pins = Arc::new(pins));
    }
}

/// Extracts the escaped peer names from ping metrics.
pub(crate) fn names(pings: &[Metric]) -> HashMap<PeerId, String> {
    let named = pings.iter().filter_map(|ping| {
        let value: serde_json::Value = serde_json::from_str(&ping.value).ok()?;
        let name = value.get("peer_name")?.as_str()?;
        Some((ping.peer?, clean(name).into_owned())).filter(|(_, name)| !name.is_empty())
    });
    named.collect()
}
