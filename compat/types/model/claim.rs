//! Claims: who needs a pin, and with which options. `docs/design/writes.md` explains the design.
//!
//! A pin without marks has one claim, which is the users'. Otherwise each claim has a *mark*, a
//! metadata entry whose key is `pinned-for:` and the party. The pin's own options are then derived
//! from its claims: it has their highest replication factors and their latest expiry, and the other
//! options of the *lead* claim.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize, Serializer};

use super::{
    Party, PartyKind, PeerId, Pin, PinOptions, PinType, multiaddr_text, parse_multiaddr,
    parse_peer_id,
};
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

/// The value of a mark that stores no options.
const PLAIN_MARK: &str = "true";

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
    /// The allocations that the pin had before another claim asked for every peer.
    pub peers: Vec<PeerId>,
    /// For a token that shares the pin, when it first claimed it. Otherwise the pin's time applies.
    pub since: Option<Time>,
}

/// The JSON value of a mark. The lead claim's name, metadata and origins are those of the pin, and
/// are left out.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Mark {
    min: i64,
    max: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    origins: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    supersedes: Vec<Party>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    peers: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<i64>,
    /// The lead claim's own value of [`REVIEW_KEY`], which the cluster may need to replace in the
    /// pin.
    #[serde(skip_serializing_if = "Option::is_none")]
    review: Option<String>,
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
        }
    }

    /// Returns the minimum and the maximum replication factor.
    pub const fn factors(&self) -> (i64, i64) {
        self.options.factors()
    }

    /// Returns whether the claim has an expiry time that is before `now`.
    pub fn is_expired_at(&self, now: Time) -> bool {
        self.options.expire_at.unix() > 0 && self.options.expire_at < now
    }

    /// Returns whether two claims would be stored in the same way.
    pub fn is_same(&self, other: &Self) -> bool {
        self.party == other.party && self.mark(false) == other.mark(false)
    }

    /// Returns the number of bytes that the claim takes in a pin that has another lead claim.
    pub fn encoded_len(&self) -> usize {
        self.party.0.len() + serde_json::to_vec(&self.mark(false)).map_or(0, |mark| mark.len())
    }

    /// Names the party for a reader, as in `the token "ci"`.
    pub fn describe(&self) -> String {
        let id = self.party.id();
        match self.party.kind() {
            PartyKind::Users => "the cluster's users".to_owned(),
            PartyKind::Token => format!("the token {id:?}"),
            PartyKind::Secret => format!("the proxy secret {id:?}"),
            PartyKind::UpperCluster => format!("an upper cluster ({id})"),
            PartyKind::Mfs => format!("the MFS of {}", self.peername),
            PartyKind::MfsLink => {
                format!("the MFS of {}, until its root is replicated", self.peername)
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

    /// Returns the mark that stores this claim.
    fn mark(&self, is_lead: bool) -> Mark {
        let options = &self.options;
        let mut mark = Mark {
            min: options.replication_factor_min,
            max: options.replication_factor_max,
            expires: (!options.expire_at.is_zero()).then(|| options.expire_at.unix()),
            supersedes: self.supersedes.clone(),
            peers: self.peers.iter().map(ToString::to_string).collect(),
            since: self.since.map(|since| since.unix()),
            ..Mark::default()
        };

        if is_lead {
            let metadata = options.metadata.as_ref();
            mark.review = metadata.and_then(|all| all.get(REVIEW_KEY)).cloned();
        } else {
            mark.name = Some(options.name.clone());
            mark.metadata = options.metadata.clone().unwrap_or_default();
            mark.origins = options
                .origins
                .iter()
                .flatten()
                .map(multiaddr_text)
                .collect();
        }
        mark
    }

    /// Reads a mark, and returns whether it can be the lead claim. `shown` are the pin's options
    /// without marks.
    fn read(party: Party, value: &str, shown: &mut PinOptions) -> (Self, bool) {
        let mut claim = Self::new(party, PinOptions::default());
        if has_peername(&claim.party) {
            value.clone_into(&mut claim.peername);
            claim.options.name = mfs_pin_name(value);
            return (claim, false);
        }

        let Ok(mark) = serde_json::from_str::<Mark>(value) else {
            // In the marks of earlier releases, only the users have an expiry.
            claim.options = PinOptions {
                expire_at: Time::ZERO,
                ..shown.clone()
            };
            return (claim, true);
        };

        if let Some(review) = mark.review {
            let metadata = shown.metadata.get_or_insert_default();
            metadata.insert(REVIEW_KEY.to_owned(), review);
        }

        claim.supersedes = mark.supersedes;
        claim.since = mark.since.map(|seconds| Time::from_unix(seconds, 0));
        claim.peers = mark
            .peers
            .iter()
            .filter_map(|peer| parse_peer_id(peer).ok())
            .collect();

        let can_lead = mark.name.is_none();
        let origins = mark
            .origins
            .iter()
            .filter_map(|origin| parse_multiaddr(origin).ok());
        claim.options = PinOptions {
            replication_factor_min: mark.min,
            replication_factor_max: mark.max,
            expire_at: mark
                .expires
                .map_or(Time::ZERO, |seconds| Time::from_unix(seconds, 0)),
            name: mark.name.unwrap_or_default(),
            metadata: Some(mark.metadata).filter(|metadata| !metadata.is_empty()),
            origins: Some(origins.collect()),
            shard_size: shown.shard_size,
            ..claim.options
        };
        (claim, can_lead)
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

/// Returns the replication factors that satisfy both pairs. -1 means every peer.
pub fn larger_factors(a: (i64, i64), b: (i64, i64)) -> (i64, i64) {
    if a.1 < 0 || b.1 < 0 {
        (-1, -1)
    } else {
        (a.0.max(b.0), a.1.max(b.1))
    }
}

/// Returns the later of two expiry times. The zero time, which means never, is the latest.
pub fn later_expiry(a: Time, b: Time) -> Time {
    if a.is_zero() || b.is_zero() {
        Time::ZERO
    } else {
        a.max(b)
    }
}

/// Returns the replication factors and the expiry time that satisfy all claims.
fn join(claims: &[Claim]) -> ((i64, i64), Time) {
    let factors = claims
        .iter()
        .map(Claim::factors)
        .fold((0, 0), larger_factors);
    let expire_at = claims
        .iter()
        .map(|claim| claim.options.expire_at)
        .reduce(later_expiry);
    (factors, expire_at.unwrap_or(Time::ZERO))
}

/// Reads the claims from the marks in `options`, the lead claim first. `shown` are the same options
/// without marks.
fn read_claims(options: &PinOptions, shown: &mut PinOptions) -> Vec<Claim> {
    let mut claims = Vec::new();
    for (key, value) in options.owners() {
        let party = Party(key[CLAIM_PREFIX.len()..].to_owned());
        claims.push(Claim::read(party, value, shown));
    }

    claims.sort_by_key(|(claim, can_lead): &(Claim, bool)| {
        (
            claim.party.kind() != PartyKind::Users,
            !can_lead,
            claim.options.name != shown.name,
        )
    });
    claims.into_iter().map(|(claim, _)| claim).collect()
}

/// Records `claims`, the lead claim first, in the metadata of a pin that expires at `expire_at`.
fn write_marks(claims: &[Claim], expire_at: Time, metadata: &mut BTreeMap<String, String>) {
    for (n, claim) in claims.iter().enumerate() {
        let is_plain = claims.len() == 1
            && claim.supersedes.is_empty()
            && claim.since.is_none()
            && !metadata.contains_key(REVIEW_KEY);
        let value = if has_peername(&claim.party) {
            claim.peername.clone()
        } else if is_plain {
            PLAIN_MARK.to_owned()
        } else {
            // A mark has only strings, numbers and maps with string keys, so it can always be
            // encoded.
            serde_json::to_string(&claim.mark(n == 0)).unwrap_or_default()
        };
        metadata.insert(format!("{CLAIM_PREFIX}{}", claim.party), value);
    }

    let is_successor = |claim: &Claim| claim.party.kind() == PartyKind::Successor;
    let expires_earlier = |claim: &Claim| claim.options.expire_at != expire_at;
    if claims.iter().any(is_successor) {
        metadata.insert(REVIEW_KEY.to_owned(), REVIEW_SUCCESSOR.to_owned());
    } else if claims.iter().any(expires_earlier) {
        metadata.insert(REVIEW_KEY.to_owned(), REVIEW_EXPIRY.to_owned());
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
        if !self.options.has_marks() {
            return vec![Claim::new(Party::users(), self.options.clone())];
        }

        let mut shown = self.options.clone();
        shown.clear_owners();
        let mut claims = read_claims(&self.options, &mut shown);
        let (mut factors, expire_at) = join(&claims);

        // The mark of an MFS root has no space for options, so replicas that no other claim
        // explains are its own.
        let has_unexplained_replicas = factors != shown.factors()
            && larger_factors(factors, shown.factors()) == shown.factors();
        if has_unexplained_replicas
            && let Some(root) = claims
                .iter_mut()
                .find(|claim| claim.party.kind() == PartyKind::Mfs)
        {
            factors = shown.factors();
            root.options.set_factors(factors);
        }

        // A peer that does not know claims changes only the pin's own options. Such a change
        // belongs to the lead claim.
        if let Some(lead) = claims.first_mut() {
            if factors == shown.factors() {
                shown.set_factors(lead.factors());
            }
            if expire_at.unix() == shown.expire_at.unix() {
                shown.expire_at = lead.options.expire_at;
            }
            lead.options = shown;
        }
        claims
    }

    /// Replaces the claims, and derives the pin's options from them. Does nothing if there are
    /// none. The lead claim is that of the users, or else the first that is not internal, or else
    /// the first.
    pub fn set_claims(&mut self, mut claims: Vec<Claim>) {
        claims.sort_by_key(|claim| {
            (
                claim.party.kind() != PartyKind::Users,
                claim.party.is_internal(),
                has_peername(&claim.party),
            )
        });
        let Some(lead) = claims.first() else { return };

        let (factors, expire_at) = join(&claims);
        let factors = if factors == (0, 0) {
            self.options.factors()
        } else {
            factors
        };
        self.options = PinOptions {
            mode: self.options.mode,
            expire_at,
            ..lead.options.clone()
        };
        self.options.set_factors(factors);

        let is_only_for_users = claims.len() == 1 && lead.party.kind() == PartyKind::Users;
        if !is_only_for_users {
            write_marks(
                &claims,
                expire_at,
                self.options.metadata.get_or_insert_default(),
            );
        }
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
