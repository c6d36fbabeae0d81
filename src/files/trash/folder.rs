//! A removed folder, as a pure function of its claims.

use std::collections::BTreeMap;

use cluster_types::go::time::Time;
use cluster_types::{
    Cid, Claim, FolderHold, LINEAGE_KEY, Lineage, NameVersion, Party, Pin, PublishedName, Title,
    VersionClaim,
};
use folders::{HISTORY, expiry_of_day, time_of};

use super::id::folder_id;

/// A folder or a site in the trash.
#[derive(Clone)]
pub(super) struct TrashedFolder {
    pub(super) trash_id: String,
    /// The stamp in its wrapped claims. `None` if only the log of removed pins has the folder.
    pub(super) stamp: Option<u64>,
    pub(super) removed_at: Time,
    /// Its pins, with only its own claims as they were before the removal.
    pub(super) pins: Vec<Pin>,
    pub(super) published: PublishedName,
    /// The version that its readers have seen last.
    pub(super) last: NameVersion,
}

/// What a live folder has to do with a removed one of the same ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    Unrelated,
    /// They share a version, because a removal or a restore is not complete.
    Overlapping,
    /// The live one has a change that was made concurrently with the removal.
    Continued,
}

impl TrashedFolder {
    /// Returns `None` if the pins have no version.
    pub(super) fn new(pins: Vec<Pin>, stamp: Option<u64>, removed_at: Time) -> Option<Self> {
        let published = PublishedName::from_pins(&pins).pop()?;
        let shown = published.latest.as_ref().or(published.current.as_ref());
        let last = shown.or(published.versions.first())?.clone();

        Some(Self {
            trash_id: folder_id(published.id(), stamp.unwrap_or(last.stamp)),
            stamp,
            removed_at,
            pins,
            published,
            last,
        })
    }

    /// Finds the folders whose wrapped claims are among some pins, the latest removal first.
    pub(super) fn all_in(pins: &[Pin], now: Time) -> Vec<Self> {
        let mut folders: BTreeMap<(u64, String), Vec<Pin>> = BTreeMap::new();
        for pin in pins {
            let mut claims: BTreeMap<(u64, String), Vec<Claim>> = BTreeMap::new();
            for claim in pin.claims().into_iter().filter(|it| !it.is_expired_at(now)) {
                if let Some((claim, stamp)) = unwrapped(claim)
                    && let Some(id) = owner_of(&claim.party, &pin.cid)
                {
                    claims.entry((stamp, id)).or_default().push(claim);
                }
            }

            for (removal, own) in claims {
                folders.entry(removal).or_default().push(pin.with_only(own));
            }
        }

        let folders = folders.into_iter().rev();
        folders
            .filter_map(|((stamp, _), pins)| Self::new(pins, Some(stamp), exact_time(stamp)))
            .collect()
    }

    pub(super) fn id(&self) -> &str {
        self.published.id()
    }

    pub(super) fn name(&self) -> &str {
        self.name_under(self.id())
    }

    /// Returns the name that its versions would give it under another ID.
    pub(super) fn name_under<'a>(&'a self, id: &'a str) -> &'a str {
        self.published.title().map_or(id, |title| &title.name)
    }

    /// Returns the pin of its last version, named `NAME@NUMBER`.
    pub(super) fn last_pin(&self, name: &str) -> Pin {
        let cid = self.last.cid;
        let found = self.pins.iter().find(|pin| pin.cid == cid);
        let mut pin = found.cloned().unwrap_or_else(|| Pin::new(cid));
        pin.options.name = format!("{name}@{}", self.last.version);
        pin
    }

    pub(super) fn relation_to(&self, live: &PublishedName) -> Relation {
        let own = &self.published.versions;
        if live.id() != self.id() {
            return Relation::Unrelated;
        }
        if live.versions.iter().any(|it| has_version(own, it)) {
            return Relation::Overlapping;
        }

        let claims = own.iter().flat_map(|version| &version.claims);
        let stamps: Vec<u64> = claims.map(|claim| claim.stamp).collect();
        let last_stamp = stamps.iter().copied().max();
        let records = || live.versions.iter().filter_map(|it| it.lineage.as_ref());
        let is_created_anew = live.versions.iter().any(|it| it.version == 1)
            || records().any(|record| record.born > last_stamp);
        let mut parents = records().flat_map(|record| &record.parents);

        if !is_created_anew && parents.any(|parent| stamps.contains(parent)) {
            Relation::Continued
        } else {
            Relation::Unrelated
        }
    }

