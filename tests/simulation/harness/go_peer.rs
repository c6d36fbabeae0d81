//! A model of a Go peer that receives no commands.
//!
//! It replicates the pinset, publishes Go's metrics and serves Go's RPC methods. As in
//! `pintracker/stateless`, it unpins a CID as soon as it sees a pin that is not allocated to it,
//! and it never reads the blocks of a pin.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base::task::Tasks;
use bytes::Bytes;
use cluster_compat::config::Config;
use cluster_compat::go::time::Time;
use cluster_compat::types::{
    Cid, Id, KeptBlocks, Metric, PeerId, Pin, PinInfo, PinInfoShort, RepoGc, TrackerStatus,
};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use net::SharedNetwork;
use net::monitor::{Monitor, PING};
use net::rpc::{Arguments, Call, Failure, Handler, Method, Outcome, Outcomes, Server};
use parking_lot::Mutex;
use peer::informer::{Informer, QueueSize};
use serde_json::json;
use state::Pinset;
use state::consensus::PinsetEvent;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use wire::msgpack::Reader;

use super::network::IncomingCall;

pub(super) struct GoPeerArgs {
    pub(super) config: Config,
    pub(super) network: SharedNetwork,
    pub(super) monitor: Monitor,
    pub(super) ipfs: kubo::Client,
    pub(super) pinset: Pinset,
    pub(super) tasks: Tasks,
}

/// A pin request that is queued, running or has failed.
struct Operation {
    status: TrackerStatus,
    error: String,
    cancel: CancellationToken,
}

#[derive(Clone)]
pub(super) struct GoPeer {
    args: Arc<GoPeerArgs>,
    workers: Arc<Semaphore>,
    /// The lock is never held across an await.
    operations: Arc<Mutex<BTreeMap<Cid, Operation>>>,
}

impl GoPeer {
    pub(super) fn start(
        args: GoPeerArgs,
        events: mpsc::Receiver<PinsetEvent>,
        calls: mpsc::Receiver<IncomingCall>,
    ) {
        let tasks = args.tasks.clone();
        let n_workers = usize::try_from(args.config.stateless.concurrent_pins).unwrap();
        let peer = Self {
            args: Arc::new(args),
            workers: Arc::new(Semaphore::new(n_workers)),
            operations: Arc::default(),
        };

        let server = Server::new(Arc::new(peer.clone()));
        tasks.spawn("rpc", server.run(calls, tasks.token()));
        tasks.spawn_until_stopped("go peer", async move {
            futures::future::join3(peer.publish(), peer.follow(events), peer.recover()).await;
        });
    }

    fn id(&self) -> PeerId {
        self.args.network.local_peer()
    }

    /// Reconnects and publishes the metrics at every ping interval.
    async fn publish(&self) {
        let GoPeerArgs {
            config,
            network,
            monitor,
            ipfs,
            ..
        } = &*self.args;
        let queue_size: QueueSize = Arc::new(|| 0);
        let informers = Informer::configured(config, ipfs, &queue_size);
        let interval = config.cluster.monitor_ping_interval;
        let mut value = json!({ "peer_name": config.cluster.peername });

        loop {
            let _ = network.bootstrap(usize::MAX).await;
            if let Some(id) = ipfs.id().await.ok().and_then(|daemon| daemon.id) {
                value["ipfs_id"] = id.to_string().into();
            }

            let mut metrics = vec![Metric {
                name: PING.into(),
                value: value.to_string(),
                expire: Time::now().add(interval).add(interval).unix_nanos(),
                valid: true,
                ..Metric::default()
            }];
            for informer in &informers {
                metrics.extend(informer.metrics().await);
            }
            for metric in metrics {
                let peer = Some(self.id());
                monitor.publish(Metric { peer, ..metric });
            }

            sleep(interval.to_std()).await;
        }
    }

    async fn pins(&self) -> BTreeMap<Cid, Pin> {
        let pins = self.args.pinset.stream().map_ok(|pin| (pin.cid, pin));
        pins.try_collect().await.unwrap()
    }

