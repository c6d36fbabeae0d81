//! An in-memory fake of a single-peer cluster, for tests of the HTTP APIs and their clients.
//!
//! The fake follows the client-visible rules of the Go implementation (defaults, range checks,
//! normalisation of stored pins), and every pin completes immediately. Tests can seed its state,
//! inject failures and inspect the calls it received.

mod files;
mod operations;
mod setup;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use async_trait::async_trait;
use cluster_http::admission::Admission;
use cluster_types::go::time::Time;
use cluster_types::{
    About, AddParams, AddedOutput, Alert, Bandwidths, Cid, ConnectGraph, Drain, GlobalPinInfo,
    GlobalRepoGc, HealthSummary, Id, ImportEvent, IpfsId, IpfsRepoStat, Metric, Multiaddr, Orphan,
    Page, Party, PeerId, Pin, PinAtRisk, PinInfo, PinInfoShort, PinMode, PinMove, PinOptions,
    PinQuery, PinTypes, Privacy, Purpose, ReplicaCount, RepoGc, Shortlist, Summary, TrackerStatus,
    Version, Why, parse_cid, parse_multiaddr, parse_peer_id,
};
use futures::future;
use futures::stream::{self, StreamExt, TryStreamExt as _};
use parking_lot::{Mutex, MutexGuard};

use super::events::EventLog;
use crate::acknowledgement::Notice;
use crate::listing::{Confirmations, PinsetOutline};
use crate::{
    Access, ClusterApi, DaemonResponse, EntryKind, Error, FetchLimits, FetchProgress, Files,
    Import, Items, MfsWrite, Operations, PinRequest, Requester, Result, TreeApi, Upload,
    composed_replica_counts,
};

/// Id of the cluster peer in the recorded fixtures.
pub const PEER: &str = "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt";
/// Id of the IPFS daemon in the recorded fixtures.
pub const IPFS: &str = "12D3KooWLktuTSPdVMTXRDYxZKMHY3gAcw5ThNBwDu5yis2yZ8j3";

/// Multicodec code of raw blocks.
const RAW: u64 = 0x55;

/// A fake cluster with one peer, named `peer0`. Clones share the same state.
#[derive(Clone)]
pub struct FakeCluster {
    peer: PeerId,
    ipfs: PeerId,
    state: Arc<Mutex<State>>,
    events: EventLog,
}

/// Mutable state of the fake cluster. Its lock is never held across an await.
#[derive(Default)]
struct State {
    pins: BTreeMap<Cid, Pin>,
    /// Pin statuses set by the test. They override the statuses that the fake derives from its
    /// pinset.
    status_overrides: BTreeMap<Cid, GlobalPinInfo>,
    paths: HashMap<String, Cid>,
    metrics: Vec<Metric>,
    alerts: Vec<Alert>,
    bandwidth: Bandwidths,
    repo_stat: IpfsRepoStat,
    /// Cluster members other than the local peer.
    members: Vec<Id>,
    summary: Option<Summary>,
    health: Option<HealthSummary>,
    orphans: Vec<Orphan>,
    /// Responses to `why` (the diagnosis of one CID) set by the test. They override the default
    /// diagnosis.
    why_overrides: BTreeMap<Cid, Why>,
    drains: Vec<Drain>,
    /// Pin moves that `rebalance` returns.
    moves: Vec<PinMove>,
    /// The rows that `safe_to_stop` returns for any peer.
    pins_at_risk: Vec<PinAtRisk>,
    failures: HashMap<String, Error>,
    /// Errors that a streaming method returns after its last item, by method name.
    late_failures: HashMap<String, Error>,
    calls: Vec<String>,
    tree: Option<Arc<dyn TreeApi>>,
}

impl FakeCluster {
    /// Creates an empty cluster.
    ///
    /// # Panics
    /// Never panics in practice, because the peer ids that it parses are valid constants.
    #[allow(clippy::expect_used, reason = "the ids are valid constants")]
    pub fn new() -> Self {
        Self {
            peer: parse_peer_id(PEER).expect("a peer id"),
            ipfs: parse_peer_id(IPFS).expect("a peer id"),
            state: Arc::default(),
            events: EventLog::default(),
        }
    }

