//! What a version of a folder records about the versions that it builds on.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{CLAIM_PREFIX, Claim, Party};

/// The metadata key of a version's claim whose value is its [`Lineage`].
pub const LINEAGE_KEY: &str = "folder-lineage";

const FOLDER: &str = "successor/folder/";

/// Release 0.4.0 ends the holds below [`FOLDER`] that it does not know, and leaves these alone.
const JOURNAL: &str = "successor/journal/";

/// For each writer, the stamp of its last change that a version contains.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VersionVector(BTreeMap<String, u64>);

impl VersionVector {
    /// Returns the stamp of a writer, or 0.
    pub fn get(&self, writer: &str) -> u64 {
        self.0.get(writer).copied().unwrap_or(0)
    }

    /// Returns the writers and their stamps.
    pub fn entries(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(writer, stamp)| (&**writer, *stamp))
    }

    /// Raises the stamp of a writer.
    pub fn advance(&mut self, writer: &str, stamp: u64) {
        if stamp > self.get(writer) {
            self.0.insert(writer.to_owned(), stamp);
        }
    }

    /// Returns whether this vector has every change that `other` has.
    pub fn contains(&self, other: &Self) -> bool {
        other.entries().all(|(writer, at)| self.get(writer) >= at)
    }

    /// Returns the changes that either vector has.
    #[must_use]
    pub fn join(mut self, other: &Self) -> Self {
        for (writer, stamp) in other.entries() {
            self.advance(writer, stamp);
        }
        self
    }

    /// Returns the changes that both vectors have.
    #[must_use]
    pub fn meet(&self, other: &Self) -> Self {
        let mut common = Self::default();
        for (writer, stamp) in self.entries() {
            common.advance(writer, stamp.min(other.get(writer)));
        }
        common
    }
}

/// The record of a version of a folder. It is metadata of the version's claim, which Go peers
/// keep.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Lineage {
    /// The number of the version.
    pub number: u64,
    /// The stamp of the claim. Earlier releases have copied the record to rollbacks with others.
    pub stamp: u64,
    /// The changes that the version contains or replaces.
    pub seen: VersionVector,
    /// Whether the version is a change or a merge of earlier ones, and no whole publication or
    /// rollback.
    pub is_change: bool,
    /// The number of versions to keep. Without one, they are kept by age.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep: Option<u32>,
    /// The IDs of the requests that the version has applied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub requests: Vec<u64>,
    /// The roots of the uploads of those requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub uploads: Vec<String>,
    /// The stamps of the versions that it was made from. Release 0.4.0 has not recorded them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<u64>,
    /// The highest number before a publication or a rollback. The latter keeps its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_number: Option<u64>,
    /// The stamp of the folder's first version, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub born: Option<u64>,
    /// The name of the folder, unless that has always been its ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub title: Option<Title>,
    /// The ID of the token whose requests the version has applied.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub author: String,
    /// Whether the version has moved or removed something, and so has an entry in the journal from
    /// the start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_events: bool,
}

/// A name that a folder was given. Of the titles in its versions, the greatest counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Title {
    /// The stamp of the request that gave the name.
    pub stamp: u64,
    /// The name.
    pub name: String,
}

impl Lineage {
    /// Reads the record in a claim.
    pub fn of(claim: &Claim) -> Option<Self> {
        let text = claim.options.metadata.as_ref()?.get(LINEAGE_KEY)?;
        serde_json::from_str(text).ok()
    }

    /// Returns the value of [`LINEAGE_KEY`].
    pub fn to_text(&self) -> String {
        String::from_utf8_lossy(&crate::go::json::to_vec(self)).into_owned()
    }
}

/// A claim of a folder that holds content. Its party has the form of a successor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum FolderHold {
    /// It keeps the version with this stamp.
    Version(u64),
    /// It keeps a pack of release 0.4.0: the files that were removed or replaced on this day since
    /// 1970.
    History(u64),
    /// It keeps a part of the journal of this day since 1970.
    Journal(u64),
}

impl FolderHold {
    /// Returns the prefixes of the metadata keys of one folder's holds, or of all.
    pub fn key_prefixes(id: Option<&str>) -> [String; 2] {
        [FOLDER, JOURNAL].map(|kind| match id {
            Some(id) => format!("{CLAIM_PREFIX}{kind}{id}/"),
            None => format!("{CLAIM_PREFIX}{kind}"),
        })
    }

    /// Returns the party of this hold for the folder `name`.
    pub fn party(self, name: &str) -> Party {
        Party(match self {
            Self::Version(stamp) => format!("{FOLDER}{name}/version/{stamp}"),
            Self::History(day) => format!("{FOLDER}{name}/history/{day}"),
            Self::Journal(day) => format!("{JOURNAL}{name}/{day}"),
        })
    }

    /// Returns the name and the hold that a party stands for.
    pub fn of(party: &Party) -> Option<(&str, Self)> {
        if let Some(rest) = party.0.strip_prefix(JOURNAL) {
            let (name, day) = rest.split_once('/')?;
            return Some((name, Self::Journal(day.parse().ok()?)));
        }

        let (name, hold) = party.0.strip_prefix(FOLDER)?.split_once('/')?;
        let hold = match hold.split_once('/')? {
            ("version", stamp) => Self::Version(stamp.parse().ok()?),
            ("history", day) => Self::History(day.parse().ok()?),
            _ => return None,
        };
        Some((name, hold))
    }
}
