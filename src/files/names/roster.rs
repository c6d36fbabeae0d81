//! Gives each live folder its name, and derives IDs from names. Every peer gets the same results from
//! the same pinset.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cluster_types::spellings::composed;
use cluster_types::{MAX_NAME_BYTES, PublishedName, Title, check_published_name};
use sha2::{Digest as _, Sha256};

/// Maximum number of characters that a derived ID takes from its name.
const MAX_STEM_CHARS: usize = 32;

/// The names of the live folders.
#[derive(Debug, Default)]
pub(super) struct Roster {
    /// What each ID asks for. Without a title, that is the ID itself.
    titles: BTreeMap<String, Option<Title>>,
    /// The name that each ID has got.
    names: HashMap<String, String>,
    /// The ID of each name in NFC.
    ids: HashMap<String, String>,
}

impl Roster {
    pub(super) fn of<'a>(folders: impl IntoIterator<Item = &'a PublishedName>) -> Self {
        let title_of = |folder: &PublishedName| (folder.id().to_owned(), folder.title().cloned());
        Self::new(folders.into_iter().map(title_of).collect())
    }

    fn new(titles: BTreeMap<String, Option<Title>>) -> Self {
        let mut by_age: Vec<(&String, &Option<Title>)> = titles.iter().collect();
        by_age.sort_by_key(|(_, title)| title.as_ref().map(|title| title.stamp));

        let mut this = Self::default();
        let mut refused = Vec::new();
        for (id, title) in by_age {
            let wanted = title.as_ref().map_or(id, |title| &title.name);
            if !this.assign(id, wanted) {
                refused.push((id, wanted));
            }
        }

        // These come last, so that a suffix never takes a name that a folder has asked for.
        for (id, wanted) in refused {
            let mut attempt = 0;
            while !this.assign(id, &with_suffix(wanted, &digest_of(id, attempt)[..8])) {
                attempt += 1;
            }
        }

        this.titles = titles;
        this
    }

    /// Gives a folder a name, unless another one has it.
    fn assign(&mut self, id: &str, name: &str) -> bool {
        let key = composed(name);
        if self.ids.contains_key(&*key) {
            return false;
        }

        self.ids.insert(key.into_owned(), id.to_owned());
        self.names.insert(id.to_owned(), name.to_owned());
        true
    }

    /// Returns the roster after some IDs have been read again. `None` means that a folder is gone.
    pub(super) fn updated<'a>(
        self: &Arc<Self>,
        read: impl IntoIterator<Item = (&'a str, Option<&'a PublishedName>)>,
    ) -> Arc<Self> {
        let mut changed = None;
        for (id, found) in read {
            let title = found.map(PublishedName::title);
            if self.titles.get(id).map(Option::as_ref) == title {
                continue;
            }

            let titles = changed.get_or_insert_with(|| self.titles.clone());
            match title {
                Some(title) => titles.insert(id.to_owned(), title.cloned()),
                None => titles.remove(id),
            };
        }
        changed.map_or_else(|| Arc::clone(self), |titles| Arc::new(Self::new(titles)))
    }

    /// Returns the ID of the folder with a name, in any Unicode form.
    pub(super) fn id_of(&self, name: &str) -> Option<&str> {
        self.ids.get(&*composed(name)).map(String::as_str)
    }

    /// Returns the name of a folder, or its ID if it is not live.
    pub(super) fn name_of<'a>(&'a self, id: &'a str) -> &'a str {
        self.names.get(id).map_or(id, String::as_str)
    }

    /// Returns the ID for a new folder.
    #[expect(clippy::expect_used, reason = "the IDs of a name never end")]
    pub(super) fn free_id(&self, name: &str) -> String {
        let mut ids = ids_for(name);
        ids.find(|id| !self.titles.contains_key(id))
            .expect("the IDs of a name never end")
    }

    /// Puts its name in the place of the ID in a folder that was read from the pinset.
    pub(super) fn named(&self, mut folder: PublishedName) -> PublishedName {
        let name = self.name_of(&folder.name).to_owned();
        if name == folder.name {
            return folder;
        }

        let marked = folder.current.iter_mut().chain(&mut folder.latest);
        for version in marked.chain(&mut folder.versions) {
            version.name.clone_from(&name);
        }
        folder.folder_id = std::mem::replace(&mut folder.name, name);
        folder
    }
}

