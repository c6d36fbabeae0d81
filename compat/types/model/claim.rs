//! Claims: who needs a pin, and with which options. `docs/design/writes.md` explains the design.
//!
//! A pin without marks has one claim, which is the users'. Otherwise each claim has a *mark*, a
//! metadata entry whose key is `pinned-for:` and the party. `mark` is that format, and `merge`
//! derives the pin from its claims.

mod mark;
mod merge;

use serde::{Serialize, Serializer};

use self::mark::Mark;
pub use self::merge::{MAX_FURTHER_ORIGINS, larger_factors, later_expiry};
use super::{Excess, FolderHold, Party, PartyKind, PeerId, Pin, PinMode, PinOptions, PinType};
use crate::go::time::Time;

/// Prefix of the metadata keys that record claims.
pub const CLAIM_PREFIX: &str = "pinned-for:";

/// A metadata key by which the index finds pins with a claim that will end by itself. Its value is
/// [`REVIEW_SUCCESSOR`] or [`REVIEW_EXPIRY`].
pub const REVIEW_KEY: &str = "pinned-review";
/// The value of [`REVIEW_KEY`] if a claim ends when another pin is replicated.
pub const REVIEW_SUCCESSOR: &str = "successor";
/// The value of [`REVIEW_KEY`] if a claim expires before the pin does.
pub const REVIEW_EXPIRY: &str = "expiry";

/// Returns whether a metadata key is the mark of a claim. Other keys that begin with
/// [`CLAIM_PREFIX`] belong to clients.
pub fn is_mark(key: &str) -> bool {
    key.strip_prefix(CLAIM_PREFIX)
        .is_some_and(super::party::is_known)
}

/// Returns whether an entry in the metadata of a pin with marks belongs to the cluster.
pub fn is_reserved(key: &str, value: &str) -> bool {
    is_mark(key) || key == REVIEW_KEY && [REVIEW_SUCCESSOR, REVIEW_EXPIRY].contains(&value)
}

/// The expiry time of a claim that its party has given up. No request can set a time in the past.
const GIVEN_UP: Time = Time::from_unix(1, 0);

/// What is known about the size of a claim that counts against a quota.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClaimSize {
    /// The claim was made without a quota, or an earlier release has rewritten it.
    #[default]
    Unknown,
    /// This peer is measuring the DAG. Until then, the claim keeps only the root block.
    Pending(PeerId),
    /// The size in bytes.
    Measured(u64),
    /// The DAG was too large, so the claim has ended.
    Refused(Excess),
}

/// One party's need of a pin.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Claim {
    /// The party that needs the pin.
    pub party: Party,
    /// The party's options. Replication factors of 0 mean that it has no preference.
    pub options: PinOptions,
    /// For a claim of MFS, the name of the daemon's cluster peer.
    pub peername: String,
    /// For a claim of a successor, the parties whose claims end together with this one.
    pub supersedes: Vec<Party>,
    /// The peers that hold the replicas of this claim. They are remembered while another claim asks
    /// for every peer.
    pub peers: Vec<PeerId>,
    /// For a token that shares the pin, when it first claimed it. Otherwise the pin's time applies.
    pub since: Option<Time>,
    /// When the party last repeated its request through a peer that may have missed a removal.
    pub renewed_at: Option<Time>,
    /// Whether the party is a guest, which is a token with the scope `own`. Claims that earlier
    /// releases have written do not say so.
    pub is_guest: bool,
    /// Whether a guest has sent all of the content itself, and so may read it.
    pub has_uploaded: bool,
    /// The file names under which a guest has uploaded the content, the oldest first.
    pub file_names: Vec<String>,
    /// For a guest with a quota, the size of the content.
    pub size: ClaimSize,
    /// For a claim of a successor, the guest against whose quota it counts.
    pub payer: Option<Party>,
}

impl Claim {
    /// Creates a claim.
    pub const fn new(party: Party, options: PinOptions) -> Self {
        Self {
            party,
            options,
            peername: String::new(),
            supersedes: Vec::new(),
            peers: Vec::new(),
            since: None,
            renewed_at: None,
            is_guest: false,
            has_uploaded: false,
            file_names: Vec::new(),
            size: ClaimSize::Unknown,
            payer: None,
        }
    }

    /// Returns whether the claim keeps only the root block until its DAG has been measured.
    pub const fn is_pending(&self) -> bool {
        matches!(self.size, ClaimSize::Pending(_))
    }

    /// Returns the minimum and the maximum replication factor.
    pub const fn factors(&self) -> (i64, i64) {
        self.options.factors()
    }