    /// Returns the event log that backs [`Operations::events`].
    pub fn event_log(&self) -> &EventLog {
        &self.events
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Records a call to `method` and locks the state, or returns the error that the test injected
    /// for that method.
    fn begin_call(&self, method: &str) -> Result<MutexGuard<'_, State>> {
        let mut state = self.lock();
        state.calls.push(method.to_string());
        match state.failures.get(method) {
            Some(error) => Err(error.clone()),
            None => Ok(state),
        }
    }

    /// Records a call to `method` and streams the items that `find` selects from the current state.
    fn items<T: Send + 'static>(
        &self,
        method: &str,
        find: impl FnOnce(&State) -> Vec<T>,
    ) -> Items<T> {
        let items: Vec<Result<T>> = match self.begin_call(method) {
            Ok(state) => {
                let late = state.late_failures.get(method).cloned().map(Err);
                find(&state).into_iter().map(Ok).chain(late).collect()
            }
            Err(error) => vec![Err(error)],
        };
        stream::iter(items).boxed()
    }

    fn addrs(port: u16, peer: &PeerId) -> Vec<Multiaddr> {
        parse_multiaddr(&format!("/ip4/127.0.0.1/tcp/{port}/p2p/{peer}"))
            .into_iter()
            .collect()
    }

    fn own_id(&self) -> Id {
        Id {
            id: Some(self.peer),
            addresses: Some(Self::addrs(9096, &self.peer)),
            cluster_peers: Some(vec![self.peer]),
            cluster_peers_addresses: Some(vec![]),
            version: "1.1.6".into(),
            commit: String::new(),
            rpc_protocol_version: "/ipfscluster/1.0/rpc".into(),
            error: String::new(),
            ipfs: IpfsId {
                id: Some(self.ipfs),
                addresses: Some(Self::addrs(4001, &self.ipfs)),
                error: String::new(),
            },
            peername: "peer0".into(),
        }
    }

    fn info(&self, state: &State, cid: Cid, is_local: bool) -> GlobalPinInfo {
        if let Some(info) = state.status_overrides.get(&cid) {
            return info.clone();
        }
        let pin = state.pins.get(&cid);
        let short = PinInfoShort {
            peername: "peer0".into(),
            ipfs_peer_id: Some(self.ipfs),
            ipfs_peer_addresses: vec![],
            status: if pin.is_some() {
                TrackerStatus::PINNED
            } else {
                TrackerStatus::UNPINNED
            },
            timestamp: pin.map_or_else(Time::now, |pin| pin.timestamp),
            error: String::new(),
            attempt_count: 0,
            priority_pin: false,
            retained: None,
        };
        let unpinned_info = || PinInfo {
            cid,
            name: String::new(),
            peer: self.peer,
            allocations: if is_local { None } else { Some(vec![]) },
            origins: None,
            created: if is_local { Time::ZERO } else { Time::now() },
            metadata: None,
            short: short.clone(),
        };
        let info = pin.map_or_else(unpinned_info, |pin| PinInfo {
            cid,
            name: pin.options.name.clone(),
            peer: self.peer,
            allocations: pin.allocations.clone(),
            origins: pin.options.origins.clone(),
            created: pin.timestamp,
            metadata: pin.options.metadata.clone(),
            short: short.clone(),
        });
        info.into_global()
    }

    /// Validates a pin, allocates it and stores it in the pinset.
    fn submit(&self, state: &mut State, mut pin: Pin) -> Result<Pin> {
        let options = &mut pin.options;
        for factor in [
            &mut options.replication_factor_min,
            &mut options.replication_factor_max,
        ] {
            if *factor == 0 {
                *factor = -1;
            }
        }
        options.check_factors().map_err(Error::internal)?;
        options.check_expiry().map_err(Error::internal)?;
        if let Some(source) = options.pin_update.filter(|source| *source != pin.cid) {
            let source = state.pins.get(&source).ok_or_else(Error::not_found)?;
            let name = std::mem::take(&mut options.name);
            let expire_at = options.expire_at;
            *options = PinOptions {
                pin_update: Some(source.cid),
                ..source.options.clone()
            };
            if !name.is_empty() {
                options.name = name;
            }
            if !expire_at.is_zero() {
                options.expire_at = expire_at;
            }
            pin.max_depth = source.max_depth;
        }
        let is_direct = pin.max_depth == 0;
        if let Some(existing) = state
            .pins
            .get(&pin.cid)
            .filter(|existing| is_direct && existing.max_depth != 0)
        {
            let mode = |pin: &Pin| PinMode::from_depth(pin.max_depth).as_str();
            return Err(Error::internal(format!(
                "cannot repin a CID which is already pinned in {} mode (new pin is pinned as {}). Unpin it first.",
                mode(existing),
                mode(&pin)
            )));
        }
        let n_needed = pin.options.replication_factor_min;
        if n_needed > 1 {
            return Err(Error::internal(format!(
                "not enough peers to allocate CID. Needed at least: {n_needed}. Wanted at most: {}. \
                 Available candidates: 1. See logs for more info.",
                pin.options.replication_factor_max
            )));
        }
        pin.allocations = Some(if n_needed == -1 {
            vec![]
        } else {
            vec![self.peer]
        });
        state.pins.insert(pin.cid, normalize(&pin));
        Ok(pin)
    }

    fn resolve_path(state: &State, path: &str) -> Result<Cid> {
        let bare = path
            .strip_prefix("/ipfs/")
            .or_else(|| path.strip_prefix("/ipld/"));
        match bare
            .and_then(|cid| parse_cid(cid).ok())
            .or_else(|| state.paths.get(path).copied())
        {
            Some(cid) => Ok(cid),
            None => Err(Error::internal(format!(
                "IPFS error (resolve?arg={}). Code: 500. Message: could not resolve name",
                cluster_types::go::query::escape(path)
            ))),
        }
    }
}

