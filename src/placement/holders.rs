//! Keeps the current holders of a pin allocated when a user's request assigns the pin to other
//! peers. The controller removes them after the new peers have the content.

use std::sync::Arc;

use cluster_types::{PeerId, Pin, Replica};
use custody::{Intent, Need};
use wire::replicas::Evidence;

use super::context::Context;
use super::inquiry::{Inquiry, Question};
use super::plan::without;

/// The peers that may have the content of a pin.
pub struct Holders {
    /// Peers that report the status `pinned`.
    pub pinned: Vec<PeerId>,
    /// Peers that have had the content or may have it, for example because they are offline.
    pub unknown: Vec<PeerId>,
    /// Peers that are fetching the content.
    fetching: Vec<PeerId>,
    evidence: Vec<(PeerId, Evidence)>,
    context: Arc<Context>,
}

impl Holders {
    /// Asks the peers to which `pin` is allocated.
    pub(super) async fn ask(context: Arc<Context>, pin: &Pin, peers: &[PeerId]) -> Self {
        let replicas = context.replicas_of(&pin.cid, peers).await;
        let mut holders = Self {
            pinned: Vec::new(),
            unknown: Vec::new(),
            fetching: Vec::new(),
            evidence: peers.iter().copied().zip(replicas).collect(),
            context,
        };

        for (peer, evidence) in &holders.evidence {
            match evidence.replica {
                Replica::Confirmed => holders.pinned.push(*peer),
                Replica::Pending | Replica::Missing => holders.fetching.push(*peer),
                _ => holders.unknown.push(*peer),
            }
        }
        holders
    }

    /// If only replicas on Go peers are `chosen` to stay, exchanges one for a replica that can be
    /// verified. The peers that the user has `named` stay, and so does the number of zones.
    pub fn keep_verifiable(&self, chosen: &mut [PeerId], named: &[PeerId]) {
        let context = &self.context;
        if !chosen
            .iter()
            .all(|peer| self.pinned.contains(peer) && context.is_go_peer(peer))
        {
            return;
        }

        let view = context.view();
        let verifiable = self.pinned.iter().find(|peer| {
            !context.is_go_peer(peer) && context.is_trusted(peer) && view.peer(peer).is_target()
        });
        let Some(verifiable) = verifiable.filter(|peer| !view.has_twin_among(peer, chosen)) else {
            return;
        };

        let shares_zone = |peer: &PeerId| view.peer(peer).zone == view.peer(verifiable).zone;
        let adds_zone = !chosen.iter().any(shares_zone);
        let may_go = |peer: &PeerId| !named.contains(peer) && (adds_zone || shares_zone(peer));
        if let Some(at) = chosen.iter().rposition(may_go) {
            chosen[at] = *verifiable;
        }
    }

    /// Returns the allocations that replace those of `existing`: the `chosen` peers, followed by
    /// the others whose copies the release rule does not let go. A Go peer unpins at once, so the
    /// rule is applied before the write.
    pub async fn kept_after(&self, existing: &Pin, chosen: Vec<PeerId>) -> Vec<PeerId> {
        let current = [&self.pinned[..], &self.unknown, &self.fetching].concat();
        let others = without(&current, &chosen);
        // No allocations mean every peer.
        if others.is_empty() || chosen.is_empty() {
            return chosen;
        }

        let mut inquiry = self.inquiry(existing, &others, &chosen, chosen.len());
        if inquiry
            .decide_reallocation(&self.context)
            .await
            .is_allowed()
        {
            return chosen;
        }

        // A peer that has lost the content stays allocated, or the pin would look like a new one.
        let may_go =
            |peer: &PeerId| self.fetching.contains(peer) && inquiry.verdict_on(peer).is_allowed();
        let kept: Vec<PeerId> = others.into_iter().filter(|peer| !may_go(peer)).collect();

        if existing.is_pin_everywhere()
            && let Some(sources) = self.few_sources(existing, &chosen, &kept).await
        {
            return [chosen, sources].concat();
        }
        [chosen, kept].concat()
    }

    /// Returns as many of `kept` as there are `chosen` peers, if the rule lets the rest go.
    async fn few_sources(
        &self,
        existing: &Pin,
        chosen: &[PeerId],
        kept: &[PeerId],
    ) -> Option<Vec<PeerId>> {
        let mut sources = without(&self.pinned, chosen);
        sources.truncate(chosen.len());
        let rest = without(kept, &sources);
        if sources.is_empty() || rest.is_empty() {
            return None;
        }

        let staying = [chosen, &sources].concat();
        let mut inquiry = self.inquiry(existing, &rest, &staying, sources.len());
        let verdict = inquiry.decide_reallocation(&self.context).await;
        verdict.is_allowed().then_some(sources)
    }

    fn inquiry(
        &self,
        existing: &Pin,
        leaving: &[PeerId],
        staying: &[PeerId],
        n_replicas: usize,
    ) -> Inquiry {
        let question = Question {
            pin: existing.clone(),
            intent: Intent::Discard,
            need: Need::replicas(existing, n_replicas),
            leaving: leaving.to_vec(),
            staying: staying.to_vec(),
        };
        Inquiry::new(&self.context, self.context.view(), question, &self.evidence)
    }
}
