//! Downloads a snapshot from another Rust peer if walking the DAG takes too long.
//!
//! ```text
//!   worker ──walk start time──▶ client ──request──▶ a trusted Rust peer
//!      ▲                          │ ◀──header, node hashes, entries──┘
//!      └───── install steps ──────┘ (one at a time; the worker responds whether to continue)
//! ```
//!
//! A transfer only starts for an unfinished walk, walks only start at heads that a trusted peer has announced in a
//! signed message, and the server must be trusted too. If the connection breaks while entries are sent, the transfer
//! resumes after the last key.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use cluster_compat::types::PeerId;
use futures::io::{AsyncWriteExt as _, BufReader};
use net::{Network, Stream};
use store::{Db, Table};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::{debug, info, warn};

use super::digests::{Digests, differing};
use super::nodes::{PATIENCE, read_length_prefixed};
use super::snapshot::install::{Part, PartOf};
use super::trust::Trust;
use crate::protocol::set_pb;
use crate::protocol::set_pb::{
    Digest, Entry, Frame, MAX_FRAME_BYTES, MAX_ITEM_BYTES, MAX_UNTRUSTED_FRAME_BYTES, PROTOCOL, Request,
};

/// How long a DAG walk may take before a snapshot is requested. Most walks finish sooner.
pub(super) const FIRST_PAUSE: Duration = Duration::from_secs(2);

/// Upper limit of the exponential backoff between snapshot attempts for the same walk.
const LONGEST_PAUSE: Duration = Duration::from_secs(3600);

/// After this time a DAG walk is overdue, and a snapshot is installed even if most of its nodes are already merged.
const LATE: Duration = Duration::from_secs(60);

/// With fewer local keys than this, the client requests all entries without comparing range digests.
const MIN_KEYS: u64 = 1000;

/// Divisor of the server's key count. A walk is overdue if this fraction of the keys is missing locally. Range digests
/// are only compared if at least this fraction is present.
const LACKING_PART: u64 = 4;

/// Maximum number of key ranges in one request.
pub(super) const MAX_RANGES: usize = 4096;

/// Maximum number of range digests accepted from one peer. Typical pinsets have fewer ranges.
const MAX_DIGESTS: usize = 256 * 1024;

/// Maximum number of consecutive retries without progress when the transfer of entries fails.
const MAX_FAILURES: u32 = 5;

pub(super) struct Taker {
    pub(super) network: Network,
    pub(super) trust: Arc<Trust>,
    pub(super) parts: mpsc::Sender<Part>,
    pub(super) db: Db,
    pub(super) digests: Arc<Digests>,
    /// Since when a DAG walk has been unfinished, or `None` if no ancestors are missing.
    pub(super) walking: watch::Receiver<Option<Instant>>,
}

/// The reason why a snapshot transfer did not complete.
enum Failure {
    /// The worker declined the snapshot.
    Unwanted,
    /// The server, the connection or a local database read failed.
    Peer(String),
}

impl From<String> for Failure {
    fn from(cause: String) -> Self {
        Self::Peer(cause)
    }
}

impl Taker {
    /// Attempts snapshot transfers, with backoff, whenever a DAG walk takes too long. Returns when the worker has
    /// stopped.
    pub(super) async fn run(mut self) {
        loop {
            let Ok(Some(since)) = self.walking.wait_for(Option::is_some).await.map(|since| *since) else {
                return;
            };
            let mut pause = FIRST_PAUSE;
            loop {
                let mut walking = self.walking.clone();
                let is_over = async move { walking.wait_for(|now| *now != Some(since)).await.map(drop) };
                tokio::select! {
                    over = is_over => match over {
                        Ok(()) => break,
                        Err(_) => return,
                    },
                    () = sleep_until(since + pause) => {}
                }
                for peer in self.givers() {
                    match self.take(peer, since.elapsed() >= LATE).await {
                        Ok(()) => break,
                        Err(Failure::Unwanted) => {}
                        Err(Failure::Peer(cause)) => {
                            debug!(target: "crdt", %peer, "cannot take its pinset: {cause}");
                        }
                    }
                }
                pause = (pause * 2).min(LONGEST_PAUSE).max(since.elapsed() + FIRST_PAUSE);
            }
        }
    }

    /// Returns the connected, trusted peers that serve snapshots, in random order.
    pub(super) fn givers(&self) -> Vec<PeerId> {
        let mut peers = self.network.connected_peers();
        peers.retain(|peer| self.network.speaks(peer, PROTOCOL) && self.trust.is_trusted(peer));
        peers.sort_by_cached_key(|_| rand::random::<u32>());
        peers
    }

