//! Obtains the permit for a step that removes peers from the allocations. A Go peer unpins at once,
//! so the release rule is applied before the write.

use std::sync::Arc;

use cluster_types::{PeerId, Pin};
use custody::{Intent, Need, Permit, Verdict};
use state::Stored;
use state::consensus::Replacement;
use tokio::sync::Semaphore;
use wire::replicas::Evidence;

use super::batches::MAX_CONCURRENT_PINS;
use super::context::Context;
use super::inquiry::{Explanation, Inquiry, Question, possession_in};
use super::plan::{Obstacle, Step, without};
use super::view::ClusterView;

/// Why new allocations cannot be written.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReallocationError {
    #[error("the release rule has not let the copy on {0} go")]
    NoPermit(PeerId),
    /// With the new allocations, the pin would be too large to replicate.
    #[error("{0}")]
    TooLarge(wire::crdt_pb::ValueTooLarge),
}

/// A step that the release rule has judged.
pub(super) struct Judged {
    pub(super) step: Step,
    /// Covers the peers that the step removes.
    pub(super) permit: Option<Box<Permit>>,
    /// Why the pin waits or is blocked, if the release rule is the reason.
    pub(super) refusal: Option<Explanation>,
    /// Whether the pin waits for a replica to be read.
    pub(super) is_verifying: bool,
}

impl From<Step> for Judged {
    fn from(step: Step) -> Self {
        Self {
            step,
            permit: None,
            refusal: None,
            is_verifying: false,
        }
    }
}

/// A pin, and what its allocated peers have just reported.
pub(super) struct Observed<'a> {
    pub(super) pin: &'a Pin,
    pub(super) evidence: &'a [(PeerId, Evidence)],
    pub(super) view: &'a Arc<ClusterView>,
}

impl Observed<'_> {
    fn peers(&self) -> &[PeerId] {
        self.pin.allocations.as_deref().unwrap_or_default()
    }

    fn inquiry(
        &self,
        context: &Context,
        intent: Intent,
        need: Need,
        leaving: Vec<PeerId>,
    ) -> Inquiry {
        let question = Question {
            pin: self.pin.clone(),
            intent,
            need,
            staying: without(self.peers(), &leaving),
            leaving,
        };
        Inquiry::new(context, Arc::clone(self.view), question, self.evidence)
    }

    /// Returns the allocated peers that are drained or being removed.
    pub(super) fn leaving(&self) -> Vec<PeerId> {
        let mut peers = self.peers().to_vec();
        peers.retain(|peer| self.view.peer(peer).is_leaving);
        peers
    }

    /// Says for which download the drained peers of the pin are waiting. No peer is asked.
    pub(super) fn explain_download(&self, context: &Context) -> Option<Explanation> {
        let leaving = self.leaving();
        let need = Need::replicas(self.pin, self.peers().len() - leaving.len()).with_trusted(0);

        let mut inquiry = self.inquiry(context, Intent::Stop, need, leaving);
        for (peer, evidence) in self.evidence {
            inquiry.set_possession(peer, possession_in(evidence));
        }
        inquiry.explain(&context.membership)
    }
}

/// Applies the release rule to the steps of the controller.
pub(super) struct Permits {
    inquiries: Semaphore,
}

impl Permits {
    pub(super) const fn new() -> Self {
        Self {
            inquiries: Semaphore::const_new(MAX_CONCURRENT_PINS),
        }
    }

    /// Returns `step` with its permit, or what is left of it without one. `need` applies to a
    /// [`Step::Release`].
    pub(super) async fn judge(
        &self,
        context: &Context,
        observed: &Observed<'_>,
        step: Step,
        need: Need,
    ) -> Judged {
        let peers = observed.peers();
        let (intent, need, after) = match &step {
            Step::Release(after) => (Intent::Discard, need, after),
            Step::Add(after) | Step::Abandon(after) => {
                let any_source = Need::replicas(observed.pin, 1).with_trusted(0);
                (Intent::Abandon, any_source, after)
            }
            Step::Done | Step::Wait | Step::Blocked(_) => return step.into(),
        };
        let dropped = without(peers, after);
        if dropped.is_empty() {
            return step.into();
        }

        let mut inquiry = observed.inquiry(context, intent, need, dropped);
        let verdict = {
            let _slot = self.inquiries.acquire().await;
            inquiry.decide_reallocation(context).await
        };
        if let Verdict::Allowed(permit) = verdict {
            return Judged {
                permit: Some(Box::new(permit)),
                ..step.into()
            };
        }

        let is_verifying = inquiry.unverified().is_some();
        let step = match step {
            Step::Add(after) => return Step::Add([peers, &without(&after, peers)].concat()).into(),
            _ if is_verifying => Step::Wait,
            _ => Step::Blocked(Obstacle::Refused),
        };
        Judged {
            step,
            permit: None,
            refusal: inquiry.explain(&context.membership),
            is_verifying,
        }
    }
}

/// Builds the conditional write that allocates a pin to `peers`. Each peer that it removes needs a
/// permit for the version that was `read`.
pub(super) fn reallocation(
    read: Stored,
    peers: &[PeerId],
    permit: Option<&Permit>,
) -> Result<Replacement, ReallocationError> {
    let before = read.pin.allocations.as_deref().unwrap_or_default();
    for peer in without(before, peers) {
        if !permit.is_some_and(|permit| permit.covers(&peer, Some(&read.pin))) {
            return Err(ReallocationError::NoPermit(peer));
        }
    }

    let pin = Pin {
        allocations: Some(peers.to_vec()),
        ..read.pin.clone()
    };
    let n_bytes = wire::pin_pb::encode(&pin).len();
    wire::crdt_pb::check_value_size(n_bytes).map_err(ReallocationError::TooLarge)?;

    Ok(Replacement { read, pin })
}
