//! Merges the DAG nodes of other peers on the worker thread.
//!
//! One transaction handles the announced heads and the fetched DAG nodes, and continues with their
//! ancestors as far as the blocks are available. A prefetched DAG node is merged in the same
//! transaction as its child, unless the transaction has reached its time or size limit.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use cluster_types::Cid;
use store::kv;
use tracing::{error, info, warn};
use wire::crdt_pb;

use super::Worker;
use crate::core::{self, Event};
use crate::fetch::Arrival;
use crate::inbox::Announced;
use crate::replication::RemoteInput;
use crate::transaction::Committed;

/// Time limit for one transaction that merges remote DAG nodes, which bounds how long local writes
/// must wait.
const MAX_ROUND: Duration = Duration::from_millis(100);

/// Maximum number of DAG nodes merged in one transaction.
const MAX_ROUND_NODES: usize = 2048;

/// A transaction merges no further DAG nodes after this many pinset changes, because changes stay
/// in memory until the commit.
const MAX_ROUND_CHANGES: usize = 4096;

/// Catching up with other peers is logged if it takes at least this long.
const LONG_SYNC: Duration = Duration::from_secs(1);

impl Worker {
    /// Merges announced heads and fetched DAG nodes in one transaction. Returns `false` if the
    /// transaction failed.
    pub(super) fn replicate(&mut self, input: RemoteInput) -> bool {
        let tips: Vec<Cid> = input
            .announced
            .iter()
            .map(|announced| node_id(&announced.head))
            .collect();
        for announced in input.announced {
            let head = node_id(&announced.head);
            self.replication.remember(Announced { head, ..announced });
        }
        self.replication.backlog.extend(input.arrivals);

        match self.merge(&tips, input.repair) {
            Ok(done) => {
                self.log_sync(&done);
                self.publish(done);
                true
            }
            Err(cause) => {
                error!(target: "crdt", "error merging the updates of other peers: {cause}");
                self.reload();
                false
            }
        }
    }

    fn merge(&mut self, tips: &[Cid], repair: bool) -> Result<Committed, core::Error> {
        let started = Instant::now();
        let state = &mut self.state;
        let replication = &mut self.replication;

        kv::write(&*self.kv, |transaction| {
            let mut done = Committed::default();
            let mut events = VecDeque::new();
            let mut is_full = false;
            if !tips.is_empty() {
                events.push_back(Event::Announced(tips));
            }
            if repair {
                events.push_back(Event::Repair);
            }

            loop {
                let arrival = replication
                    .backlog
                    .pop_front_if(|_| !is_full && !state.is_merging_snapshot());
                let event = match arrival {
                    Some(Arrival::Block { cid, data }) => Event::Block { cid, data },
                    Some(Arrival::Unavailable(cid)) => Event::Unavailable(cid),
                    None => match events.pop_front() {
                        Some(event) => event,
                        None if !is_full && state.has_more() => Event::Continue,
                        None => return Ok(done),
                    },
                };

                let is_unavailable = matches!(event, Event::Unavailable(_));
                let effects = done.handle(state, event, transaction)?;
                for (cid, cause) in effects.skipped {
                    warn!(target: "crdt", "error processing new head: {cid}: {cause}");
                }
                if is_unavailable {
                    for given_up in &effects.given_up {
                        replication.log_unavailable(given_up);
                    }
                }

                for fetch in effects.fetch {
                    match replication.fetcher.take_prefetched(&fetch.cid) {
                        Some(data) => replication.backlog.push_front(Arrival::Block {
                            cid: fetch.cid,
                            data,
                        }),
                        None => replication.want(fetch, state),
                    }
                }

                is_full = started.elapsed() > MAX_ROUND
                    || done.stored.len() >= MAX_ROUND_NODES
                    || done.changes.len() >= MAX_ROUND_CHANGES;
            }
        })
    }

    /// Counts the DAG nodes merged while catching up with other peers, and logs a summary at the
    /// end if catching up took long.
    fn log_sync(&mut self, done: &Committed) {
        let (n_merged, since) = self.replication.sync.unwrap_or_else(|| (0, Instant::now()));
        let n_merged = n_merged + done.stored.len();
        let is_complete =
            self.state.n_unfinished() == self.state.n_stalled() && !self.state.has_more();
        if !is_complete && n_merged > 0 {
            self.replication.sync = Some((n_merged, since));
            return;
        }

        self.replication.sync = None;
        if !self.state.is_walking() {
            // No DAG nodes are missing any more, so forget which peers announced which heads.
            self.replication.forget_holders();
        }

        let took = since.elapsed();
        if took >= LONG_SYNC {
            let height = self.state.heads().max_height();
            info!(
                target: "crdt",
                routine = true,
                "merged {n_merged} nodes of other peers in {took:.1?}. Current max-height: {height}"
            );
        }
    }
}

/// Normalizes the CID of a DAG node. Other peers may announce the same multihash with another CID
/// version or codec.
fn node_id(cid: &Cid) -> Cid {
    crdt_pb::cid_of_multihash(&cid.hash().to_bytes()).unwrap_or(*cid)
}
