//! Stores claims in the metadata of their pin, and reads them.
//!
//! The marks that earlier releases have stored lack some fields, and 0.4.0 drops unknown ones when
//! it changes a claim. A missing field must therefore never mean less content.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::merge::{expiry_of, factors_of, larger_factors};
use super::{
    CLAIM_PREFIX, Claim, ClaimSize, REVIEW_EXPIRY, REVIEW_KEY, REVIEW_SUCCESSOR, has_peername,
    mfs_pin_name,
};
use crate::go::time::Time;
use crate::model::{
    Cid, Excess, Party, PartyKind, PeerId, Pin, PinMode, PinOptions, PinType, multiaddr_text,
    parse_multiaddr, parse_peer_id,
};

/// The value of a mark that stores nothing, because the pin's options are those of the claim.
const PLAIN_MARK: &str = "true";

/// Prefix of the entry of `supersedes` that names the peer which measures a pending claim. Without
/// the entry, the claim would stay direct.
const MEASURER_PREFIX: &str = "measurer/";

/// The JSON value of a mark. The lead claim's name, metadata and origins are those of the pin, and
/// are left out.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Mark {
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
    #[serde(skip_serializing_if = "Option::is_none")]
    renewed: Option<i64>,
    /// Whether the claim is direct although the pin is recursive.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    direct: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    guest: bool,
    /// The CID that a guest has uploaded. A Go peer copies marks to the pin of another CID when it
    /// updates a pin.
    #[serde(skip_serializing_if = "Option::is_none")]
    uploaded: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    files: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    refused: Option<Excess>,
    #[serde(skip_serializing_if = "Option::is_none")]
    payer: Option<Party>,
    /// The lead claim's own value of [`REVIEW_KEY`], which the cluster may need to replace in the
    /// pin.
    #[serde(skip_serializing_if = "Option::is_none")]
    review: Option<String>,
    /// How many of the pin's origins belong to the lead claim, unless all do.
    #[serde(skip_serializing_if = "Option::is_none")]
    own_origins: Option<usize>,
    /// The options of the MFS roots, whose own marks hold only the name of a peer.
    #[serde(skip_serializing_if = "Option::is_none")]
    mfs: Option<Box<Mark>>,
}

impl Mark {
    /// Returns what the party of a claim has asked for.
    pub(super) fn of_request(claim: &Claim) -> Self {
        let options = &claim.options;
        let origins = options.origins.iter().flatten();
        let mut mark = Self {
            min: options.replication_factor_min,
            max: options.replication_factor_max,
            expires: (!options.expire_at.is_zero()).then(|| options.expire_at.unix()),
            name: Some(options.name.clone()),
            metadata: options.metadata.clone().unwrap_or_default(),
            origins: origins.map(multiaddr_text).collect(),
            supersedes: claim.supersedes.clone(),
            direct: claim.is_direct(),
            renewed: claim.renewed_at.map(Time::unix),
            files: claim.file_names.clone(),
            payer: claim.payer.clone(),
            ..Self::default()
        };

        match claim.size {
            ClaimSize::Unknown => {}
            ClaimSize::Pending(peer) => {
                let entry = Party(format!("{MEASURER_PREFIX}{peer}"));
                mark.supersedes.push(entry);
            }
            ClaimSize::Measured(n_bytes) => mark.bytes = Some(n_bytes),
            ClaimSize::Refused(excess) => mark.refused = Some(excess),
        }
        mark
    }

    fn size(&self) -> ClaimSize {
        let pending = self.supersedes.iter().find_map(measurer_in);
        let size = pending
            .map(ClaimSize::Pending)
            .or(self.refused.map(ClaimSize::Refused))
            .or(self.bytes.map(ClaimSize::Measured));
        size.unwrap_or_default()
    }

    /// Returns the mark of one of several claims on `pin`.
    fn of(claim: &Claim, pin: &Pin) -> Self {
        let can_be_direct = pin.pin_type == PinType::Data && pin.max_depth != 0;
        Self {
            peers: claim.peers.iter().map(ToString::to_string).collect(),
            since: claim.since.map(Time::unix),
            direct: claim.is_direct() && can_be_direct,
            guest: claim.is_guest,
            uploaded: claim.has_uploaded.then(|| pin.cid.to_string()),
            ..Self::of_request(claim)
        }
    }

    /// Leaves out what the lead claim shares with its pin.
    fn into_lead(mut self, pin: &Pin) -> Self {
        let n_shown = pin.options.origins.as_ref().map_or(0, Vec::len);
        Self {
            name: None,
            review: self.metadata.remove(REVIEW_KEY),
            metadata: BTreeMap::new(),
            own_origins: Some(self.origins.len()).filter(|n_own| *n_own != n_shown),
            origins: Vec::new(),
            ..self
        }
    }