    /// Returns its pins as those of a folder with this ID, and with a new title if one is given.
    pub(super) fn pins_under(&self, id: &str, title: Option<&Title>) -> Vec<Pin> {
        let name = title.map_or(self.name_under(id), |title| &title.name);
        let old_prefixes = [self.name(), self.id()].map(|old| format!("{old}@"));

        map_claims(&self.pins, |cid, mut claim| {
            claim.party = party_under(id, &claim.party, cid)?;
            let mut prefixes = old_prefixes.iter();
            if let Some(rest) = prefixes.find_map(|old| claim.options.name.strip_prefix(old)) {
                claim.options.name = format!("{name}@{rest}");
            }

            if let (Some(mut lineage), Some(title)) = (Lineage::of(&claim), title) {
                lineage.title = Some(title.clone());
                let metadata = claim.options.metadata.get_or_insert_default();
                metadata.insert(LINEAGE_KEY.to_owned(), lineage.to_text());
            }
            Some(claim)
        })
    }
}

/// Returns whether a version is among some of the same ID. A deletion may have changed its CID.
pub(super) fn has_version(versions: &[NameVersion], wanted: &NameVersion) -> bool {
    let mut versions = versions.iter();
    versions.any(|it| it.version == wanted.version && it.id == wanted.id)
}

/// Returns the ID of the folder that has a claim of this party on `cid`.
pub(super) fn owner_of(party: &Party, cid: &Cid) -> Option<String> {
    match VersionClaim::of(party, cid) {
        Some(version) => Some(version.name),
        None => FolderHold::of(party).map(|(id, _)| id.to_owned()),
    }
}

/// Returns the pins with only the claims of one live folder.
pub(super) fn pins_of(id: &str, pins: &[Pin]) -> Vec<Pin> {
    map_claims(pins, |cid, claim| {
        (owner_of(&claim.party, cid)? == id).then_some(claim)
    })
}

/// Returns the pins that keep the claims on `pins` in the trash.
pub(super) fn wrapped(pins: &[Pin], stamp: u64) -> Vec<Pin> {
    let expire_at = time_of(stamp.saturating_add(HISTORY));
    map_claims(pins, |_, mut claim| {
        if claim.is_expired_at(time_of(stamp)) {
            return None;
        }

        let own = claim.options.expire_at;
        claim.options.expire_at = if own.is_zero() {
            expire_at
        } else {
            own.min(expire_at)
        };
        claim.party = claim.party.in_removed_folder(stamp);
        Some(claim)
    })
}

/// Returns the claim that a wrapped one stands for, and the stamp of the removal.
fn unwrapped(mut claim: Claim) -> Option<(Claim, u64)> {
    let (party, stamp) = claim.party.as_removed_folder()?;
    claim.options.expire_at = match FolderHold::of(&party) {
        Some((_, FolderHold::History(day) | FolderHold::Journal(day))) => expiry_of_day(day),
        _ => Time::ZERO,
    };
    claim.party = party;
    Some((claim, stamp))
}

/// The pins of a folder, in the groups that are written or ended together.
#[derive(Default)]
pub(super) struct Stages {
    /// The current version, and those that wait to replace it.
    pub(super) newest: Vec<Pin>,
    pub(super) older: Vec<Pin>,
    /// The journal, the packs, and what only holds keep.
    pub(super) history: Vec<Pin>,
}

impl Stages {
    /// Divides pins that have only the claims of `folder`.
    pub(super) fn of(folder: &PublishedName, pins: Vec<Pin>) -> Self {
        let current = folder.current.as_ref().map_or(0, |it| it.stamp);
        let mut stages = Self::default();
        for pin in pins {
            let stamp = pin.version_claims().map(|claim| claim.stamp).max();
            match stamp {
                Some(stamp) if stamp >= current => stages.newest.push(pin),
                Some(_) => stages.older.push(pin),
                None => stages.history.push(pin),
            }
        }
        stages
    }

    /// A reader never sees an older version, or a version without its history.
    pub(super) fn in_order_of_writing(self) -> [Vec<Pin>; 3] {
        [self.history, self.newest, self.older]
    }

    /// The folder is there until the end, so that an interrupted request can be repeated.
    pub(super) fn in_order_of_ending(self) -> [Vec<Pin>; 3] {
        [self.older, self.history, self.newest]
    }
}

fn party_under(id: &str, party: &Party, cid: &Cid) -> Option<Party> {
    let Some(mut version) = VersionClaim::of(party, cid) else {
        return FolderHold::of(party).map(|(_, hold)| hold.party(id));
    };
    id.clone_into(&mut version.name);
    Some(version.party(cid))
}

/// Replaces or drops each claim, and drops the pins that have none left.
fn map_claims(pins: &[Pin], change: impl Fn(&Cid, Claim) -> Option<Claim>) -> Vec<Pin> {
    let mut changed = Vec::new();
    for pin in pins {
        let claims = pin.claims().into_iter();
        let claims: Vec<Claim> = claims.filter_map(|it| change(&pin.cid, it)).collect();
        if !claims.is_empty() {
            changed.push(pin.with_only(claims));
        }
    }
    changed
}

/// Converts a stamp to a time that keeps the order of removals within one second.
pub(super) fn exact_time(stamp: u64) -> Time {
    Time::from_unix_nanos(i64::try_from(stamp.saturating_mul(1000)).unwrap_or(0))
}
