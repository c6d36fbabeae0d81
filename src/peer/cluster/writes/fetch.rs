//! Pins that complete only when a replica exists, as Kubo's do.
//!
//! One daemon fetches and pins the content first, and the cluster pin is written afterwards. A request that fails or is
//! cancelled therefore needs no rollback in the pinset. The daemon keeps its replica until the allocated peers have
//! theirs. The local daemon does the work, because the client may have connected it to the provider. If it is down, or
//! lacks blocks of an offline request, the request goes to another peer.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_compat::api::{Error, FetchLimits, FetchProgress, Items, Result};
use cluster_compat::rpc::lines::documents;
use cluster_compat::types::{Cid, Owner, PeerId, Pin, PinType, Token, TrackerStatus};
use futures::channel::mpsc;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future, stream};
use kubo::IpfsPinStatus;
use net::rpc::Call;
use serde::Deserialize;
use state::consensus::operation;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use wire::daemon::FetchRequest;

use super::owners::PinOwners;
use super::upper_pins::UpperPins;
use super::writer::{Source, check_size};
use crate::cluster::handles::Handles;
use crate::cluster::internal_error;
use crate::cluster::ipfs::daemons::{Daemons, daemon_error, peer_error};
use crate::cluster::membership::members::MemberClient;
use crate::cluster::pins::allocate::PinAllocator;
use crate::cluster::pins::reader::PinReader;
use crate::placement::Placement;

/// Kubo's error message for a pin that exceeded its `timeout`.
const TIMED_OUT: &str = "pin: context deadline exceeded";

/// How long another peer may take to show that its daemon responds, or to make its pin visible on this peer.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a daemon may take to finish or abandon a pin whose request was cancelled.
const CANCEL_DELAY: Duration = Duration::from_secs(1);

const POLL_EVERY: Duration = Duration::from_millis(50);

/// Fetches content and then pins it in the cluster.
pub(crate) struct PinFetcher {
    ipfs: kubo::Client,
    placement: Placement,
    tasks: Tasks,
    members: Arc<MemberClient>,
    reader: Arc<PinReader>,
    allocator: Arc<PinAllocator>,
    owners: Arc<PinOwners>,
    upper_pins: Arc<UpperPins>,
    daemons: Arc<Daemons>,
}

/// Who has asked for a pin.
pub(crate) enum Origin {
    /// A client of this peer, with its scoped token if it has one.
    Client(Option<Arc<Token>>),
    /// Another peer, whose own daemon could not fetch the content.
    Peer,
}

/// One line of the output of `pin/add`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ProgressLine {
    #[serde(default)]
    progress: u64,
    #[serde(default)]
    bytes: u64,
}

/// A pin in the local daemon that has no cluster pin yet. Dropping the guard removes it, unless the pinset has it by
/// then.
struct DaemonPin {
    fetcher: Arc<PinFetcher>,
    cid: Option<Cid>,
}

impl Drop for DaemonPin {
    fn drop(&mut self) {
        let (Some(cid), owners) = (self.cid, Arc::clone(&self.fetcher.owners)) else { return };
        self.fetcher.tasks.spawn_until_stopped("discarding a daemon pin", async move {
            sleep(CANCEL_DELAY).await;
            owners.discard_daemon_pin(cid).await;
        });
    }
}