    /// Returns whether the claim has an expiry time that is before `now`.
    pub fn is_expired_at(&self, now: Time) -> bool {
        self.options.expire_at.unix() > 0 && self.options.expire_at < now
    }

    /// Records that the party wants this claim no longer, so that no peer offers to restore it. The
    /// claim has expired from then on.
    pub const fn give_up(&mut self) {
        self.options.expire_at = GIVEN_UP;
    }

    /// Returns whether [`Claim::give_up`] was called.
    pub const fn is_given_up(&self) -> bool {
        self.options.expire_at.unix() == GIVEN_UP.unix()
    }

    /// Returns whether a release by `party` ends this claim. The users also end those of the tokens
    /// and secrets that cannot remove their own.
    pub fn is_released_by(&self, party: &Party) -> bool {
        let is_users = party.kind() == PartyKind::Users;
        self.party == *party || is_users && self.party.is_client() && !self.is_guest
    }

    /// Returns whether two claims ask for the same. What the cluster records about a claim, such
    /// as its peers, is not compared, because the requests of other parties may update it.
    pub fn is_same(&self, other: &Self) -> bool {
        if self.party != other.party {
            return false;
        }
        if has_peername(&self.party) {
            return self.peername == other.peername;
        }
        self.has_uploaded == other.has_uploaded && Mark::of_request(self) == Mark::of_request(other)
    }

    /// Returns the number of bytes that the claim takes in a pin that has another lead claim,
    /// without its peers.
    pub fn encoded_len(&self) -> usize {
        self.party.0.len() + Mark::of_request(self).to_text().len()
    }

    /// Returns the number of replicas that the claim may have, or 0 if it leaves that to others or
    /// asks for every peer.
    pub fn max_replicas(&self) -> usize {
        usize::try_from(self.options.replication_factor_max).unwrap_or(0)
    }

    /// Returns whether the claim needs only the root block.
    pub fn is_direct(&self) -> bool {
        self.options.mode == PinMode::Direct
    }

    /// Names the party for a reader, as in `the token "ci"`.
    pub fn describe(&self) -> String {
        if let Some((name, _)) = self.party.as_share() {
            return format!("a link into the published name {name:?}");
        }

        if let Some((name, _)) = FolderHold::of(&self.party) {
            return format!("the history of the folder {name:?}");
        }

        if self.party.as_removed_folder().is_some() {
            return "a folder in the trash".to_owned();
        }

        let id = self.party.id();
        match self.party.kind() {
            PartyKind::Users => "the cluster's users".to_owned(),
            PartyKind::Token if self.is_pending() => {
                format!("the token {id:?}, if the content fits into its quota")
            }
            PartyKind::Token => format!("the token {id:?}"),
            PartyKind::Secret => format!("the proxy secret {id:?}"),
            PartyKind::UpperCluster => format!("an upper cluster ({id})"),
            PartyKind::Mfs => format!("the MFS of {}", self.peername),
            PartyKind::MfsLink => {
                format!("the MFS of {}, until its root is replicated", self.peername)
            }
            PartyKind::Successor if self.party.is_handover() => {
                "the cluster, until the peers of the other claims have the content".to_owned()
            }
            PartyKind::Successor if self.party.is_sharded_root() => {
                "further claims on its sharded pin".to_owned()
            }
            PartyKind::Successor => format!("its successor {id}, until that is replicated"),
            PartyKind::Upload => "a sharded upload that has not finished".to_owned(),
            PartyKind::Name => match id.split('/').collect::<Vec<_>>()[..] {
                [name, number, ..] => format!("version {number} of the published name {name:?}"),
                _ => self.party.to_string(),
            },
            PartyKind::Other => self.party.to_string(),
        }
    }
}

impl Serialize for Claim {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        use serde::ser::SerializeStruct as _;

        let mut out = serializer.serialize_struct("Claim", 8)?;
        out.serialize_field("party", &self.party)?;
        out.serialize_field("kind", &self.party.kind())?;
        out.serialize_field("description", &self.describe())?;
        out.serialize_field("name", &self.options.name)?;
        out.serialize_field(
            "replication_factor_min",
            &self.options.replication_factor_min,
        )?;
        out.serialize_field(
            "replication_factor_max",
            &self.options.replication_factor_max,
        )?;
        out.serialize_field("expire_at", &self.options.expire_at)?;
        out.serialize_field("metadata", &self.options.metadata)?;
        out.end()
    }
}

/// Returns the name of the pins that replicate the MFS of a peer's daemon.
pub fn mfs_pin_name(peername: &str) -> String {
    format!("mfs/{peername}")
}

/// Returns whether the mark of a party holds a peer's name instead of options.
fn has_peername(party: &Party) -> bool {
    matches!(party.kind(), PartyKind::Mfs | PartyKind::MfsLink)
}

