//! Decides what a claim does to a pin, in three steps: the options of the claim, the shape of the
//! pin, and its allocation. Go: `cluster.go`, `pin`.

use cluster_api::{Error, Existing, Result};
use cluster_types::go::time::Time;
use cluster_types::{
    Claim, ClaimSize, MAX_FILE_NAMES, Party, PartyKind, Pin, PinMode, PinOptions, PinType,
    larger_factors, later_expiry,
};

use super::super::request::{Request, Source};
use super::{
    Action, Decision, Facts, ShardState, budget, check_growth, check_repin, complete_factors,
    has_replicas, is_shared, is_users, names, new_claim, with_claims,
};

/// A request for a claim, as the three steps see it.
#[derive(Clone, Copy)]
pub(super) struct Claiming<'a> {
    pub(super) party: &'a Party,
    pub(super) options: Existing,
    pub(super) source: Source,
    /// Whether a restricted party may weaken its own claim.
    pub(super) may_remove: bool,
    /// The claims that the pin has.
    pub(super) claims: &'a [Claim],
    pub(super) facts: Facts<'a>,
}

impl Claiming<'_> {
    /// Returns the options of the party's existing claim.
    fn own(&self) -> Option<&PinOptions> {
        self.claims
            .iter()
            .find(|claim| claim.party == *self.party)
            .map(|claim| &claim.options)
    }

    /// Returns whether no other party needs the pin.
    fn is_alone(&self) -> bool {
        self.claims.iter().all(|claim| claim.party == *self.party)
    }

    /// Returns whether the party's existing claim is for the whole DAG.
    fn has_recursive_claim(&self) -> bool {
        self.own().is_some_and(|own| own.mode == PinMode::Recursive)
    }

    /// Returns whether the request replaces the users' claim, as in the Go implementation.
    fn replaces(&self) -> bool {
        self.options == Existing::Replace && is_users(self.party)
    }

    /// Returns whether the pin becomes a copy of the one that its `pin_update` names, and so gets
    /// its peers.
    fn is_copy(&self) -> bool {
        let Some(from) = self.facts.updated else {
            return false;
        };

        let factors = from.options.factors();
        let has_no_more = |own: &PinOptions| larger_factors(factors, own.factors()) == factors;
        self.facts.existing.is_none() || self.replaces() && self.own().is_none_or(has_no_more)
    }
}

/// Makes or renews a claim.
pub(super) fn claim(
    request: &Request,
    wanted: &Pin,
    options: Existing,
    facts: Facts<'_>,
) -> Decision {
    let party = &request.party;
    let existing = facts.existing;
    let mut before = facts.claims();
    before.retain(|claim| claim.party != *party || !claim.is_given_up());
    let claiming = Claiming {
        party,
        options,
        source: request.source,
        may_remove: request.may_remove,
        claims: &before,
        facts,
    };

    let mut asked = with_options(claiming, wanted.clone())?;
    let requested_factors = asked.options.factors();
    let earlier = before
        .iter()
        .find(|claim| claim.party == *party)
        .filter(|own| request.is_upload() && !own.is_expired_at(facts.now));
    if let Some(earlier) = earlier {
        keep_what_was_stored(&mut asked.options, &earlier.options);
    }

    let is_direct = asked.pin_type == PinType::Data && asked.max_depth == 0;
    let mut pin = shape(claiming, asked)?;
    check_growth(existing, &pin)?;

    let mut new = new_claim(party, pin.options.clone(), facts);
    new.is_guest = request.may_remove;
    new.has_uploaded = request.may_remove && request.has_all_content;
    if new.is_guest {
        new.file_names = file_names(claiming, &new, &request.file_names);
    }
    if let Some(earlier) = earlier {
        names::remember(&mut new, earlier, &wanted.options.name, request);
    }
    new.options.mode = if is_direct && !claiming.has_recursive_claim() {
        PinMode::Direct
    } else {
        PinMode::Recursive
    };
    new.size = size_of_claim(claiming, &new, request.size);
    if new.is_pending() {
        new.options.mode = PinMode::Direct;
    }

    let factors = new.factors();
    let claims = with_claim(claiming, new);
    // The upload has chosen peers for fewer replicas, and must not fail for lack of the others.
    let is_outweighed = factors != requested_factors;
    let asks_for_more = earlier.is_none_or(|earlier| earlier.factors().0 != factors.0);

    let has_named_peers = wanted
        .options
        .user_allocations
        .iter()
        .flatten()
        .next()
        .is_some();
    let is_placed =
        options != Existing::Keep && (wanted.options.factors() != (0, 0) || has_named_peers);
    // An upper cluster repeats a request to have its pin retried, so that pin is written again.
    let is_renewed =
        is_users(party) || claiming.is_alone() && party.kind() == PartyKind::UpperCluster;
    let kept = existing.filter(|existing| {
        existing.pin_type == pin.pin_type && (!is_renewed || is_shared(existing, &claims))
    });

    let Some(existing) = kept else {
        let replaces_shards = existing.is_some_and(|existing| existing.pin_type == PinType::Meta);
        let has_others = claims.len() > 1;
        pin.set_claims(claims);
        pin.timestamp = match existing {
            // The CRDT would take an expiring pin with an earlier time for a concurrent one.
            Some(existing) if !pin.options.expire_at.is_zero() => facts.now.max(existing.timestamp),
            _ => facts.now,
        };
        budget::check(party, &before, &pin)?;

        if replaces_shards && has_others && pin.pin_type == PinType::Data {
            pin.allocations = Some(Vec::new());
            return Ok((pin, Action::AllocateClaims { is_required: true }));
        }
        if is_outweighed && has_replicas(&pin) {
            return Ok(allocate_more(pin, asks_for_more));
        }
        let action = allocation(claiming, &mut pin, factors, is_placed);
        return Ok((pin, action));
    };

    pin.timestamp = if is_renewed {
        facts.now
    } else {
        existing.timestamp
    };
    let (pin, action) = with_claims(pin, claims, facts);
    budget::check(party, &before, &pin)?;

    let raises_minimum = usize::try_from(factors.0).ok() > existing.min_replicas();
    let is_required = claiming.replaces() || is_placed && (is_renewed || raises_minimum);
    let is_required = is_required && (asks_for_more || !is_outweighed);
    let action = match action {
        Action::Allocate { .. } => Action::Allocate { is_required },
        Action::AllocateClaims { .. } => Action::AllocateClaims { is_required },
        action => action,
    };
    Ok((pin, action))
}