    /// Applies each change of the pinset to the daemon.
    async fn follow(&self, mut events: mpsc::Receiver<PinsetEvent>) {
        let mut before = self.pins().await;
        while events.recv().await.is_some() {
            while events.try_recv().is_ok() {}
            let now = self.pins().await;

            for cid in before.keys().filter(|cid| !now.contains_key(cid)) {
                self.unpin(cid).await;
            }
            for (cid, pin) in &now {
                let old = before.get(cid).map(wire::pin_pb::encode);
                if old == Some(wire::pin_pb::encode(pin)) {
                    continue;
                }

                if pin.is_remote(&self.id()) {
                    self.unpin(cid).await;
                } else {
                    self.enqueue(pin.clone());
                }
            }
            before = now;
        }
    }

    /// Requests the failed and the missing pins again at every `pin_recover_interval`. Go:
    /// `recoverWithPinInfo`.
    async fn recover(&self) {
        let interval: Duration = self.args.config.cluster.pin_recover_interval.to_std();
        loop {
            for pin in self.pins().await.into_values() {
                let (status, _) = self.status(&pin).await;
                if status == TrackerStatus::PIN_ERROR
                    || status == TrackerStatus::UNEXPECTEDLY_UNPINNED
                {
                    self.enqueue(pin);
                }
            }
            sleep(interval).await;
        }
    }

    async fn unpin(&self, cid: &Cid) {
        if let Some(operation) = self.operations.lock().remove(cid) {
            operation.cancel.cancel();
        }
        let _ = self.args.ipfs.unpin(cid).await;
    }

    /// Queues a pin if it is allocated to this peer, and is not queued or running yet.
    fn enqueue(&self, pin: Pin) {
        let mut operations = self.operations.lock();
        let is_active = operations
            .get(&pin.cid)
            .is_some_and(|operation| operation.status != TrackerStatus::PIN_ERROR);
        if is_active || pin.is_remote(&self.id()) {
            return;
        }

        let cancel = self.args.tasks.token().child_token();
        let operation = Operation {
            status: TrackerStatus::PIN_QUEUED,
            error: String::new(),
            cancel: cancel.clone(),
        };
        operations.insert(pin.cid, operation);

        let this = self.clone();
        self.args.tasks.spawn("go pin", async move {
            cancel.run_until_cancelled(this.pin(&pin)).await;
        });
    }

    async fn pin(&self, pin: &Pin) {
        let _worker = self.workers.acquire().await;
        self.set_status(&pin.cid, TrackerStatus::PINNING, String::new());

        match self.args.ipfs.pin(pin).await {
            Ok(()) => drop(self.operations.lock().remove(&pin.cid)),
            Err(cause) => self.set_status(&pin.cid, TrackerStatus::PIN_ERROR, cause.to_string()),
        }
    }

    fn set_status(&self, cid: &Cid, status: TrackerStatus, error: String) {
        if let Some(operation) = self.operations.lock().get_mut(cid) {
            operation.status = status;
            operation.error = error;
        }
    }

    /// Returns the status of a pin, and the error that goes with it.
    async fn status(&self, pin: &Pin) -> (TrackerStatus, String) {
        if let Some(operation) = self.operations.lock().get(&pin.cid) {
            return (operation.status, operation.error.clone());
        }
        if pin.is_remote(&self.id()) {
            return (TrackerStatus::REMOTE, String::new());
        }

        match self.args.ipfs.pin_ls_cid(&pin.cid, pin.max_depth).await {
            Ok(status) if status.is_pinned(pin.max_depth) => (TrackerStatus::PINNED, String::new()),
            Ok(_) => (
                TrackerStatus::UNEXPECTEDLY_UNPINNED,
                "the item should be pinned but it is not".into(),
            ),
            Err(cause) => (TrackerStatus::CLUSTER_ERROR, cause.to_string()),
        }
    }

    async fn row(&self, cid: Cid) -> PinInfo {
        let pin = self.args.pinset.get(&cid).unwrap();
        let (status, error) = match &pin {
            Some(pin) => self.status(pin).await,
            None => (TrackerStatus::UNPINNED, String::new()),
        };

        let pin = pin.unwrap_or_else(|| Pin::new(cid));
        PinInfo {
            cid,
            name: pin.options.name,
            peer: self.id(),
            allocations: pin.allocations,
            origins: pin.options.origins,
            created: pin.timestamp,
            metadata: pin.options.metadata,
            short: PinInfoShort {
                peername: self.args.config.cluster.peername.clone(),
                ipfs_peer_id: None,
                ipfs_peer_addresses: Vec::new(),
                status,
                timestamp: Time::now(),
                error,
                attempt_count: 0,
                priority_pin: false,
                retained: None,
            },
        }
    }

