//! Keeps an archived folder apart from another one that has its ID or its name in the cluster.
//!
//! Versions with one ID are taken for one history, in which the later ones replace the earlier. So
//! such a folder is restored as `NAME-restored`, where a repeated restore finds it again.

use std::collections::HashMap;

use cluster_client::Result;
use cluster_types::spellings::composed;
use cluster_types::{
    Claim, FolderHold, LINEAGE_KEY, Lineage, MAX_NAME_BYTES, NameVersion, Pin, PublishedName,
    VersionClaim,
};

use crate::target::Target;

/// Maximum length of an ID, as [`cluster_types::check_published_name`] has it.
const MAX_ID_BYTES: usize = 63;

/// The ID and the name under which a folder is restored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) id: String,
    pub(crate) name: String,
}

impl Place {
    /// Returns the place that a folder tries at an attempt. The first, 0, is its own.
    fn of(folder: &PublishedName, attempt: u32) -> Self {
        let suffix = match attempt {
            0 => String::new(),
            1 => "-restored".to_owned(),
            _ => format!("-restored-{attempt}"),
        };
        let extended = |text: &str, limit: usize| {
            let n_kept = text.floor_char_boundary(limit - suffix.len());
            format!("{}{suffix}", &text[..n_kept])
        };

        let id = extended(folder.id(), MAX_ID_BYTES);
        let name = match folder.title() {
            Some(title) => extended(&title.name, MAX_NAME_BYTES),
            None => id.clone(),
        };
        Self { id, name }
    }

    fn is_used_by(&self, folder: &PublishedName) -> bool {
        self.id == folder.id() || composed(&self.name) == composed(name_of(folder))
    }

    /// Gives a claim of the folder this name.
    fn retitle(&self, claim: &mut Claim) {
        if let Some((_, end)) = claim.options.name.rsplit_once('@') {
            claim.options.name = format!("{}@{end}", self.name);
        }

        if let Some(mut lineage) = Lineage::of(claim)
            && let Some(title) = &mut lineage.title
        {
            title.name.clone_from(&self.name);
            let metadata = claim.options.metadata.get_or_insert_default();
            metadata.insert(LINEAGE_KEY.to_owned(), lineage.to_text());
        }
    }
}

/// The places of the folders that cannot have their own, by their archived IDs.
#[derive(Default)]
pub(crate) struct Relocations(HashMap<String, Place>);

impl Relocations {
    pub(crate) async fn find(
        target: &impl Target,
        archived: &[PublishedName],
        live: &[PublishedName],
    ) -> Result<Self> {
        let mut places = HashMap::new();
        for folder in archived {
            if fits(target, folder, &Place::of(folder, 0), live).await? {
                continue;
            }

            for attempt in 1.. {
                let place = Place::of(folder, attempt);
                let is_spoken_for = archived.iter().any(|other| place.is_used_by(other))
                    || places.values().any(|other: &Place| other.id == place.id);
                if !is_spoken_for && fits(target, folder, &place, live).await? {
                    places.insert(folder.id().to_owned(), place);
                    break;
                }
            }
        }
        Ok(Self(places))
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Place> {
        self.0.get(id)
    }

    /// Returns the ID that an archived folder has in the cluster.
    pub(crate) fn id_of<'a>(&'a self, id: &'a str) -> &'a str {
        self.get(id).map_or(id, |place| &place.id)
    }

    /// Moves the versions and holds on a pin to the places of their folders.
    pub(crate) fn apply(&self, pin: &mut Pin) {
        if self.0.is_empty() {
            return;
        }

        let mut claims = pin.claims();
        let mut is_changed = false;
        for claim in &mut claims {
            let (party, place) = if let Some(mut version) = VersionClaim::of(&claim.party, &pin.cid)
                && let Some(place) = self.get(&version.name)
            {
                version.name.clone_from(&place.id);
                (version.party(&pin.cid), place)
            } else if let Some((id, hold)) = FolderHold::of(&claim.party)
                && let Some(place) = self.get(id)
            {
                (hold.party(&place.id), place)
            } else {
                continue;
            };

            claim.party = party;
            place.retitle(claim);
            is_changed = true;
        }

        if is_changed {
            pin.set_claims(claims);
        }
    }
}

/// Returns the name of a folder, whether it was read from pins or from the REST API.
pub(crate) fn name_of(folder: &PublishedName) -> &str {
    folder.title().map_or(&folder.name, |title| &title.name)
}

/// Returns whether a place is free, or has the archived folder already.
async fn fits(
    target: &impl Target,
    archived: &PublishedName,
    place: &Place,
    live: &[PublishedName],
) -> Result<bool> {
    // A followed name is listed before it has a version.
    let mut live = live.iter().filter(|other| !other.versions.is_empty());
    match live.clone().find(|other| other.id() == place.id) {
        Some(other) if place.id == archived.id() && are_sites([archived, other]) => Ok(true),
        Some(other) => is_same_folder(target, archived, other).await,
        None => Ok(!live.any(|other| place.is_used_by(other))),
    }
}

/// Versions of sites are whole publications, so they can be in one list whatever their origin.
fn are_sites(names: [&PublishedName; 2]) -> bool {
    let has_no_record = |name: &&PublishedName| name.latest.is_none() && name.title().is_none();
    names.iter().all(has_no_record)
}

async fn is_same_folder(
    target: &impl Target,
    archived: &PublishedName,
    live: &PublishedName,
) -> Result<bool> {
    let is_archived = |own: &NameVersion| {
        let mut versions = archived.versions.iter();
        versions.any(|other| (other.version, &other.id) == (own.version, &own.id))
    };
    if live.versions.iter().any(is_archived) {
        return Ok(true);
    }

    // The REST API lists versions without their records.
    let mut pins = Vec::new();
    for version in live.latest.iter().chain(live.versions.last()) {
        pins.extend(target.existing_pin(version.cid).await?);
    }
    let recorded = PublishedName::from_pins(&pins);
    let recorded = recorded.iter().find(|folder| folder.id() == live.id());
    if let Some(born) = recorded.and_then(born) {
        return Ok(self::born(archived) == Some(born));
    }

    // Release 0.4.0 has not recorded the first version, so only the order of the others can tell.
    let last = |folder: &PublishedName| folder.versions.first().map(|it| (it.version, it.stamp));
    let both = last(archived).zip(last(live));
    Ok(both.is_some_and(|(archived, live)| archived.0 < live.0 && archived.1 < live.1))
}

/// Returns the stamp of the first version of a folder that was read from pins, if it is known.
fn born(folder: &PublishedName) -> Option<u64> {
    let mut stamps = Vec::new();
    for version in &folder.versions {
        stamps.extend(version.lineage.as_ref().and_then(|lineage| lineage.born));

        let first = version.claims.iter().filter(|claim| claim.number == 1);
        stamps.extend(first.map(|claim| claim.stamp.min(claim.id)));
    }
    stamps.into_iter().min()
}
