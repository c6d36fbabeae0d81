//! The names of a pin whose content was uploaded more than once.
//!
//! An upload goes by the name that it gives the pin, or else by its file name. If the pin's name and
//! file names no longer tell these names, its claim lists them all, each as a metadata key that
//! begins with [`NAME_PREFIX`]. They are then written, replicated and saved together with the pin.

use std::collections::BTreeSet;

use super::{Claim, FileInfo, Pin, PinOptions};

/// Prefix of the metadata keys that list the names of a claim. Their values are empty.
pub const NAME_PREFIX: &str = "pinned-as:";

/// Limits of the list of one claim. The earliest names stay, so that no upload can push one out.
const MAX_LISTED_NAMES: usize = 500;
const MAX_LISTED_BYTES: usize = 32 << 10;

/// Returns the metadata key that lists a name.
pub fn name_key(name: &str) -> String {
    format!("{NAME_PREFIX}{name}")
}

impl PinOptions {
    /// Returns the names that the metadata lists. An empty one stands for a pin that had no name.
    pub fn listed_names(&self) -> impl Iterator<Item = &str> {
        let entries = self.metadata.iter().flatten();
        entries.filter_map(|(key, _)| key.strip_prefix(NAME_PREFIX))
    }

    /// Returns whether the metadata lists any name.
    pub fn lists_names(&self) -> bool {
        self.listed_names().next().is_some()
    }

    /// Adds a name to the list, unless that is full.
    pub fn list_name(&mut self, name: &str) {
        let n_names = self.listed_names().count();
        let n_bytes: usize = self.listed_names().map(str::len).sum();
        if n_names < MAX_LISTED_NAMES && n_bytes + name.len() <= MAX_LISTED_BYTES {
            let metadata = self.metadata.get_or_insert_default();
            metadata.insert(name_key(name), String::new());
        }
    }

    /// Removes a name from the list, and returns whether it was there.
    pub fn unlist_name(&mut self, name: &str) -> bool {
        let metadata = self.metadata.as_mut();
        metadata.is_some_and(|metadata| metadata.remove(&name_key(name)).is_some())
    }

    /// Empties the list of names.
    pub fn clear_listed_names(&mut self) {
        if let Some(metadata) = &mut self.metadata {
            metadata.retain(|key, _| !key.starts_with(NAME_PREFIX));
        }
    }

    /// Returns the names under which a claim with these options and file names is stored.
    pub fn names(&self, file_names: &[String]) -> BTreeSet<String> {
        let mut names: BTreeSet<String> = self.listed_names().map(str::to_owned).collect();

        // A single file name belongs to the upload that has named the pin.
        let are_files_uploads = self.name.is_empty() || file_names.len() > 1;
        if names.is_empty() && are_files_uploads {
            names.extend(file_names.iter().cloned());
        }
        if !self.name.is_empty() {
            names.insert(self.name.clone());
        }
        names
    }
}

impl Claim {
    /// Returns the names under which the party has stored the content. `file_names` are those of
    /// the pin, in place of which a guest has her own.
    pub fn names(&self, file_names: &[String]) -> BTreeSet<String> {
        if self.is_guest {
            self.options.names(&self.file_names)
        } else {
            self.options.names(file_names)
        }
    }
}

impl Pin {
    /// Returns the names under which clients other than guests have stored the content.
    pub fn names(&self, file: &FileInfo) -> BTreeSet<String> {
        let file_names: Vec<String> = file.names().map(str::to_owned).collect();
        let mut claims = self.claims();
        claims.retain(|claim| claim.party.is_client() && !claim.is_guest);

        let names = claims.iter().flat_map(|claim| claim.names(&file_names));
        names.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_list_keeps_its_earliest_names() {
        for width in [1, 200] {
            let mut options = PinOptions::default();
            options.list_name("monthly");
            for n in 0..2 * MAX_LISTED_NAMES {
                options.list_name(&format!("{n:0width$}"));
            }

            let names: Vec<&str> = options.listed_names().collect();
            assert!(names.contains(&"monthly"));
            assert!(names.len() <= MAX_LISTED_NAMES && names.concat().len() <= MAX_LISTED_BYTES);
        }
    }
}
