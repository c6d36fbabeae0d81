//! Decides what an edit does. It changes the users' claim, or else the claims that take its place.

use cluster_api::{Error, Result};
use cluster_types::{Claim, Party, Pin, PinEdit, PinOptions, peers_of};

use super::{
    Action, Decision, Facts, check_growth, clear_allocations_if_everywhere, complete_factors,
    has_replicas, is_shared, is_users,
};

/// Applies an edit. One that only repeats the replication factors reallocates the pin, which
/// replaces offline peers.
pub(super) fn edit(existing: &Pin, edit: &PinEdit, facts: Facts<'_>) -> Decision {
    apply(existing, facts.claims(), edit, facts)
}

/// Applies the edit of a root to a part. If it sets the factors, the part gets claims for the
/// `further` ones.
pub(super) fn edit_part(
    existing: &Pin,
    edit: &PinEdit,
    further: &[(i64, i64)],
    is_required: bool,
    facts: Facts<'_>,
) -> Decision {
    let mut claims = facts.claims();
    if sets_factors(edit) {
        let parties: Vec<Party> = further.iter().copied().map(Party::sharded_root).collect();
        claims.retain(|claim| !claim.party.is_sharded_root() || parties.contains(&claim.party));
    }
    for factors in further {
        set_further_claim(&mut claims, *factors);
    }

    let (pin, action) = apply(existing, claims, edit, facts)?;
    match action {
        Action::Allocate { .. } => Ok((pin, Action::Allocate { is_required })),
        action => Ok((pin, action)),
    }
}

/// Gives a shard a claim with the factors of further claims on its root.
pub(super) fn set_further_claim(claims: &mut Vec<Claim>, factors: (i64, i64)) {
    let party = Party::sharded_root(factors);
    if let Some(claim) = claims.iter_mut().find(|claim| claim.party == party) {
        claim.options.set_factors(factors);
        return;
    }

    let mut options = PinOptions::default();
    options.set_factors(factors);
    claims.push(Claim::new(party, options));
}

fn apply(existing: &Pin, mut claims: Vec<Claim>, edit: &PinEdit, facts: Facts<'_>) -> Decision {
    if claims.is_empty() {
        return Err(Error::not_found());
    }
    refuse_text_of_guest(existing, &claims, edit)?;
    if edit.expire_at.is_some() {
        prepare_expiry(existing, &mut claims)?;
    }
    edit_claims(&mut claims, edit, facts.default_factors)?;

    let mut pin = existing.clone();
    let allocates_claims = is_shared(existing, &claims);
    if allocates_claims {
        pin.allocations = Some(peers_of(&claims));
    }
    pin.set_claims(claims);
    check_growth(Some(existing), &pin)?;
    clear_allocations_if_everywhere(&mut pin);

    let other_changes = PinEdit {
        replication_factor_min: None,
        replication_factor_max: None,
        ..edit.clone()
    };
    let has_new_factors = pin.options.factors() != existing.options.factors();
    let is_required = sets_factors(edit) && (has_new_factors || other_changes.is_empty());

    let action = if allocates_claims {
        Action::AllocateClaims { is_required }
    } else if is_required && has_replicas(&pin) {
        Action::Allocate { is_required }
    } else {
        Action::Write
    };
    Ok((pin, action))
}

fn sets_factors(edit: &PinEdit) -> bool {
    edit.replication_factor_min.is_some() || edit.replication_factor_max.is_some()
}

/// Refuses an edit that would change the name, metadata or origins that a guest has given its
/// claim. The guest would lose its values, and would read those of the editor.
fn refuse_text_of_guest(existing: &Pin, claims: &[Claim], edit: &PinEdit) -> Result<()> {
    let has_text = edit.name.is_some() || !edit.metadata.is_empty() || edit.origins.is_some();
    match claims.first() {
        Some(lead) if lead.is_guest && has_text => Err(Error::bad_request(format!(
            "the name, metadata and origins of {} belong to {}, which has the scope own; to set \
             yours, pin it with `pin add`",
            existing.cid,
            lead.describe()
        ))),
        _ => Ok(()),
    }
}

/// Makes sure that the first claim is one that an edit may give an expiry.
fn prepare_expiry(existing: &Pin, claims: &mut Vec<Claim>) -> Result<()> {
    let is_editable = |claim: &Claim| claim.party.is_client() && !claim.is_guest;
    if !claims.iter().any(is_editable)
        && let Some((name, number)) = super::removal::first_version(existing)
    {
        return Err(Error::bad_request(format!(
            "{} is version {number} of the published name {name}, which cannot expire; release \
             it with `names rm`",
            existing.cid
        )));
    }

    // Neither MFS nor an upper cluster nor a successor has asked for an expiry, so it needs a claim
    // of the users.
    if let Some(lead) = claims.first()
        && !lead.party.is_client()
    {
        let mut claim = Claim::new(Party::users(), lead.options.clone());
        claim.peers.clone_from(&lead.peers);
        if claim.factors() == (0, 0) {
            claim.options.set_factors(existing.options.factors());
        }
        claims.insert(0, claim);
    }
    Ok(())
}

/// Applies an edit to the first claim. If the users have none, the other tokens and secrets follow.
/// Guests follow only another guest, which leads only if the edit can mean nobody else.
fn edit_claims(claims: &mut [Claim], edit: &PinEdit, default_factors: (i64, i64)) -> Result<()> {
    let has_users = claims.iter().any(|claim| is_users(&claim.party));
    let is_led_by_guest = claims.first().is_some_and(|lead| lead.is_guest);

    for (n, claim) in claims.iter_mut().enumerate() {
        let follows =
            !has_users && claim.party.is_restricted() && claim.is_guest == is_led_by_guest;
        if n == 0 {
            rename_in_list(&mut claim.options, edit);
            edit.apply(&mut claim.options);
        } else if follows {
            // They follow in what decides the pin's fate, but keep their names and metadata.
            let before = claim.options.clone();
            edit.apply(&mut claim.options);
            claim.options.name = before.name;
            claim.options.metadata = before.metadata;
            claim.options.origins = before.origins;
        } else {
            continue;
        }

        if edit.expire_at.is_some() {
            claim.options.check_expiry().map_err(Error::internal)?;
        }
        if sets_factors(edit) {
            complete_factors(&mut claim.options, default_factors)?;
        }
    }
    Ok(())
}

/// Makes a new name replace the one that a claim shows in its list of names too.
fn rename_in_list(options: &mut PinOptions, edit: &PinEdit) {
    let shown = options.name.clone();
    if let Some(name) = &edit.name
        && options.unlist_name(&shown)
    {
        options.list_name(name);
    }
}
