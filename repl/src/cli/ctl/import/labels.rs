//! What the format of a file says about its CIDs. It cannot hide a CID, because the scan finds them
//! all.

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use cluster_types::{Cid, PinMode};

use super::listing::FAILED;
use super::scan;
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

#[derive(Default)]
pub(super) struct Labels {
    /// The name and the mode of each CID that is the subject of a record.
    pub(super) subjects: HashMap<Cid, (String, PinMode)>,
    /// The other CIDs of such records, each with the name of the first.
    pub(super) companions: HashMap<Cid, String>,
    /// Why a CID needs no pin, unless it is also a subject.
    pub(super) excuses: HashMap<Cid, &'static str>,
    /// What is wrong with lines, by their numbers.
    pub(super) bad_lines: BTreeMap<usize, Fault>,
    /// The highest total that a page of a service's list states, and the number of records on all
    /// pages.
    pub(super) n_counted: u64,
    pub(super) n_paged: u64,
    /// Whether the last page names a next one, which may be empty.
    pub(super) has_next_page: bool,
}

impl Labels {
    /// Records the subject of a record. `kind` is Kubo's pin type, a service's status, or empty.
    pub(super) fn subject(&mut self, cid: Cid, name: &str, kind: &str) {
        if let "indirect" | "failed" = kind {
            self.excuses
                .insert(cid, if kind == "failed" { FAILED } else { INDIRECT });
            return;
        }

        let (first_name, mode) = self
            .subjects
            .entry(cid)
            .or_insert((String::new(), PinMode::Direct));
        if first_name.is_empty() {
            name.clone_into(first_name);
        }
        if kind != "direct" {
            *mode = PinMode::Recursive;
        }
    }

    pub(super) fn companion(&mut self, cid: Cid, name: &str) {
        self.companions
            .entry(cid)
            .or_insert_with(|| name.to_owned());
    }

    /// Records that the CIDs of a text identify something other than content.
    pub(super) fn excuse(&mut self, text: &str, reason: &'static str) {
        for cid in scan::cids(text) {
            self.excuses.entry(cid).or_insert(reason);
        }
    }

    /// Withdraws the excuse of indirect pins if the file has no recursive pin that they could be a
    /// part of.
    pub(super) fn check_indirect_pins(&mut self) {
        let are_all_direct = self
            .subjects
            .values()
            .all(|(_, mode)| *mode == PinMode::Direct);
        if are_all_direct {
            self.excuses.retain(|_, excuse| *excuse != INDIRECT);
        }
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
