//! Creates the identity of a cluster: its origin when it is founded or imported, and its id once it has a leader.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tracing::info;

use super::chance;
use super::member::Local;
use crate::protocol::{BatchWriter, Member, Origin, Request};

/// How soon the first leader notices that it leads.
const CHECK_EVERY: Duration = Duration::from_millis(20);

/// Computes an origin. Peers that begin with the same members and pins get the same one, and can elect a leader together.
pub(super) struct OriginDigest(Sha256);

impl OriginDigest {
    pub(super) fn new(members: &BTreeSet<Member>) -> Self {
        let mut digest = Self(Sha256::new());
        members.iter().for_each(|member| digest.add(&member.0.to_bytes()));
        if members.len() == 1 {
            // Nobody else has to arrive at this origin, so it can differ from all earlier ones.
            digest.add(&chance::bytes::<16>());
        }
        digest
    }

    /// Adds an imported pin.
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

/// The id of a cluster is the random id of its first batch. If there is none yet, the leader commits an empty one.
pub(super) async fn assign_id(local: Arc<Local>) {
    while local.gate.first().is_none() {
        if local.leader() == Some(local.peer) {
            let batch = BatchWriter::default().finish(&chance::bytes(), *local.applied.borrow());
            // After a failure, this or the next leader tries again.
            local.answer(local.peer, Request::Propose(batch)).await;
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
    if let Some(cluster) = local.gate.cluster() {
        info!(target: "raft", "this peer belongs to {cluster}");
    }
}
