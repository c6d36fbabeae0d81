//! A share as its token's record describes it. There is no I/O here.

use cluster_api::{Error, Result};
use cluster_types::go::query::path_escape_raw;
use cluster_types::go::time::Time;
use cluster_types::{
    Cid, Claim, ContentPath, Party, Pin, PublishedName, Token, byte_text, parse_cid,
    parse_content_path,
};
use wire::tokens::{
    MovedShare, NameMark, Record, ShareEnding, SharePlace, ShareSource, ShareState,
};

use crate::tokens::MAX_SHARE_BYTES;

/// Follows the token's ID in the party of a moved share. Release 0.4.0 finds no such token, and so
/// leaves the claim alone.
const MOVED_SUFFIX: &str = "/moved";

/// A share. Changes take effect through [`Tokens::update_shares`](super::Tokens::update_shares).
#[derive(Debug, Clone)]
pub struct Share {
    pub token: Token,
    /// `None` if an earlier release has stored the share.
    pub state: Option<ShareState>,
    pub root: Root,
    /// The names that led from the root to what is shared when the share was made.
    pub segments: Vec<Vec<u8>>,
    /// The present path of the file in its folder.
    pub path: Vec<Vec<u8>>,
    /// Whether the file has ever had another path or folder.
    pub is_moved: bool,
    /// The `link` of the record that was read.
    stored_link: Option<ShareState>,
    /// The `place` of that record.
    stored_place: Option<SharePlace>,
    /// The stamp up to which the share has followed its folder since.
    followed: Option<u64>,
}

/// A claim by which a share keeps its content.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Hold {
    pub cid: Cid,
    /// The ID of the folder.
    pub name: String,
    pub token_id: String,
    pub is_moved: bool,
}

impl Hold {
    /// Returns the hold of a new share into the folder with the ID `name`.
    pub fn new(cid: Cid, name: &str, token: &Token) -> Self {
        Self {
            cid,
            name: name.to_owned(),
            token_id: token.id.clone(),
            is_moved: false,
        }
    }

    /// Returns the hold that a party on the pin of `cid` stands for.
    pub fn of(cid: Cid, party: &Party) -> Option<Self> {
        let (name, rest) = party.as_share()?;
        let moved = rest.strip_suffix(MOVED_SUFFIX);
        Some(Self {
            cid,
            name: name.to_owned(),
            token_id: moved.unwrap_or(rest).to_owned(),
            is_moved: moved.is_some(),
        })
    }

    pub fn party(&self) -> Party {
        let suffix = if self.is_moved { MOVED_SUFFIX } else { "" };
        Party::share(&self.name, &format!("{}{suffix}", self.token_id))
    }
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
        let mut share = Self {
            token: record.token.clone(),
            state: record.link.clone(),
            root,
            path: path.segments.clone(),
            segments: path.segments,
            is_moved: false,
            stored_link: record.link.clone(),
            stored_place: record.place.clone(),
            followed: None,
        };

