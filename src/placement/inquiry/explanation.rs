//! Puts a refusal of the release rule into words that name a CID, a peer and a way out.

use cluster_types::{Cid, PeerId, Replica, TrackerStatus};
use custody::{Flaw, Possession, Shortfall};
use members::Membership;
use wire::custody::Verification;
use wire::replicas::{Evidence, Reason};

use super::Inquiry;

/// Why a copy cannot go yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Explanation {
    pub(crate) text: String,
    /// Whether the wait will not end by itself.
    pub(crate) is_stuck: bool,
}

impl Explanation {
    /// Returns the sentence that says why a pin waits. A drain's reason crosses between peers only
    /// as this text, so [`Self::is_about`] derives its test from here.
    pub(crate) fn sentence(cid: &Cid, cause: &str) -> String {
        format!("{cid} waits because {cause}")
    }

    /// Returns whether the reason of a drain, which may come from another peer, is a
    /// [`Self::sentence`] about `cid`.
    pub(crate) fn is_about(reason: &str, cid: &Cid) -> bool {
        reason.starts_with(&Self::sentence(cid, ""))
    }

    const fn wait(text: String) -> Self {
        Self {
            text,
            is_stuck: false,
        }
    }

    pub(crate) const fn stuck(text: String) -> Self {
        Self {
            text,
            is_stuck: true,
        }
    }
}

impl Inquiry {
    /// Explains the refusal, or returns `None` if the rule allows the release.
    pub(crate) fn explain(&self, members: &Membership) -> Option<Explanation> {
        let verdict = self.verdict();
        let shortfall = verdict.shortfall()?;

        let Explanation { text, is_stuck } = self.obstacle(shortfall, members);
        let mut text = Explanation::sentence(&self.pin.cid, &text);
        if let Some(stake) = self.stake(shortfall, members) {
            text = format!("{text}; {stake}");
        }
        Some(Explanation { text, is_stuck })
    }

    /// Describes what the staying peers lack. An obstacle that needs the operator comes first.
    fn obstacle(&self, shortfall: &Shortfall, members: &Membership) -> Explanation {
        if let Some((peer, verification)) = &self.unverified {
            return describe_verification(&members.label_of(peer), verification);
        }
        if let Some(peer) = shortfall.unverified.first() {
            return describe_verification(&members.label_of(peer), &Verification::StillReading);
        }

        let obstacles: Vec<Explanation> = shortfall
            .tally
            .flaws
            .iter()
            .map(|(peer, flaw)| self.describe_flaw(peer, *flaw, members))
            .collect();
        let n_coming = obstacles.iter().filter(|found| !found.is_stuck).count();
        let will_end = shortfall.tally.counted.len() + n_coming >= shortfall.n_needed;

        let found = obstacles
            .into_iter()
            .find(|obstacle| obstacle.is_stuck != will_end);
        found.unwrap_or_else(|| self.describe_lack_of_peers())
    }

    fn describe_lack_of_peers(&self) -> Explanation {
        Explanation::stuck(if self.pin.is_pin_everywhere() {
            "every other member is offline, drained or in maintenance (start or add a peer)"
                .to_owned()
        } else {
            "too few other peers are allocated to it (add a peer or free space, and pin it again)"
                .to_owned()
        })
    }

    fn describe_flaw(&self, peer: &PeerId, flaw: Flaw, members: &Membership) -> Explanation {
        let name = members.label_of(peer);
        match flaw {
            Flaw::Departing if self.view.is_in_maintenance(peer) => {
                Explanation::stuck(format!("{name} is in maintenance (end it)"))
            }
            Flaw::Departing => Explanation::wait(format!(
                "{name} is being drained too (wait for that drain, or undrain it)"
            )),
            Flaw::Unallocated => Explanation::wait(format!("{name} has not received the pin yet")),
            Flaw::Untrusted => Explanation::stuck(format!(
                "{name} is not trusted (add a trusted peer, or set \
                 cluster.repair.count_untrusted_replicas)"
            )),
            Flaw::UnknownDaemon => {
                Explanation::wait(format!("{name} has not announced its IPFS daemon yet"))
            }
            Flaw::SharedWith(other) => Explanation::stuck(format!(
                "{name} uses the same IPFS daemon as {} (give it a daemon of its own, or drain it)",
                members.label_of(&other)
            )),
            Flaw::Silent | Flaw::Lacking => match self.evidence.get(peer) {
                Some(evidence) => describe_evidence(&name, evidence),
                None => Explanation::wait(format!("{name} has not received the pin yet")),
            },
        }
    }

    /// Describes the copy that would be lost, if no replica stays.
    fn stake(&self, shortfall: &Shortfall, members: &Membership) -> Option<String> {
        let holder = self
            .leaving
            .iter()
            .find(|witness| Some(witness.peer) == shortfall.holder)?;
        let name = members.label_of(&holder.peer);

        let is_silent = holder.possession == Possession::Unknown;
        if is_silent && !members.is_online(&holder.peer) {
            return Some(format!(
                "{name} or its IPFS daemon is offline and may have a copy (start it, or give it up \
                 with \"peers rm\")"
            ));
        }

        // The advice would be wrong if a peer that cannot be relied on has the content.
        let tally = &shortfall.tally;
        let may_have_it =
            |(_, flaw): &(PeerId, Flaw)| matches!(flaw, Flaw::Departing | Flaw::Silent);
        if !tally.counted.is_empty() || tally.flaws.iter().any(may_have_it) {
            return None;
        }

        let is_stalled = |evidence: &Evidence| evidence.is_stalled || !evidence.error.is_empty();
        if holder.possession == Possession::Pinned && !self.evidence.values().any(is_stalled) {
            return Some(format!("{name} has the only copy"));
        }
        Some(format!(
            "{name} may have the only copy (if no peer has all of its blocks, add the content \
             again or unpin it)"
        ))
    }
}

fn describe_verification(name: &str, verification: &Verification) -> Explanation {
    match verification {
        Verification::Whole | Verification::StillReading => {
            Explanation::wait(format!("{name} is still reading its replica"))
        }
        Verification::NotStored => {
            Explanation::wait(format!("{name} could not confirm its replica"))
        }
        Verification::Waiting(cause) => Explanation::wait(format!("{name} reported: {cause}")),
        Verification::Failed(cause) => {
            Explanation::stuck(format!("{name} cannot verify its replica: {cause}"))
        }
    }
}

fn describe_evidence(name: &str, evidence: &Evidence) -> Explanation {
    let error = &evidence.error;
    if evidence.reason == Reason::Unobserved {
        return Explanation::stuck(format!("{name} reported: {error}"));
    }
    if evidence.replica == Replica::Unknown {
        return Explanation::stuck(format!(
            "{name} does not respond: {error} (start it, or replace it)"
        ));
    }

    if evidence.status == TrackerStatus::PIN_ERROR {
        Explanation::stuck(format!("{name} cannot fetch the content: {error}"))
    } else {
        Explanation::wait(format!("{name} is still fetching it"))
    }
}
