//! The release rule: decides whether some peers' copies of a pin may go.
//!
//! [`may_release`] is the only code that compares replicas with a minimum in order to release
//! content or to call a peer safe. It uses no I/O and no clock. Callers describe the peers as
//! [`Witness`]es, and get a [`Permit`] or the reasons for a refusal.
//!
//! Losing information never turns a refusal into a permission. A caller may therefore start with
//! [`Possession::Unknown`], and ask the peers more only after a refusal.
//! `docs/design/placement.md` states the rule.

mod need;
mod tally;
#[cfg(test)]
mod tests;
mod witness;

use cluster_types::{Cid, PeerId, Pin};

pub use self::need::{Intent, Need};
pub use self::tally::{Flaw, Tally};
pub use self::witness::{Possession, Witness};

/// The decision of the rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// The copies on the leaving peers may go.
    Allowed(Permit),
    /// The content is not safe without a copy that a leaving peer has.
    Needed(Shortfall),
    /// The content is not safe without the leaving peers, and they have not said what they have.
    Unknown(Shortfall),
}

impl Verdict {
    /// Returns whether the copies on the leaving peers may go.
    pub const fn is_allowed(&self) -> bool {
        matches!(self, Self::Allowed(_))
    }

    /// Returns the reasons for a refusal.
    pub const fn shortfall(&self) -> Option<&Shortfall> {
        match self {
            Self::Allowed(_) => None,
            Self::Needed(shortfall) | Self::Unknown(shortfall) => Some(shortfall),
        }
    }
}

/// The permission to remove the copies of one version of a pin from some peers. Only
/// [`may_release`] creates one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permit {
    need: Need,
    leaving: Vec<PeerId>,
}

impl Permit {
    /// Returns the CID whose copies may go.
    pub const fn cid(&self) -> &Cid {
        self.need.cid()
    }

    /// Returns whether the copy on `peer` may go while the pinset has `current` for the CID.
    pub fn covers(&self, peer: &PeerId, current: Option<&Pin>) -> bool {
        self.leaving.contains(peer) && self.need.is_for(current)
    }
}

/// The reasons for a refusal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortfall {
    /// The leaving peer whose copy is needed or unknown. `None` if no peer is leaving.
    pub holder: Option<PeerId>,
    /// Number of replicas that must stay.
    pub n_needed: usize,
    /// The replicas that stay.
    pub tally: Tally,
    /// If only a verification is lacking, the peers that can provide it, the newest replica first.
    pub unverified: Vec<PeerId>,
}

/// Decides whether the `leaving` peers' copies may go, given the replicas of the `staying` peers.
pub fn may_release(
    intent: Intent,
    need: &Need,
    leaving: &[Witness],
    staying: &[Witness],
) -> Verdict {
    let permit = || {
        Verdict::Allowed(Permit {
            need: need.clone(),
            leaving: leaving.iter().map(|witness| witness.peer).collect(),
        })
    };

    // 1. Nobody needs the content.
    if need.n_replicas() == 0 {
        return permit();
    }

    // 2. Enough staying peers have it. Only the copy of a trusted peer needs a trusted replacement.
    let are_all_untrusted = !leaving.is_empty() && !leaving.iter().any(|peer| peer.is_trusted);
    let n_trusted = if are_all_untrusted {
        0
    } else {
        need.n_trusted()
    };
    let n_needed = need.n_replicas().max(n_trusted);
    let tally = Tally::of(intent, staying, n_needed - n_trusted);

    let has_enough = tally.counted.len() >= n_needed;
    let verifiers = || {
        let may_verify =
            |peer: &&Witness| intent.flaw_of(peer).is_none() && (peer.is_trusted || n_trusted == 0);
        staying.iter().rev().filter(may_verify)
    };
    let is_verified = verifiers().any(|peer| peer.possession == Possession::Verified);
    if has_enough && (is_verified || !intent.needs_verification()) {
        return permit();
    }

    // 3. The leaving peers have nothing to lose. Stray blocks are no loss beside any replica.
    let has_replica = verifiers().next().is_some();
    let at_stake: Vec<&Witness> = leaving
        .iter()
        .filter(|peer| peer.possession != Possession::Nothing)
        .filter(|peer| !(has_replica && peer.has_only_stray_blocks()))
        .collect();
    if at_stake.is_empty() && intent.concerns_leaving_peers() {
        return permit();
    }

    // 4. Otherwise the copies stay.
    let known_holder = at_stake
        .iter()
        .find(|peer| peer.possession != Possession::Unknown);
    let shortfall = Shortfall {
        holder: known_holder.or(at_stake.first()).map(|peer| peer.peer),
        n_needed,
        unverified: verifiers()
            .filter(|_| has_enough)
            .map(|peer| peer.peer)
            .collect(),
        tally,
    };
    if known_holder.is_none() && !at_stake.is_empty() {
        Verdict::Unknown(shortfall)
    } else {
        Verdict::Needed(shortfall)
    }
}