        if let Some(moved) = record.place.as_ref().and_then(|it| it.moved.as_ref()) {
            let names = moved.path.split_terminator('/');
            share.path = names.map(byte_text::to_bytes).collect();
            share.state = Some(moved.state.clone());
            share.is_moved = true;
        }
        Some(share)
    }

    /// Writes the share into its record. Returns false if that has changed since it was read.
    pub(super) fn store_in(&self, record: &mut Record) -> bool {
        let was_moved = record.place.as_ref().is_some_and(|it| it.moved.is_some());
        if record.place != self.stored_place || !was_moved && record.link != self.stored_link {
            return false;
        }

        if self.followed.is_some() || self.is_moved {
            let stamp = self.stamp();
            record.place.get_or_insert_default().stamp = stamp;
        }
        let Some(state) = self.state.clone().filter(|_| self.is_moved) else {
            record.link.clone_from(&self.state);
            return true;
        };

        if !self.suits_earlier_release() {
            let first = self.stored_link.as_ref().unwrap_or(&state);
            record.link = Some(final_state(first.source.clone()));
        }
        let path = byte_text::from_bytes(&self.path.join(&b'/'));
        record.place.get_or_insert_default().moved = Some(MovedShare { state, path });
        true
    }

    /// Returns whether release 0.4.0 may go on serving a moved share, although it knows only the
    /// first folder and path.
    fn suits_earlier_release(&self) -> bool {
        self.content().is_some() && self.ending().is_none() && self.name() == self.first_name()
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

    /// Returns the ID of the folder or site with which the share ends.
    pub fn name(&self) -> Option<String> {
        name_in(&self.source())
    }

    /// Returns the ID of the folder in which the share was made.
    pub fn first_name(&self) -> Option<String> {
        name_in(&self.stored_link.as_ref()?.source)
    }

    /// Returns the newest version of the folder when the share came into it.
    pub fn since(&self) -> NameMark {
        match self.source() {
            ShareSource::Version { since, .. } | ShareSource::Latest { since, .. } => since,
            ShareSource::Pin { .. } => NameMark::default(),
        }
    }

    /// Returns whether a name is the one that the share was made for. A name that was removed and
    /// used again has only later versions, which are numbered from 1.
    pub fn belongs_to(&self, name: &PublishedName) -> bool {
        if self.name().is_none() {
            return false;
        }
        let NameMark(number, id) = self.since();
        if id == 0 {
            return true;
        }

        let records = name.versions.iter().filter_map(|it| it.lineage.as_ref());
        if records.filter_map(|it| it.born).min() > Some(id) {
            return false;
        }

        let claims = || name.versions.iter().flat_map(|version| &version.claims);
        let has_restarted = claims().any(|claim| claim.number < number.max(2));
        !has_restarted || claims().any(|claim| claim.id <= id)
    }

    /// Returns the stamp up to which the events and rollbacks of its folder have been applied.
    pub fn stamp(&self) -> u64 {
        let recorded = self.stored_place.as_ref().map(|place| place.stamp);
        let mut stamp = self.followed.or(recorded).unwrap_or_else(|| {
            let created = u64::try_from(self.token.created_at.unix()).unwrap_or(0);
            self.since().1.max(created.saturating_mul(1_000_000))
        });

        // Release 0.4.0 records its own steps only in the state.
        if let ShareSource::Version { stamp: revived, .. } = self.source() {
            stamp = stamp.max(revived);
        }
        if let Some(ShareEnding::Path { stamp: ended, .. }) = self.ending() {
            stamp = stamp.max(*ended);
        }
        stamp
    }

    /// Returns the stamp of a version that has the file at its present path, if that is recorded.
    pub fn placed_at(&self) -> Option<u64> {
        self.stored_place.as_ref().map(|place| place.stamp)
    }

    /// Returns whether the share shows a file that had left its folder before it was shared.
    pub fn is_detached(&self) -> bool {
        self.stored_place.as_ref().is_some_and(|it| it.is_detached)
    }

    /// Returns the claim that the share needs while it works.
    pub fn hold(&self) -> Option<Hold> {
        Some(Hold {
            is_moved: self.is_moved,
            ..Hold::new(self.content()?, &self.name()?, &self.token)
        })
    }

    /// Returns the claim that the share had before its file moved.
    pub fn first_hold(&self) -> Option<Hold> {
        Some(Hold::new(self.content()?, &self.first_name()?, &self.token))
    }

    /// Returns whether this peer or one of release 0.4.0 needs a claim to serve the share.
    pub fn needs(&self, hold: &Hold) -> bool {
        let has_first = self
            .stored_link
            .as_ref()
            .is_some_and(|it| it.ending.is_none());
        let first = self.first_hold().filter(|_| has_first);
        self.ending().is_none() && [self.hold(), first].iter().flatten().any(|it| it == hold)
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

    /// Returns the share's first path in a version, or in its pin.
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
            Some(ShareSource::Version { .. }) => {
                let own = self.hold().map(|hold| hold.party());
                claims.retain(|claim| Some(&claim.party) == own.as_ref());
            }
            Some(ShareSource::Latest { .. }) => claims.clear(),
            None => {}
        }
        claims
    }

    pub fn is_kept_by(&self, pin: &Pin) -> bool {
        !self.claims_on(pin).is_empty()
    }

    /// Gives the share the state that follows its present one.
    pub fn set_ending(&mut self, ending: Option<ShareEnding>) {
        let revision = self.state.as_ref().map_or(0, |state| state.revision);
        self.state = Some(ShareState {
            // The creator's own state, which may still arrive, has the revision 1.
            revision: revision.max(1).saturating_add(1),
            ending,
            source: self.source(),
        });
    }

    /// Ends the share so that no concurrent change brings it back.
    pub fn end_for_good(&mut self) {
        self.state = Some(final_state(self.source()));
    }

    /// Records that `n_steps` events and rollbacks up to `stamp` have concerned the share. Each is a
    /// revision, so the state of the peer that has seen more of them wins.
    pub fn advance(&mut self, stamp: u64, n_steps: u32, ending: Option<ShareEnding>) {
        self.set_ending(ending);
        self.followed = Some(stamp);

        if let Some(state) = &mut self.state {
            state.revision = state.revision.saturating_add(n_steps.saturating_sub(1));
            if let ShareSource::Version { stamp: own, .. } = &mut state.source {
                *own = stamp;
            }
        }
    }

    /// Records where the file is. `mark` is that of the folder, and counts if it is another one.
    pub fn move_to(&mut self, folder: &str, mark: NameMark, path: Vec<Vec<u8>>) {
        let mut source = self.source();
        if let ShareSource::Version { name, since, .. } | ShareSource::Latest { name, since } =
            &mut source
            && name != folder
        {
            folder.clone_into(name);
            *since = mark;
        }
        if source == self.source() && path == self.path {
            return;
        }

        self.state = Some(ShareState {
            revision: self.state.as_ref().map_or(0, |state| state.revision),
            ending: self.ending().cloned(),
            source,
        });
        self.path = path;
        self.is_moved = true;
    }

    /// Returns the folder's `name` and the present path, as a list of tokens shows them.
    pub fn text_in(&self, name: &str) -> String {
        joined(escape_ascii(name.as_bytes()), &self.path, path_escape_raw)
    }
}

const fn final_state(source: ShareSource) -> ShareState {
    ShareState {
        revision: u32::MAX,
        ending: Some(ShareEnding::Final),
        source,
    }
}

fn name_in(source: &ShareSource) -> Option<String> {
    match source {
        ShareSource::Pin { .. } => None,
        ShareSource::Version { name, .. } | ShareSource::Latest { name, .. } => Some(name.clone()),
    }
}

fn joined(root: String, names: &[Vec<u8>], escape: fn(&[u8]) -> String) -> String {
    let names = names.iter().map(|name| escape(name));
    let parts: Vec<String> = [root].into_iter().chain(names).collect();
    parts.join("/")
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
        let text = joined(root.clone(), &path.segments, escape);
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
            path: Vec::new(),
            is_moved: false,
            stored_link: None,
            stored_place: None,
            followed: None,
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
