//! The paths in a request.

use std::fmt;

use cluster_types::excerpt;
use cluster_types::go::quote::quote;

use crate::error::{Error, Result};

/// Maximum length of a new name. It is that of most file systems, to which it may be downloaded.
const MAX_NAME_BYTES: usize = 255;
const MAX_PATH_BYTES: usize = 4096;
const MAX_DEPTH: usize = 64;

/// A path below the top of a folder.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FolderPath {
    pub names: Vec<Vec<u8>>,
    /// Whether the text has ended with a slash, so that it stands for a directory.
    pub(crate) has_slash: bool,
    /// Whether the text has ended with a dot, so that it stands for the entries of a directory.
    pub(crate) has_dot: bool,
}

impl FolderPath {
    pub fn parse(text: &str) -> Result<Self> {
        let refuse = |fault: &str| {
            let shown = quote(&excerpt(text));
            Err(Error::refusal(format!("the path {shown} {fault}")))
        };
        if text.len() > MAX_PATH_BYTES {
            return refuse(&format!("has more than {MAX_PATH_BYTES} bytes"));
        }
        if text.contains('\0') {
            return refuse("has a NUL character");
        }

        let bare = text.strip_prefix('/').unwrap_or(text);
        let mut path = Self {
            names: Vec::new(),
            has_slash: text.ends_with('/'),
            has_dot: bare == "." || bare.ends_with("/."),
        };
        for name in bare.split_terminator('/') {
            match name {
                "" => return refuse("has an empty name"),
                ".." => return refuse("contains \"..\"; give the path without it"),
                "." => {}
                name => path.names.push(name.into()),
            }
        }

        if path.names.len() > MAX_DEPTH {
            return refuse(&format!("has more than {MAX_DEPTH} levels"));
        }
        Ok(path)
    }

    /// Returns the path of an entry of this directory.
    pub(crate) fn join(&self, name: &[u8]) -> Self {
        Self::of([&self.names[..], &[name.to_vec()]].concat())
    }

    pub(crate) fn of(names: Vec<Vec<u8>>) -> Self {
        Self {
            names,
            ..Self::default()
        }
    }

    /// Fails if the path is unfit for a new entry.
    pub(crate) fn check_new(&self) -> Result<()> {
        self.names.iter().try_for_each(|name| check_name(name))
    }
}

/// Fails if a name is unfit for a new entry.
pub(crate) fn check_name(name: &[u8]) -> Result<()> {
    let shown = || quote(&excerpt(&String::from_utf8_lossy(name)));
    if name.len() > MAX_NAME_BYTES {
        return Err(Error::refusal(format!(
            "the name {} has {} bytes, and the limit is {MAX_NAME_BYTES}",
            shown(),
            name.len()
        )));
    }
    if matches!(name, b"" | b"." | b"..") || name.contains(&b'/') || name.contains(&0) {
        return Err(Error::refusal(format!("{} is no file name", shown())));
    }
    Ok(())
}

/// Writes the path in quotes.
impl fmt::Display for FolderPath {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.names.is_empty() {
            return out.write_str("the top of the folder");
        }
        out.write_str(&quote(&String::from_utf8_lossy(&self.names.join(&b'/'))))
    }
}
