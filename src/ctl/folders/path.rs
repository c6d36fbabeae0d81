//! The arguments that name a place to change: a folder, or a path in one.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStringExt as _;
use std::path::Path;

use cluster_client::{RestClient, parse_path};
use cluster_types::byte_text::{from_bytes, printable, to_bytes};

use super::source;
use crate::escape::quote;
use crate::output::Failure;

/// A path from the top, in the form of [`cluster_types::byte_text`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Place {
    /// The path as it was typed, without a first slash. It starts with the name of a folder.
    pub(crate) path: String,
}

impl Place {
    /// Parses `FOLDER` or `FOLDER/PATH`. The peer checks the names.
    pub(crate) fn parse(argument: &OsStr) -> Result<Self, Failure> {
        let place = Self {
            path: from_top(argument),
        };
        if matches!(place.folder(), "" | "." | "..") {
            let cause = format!("{argument:?} names no folder; give a path such as papers/2027/");
            return Err(Failure::new("reading the arguments", cause));
        }
        Ok(place)
    }

    /// Parses the target of some sources. A directory that goes to the top becomes a folder, so `/`
    /// stands for the last name of the only source.
    pub(crate) fn parse_target(argument: &OsStr, sources: &[OsString]) -> Result<Self, Failure> {
        let name = match sources {
            [source] if is_top(argument) => Path::new(source).file_name(),
            _ => None,
        };
        Self::parse(name.unwrap_or(argument))
    }

    /// Returns the name of the folder.
    pub(crate) fn folder(&self) -> &str {
        self.path.split('/').next().unwrap_or_default()
    }

    /// Returns whether this is the folder itself.
    pub(crate) fn is_folder(&self) -> bool {
        names(&self.path).count() == 1
    }

    /// Returns the path as the target of `n_sources`. A folder takes them in, and several can only
    /// go into a directory.
    pub(crate) fn as_target(&self, n_sources: usize) -> String {
        if self.is_folder() {
            format!("{}/", self.folder())
        } else if n_sources > 1 && !self.path.ends_with('/') {
            format!("{}/", self.path)
        } else {
            self.path.clone()
        }
    }

    /// Returns whether this target is a bare name that no folder has yet. Fails if it looks like a
    /// file, which means that the target was forgotten.
    pub(crate) async fn is_new_name(&self, client: &RestClient) -> Result<bool, Failure> {
        if self.path.contains('/') || source::is_folder(client, &self.path).await? {
            return Ok(false);
        }

        let local = OsString::from_vec(to_bytes(&self.path));
        if self.path.contains('.') || Path::new(&local).is_file() {
            let cause = format!("the last argument is the target, and {}", self.absence());
            return Err(Failure::new("", cause));
        }
        Ok(true)
    }

    /// Says that the folder does not exist, and how to create it.
    pub(super) fn absence(&self) -> String {
        let folder = printable(self.folder());
        let word = quote(&folder);
        format!("there is no folder {folder:?}; to create it, write {word}/")
    }
}

/// Returns whether an argument is the top of the tree.
pub(crate) fn is_top(argument: &OsStr) -> bool {
    argument == "/"
}

/// Refuses a source that is no directory, but goes to the top.
pub(crate) fn file_at_top(source: &OsStr) -> Failure {
    let cause = format!("{source:?} is no directory, and the top has only folders; give one");
    Failure::new("", cause)
}

/// Converts an argument to a path from the top.
pub(super) fn from_top(argument: &OsStr) -> String {
    let bytes = argument.as_encoded_bytes();
    from_bytes(bytes.strip_prefix(b"/").unwrap_or(bytes))
}

/// Returns the names in a path.
pub(super) fn names(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|name| !matches!(*name, "" | "."))
}

/// Returns whether an argument starts with a CID, or is an IPFS path or URL.
pub(super) fn is_address(argument: &OsStr) -> bool {
    let text = argument.to_string_lossy();
    text.starts_with("/ipfs/") || text.starts_with("ipfs://") || parse_path(&text).is_ok()
}

/// Tells the arguments in folders from pins. It asks the peer once about each folder.
#[derive(Default)]
pub(super) struct KnownFolders(HashMap<String, bool>);

impl KnownFolders {
    /// Returns the place that an argument names, if it starts with a folder that exists.
    pub(super) async fn place_of(
        &mut self,
        client: &RestClient,
        argument: &OsStr,
    ) -> Result<Option<Place>, Failure> {
        if is_address(argument) {
            return Ok(None);
        }
        let Ok(place) = Place::parse(argument) else {
            return Ok(None);
        };

        let exists = match self.0.get(place.folder()) {
            Some(exists) => *exists,
            None => {
                let exists = source::is_folder(client, place.folder()).await?;
                self.0.insert(place.folder().to_owned(), exists);
                exists
            }
        };
        Ok(exists.then_some(place))
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStrExt as _;

    use super::*;

    #[test]
    fn folder_and_target_of_several_sources_end_with_a_slash() {
        for (argument, n_sources, expected) in [
            ("/Urlaub München", 1, "Urlaub München/"),
            ("papers/.", 1, "papers/"),
            ("papers/a", 1, "papers/a"),
            ("papers/a", 2, "papers/a/"),
        ] {
            let place = Place::parse(OsStr::new(argument)).unwrap();
            assert_eq!(place.as_target(n_sources), expected);
        }
    }

    #[test]
    fn name_in_latin_1_keeps_its_bytes() {
        let place = Place::parse(OsStr::from_bytes(b"papers/caf\xe9")).unwrap();
        assert_eq!(to_bytes(&place.path), b"papers/caf\xe9");
    }

    #[test]
    fn local_path_names_no_folder() {
        for argument in ["/", "./papers", "../papers"] {
            assert!(Place::parse(OsStr::new(argument)).is_err(), "{argument}");
        }
    }
}
