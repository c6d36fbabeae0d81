//! Creates the identity of a cluster. Its origin, a digest of the initial members and pins, is
//! computed at founding or import. Its random id is assigned once it has a leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tracing::info;

use super::node::RaftNode;
use super::rng;
use crate::protocol::{BatchWriter, Member, Origin, Request};

/// Interval at which a node of a cluster without an id checks whether it has become the leader.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// Computes the origin of a cluster: a digest that identifies it until it has an id. Peers that
/// start with the same members and pins compute the same origin, which lets them elect a leader
/// together.
pub(super) struct OriginDigest(Sha256);

impl OriginDigest {
    pub(super) fn new(members: &BTreeSet<Member>) -> Self {
        let mut digest = Self(Sha256::new());
        for member in members {
            digest.add(&member.0.to_bytes());
        }

        if members.len() == 1 {
            // A peer that founds a cluster alone need not agree on the digest with anyone, so
            // random bytes are added to make it unique.
            digest.add(&rng::bytes::<16>());
        }
        digest
    }

    /// Adds bytes, such as an imported pin, to the digest.
    pub(super) fn add(&mut self, bytes: &[u8]) {
        self.0.update((bytes.len() as u64).to_be_bytes());
        self.0.update(bytes);
    }

    pub(super) fn finish(self) -> Origin {
        let mut origin = Origin::default();
        origin.copy_from_slice(&self.0.finalize()[..size_of::<Origin>()]);
        origin
    }
}

/// Makes sure that the cluster gets an id, which is the random id of the first batch of writes in
/// its log. If the log has no batch yet, the leader commits an empty one.
pub(super) async fn assign_id(local: Arc<RaftNode>) {
    while local.gate.cluster_id().is_none() {
        if local.leader() == Some(local.peer) {
            let batch = BatchWriter::default().finish(&rng::bytes(), *local.applied.borrow());
            // If the proposal fails, the current leader or its successor tries again.
            local
                .handle_request(local.peer, Request::Propose(batch))
                .await;
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }

    if let Some(cluster) = local.gate.cluster() {
        info!(target: "raft", routine = true, "this peer belongs to {cluster}");
    }
}
