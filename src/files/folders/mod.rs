//! Runs the crate `folders` on this peer.
//!
//! ```text
//!   api ─► stage content ─► Coordinators ─► Queue ─► folders::Job ─► ClusterHost ─► pinset
//!                                  Keeper ─► Queue, thinning
//! ```
//!
//! `docs/design/folders.md` explains the design.

mod api;
mod coordinator;
mod copies;
mod history;
mod host;
mod keeper;
mod queue;

use std::sync::Arc;

use cluster_types::{Lineage, Pin, parse_cid};
use peer::Peer;

use self::coordinator::Coordinators;
pub(crate) use self::host::ClusterHost;
use self::queue::Queue;

/// The folders of a peer.
pub(crate) struct Folders {
    host: Arc<ClusterHost>,
    coordinators: Arc<Coordinators>,
}

impl Folders {
    pub(crate) fn start(peer: &Peer, host: ClusterHost) -> Self {
        let host = Arc::new(host);
        let coordinators = Coordinators::new(&host, Queue::new(&host, &peer.tasks));
        coordinators.serve(&peer.calls);

        if !peer.config.follower_mode {
            let keeper = keeper::Keeper::new(&host, &coordinators);
            peer.tasks.spawn_until_stopped("folders", keeper.run());
        }
        Self { host, coordinators }
    }
}

/// Makes the temporary pins of the uploads that a version has taken wait for that version.
pub(crate) fn on_pinned(ipfs: &kubo::Client, pin: &Pin) {
    if !pin.has_versions() {
        return;
    }

    for lineage in pin.claims().iter().filter_map(Lineage::of) {
        for root in lineage.uploads.iter().filter_map(|it| parse_cid(it).ok()) {
            ipfs.on_absorbed(&root, pin.cid);
        }
    }
}
