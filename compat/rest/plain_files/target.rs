//! Reads the path in a URL below `/folders/`. Each name is taken literally after percent-decoding.

use std::fmt;

use cluster_api::Error;
use cluster_types::go::quote::quote;
use cluster_types::{FileKind, byte_text, excerpt};
use http::Uri;
use percent_encoding::percent_decode_str;

use crate::error::Failure;

/// What a URL names.
pub(super) struct Target {
    /// The path from the top, without a final slash.
    pub(super) path: String,
    /// Whether the URL ends with a slash, so that it stands for a directory.
    pub(super) has_slash: bool,
}

impl Target {
    pub(super) fn of(uri: &Uri) -> Result<Self, Failure> {
        let refuse = |fault: &str| {
            let shown = quote(&excerpt(uri.path()));
            Err(Failure::bad_request(format!("the path {shown} {fault}")))
        };

        // The segment `folders` is checked too, because the router and the guard have seen the path
        // with its slashes decoded.
        let mut names = Vec::new();
        for segment in uri.path().split_terminator('/').skip(1) {
            let name: Vec<u8> = percent_decode_str(segment).collect();
            match &name[..] {
                b"" => return refuse("has an empty name"),
                b"." | b".." => {
                    return refuse("contains \".\" or \"..\"; give the path without it");
                }
                name if name.contains(&b'/') => return refuse("has a name with a slash (%2F)"),
                name => names.push(byte_text::from_bytes(name)),
            }
        }

        Ok(Self {
            path: names.get(1..).unwrap_or_default().join("/"),
            has_slash: uri.path().ends_with('/'),
        })
    }

    pub(super) fn is_top(&self) -> bool {
        self.path.is_empty()
    }

    pub(super) fn is_folder(&self) -> bool {
        !self.path.contains('/')
    }

    pub(super) fn refuse_top(&self) -> Result<(), Failure> {
        if self.is_top() {
            let message = "the URL names no folder; use /folders/NAME/PATH";
            return Err(Failure::bad_request(message));
        }
        Ok(())
    }

    /// Returns the exact bytes of the last name.
    pub(super) fn name(&self) -> Vec<u8> {
        byte_text::to_bytes(self.path.rsplit('/').next().unwrap_or_default())
    }

    /// Returns the directory that has the file, with a final slash.
    pub(super) fn parent_of_file(&self) -> Result<String, Failure> {
        match self.path.rsplit_once('/') {
            Some((parent, _)) => Ok(format!("{parent}/")),
            None => Err(Failure::bad_request(format!(
                "a file cannot lie at the top, so {self} needs a folder; use /folders/NAME/PATH"
            ))),
        }
    }

    /// Fails if the URL stands for a directory, and something else is there.
    pub(super) fn check_kind(&self, kind: FileKind) -> Result<(), Failure> {
        if self.has_slash && !may_be_directory(kind) {
            return Err(Error::absent(format!("{self} is not a directory")).into());
        }
        Ok(())
    }
}

/// A folder whose content cannot be read has an unknown kind.
pub(super) const fn may_be_directory(kind: FileKind) -> bool {
    matches!(kind, FileKind::Directory | FileKind::Unknown)
}

/// Writes the path in quotes.
impl fmt::Display for Target {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.has_slash { "/" } else { "" };
        let path = byte_text::printable(&self.path) + slash;
        out.write_str(&quote(&excerpt(&path)))
    }
}
