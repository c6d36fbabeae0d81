//! Finds out what a leaving peer possesses: from its ledger, from the reports of a Go peer or a
//! follower, or from its clearance if it is silent.

use cluster_types::{Cid, PeerId, Pin};
use custody::Possession;
use tokio::time::timeout;

use super::possession_in;
use crate::context::Context;
use crate::mfs_root;
use crate::probe::BATCH_TIMEOUT;
use crate::queries::{Failure, PossessionOf};

/// Returns what `peer` possesses of a few dozen pins at most. The result has one entry per pin.
pub(super) async fn of(context: &Context, peer: PeerId, pins: &[&Pin]) -> Vec<Possession> {
    let cids: Vec<Cid> = pins.iter().map(|pin| pin.cid).collect();
    let mut possessions = vec![Possession::Unknown; cids.len()];
    if context.membership.is_online(&peer)
        && let Ok(reported) = timeout(BATCH_TIMEOUT, Box::pin(ask(context, peer, &cids))).await
    {
        possessions = reported;
    }

    for (possession, pin) in possessions.iter_mut().zip(pins) {
        if *possession == Possession::Unknown {
            *possession = context.statements.presume(&peer, pin);
        }
        if *possession == Possession::Blocks && mfs_root::has_stand_in(context, pin).await {
            *possession = Possession::Nothing;
        }
    }
    possessions
}

/// Returns whether a peer works, and shows no ledger. A Go peer unpins a replica that has moved
/// even if the new holder uses the same daemon.
pub(super) async fn lacks_ledger(context: &Context, peer: PeerId, cid: Cid) -> bool {
    if peer == context.peer || context.membership.is_missing(&peer) {
        return false;
    }

    let response = timeout(BATCH_TIMEOUT, context.query(peer, PossessionOf(vec![cid])));
    !matches!(response.await, Ok(Ok(_)))
}

async fn ask(context: &Context, peer: PeerId, cids: &[Cid]) -> Vec<Possession> {
    if peer == context.peer {
        return context.tracker.possessions(cids).await;
    }

    match context.query(peer, PossessionOf(cids.to_vec())).await {
        Ok(possessions) => possessions.to_vec(cids.len()),
        // Go peers and followers report only their replicas.
        Err(Failure::Unsupported) => {
            let replicas = context.replicas_on(peer, cids).await;
            replicas.iter().map(possession_in).collect()
        }
        Err(_) => vec![Possession::Unknown; cids.len()],
    }
}
