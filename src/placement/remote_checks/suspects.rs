//! Reads the replicas of one pin on Go peers, when a download or an upload gives reason to.

use cluster_types::{PeerId, Pin, Replica};
use futures::future::join_all;
use wire::custody::Verification;

use super::Direction;
use crate::context::Context;

/// Failed downloads repeat a read only after this multiple of the time that it took.
const IDLE_FACTOR: u32 = 10;

/// Starts to read the replicas after a failed download. The reads continue in the background.
pub(crate) async fn start_reads(context: &Context, pin: &Pin) {
    let checks = &context.remote_checks;
    let mut reads = Vec::new();
    for peer in go_holders(context, pin).await {
        let key = (peer, pin.cid, Direction::Read);
        if let Some(ended) = checks.transfers.latest(&key)
            && ended.result.is_ok()
            && ended.at.elapsed() > ended.took * IDLE_FACTOR
        {
            checks.transfers.forget_result(&key);
        }
        reads.push(checks.check_go_peer(peer, pin.clone()));
    }
    join_all(reads).await;
}

/// Reads the replicas anew after an upload, and describes the first that may still be corrupt. Kubo
/// ignores an uploaded block that it has used recently.
pub(crate) async fn find_kept_damage(context: &Context, pin: &Pin) -> Option<String> {
    let checks = &context.remote_checks;
    for peer in go_holders(context, pin).await {
        checks
            .transfers
            .forget_result(&(peer, pin.cid, Direction::Read));

        // Each question waits for the transfer, which fails if it makes no progress.
        let mut verification = Verification::StillReading;
        while verification == Verification::StillReading {
            verification = checks.check_go_peer(peer, pin.clone()).await;
        }

        // A lower cluster may have a block on another daemon.
        if let Verification::Failed(cause) = verification
            && !checks.findings.has_missed_block(peer, pin.cid)
        {
            let name = context.membership.label_of(&peer);
            return Some(format!(
                "the replica on {name} fails its check after the upload: {cause}"
            ));
        }
    }
    None
}

/// Returns the trusted Go peers that report a replica.
async fn go_holders(context: &Context, pin: &Pin) -> Vec<PeerId> {
    let mut peers = context.membership.members();
    peers.retain(|peer| {
        *peer != context.peer
            && !pin.is_remote(peer)
            && context.consensus.is_trusted(peer)
            && !context.network.speaks(peer, wire::tokens::PROTOCOL)
    });

    let mut holders = Vec::new();
    for peer in peers {
        let reported = context.probe.replicas(peer, &[pin.cid]).await;
        let is_confirmed = reported.iter().any(|own| own.replica == Replica::Confirmed);
        if is_confirmed && context.is_go_peer(&peer) {
            holders.push(peer);
        }
    }
    holders
}
