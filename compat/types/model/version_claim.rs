//! The claims that store the versions of [published names](super::PublishedName).
//!
//! All the state of a version is in the text of its party, because Go peers keep that unchanged:
//! `name/NAME/NUMBER/ID/KEEP/STAMP/END-OF-CID/STATE`. The end of the CID makes a mark invalid if it
//! is copied to another pin, as a Go peer's `pin update` does.

use super::{CLAIM_PREFIX, Cid, Party, PartyKind, Pin, parse_cid};
use crate::values::ValueError;

/// Maximum length of a published name. It is that of a DNS label.
pub(super) const MAX_NAME_BYTES: usize = 63;

/// Number of characters of the CID that a party repeats.
const CID_END_CHARS: usize = 8;

/// A request to make a version current: its publication, or a rollback to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct VersionClaim {
    /// The published name.
    pub name: String,
    /// The number of the version.
    pub number: u64,
    /// The time of the publication in Unix microseconds. It distinguishes concurrent versions with
    /// the same number.
    pub id: u64,
    /// How many versions the name keeps while this one is current.
    pub keep: u32,
    /// The time of the request on a hybrid logical clock. It is higher than every stamp that the
    /// request could see.
    pub stamp: u64,
    /// Whether the version has reached its minimum of replicas since the request.
    pub is_active: bool,
}

impl VersionClaim {
    /// Returns the prefix of the metadata keys of one name's versions, or of all versions.
    pub fn key_prefix(name: Option<&str>) -> String {
        match name {
            Some(name) => format!("{CLAIM_PREFIX}name/{name}/"),
            None => format!("{CLAIM_PREFIX}name/"),
        }
    }

    /// Returns the party that stores this claim on the pin of `cid`.
    pub fn party(&self, cid: &Cid) -> Party {
        let Self {
            name,
            number,
            id,
            keep,
            stamp,
            is_active,
        } = self;

        let cid = cid.to_string();
        let state = if *is_active { "active" } else { "pending" };
        let end = cid
            .get(cid.len().saturating_sub(CID_END_CHARS)..)
            .unwrap_or_default();
        Party(format!(
            "name/{name}/{number}/{id:x}/{keep}/{stamp}/{end}/{state}"
        ))
    }

    /// Reads a party of the pin of `cid`. Returns `None` if it is not a version of that pin.
    pub fn of(party: &Party, cid: &Cid) -> Option<Self> {
        let mut fields = party.0.strip_prefix("name/")?.split('/');
        let claim = Self {
            name: fields.next()?.to_owned(),
            number: fields.next()?.parse().ok()?,
            id: u64::from_str_radix(fields.next()?, 16).ok()?,
            keep: fields.next()?.parse().ok()?,
            stamp: fields.next()?.parse().ok()?,
            is_active: fields.nth(1)? == "active",
        };

        let is_valid = check_published_name(&claim.name).is_ok() && claim.party(cid) == *party;
        is_valid.then_some(claim)
    }

    /// Returns whether two claims on one pin belong to the same version.
    pub fn is_same_version(&self, other: &Self) -> bool {
        (&self.name, self.number, self.id) == (&other.name, other.number, other.id)
    }
}

impl Party {
    /// Returns whether two parties are equal, apart from the activation of a version.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        if self == other {
            return true;
        }

        // The activation is the last field of a version's party.
        match (self.0.rsplit_once('/'), other.0.rsplit_once('/')) {
            (Some((own, _)), Some((others, _))) => self.kind() == PartyKind::Name && own == others,
            _ => false,
        }
    }
}

impl Pin {
    /// Returns whether the pin is a version of some published name.
    pub fn has_versions(&self) -> bool {
        self.version_claims().next().is_some()
    }

    /// Returns the claims of published names on this pin.
    pub fn version_claims(&self) -> impl Iterator<Item = VersionClaim> {
        self.options.owners().filter_map(|(key, _)| {
            VersionClaim::of(
                &Party(key.strip_prefix(CLAIM_PREFIX)?.to_owned()),
                &self.cid,
            )
        })
    }

    /// Prepares a pin for a restore: its versions keep their order, but must reach their replicas
    /// again before they can be current.
    pub fn deactivate_versions(&mut self) {
        if !self.has_versions() {
            return;
        }

        let mut claims = self.claims();
        for claim in &mut claims {
            if let Some(mut version) = VersionClaim::of(&claim.party, &self.cid) {
                version.is_active = false;
                claim.party = version.party(&self.cid);
            }
        }
        self.set_claims(claims);
    }
}

/// Rejects a published name that would need quoting in a URL or a command, or that could be taken
/// for a CID.
pub fn check_published_name(name: &str) -> Result<(), ValueError> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_well_formed = name.bytes().next().is_some_and(is_plain)
        && name
            .bytes()
            .all(|byte| is_plain(byte) || b"-_.".contains(&byte));
    if name.len() > MAX_NAME_BYTES || !is_well_formed {
        let shown: String = name.chars().take(2 * MAX_NAME_BYTES).collect();
        return Err(ValueError::PublishedName(shown));
    }

    match parse_cid(name) {
        Ok(_) => Err(ValueError::NameIsCid(name.to_owned())),
        Err(_) => Ok(()),
    }
}