/// Keeps an upload from shortening or lowering the `earlier` claim, and from dropping its name,
/// metadata or origins.
fn keep_what_was_stored(options: &mut PinOptions, earlier: &PinOptions) {
    let expire_at = later_expiry(options.expire_at, earlier.expire_at);
    let factors = larger_factors(options.factors(), earlier.factors());

    options.inherit(earlier);
    options.expire_at = expire_at;
    options.set_factors(factors);
}

/// Allocates a pin that needs more peers than its upload has chosen. If it replaces shards, only
/// those peers have its content.
fn allocate_more(mut pin: Pin, is_required: bool) -> (Pin, Action) {
    pin.options.user_allocations.clone_from(&pin.allocations);
    (pin, Action::Allocate { is_required })
}

/// Returns the size of the party's `new` claim. What it already keeps is not measured again.
fn size_of_claim(claiming: Claiming<'_>, new: &Claim, requested: ClaimSize) -> ClaimSize {
    let covers_new = |own: &&Claim| {
        own.party == new.party && !own.is_pending() && (new.is_direct() || !own.is_direct())
    };

    match (requested, claiming.claims.iter().find(covers_new)) {
        (ClaimSize::Measured(_), _) => requested,
        (_, Some(own)) => own.size,
        (_, None) if new.is_direct() => ClaimSize::Unknown,
        (_, None) => requested,
    }
}

/// Returns the file names of the party's `new` claim: the earlier ones, and then the `uploaded`.
fn file_names(claiming: Claiming<'_>, new: &Claim, uploaded: &[String]) -> Vec<String> {
    let mut names = Vec::new();
    if let Some(own) = claiming.claims.iter().find(|own| own.party == new.party) {
        names.clone_from(&own.file_names);

        // Earlier releases have kept a file name only as the name of the claim.
        let name = &own.options.name;
        let is_replaced = uploaded.contains(&new.options.name);
        if names.is_empty() && is_replaced && !name.is_empty() {
            names.push(name.clone());
        }
    }

    for name in uploaded {
        if names.len() < MAX_FILE_NAMES && !names.contains(name) {
            names.push(name.clone());
        }
    }
    names
}

