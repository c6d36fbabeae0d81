//! Sends the blocks of an upload to their destinations: directly to the local IPFS daemon, and by
//! one RPC stream to each other peer.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base::observe::metrics;
use base::task::Tasks;
use bytes::Bytes;
use cluster_config as config;
use cluster_types::PeerId;
use futures::future::{self, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _, stream};
use ipld::adder::{Batch, Error, Hold};
use net::rpc;
use net::rpc::Call;
use placement::Placement;
use state::consensus::Consensus;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tracing::error;

use super::stall::{DESTINATION_TIMEOUT, Stall, StallWatch};
use crate::acknowledgement::Acknowledger;
use crate::handles::Handles;
use crate::ipfs::daemons::Daemons;
use crate::membership::members::{MemberClient, REQUEST_TIMEOUT, WaitBudget};
use crate::transfers::{Transfer, Transfers};

/// Capacity of each destination's queue, in batches. A batch is 128 KiB or a single block.
const QUEUE_BATCHES: usize = 2;

/// If a trusted peer receives an upload, the untrusted peers that also receive it have a time
/// budget. Each batch of blocks adds this much to the budget. A peer that runs out of time fetches
/// the content through IPFS later.
const TIME_PER_BATCH: Duration = Duration::from_millis(100);

/// Maximum number of failed destinations that are named in the error of an upload.
const MAX_REASONS: usize = 3;