/// Returns the IDs that a new folder with a name can get, the preferred one first. They depend on
/// nothing else, so that two sides of a split create the same folder.
pub(super) fn ids_for(name: &str) -> impl Iterator<Item = String> + use<> {
    let name = composed(name).into_owned();
    let words = name.split(|character: char| !character.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let mut stem = words.join("-").to_ascii_lowercase();
    stem.truncate(MAX_STEM_CHARS);
    if stem.is_empty() {
        stem.push_str("folder");
    }

    // No encoding of a CID has a dot.
    let own = check_published_name(&name).is_ok().then(|| name.clone());
    let derived = (0..).map(move |attempt| format!("{stem}.{}", digest_of(&name, attempt)));
    own.into_iter().chain(derived)
}

/// Returns 16 hexadecimal digits.
fn digest_of(text: &str, attempt: u64) -> String {
    hex::encode(&Sha256::digest(format!("{attempt}/{text}"))[..8])
}

/// Appends a hyphen and a suffix to as much of a name as leaves room for them.
pub(super) fn with_suffix(name: &str, suffix: &str) -> String {
    let n_kept = name.floor_char_boundary(MAX_NAME_BYTES - suffix.len() - 1);
    format!("{}-{suffix}", &name[..n_kept])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn roster(folders: &[(&str, Option<(u64, &str)>)]) -> Roster {
        let mut titles = BTreeMap::new();
        for (id, title) in folders {
            let title = title.map(|(stamp, name)| Title {
                stamp,
                name: name.to_owned(),
            });
            titles.insert((*id).to_owned(), title);
        }
        Roster::new(titles)
    }

    #[test]
    fn older_folder_keeps_a_name_that_two_ask_for() {
        let roster = roster(&[
            ("a", Some((1, "site"))),
            ("b", Some((9, "M\u{fc}nchen"))),
            ("c", Some((5, "Mu\u{308}nchen"))),
            ("site", None),
        ]);

        assert_eq!(roster.id_of("site"), Some("site"));
        assert_eq!(roster.id_of("M\u{fc}nchen"), Some("c"));
        assert_eq!(roster.name_of("c"), "Mu\u{308}nchen");
        for (id, start) in [("a", "site-"), ("b", "M\u{fc}nchen-")] {
            assert!(roster.name_of(id).starts_with(start));
            assert_eq!(roster.id_of(roster.name_of(id)), Some(id));
        }
    }

    #[test]
    fn id_of_a_renamed_folder_is_neither_a_name_nor_free() {
        let roster = roster(&[("papers", Some((1, "old")))]);

        assert_eq!(roster.id_of("papers"), None);
        assert_eq!(roster.free_id("letters"), "letters");
        assert!(roster.free_id("papers").starts_with("papers."));
    }

    #[test]
    fn derived_ids_are_valid_and_stay_the_same() {
        let first = |name: &str| ids_for(name).next().unwrap();
        for name in [
            "Urlaub M\u{fc}nchen",
            "\u{5199}\u{771f}",
            ".a",
            &"x".repeat(255),
        ] {
            assert_eq!(check_published_name(&first(name)), Ok(()), "{name}");
        }

        assert_eq!(first("Mu\u{308}nchen"), "m-nchen.eb9722a510e1d712");
        assert_ne!(first("Papers"), first("PAPERS"));
    }

    #[test]
    fn name_with_a_suffix_is_within_the_limit() {
        let name = with_suffix(&"\u{fc}".repeat(127), "restored-2");
        assert_eq!(name, format!("{}-restored-2", "\u{fc}".repeat(122)));
    }
}