impl Default for FakeCluster {
    fn default() -> Self {
        Self::new()
    }
}

fn not_offered(what: &str) -> Error {
    Error::internal(format!("{what} is not offered by this peer"))
}

fn items_not_offered<T: Send + 'static>(what: &str) -> Items<T> {
    stream::iter([Err(not_offered(what))]).boxed()
}

/// Returns the error with which a Go peer responds to a route that it lacks.
fn no_route() -> Error {
    Error::absent("not found")
}

/// Normalises a pin's fields as if the pin had been stored in a real pinset and read back.
fn normalize(pin: &Pin) -> Pin {
    let never = pin.options.expire_at.is_zero();
    let options = PinOptions {
        user_allocations: None,
        expire_at: if never {
            Time::ZERO
        } else {
            pin.options.expire_at.truncate_to_secs().local()
        },
        metadata: pin
            .options
            .metadata
            .clone()
            .filter(|metadata| !metadata.is_empty()),
        origins: Some(pin.options.origins.clone().unwrap_or_default()),
        ..pin.options.clone()
    };
    Pin {
        options,
        timestamp: pin.timestamp.truncate_to_secs(),
        ..pin.clone()
    }
}

#[async_trait]
impl ClusterApi for FakeCluster {
    async fn id(&self) -> Result<Id> {
        self.begin_call("id").map(|_| self.own_id())
    }

    async fn version(&self) -> Result<Version> {
        self.begin_call("version").map(|_| Version {
            version: "1.1.6".into(),
        })
    }

    fn peers(&self) -> Items<Id> {
        self.items("peers", |state| {
            [self.own_id()]
                .into_iter()
                .chain(state.members.iter().cloned())
                .collect()
        })
    }

