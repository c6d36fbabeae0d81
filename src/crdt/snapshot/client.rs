//! Downloads a snapshot from another Rust peer if walking the DAG takes too long.
//!
//! ```text
//!   worker ──walk start time──▶ client ──request──▶ a trusted Rust peer
//!      ▲                          │ ◀──header, node hashes, entries──┘
//!      └───── install steps ──────┘ (one at a time; the worker responds whether to continue)
//! ```
//!
//! A transfer only starts while ancestors are missing of a head that a trusted peer has announced
//! in a signed message. The server must be trusted too. If the connection breaks while entries are
//! sent, the transfer resumes after the last key.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::PeerId;
use futures::io::{AsyncWriteExt as _, BufReader};
use net::{Network, Stream};
use store::{Db, Table};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{debug, info, warn};

use crate::node_stream::{IO_TIMEOUT, read_length_prefixed};
use crate::protocol::set_pb;
use crate::protocol::set_pb::{
    Digest, Entry, Frame, MAX_FRAME_BYTES, MAX_ITEM_BYTES, MAX_UNTRUSTED_FRAME_BYTES, PROTOCOL,
    Request, SnapshotHeader,
};
use crate::snapshot::digests::{Digests, differing_ranges};
use crate::snapshot::install::{InstallRequest, InstallStep};
use crate::transfer_error::{BadResponse, TransferError};
use crate::trust::Trust;

/// How long this peer fetches missing DAG nodes individually before it requests a snapshot instead.
/// Fetching usually finishes sooner.
pub(crate) const INITIAL_BACKOFF: Duration = Duration::from_secs(2);

/// Upper limit of the exponential backoff between snapshot attempts while DAG nodes remain missing.
const MAX_BACKOFF: Duration = Duration::from_secs(3600);

/// If DAG nodes have been missing for this long, a snapshot is installed even if most of its nodes
/// are already merged.
const OVERDUE_AFTER: Duration = Duration::from_secs(60);

/// If the local set has fewer keys than this, the client downloads the whole snapshot instead of
/// first finding out which key ranges differ.
const MIN_KEYS: u64 = 1000;

/// Defines a threshold of 1/N of the server's key count. If the local set is smaller than the
/// server's by that many keys, a snapshot is installed even if it covers few new DAG nodes. If the
/// local set has fewer keys than the threshold, the whole snapshot is downloaded without comparing
/// key ranges.
const MISSING_DIVISOR: u64 = 4;

/// Maximum number of key ranges in one request.
pub(crate) const MAX_RANGES: usize = 4096;

/// Maximum number of range digests accepted from one peer. Typical pinsets have fewer ranges.
const MAX_DIGESTS: usize = 256 * 1024;

/// Maximum number of consecutive retries without progress when the transfer of entries fails.
const MAX_FAILURES: u32 = 5;

pub(crate) struct SnapshotClient {
    pub(crate) network: Network,
    pub(crate) trust: Arc<Trust>,
    pub(crate) parts: mpsc::Sender<InstallRequest>,
    pub(crate) db: Db,
    pub(crate) digests: Arc<Digests>,
    /// The time since which ancestors of announced heads have been missing, or `None` if none are
    /// missing.
    pub(crate) walking: watch::Receiver<Option<Instant>>,
}

