//! Applies the release rule for the tracker, to this peer's copies of pins that are allocated to
//! other peers.

use std::sync::Weak;

use async_trait::async_trait;
use cluster_types::{Cid, PeerId, Pin, Retention};
use custody::{Intent, Need, Permit, Possession, Shortfall, Verdict};
use futures::future::join_all;
use macros::outline_futures;
use state::consensus;
use tokio::time::timeout;
use tracing::debug;
use tracker::{Handover, ReplicaCheck};

use super::context::Context;
use super::coverage::{self, Goal};
use super::inquiry::{Inquiry, Question};
use super::probe::BATCH_TIMEOUT;
use super::queries::Lost;

/// The tracker's way to the release rule.
pub(super) struct HandoverCheck(pub(super) Weak<Context>);

#[async_trait]
#[outline_futures]
impl ReplicaCheck for HandoverCheck {
    async fn judge(&self, pin: &Pin) -> Handover {
        match self.0.upgrade() {
            Some(context) => judge(&context, pin).await,
            None => Handover::unconfirmed(pin),
        }
    }

    async fn may_collect(&self, pin: &Pin) -> bool {
        let Some(context) = self.0.upgrade() else {
            return false;
        };

        // Nothing is read, or a collection would wait for a read of all that has moved away.
        let pins = vec![pin.clone()];
        let inquiries = coverage::begin(&context, context.peer, Goal::Remove, Intent::Stop, pins);
        let mut inquiries = inquiries.await;
        for inquiry in &mut inquiries {
            inquiry.ask_distrustful(&context).await;
        }
        inquiries
            .iter()
            .all(|inquiry| inquiry.verdict().is_allowed())
    }

    async fn settle(&self, cid: &Cid) -> Result<(), consensus::Error> {
        let Some(context) = self.0.upgrade() else {
            return Err(consensus::Error::Message(
                "the peer is shutting down".to_owned(),
            ));
        };

        context.consensus.refresh_pin(cid).await?;
        context.consensus.settle(cid).await
    }

    async fn report_loss(&self, pin: &Pin) {
        let Some(context) = self.0.upgrade() else {
            return;
        };

        // One peer that knows is enough, and Go peers refuse the message.
        let peers = pin.allocations.iter().flatten();
        let online = peers.filter(|peer| context.membership.is_online(peer));
        let calls = online.map(|peer| context.query(*peer, Lost(pin.cid)));
        if timeout(BATCH_TIMEOUT, join_all(calls)).await.is_err() {
            debug!(target: "cluster", cid = %pin.cid, "a peer has not heard of the lost replica");
        }
    }
}

/// Returns the question whether `holder` may give up its copy of a pin that is allocated to other
/// peers.
pub(super) fn question(pin: &Pin, holder: PeerId) -> Question {
    let staying = pin.allocations.clone().unwrap_or_default();
    // No further replica will come for a pin that has fewer allocations than its minimum.
    let n_replicas = Need::minimum(pin).n_replicas().min(staying.len());

    Question {
        pin: pin.clone(),
        intent: Intent::Discard,
        need: Need::replicas(pin, n_replicas),
        leaving: vec![holder],
        staying,
    }
}

async fn judge(context: &Context, pin: &Pin) -> Handover {
    let Some(daemon) = context.tracker.daemon_id().await else {
        return Handover::unconfirmed(pin);
    };

    if Box::pin(context.failback.takes_back(context, pin)).await {
        return Handover::unconfirmed(pin);
    }

    let mut question = question(pin, context.peer);
    let evidence = context.batches.replicas(pin.cid, &question.staying).await;
    let view = context.view();

    // A lower Rust cluster keeps a claim for each upper peer. Any other daemon has a single pin.
    let is_shared = !context.ipfs.merges_pins()
        && evidence
            .iter()
            .any(|(peer, evidence)| view.daemon_id_of(peer, evidence) == Some(daemon));
    if is_shared {
        // The daemon keeps its pin, so no replica has to be read.
        question.intent = Intent::Stop;
    }

    let mut inquiry = Inquiry::new(context, view, question, &evidence);
    inquiry.set_possession(&context.peer, Possession::Pinned);
    inquiry.verify(context).await;

    match inquiry.verdict() {
        Verdict::Allowed(_) if is_shared => Handover::Share,
        Verdict::Allowed(permit) => match release(context, pin, daemon, permit).await {
            Ok(handover) => handover,
            Err(cause) => {
                debug!(target: "cluster", cid = %pin.cid, "checking who uses the daemon: {cause}");
                Handover::unconfirmed(pin)
            }
        },
        Verdict::Needed(shortfall) | Verdict::Unknown(shortfall) => {
            Handover::Retain(retention(&shortfall))
        }
    }
}

/// Decides on a copy that the rule lets go, and whose `daemon` no allocated peer has named as its
/// own.
async fn release(
    context: &Context,
    pin: &Pin,
    daemon: PeerId,
    permit: Permit,
) -> Result<Handover, kubo::Error> {
    // An allocated peer may have known the new ID of a shared daemon before this one did.
    if context.batches.identify_daemon(&context.tracker).await? != Some(daemon) {
        return Ok(Handover::unconfirmed(pin));
    }

    // A peer that uses a Rust proxy of the same cluster has no marker.
    let allocated = pin.allocations.as_deref().unwrap_or_default();
    if context.ipfs.is_go_cluster() && context.view().has_twin_among(&context.peer, allocated) {
        return Ok(Handover::Share);
    }

    // This comes after the verification, because a peer pins its marker before it verifies.
    if context.ipfs.is_shared_pin(pin).await? {
        return Ok(Handover::Share);
    }
    Ok(Handover::Release(permit))
}

/// Describes a refusal in the status of a retained replica. A replica that is still being read is
/// shown as unconfirmed.
fn retention(shortfall: &Shortfall) -> Retention {
    let lacking = shortfall.tally.flaws.iter().map(|(peer, _)| *peer);
    let reading = shortfall.unverified.first().copied();
    let n_confirmed = shortfall.tally.counted.len().min(shortfall.n_needed - 1);

    Retention {
        needed: shortfall.n_needed as u64,
        confirmed: n_confirmed as u64,
        waiting_for: lacking.chain(reading).collect(),
    }
}