    async fn peer_add(&self, peer: PeerId) -> Result<Id> {
        let _state = self.begin_call("peer_add")?;
        if peer == self.peer {
            Ok(self.own_id())
        } else {
            Err(Error::internal("routing: not found"))
        }
    }

    async fn peer_rm(&self, _: PeerId) -> Result<()> {
        let _state = self.begin_call("peer_rm")?;
        Err(Error::internal(
            "crdt consensus component cannot remove peers",
        ))
    }

    async fn pin(&self, pin: Pin) -> Result<Pin> {
        let mut state = self.begin_call("pin")?;
        self.submit(&mut state, pin)
    }

    async fn unpin(&self, cid: Cid) -> Result<Pin> {
        self.begin_call("unpin")?
            .pins
            .remove(&cid)
            .ok_or_else(Error::not_found)
    }

    async fn pin_path(&self, path: &str, options: PinOptions) -> Result<Pin> {
        let mut state = self.begin_call("pin_path")?;
        let cid = Self::resolve_path(&state, path)?;
        self.submit(&mut state, Pin::with_options(cid, options))
    }

    async fn unpin_path(&self, path: &str) -> Result<Pin> {
        let mut state = self.begin_call("unpin_path")?;
        let cid = Self::resolve_path(&state, path)?;
        state.pins.remove(&cid).ok_or_else(Error::not_found)
    }

    async fn resolve(&self, path: &str) -> Result<Cid> {
        let state = self.begin_call("resolve")?;
        Self::resolve_path(&state, path)
    }

    fn allocations(&self, types: PinTypes) -> Items<Pin> {
        self.items("allocations", |state| {
            state
                .pins
                .values()
                .filter(|pin| types.matches(pin.pin_type))
                .cloned()
                .collect()
        })
    }

    async fn allocation(&self, cid: Cid) -> Result<Pin> {
        self.begin_call("allocation")?
            .pins
            .get(&cid)
            .cloned()
            .ok_or_else(Error::not_found)
    }

    async fn status(&self, cid: Cid, is_local: bool) -> Result<GlobalPinInfo> {
        let state = self.begin_call("status")?;
        Ok(self.info(&state, cid, is_local))
    }

    fn status_all(&self, filter: TrackerStatus, is_local: bool) -> Items<GlobalPinInfo> {
        self.items("status_all", |state| {
            let cids: BTreeSet<Cid> = state
                .pins
                .keys()
                .chain(state.status_overrides.keys())
                .copied()
                .collect();
            cids.into_iter()
                .map(|cid| self.info(state, cid, is_local))
                .filter(|info| info.matches(filter))
                .collect()
        })
    }

    async fn recover(&self, cid: Cid, is_local: bool) -> Result<GlobalPinInfo> {
        let state = self.begin_call("recover")?;
        if is_local && !state.pins.contains_key(&cid) {
            return Err(Error::not_found());
        }
        Ok(self.info(&state, cid, is_local))
    }

    fn recover_all(&self, _: bool) -> Items<GlobalPinInfo> {
        self.items("recover_all", |_| vec![])
    }

    async fn repo_gc(&self, _: bool) -> Result<GlobalRepoGc> {
        let _state = self.begin_call("repo_gc")?;
        let gc = RepoGc {
            peer: self.peer,
            peername: "peer0".into(),
            keys: Some(vec![]),
            error: String::new(),
        };
        Ok(GlobalRepoGc {
            peer_map: BTreeMap::from([(self.peer.to_string(), gc)]),
        })
    }

    async fn repo_stat(&self) -> Result<IpfsRepoStat> {
        Ok(self.begin_call("repo_stat")?.repo_stat)
    }

    async fn connect_graph(&self) -> Result<ConnectGraph> {
        let _state = self.begin_call("connect_graph")?;
        let peer = self.peer.to_string();
        let ipfs = self.ipfs.to_string();
        Ok(ConnectGraph {
            cluster_id: self.peer,
            id_to_peername: BTreeMap::from([(peer.clone(), "peer0".into())]),
            ipfs_links: BTreeMap::from([(ipfs, vec![])]),
            cluster_links: BTreeMap::from([(peer.clone(), vec![])]),
            cluster_trust_links: BTreeMap::from([(peer.clone(), true)]),
            cluster_to_ipfs: BTreeMap::from([(peer, self.ipfs)]),
        })
    }

