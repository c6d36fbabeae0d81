//! Puts a question to the release rule, and collects the evidence that the rule needs.
//!
//! An [`Inquiry`] begins with the replicas that the staying peers report. Only if the rule refuses
//! are the leaving peers asked what they possess, or a staying peer to read its replica.

mod explanation;
mod possession;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_types::{Cid, PeerId, Pin, Replica};
use custody::{Intent, Need, Possession, Tally, Verdict, Witness};
use futures::future::join_all;
use wire::custody::Verification;
use wire::replicas::{Evidence, Reason};

pub(super) use self::explanation::Explanation;
use super::context::Context;
use super::view::ClusterView;

/// A question for the release rule about one pin.
pub(super) struct Question {
    pub(super) pin: Pin,
    pub(super) intent: Intent,
    pub(super) need: Need,
    /// The peers whose copies are to go.
    pub(super) leaving: Vec<PeerId>,
    /// The peers to which the pin stays allocated.
    pub(super) staying: Vec<PeerId>,
}

/// A question, and the evidence that has been collected for it.
pub(super) struct Inquiry {
    pub(super) pin: Pin,
    intent: Intent,
    need: Need,
    leaving: Vec<Witness>,
    staying: Vec<Witness>,
    /// What the staying peers have reported.
    evidence: BTreeMap<PeerId, Evidence>,
    /// The last verification that did not succeed, and its peer.
    unverified: Option<(PeerId, Verification)>,
    view: Arc<ClusterView>,
}

impl Inquiry {
    /// Begins with evidence that the caller has. A staying peer that `evidence` lacks has nothing.
    pub(super) fn new(
        context: &Context,
        view: Arc<ClusterView>,
        question: Question,
        evidence: &[(PeerId, Evidence)],
    ) -> Self {
        let evidence: BTreeMap<PeerId, Evidence> = evidence
            .iter()
            .filter(|(peer, _)| question.staying.contains(peer))
            .map(|(peer, evidence)| (*peer, evidence.about(&question.pin)))
            .collect();

        // A question about a stop reads nothing, but must not contradict an earlier read.
        let is_incomplete = |peer: &PeerId| {
            question.intent == Intent::Stop
                && context
                    .remote_checks
                    .findings
                    .has_missed_block(*peer, question.pin.cid)
        };

        // The view assumes that a peer is trusted until it has heard of it, which is safe only for
        // a leaving peer.
        let staying = question.staying.iter().map(|peer| Witness {
            is_trusted: context.is_trusted(peer),
            ..match evidence.get(peer) {
                Some(_) if is_incomplete(peer) => view.witness(peer, Possession::Blocks),
                Some(evidence) => view.witness_of(peer, evidence),
                None => view.witness(peer, Possession::Nothing),
            }
        });
        let leaving = question.leaving.iter().map(|peer| Witness {
            is_allocated: !question.pin.is_remote(peer),
            ..view.witness(peer, Possession::Unknown)
        });

        Self {
            staying: staying.collect(),
            leaving: leaving.collect(),
            pin: question.pin,
            intent: question.intent,
            need: question.need,
            evidence,
            unverified: None,
            view,
        }
    }

    /// Asks the staying peers of a few dozen questions at most, with one request to each peer.
    pub(super) async fn begin_all(context: &Context, questions: Vec<Question>) -> Vec<Self> {
        let asked: Vec<(Cid, Vec<PeerId>)> = questions
            .iter()
            .map(|question| (question.pin.cid, question.staying.clone()))
            .collect();
        let evidence = context.replicas_among(&asked).await;

        let view = context.view();
        questions
            .into_iter()
            .zip(evidence)
            .map(|(question, evidence)| Self::new(context, Arc::clone(&view), question, &evidence))
            .collect()
    }

    /// Asks the staying peers of one question.
    pub(super) async fn begin(context: &Context, question: Question) -> Self {
        let asked = [(question.pin.cid, question.staying.clone())];
        let evidence = context.replicas_among(&asked).await.concat();
        Self::new(context, context.view(), question, &evidence)
    }

