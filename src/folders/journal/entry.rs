//! The entries of the journal, as they are stored in JSON.

use cluster_types::internal::as_text;
use cluster_types::{Cid, VersionVector};
use ipld::edit::Item;
use serde::{Deserialize, Serialize};

use crate::path::Names;

/// Writes names as in [`cluster_types::byte_text`].
mod names {
    use cluster_types::byte_text;
    use serde::{Deserialize as _, Deserializer, Serializer};

    use crate::path::Names;

    pub(super) fn serialize<S: Serializer>(names: &Names, out: S) -> Result<S::Ok, S::Error> {
        out.collect_seq(names.iter().map(|name| byte_text::from_bytes(name)))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Names, D::Error> {
        let texts = Vec::<String>::deserialize(input)?;
        Ok(texts.iter().map(|it| byte_text::to_bytes(it)).collect())
    }
}

/// A file or a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    #[serde(with = "as_text")]
    pub cid: Cid,
    /// The size of all its blocks.
    pub tsize: u64,
}

impl From<Item> for Content {
    fn from(Item { cid, tsize }: Item) -> Self {
        Self { cid, tsize }
    }
}

impl From<Content> for Item {
    fn from(Content { cid, tsize }: Content) -> Self {
        Self { cid, tsize }
    }
}

/// A version at which entries begin or end. The stamp 0 stands for the time before the folder.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stop {
    pub(crate) stamp: u64,
    pub(crate) number: u64,
}

/// What a path has had before and after. The journal keeps the former content.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Line {
    #[serde(with = "names")]
    pub(crate) path: Names,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) before: Option<Content>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) after: Option<Content>,
}

impl Line {
    pub(crate) fn new(path: Names, before: Option<Item>, after: Option<Item>) -> Self {
        Self {
            path,
            before: before.map(Content::from),
            after: after.map(Content::from),
        }
    }
}

/// Something that has happened to a file or a directory, and that its contents alone do not show.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Identifies the event. It has only letters and digits.
    pub key: String,
    #[serde(with = "names")]
    pub path: Names,
    pub kind: EventKind,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// It has got another path in the folder.
    Moved {
        #[serde(with = "names")]
        to: Names,
    },
    /// It has gone to the trash, by a removal or because a move has replaced it.
    Removed { content: Content, is_replaced: bool },
    /// It has gone to another folder.
    Left,
    /// It has come from the event with the key `source`: a removal in this folder, or the departure
    /// from the one with the ID `folder`.
    Arrived {
        source: String,
        folder: Option<String>,
    },
}

/// A content at a path.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct FileAt {
    #[serde(with = "names")]
    pub(crate) path: Names,
    #[serde(with = "as_text")]
    pub(crate) cid: Cid,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Kind {
    /// Requests have made the version, and have recorded all its events.
    Change,
    /// Changes whose events are inferred: those of release 0.4.0, or of versions that it has thinned.
    Inferred,
    Merge,
    Publication,
    /// A return to the version with this stamp.
    Rollback(u64),
    /// Its one line keeps the whole earlier version, whose vector this is, for a merge.
    Ancestor(VersionVector),
    /// These were deleted for good while a member was out of reach. The folder had this vector.
    Deletion(VersionVector, Vec<FileAt>),
}

/// Identifies an entry by its later stamp, its earlier stamp and its purpose.
pub(crate) type Key = (u64, u64, u8);

/// How the version `to` differs from the version `from`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) from: Stop,
    pub(crate) to: Stop,
    pub(crate) kind: Kind,
    /// The ID of a token.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) author: String,
    /// In the order of their paths, of which none is below another. `None` if the earlier version
    /// has been given up.
    pub(crate) lines: Option<Vec<Line>>,
    /// In the order in which they have happened.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) events: Vec<Event>,
    /// Whether the entry was stored before its version, which may then have failed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_tentative: bool,
    /// Counts the deletions that have changed the entry. The highest revision counts.
    #[serde(default)]
    pub(crate) revision: u32,
}

impl Entry {
    pub(crate) const fn new(from: Stop, to: Stop, kind: Kind, lines: Option<Vec<Line>>) -> Self {
        Self {
            from,
            to,
            kind,
            author: String::new(),
            lines,
            events: Vec::new(),
            is_tentative: false,
            revision: 0,
        }
    }

    pub(crate) const fn key(&self) -> Key {
        let purpose = match self.kind {
            Kind::Ancestor(_) => 1,
            Kind::Deletion(..) => 2,
            _ => 0,
        };
        (self.to.stamp, self.from.stamp, purpose)
    }

    /// Returns whether the entry leads from one version to the next.
    pub(crate) const fn is_step(&self) -> bool {
        self.key().2 == 0
    }

    pub(crate) fn lines(&self) -> &[Line] {
        self.lines.as_deref().unwrap_or_default()
    }

    /// Returns the line of a path, or of a directory above it.
    pub(crate) fn line_over(&self, path: &[Vec<u8>]) -> Option<&Line> {
        let lines = self.lines();
        let n_before = lines.partition_point(|line| line.path[..] <= *path);
        let last = lines[..n_before].last();
        last.filter(|line| path.starts_with(&line.path))
    }

    /// Returns the lines inside a directory.
    pub(crate) fn lines_below(&self, path: &[Vec<u8>]) -> &[Line] {
        let lines = self.lines();
        let later = &lines[lines.partition_point(|line| line.path[..] <= *path)..];
        &later[..later.partition_point(|line| line.path.starts_with(path))]
    }

    /// Returns the content that the entry keeps.
    pub(super) fn kept(&self) -> impl Iterator<Item = Content> {
        let removed = self.events.iter().filter_map(Event::removed_content);
        let replaced = self.lines().iter().filter_map(|line| line.before);
        replaced.chain(removed)
    }
}

impl Event {
    /// Returns the key of the event that has `n` others before it in a request.
    pub(crate) fn key_in(request: u64, n: usize) -> String {
        format!("{request:016x}{n:x}")
    }

    /// Returns the ID of the request, if the key is from [`Self::key_in`].
    pub(crate) fn request(&self) -> Option<u64> {
        u64::from_str_radix(self.key.get(..16)?, 16).ok()
    }

    /// Returns its path, and for a move the target.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Names> {
        let target = match &self.kind {
            EventKind::Moved { to } => Some(to),
            _ => None,
        };
        [&self.path].into_iter().chain(target)
    }

    /// Returns what has gone to the trash, if this is a removal.
    pub const fn removed_content(&self) -> Option<Content> {
        match self.kind {
            EventKind::Removed { content, .. } => Some(content),
            _ => None,
        }
    }
}