    pub(super) fn to_text(&self) -> String {
        // A mark has only strings, numbers and maps with string keys, so it can always be encoded.
        serde_json::to_string(self).unwrap_or_default()
    }

    /// Returns the claim that this mark stores. `shown` are the options of its pin.
    fn to_claim(&self, party: Party, cid: &Cid, shown: &PinOptions) -> Claim {
        let time = |seconds| Time::from_unix(seconds, 0);
        // Earlier releases have accepted factors that a pin cannot store.
        let factor = |factor: i64| factor.min(i32::MAX.into());
        let origins = self.origins.iter().map(|origin| parse_multiaddr(origin));
        let peers = self.peers.iter().map(|peer| parse_peer_id(peer));

        let options = PinOptions {
            replication_factor_min: factor(self.min),
            replication_factor_max: factor(self.max),
            mode: if self.direct {
                PinMode::Direct
            } else {
                shown.mode
            },
            expire_at: self.expires.map_or(Time::ZERO, time),
            name: self.name.clone().unwrap_or_default(),
            metadata: Some(self.metadata.clone()).filter(|metadata| !metadata.is_empty()),
            origins: Some(origins.flatten().collect()),
            shard_size: shown.shard_size,
            ..PinOptions::default()
        };
        let mut claim = Claim {
            supersedes: self.supersedes.clone(),
            size: self.size(),
            payer: self.payer.clone(),
            peers: peers.flatten().collect(),
            since: self.since.map(time),
            renewed_at: self.renewed.map(time),
            is_guest: self.guest,
            file_names: self.files.clone(),
            has_uploaded: self
                .uploaded
                .as_ref()
                .is_some_and(|own| *own == cid.to_string()),
            ..Claim::new(party, options)
        };
        claim.peers.truncate(claim.max_replicas());
        claim
            .supersedes
            .retain(|entry| measurer_in(entry).is_none());
        claim
    }
}

/// Returns the peer that an entry of `supersedes` names after [`MEASURER_PREFIX`].
fn measurer_in(entry: &Party) -> Option<PeerId> {
    parse_peer_id(entry.0.strip_prefix(MEASURER_PREFIX)?).ok()
}

/// Records `claims`, the lead claim first, in the metadata of the pin that is derived from them.
pub(super) fn write(pin: &mut Pin, claims: &[Claim]) {
    let is_alone = claims.len() == 1;
    let Some(lead) = claims.first() else { return };
    if is_alone && lead.party.kind() == PartyKind::Users {
        return;
    }

    let mut root = claims
        .iter()
        .find(|claim| claim.party.kind() == PartyKind::Mfs);
    let mut entries = Vec::new();
    for claim in claims {
        let key = format!("{CLAIM_PREFIX}{}", claim.party);
        if has_peername(&claim.party) {
            entries.push((key, claim.peername.clone()));
            continue;
        }

        let mut mark = Mark::of(claim, pin);
        mark.mfs = root.take().map(|root| Box::new(Mark::of(root, pin)));
        if has_peername(&lead.party) && pin.options.origins.iter().flatten().next().is_some() {
            mark.own_origins = Some(0);
        }
        if claim.party == lead.party {
            mark = mark.into_lead(pin);
        }
        if is_alone {
            mark.peers.clear();
        }

        let is_plain = is_alone
            && mark.supersedes.is_empty()
            && mark.since.is_none()
            && mark.renewed.is_none()
            && mark.review.is_none()
            && mark.payer.is_none()
            && !mark.guest;
        let value = if is_plain {
            PLAIN_MARK.to_owned()
        } else {
            mark.to_text()
        };
        entries.push((key, value));
    }

    if let Some(reason) = review_reason(claims) {
        entries.push((REVIEW_KEY.to_owned(), reason.to_owned()));
    }
    pin.options.metadata.get_or_insert_default().extend(entries);
}

/// Returns the value of [`REVIEW_KEY`], if one of the claims ends by itself before the pin does.
fn review_reason(claims: &[Claim]) -> Option<&'static str> {
    let waits = |claim: &Claim| claim.party.is_handover() || claim.party.successor_cid().is_some();
    let expire_at = expiry_of(claims);

    if claims.iter().any(waits) {
        Some(REVIEW_SUCCESSOR)
    } else if claims
        .iter()
        .any(|claim| claim.options.expire_at != expire_at)
    {
        Some(REVIEW_EXPIRY)
    } else {
        None
    }
}