/// The reason why a snapshot transfer did not complete.
#[derive(Debug, thiserror::Error)]
enum Failure {
    /// The local replica declined the snapshot, or could not install it.
    #[error("the snapshot was not installed")]
    Unwanted,
    /// The server, the connection or a local database read failed.
    #[error(transparent)]
    Transfer(#[from] TransferError),
}

impl From<BadResponse> for Failure {
    fn from(cause: BadResponse) -> Self {
        Self::Transfer(cause.into())
    }
}

impl SnapshotClient {
    /// Attempts snapshot transfers, with backoff, whenever fetching missing DAG nodes takes too
    /// long. Returns when the CRDT's worker thread has stopped.
    pub(crate) async fn run(mut self) {
        loop {
            let Ok(Some(since)) = self
                .walking
                .wait_for(Option::is_some)
                .await
                .map(|since| *since)
            else {
                return;
            };

            let mut pause = INITIAL_BACKOFF;
            loop {
                let mut walking = self.walking.clone();
                let walk_ended =
                    async move { walking.wait_for(|now| *now != Some(since)).await.map(drop) };
                tokio::select! {
                    over = walk_ended => match over {
                        Ok(()) => break,
                        Err(_) => return,
                    },
                    () = sleep_until(since + pause) => {}
                }

                self.transfer_from_any(since).await;

                // The pause counts from `since`, so it must also outlast the attempt that has just
                // ended.
                pause = (pause * 2)
                    .min(MAX_BACKOFF)
                    .max(since.elapsed() + INITIAL_BACKOFF);
            }
        }
    }

    /// Tries the peers that serve snapshots until one transfer succeeds. DAG nodes have been
    /// missing from the time `since` on.
    async fn transfer_from_any(&self, since: Instant) {
        for peer in self.snapshot_sources() {
            let is_overdue = since.elapsed() >= OVERDUE_AFTER;
            match self.transfer(peer, is_overdue).await {
                Ok(()) => return,
                Err(Failure::Unwanted) => {}
                Err(Failure::Transfer(cause)) => {
                    debug!(target: "crdt", %peer, "cannot take its pinset: {cause}");
                }
            }
        }
    }

    /// Returns the connected, trusted peers that serve snapshots, in random order.
    pub(crate) fn snapshot_sources(&self) -> Vec<PeerId> {
        let mut peers = self.network.connected_peers();
        peers.retain(|peer| self.network.speaks(peer, PROTOCOL) && self.trust.is_trusted(peer));
        peers.sort_by_cached_key(|_| rand::random::<u32>());
        peers
    }

    /// Sends one step of installing the snapshot to the CRDT's worker thread, and waits until it
    /// has been performed.
    async fn submit(&self, step: InstallStep) -> Result<(), Failure> {
        let (respond_to, response) = oneshot::channel();
        self.parts
            .send(InstallRequest { step, respond_to })
            .await
            .map_err(|_| Failure::Unwanted)?;

        if response.await.unwrap_or(false) {
            Ok(())
        } else {
            Err(Failure::Unwanted)
        }
    }

    async fn transfer(&self, peer: PeerId, is_overdue: bool) -> Result<(), Failure> {
        let mut response = Response::of(&self.network, peer, &Request::Extent).await?;
        let header = match response.next().await? {
            Frame::Extent(header) => header,
            Frame::Refused(reason) => return Err(TransferError::Refused(reason).into()),
            other => return Err(BadResponse::unexpected(other, "an extent").into()),
        };

        self.submit(InstallStep::Begin).await?;
        let outcome = self.install(peer, header, &mut response, is_overdue).await;
        if outcome.is_err() {
            let _ = self.submit(InstallStep::Abort).await;
        }
        outcome
    }

    /// Downloads and installs the parts of a snapshot that follow its header.
    async fn install(
        &self,
        peer: PeerId,
        header: SnapshotHeader,
        response: &mut Response,
        is_overdue: bool,
    ) -> Result<(), Failure> {
        loop {
            match response.next().await? {
                Frame::Nodes(nodes) => self.submit(InstallStep::Nodes(nodes)).await?,
                Frame::Deletes(pairs) => self.submit(InstallStep::Deletes(pairs)).await?,
                Frame::End => break,
                other => return Err(BadResponse::unexpected(other, "names").into()),
            }
        }

        // A few missing DAG nodes may hold most of the pins, for example after an import. So a
        // snapshot is also worthwhile if the server has many more keys than this peer.
        let n_missing = header.n_keys.saturating_sub(self.n_keys()?);
        let is_overdue = is_overdue || n_missing >= MIN_KEYS.max(header.n_keys / MISSING_DIVISOR);
        self.submit(InstallStep::CheckUseful { is_overdue }).await?;

        info!(
            target: "crdt",
            "downloading a snapshot of the pinset from {peer}: {} pins",
            header.n_keys
        );
        self.transfer_rows(peer, header.n_keys).await?;
        self.submit(InstallStep::End { header, from: peer }).await
    }

