//! What the shell knows of a cluster without a request: names of peers, and pins for completion.
//!
//! Fetched in the background, again when it is old; a key or a command never waits for it longer than a moment.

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

/// Pins that are kept for completion, some 150 bytes each.
pub(crate) const MAX_PINS: usize = 10_000;

/// Longest time that reading them may take.
const PINS_TIMEOUT: Duration = Duration::from_secs(5);

/// Age after which pins are read again.
const MAX_AGE: Duration = Duration::from_secs(30);

/// Age after which names are requested again: one small answer of the contacted peer.
const MAX_AGE_OF_NAMES: Duration = Duration::from_secs(3);

/// Longest time a command waits for the first names.
const NAMES_TIMEOUT: Duration = Duration::from_millis(300);

/// What is known at a moment.
#[derive(Debug, Clone, Default)]
pub(crate) struct Known {
    /// Peers by id.
    pub(crate) names: Names,
    /// Whether they were requested from the peer.
    pub(crate) has_asked: bool,
    /// CIDs and names of the first pins.
    pub(crate) pins: Arc<Vec<(String, String)>>,
}

/// Knowledge that renews itself. Clones share it.
#[derive(Clone)]
pub(crate) struct Live {
    known: Arc<watch::Sender<Known>>,
    /// Held for a look.
    fetching: Arc<Mutex<Fetching>>,
}

/// When each fetch began last, and those that go on.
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

    /// What is known now.
    pub(crate) fn known(&self) -> Known {
        self.known.borrow().clone()
    }

    /// Begins to fetch what is due.
    pub(crate) fn renew(&self, client: &RestClient) {
        self.renew_names(client);
        let mut fetching = self.lock();
        if is_due(&mut fetching.pins_at, MAX_AGE) {
            fetching.tasks.spawn(fetch_pins(client.clone(), Arc::clone(&self.known)));
        }
    }

    /// Begins to fetch names where that is due; a script needs no more.
    fn renew_names(&self, client: &RestClient) {
        let mut fetching = self.lock();
        // those that have ended
        while fetching.tasks.try_join_next().is_some() {}
        if is_due(&mut fetching.names_at, MAX_AGE_OF_NAMES) {
            fetching.tasks.spawn(fetch_names(client.clone(), Arc::clone(&self.known)));
        }
    }

    /// Forgets when it was fetched: the next renewal is due.
    pub(crate) fn outdate(&self) {
        let mut fetching = self.lock();
        (fetching.names_at, fetching.pins_at) = (None, None);
    }

    /// The names of peers; where none are known yet, waits a moment for them.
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

/// Whether something that began at a time is too old; then it begins now.
fn is_due(at: &mut Option<Instant>, age: Duration) -> bool {
    let is_due = at.is_none_or(|at| at.elapsed() > age);
    if is_due {
        *at = Some(Instant::now());
    }
    is_due
}

impl Known {
    /// The names and pins that a peer reports within a time limit, fetched once.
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
    // peers that are gone are named by the pings that ran out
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

/// CIDs and names of the first pins.
fn pins(client: &RestClient) -> impl Stream<Item = (String, String)> + use<> {
    let pins = client.allocations("all").take(MAX_PINS).filter_map(|pin| async { pin.ok() });
    pins.map(|pin| (pin.cid.to_string(), clean(&pin.options.name).into_owned()))
}

async fn fetch_pins(client: RestClient, known: Arc<watch::Sender<Known>>) {
    if let Ok(pins) = tokio::time::timeout(PINS_TIMEOUT, pins(&client).collect::<Vec<_>>()).await {
        known.send_modify(|known| known.pins = Arc::new(pins));
    }
}

/// The names in the pings.
pub(crate) fn names(pings: &[Metric]) -> HashMap<PeerId, String> {
    let named = pings.iter().filter_map(|ping| {
        let value: serde_json::Value = serde_json::from_str(&ping.value).ok()?;
        let name = value.get("peer_name")?.as_str()?;
        Some((ping.peer?, clean(name).into_owned())).filter(|(_, name)| !name.is_empty())
    });
    named.collect()
}
