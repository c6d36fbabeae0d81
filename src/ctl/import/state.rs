//! Decides from the fields of a record whether its source still keeps the content.
//!
//! A wrong skip loses data, and a wrong pin publishes what was deleted. So a record is skipped only
//! for a marker that says so literally, and a guess fails the import.
//!
//! An application's own status, such as `paid` or `failed` on an order, excludes nothing. Neither
//! does an unclear marker such as `"active": false`. CIDs in `versions` or `previous_cid` are
//! pinned.

use cluster_types::go::time::Time;

use super::field::{Field, Terms, Words};
use super::labels::heading;

/// The words of [`REMOVED`] that have no other meaning. A token is `dropped` when it is released.
static DELETED: Terms = Terms::new("deleted unpinned removed trashed purged gc");
static REMOVED: Terms = Terms::new(
    "deleted unpinned removed trashed trash purged erased destroyed discarded tombstone tombstoned \
     evicted pruned wiped dropped gone gc garbage deleting unpinning removing",
);
/// These may also name a plan or a permission, as in `delete_at`.
static REMOVAL: Terms = Terms::new("delete deletion del unpin remove removal purge");
/// These end a pin, but an application may keep the content of such a record.
static ENDED: Terms = Terms::new(
    "expired revoked retired inactive disabled deactivated superseded replaced obsolete withdrawn \
     terminated archived offloaded",
);
static FAILED: Terms =
    Terms::new("failed failure error errored rejected cancelled canceled invalid");
static PENDING: Terms = Terms::new(
    "pinning queued pending processing progress uploading searching retrieving prechecking new",
);
static LIVE: Terms = Terms::new(
    "pinned active live ok success succeeded done complete completed ready available stored \
     uploaded published replicated remote sharded recursive direct",
);
/// Flags that may mean a removal if they are false. A forum has `pinned` posts too.
static PRESENT: Terms =
    Terms::new("pinned active live alive exists present kept keep retained stored current latest");
static STATUS: Terms = Terms::new("status state lifecycle phase");
static PIN: Terms = Terms::new("pin pinned pinning unpinned");
static DATE: Terms = Terms::new("at on date time datetime timestamp ts utc since when");
/// Words that do not change what a marker means.
static FILLERS: Terms = Terms::new(
    "at on date time datetime timestamp ts utc since when ms unix epoch seconds valid is was has \
     been in of for soft flag flags marked marker pin pinning file object record item content ipfs \
     storage upload attributes info dates timestamps currently",
);

static CONTENT: Terms =
    Terms::new("cid cids hash hashes root version pins files items uploads records");