    async fn alerts(&self) -> Result<Vec<Alert>> {
        Ok(self.begin_call("alerts")?.alerts.clone())
    }

    async fn bandwidth(&self) -> Result<Bandwidths> {
        Ok(self.begin_call("bandwidth")?.bandwidth.clone())
    }

    async fn metrics(&self, name: &str) -> Result<Vec<Metric>> {
        let state = self.begin_call("metrics")?;
        Ok(state
            .metrics
            .iter()
            .filter(|metric| metric.name == name)
            .cloned()
            .collect())
    }

    async fn metric_names(&self) -> Result<Vec<String>> {
        let state = self.begin_call("metric_names")?;
        let names: BTreeSet<String> = state
            .metrics
            .iter()
            .map(|metric| metric.name.clone())
            .collect();
        Ok(names.into_iter().collect())
    }

    /// Turns each uploaded entry into a raw identity CID that contains the entry's first 32 bytes.
    fn add(&self, import: Import, upload: Box<dyn Upload>) -> Items<ImportEvent> {
        // The fake builds no DAGs, so it follows only the option `only_hash`.
        let mut params = import.params;
        params.no_pin |= import.options.only_hash;
        let wraps = params.wrap_with_directory;

        let failure = self.begin_call("add").err();
        let late = self.lock().late_failures.get("add").cloned();
        let fake = self.clone();
        stream::unfold(
            (upload, failure, late, false),
            move |(mut upload, failure, late, is_done)| {
                let fake = fake.clone();
                let params = params.clone();
                async move {
                    if is_done {
                        return None;
                    }
                    if let Some(error) = failure {
                        return Some((Err(error), (upload, None, late, true)));
                    }
                    match fake.add_entry(&params, upload.as_mut()).await {
                        Ok(Some(output)) => Some((Ok(output), (upload, None, late, false))),
                        Ok(None) => late.map(|error| (Err(error), (upload, None, None, true))),
                        Err(error) => Some((Err(error), (upload, None, late, true))),
                    }
                }
            },
        )
        .map_ok(move |output| ImportEvent::of_add(output, wraps))
        .boxed()
    }

    fn files(&self) -> Result<Arc<dyn Files>> {
        Ok(Arc::new(self.clone()))
    }

    fn operations(&self) -> Result<Arc<dyn Operations>> {
        Ok(Arc::new(self.clone()))
    }

    fn access(&self) -> Result<Arc<dyn Access>> {
        Err(Error::internal(
            "scoped tokens are not offered by this peer",
        ))
    }

    fn acting_for(&self, _: Party) -> Option<Arc<dyn ClusterApi>> {
        None
    }

    /// The fake is a single peer, so no write waits for a second machine.
    fn reporting_to(self: Arc<Self>, _: Notice) -> Arc<dyn ClusterApi> {
        self
    }

    async fn about(&self) -> Result<About> {
        Ok(About::default())
    }

    fn cluster_id(&self) -> Option<PeerId> {
        None
    }

    fn is_untrusted(&self) -> bool {
        false
    }

    fn privacy(&self) -> Privacy {
        Privacy::Unknown
    }

    async fn merge_pin(&self, request: PinRequest) -> Result<Pin> {
        let mut pin = request.pin;
        let expire_at = pin.options.expire_at;
        match self.allocation(pin.cid).await {
            Ok(existing) => pin.options.inherit(&existing.options),
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error),
        }

