//! Pins that complete only when a replica exists, as Kubo's do.
//!
//! One daemon fetches and pins the content first, and the cluster pin is written afterwards. A
//! request that fails or is cancelled therefore needs no rollback in the pinset. The daemon keeps
//! its replica until the allocated peers have theirs. The local daemon does the work, because the
//! client may have connected it to the provider. If it is down, or lacks blocks of an offline
//! request, the request goes to another peer.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_api::rpc::lines::documents;
use cluster_api::{Error, Existing, FetchLimits, FetchProgress, Items, Result};
use cluster_types::{Cid, PeerId, Pin, TrackerStatus};
use futures::channel::mpsc;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, future, stream};
use kubo::IpfsPinStatus;
use net::rpc::{self, Closed, Encoding, Failure, Method};
use serde::Deserialize;
use serde::de::IgnoredAny;
use state::consensus::operation;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};
use tracker::Tracker;
use wire::daemon::{self, FetchRequest};

use super::protection::Protection;
use super::{PinWriter, Request, Source};
use crate::Caller;
use crate::acknowledgement::Brought;
use crate::handles::Handles;
use crate::ipfs::daemons::{Daemons, daemon_error};
use crate::membership::members::MemberClient;
use crate::transfers::{Transfer, Transfers};

/// Kubo's error message for a pin that exceeded its `timeout`.
const TIMED_OUT: &str = "pin: context deadline exceeded";

/// How long another peer may take to show that its daemon responds, or to make its pin visible on
/// this peer.
const PEER_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_EVERY: Duration = Duration::from_millis(50);

/// Has a peer's daemon fetch the content of a pin, and the peer write that pin.
struct FetchAndPin(FetchRequest);

impl rpc::Request for FetchAndPin {
    type Reply = FetchProgress;
    const METHOD: Method = Method::new("Cluster", "FetchAndPin")
        .transfer()
        .cancellable()
        .closed(Closed::InFollowerMode);
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| daemon::encode_fetch(&request.0),
        read: |data| match data {
            [] => Err(Failure::Argument("the pin is missing".into())),
            _ => Ok(Some(Self(daemon::decode_fetch(data)?))),
        },
        write_reply: daemon::encode_progress,
        read_reply: |_, data, _| daemon::decode_progress(data),
    };
}

/// Fetches content and then pins it in the cluster.
pub struct PinFetcher {
    ipfs: kubo::Client,
    tracker: Tracker,
    tasks: Tasks,
    members: Arc<MemberClient>,
    writer: Arc<PinWriter>,
    daemons: Arc<Daemons>,
    transfers: Arc<Transfers>,
}

/// Who has asked for a pin.
pub enum Origin {
    /// A client of this peer.
    Client(Caller),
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
    pins: Option<IgnoredAny>,
}