/// Returns the claims of the pin, with `new` in place of the party's earlier one.
fn with_claim(claiming: Claiming<'_>, mut new: Claim) -> Vec<Claim> {
    let Claiming { party, facts, .. } = claiming;
    let is_token = |claim: &Claim| claim.party.kind() == PartyKind::Token;
    let mut claims = claiming.claims.to_vec();
    for claim in &mut claims {
        claim.supersedes.retain(|superseded| superseded != party);
    }

    // A token that shares a pin keeps its own time, because the pin's time belongs to another party
    // or will soon.
    if let Some(existing) = facts.existing.filter(|_| !claiming.is_alone()) {
        for claim in claims.iter_mut().filter(|claim| is_token(claim)) {
            claim.since.get_or_insert(existing.timestamp);
        }
        new.since = is_token(&new).then(|| facts.now.truncate_to_secs());
    }

    match claims.iter_mut().find(|claim| claim.party == *party) {
        Some(own) => {
            new.since = own.since;
            new.renewed_at = renewal_time(claiming).or(own.renewed_at);
            new.has_uploaded |= own.has_uploaded;
            new.peers = std::mem::take(&mut own.peers);
            *own = new;
        }
        None => {
            // A secret has no other record of when it has joined the pin.
            new.renewed_at = renewal_time(claiming).filter(|_| party.kind() == PartyKind::Secret);
            claims.push(new);
        }
    }
    claims
}

/// Returns the new [`Claim::renewed_at`], if the request needs one. The users renew the pin's time
/// instead, and so does an upper cluster that has the pin to itself.
fn renewal_time(claiming: Claiming<'_>) -> Option<Time> {
    let Claiming { party, facts, .. } = claiming;
    let is_needed =
        party.is_restricted() || party.kind() == PartyKind::UpperCluster && !claiming.is_alone();
    (facts.may_be_removed && is_needed).then(|| facts.now.truncate_to_secs())
}

/// Gives the requested pin the options of the party's new claim.
pub(super) fn with_options(claiming: Claiming<'_>, mut pin: Pin) -> Result<Pin> {
    let Claiming {
        party,
        options,
        facts,
        ..
    } = claiming;
    let own = claiming.own();

    if let Some(from) = facts.updated {
        let mut copy = copy_of(from, &pin, party, facts.now)?;
        if party.is_client() {
            keep_stronger_options(claiming, &pin.options, &mut copy);
            // The old pin only awaits its removal, and must not take the new one with it.
            if copy.is_expired_at(facts.now) {
                copy.options.expire_at = Time::ZERO;
            }
        }

        pin.options.pin_update = None;
        if claiming.is_copy() {
            pin = copy;
        } else if claiming.replaces() {
            pin = Pin {
                allocations: None,
                ..copy
            };
        } else if party.is_client() {
            pin.options.inherit(&copy.options);
        }
    }

    if let Some(earlier) = own.filter(|_| !claiming.replaces()) {
        let given = pin.options.clone();
        if options == Existing::Keep {
            pin.options = PinOptions {
                mode: given.mode,
                ..earlier.clone()
            };
        }
        pin.options.inherit(if options == Existing::Keep {
            &given
        } else {
            earlier
        });
        pin.options.expire_at = given.expire_at;
    }

    if !claiming.is_copy() {
        complete_factors(&mut pin.options, facts.default_factors)?;
        pin.options.check_expiry().map_err(Error::internal)?;
    }

    if let Some(own) = own.filter(|_| party.is_restricted() && !claiming.may_remove) {
        // Otherwise a party that may not remove pins could do so with an expiry.
        pin.options
            .set_factors(larger_factors(pin.options.factors(), own.factors()));
        pin.options.expire_at = later_expiry(pin.options.expire_at, own.expire_at);
    }
    Ok(pin)
}

/// Keeps an update from weakening a pin that exists: the `copy` of the old pin gets the larger
/// factors, the later expiry unless one is `wanted`, and the greater depth.
fn keep_stronger_options(claiming: Claiming<'_>, wanted: &PinOptions, copy: &mut Pin) {
    if let Some(own) = claiming.own() {
        let options = &mut copy.options;
        options.set_factors(larger_factors(options.factors(), own.factors()));
        if wanted.expire_at <= claiming.facts.now {
            options.expire_at = later_expiry(options.expire_at, own.expire_at);
        }
    }

    let existing = claiming.facts.existing;
    if claiming.has_recursive_claim() && existing.is_some_and(|pin| pin.pin_type == PinType::Data) {
        copy.max_depth = -1;
        copy.options.mode = PinMode::Recursive;
    }
}