    /// Serves `PinTracker.StatusAll`.
    async fn rows(self, mut arguments: Arguments) -> Vec<Outcome> {
        let filter = match arguments.next().await {
            Some(Ok(argument)) => wire::status::decode_filter(&argument).unwrap(),
            _ => TrackerStatus::UNDEFINED,
        };

        // Go lists the pins of its daemon first, so a pin that is made afterwards seems lost.
        let earlier = self.pins().await;
        sleep(Duration::from_millis(200)).await;

        let mut rows = Vec::new();
        for cid in self.pins().await.into_keys() {
            let mut row = self.row(cid).await;
            if row.short.status == TrackerStatus::PINNED && !earlier.contains_key(&cid) {
                row.short.status = TrackerStatus::UNEXPECTEDLY_UNPINNED;
            }
            if filter == TrackerStatus::UNDEFINED || filter.0 & row.short.status.0 != 0 {
                rows.push(Ok(wire::status::encode(&row)));
            }
        }
        rows
    }

    /// Serves `IPFSConnector.BlockStream`. Only the root of a simulated DAG has bytes to send.
    async fn store(self, mut arguments: Arguments) -> Option<Outcome> {
        while let Some(Ok(argument)) = arguments.next().await {
            let block = wire::add::decode(&argument).unwrap();
            let dag = block.cid.to_string();
            if super::Content::root_block_of(&dag).is_none() {
                continue;
            }

            let command = format!("block/put?arg={dag}&arg=0");
            if let Err(cause) = self.args.ipfs.run(&command).await {
                return Some(Err(Failure::Method(cause.to_string())));
            }
        }
        None
    }

    async fn identity(&self) -> Outcome {
        Ok(wire::id::encode(&Id {
            id: Some(self.id()),
            peername: self.args.config.cluster.peername.clone(),
            ipfs: self.args.ipfs.id().await.unwrap_or_default(),
            ..Id::default()
        }))
    }

    async fn collect_garbage(&self) -> Outcome {
        let (keys, failure) = self.args.ipfs.repo_gc().await;
        if let Some(cause) = failure {
            return Err(Failure::Method(cause.to_string()));
        }

        let report = RepoGc {
            peer: self.id(),
            peername: self.args.config.cluster.peername.clone(),
            keys: Some(keys),
            error: String::new(),
        };
        Ok(wire::gc::encode(&report, KeptBlocks::default()))
    }
}

#[async_trait]
impl Handler for GoPeer {
    fn is_trusted(&self, _: &PeerId) -> bool {
        true
    }

    fn is_closed(&self, _: &Method) -> bool {
        false
    }

    async fn call(&self, call: Call, argument: Bytes) -> Outcome {
        match call {
            Call::Id => self.identity().await,
            Call::Status | Call::Recover | Call::RecoverLocal => {
                let cid = Reader::new(&argument).cid()?.unwrap();
                if call != Call::Status
                    && let Some(pin) = self.args.pinset.get(&cid).unwrap()
                {
                    self.enqueue(pin);
                }
                Ok(wire::status::encode(&self.row(cid).await))
            }
            Call::RepoGcLocal => self.collect_garbage().await,
            Call::RepoStat => match self.args.ipfs.repo_usage().await {
                Ok(mut usage) => {
                    usage.trash_bytes = 0;
                    Ok(wire::gc::encode_stat(&usage))
                }
                Err(cause) => Err(Failure::Method(cause.to_string())),
            },
            _ => Err(not_modelled(call)),
        }
    }

    fn stream(&self, call: Call, arguments: Arguments) -> Outcomes {
        let this = self.clone();
        match call {
            Call::IdStream => async move { this.identity().await }.into_stream().boxed(),
            Call::BlockStream => this
                .store(arguments)
                .map(stream::iter)
                .flatten_stream()
                .boxed(),
            Call::StatusAll => this
                .rows(arguments)
                .map(stream::iter)
                .flatten_stream()
                .boxed(),
            _ => stream::iter([Err(not_modelled(call))]).boxed(),
        }
    }
}

fn not_modelled(call: Call) -> Failure {
    Failure::Method(format!("the simulated Go peer does not serve {call:?}"))
}