impl PinFetcher {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        writer: &Arc<PinWriter>,
        daemons: &Arc<Daemons>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            tasks: handles.tasks.clone(),
            members: Arc::clone(members),
            writer: Arc::clone(writer),
            daemons: Arc::clone(daemons),
            transfers: Arc::clone(&handles.transfers),
        });

        handles
            .calls
            .serve_stream(&this, |this, FetchAndPin(request)| {
                this.fetch_and_pin(request, Origin::Peer)
            });
        this
    }

    /// Runs a request while its progress is read. Progress that the reader is too slow for is
    /// skipped.
    pub fn fetch_and_pin(
        self: Arc<Self>,
        request: FetchRequest,
        origin: Origin,
    ) -> Items<FetchProgress> {
        let (progress, reports) = mpsc::channel(1);
        let work = self.run(request, origin, progress).into_stream();
        stream::select(
            reports.map(Ok),
            work.filter_map(|ended| future::ready(ended.err().map(Err))),
        )
        .boxed()
    }

    async fn run(
        self: Arc<Self>,
        request: FetchRequest,
        origin: Origin,
        mut progress: mpsc::Sender<FetchProgress>,
    ) -> Result<()> {
        let pin = &request.pin;
        let limits = request.limits;
        let started_at = Instant::now();
        let mut write = Request::claim(request.party.clone(), pin.clone(), Existing::Merge);
        let may_forward = matches!(origin, Origin::Client(_));
        if let Origin::Client(caller) = origin {
            write = caller.sign(write);
        }

        // Refuse what the cluster would refuse before a download of any size is started.
        let existing = operation(self.writer.check(&mut write)).await?;
        let mut guard = self.writer.protector.guard(pin.cid);

        if !self.has_replica(existing.as_ref(), pin).await {
            let fetch = self.fetch(pin, limits.is_offline, &mut guard, &mut progress);
            let Ok(fetched) = timeout(limits.timeout.unwrap_or(Duration::MAX), fetch).await else {
                return Err(Error::internal(TIMED_OUT));
            };

            if let Err(cause) = fetched {
                let is_down = matches!(cause, kubo::Error::Unreachable { .. });
                let should_forward = may_forward && (is_down || limits.is_offline);
                if should_forward
                    && let Some(ended) = self.forward(request, started_at, &mut progress).await
                    && (is_down || ended.is_ok())
                {
                    return ended;
                }
                return Err(daemon_error(cause));
            }

            // A lower cluster may have put the content on other daemons than the one that this peer
            // can check.
            if !self.ipfs.is_cluster() {
                write.source = Source::LocalDag;
            }
        }

        write.protection = Some(guard);
        let has_fetched = write.source == Source::LocalDag;
        let notice = write.notice.clone();
        let written = self.write_in_task(write).await?;

        let acknowledger = &self.writer.acknowledger;
        if request.party.upper_peer().is_some() {
            // An upper peer would take the wait for a second copy for a stalled download.
            acknowledger.wait_for_record(written.cid, &notice).await
        } else {
            acknowledger
                .wait_for_content(&written, has_fetched, Brought::AnyBlock, &notice)
                .await
        }
    }

    /// Applies the write in its own task, because a client that leaves now must not interrupt it.
    async fn write_in_task(&self, write: Request) -> Result<Pin> {
        let (respond_to, response) = oneshot::channel();
        let writer = Arc::clone(&self.writer);
        self.tasks
            .spawn_until_stopped("pinning fetched content", async move {
                let _ = respond_to.send(operation(writer.apply(write)).await);
            });
        let pin = response
            .await
            .map_err(|_| Error::internal("the peer is shutting down"))??;

        // With CRDT batching, this commits the write, so that the client's next command sees it.
        self.writer.reader.get_submitted(&pin.cid).await?;
        Ok(pin)
    }

    /// Returns whether some peer has already pinned everything that `wanted` covers.
    async fn has_replica(&self, existing: Option<&Pin>, wanted: &Pin) -> bool {
        match existing {
            Some(pin) if pin.max_depth != 0 || pin.reference.is_some() || wanted.max_depth == 0 => {
                self.writer.replicas.is_stored(pin).await
            }
            _ => false,
        }
    }

    /// Pins the content in the local daemon.
    async fn fetch(
        &self,
        pin: &Pin,
        is_offline: bool,
        guard: &mut Protection,
        progress: &mut mpsc::Sender<FetchProgress>,
    ) -> Result<(), kubo::Error> {
        let cid = pin.cid;
        let depth = pin.max_depth;

        // Kubo drops an existing pin while it pins the CID again, so that request must not be sent.
        let was_recursive = self.is_pinned(cid, -1).await?;
        let was_direct = !was_recursive && self.is_pinned(cid, 0).await?;
        let is_covered = was_recursive || was_direct && depth == 0;
        if !is_covered {
            let command = match pin.options.pin_update {
                Some(from) if self.is_pinned(from, -1).await? => {
                    format!("pin/update?arg={from}&arg={cid}&unpin=false")
                }
                _ => format!("pin/add?arg={cid}&recursive={}&progress=true", depth != 0),
            };

            self.ipfs.before_pin(&cid).await?;
            guard.on_daemon_pin(was_direct);
            self.daemons.prepare_read();
            self.run_pin_command(&format!("{command}&offline={is_offline}"), progress)
                .await?;
        }

        Box::pin(self.tracker.require_repaired(pin, is_offline)).await?;
        self.wait_for_lower_cluster(cid, depth).await
    }

    async fn is_pinned(&self, cid: Cid, depth: i64) -> Result<bool, kubo::Error> {
        Ok(self.ipfs.pin_ls_cid(&cid, depth).await?.is_pinned(depth))
    }

    /// Runs `pin/add` or `pin/update` and passes its progress on. Fails unless the daemon confirms
    /// the pin.
    async fn run_pin_command(
        &self,
        command: &str,
        progress: &mut mpsc::Sender<FetchProgress>,
    ) -> Result<(), kubo::Error> {
        let output = self.ipfs.run(command).await?;
        let mut lines = documents::<ProgressLine>(output.body.map_err(daemon_error).boxed());

        let mut is_confirmed = false;
        while let Some(line) = lines.next().await {
            let line = line.map_err(|cause| kubo::Error::Reply(cause.message))?;
            is_confirmed |= line.pins.is_some();
            if line.progress > 0 {
                let _ = progress.try_send(FetchProgress {
                    n_blocks: line.progress,
                    n_bytes: line.bytes,
                });
            }
        }

        if !is_confirmed {
            return Err(kubo::Error::Reply(kubo::PIN_UNCONFIRMED.to_owned()));
        }
        Ok(())
    }

    /// Waits until a lower cluster has the content, because its proxy may accept a pin before that.
    /// The proxy of a Go cluster never tells.
    async fn wait_for_lower_cluster(&self, cid: Cid, depth: i64) -> Result<(), kubo::Error> {
        while self.ipfs.merges_pins() {
            match self.ipfs.pin_state(&cid, depth).await? {
                (IpfsPinStatus::Below(TrackerStatus::PIN_ERROR), reason) => {
                    return Err(kubo::Error::Reply(reason));
                }
                (IpfsPinStatus::Below(TrackerStatus::PIN_QUEUED | TrackerStatus::PINNING), _) => {
                    sleep(POLL_EVERY).await;
                }
                _ => break,
            }
        }
        Ok(())
    }

    /// Passes a request to another peer whose daemon responds. An offline request is tried on each
    /// such peer. Returns `None` if there is no such peer.
    async fn forward(
        &self,
        request: FetchRequest,
        started_at: Instant,
        progress: &mut mpsc::Sender<FetchProgress>,
    ) -> Option<Result<()>> {
        let mut ended = None;
        for peer in self.daemons.peers().into_iter().skip(1) {
            let probe = timeout(PEER_TIMEOUT, self.daemons.query(peer, "version"));
            if !matches!(probe.await, Ok(Ok(_))) {
                continue;
            }

            let left = || {
                request
                    .limits
                    .timeout
                    .map(|limit| limit.saturating_sub(started_at.elapsed()))
            };
            let slot = self.transfers.take(peer, Transfer::Fetch);
            let Ok(_slot) = timeout(left().unwrap_or(Duration::MAX), slot).await else {
                return Some(Err(Error::internal(TIMED_OUT)));
            };

            let limits = FetchLimits {
                timeout: left(),
                ..request.limits
            };
            let forwarded = FetchRequest {
                limits,
                ..request.clone()
            };
            let result = self.fetch_on(peer, &forwarded, progress).await;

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
        let before = version(self.writer.reader.get_local(&request.pin.cid)?);
        let mut replies = self.members.send_stream(peer, FetchAndPin(request.clone()));

        while let Some(report) = replies.try_next().await.map_err(Error::internal)? {
            let _ = progress.try_send(report);
        }

        // The client's next command should see the pin. It has been written, so a timeout is not an
        // error.
        let until = Instant::now() + PEER_TIMEOUT;
        while version(self.writer.reader.get_local(&request.pin.cid)?) == before
            && Instant::now() < until
        {
            sleep(POLL_EVERY).await;
        }
        Ok(())
    }
}
