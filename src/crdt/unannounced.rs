//! Remembers the local DAG nodes that no announcement has named.
//!
//! Other peers can only have those nodes through a descendant. So they are sent along with it, even
//! if they are below the minimum height of the request.

use std::collections::{HashSet, VecDeque};

use cluster_types::Cid;
use parking_lot::Mutex;

/// Number of recent local nodes that are considered.
const MAX_NODES: usize = 4096;

/// The recent local DAG nodes that were never announced as heads.
#[derive(Default)]
pub(super) struct UnannouncedNodes {
    /// Locked briefly by the worker, the announcer and the server; never held across an await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    made: VecDeque<Cid>,
    unannounced: HashSet<Cid>,
}

impl UnannouncedNodes {
    pub(super) fn on_made(&self, made: &[Cid]) {
        let state = &mut *self.state.lock();
        state.made.extend(made);
        state.unannounced.extend(made);

        let excess = state.made.len().saturating_sub(MAX_NODES);
        for old in state.made.drain(..excess) {
            state.unannounced.remove(&old);
        }
    }

    pub(super) fn on_announced(&self, heads: &[Cid]) {
        let mut state = self.state.lock();
        for head in heads {
            state.unannounced.remove(head);
        }
    }

    pub(super) fn contains(&self, cid: &Cid) -> bool {
        self.state.lock().unannounced.contains(cid)
    }
}