/// Why a destination did not store the blocks of an upload.
#[derive(Debug, thiserror::Error)]
enum DestinationError {
    #[error(transparent)]
    Stalled(#[from] Stall),
    /// This peer's IPFS daemon has failed.
    #[error(transparent)]
    Daemon(#[from] kubo::Error),
    /// The same, while the blocks were protected.
    #[error("{0}")]
    Hold(Box<dyn std::error::Error + Send + Sync>),
    /// The call of another peer has failed, or that peer has reported the failure of its daemon.
    #[error(transparent)]
    Peer(#[from] rpc::Error),
}

/// What a destination has said at the end of a transfer that has not failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    /// This peer has stored the blocks, or another has confirmed that it stores and protects them.
    Receipt,
    Silence,
}

/// The result of a transfer that has not failed everywhere.
pub(crate) struct Delivery {
    /// The destinations that have reported no failure.
    pub(crate) stored_by: Vec<PeerId>,
    /// Those of them that are known to protect the blocks from garbage collection.
    pub(crate) protected_by: Vec<PeerId>,
}

/// The queue of block batches for one peer that receives an upload.
enum Queue {
    Own(mpsc::Sender<Batch>),
    Other(mpsc::Sender<Vec<Bytes>>),
}

/// A peer that has accepted every batch of an upload so far.
struct Destination {
    peer: PeerId,
    queue: Queue,
    /// Cancels the stream of blocks to the peer.
    cut: CancellationToken,
    budget: WaitBudget,
}

/// Collects the results of the destinations after the last batch has been queued.
#[derive(Default)]
struct Tally {
    /// The destinations that accepted every batch. Only these can succeed.
    fully_fed: Vec<PeerId>,
    /// The trusted destinations that have not finished.
    trusted_running: Vec<PeerId>,
    stored_by: Vec<PeerId>,
    protected_by: Vec<PeerId>,
    failures: Vec<(PeerId, DestinationError)>,
    untrusted_deadline: Option<Instant>,
}

impl Tally {
    fn record(&mut self, peer: PeerId, ended: Result<Ending, DestinationError>) {
        self.trusted_running.retain(|other| *other != peer);

        match ended {
            Ok(ending) if self.fully_fed.contains(&peer) => {
                self.stored_by.push(peer);
                if ending == Ending::Receipt {
                    self.protected_by.push(peer);
                }
            }
            Ok(_) => self.failures.push((peer, Stall::TooSlow.into())),
            Err(cause) => self.failures.push((peer, cause)),
        }
    }

    /// Returns the time by which the untrusted destinations must finish.
    fn untrusted_deadline(&mut self) -> Instant {
        // All untrusted destinations share one deadline, which starts when the last trusted
        // destination has finished.
        let limit = if self.stored_by.is_empty() {
            DESTINATION_TIMEOUT
        } else {
            REQUEST_TIMEOUT
        };
        *self
            .untrusted_deadline
            .get_or_insert_with(|| Instant::now() + limit)
    }
}

/// Streams the blocks of uploads to their destinations.
pub(crate) struct BlockSender {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    rpc: rpc::Client,
    ipfs: kubo::Client,
    tasks: Tasks,
    members: Arc<MemberClient>,
    placement: Placement,
    transfers: Arc<Transfers>,
    stalls: StallWatch,
}

impl BlockSender {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        daemons: &Arc<Daemons>,
        acknowledger: &Arc<Acknowledger>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            rpc: handles.rpc.clone(),
            ipfs: handles.ipfs.clone(),
            tasks: handles.tasks.clone(),
            members: Arc::clone(members),
            placement: handles.placement.clone(),
            transfers: Arc::clone(&handles.transfers),
            stalls: StallWatch::new(daemons, acknowledger),
        })
    }

    /// Sends all blocks to all destinations, and returns those that have stored them. Fails if
    /// none has. The work runs in its own task so that it can use another core. Dropping the future
    /// cancels it.
    pub(crate) async fn stream_blocks(
        self: &Arc<Self>,
        destinations: Vec<PeerId>,
        hold: Option<Arc<dyn Hold>>,
        blocks: mpsc::Receiver<Batch>,
    ) -> Result<Delivery, Error> {
        let others: BTreeSet<PeerId> = destinations
            .iter()
            .copied()
            .filter(|peer| *peer != self.peer)
            .collect();
        let mut slots = Vec::new();
        for peer in others {
            slots.push(self.transfers.take(peer, Transfer::Upload).await);
        }

        let (respond_to, response) = oneshot::channel();
        let this = Arc::clone(self);
        let stop = CancellationToken::new();
        let _stop_when_dropped = stop.clone().drop_guard();
        self.tasks.spawn("blocks of an add", async move {
            // A panic must fail only this upload, not the process.
            let work =
                AssertUnwindSafe(this.send_blocks(&destinations, hold, blocks)).catch_unwind();
            if let Some(ended) = stop.run_until_cancelled_owned(work).await {
                // A send error is ignored, because the caller may no longer be waiting for the
                // transfer's result.
                let _ = respond_to.send(ended.unwrap_or(Err(Error::Interrupted)));
            }
        });

        response.await.unwrap_or(Err(Error::Interrupted))
    }

    async fn send_blocks(
        &self,
        destinations: &[PeerId],
        hold: Option<Arc<dyn Hold>>,
        mut blocks: mpsc::Receiver<Batch>,
    ) -> Result<Delivery, Error> {
        if destinations == [self.peer] {
            if let Some(hold) = &hold {
                hold.on_only_replica();
            }
            let ended = self.send_to_own(hold, blocks).await;
            ended.map_err(|cause| self.all_failed_error(&[(self.peer, cause)]))?;
            return Ok(Delivery {
                stored_by: vec![self.peer],
                protected_by: vec![self.peer],
            });
        }

        let mut open = Vec::new();
        let mut ends = FuturesUnordered::new();
        for &peer in destinations {
            let (queue, end) = if peer == self.peer {
                let (tx, rx) = mpsc::channel(QUEUE_BATCHES);
                (
                    Queue::Own(tx),
                    self.send_to_own(hold.clone(), rx).left_future(),
                )
            } else {
                let (tx, rx) = mpsc::channel(QUEUE_BATCHES);
                (Queue::Other(tx), self.send_to(peer, rx).right_future())
            };

            let cut = CancellationToken::new();
            open.push(Destination {
                peer,
                queue,
                cut: cut.clone(),
                budget: WaitBudget::new(TIME_PER_BATCH),
            });
            ends.push(async move {
                let ended = cut.run_until_cancelled_owned(end).await;
                (peer, ended.unwrap_or(Err(Stall::TooSlow.into())))
            });
        }

        let mut feed = pin!(self.feed(open, &mut blocks));
        let mut ended_early = Vec::new();
        let fully_fed = loop {
            tokio::select! {
                fully_fed = &mut feed => break fully_fed,
                Some(end) = ends.next() => ended_early.push(end),
            }
        };

        let mut trusted_running = destinations.to_vec();
        trusted_running.retain(|peer| self.consensus.is_trusted(peer));
        let mut tally = Tally {
            fully_fed,
            trusted_running,
            ..Tally::default()
        };
        for (peer, ended) in ended_early {
            tally.record(peer, ended);
        }

        loop {
            let next = tokio::select! {
                biased;
                next = ends.next() => next,
                () = self.wait_for_stragglers(&mut tally) => {
                    error!(
                        target: "adder",
                        "{} block transfers did not finish and were cancelled",
                        ends.len()
                    );
                    break;
                }
            };
            let Some((peer, ended)) = next else { break };
            tally.record(peer, ended);
        }

        if tally.stored_by.is_empty() {
            return Err(self.all_failed_error(&tally.failures));
        }
        let is_only_here = tally.stored_by.iter().all(|peer| *peer == self.peer);
        if is_only_here && let Some(hold) = &hold {
            hold.on_only_replica();
        }
        metrics::ADD_FAILED_DESTINATIONS
            .inc_by((destinations.len() - tally.stored_by.len()) as u64);
        Ok(Delivery {
            stored_by: tally.stored_by,
            protected_by: tally.protected_by,
        })
    }

    /// Resolves when the upload need no longer wait for the destinations that have not finished. It
    /// waits without a limit while a trusted destination may be the first to succeed.
    async fn wait_for_stragglers(&self, tally: &mut Tally) {
        if tally.trusted_running.is_empty() {
            return sleep_until(tally.untrusted_deadline()).await;
        }
        if tally.stored_by.is_empty() {
            return future::pending().await;
        }

        let n_stored = AtomicUsize::new(tally.stored_by.len());
        let running = tally.trusted_running.iter();
        join_all(running.map(|peer| self.stalls.give_up(*peer, &n_stored))).await;
    }

    /// Pushes each batch to the `open` destinations, and returns those that accepted every batch.
    /// If all have failed, the remaining blocks are discarded so that the upload ends normally.
    async fn feed(
        &self,
        mut open: Vec<Destination>,
        blocks: &mut mpsc::Receiver<Batch>,
    ) -> Vec<PeerId> {
        while let Some(batch) = blocks.recv().await {
            let mut outcomes = self.push_to_all(&mut open, &batch).await.into_iter();
            open.retain(|destination| match outcomes.next() {
                Some(PushOutcome::Accepted) => true,
                Some(PushOutcome::Stalled(stall)) => {
                    error!(target: "adder", "{} {stall}", destination.peer);
                    // Cancel the block stream, or the destination peer would mistake its closed
                    // queue for the normal end of the upload.
                    destination.cut.cancel();
                    false
                }
                // No error is recorded here, because the future that sends to this destination
                // returns the reason for the failure.
                Some(PushOutcome::Closed) | None => false,
            });
        }

        open.into_iter()
            .map(|destination| destination.peer)
            .collect()
    }

    /// Pushes one batch to all destinations concurrently, and returns the outcomes in their order.
    async fn push_to_all(&self, open: &mut [Destination], batch: &Batch) -> Vec<PushOutcome> {
        let needs_bytes = open
            .iter()
            .any(|destination| matches!(destination.queue, Queue::Other(_)));
        let encoded: Vec<Bytes> = if needs_bytes {
            batch
                .iter()
                .map(|block| wire::add::encode(block).into())
                .collect()
        } else {
            Vec::new()
        };

        // If the local daemon is the only destination, the IPFS client's timeouts are enough.
        if let [only] = open
            && only.peer == self.peer
        {
            return vec![only.queue.push(batch, &encoded).await];
        }

        let has_trusted = open
            .iter()
            .any(|destination| self.consensus.is_trusted(&destination.peer));
        let n_accepted = &AtomicUsize::new(0);

        let mut pushes = Vec::new();
        for Destination {
            peer,
            queue,
            budget,
            ..
        } in open
        {
            let pushed = queue.push(batch, &encoded);
            let is_optional = has_trusted && !self.consensus.is_trusted(peer);
            pushes.push(async move {
                if is_optional {
                    let outcome = budget.wait(pushed).await;
                    return outcome.unwrap_or(PushOutcome::Stalled(Stall::TooSlow));
                }

                let outcome = tokio::select! {
                    biased;
                    outcome = pushed => outcome,
                    stall = self.stalls.give_up(*peer, n_accepted) => PushOutcome::Stalled(stall),
                };
                if matches!(outcome, PushOutcome::Accepted) {
                    n_accepted.fetch_add(1, Ordering::Relaxed);
                }
                outcome
            });
        }
        join_all(pushes).await
    }

    /// Builds the error for an upload that no destination stored, including the destinations'
    /// reasons.
    fn all_failed_error(&self, failures: &[(PeerId, DestinationError)]) -> Error {
        let mut reasons: Vec<String> = failures
            .iter()
            .take(MAX_REASONS)
            .map(|(peer, cause)| format!("{}: {cause}", self.name_or_id(peer)))
            .collect();
        if failures.len() > MAX_REASONS {
            reasons.push(format!("{} more", failures.len() - MAX_REASONS));
        }
        Error::AllDestinationsFailed(reasons.join("; "))
    }

    fn name_or_id(&self, peer: &PeerId) -> String {
        let name = if *peer == self.peer {
            self.config.peername.clone()
        } else {
            self.members.last_ping(peer).peer_name
        };

        if name.is_empty() {
            peer.to_string()
        } else {
            name
        }
    }

    async fn send_to_own(
        &self,
        hold: Option<Arc<dyn Hold>>,
        blocks: mpsc::Receiver<Batch>,
    ) -> Result<Ending, DestinationError> {
        let stored = match hold {
            Some(hold) => hold.store(blocks).await.map_err(DestinationError::Hold),
            None => Box::pin(self.ipfs.unpinned_block_stream(blocks))
                .await
                .map_err(Into::into),
        };
        stored.inspect_err(|cause| log_failure(&self.peer, cause))?;
        Ok(Ending::Receipt)
    }

    async fn send_to(
        &self,
        peer: PeerId,
        blocks: mpsc::Receiver<Vec<Bytes>>,
    ) -> Result<Ending, DestinationError> {
        let checked = self.placement.privacy().check_destination(peer).await;
        checked
            .map_err(DestinationError::Peer)
            .inspect_err(|cause| log_failure(&peer, cause))?;

        let batches = stream::unfold(blocks, |mut blocks| async move {
            Some((blocks.recv().await?, blocks))
        });
        let blocks = batches.flat_map(stream::iter);
        let mut replies = self.rpc.stream(peer, Call::BlockStream, blocks.boxed());

        // The block stream needs no timeout: an offline peer is detected by its expired pings, and
        // a slow peer by its full send queue.
        let ended = async {
            let mut ending = Ending::Silence;
            while let Some(reply) = replies.next().await {
                reply?;
                ending = Ending::Receipt;
            }
            Ok(ending)
        };

        let ended = tokio::select! {
            ended = ended => ended,
            () = self.members.wait_until_offline(&peer) => Err(rpc::Error::Gone),
        };
        ended
            .map_err(DestinationError::Peer)
            .inspect_err(|cause| log_failure(&peer, cause))
    }
}

