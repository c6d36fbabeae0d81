//! The paths that start at the top of the tree.

use std::fmt;

use cluster_api::{Code, Error, Result};
use cluster_types::spellings::composed;
use cluster_types::{byte_text, excerpt};
use folders::{FolderPath, text_of};

/// A folder, or a path in one.
#[derive(Debug, Clone)]
pub(super) struct TreePath {
    /// The name of the folder, as the client has spelled it.
    pub(super) folder: String,
    /// The path in the folder, as a step takes it.
    pub(super) text: String,
    pub(super) inner: FolderPath,
    /// Whether the name of the folder stands alone, without a slash.
    pub(super) is_bare: bool,
}

impl TreePath {
    pub(super) fn is_top(text: &str) -> bool {
        matches!(text, "" | "/")
    }

    /// Parses any path but that of the top.
    pub(super) fn parse(text: &str) -> Result<Self> {
        if Self::is_top(text) {
            return Err(Error::bad_request(
                "the top has only folders; give a path that begins with the name of one, such as \
                 papers/",
            ));
        }

        let relative = text.strip_prefix('/').unwrap_or(text);
        let (folder, inner) = relative.split_once('/').unwrap_or((relative, ""));
        if matches!(folder, "" | "." | "..") {
            return Err(Error::bad_request(format!(
                "the path {} does not begin with the name of a folder",
                quoted(text)
            )));
        }

        Ok(Self {
            is_bare: folder == relative,
            ..Self::in_folder(folder, inner)?
        })
    }

    pub(super) fn in_folder(folder: &str, text: &str) -> Result<Self> {
        Ok(Self {
            folder: folder.to_owned(),
            text: text.to_owned(),
            inner: FolderPath::parse(text)?,
            is_bare: false,
        })
    }

    /// Returns the path of an entry of this directory.
    pub(super) fn join(&self, name: &[u8]) -> Self {
        let inner = self.inner.join(name);
        Self {
            folder: self.folder.clone(),
            text: text_of(&inner.names),
            inner,
            is_bare: false,
        }
    }

    /// Returns this path as a directory into which sources go.
    pub(super) fn as_directory(&self) -> Result<Self> {
        Self::in_folder(&self.folder, &format!("{}/", text_of(&self.inner.names)))
    }

    pub(super) const fn is_folder(&self) -> bool {
        self.inner.names.is_empty()
    }

    pub(super) fn require_folder(&self) -> Result<()> {
        if self.is_folder() {
            return Ok(());
        }
        Err(Error::bad_request(format!(
            "{self} is a path in a folder; give only the name of the folder"
        )))
    }

    /// Returns the same text for all spellings of the folder's name.
    pub(super) fn folder_key(&self) -> String {
        composed(&self.folder).into_owned()
    }

    pub(super) fn absent(&self) -> Error {
        Error::new(Code::NoPath, format!("{self} does not exist"))
    }
}

/// Writes the path in quotes.
impl fmt::Display for TreePath {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&quoted(&from_top(&self.folder, &self.inner.names)))
    }
}

/// Returns the text of a path in a folder.
pub(super) fn from_top(folder: &str, names: &[Vec<u8>]) -> String {
    if names.is_empty() {
        folder.to_owned()
    } else {
        format!("{folder}/{}", text_of(names))
    }
}

/// Returns a path as a message shows it.
pub(super) fn quoted(text: &str) -> String {
    format!("{:?}", excerpt(&byte_text::printable(text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_is_a_folder_and_what_a_step_takes() {
        let rows = [
            ("papers", "", true, true),
            ("/papers", "", true, true),
            ("papers/", "", true, false),
            ("papers/.", ".", true, false),
            ("papers/a+b/", "a+b/", false, false),
        ];

        for (text, inner, is_folder, is_bare) in rows {
            let path = TreePath::parse(text).unwrap();
            assert_eq!((&*path.folder, &*path.text), ("papers", inner), "{text}");
            assert_eq!((path.is_folder(), path.is_bare), (is_folder, is_bare));
        }
    }

    #[test]
    fn path_cannot_be_the_top_or_leave_its_folder() {
        for text in ["", "/", "//a", "../a", "./a", "a/../b"] {
            assert!(TreePath::parse(text).is_err(), "{text}");
        }
    }
}
