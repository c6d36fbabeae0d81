//! What a simulated daemon wants from the others, and the commands that show it.

use std::sync::Arc;

use serde_json::json;

use super::{Blocks, ConnectionFault, Ipfs, Response, World, body, error};
use crate::harness::Content;

/// How many bytes pass between two looks at a connection that carries blocks, and at an idle one.
const BUSY_BYTES: u64 = 32 << 10;
const IDLE_BYTES: u64 = 100;

impl Ipfs {
    /// Makes all daemons refuse `stats/bw`, as Kubo does with `Swarm.DisableBandwidthMetrics`.
    pub(crate) fn disable_bandwidth_metrics(&self) {
        self.0.lock().counts_traffic = false;
    }

    /// Leaves the root of a DAG in a daemon's wantlist, as Kubo sometimes does after a cancelled
    /// request. The block arrives only when a new request asks for it.
    pub(crate) fn leak_want(&self, at: usize, content: &Content) {
        let root = content.cid.to_string().into();
        self.0.lock().daemons[at].leaked_wants.push(root);
    }
}

impl World {
    /// Returns the blocks of a DAG on the daemons that respond to the pings of `at`, but send it
    /// nothing.
    pub(super) fn withheld(&self, at: usize, dag: &str) -> Blocks {
        let is_silent = |other: &usize| {
            let fault = self.connection_fault(at, *other);
            matches!(
                fault,
                Some(ConnectionFault::Deaf | ConnectionFault::NoBlocks)
            )
        };
        let others = (0..self.daemons.len()).filter(is_silent);
        Blocks::union(others.map(|other| self.daemons[other].repo.stored(dag)))
    }

    /// Returns the blocks that a daemon waits for. It learns of the leaves from the root.
    fn wants(&self, at: usize) -> Vec<(Arc<str>, Blocks)> {
        let daemon = &self.daemons[at];
        let mut wants = Vec::new();
        for dag in daemon.downloads.iter().chain(&daemon.online_reads) {
            let missing = self.shape(dag).blocks() - daemon.repo.present(dag);
            if missing.contains(Blocks::ROOT) {
                wants.push((Arc::clone(dag), Blocks::ROOT));
            } else {
                wants.extend(missing.each().map(|block| (Arc::clone(dag), block)));
            }
        }
        wants
    }

    /// Returns whether blocks are on their way. Only the first daemon that can send one does.
    fn is_sending(&self, from: usize, to: usize) -> bool {
        self.wants(to).iter().any(|(dag, block)| {
            let can_send = |other: &usize| {
                let daemon = &self.daemons[*other];
                let has_block = daemon.works() && daemon.repo.stored(dag).contains(*block);
                has_block && self.connection_fault(to, *other).is_none()
            };
            (0..self.daemons.len()).find(can_send) == Some(from)
        })
    }

    pub(super) fn bitswap_stat(&mut self, at: usize) -> Response {
        let mut wantlist = Vec::new();
        for (dag, block) in self.wants(at) {
            let cid = match block.number() {
                0 => dag.to_string(),
                n => self.name_leaf((dag, n)),
            };
            wantlist.push(json!({ "/": cid }));
        }

        let leaked = self.daemons[at].leaked_wants.iter();
        wantlist.extend(leaked.map(|root| json!({ "/": &**root })));

        let n_blocks = self.daemons[at].n_fetched;
        let stat = json!({ "Wantlist": wantlist, "BlocksReceived": n_blocks });
        body(200, stat.to_string())
    }

    pub(super) fn bandwidth(&mut self, at: usize, query: &str) -> Response {
        if !self.counts_traffic {
            return error("bandwidth reporter disabled in config");
        }
        let Some(other) = self.find_daemon(query.trim_start_matches("peer=")) else {
            return body(200, "{}".into());
        };

        let received = self.count_traffic(other, at);
        let sent = self.count_traffic(at, other);
        let totals = json!({ "TotalIn": received, "TotalOut": sent });
        body(200, totals.to_string())
    }

    fn count_traffic(&mut self, from: usize, to: usize) -> u64 {
        let n_bytes = if self.is_sending(from, to) {
            BUSY_BYTES
        } else {
            IDLE_BYTES
        };

        let total = self.traffic.entry((from, to)).or_default();
        *total += n_bytes;
        *total
    }
}
