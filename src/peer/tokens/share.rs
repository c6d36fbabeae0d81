//! A share as its token's record describes it. There is no I/O here.

use cluster_api::{Error, Result};
use cluster_types::go::query::path_escape_raw;
use cluster_types::go::time::Time;
use cluster_types::{
    Cid, Claim, ContentPath, Party, Pin, PublishedName, Token, parse_cid, parse_content_path,
};
use wire::tokens::{NameMark, Record, ShareEnding, ShareSource, ShareState};

use crate::tokens::MAX_SHARE_BYTES;

/// A share.
#[derive(Debug, Clone)]
pub struct Share {
    pub token: Token,
    /// `None` if an earlier release has stored the share.
    pub state: Option<ShareState>,
    pub root: Root,
    /// The names that lead from the root to what is shared.
    pub segments: Vec<Vec<u8>>,
}

/// Where the path of a share starts.
#[derive(Debug, Clone)]
pub enum Root {
    Cid(Cid),
    /// The current version of a published name.
    Name(String),
}

/// What the visitor of a share may read.
pub struct OpenShare {
    pub path: ContentPath,
    /// The CID at `path`, if the share keeps it by a claim.
    pub content: Option<Cid>,
}

impl OpenShare {
    /// Returns whether a path is the shared one, or lies below it.
    pub fn covers(&self, path: &ContentPath) -> bool {
        path.root == self.path.root && path.segments.starts_with(&self.path.segments)
    }

    /// Returns where to find a path below the shared one, if the pin of its root is gone.
    pub fn stored_path(&self, path: &ContentPath) -> ContentPath {
        let below = path.segments.strip_prefix(&self.path.segments[..]);
        match self.content.zip(below) {
            Some((root, below)) => ContentPath {
                root,
                segments: below.to_vec(),
            },
            None => path.clone(),
        }
    }
}

impl Share {
    /// Returns `None` if the record is not that of a share.
    pub fn of(record: &Record) -> Option<Self> {
        let share = record.share.as_str();
        let (first, below) = share.split_once('/').unwrap_or((share, ""));
        let root = match parse_cid(first) {
            _ if first.is_empty() => return None,
            Ok(cid) => Root::Cid(cid),
            Err(_) => Root::Name(first.to_owned()),
        };

        let path = parse_content_path(&format!("bafkqaaa/{below}")).ok()?;
        Some(Self {
            token: record.token.clone(),
            state: record.link.clone(),
            root,
            segments: path.segments,
        })
    }

    /// Returns what the share was made from. Until a peer has derived more, that is its pin.
    pub fn source(&self) -> ShareSource {
        match (&self.state, &self.root) {
            (Some(state), _) => state.source.clone(),
            (None, Root::Name(name)) => ShareSource::Latest {
                name: name.clone(),
                since: NameMark::default(),
            },
            (None, Root::Cid(_)) => ShareSource::Pin {
                owner: Party::users(),
            },
        }
    }

    pub fn ending(&self) -> Option<&ShareEnding> {
        self.state.as_ref()?.ending.as_ref()
    }

    /// Returns the published name with which the share ends.
    pub fn name(&self) -> Option<String> {
        match self.source() {
            ShareSource::Pin { .. } => None,
            ShareSource::Version { name, .. } | ShareSource::Latest { name, .. } => Some(name),
        }
    }

    /// Returns whether a name is the one that the share was made for. A name that was removed and
    /// used again has only later versions, which are numbered from 1.
    pub fn belongs_to(&self, name: &PublishedName) -> bool {
        let (ShareSource::Version { since, .. } | ShareSource::Latest { since, .. }) =
            self.source()
        else {
            return false;
        };
        let NameMark(number, id) = since;

        let claims = || name.versions.iter().flat_map(|version| &version.claims);
        let has_restarted = claims().any(|claim| claim.number < number.max(2));
        id == 0 || !has_restarted || claims().any(|claim| claim.id <= id)
    }

    /// Returns the CID that the share keeps by a claim of its own.
    pub fn content(&self) -> Option<Cid> {
        match &self.state.as_ref()?.source {
            ShareSource::Version { content, .. } => parse_cid(content).ok(),
            _ => None,
        }
    }

    /// Returns the CID of the pin that must keep the share's content.
    pub fn anchor(&self) -> Option<Cid> {
        match &self.root {
            Root::Cid(root) => self.content().or(Some(*root)),
            Root::Name(_) => None,
        }
    }

    /// Returns the share's path in a version, or in its pin.
    pub fn path_in(&self, root: Cid) -> ContentPath {
        ContentPath {
            root,
            segments: self.segments.clone(),
        }
    }

    /// Returns the claims on the pin of the share's anchor that keep the share alive.
    pub fn claims_on(&self, pin: &Pin) -> Vec<Claim> {
        let mut claims = pin.claims();
        match self.state.as_ref().map(|state| &state.source) {
            Some(ShareSource::Pin { owner }) => claims.retain(|claim| is_owner(claim, owner)),
            Some(ShareSource::Version { name, .. }) => {
                let own = Party::share(name, &self.token.id);
                claims.retain(|claim| claim.party == own);
            }
            Some(ShareSource::Latest { .. }) => claims.clear(),
            None => {}
        }
        claims
    }

    pub fn is_kept_by(&self, pin: &Pin) -> bool {
        !self.claims_on(pin).is_empty()
    }

