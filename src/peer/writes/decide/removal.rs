//! Decides which claims a request ends. Only a takedown ends the claim of a guest against its will.

use cluster_api::{Error, Result};
use cluster_types::text::enumerate_first;
use cluster_types::{
    Cid, Claim, ClaimSize, FolderHold, Lineage, Party, PartyKind, Pin, PinMode, VersionClaim,
    larger_factors, later_expiry, peers_of,
};

use super::super::request::Guests;
use super::is_users;

/// A token or a secret cannot replace a pin that is waiting for this many successors. The cost of a
/// write grows with the square of their number.
const MAX_SUCCESSORS: usize = 16;

/// How much of the name of a token's or a secret's claim the claim of its successor keeps.
const MAX_SUCCESSOR_NAME_BYTES: usize = 255;

/// Maximum number of guests that a refusal names.
const MAX_NAMED_GUESTS: usize = 10;

/// Ends the claims that `party` may release.
///
/// The claim of a guest ends in two writes, of which the first only marks it as given up. The
/// other peers could not tell its removal from a takedown otherwise.
fn end_claims(claims: &mut Vec<Claim>, party: &Party) {
    let own = claims.iter_mut().find(|claim| claim.party == *party);
    match own {
        Some(own) if own.is_guest && !own.is_given_up() => own.give_up(),
        _ => claims.retain(|claim| !claim.is_released_by(party)),
    }
}

pub(super) fn release(claims: &mut Vec<Claim>, party: &Party, existing: &Pin) -> Result<()> {
    if is_users(party) && !claims.iter().any(|claim| claim.is_released_by(party)) {
        return refuse_version(existing);
    }

    end_claims(claims, party);
    Ok(())
}

/// Adds the claim of a successor. The claims that `party` may release end now, or with
/// `keeps_claims` together with the new claim.
pub(super) fn supersede(
    claims: &mut Vec<Claim>,
    party: &Party,
    successor: Cid,
    keeps_claims: bool,
) -> Result<()> {
    let is_other = |claim: &&Claim| {
        claim
            .party
            .successor_cid()
            .is_some_and(|cid| cid != successor)
    };
    if party.is_restricted() && claims.iter().filter(is_other).count() >= MAX_SUCCESSORS {
        return Err(Error::too_many_requests(format!(
            "the pin is waiting for {MAX_SUCCESSORS} pins that have replaced it, which is the limit; \
             repeat the request when they are stored"
        )));
    }

    let is_replaced = |claim: &&Claim| claim.is_released_by(party) && !claim.is_given_up();
    let replaced: Vec<Claim> = claims.iter().filter(is_replaced).cloned().collect();
    if !keeps_claims {
        end_claims(claims, party);
    }

    if let Some(mut claim) = successor_claim(successor, party, &replaced) {
        if keeps_claims {
            claim.supersedes = replaced.into_iter().map(|old| old.party).collect();
        }
        add_successor(claims, claim);
    }
    Ok(())
}

/// Ends all claims but those of published names and of recent links in MFS. A pin that only such
/// links keep is removed too, because their peer may be lost.
///
/// The claims of a share and of a folder's history stay, unless the pin exists only for the cluster
/// itself. Only a takedown ends those of a removed folder.
pub(super) fn remove(claims: &mut Vec<Claim>, guests: Guests, existing: &Pin) -> Result<()> {
    let n_claims = claims.len();
    claims.retain(|claim| {
        let party = &claim.party;
        let is_version = VersionClaim::of(party, &existing.cid).is_some();
        let is_hold = party.kind() == PartyKind::MfsLink
            || party.as_share().is_some()
            || FolderHold::of(party).is_some();
        let needs_takedown = claim.is_guest || party.as_removed_folder().is_some();

        is_version
            || is_hold && !existing.is_internal()
            || needs_takedown && guests == Guests::Spared
    });
    if claims.len() < n_claims {
        return Ok(());
    }

    refuse_version(existing)?;
    refuse_guests(claims, existing)?;
    refuse_removed_folder(claims, existing)
}

/// Refuses an unpin that ends no claim, if a folder in the trash keeps the pin.
fn refuse_removed_folder(claims: &[Claim], pin: &Pin) -> Result<()> {
    if claims
        .iter()
        .all(|it| it.party.as_removed_folder().is_none())
    {
        return Ok(());
    }

    Err(Error::bad_request(format!(
        "{cid} belongs to a folder in the trash; delete the folder with `trash empty`, or take \
         only this pin down with `pin rm --everyone {cid}`",
        cid = pin.cid
    )))
}

/// Refuses an unpin that ends no claim, if guests keep the pin.
fn refuse_guests(claims: &[Claim], pin: &Pin) -> Result<()> {
    let guests = claims.iter().filter(|claim| claim.is_guest);
    let guests: Vec<String> = guests.map(Claim::describe).collect();
    if guests.is_empty() {
        return Ok(());
    }

    let named = &guests[..guests.len().min(MAX_NAMED_GUESTS)];
    Err(Error::bad_request(format!(
        "{cid} stays pinned for {}; to take it down, run `pin rm --everyone {cid}`",
        enumerate_first(named, guests.len()),
        cid = pin.cid
    )))
}

