//! Decides which names a claim has after an upload, and after the removal of one of them.

use std::collections::BTreeSet;

use cluster_api::{Error, Result};
use cluster_types::{Claim, MAX_FILE_NAMES, Pin, excerpt};

use super::super::request::{Guests, Request};
use super::removal;

/// Makes the `new` claim of an upload keep the names of the `earlier` one. `given` is the name that
/// the upload has asked for, or empty.
pub(super) fn remember(new: &mut Claim, earlier: &Claim, given: &str, request: &Request) {
    let mut file_names = request.known_file_names.clone();
    let mut names = earlier.names(&file_names);

    // The removal of the new name must not take a pin that had none.
    let is_file_name = request.file_names.iter().any(|name| name == given);
    if names.is_empty() && !given.is_empty() && !is_file_name {
        names.insert(String::new());
    }

    let uploaded: BTreeSet<String> = if given.is_empty() {
        request.file_names.iter().cloned().collect()
    } else {
        BTreeSet::from([given.to_owned()])
    };
    for name in &request.file_names {
        if file_names.len() < MAX_FILE_NAMES && !file_names.contains(name) {
            file_names.push(name.clone());
        }
    }

    // The pin gets no metadata while its name and its file names tell the same.
    let is_implied = new.names(&file_names) == &names | &uploaded;
    if is_implied && !new.options.lists_names() {
        return;
    }

    for name in names.iter().chain(&uploaded) {
        new.options.list_name(name);
    }
}

/// Takes a name from the claims that the party of the request may end. A claim ends with its last
/// name, and the pin is removed if none of them has another.
pub(super) fn remove(
    claims: &mut Vec<Claim>,
    name: &str,
    request: &Request,
    existing: &Pin,
) -> Result<()> {
    let party = &request.party;
    let names_of = |claim: &Claim| {
        if claim.is_released_by(party) {
            claim.names(&request.known_file_names)
        } else {
            BTreeSet::new()
        }
    };

    let names: BTreeSet<String> = claims.iter().flat_map(names_of).collect();
    if names.iter().all(|known| known == name) {
        return if request.may_remove {
            removal::release(claims, party, existing)
        } else {
            removal::remove(claims, Guests::Spared, existing)
        };
    }
    if !names.contains(name) {
        return Err(Error::bad_request(format!(
            "{} is not pinned as {:?}; remove it by another name, or by its CID",
            existing.cid,
            excerpt(name)
        )));
    }

    claims.retain_mut(|claim| {
        let mut left = names_of(claim);
        if !left.remove(name) {
            return true;
        }
        let Some(other) = left.pop_last() else {
            return false;
        };

        claim.options.unlist_name(name);
        claim.file_names.retain(|known| known != name);
        if claim.options.name == name {
            claim.options.name = other;
        }
        true
    });
    Ok(())
}