    /// Sends an installation step to the worker and waits until the worker has performed it.
    async fn hand(&self, step: PartOf) -> Result<(), Failure> {
        let (respond_to, answer) = oneshot::channel();
        self.parts.send(Part { step, respond_to }).await.map_err(|_| Failure::Unwanted)?;
        if answer.await.unwrap_or(false) { Ok(()) } else { Err(Failure::Unwanted) }
    }

    async fn take(&self, peer: PeerId, is_late: bool) -> Result<(), Failure> {
        let mut answer = Answer::of(&self.network, peer, &Request::Extent).await?;
        let extent = match answer.next().await? {
            Frame::Extent(extent) => extent,
            Frame::Refused(cause) => return Err(Failure::Peer(cause)),
            other => return Err(Failure::Peer(format!("sent {other:?} in place of an extent"))),
        };
        self.hand(PartOf::Begin).await?;
        let taken = async {
            loop {
                match answer.next().await? {
                    Frame::Nodes(nodes) => self.hand(PartOf::Nodes(nodes)).await?,
                    Frame::Deletes(pairs) => self.hand(PartOf::Deletes(pairs)).await?,
                    Frame::End => break,
                    other => return Err(Failure::Peer(format!("sent {other:?} in place of names"))),
                }
            }
            // A few missing nodes may hold most of the pins, for example after an import, so the key counts are
            // compared too.
            let n_lacking = extent.n_keys.saturating_sub(self.n_keys()?);
            let is_late = is_late || n_lacking >= MIN_KEYS.max(extent.n_keys / LACKING_PART);
            self.hand(PartOf::Weigh { is_late }).await?;
            info!(target: "crdt", "taking the pinset of {peer} as a whole: {} pins", extent.n_keys);
            self.take_rows(peer, extent.n_keys).await?;
            self.hand(PartOf::End { extent, from: peer }).await
        };
        let taken = taken.await;
        if taken.is_err() {
            let _ = self.hand(PartOf::Abort).await;
        }
        taken
    }

    fn n_keys(&self) -> Result<u64, String> {
        self.db.len(Table::Values).map_err(|cause| cause.to_string())
    }

    /// Returns the key ranges that differ from those of `peer`. If few keys are stored locally, returns one range that
    /// covers all keys.
    async fn differing(&self, peer: PeerId, n_there: u64) -> Result<Vec<String>, Failure> {
        if self.n_keys()? < MIN_KEYS.max(n_there / LACKING_PART) {
            return Ok(vec![String::new()]);
        }
        let theirs = digests_of(&self.network, peer).await?;
        let (db, digests) = (self.db.clone(), Arc::clone(&self.digests));
        let ours = tokio::task::spawn_blocking(move || digests.list(&db)).await;
        let ours = ours.map_err(|cause| cause.to_string())?.map_err(|cause| cause.to_string())?;
        Ok(differing(&ours, &theirs))
    }

