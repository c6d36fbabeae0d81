//! How much of a pin's size each kind of party may use. The budgets are separate, so that no
//! party's metadata can make another's request fail, and together they stay below the size that
//! peers can replicate.

use std::collections::BTreeMap;

use cluster_api::{Error, Result};
use cluster_types::{Claim, Party, PartyKind, Pin};
use wire::pin_pb::MAX_NEW_PIN_BYTES;

/// Each token or secret may have a claim of this size, however large the claims of the others are.
const SMALL_CLAIM_BYTES: usize = 4 << 10;

/// The part of a pin that is set aside for such claims. It holds 192 of the full size, and
/// thousands of usual ones.
const SMALL_CLAIMS_BYTES: usize = 768 << 10;

/// The bytes that a mark needs to name one peer.
const PEER_BYTES: usize = 56;

/// Maximum number of metadata keys of a token's or a secret's claim, as in the Pinning Service API.
/// A key takes twenty times as much memory as it takes storage.
const MAX_METADATA_KEYS: usize = 1000;

/// The claims that share one limit.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Budget {
    Names,
    SmallClaims,
    LargeClaims,
}

impl Budget {
    /// Returns `None` for the users and the cluster's own parties. Their options are limited in
    /// each request.
    fn of(claim: &Claim) -> Option<Self> {
        match claim.party.kind() {
            PartyKind::Name => Some(Self::Names),
            _ if !claim.party.is_restricted() => None,
            _ if claim.encoded_len() <= SMALL_CLAIM_BYTES => Some(Self::SmallClaims),
            _ => Some(Self::LargeClaims),
        }
    }

    fn n_used(self, claims: &[Claim]) -> usize {
        claims
            .iter()
            .filter(|claim| Self::of(claim) == Some(self))
            .map(|claim| claim.encoded_len() + claim.peers.len() * PEER_BYTES)
            .sum()
    }
}

/// Refuses a change that takes the claim of `party` beyond its budget. A claim that exceeds it
/// already may stay as large.
pub(super) fn check(party: &Party, before: &[Claim], pin: &Pin) -> Result<()> {
    if !party.is_restricted() && party.kind() != PartyKind::Name {
        return Ok(());
    }

    let claims = pin.claims();
    if party.is_restricted() {
        check_keys(party, before, &claims)?;
    }

    let Some(budget) = claims
        .iter()
        .find(|claim| claim.party == *party)
        .and_then(Budget::of)
    else {
        return Ok(());
    };

    let limit = if budget == Budget::SmallClaims {
        SMALL_CLAIMS_BYTES
    } else {
        MAX_NEW_PIN_BYTES
    };

    let n_bytes = budget.n_used(&claims);
    if n_bytes > limit && n_bytes > budget.n_used(before) {
        let parties = if budget == Budget::Names {
            "published names"
        } else {
            "tokens and secrets"
        };
        return Err(Error::bad_request(format!(
            "the pin is too large: the names, metadata and origins of {parties} take {n_bytes} \
             bytes, and the limit is {limit} bytes; send less metadata"
        )));
    }
    Ok(())
}

fn check_keys(party: &Party, before: &[Claim], now: &[Claim]) -> Result<()> {
    let n_keys_in = |claims: &[Claim]| {
        let own = claims.iter().find(|claim| claim.party == *party);
        own.and_then(|own| own.options.metadata.as_ref())
            .map_or(0, BTreeMap::len)
    };

    let n_keys = n_keys_in(now);
    if n_keys > MAX_METADATA_KEYS.max(n_keys_in(before)) {
        return Err(Error::bad_request(format!(
            "the pin has {n_keys} metadata keys, and the limit for a token or a secret is \
             {MAX_METADATA_KEYS}; send fewer"
        )));
    }
    Ok(())
}