/// Reads the claims of a pin, the lead claim first, with the peers that their marks name.
pub(super) fn read(pin: &Pin) -> Vec<Claim> {
    let mut shown = pin.options.clone();
    shown.clear_owners();
    // The root of a sharded pin has the depth 0, but stands for its whole DAG.
    shown.mode = match pin.pin_type {
        PinType::Meta => PinMode::Recursive,
        _ => PinMode::from_depth(pin.max_depth),
    };
    if !pin.options.has_marks() {
        return vec![Claim::new(Party::users(), shown)];
    }

    let marks: Vec<(Party, &str, Option<Mark>)> = pin
        .options
        .owners()
        .map(|(key, value)| {
            let party = Party(key[CLAIM_PREFIX.len()..].to_owned());
            (party, value, serde_json::from_str(value).ok())
        })
        .collect();
    let parsed = || marks.iter().filter_map(|(_, _, mark)| mark.as_ref());
    let roots = parsed().find_map(|mark| mark.mfs.as_deref());

    let mut ranked = Vec::new();
    for (party, value, mark) in &marks {
        let (claim, can_lead) = match mark {
            _ if has_peername(party) => (read_mfs(party.clone(), value, roots, &shown), false),
            Some(mark) => (
                mark.to_claim(party.clone(), &pin.cid, &shown),
                mark.name.is_none(),
            ),
            None => (read_plain(party.clone(), &shown), true),
        };
        let rank = (
            party.kind() != PartyKind::Users,
            !can_lead,
            claim.options.name != shown.name,
        );
        ranked.push((rank, claim));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    let mut claims: Vec<Claim> = ranked.into_iter().map(|(_, claim)| claim).collect();

    if roots.is_none() {
        infer_factors_of_roots(&mut claims, &shown);
    }
    if let Some(review) = parsed().find_map(|mark| mark.review.clone()) {
        let metadata = shown.metadata.get_or_insert_default();
        metadata.insert(REVIEW_KEY.to_owned(), review);
    }
    if let Some(n_own) = parsed().find_map(|mark| mark.own_origins) {
        shown.origins.get_or_insert_default().truncate(n_own);
    }
    complete_lead(&mut claims, shown);
    claims
}

/// Reads a mark without options. In those of the first releases, only the users have an expiry.
fn read_plain(party: Party, shown: &PinOptions) -> Claim {
    let options = PinOptions {
        expire_at: Time::ZERO,
        ..shown.clone()
    };
    Claim::new(party, options)
}

/// Reads the claim of an MFS, whose mark is the name of a peer.
fn read_mfs(party: Party, peername: &str, roots: Option<&Mark>, shown: &PinOptions) -> Claim {
    let mut claim = match roots {
        Some(roots) if party.kind() == PartyKind::Mfs => {
            roots.to_claim(party, &Cid::default(), shown)
        }
        _ => Claim::new(party, PinOptions::default()),
    };

    claim.options.mode = shown.mode;
    claim.options.name = mfs_pin_name(peername);
    peername.clone_into(&mut claim.peername);
    claim
}

/// Gives the MFS roots the replicas that no other claim explains, because no mark has their
/// options.
fn infer_factors_of_roots(claims: &mut [Claim], shown: &PinOptions) {
    let explained = factors_of(claims);
    if explained == shown.factors() || larger_factors(explained, shown.factors()) != shown.factors()
    {
        return;
    }

    for claim in claims {
        if claim.party.kind() == PartyKind::Mfs {
            claim.options.set_factors(shown.factors());
        }
    }
}

/// Gives the lead claim the options that are stored only in the pin.
///
/// A Go peer changes the options of a pin and leaves its marks as they are. If those do not explain
/// an option, the pin has been written in that way, and the change counts as the lead claim's.
fn complete_lead(claims: &mut [Claim], mut shown: PinOptions) {
    // Earlier releases have stored only the low bits of a factor that is too large.
    let derived = factors_of(claims);
    let are_factors_derived = derived == shown.factors() || derived.1 == i64::from(i32::MAX);
    let is_expiry_derived = expiry_of(claims).unix() == shown.expire_at.unix();
    let is_mode_derived = !claims.iter().all(Claim::is_direct);
    let Some(lead) = claims.first_mut() else {
        return;
    };

    if are_factors_derived {
        shown.set_factors(lead.factors());
    }
    if is_expiry_derived {
        shown.expire_at = lead.options.expire_at;
    }
    if is_mode_derived {
        shown.mode = lead.options.mode;
    }
    lead.options = shown;
}