    /// Applies the rule to the evidence so far.
    pub(super) fn verdict(&self) -> Verdict {
        custody::may_release(self.intent, &self.need, &self.leaving, &self.staying)
    }

    /// Applies the rule to one of the leaving peers alone.
    pub(super) fn verdict_on(&self, peer: &PeerId) -> Verdict {
        let mut leaving = self.leaving.clone();
        leaving.retain(|witness| witness.peer == *peer);
        custody::may_release(self.intent, &self.need, &leaving, &self.staying)
    }

    /// Collects whatever else the rule needs, and applies it. Waits about two seconds for a read.
    pub(super) async fn decide(&mut self, context: &Context) -> Verdict {
        self.verify(context).await;
        Self::ask_leaving(context, std::slice::from_mut(self)).await;
        self.verdict()
    }

    /// Like [`Self::decide`], for a write that removes the leaving peers from the allocations.
    pub(super) async fn decide_reallocation(&mut self, context: &Context) -> Verdict {
        self.discount_endangered(context).await;
        self.decide(context).await
    }

    /// Stops counting the replicas that a leaving peer would unpin together with its own, because
    /// it uses the same daemon and does not look out for that.
    async fn discount_endangered(&mut self, context: &Context) {
        if self.intent != Intent::Discard || !self.view.has_twins {
            return;
        }

        let leaving: Vec<PeerId> = self.leaving.iter().map(|witness| witness.peer).collect();
        for peer in leaving {
            // A lower cluster tells its users apart.
            let mut twins = self.view.twins_of(&peer);
            twins.retain(|twin| self.evidence.contains_key(twin));
            if twins.is_empty()
                || self.view.has_lower_cluster(&peer)
                || !Box::pin(possession::lacks_ledger(context, peer, self.pin.cid)).await
            {
                continue;
            }

            let name = context.membership.label_of(&peer);
            let cause =
                format!("{name} would unpin it from the IPFS daemon that they share (stop {name})");
            for twin in twins {
                self.on_verification(twin, Verification::NotStored);
                self.unverified = Some((twin, Verification::failed(&cause)));
            }
        }
    }

    /// Counts the staying replicas, whether or not their peers are trusted.
    pub(super) fn tally(&self) -> Tally {
        Tally::of(self.intent, &self.staying, usize::MAX)
    }

    /// Returns what the staying peers have reported.
    pub(super) const fn evidence(&self) -> &BTreeMap<PeerId, Evidence> {
        &self.evidence
    }

    /// Returns the last verification that did not succeed.
    pub(super) fn unverified(&self) -> Option<&Verification> {
        self.unverified.as_ref().map(|(_, outcome)| outcome)
    }

    /// Returns whether all leaving peers have said that they have nothing.
    pub(super) fn has_nothing_to_lose(&self) -> bool {
        let has_nothing = |witness: &Witness| witness.possession == Possession::Nothing;
        self.leaving.iter().all(has_nothing)
    }

    /// Records what the caller knows about a leaving peer.
    pub(super) fn set_possession(&mut self, peer: &PeerId, possession: Possession) {
        for witness in self.leaving.iter_mut().filter(|other| other.peer == *peer) {
            witness.possession = possession;
        }
    }

    /// Asks the leaving peers what they possess of the pins that the rule refuses, with one request
    /// to each peer.
    pub(super) async fn ask_leaving(context: &Context, inquiries: &mut [Self]) {
        let mut refused: Vec<&mut Self> = inquiries
            .iter_mut()
            .filter(|inquiry| !inquiry.verdict().is_allowed())
            .collect();
        let peers: BTreeSet<PeerId> = refused
            .iter()
            .flat_map(|inquiry| inquiry.unasked())
            .collect();

        let questions = peers.into_iter().map(|peer| {
            let (indexes, pins): (Vec<usize>, Vec<&Pin>) = refused
                .iter()
                .enumerate()
                .filter(|(_, inquiry)| inquiry.unasked().contains(&peer))
                .map(|(index, inquiry)| (index, &inquiry.pin))
                .unzip();
            async move { (peer, indexes, possession::of(context, peer, &pins).await) }
        });
        let responses = join_all(questions.collect::<Vec<_>>()).await;

        for (peer, indexes, possessions) in responses {
            for (index, possession) in indexes.into_iter().zip(possessions) {
                refused[index].set_possession(&peer, possession);
            }
        }
    }