/// Decides whether the pin is direct, recursive or sharded. A recursive pin serves every claim on
/// its CID, and so does a sharded pin whose shards can be relied on.
pub(super) fn shape(claiming: Claiming<'_>, mut pin: Pin) -> Result<Pin> {
    let Claiming {
        party,
        source,
        facts,
        ..
    } = claiming;
    let Some(existing) = facts.existing else {
        return Ok(pin);
    };

    let may_reshape = is_users(party) && !existing.options.has_marks();
    let has_only_guests = claiming.claims.iter().all(|claim| claim.is_guest);
    let is_served = match existing.pin_type {
        // An update asks for the options of another pin, not for another way of storing this one.
        PinType::Meta if facts.updated.is_some() => true,
        PinType::Meta => {
            !may_reshape || !claiming.replaces() && pin.max_depth != 0 && source != Source::Upload
        }
        PinType::Data if pin.pin_type == PinType::Meta => party.is_restricted() || has_only_guests,
        _ if may_reshape || existing.max_depth == 0 => false,
        pin_type => pin_type == pin.pin_type,
    };

    let has_content = matches!(source, Source::Upload | Source::LocalDag);
    // The users' pin gets the shape that it would have without the guests.
    let is_direct = pin.pin_type == PinType::Data && pin.max_depth == 0;
    let takes_over = existing.pin_type == PinType::Meta && has_only_guests && is_users(party);
    let needs_own_content = match facts.shards {
        _ if takes_over && !is_direct => true,
        ShardState::Stored => false,
        ShardState::Unavailable => has_content,
        ShardState::Incomplete => true,
    };

    if is_served && needs_own_content && pin.reference != existing.reference {
        // The shards are kept until the new pin is stored, but only the users may change how
        // content is stored.
        if party.is_restricted() {
            return Err(Error::internal(format!(
                "{} is pinned in shards that are not stored at present; try again when they are",
                pin.cid
            )));
        }
        if pin.pin_type == PinType::Data {
            pin.max_depth = -1;
            pin.options.mode = PinMode::Recursive;
        }
        return Ok(pin);
    }

    if is_served && existing.pin_type == PinType::Data && existing.max_depth == 0 {
        // The shards of an upload stand for the whole DAG.
        pin.pin_type = PinType::Data;
        pin.reference = None;
        pin.max_depth = -1;
        pin.options.mode = PinMode::Recursive;
    } else if is_served {
        pin.pin_type = existing.pin_type;
        pin.reference = existing.reference;
        pin.max_depth = existing.max_depth;
        pin.options.mode = existing.options.mode;
        pin.allocations
            .take_if(|_| existing.pin_type == PinType::Meta);
    }

    check_repin(existing, &pin)?;
    Ok(pin)
}

/// Decides how a pin that is written anew gets its peers. `factors` are those of the party's claim,
/// and `is_placed` says that the request names factors or peers.
pub(super) fn allocation(
    claiming: Claiming<'_>,
    pin: &mut Pin,
    factors: (i64, i64),
    is_placed: bool,
) -> Action {
    if !has_replicas(pin) {
        pin.allocations = pin
            .is_pin_everywhere()
            .then(Vec::new)
            .or(pin.allocations.take());
        return Action::Write;
    }

    let is_new = claiming
        .facts
        .existing
        .is_none_or(|existing| existing.pin_type != pin.pin_type);
    let is_required =
        is_new || (claiming.replaces() || is_placed) && pin.options.factors() == factors;
    let n_given = i64::try_from(pin.allocations.as_ref().map_or(0, Vec::len)).unwrap_or(i64::MAX);

    if is_required && claiming.is_copy() {
        Action::WriteCopy
    } else if is_required && n_given > 0 && (is_new || claiming.replaces() || n_given == factors.1)
    {
        Action::Write
    } else {
        Action::Allocate { is_required }
    }
}

/// Copies the pin `from` for another CID. Only the name and the expiry are taken from `wanted`. Go:
/// `PinUpdate`.
fn copy_of(from: &Pin, wanted: &Pin, party: &Party, now: Time) -> Result<Pin> {
    if from.pin_type != PinType::Data {
        return Err(Error::internal("this pin type cannot be updated"));
    }

    let mut pin = Pin {
        cid: wanted.cid,
        ..from.clone()
    };
    pin.options.clear_owners();
    pin.options.clear_listed_names();
    pin.options.pin_update = Some(from.cid);

    if !wanted.options.name.is_empty() {
        pin.options.name.clone_from(&wanted.options.name);
    }
    if party.is_internal() {
        pin.options.metadata.clone_from(&wanted.options.metadata);
    }

    if wanted.options.expire_at > now || !party.is_client() {
        pin.options.expire_at = wanted.options.expire_at;
    }
    Ok(pin)
}