    fn n_keys(&self) -> Result<u64, TransferError> {
        self.db
            .len(Table::Values)
            .map_err(|cause| TransferError::Database(cause.into()))
    }

    /// Returns the key ranges that differ from those of `peer`. If few keys are stored locally,
    /// returns one range that covers all keys.
    async fn differing_ranges(
        &self,
        peer: PeerId,
        n_remote_keys: u64,
    ) -> Result<Vec<String>, TransferError> {
        if self.n_keys()? < MIN_KEYS.max(n_remote_keys / MISSING_DIVISOR) {
            return Ok(vec![String::new()]);
        }

        let remote = fetch_digests(&self.network, peer).await?;
        let db = self.db.clone();
        let digests = Arc::clone(&self.digests);
        let local = tokio::task::spawn_blocking(move || digests.list(&db)).await??;
        Ok(differing_ranges(&local, &remote))
    }

    /// Transfers the entries of all differing ranges, and resumes after connection failures.
    async fn transfer_rows(&self, peer: PeerId, n_remote_keys: u64) -> Result<(), Failure> {
        let mut rest = RemainingRanges {
            ranges: self.differing_ranges(peer, n_remote_keys).await?.into(),
            after: String::new(),
        };

        let mut n_failures = 0;
        loop {
            let before = rest.clone();
            match self.request_rows(peer, &mut rest).await {
                Ok(()) => return Ok(()),
                Err(Failure::Transfer(cause))
                    if n_failures < MAX_FAILURES && self.trust.is_trusted(&peer) =>
                {
                    n_failures = if rest == before { n_failures + 1 } else { 1 };
                    warn!(
                        target: "crdt",
                        "the snapshot transfer from {peer} was interrupted and will resume: {cause}"
                    );
                    sleep(INITIAL_BACKOFF * n_failures).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    async fn request_rows(&self, peer: PeerId, rest: &mut RemainingRanges) -> Result<(), Failure> {
        while !rest.ranges.is_empty() {
            let ranges = rest.ranges.iter().take(MAX_RANGES).cloned().collect();
            let request = Request::Rows {
                ranges,
                after: rest.after.clone(),
            };
            let mut response = Response::of(&self.network, peer, &request).await?;

            let mut frame = response.next_flagged().await;
            loop {
                let (rows, is_partial) = match frame? {
                    (Frame::Rows(rows), is_partial) => (rows, is_partial),
                    (Frame::End, _) => break,
                    (other, _) => return Err(BadResponse::unexpected(other, "rows").into()),
                };

                // The next snapshot message is downloaded while the current one is written to the
                // database.
                let next = async { Ok(response.next_flagged().await) };
                ((), frame) = tokio::try_join!(self.submit_page(rows, is_partial, rest), next)?;
            }
        }
        Ok(())
    }

    /// Validates one snapshot message with entries and has it written to the database. An empty
    /// message ends the current key range. If `is_partial` is set, the message holds only some
    /// versions of a key, and the others follow.
    async fn submit_page(
        &self,
        rows: Vec<Entry>,
        is_partial: bool,
        rest: &mut RemainingRanges,
    ) -> Result<(), Failure> {
        let Some(range) = rest.ranges.front().cloned() else {
            return Err(BadResponse::TooManyRanges.into());
        };
        let is_in_order = rows.is_sorted_by(|a, b| a.key < b.key);
        let is_of_range = rows
            .iter()
            .all(|row| row.key.starts_with(&range) && row.key > rest.after);
        if !is_in_order || !is_of_range {
            let after = rest.after.clone();
            return Err(BadResponse::WrongKeys { range, after }.into());
        }

        if is_partial {
            for entry in rows {
                self.submit(InstallStep::Adds(entry)).await?;
            }
            return Ok(());
        }

        let to = rows.last().map(|last| last.key.clone());
        let after = rest.after.clone();
        self.submit(InstallStep::Rows {
            range,
            after,
            to: to.clone(),
            rows,
        })
        .await?;

        match to {
            Some(last) => rest.after = last,
            None => {
                rest.ranges.pop_front();
                rest.after.clear();
            }
        }
        Ok(())
    }
}

/// The key ranges that have not been transferred completely.
#[derive(Debug, Clone, PartialEq, Eq)]
struct RemainingRanges {
    ranges: VecDeque<String>,
    /// The last installed key in the first remaining range. An interrupted transfer resumes after
    /// this key.
    after: String,
}

/// Requests the digests of all key ranges from `peer`.
pub(crate) async fn fetch_digests(
    network: &Network,
    peer: PeerId,
) -> Result<Vec<Digest>, TransferError> {
    let mut response = Response::of(network, peer, &Request::Digests).await?;
    let mut digests = Vec::new();
    loop {
        match response.next().await? {
            Frame::Digests(more) if digests.len() < MAX_DIGESTS => digests.extend(more),
            Frame::Digests(_) => {
                return Err(BadResponse::TooManyDigests { max: MAX_DIGESTS }.into());
            }
            Frame::End => return Ok(digests),
            other => return Err(BadResponse::unexpected(other, "digests").into()),
        }
    }
}

/// Reads the frames of a snapshot response.
pub(crate) struct Response {
    stream: BufReader<Stream>,
    /// Maximum size of a frame after its fragments have been reassembled.
    max_joined_bytes: usize,
}

impl Response {
    pub(crate) async fn of(
        network: &Network,
        peer: PeerId,
        request: &Request,
    ) -> Result<Self, TransferError> {
        let (mut stream, _) = network.open(peer, &[PROTOCOL]).await?;
        stream
            .write_all(&set_pb::set_flag(&request.encode()))
            .await?;
        stream.close().await?;

        let max_joined_bytes = if network.has_trusted_quota(&peer) {
            MAX_ITEM_BYTES
        } else {
            MAX_UNTRUSTED_FRAME_BYTES
        };
        Ok(Self {
            stream: BufReader::with_capacity(256 * 1024, stream),
            max_joined_bytes,
        })
    }

    pub(crate) async fn next(&mut self) -> Result<Frame, TransferError> {
        Ok(self.next_flagged().await?.0)
    }

    /// Reads the next snapshot message and reassembles its fragments. Also returns whether further
    /// versions of the same key follow in the next message.
    pub(crate) async fn next_flagged(&mut self) -> Result<(Frame, bool), TransferError> {
        let mut joined = Vec::new();
        let message = loop {
            let read = read_length_prefixed(&mut self.stream, MAX_FRAME_BYTES);
            let message = timeout(IO_TIMEOUT, read)
                .await
                .map_err(|_| TransferError::Timeout(IO_TIMEOUT))??;
            let message = message.ok_or(BadResponse::Truncated)?;

            let bytes = match set_pb::as_fragment(&message) {
                Some(bytes) if !bytes.is_empty() => bytes,
                None if joined.is_empty() => break message,
                _ => return Err(BadResponse::IncompleteFrame.into()),
            };

            if joined.len() + bytes.len() > self.max_joined_bytes {
                let max_bytes = self.max_joined_bytes;
                return Err(BadResponse::PinTooLarge { max_bytes }.into());
            }
            joined.extend_from_slice(bytes);
            if !set_pb::has_flag(&message) {
                break joined;
            }
        };

        let frame = Frame::decode(&message).map_err(BadResponse::Malformed)?;
        Ok((frame, set_pb::has_flag(&message)))
    }
}
