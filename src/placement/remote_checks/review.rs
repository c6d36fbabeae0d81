//! Verifies the replicas with a known fault again, so that a repaired one counts again.

use std::time::Duration;

use cluster_types::{Cid, PeerId};
use tokio::time::{Instant, sleep};
use wire::custody::Verification;

use crate::context::Context;

/// The shortest pause before a pass, in ping intervals.
const PINGS_PER_PASS: u32 = 4;

/// A pass downloads replicas, so it is followed by a pause of this multiple of its duration.
const IDLE_FACTOR: u32 = 10;

/// The pause between two questions about a replica that is being read.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// Reviews one finding at a time. Never returns.
pub(crate) async fn review_findings(context: &Context) {
    let findings = &context.remote_checks.findings;
    loop {
        let replicas = findings.wait_for_replicas().await;
        sleep(context.config.monitor_ping_interval.to_std() * PINGS_PER_PASS).await;

        let began = Instant::now();
        for (peer, cid) in replicas {
            if is_obsolete(context, peer, cid).await {
                findings.forget(peer, cid).await;
            }
            tokio::task::yield_now().await;
        }
        sleep(began.elapsed() * IDLE_FACTOR).await;
    }
}

async fn is_obsolete(context: &Context, peer: PeerId, cid: Cid) -> bool {
    if context.membership.is_removed(&peer) {
        return true;
    }

    match context.consensus.pinset().get(&cid) {
        Ok(None) => true,
        // If the pin returns to that peer, its daemon may reuse the corrupt block.
        Ok(Some(pin)) if pin.is_remote(&peer) => false,
        Ok(Some(_)) => is_whole(context, peer, cid).await,
        Err(_) => false,
    }
}

async fn is_whole(context: &Context, peer: PeerId, cid: Cid) -> bool {
    // The replica of an untrusted peer is not read.
    if !context.membership.is_online(&peer) || !context.consensus.is_trusted(&peer) {
        return false;
    }

    // This question reveals whether the peer runs Go.
    context.replicas_on(peer, &[cid]).await;
    loop {
        match context.verify(peer, &cid).await {
            Verification::StillReading => sleep(POLL_EVERY).await,
            verification => return verification == Verification::Whole,
        }
    }
}
