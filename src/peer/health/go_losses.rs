//! Checks the losses that a Go peer lists.
//!
//! A Go peer reads the pins of its daemon first, and its pinset afterwards. It therefore lists a
//! pin that was made in between as lost. Its status of that one CID is right.

use std::collections::HashSet;
use std::time::Duration;

use cluster_types::{Cid, PeerId, Replica};
use futures::{StreamExt as _, future, stream};
use tokio::time::sleep;
use wire::health::Unconfirmed;

use crate::membership::members::MemberClient;

/// Maximum number of losses that are checked for one report, and at a time.
const MAX_CHECKED: usize = 256;
const MAX_CONCURRENT: usize = 8;

/// Time limit for all checks. A loss that has not been refuted by then is reported.
const TIMEOUT: Duration = Duration::from_secs(4);

/// Removes those of a Go peer's lost replicas that it has pinned after all.
pub(super) async fn remove_refuted(
    members: &MemberClient,
    peer: PeerId,
    unconfirmed: &mut Vec<Unconfirmed>,
) {
    let lost = unconfirmed
        .iter()
        .filter(|pin| pin.replica == Replica::Lost);
    let cids: Vec<Cid> = lost.map(|pin| pin.cid).take(MAX_CHECKED).collect();

    let pinned: HashSet<Cid> = stream::iter(cids)
        .map(|cid| if_pinned(members, peer, cid))
        .buffer_unordered(MAX_CONCURRENT)
        .take_until(sleep(TIMEOUT))
        .filter_map(future::ready)
        .collect()
        .await;
    unconfirmed.retain(|pin| !pinned.contains(&pin.cid));
}

async fn if_pinned(members: &MemberClient, peer: PeerId, cid: Cid) -> Option<Cid> {
    members.has_pinned(peer, cid).await.then_some(cid)
}