impl PinFetcher {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        reader: &Arc<PinReader>,
        allocator: &Arc<PinAllocator>,
        owners: &Arc<PinOwners>,
        upper_pins: &Arc<UpperPins>,
        daemons: &Arc<Daemons>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ipfs: handles.ipfs.clone(),
            placement: handles.placement.clone(),
            tasks: handles.tasks.clone(),
            members: Arc::clone(members),
            reader: Arc::clone(reader),
            allocator: Arc::clone(allocator),
            owners: Arc::clone(owners),
            upper_pins: Arc::clone(upper_pins),
            daemons: Arc::clone(daemons),
        })
    }

    /// Runs a request while its progress is read. Progress that the reader is too slow for is skipped.
    pub(crate) fn fetch_and_pin(
        self: Arc<Self>,
        request: FetchRequest,
        origin: Origin,
    ) -> Items<FetchProgress> {
        let (progress, reports) = mpsc::channel(1);
        let work = self.run(request, origin, progress).into_stream();
        stream::select(reports.map(Ok), work.filter_map(|ended| future::ready(ended.err().map(Err)))).boxed()
    }

    async fn run(
        self: Arc<Self>,
        request: FetchRequest,
        origin: Origin,
        mut progress: mpsc::Sender<FetchProgress>,
    ) -> Result<()> {
        let (caller, may_forward) = match origin {
            Origin::Client(caller) => (caller, true),
            Origin::Peer => (None, false),
        };
        let (pin, limits, started_at) = (&request.pin, request.limits, Instant::now());
        // Refuse what the cluster would refuse before a download of any size is started.
        check_size(pin)?;
        let existing = operation(self.owners.check(pin, caller.as_deref())).await?;
        if existing.is_none() && pin.options.pin_update.is_none() {
            self.allocator.allocate_blocks(&pin.options, &[]).await?;
        }
        let mut guard = DaemonPin { fetcher: Arc::clone(&self), cid: None };
        let mut source = Source::Network;
        if !self.has_replica(existing.as_ref(), pin).await {
            let fetch = self.fetch(pin, limits.is_offline, &mut guard, &mut progress);
            let fetched = timeout(limits.timeout.unwrap_or(Duration::MAX), fetch).await;
            if let Err(cause) = fetched.map_err(|_| Error::internal(TIMED_OUT))? {
                let is_down = matches!(cause, kubo::Error::Unreachable { .. });
                if may_forward && (is_down || limits.is_offline) {
                    let forwarded = self.forward(request, started_at, &mut progress).await;
                    if let Some(ended) = forwarded.filter(|ended| is_down || ended.is_ok()) {
                        return ended;
                    }
                }
                return Err(daemon_error(cause));
            }
            // A lower cluster may have put the content on other daemons than the one that this peer can check.
            if !self.ipfs.is_cluster() {
                source = Source::LocalDag;
            }
        }
        // The write runs in its own task, because a client that leaves now must not interrupt it.
        let (respond_to, response) = oneshot::channel();
        let this = Arc::clone(&self);
        self.tasks.spawn_until_stopped("pinning fetched content", async move {
            let (pin, caller) = (request.pin, caller.as_deref());
            let written = match request.upper_cluster {
                Some(through) => operation(this.upper_pins.pin(pin, through, source, caller)).await,
                None => operation(this.owners.pin(pin, &Owner::User, source, caller)).await,
            };
            guard.cid = guard.cid.filter(|_| written.is_err());
            drop(guard);
            let _ = respond_to.send(written);
        });
        let pin = response.await.map_err(|_| Error::internal("the peer is shutting down"))??;
        // With CRDT batching, this commits the write, so that the client's next command sees it.
        self.reader.get_fresh(&pin.cid).await.map(drop)
    }

    /// Returns whether some peer has already pinned everything that `wanted` covers.
    async fn has_replica(&self, existing: Option<&Pin>, wanted: &Pin) -> bool {
        match existing {
            Some(pin) if pin.pin_type == PinType::Meta => true,
            Some(pin) if pin.max_depth != 0 || wanted.max_depth == 0 => {
                let peers = self.allocator.possible_holders(pin);
                !self.placement.holders_among(&pin.cid, &peers).await.pinned.is_empty()
            }
            _ => false,
        }
    }

    /// Pins the content in the local daemon.
    async fn fetch(
        &self,
        pin: &Pin,
        is_offline: bool,
        guard: &mut DaemonPin,
        progress: &mut mpsc::Sender<FetchProgress>,
    ) -> Result<(), kubo::Error> {
        let (cid, depth) = (pin.cid, pin.max_depth);
        let is_pinned = async |cid: Cid, depth: i64| {
            Ok::<_, kubo::Error>(self.ipfs.pin_ls_cid(&cid, depth).await?.is_pinned(depth))
        };
        // Kubo drops an existing pin while it pins the CID again, so that request must not be sent.
        if !is_pinned(cid, -1).await? && (depth != 0 || !is_pinned(cid, 0).await?) {
            let command = match pin.options.pin_update {
                Some(from) if is_pinned(from, -1).await? => {
                    format!("pin/update?arg={from}&arg={cid}&unpin=false")
                }
                _ => format!("pin/add?arg={cid}&recursive={}&progress=true", depth != 0),
            };
            guard.cid = Some(cid);
            self.daemons.prepare_read();
            let output = self.ipfs.run(&format!("{command}&offline={is_offline}")).await?;
            let mut lines = documents::<ProgressLine>(output.body.map_err(daemon_error).boxed());
            while let Some(line) =
                lines.try_next().await.map_err(|cause| kubo::Error::Reply(cause.message))?
            {
                if line.progress > 0 {
                    let _ = progress.try_send(FetchProgress { n_blocks: line.progress, n_bytes: line.bytes });
                }
            }
        }
        // The proxy of a lower cluster may accept a pin before it has the content.
        while self.ipfs.is_cluster() {
            match self.ipfs.pin_state(&cid, depth).await? {
                (IpfsPinStatus::Below(TrackerStatus::PIN_ERROR), reason) => {
                    return Err(kubo::Error::Reply(reason));
                }
                (IpfsPinStatus::Below(TrackerStatus::PIN_QUEUED | TrackerStatus::PINNING), _) => {
                    sleep(POLL_EVERY).await
                }
                _ => break,
            }
        }
        Ok(())
    }

    /// Passes a request to another peer whose daemon responds. An offline request is tried on each such peer. Returns
    /// `None` if there is no such peer.
    async fn forward(
        &self,
        request: FetchRequest,
        started_at: Instant,
        progress: &mut mpsc::Sender<FetchProgress>,
    ) -> Option<Result<()>> {
        let mut ended = None;
        for peer in self.daemons.peers().into_iter().skip(1) {
            if !matches!(timeout(PEER_TIMEOUT, self.daemons.query(peer, "version")).await, Ok(Ok(_))) {
                continue;
            }
            let left = request.limits.timeout.map(|limit| limit.saturating_sub(started_at.elapsed()));
            let limits = FetchLimits { timeout: left, ..request.limits };
            let result = self.fetch_on(peer, &FetchRequest { limits, ..request.clone() }, progress).await;
            if result.is_ok() || !limits.is_offline {
                return Some(result);
            }
            ended = Some(result);
        }
        ended
    }

    async fn fetch_on(
        &self,
        peer: PeerId,
        request: &FetchRequest,
        progress: &mut mpsc::Sender<FetchProgress>,
    ) -> Result<()> {
        let version = |pin: Option<Pin>| pin.map(|pin| wire::pin_pb::encode(&pin));
        let before = version(self.reader.get_local(&request.pin.cid)?);
        let mut replies =
            self.members.request_list(peer, Call::FetchAndPin, vec![wire::daemon::encode_fetch(request)]);
        while let Some(reply) = replies.try_next().await.map_err(peer_error)? {
            let _ = progress.try_send(wire::daemon::decode_progress(&reply).map_err(internal_error)?);
        }
        // The client's next command should see the pin. It has been written, so a timeout is not an error.
        let until = Instant::now() + PEER_TIMEOUT;
        while version(self.reader.get_local(&request.pin.cid)?) == before && Instant::now() < until {
            sleep(POLL_EVERY).await;
        }
        Ok(())
    }
}