    /// Returns the leaving peers whose possession is unknown.
    fn unasked(&self) -> Vec<PeerId> {
        self.leaving
            .iter()
            .filter(|witness| witness.possession == Possession::Unknown)
            .map(|witness| witness.peer)
            .collect()
    }

    /// Has a staying peer read its replica, if the rule lacks nothing else. The next peer is asked
    /// only if one cannot, so that a single replica is read.
    pub(super) async fn verify(&mut self, context: &Context) {
        self.ask_distrustful(context).await;

        let mut asked = Vec::new();
        while let Some(peer) = self.next_verifier(context, &asked) {
            asked.push(peer);
            let verification = self.verification_by(context, peer).await;
            let is_reading = verification == Verification::StillReading;

            self.on_verification(peer, verification);
            if is_reading {
                break;
            }
        }
    }

    /// Has a peer verify its replica. If that of a Go peer cannot be read, that peer is sent the
    /// blocks that this one is about to unpin.
    async fn verification_by(&self, context: &Context, peer: PeerId) -> Verification {
        let verification = context.verify(peer, &self.pin.cid).await;

        let is_own_copy = |witness: &Witness| witness.peer == context.peer && !witness.is_allocated;
        let is_handover = self.leaving.iter().any(is_own_copy);
        let is_unread =
            context.is_go_peer(&peer) && !context.remote_checks.has_read(peer, self.pin.cid);
        if verification != Verification::Whole || !is_handover || !is_unread {
            return verification;
        }

        if let Err(refusal) = Box::pin(context.privacy.check_destination(peer)).await {
            return Verification::failed(refusal);
        }
        Box::pin(context.remote_checks.send_copy(peer, self.pin.clone())).await
    }

    /// Returns the next peer to ask. Go peers come last, because they cannot check their replicas.
    fn next_verifier(&self, context: &Context, asked: &[PeerId]) -> Option<PeerId> {
        let verdict = self.verdict();
        let verifiers = verdict.shortfall()?.unverified.iter().copied();
        verifiers
            .filter(|peer| !asked.contains(peer))
            .min_by_key(|peer| context.is_go_peer(peer))
    }

    fn on_verification(&mut self, peer: PeerId, verification: Verification) {
        for witness in self.staying.iter_mut().filter(|other| other.peer == peer) {
            match verification {
                Verification::Whole => witness.possession = Possession::Verified,
                Verification::NotStored => witness.possession = Possession::Blocks,
                _ => {}
            }
        }

        if verification != Verification::Whole {
            self.unverified = Some((peer, verification));
        }
    }

    /// Asks the staying peers that do not trust this one. They say only whether they have verified
    /// their replica.
    pub(super) async fn ask_distrustful(&mut self, context: &Context) {
        let cid = self.pin.cid;
        let questions = self
            .evidence
            .iter()
            .filter(|(_, evidence)| evidence.reason == Reason::NotAuthorized)
            .map(|(peer, _)| async move { (*peer, context.probe.holds(*peer, &cid).await) });
        let responses = join_all(questions.collect::<Vec<_>>()).await;

        for (peer, verification) in responses {
            self.on_verification(peer, verification);
        }
    }
}

/// Returns what a peer's report of its replica says about its possession. A report does not show
/// that the peer has nothing.
pub(super) const fn possession_in(evidence: &Evidence) -> Possession {
    match evidence.replica {
        Replica::Confirmed | Replica::Retained => Possession::Pinned,
        Replica::Pending | Replica::Missing | Replica::Lost | Replica::Unallocated => {
            Possession::Blocks
        }
        _ => Possession::Unknown,
    }
}