/// The result of pushing a batch into a destination's queue.
enum PushOutcome {
    Accepted,
    Closed,
    Stalled(Stall),
}

impl Queue {
    async fn push(&self, batch: &Batch, encoded: &[Bytes]) -> PushOutcome {
        let is_accepted = match self {
            Self::Own(tx) => tx.send(batch.clone()).await.is_ok(),
            Self::Other(tx) => tx.send(encoded.to_vec()).await.is_ok(),
        };

        if is_accepted {
            PushOutcome::Accepted
        } else {
            PushOutcome::Closed
        }
    }
}

fn log_failure(peer: &PeerId, cause: &DestinationError) {
    error!(target: "adder", routine = true, "error streaming blocks to {peer}: {cause}");
}

#[cfg(test)]
mod tests {
    use cluster_api::is_no_space;

    use super::*;

    #[test]
    fn clients_recognise_a_full_disk_in_the_message_of_every_destination() {
        let full = "write blocks/x.data: no space left on device";
        let daemon = kubo::Error::Reply(full.to_owned());
        let peer = rpc::Error::Method(full.to_owned());
        let failures = [
            (daemon.to_string(), DestinationError::Daemon(daemon)),
            (peer.to_string(), DestinationError::Peer(peer)),
            (full.to_owned(), DestinationError::Hold(full.into())),
        ];

        for (message, failure) in failures {
            assert_eq!(failure.to_string(), message);
            assert!(is_no_space(&message), "{message}");
        }
        assert!(!is_no_space(&Stall::TooSlow.to_string()));
    }
}
