//! What the format of a file says about its CIDs. It cannot hide a CID, because the scan finds them
//! all.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::rc::Rc;

use cluster_types::{Cid, PinMode};

use super::field::{Field, join};
use super::listing::FAILED;
use super::scan;
use super::state::{self, Exclusion, State};
use crate::render::view::excerpt;

/// Headings of the CID and of the name in a table or a JSON object, in order of preference, as
/// [`heading`] returns them.
pub(super) const CID_HEADINGS: [&str; 12] = [
    "cid",
    "cids",
    "rootcid",
    "ipfscid",
    "pincid",
    "contentcid",
    "contentid",
    "ipfshash",
    "ipfspinhash",
    "hash",
    "root",
    "ipfs",
];
pub(super) const NAME_HEADINGS: [&str; 8] = [
    "name",
    "pinname",
    "filename",
    "metadataname",
    "title",
    "label",
    "file",
    "path",
];

pub(super) const PEER_ID: &str = "it is a peer ID";
pub(super) const REQUEST_ID: &str = "it is a request ID";
const INDIRECT: &str = "it is a part of a recursive pin";

/// What is wrong with a part of a file.
pub(super) enum Fault {
    /// A CID was expected, but this text was found. A long text is shortened.
    NotACid(String),
    DamagedJson(serde_json::Error),
}

impl Fault {
    pub(super) fn not_a_cid(text: &str) -> Self {
        Self::NotACid(excerpt(text.trim(), 120))
    }

    /// Returns whether the message shows `token`, which then needs no message of its own.
    pub(super) fn quotes(&self, token: &str) -> bool {
        matches!(self, Self::NotACid(found) if found.contains(token))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotACid(found) => write!(f, "{found:?} is not a CID"),
            Self::DamagedJson(cause) => write!(f, "the JSON is damaged or cut: {cause}"),
        }
    }
}

/// What a file says about a CID in one place.
#[derive(Clone, Default)]
pub(super) struct Mention {
    /// The path of the field that has the CID. It is empty in a file without headings.
    pub(super) field: String,
    pub(super) name: String,
    /// Kubo's pin type, or empty.
    pub(super) kind: String,
    /// Whether the record is mainly about another CID.
    pub(super) is_companion: bool,
    pub(super) state: State,
    /// The path of the object that has the field of the `state`.
    pub(super) state_at: String,
    pub(super) exclusion: Option<Exclusion>,
}

/// What becomes of a CID. If it is mentioned several times, the last of these verdicts wins.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    /// See [`Exclusion::Guessed`].
    Suspected,
    /// See [`Exclusion::Known`].
    Historical,
    NotKept,
    Companion,
    /// It is an ID, or a part of another pin.
    Excused,
    Subject,
}

pub(super) struct Label {
    pub(super) verdict: Verdict,
    /// The field that supplied or excluded the CID, or empty.
    pub(super) field: Rc<str>,
    pub(super) name: String,
    pub(super) mode: PinMode,
    /// Why the CID is not pinned, or empty.
    pub(super) reason: String,
}

/// What the `type` fields of a JSON file mean. The last of these that a record shows wins.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Types {
    #[default]
    Absent,
    /// Messages and costs are `direct` too.
    Ambiguous,
    Kubo,
    Foreign,
}

#[derive(Default)]
pub(super) struct Labels {
    pub(super) by_cid: HashMap<Cid, Label>,
    /// What is wrong with lines, by their numbers.
    pub(super) bad_lines: BTreeMap<usize, Fault>,
    /// An example of each field that seems to speak against a pin, but is not about pins.
    pub(super) foreign: BTreeMap<String, Field>,
    /// The paths of the fields, which many labels share.
    fields: HashSet<Rc<str>>,
    /// The paths of the status fields that describe pins.
    pin_statuses: HashSet<String>,
    /// The mentions with a status whose meaning depends on the other records.
    undecided: Vec<(Cid, Mention)>,
    types: Types,
}

impl Labels {
    /// Returns the state of a record at the path `at`, and learns which fields describe pins.
    pub(super) fn read_state(&mut self, at: &str, fields: &[Field]) -> State {
        for field in fields.iter().filter(|field| state::is_pin_status(field)) {
            self.pin_statuses.insert(join(at, &field.path));
        }
        State::of(fields)
    }

    /// Learns from the `type` of a record whether the file has Kubo's pin types.
    pub(super) fn read_type(&mut self, kind: &str, has_kubo_keys: bool) {
        let types = match kind.split(' ').next() {
            Some("direct" | "indirect") if !has_kubo_keys => Types::Ambiguous,
            Some("direct" | "indirect" | "recursive") => Types::Kubo,
            _ => Types::Foreign,
        };
        self.types = self.types.max(types);
    }

