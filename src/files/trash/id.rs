//! The IDs of the items in the trash.
//!
//! An ID is a letter for its kind, a short hash of where to look for the item, and a hash of the
//! removal. No CID begins with one of these letters.

use std::collections::HashSet;

use cluster_types::Cid;

const FILE: char = 'e';
const FOLDER: char = 'd';
const PIN: char = 'p';

const SCOPE_BYTES: u8 = 2;
const REMOVAL_BYTES: u8 = 7;

/// The length of the letter and the first hash.
const PREFIX_CHARS: usize = 1 + 2 * SCOPE_BYTES as usize;

/// The multihash code of SHA-256.
const SHA2_256: u64 = 0x12;

/// Returns the ID of the file or directory whose removal from a folder has this key.
pub(crate) fn file_id(folder_id: &str, key: &str) -> String {
    id_of(FILE, folder_id.as_bytes(), key)
}

pub(super) fn folder_id(id: &str, stamp: u64) -> String {
    id_of(FOLDER, id.as_bytes(), &stamp.to_string())
}

pub(super) fn pin_id(cid: &Cid, removal: &str) -> String {
    id_of(PIN, &cid.to_bytes(), removal)
}

/// The IDs of a request.
#[derive(Clone)]
pub(super) struct Wanted {
    ids: HashSet<String>,
    prefixes: HashSet<String>,
}

impl Wanted {
    pub(super) fn new(ids: &[String]) -> Self {
        let prefixes = ids.iter().filter_map(|id| id.get(..PREFIX_CHARS));
        Self {
            ids: ids.iter().cloned().collect(),
            prefixes: prefixes.map(str::to_owned).collect(),
        }
    }

    pub(super) fn has(&self, id: &str) -> bool {
        self.ids.contains(id)
    }

    pub(super) fn has_files(&self) -> bool {
        self.has_kind(FILE)
    }

    pub(super) fn has_folders(&self) -> bool {
        self.has_kind(FOLDER)
    }

    pub(super) fn has_pins(&self) -> bool {
        self.has_kind(PIN)
    }

    pub(super) fn may_have_file_of(&self, folder_id: &str) -> bool {
        self.prefixes.contains(&prefix(FILE, folder_id.as_bytes()))
    }

    /// Returns the IDs that may be those of files of a folder.
    pub(super) fn files_of(&self, folder_id: &str) -> Vec<String> {
        let prefix = prefix(FILE, folder_id.as_bytes());
        let own = self.ids.iter().filter(|id| id.starts_with(&prefix));
        own.cloned().collect()
    }

    pub(super) fn may_have_pin(&self, cid: &Cid) -> bool {
        self.prefixes.contains(&prefix(PIN, &cid.to_bytes()))
    }

    fn has_kind(&self, kind: char) -> bool {
        self.prefixes.iter().any(|prefix| prefix.starts_with(kind))
    }
}

fn id_of(kind: char, scope: &[u8], removal: &str) -> String {
    let both = [scope, b"/", removal.as_bytes()].concat();
    prefix(kind, scope) + &hash(&both, REMOVAL_BYTES)
}

fn prefix(kind: char, scope: &[u8]) -> String {
    format!("{kind}{}", hash(scope, SCOPE_BYTES))
}

fn hash(data: &[u8], n_bytes: u8) -> String {
    // SHA-256 is always supported, and has more bytes than an ID.
    let hash = ipld::hash::digest(SHA2_256, 32, data).unwrap_or_default();
    hex::encode(hash.digest().get(..n_bytes.into()).unwrap_or_default())
}