pub(super) fn remove_claim(claims: &mut Vec<Claim>, party: &Party) -> Result<()> {
    let at = claims.iter().position(|claim| claim.party == *party);
    claims.remove(at.ok_or_else(Error::not_found)?);
    Ok(())
}

/// Returns the claim that keeps what the `replaced` claims ask for, until `successor` is
/// replicated.
fn successor_claim(successor: Cid, party: &Party, replaced: &[Claim]) -> Option<Claim> {
    let (first, others) = replaced.split_first()?;
    let mut claim = Claim::new(Party::successor(successor), first.options.clone());
    claim.peers = peers_of(replaced);
    // Otherwise a guest could keep content for free, by replacing it with a pin that never arrives.
    if matches!(first.size, ClaimSize::Measured(_)) && first.party == *party {
        claim.size = first.size;
        claim.payer = Some(party.clone());
    }

    // A restricted party must not get around its size budget this way.
    if party.is_restricted() {
        claim.options.metadata = None;
        claim.options.origins = None;
        claim.options.name.truncate(
            claim
                .options
                .name
                .floor_char_boundary(MAX_SUCCESSOR_NAME_BYTES),
        );
    }

    for other in others {
        cover(&mut claim, other);
    }
    Some(claim)
}

/// Makes `claim` keep as much as `other` does, and as long.
fn cover(claim: &mut Claim, other: &Claim) {
    let factors = larger_factors(claim.factors(), other.factors());
    claim.options.set_factors(factors);
    claim.options.expire_at = later_expiry(claim.options.expire_at, other.options.expire_at);
    if !other.is_direct() {
        claim.options.mode = PinMode::Recursive;
    }
}

/// Adds the claim of a successor. Parties that name the same successor share one claim, which must
/// satisfy them all.
pub(super) fn add_successor(claims: &mut Vec<Claim>, new: Claim) {
    let Some(shared) = claims.iter_mut().find(|claim| claim.party == new.party) else {
        claims.push(new);
        return;
    };

    cover(shared, &new);
    shared
        .supersedes
        .retain(|party| !new.supersedes.contains(party));
    shared.supersedes.extend(new.supersedes);
}

/// Returns the name and the number of a version that a pin is. The party has only the folder's ID.
pub(super) fn first_version(pin: &Pin) -> Option<(String, u64)> {
    pin.claims().iter().find_map(|claim| {
        let version = VersionClaim::of(&claim.party, &pin.cid)?;
        let title = Lineage::of(claim).and_then(|lineage| lineage.title);
        Some((title.map_or(version.name, |it| it.name), version.number))
    })
}

/// Refuses an unpin that ends no claim, if a published name keeps the pin.
fn refuse_version(pin: &Pin) -> Result<()> {
    let Some((name, number)) = first_version(pin) else {
        return Ok(());
    };
    Err(Error::bad_request(format!(
        "{} is version {number} of the published name {name}; release it with `names rm {name} \
         {number}`, or remove the whole name with `names rm {name}`",
        pin.cid
    )))
}

#[cfg(test)]
mod tests {
    use cluster_types::PinOptions;

    use super::*;

    #[test]
    fn unpin_spares_a_journal_and_a_removed_folder() {
        let journal = FolderHold::Journal(7).party("papers");
        let removed = FolderHold::Version(5).party("old").in_removed_folder(9);
        let left_after = |parties: &[&Party], guests| {
            let claim_of = |party: &&Party| Claim::new(Party::clone(party), PinOptions::default());
            let mut claims: Vec<Claim> = parties.iter().map(claim_of).collect();
            let mut pin = Pin::new(wire::crdt_pb::node_cid(b"content"));
            pin.set_claims(claims.clone());

            remove(&mut claims, guests, &pin)?;
            Ok::<Vec<Party>, Error>(claims.into_iter().map(|claim| claim.party).collect())
        };

        let left = left_after(&[&Party::users(), &journal, &removed], Guests::Spared);
        assert_eq!(left.unwrap(), [journal, removed.clone()]);

        let refusal = left_after(&[&removed], Guests::Spared).unwrap_err();
        assert!(refusal.message.contains("`trash empty`"), "{refusal}");
        assert_eq!(left_after(&[&removed], Guests::Ended).unwrap(), []);
    }

    #[test]
    fn token_cannot_replace_one_pin_without_bound() {
        let token = Party::from("token/anna".to_owned());
        let mut claims = Vec::new();
        let mut replace = |n: usize| {
            claims.push(Claim::new(token.clone(), PinOptions::default()));
            let successor = wire::crdt_pb::node_cid(&n.to_be_bytes());
            supersede(&mut claims, &token, successor, false)
        };

        for n in 0..MAX_SUCCESSORS {
            replace(n).unwrap();
        }

        let refusal = replace(MAX_SUCCESSORS).unwrap_err();
        assert!(refusal.message.contains("16 pins"), "{refusal}");
    }
}
