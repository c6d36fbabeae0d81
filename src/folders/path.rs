//! The paths in a request.

use std::fmt;

use cluster_types::go::quote::quote;
use cluster_types::{MAX_NAME_BYTES, MAX_PATH_BYTES, MAX_PATH_DEPTH, byte_text, excerpt};

use crate::error::{Error, Result};

/// A path that exists may exceed the limits for new ones by this factor. A publication or a moved
/// directory can have such paths, and they must be readable and removable.
const TOLERANCE: usize = 4;

/// The names that lead from the top of a folder to something in it.
pub type Names = Vec<Vec<u8>>;

/// A path below the top of a folder.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FolderPath {
    pub names: Names,
    /// Whether the text has ended with a slash, so that it stands for a directory.
    pub has_slash: bool,
    /// Whether the text has ended with a dot, so that it stands for the entries of a directory.
    pub has_dot: bool,
}

impl FolderPath {
    /// Parses a path that is written as in [`byte_text`].
    pub fn parse(text: &str) -> Result<Self> {
        let refuse = |fault: &str| {
            let shown = quote(&excerpt(&byte_text::printable(text)));
            Err(Error::refusal(format!("the path {shown} {fault}")))
        };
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
                name => path.names.push(byte_text::to_bytes(name)),
            }
        }

        if path.names.len() > TOLERANCE * MAX_PATH_DEPTH {
            return refuse(&format!("has more than {MAX_PATH_DEPTH} levels"));
        }
        if length_of(&path.names) > TOLERANCE * MAX_PATH_BYTES {
            return refuse(&format!("has more than {MAX_PATH_BYTES} bytes"));
        }
        Ok(path)
    }

    /// Returns the path of an entry of this directory.
    #[must_use]
    pub fn join(&self, name: &[u8]) -> Self {
        Self::of(joined(&self.names, name))
    }

    pub fn of(names: Names) -> Self {
        Self {
            names,
            ..Self::default()
        }
    }

    /// Fails if the path is unfit for a new entry.
    pub fn check_new(&self) -> Result<()> {
        self.names.iter().try_for_each(|name| check_name(name))?;
        self.check_room(0, 0)
    }

    /// Fails unless the path can get that many more names and bytes.
    pub(crate) fn check_room(&self, n_names: usize, n_bytes: usize) -> Result<()> {
        let fault = if self.names.len() + n_names > MAX_PATH_DEPTH {
            format!("more than {MAX_PATH_DEPTH} levels")
        } else if length_of(&self.names) + n_bytes > MAX_PATH_BYTES {
            format!("more than {MAX_PATH_BYTES} bytes")
        } else {
            return Ok(());
        };

        let shown = quote(&excerpt(&String::from_utf8_lossy(&self.names.join(&b'/'))));
        Err(Error::refusal(match n_names {
            0 => format!("the path {shown} has {fault}"),
            _ => format!("a path below {shown} would have {fault}"),
        }))
    }
}

fn length_of(names: &[Vec<u8>]) -> usize {
    let n_slashes = names.len().saturating_sub(1);
    names.iter().map(Vec::len).sum::<usize>() + n_slashes
}

pub(crate) fn joined(names: &[Vec<u8>], name: &[u8]) -> Names {
    [names, &[name.to_vec()]].concat()
}

/// Returns the text that [`FolderPath::parse`] reads.
pub fn text_of(names: &[Vec<u8>]) -> String {
    byte_text::from_bytes(&names.join(&b'/'))
}

/// Fails if a name is unfit for a new entry.
pub fn check_name(name: &[u8]) -> Result<()> {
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

/// Inserts a suffix before the extension of a name. The result fits into a file system if the suffix
/// has at most 19 bytes.
pub(crate) fn with_suffix(name: &[u8], suffix: &[u8]) -> Vec<u8> {
    const MAX_STEM_BYTES: usize = 220;
    const MAX_EXTENSION_BYTES: usize = 16;

    let dot = name.iter().rposition(|byte| *byte == b'.');
    let dot = dot.filter(|at| *at > 0 && name.len() - at <= MAX_EXTENSION_BYTES);
    let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));
    let n_kept = match str::from_utf8(stem) {
        Ok(text) => text.floor_char_boundary(MAX_STEM_BYTES),
        Err(_) => stem.len().min(MAX_STEM_BYTES),
    };
    [&stem[..n_kept], suffix, extension].concat()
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