/// Why the CIDs in a field are not pinned.
#[derive(Clone, Copy)]
pub(super) enum Exclusion {
    /// The field has this meaning in a provider's schema.
    Known(&'static str),
    /// The name of the field only suggests this, so the user must decide.
    Guessed(&'static str),
}

/// What a record says about its content. A field is the one that says it.
#[derive(Clone, Default)]
pub(super) enum State {
    #[default]
    Kept,
    Removed(Field),
    /// A pinning service could not get the content.
    Failed(Field),
    Unclear(Field),
    /// A status that may be the pin's, or an application's own. See [`State::of_status`].
    Status(Field),
    /// A field that seems to be about something else, such as a payment. The content is pinned.
    Foreign(Field),
}

impl State {
    /// Reads the fields of a record.
    pub(super) fn of(fields: &[Field]) -> Self {
        let mut strongest = Self::Kept;
        for field in fields.iter().filter(|field| !is_waiting(field, fields)) {
            let state = Self::of_field(field);
            if state.outweighs(&strongest) {
                strongest = state;
            }
        }

        match strongest {
            Self::Removed(marker) => Self::check_removal(marker, fields),
            other => other,
        }
    }

    /// Returns whether this state says more against a pin than the other.
    pub(super) fn outweighs(&self, other: &Self) -> bool {
        let rank = |state: &Self| match state {
            Self::Kept => 0,
            Self::Foreign(_) => 1,
            Self::Status(_) => 2,
            Self::Unclear(_) => 3,
            Self::Failed(_) => 4,
            Self::Removed(_) => 5,
        };
        rank(self) > rank(other)
    }

    /// Returns whether a record in this state is damaged if it has no CID.
    pub(super) fn needs_cid(&self) -> bool {
        match self {
            Self::Removed(_) | Self::Failed(_) => false,
            Self::Status(status) => !Words::of(&status.text).has_any(&FAILED),
            Self::Kept | Self::Unclear(_) | Self::Foreign(_) => true,
        }
    }

    /// Decides on a status, once it is known whether its field describes pins.
    pub(super) fn of_status(field: Field, describes_pins: bool) -> Self {
        let value = Words::of(&field.text);
        if describes_pins && value.has_any(&FAILED) {
            Self::Failed(field)
        } else if describes_pins && value.has("expired") {
            Self::Removed(field)
        } else if describes_pins || value.has_any(&ENDED) {
            Self::Unclear(field)
        } else {
            Self::Foreign(field)
        }
    }

    fn of_field(field: &Field) -> Self {
        let name = Words::of(&field.path);
        if is_status(&name) {
            return Self::of_status_field(field, &name);
        }

        let mut words = name.without(&FILLERS);
        words.retain(|word| !STATUS.contains(word));
        let is_false = || field.flag() == Some(false) && !name.has_any(&DATE);
        // Go's zero time is a negative Unix time.
        let is_past = || field.is_set() && !field.text.starts_with('-') && !is_future(field);

        let state = match words[..] {
            [word] if PRESENT.contains(word) && is_false() => Self::Unclear,
            [word] | [word, "by" | "from", ..] if REMOVED.contains(word) && is_past() => {
                let is_date = field.unix_time().is_some()
                    || field.year().is_some()
                    || name.has_any(&DATE) && field.text.contains(char::is_numeric);
                let is_literal = words.len() == 1 && DELETED.contains(word);
                if is_literal && (is_date || field.flag().is_some()) {
                    Self::Removed
                } else {
                    Self::Unclear
                }
            }
            [word] if REMOVAL.contains(word) && is_past() => Self::Unclear,
            [word] | [word, "by"] if ENDED.contains(word) && is_past() => Self::Unclear,
            _ if name.has_any(&REMOVED) && is_past() => {
                if name.has_any(&DATE) {
                    Self::Unclear
                } else {
                    Self::Foreign
                }
            }
            ["action" | "event" | "op" | "operation" | "type"] if names_removal(&field.text) => {
                Self::Unclear
            }
            _ => return Self::Kept,
        };
        state(field.clone())
    }

    fn of_status_field(field: &Field, name: &Words) -> Self {
        let value = Words::of(&field.text);
        let is_negated = value.has("not") || value.has_any(&FAILED);
        let is_live = value.has_any(&LIVE) || value.has_any(&PENDING);

        if matches!(value.without(&FILLERS)[..], [word] if DELETED.contains(word)) {
            Self::Removed(field.clone())
        } else if value.has_any(&REMOVAL) || value.has_any(&REMOVED) && !is_negated {
            Self::Unclear(field.clone())
        } else if is_live && !is_negated || !field.is_set() {
            Self::Kept
        } else if name.has_any(&PIN) && field.number().is_none() {
            Self::of_status(field.clone(), true)
        } else {
            Self::Status(field.clone())
        }
    }

    /// Compares a marker of removal with the other fields, which may contradict it.
    fn check_removal(marker: Field, fields: &[Field]) -> Self {
        let mut is_contradicted = false;
        for field in fields.iter().filter(|field| **field != marker) {
            let name = Words::of(&field.path);
            if let ["pinned" | "repinned" | "restored"] = name.without(&FILLERS)[..] {
                if marker.unix_time().is_some() && field.unix_time() > marker.unix_time() {
                    return Self::Kept;
                }
                is_contradicted |= field.flag() == Some(true);
            }

            is_contradicted |= is_status(&name) && field.text.eq_ignore_ascii_case("pinned");
        }

        if is_contradicted {
            Self::Unclear(marker)
        } else {
            Self::Removed(marker)
        }
    }
}

/// Returns whether a field is the `pinned` flag of a request that still waits.
fn is_waiting(flag: &Field, record: &[Field]) -> bool {
    let is_pending = |field: &Field| {
        is_status(&Words::of(&field.path)) && Words::of(&field.text).has_any(&PENDING)
    };
    flag.flag() == Some(false)
        && Words::of(&flag.path).has("pinned")
        && record.iter().any(is_pending)
}

fn is_future(field: &Field) -> bool {
    const SECONDS_PER_YEAR: i64 = 31_556_952;
    let start_of_year = || Some((i64::from(field.year()?) - 1970) * SECONDS_PER_YEAR);
    field.unix_time().or_else(start_of_year) > Some(Time::now().unix())
}

fn is_status(name: &Words) -> bool {
    name.has_any(&STATUS)
        && !name.has_any(&DATE)
        && name
            .without(&FILLERS)
            .iter()
            .all(|word| STATUS.contains(word))
}

/// Returns whether a field is a status with a value that only a pin can have.
pub(super) fn is_pin_status(field: &Field) -> bool {
    PIN.contains(&field.text.to_lowercase()) && is_status(&Words::of(&field.path))
}

/// Returns whether the fields of an object under `key` describe the record around it, as those of
/// `flags` do and those of `owner` do not.
pub(super) fn describes_record(key: &str) -> bool {
    let name = Words::of(key);
    name.without(&FILLERS).is_empty() || is_status(&name) || names_removal(key)
}

/// Returns whether a name is one such as `deleted` or `removed_files`.
fn names_removal(name: &str) -> bool {
    let name = Words::of(name);
    let mut words = name.without(&FILLERS);
    words.retain(|word| !CONTENT.contains(word));
    matches!(words[..], [word] if REMOVED.contains(word) || REMOVAL.contains(word))
}

/// Returns why the CIDs in the field at `path` are not pinned. A provider's field stands in a
/// record that has a CID of its own.
pub(super) fn exclusion(path: &str, has_subject: bool) -> Option<Exclusion> {
    let mut keys = path.rsplit('.');
    let key = keys.next().unwrap_or_default();

    match (keys.next(), heading(key).as_str()) {
        // ipfs-cluster writes this field.
        (_, "pinupdate") if has_subject => Some(Exclusion::Known("it is an earlier version")),
        // NFT.Storage and web3.storage write these.
        (_, "batchrootcid") | (Some("deals"), "datacid") if has_subject => {
            Some(Exclusion::Known("it belongs to a storage deal or a batch"))
        }
        _ if names_removal(key) => Some(Exclusion::Guessed("it may have been removed")),
        _ => None,
    }
}
