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
mod host;
mod keeper;
mod opening;
mod queue;
mod uploads;

use std::sync::Arc;

use cluster_types::{Lineage, Pin, parse_cid};
use peer::Peer;

pub(crate) use self::api::{Changed, Settings, check_request, check_upload};
use self::coordinator::Coordinators;
pub(crate) use self::coordinator::describe;
pub(crate) use self::host::ClusterHost;
pub(crate) use self::opening::{Opened, no_folder};
use self::queue::Queue;

/// The folders of a peer.
pub(crate) struct Folders {
    coordinators: Arc<Coordinators>,
}

impl Folders {
    pub(crate) fn start(peer: &Peer, host: &Arc<ClusterHost>) -> Self {
        let coordinators = Coordinators::new(host, Queue::new(host, &peer.tasks));
        coordinators.serve(&peer.calls);

        if !peer.config.follower_mode {
            let keeper = keeper::Keeper::new(host, &coordinators);
            peer.tasks.spawn_until_stopped("folders", keeper.run());
        }
        Self { coordinators }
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
