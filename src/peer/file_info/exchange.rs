//! Exchanges records with the trusted members through `Cluster.Files`.
//!
//! The caller sends what it knows about some CIDs. The callee merges that, and replies with the
//! records in which it knows more. The same call therefore pushes new records, pulls missing ones,
//! and repairs differences.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::{Cid, PeerId};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use net::rpc::{self, Encoding, Method};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::debug;
use wire::files::{FileRecord, MAX_RECORDS};

use super::records::{Records, Update};
use crate::handles::Handles;
use crate::ipfs::daemons::Daemons;
use crate::membership::members::MemberClient;

/// Timeout of one call. It is short, because the next batch waits for the slowest member.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// Pause after sending changes, during which more accumulate. Each call costs every member a sync.
const SEND_PAUSE: Duration = Duration::from_millis(100);

/// How long a member is left out after a failed call.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);

/// How long a member is left out if it lacks the call. It may be upgraded meanwhile.
const UNSUPPORTED_PAUSE: Duration = Duration::from_secs(300);

/// What the caller knows about some CIDs. The reply has the records in which the callee knows more.
struct Known(Vec<(Cid, FileRecord)>);

impl rpc::Request for Known {
    type Reply = Vec<(Cid, FileRecord)>;
    const METHOD: Method = Method::new("Cluster", "Files").returning_list();
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write: |request| wire::files::encode(&request.0),
        read: |data| Ok(Some(Self(wire::files::decode(data)?))),
        write_reply: |records| wire::files::encode(&records),
        read_reply: |_, data, _| wire::files::decode(data),
    };
}

/// The caller and the callee of `Cluster.Files`.
pub(crate) struct Exchange {
    peer: PeerId,
    records: Arc<Records>,
    members: Arc<MemberClient>,
    daemons: Arc<Daemons>,
    /// The members that are left out, and until when. The lock is never held across an await.
    paused: Mutex<BTreeMap<PeerId, Instant>>,
    /// Rotates the order of the members.
    turn: AtomicUsize,
}

impl Exchange {
    pub(super) fn start(
        handles: &Handles,
        records: &Arc<Records>,
        members: &Arc<MemberClient>,
        daemons: &Arc<Daemons>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            peer: handles.peer,
            records: Arc::clone(records),
            members: Arc::clone(members),
            daemons: Arc::clone(daemons),
            paused: Mutex::default(),
            turn: AtomicUsize::new(0),
        });

        handles
            .calls
            .serve(&this, |this, Known(records)| async move {
                Ok(this.merge(records).await?)
            });

        let exchange = Arc::clone(&this);
        let changes = records.changes.lock().take();
        handles
            .tasks
            .spawn_until_stopped("sending file names", async move {
                let Some(mut changes) = changes else { return };
                let mut cids = Vec::new();
                while changes.recv_many(&mut cids, MAX_RECORDS).await > 0 {
                    let is_backlog = cids.len() == MAX_RECORDS;
                    exchange
                        .exchange(&exchange.partners(), std::mem::take(&mut cids))
                        .await;
                    if !is_backlog {
                        tokio::time::sleep(SEND_PAUSE).await;
                    }
                }
            });

        this
    }

    /// Returns the trusted Rust members that are online, starting with another one each time.
    pub(super) fn partners(&self) -> Vec<PeerId> {
        let mut peers = self.daemons.peers();
        let now = Instant::now();
        peers.retain(|peer| *peer != self.peer && !self.members.is_go_peer(peer));

        let mut paused = self.paused.lock();
        paused.retain(|_, until| *until > now);
        peers.retain(|peer| !paused.contains_key(peer));

        let first = self
            .turn
            .fetch_add(1, Ordering::Relaxed)
            .checked_rem(peers.len())
            .unwrap_or(0);
        peers.rotate_left(first);
        peers
    }

    /// Exchanges the records of at most [`MAX_RECORDS`] CIDs with each of `peers`. Returns whether
    /// any of them replied.
    pub(super) async fn exchange(&self, peers: &[PeerId], cids: Vec<Cid>) -> bool {
        if peers.is_empty() || cids.is_empty() {
            return false;
        }
        let Ok(known) = self.records.get_committed(cids).await else {
            return false;
        };

        let known = Known(known);
        let mut calls: FuturesUnordered<_> = peers
            .iter()
            .map(|peer| self.call(*peer, &known, CALL_TIMEOUT))
            .collect();
        let mut has_reply = false;
        while let Some(is_done) = calls.next().await {
            has_reply |= is_done;
        }
        has_reply
    }

    /// Stores the records of at most [`MAX_RECORDS`] CIDs on a member, including their queued
    /// updates. Returns whether it has them.
    pub(crate) async fn hand_over(&self, peer: PeerId, cids: &[Cid], limit: Duration) -> bool {
        if cids.is_empty() {
            return true;
        }
        if self.members.is_go_peer(&peer) {
            return false;
        }

        match self.records.get(cids.to_vec()).await {
            Ok(known) => self.call(peer, &Known(known), limit).await,
            Err(_) => false,
        }
    }

    async fn call(&self, peer: PeerId, known: &Known, limit: Duration) -> bool {
        let reply = self.members.send(peer, known, Some(limit)).await;
        let is_unsupported = reply.as_ref().is_err_and(rpc::Error::is_unknown_method);

        let merged = async { self.merge(reply.map_err(Error::internal)?).await };
        let Err(cause) = merged.await else {
            return true;
        };

        debug!(target: "cluster", "cannot exchange sizes and file names with {peer}: {cause}");
        let pause = if is_unsupported {
            UNSUPPORTED_PAUSE
        } else {
            FAILURE_PAUSE
        };
        self.paused.lock().insert(peer, Instant::now() + pause);
        false
    }

    /// Stores what a member's records add to those of this peer. Returns the records in which this
    /// peer knows more.
    async fn merge(&self, received: Vec<(Cid, FileRecord)>) -> Result<Vec<(Cid, FileRecord)>> {
        let known = self
            .records
            .get_committed(received.iter().map(|(cid, _)| *cid).collect())
            .await?;

        let mut updates = Vec::new();
        let mut reply = Vec::new();
        for ((cid, learned), (_, before)) in received.into_iter().zip(known) {
            let mut merged = before.clone();
            merged.merge(&learned);
            let is_new = merged != before;

            if merged != learned {
                reply.push((cid, merged));
            }
            if is_new {
                updates.push(Update {
                    learned,
                    is_shared: false,
                    ..Update::new(cid)
                });
            }
        }

        if !updates.is_empty() {
            self.records.write(updates).await?;
        }
        Ok(reply)
    }
}