    /// Returns the share with the state that follows its present one.
    pub fn with_ending(self, ending: Option<ShareEnding>) -> (Self, ShareState) {
        let revision = self.state.as_ref().map_or(0, |state| state.revision);
        let state = ShareState {
            // The creator's own state, which may still arrive, has the revision 1.
            revision: revision.max(1).saturating_add(1),
            ending,
            source: self.source(),
        };
        (self, state)
    }
}

pub fn mark_of(name: Option<&PublishedName>) -> NameMark {
    let versions = name.iter().flat_map(|name| &name.versions);
    let claims = versions.flat_map(|version| &version.claims);
    let newest = claims.max_by_key(|claim| claim.id);
    newest.map_or(NameMark::default(), |claim| {
        NameMark(claim.number, claim.id)
    })
}

fn is_owner(claim: &Claim, owner: &Party) -> bool {
    let has_party = claim.party == *owner || claim.party == Party::users();
    has_party && !claim.is_given_up()
}

/// Returns when the expiry of `pin` ends a share, if it does.
pub fn expiry_of(source: &ShareSource, pin: &Pin) -> Option<Time> {
    let ShareSource::Pin { owner } = source else {
        return None;
    };

    let mut claims = pin.claims();
    claims.retain(|claim| is_owner(claim, owner));
    let times = claims.iter().map(|claim| claim.options.expire_at);
    times
        .reduce(cluster_types::later_expiry)
        .filter(|at| at.unix() > 0)
}

/// Returns the text by which a record names what is shared.
pub fn share_text(source: &ShareSource, path: &ContentPath) -> Result<String> {
    let root = match source {
        ShareSource::Latest { name, .. } => name.clone(),
        _ => path.root.to_string(),
    };

    for escape in [path_escape_raw, escape_ascii] {
        let names = path.segments.iter().map(|name| escape(name));
        let parts: Vec<String> = [root.clone()].into_iter().chain(names).collect();
        let text = parts.join("/");
        if text.len() <= MAX_SHARE_BYTES {
            return Ok(text);
        }
    }

    Err(Error::bad_request(format!(
        "the path of a link has at most {MAX_SHARE_BYTES} bytes; share a directory above it"
    )))
}

/// Escapes a name, but leaves its letters outside ASCII, which would take three times the space.
fn escape_ascii(name: &[u8]) -> String {
    let mut text = String::new();
    for chunk in name.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if letter.is_ascii() || !letter.is_alphanumeric() {
                text += &path_escape_raw(letter.to_string().as_bytes());
            } else {
                text.push(letter);
            }
        }
        text += &path_escape_raw(chunk.invalid());
    }
    text
}

#[cfg(test)]
mod tests {
    use cluster_types::NameVersion;
    use cluster_types::testing::chance::Chance;

    use super::*;

    #[test]
    fn name_that_was_used_again_is_another_one() {
        let name_with = |versions: &[(u64, u64)]| {
            let mut name = PublishedName::without_versions("docs");
            for (number, id) in versions {
                let mut claim = cluster_types::VersionClaim::default();
                claim.number = *number;
                claim.id = *id;
                name.versions
                    .push(NameVersion::new(claim, Cid::default(), (1, 1)));
            }
            name
        };
        let share_to = |name: &PublishedName| Share {
            token: serde_json::from_str(
                r#"{"id":"","name":"","scope":"read","created_at":"2027-01-01T00:00:00Z"}"#,
            )
            .unwrap(),
            state: Some(ShareState {
                revision: 1,
                ending: None,
                source: ShareSource::Latest {
                    name: name.name.clone(),
                    since: mark_of(Some(name)),
                },
            }),
            root: Root::Name(name.name.clone()),
            segments: Vec::new(),
        };

        let share = share_to(&name_with(&[(4, 40), (3, 30)]));

        assert!(share.belongs_to(&name_with(&[(5, 50), (3, 30)])));
        assert!(share.belongs_to(&name_with(&[(9, 90), (8, 80)])));
        assert!(!share.belongs_to(&name_with(&[(3, 70), (2, 60)])));
        assert!(!share_to(&name_with(&[(1, 10)])).belongs_to(&name_with(&[(1, 20)])));
    }

    #[test]
    fn share_covers_only_its_path_and_what_is_below() {
        let path = |text: &str| parse_content_path(text).unwrap();
        let share = OpenShare {
            path: path("bafkqaaa/a"),
            content: None,
        };

        assert!(share.covers(&path("bafkqaaa/a")) && share.covers(&path("bafkqaaa/a/b")));
        for outside in ["bafkqaaa", "bafkqaaa/ab", "bafkqabtimvwgy3yk/a"] {
            assert!(!share.covers(&path(outside)), "{outside}");
        }
    }

    #[test]
    fn long_path_is_read_as_it_was_written() {
        let source = ShareSource::Pin {
            owner: Party::users(),
        };
        let mut chance = Chance::new(134);
        for _ in 0..1000 {
            let mut relative = "文".repeat(70).into_bytes();
            relative.extend((0..12).map(|_| chance.pick(b"/%2Ff a+?\xff\xe6\x96\x87")));
            let path = ContentPath::below("bafkqaaa".parse().unwrap(), &relative);

            let text = share_text(&source, &path).unwrap();

            assert_eq!(parse_content_path(&text), Ok(path));
        }
    }
}