    /// Transfers the entries of all differing ranges, and resumes after connection failures.
    async fn take_rows(&self, peer: PeerId, n_there: u64) -> Result<(), Failure> {
        let mut rest = Rest { ranges: self.differing(peer, n_there).await?.into(), after: String::new() };
        let mut n_failures = 0;
        loop {
            let before = rest.clone();
            match self.take_some(peer, &mut rest).await {
                Ok(()) => return Ok(()),
                Err(Failure::Peer(cause)) if n_failures < MAX_FAILURES && self.trust.is_trusted(&peer) => {
                    n_failures = if rest == before { n_failures + 1 } else { 1 };
                    warn!(target: "crdt", "the pinset of {peer} broke off and is gone on with: {cause}");
                    sleep(FIRST_PAUSE * n_failures).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    async fn take_some(&self, peer: PeerId, rest: &mut Rest) -> Result<(), Failure> {
        while !rest.ranges.is_empty() {
            let ranges = rest.ranges.iter().take(MAX_RANGES).cloned().collect();
            let request = Request::Rows { ranges, after: rest.after.clone() };
            let mut answer = Answer::of(&self.network, peer, &request).await?;
            let mut frame = answer.next_flagged().await;
            loop {
                let (rows, is_partial) = match frame? {
                    (Frame::Rows(rows), is_partial) => (rows, is_partial),
                    (Frame::End, _) => break,
                    (other, _) => return Err(Failure::Peer(format!("sent {other:?} in place of rows"))),
                };
                // The next frame is downloaded while the worker writes the current one.
                let next = async { Ok(answer.next_flagged().await) };
                ((), frame) = tokio::try_join!(self.take_page(rows, is_partial, rest), next)?;
            }
        }
        Ok(())
    }

    /// Validates a frame of entries and submits it to the worker. An empty frame ends the current range. A partial
    /// frame holds some adds of a key whose other adds follow.
    async fn take_page(&self, rows: Vec<Entry>, is_partial: bool, rest: &mut Rest) -> Result<(), Failure> {
        let Some(range) = rest.ranges.front().cloned() else {
            return Err(Failure::Peer("sent more ranges than were requested".into()));
        };
        let is_in_order = rows.is_sorted_by(|a, b| a.key < b.key);
        let is_of_range = rows.iter().all(|row| row.key.starts_with(&range) && row.key > rest.after);
        if !is_in_order || !is_of_range {
            return Err(Failure::Peer(format!(
                "sent other keys than those of {range:?} after {:?}",
                rest.after
            )));
        }
        if is_partial {
            for entry in rows {
                self.hand(PartOf::Adds(entry)).await?;
            }
            return Ok(());
        }
        let to = rows.last().map(|last| last.key.clone());
        let after = rest.after.clone();
        self.hand(PartOf::Rows { range, after, to: to.clone(), rows }).await?;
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
struct Rest {
    ranges: VecDeque<String>,
    /// The last key of the first range that has been installed.
    after: String,
}

/// Requests the digests of all key ranges from `peer`.
pub(super) async fn digests_of(network: &Network, peer: PeerId) -> Result<Vec<Digest>, String> {
    let mut answer = Answer::of(network, peer, &Request::Digests).await?;
    let mut digests = Vec::new();
    loop {
        match answer.next().await? {
            Frame::Digests(more) if digests.len() < MAX_DIGESTS => digests.extend(more),
            Frame::Digests(_) => return Err(format!("sent more than {MAX_DIGESTS} digests")),
            Frame::End => return Ok(digests),
            other => return Err(format!("sent {other:?} in place of digests")),
        }
    }
}

/// Reads the frames of a snapshot response.
pub(super) struct Answer {
    stream: BufReader<Stream>,
    /// Maximum size of a frame after its fragments have been reassembled.
    max_joined_bytes: usize,
}

impl Answer {
    pub(super) async fn of(network: &Network, peer: PeerId, request: &Request) -> Result<Self, String> {
        let (mut stream, _) = network.open(peer, &[PROTOCOL]).await.map_err(|cause| cause.to_string())?;
        let sent = async {
            stream.write_all(&set_pb::set_flag(&request.encode())).await?;
            stream.close().await
        };
        sent.await.map_err(|cause| cause.to_string())?;
        let max_joined_bytes =
            if network.has_trusted_quota(&peer) { MAX_ITEM_BYTES } else { MAX_UNTRUSTED_FRAME_BYTES };
        Ok(Self { stream: BufReader::with_capacity(256 * 1024, stream), max_joined_bytes })
    }

    pub(super) async fn next(&mut self) -> Result<Frame, String> {
        Ok(self.next_flagged().await?.0)
    }

    /// Reads the next frame and reassembles its fragments. Also returns whether more adds of the same key follow.
    pub(super) async fn next_flagged(&mut self) -> Result<(Frame, bool), String> {
        let mut joined = Vec::new();
        let message = loop {
            let read = timeout(PATIENCE, read_length_prefixed(&mut self.stream, MAX_FRAME_BYTES)).await;
            let message =
                read.map_err(|_| format!("silent for {PATIENCE:?}"))?.map_err(|cause| cause.to_string())?;
            let message = message.ok_or("the stream ended before the answer")?;
            let bytes = match set_pb::as_fragment(&message) {
                Some(bytes) if !bytes.is_empty() => bytes,
                None if joined.is_empty() => break message,
                _ => return Err("sent an incomplete frame".into()),
            };
            if joined.len() + bytes.len() > self.max_joined_bytes {
                let limit = self.max_joined_bytes;
                return Err(format!(
                    "sent a pin of more than {limit} bytes: pin it again there with less metadata"
                ));
            }
            joined.extend_from_slice(bytes);
            if !set_pb::has_flag(&message) {
                break joined;
            }
        };
        let frame = Frame::decode(&message).map_err(|cause| cause.to_string())?;
        Ok((frame, set_pb::has_flag(&message)))
    }
}