        pin.options.expire_at = expire_at;
        self.pin(pin).await
    }

    fn fetch_and_pin(&self, _: PinRequest, _: FetchLimits) -> Items<FetchProgress> {
        items_not_offered("waiting for the content of a pin")
    }

    async fn release_pin(&self, cid: Cid, _: Requester) -> Result<()> {
        self.unpin(cid).await.map(drop)
    }

    async fn release_pin_for(&self, cid: Cid, _: Cid, requester: Requester) -> Result<()> {
        self.release_pin(cid, requester).await
    }

    async fn release_pin_after(&self, _: Cid, _: Cid, _: Requester) -> Result<()> {
        Err(not_offered("waiting for the successor of a pin"))
    }

    async fn find_pins(&self, query: PinQuery) -> Result<Page<Pin>> {
        let mut shortlist = Shortlist::new(&query).map_err(Error::bad_request)?;
        let mut pins = self.allocations(query.types);
        while let Some(pin) = pins.next().await {
            shortlist.push(pin?);
        }
        Ok(shortlist.finish())
    }

    async fn allocation_for_write(&self, cid: Cid) -> Result<Pin> {
        self.allocation(cid).await
    }

    async fn submitted_allocation(&self, cid: Cid) -> Result<Pin> {
        self.allocation(cid).await
    }

    async fn pinset_outline(&self) -> Result<Option<PinsetOutline>> {
        Ok(None)
    }

    async fn statuses(&self, cids: &[Cid], is_local: bool) -> Vec<Result<GlobalPinInfo>> {
        future::join_all(cids.iter().map(|cid| self.status(*cid, is_local))).await
    }

    async fn replica_counts(&self, cids: &[Cid], _: Purpose) -> Result<Vec<ReplicaCount>> {
        composed_replica_counts(self, cids).await
    }

    async fn listed_replica_count(&self, pin: &Pin, info: &GlobalPinInfo) -> ReplicaCount {
        ReplicaCount::of_statuses(pin, info)
    }

    async fn confirmations(&self) -> Result<Option<Confirmations>> {
        Ok(None)
    }

    fn admission(&self) -> Option<Arc<Admission>> {
        None
    }

    async fn admit_pins(&self, cids: &[Cid]) -> usize {
        cids.len().max(1)
    }

    async fn check_privacy(&self) -> Result<Option<PeerId>> {
        Ok(None)
    }

    fn daemon_peers(&self) -> Vec<PeerId> {
        Vec::new()
    }

    async fn query_daemon(&self, _: PeerId, _: &str) -> Result<DaemonResponse> {
        Err(not_offered("querying the daemons of peers"))
    }

    fn on_read(&self) {}

    async fn on_mfs_write(&self, _: MfsWrite) {}

    async fn on_mfs_flush(&self) {}

    async fn on_mfs_link(&self, _: Cid) {}
}

impl FakeCluster {
    /// Resolves a peer name or a peer id string to a peer id.
    fn resolve_peer(&self, text: &str) -> Result<PeerId> {
        match text {
            "peer0" => Ok(self.peer),
            text => parse_peer_id(text)
                .map_err(|_| Error::bad_request(format!("no member is called {text}"))),
        }
    }

    async fn add_entry(
        &self,
        params: &AddParams,
        upload: &mut dyn Upload,
    ) -> Result<Option<AddedOutput>> {
        let Some(entry) = upload.next_entry().await? else {
            return Ok(None);
        };
        let mut content = match entry.kind {
            EntryKind::Symlink(target) => target,
            EntryKind::File | EntryKind::Directory => vec![],
        };
        let mut size = content.len() as u64;
        while let Some(piece) = upload.read().await? {
            size += piece.len() as u64;
            content.extend(piece.iter().take(32usize.saturating_sub(content.len())));
        }
        let hash = multihash::Multihash::wrap(0, &content).map_err(Error::internal)?;
        let cid = Cid::new_v1(RAW, hash);
        if !params.no_pin {
            let mut state = self.lock();
            self.submit(&mut state, Pin::with_options(cid, params.options.clone()))?;
        }
        let name = String::from_utf8_lossy(&entry.path).into_owned();
        Ok(Some(AddedOutput {
            name,
            cid: Some(cid),
            bytes: 0,
            size,
            allocations: vec![self.peer],
        }))
    }
}