    pub(super) fn mention(&mut self, cid: Cid, mention: &Mention) {
        let own = mention.field.clone();
        let path = |marker: &Field| join(&mention.state_at, &marker.path);

        let (verdict, field, reason) = match (&mention.state, mention.exclusion) {
            (_, Some(Exclusion::Guessed(guess))) => {
                let reason = format!(
                    "{guess}: it is only in {}; rename that field to pin it, or else delete it",
                    excerpt(&own, 80)
                );
                (Verdict::Suspected, own, reason)
            }
            (_, Some(Exclusion::Known(reason))) => {
                let reason = format!("{reason}: it is only in {}", excerpt(&own, 80));
                (Verdict::Historical, own, reason)
            }
            (State::Status(_), _) => return self.undecided.push((cid, mention.clone())),
            (State::Removed(marker), _) => {
                let reason = format!("it was removed at the source: {marker}");
                (Verdict::NotKept, path(marker), reason)
            }
            (State::Failed(marker), _) => (Verdict::NotKept, path(marker), FAILED.to_owned()),
            _ if mention.is_companion => (Verdict::Companion, own, String::new()),
            _ if mention.kind == "indirect" => (Verdict::Excused, own, INDIRECT.to_owned()),
            _ => (Verdict::Subject, own, String::new()),
        };

        if let State::Foreign(marker) | State::Unclear(marker) = &mention.state {
            self.foreign
                .entry(marker.path.clone())
                .or_insert_with(|| marker.clone());
        }

        let is_direct = verdict == Verdict::Subject && mention.kind == "direct";
        let label = Label {
            verdict,
            field: self.share(&field),
            name: mention.name.clone(),
            mode: if is_direct {
                PinMode::Direct
            } else {
                PinMode::Recursive
            },
            reason,
        };
        self.insert(cid, label);
    }

    /// Records that the CIDs in the text of a field identify something other than content.
    pub(super) fn excuse(&mut self, field: &str, text: &str, reason: &'static str) {
        for cid in scan::cids(text) {
            let label = Label {
                verdict: Verdict::Excused,
                field: self.share(field),
                name: String::new(),
                mode: PinMode::Recursive,
                reason: reason.to_owned(),
            };
            self.insert(cid, label);
        }
    }

    /// Makes the decisions that depend on the whole file.
    pub(super) fn finish(&mut self) {
        for (cid, mut mention) in std::mem::take(&mut self.undecided) {
            if let State::Status(status) = mention.state {
                let path = join(&mention.state_at, &status.path);
                mention.state = State::of_status(status, self.pin_statuses.contains(&path));
            }
            self.mention(cid, &mention);
        }

        // An indirect pin needs a recursive pin that it could be a part of.
        let is_recursive_pin =
            |label: &Label| label.verdict == Verdict::Subject && label.mode == PinMode::Recursive;
        let has_recursive_pin = self.by_cid.values().any(is_recursive_pin);
        let ignores_types = matches!(self.types, Types::Ambiguous | Types::Foreign);

        for label in self.by_cid.values_mut() {
            if ignores_types {
                label.mode = PinMode::Recursive;
            }
            if label.reason == INDIRECT && (ignores_types || !has_recursive_pin) {
                label.verdict = Verdict::Subject;
                label.reason.clear();
            }
        }
    }

    fn insert(&mut self, cid: Cid, label: Label) {
        match self.by_cid.get_mut(&cid) {
            Some(first) if first.verdict > label.verdict => {}
            Some(first) if first.verdict == label.verdict => {
                if first.name.is_empty() {
                    first.name = label.name;
                }
                if label.mode == PinMode::Recursive {
                    first.mode = label.mode;
                }
            }
            _ => {
                self.by_cid.insert(cid, label);
            }
        }
    }

    fn share(&mut self, field: &str) -> Rc<str> {
        let shared = self
            .fields
            .get(field)
            .cloned()
            .unwrap_or_else(|| field.into());
        self.fields.insert(Rc::clone(&shared));
        shared
    }
}

pub(super) fn heading(field: &str) -> String {
    field
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .map(|c| c.to_ascii_lowercase())
        .collect()
}

/// Returns whether peer IDs stand under a heading. Those of RSA keys are valid CIDs.
pub(super) fn names_peers(heading: &str) -> bool {
    matches!(
        heading,
        "peer" | "peers" | "allocations" | "userallocations"
    ) || heading.ends_with("peerid")
}

/// Returns whether the CIDs of a text could all be peer IDs.
pub(super) fn may_be_peer_ids(text: &str) -> bool {
    let has_form = |cid: Cid| cid.codec() == ipld::LIBP2P_KEY || cid.to_string().starts_with("Qm");
    !text.contains("://") && scan::cids(text).all(has_form)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_quotes_only_the_text_that_was_found() {
        let fault = Fault::not_a_cid(" /ipns/example.org ");
        assert_eq!(fault.to_string(), "\"/ipns/example.org\" is not a CID");
        assert!(fault.quotes("example.org"));
        assert!(!fault.quotes("not"));

        let cause = serde_json::from_str::<u8>("{").unwrap_err();
        assert!(!Fault::DamagedJson(cause).quotes("JSON"));
    }
}