/// Returns the peers of all `claims` in order, each once.
pub fn peers_of(claims: &[Claim]) -> Vec<PeerId> {
    let mut peers = Vec::new();
    for peer in claims.iter().flat_map(|claim| &claim.peers) {
        if !peers.contains(peer) {
            peers.push(*peer);
        }
    }
    peers
}

/// Returns the claim by which the cluster keeps what no other claim asks for any longer: the
/// replicas on `peers`, and the whole DAG unless `mode` is direct. It expires with the `others`.
pub fn handover_claim(others: &[Claim], peers: Vec<PeerId>, mode: PinMode) -> Claim {
    let mut options = PinOptions {
        mode,
        expire_at: merge::expiry_of(others),
        ..PinOptions::default()
    };
    if !peers.is_empty() {
        options.set_factors((1, i64::try_from(peers.len()).unwrap_or(i64::MAX)));
    }

    Claim {
        peers,
        ..Claim::new(Party::handover(), options)
    }
}

impl PinOptions {
    /// Returns the minimum and the maximum replication factor.
    pub const fn factors(&self) -> (i64, i64) {
        (self.replication_factor_min, self.replication_factor_max)
    }

    /// Sets the minimum and the maximum replication factor.
    pub const fn set_factors(&mut self, (min, max): (i64, i64)) {
        self.replication_factor_min = min;
        self.replication_factor_max = max;
    }

    /// Returns whether the metadata records claims. If not, only the users need the pin.
    pub fn has_marks(&self) -> bool {
        self.owners().next().is_some()
    }
}

impl Pin {
    /// Returns the claims on this pin, the lead claim first. There is always at least one.
    pub fn claims(&self) -> Vec<Claim> {
        let mut claims = mark::read(self);
        merge::assign_peers(self, &mut claims);
        claims
    }

    /// Replaces the claims, and derives the pin's options and depth from them. Does nothing if
    /// there are none. The allocations stay as they are.
    pub fn set_claims(&mut self, mut claims: Vec<Claim>) {
        if claims.is_empty() {
            return;
        }

        merge::derive(self, &mut claims);
        mark::write(self, &claims);
    }

    /// Returns this pin as it would be with only some of its claims, on the peers of those.
    #[must_use]
    pub fn with_only(&self, claims: Vec<Claim>) -> Self {
        let peers = peers_of(&claims);
        let mut pin = self.clone();
        pin.set_claims(claims);

        if pin.is_pin_everywhere() {
            pin.allocations = Some(Vec::new());
        } else if !peers.is_empty() {
            pin.allocations = Some(peers);
        }
        pin
    }

    /// Returns this pin as the party of `claim` has asked for it, without marks.
    #[must_use]
    pub fn as_asked_by(&self, claim: Claim) -> Self {
        self.with_only(vec![Claim {
            party: Party::users(),
            ..claim
        }])
    }

    /// Makes this pin last as long, and reach as deep, as each claim on `old` that ends if `party`
    /// replaces that pin.
    pub fn outlast_claims(&mut self, old: &Self, party: &Party) {
        let claims = old.claims();
        for ended in claims.iter().filter(|claim| claim.is_released_by(party)) {
            self.options.expire_at = later_expiry(self.options.expire_at, ended.options.expire_at);

            if self.pin_type == PinType::Data && self.max_depth == 0 && !ended.is_direct() {
                self.options.mode = PinMode::Recursive;
                self.max_depth = PinMode::Recursive.to_depth();
            }
        }
    }

    /// Returns the highest minimum of replicas that any claim names. A pin for every peer has one
    /// only if another claim names it.
    pub fn min_replicas(&self) -> Option<usize> {
        let named = |min: i64| usize::try_from(min).ok().filter(|min| *min > 0);
        let is_shared = || self.options.owners().nth(1).is_some();
        if !self.is_pin_everywhere() || !is_shared() {
            return named(self.options.replication_factor_min);
        }

        let claims = mark::read(self);
        claims
            .iter()
            .filter_map(|claim| named(claim.factors().0))
            .max()
    }

    /// Returns whether the pin is a part of a sharded pin, or has only claims of the cluster
    /// itself. Clients of Kubo's API and of the Pinning Service API do not see such a pin.
    pub fn is_internal(&self) -> bool {
        if !matches!(self.pin_type, PinType::Data | PinType::Meta) {
            return true;
        }

        let is_internal =
            |(key, _): (&str, &str)| Party(key[CLAIM_PREFIX.len()..].to_owned()).is_internal();
        self.options.has_marks() && self.options.owners().all(is_internal)
    }
}

#[cfg(test)]
mod tests;
