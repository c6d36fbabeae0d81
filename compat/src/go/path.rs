//! Content paths, as boxo's `path.NewPath` reads them.

use std::fmt;

use super::quote::quote;
use crate::types::{MAX_ID_BYTES, check_id_length, excerpt};

/// `/ipfs/CID/a/b`, cleaned; a final slash is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentPath<'a, R> {
    /// The namespace, the root and the rest: two at least.
    pub segments: Vec<&'a str>,
    /// What the root was read as; `None` below `/ipns`, which may change.
    pub root: Option<R>,
    has_slash: bool,
}

impl<'a, R> ContentPath<'a, R> {
    /// Reads a path whose root `read` understands. The error is boxo's text without `invalid path`.
    pub fn parse(text: &'a str, read: impl FnOnce(&str) -> Result<R, String>) -> Result<Self, String> {
        let invalid = |why: &str| format!("{}: {why}", quote(&excerpt(text)));
        let mut segments: Vec<&str> = Vec::new();
        for segment in text.split('/') {
            match segment {
                "" | "." => {}
                ".." => {
                    segments.pop();
                }
                segment => segments.push(segment),
            }
        }
        // The root is the second segment of a path, and the first one of a text that lacks the namespace.
        segments.iter().take(2).try_for_each(check_id_length).map_err(|why| invalid(&why))?;
        let ([namespace, root, ..], true) = (&segments[..], text.starts_with('/')) else {
            return Err(invalid("path does not have enough components"));
        };
        let root = match *namespace {
            "ipfs" | "ipld" => Some(read(root).map_err(|why| invalid(&why))?),
            "ipns" => None,
            other => return Err(invalid(&format!("unknown namespace: {}", quote(other)))),
        };
        Ok(Self { segments, root, has_slash: text.ends_with('/') })
    }
}

impl<R> fmt::Display for ContentPath<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.segments.iter().try_for_each(|segment| write!(f, "/{segment}"))?;
        f.write_str(if self.has_slash { "/" } else { "" })
    }
}

/// Reads `text` as a path, or as one below `/ipfs/`. `is_first` names the attempt that the error is of.
pub fn parse_below_ipfs<R>(
    text: &str,
    is_first: bool,
    read: impl Fn(&str) -> Result<R, String>,
) -> Result<String, String> {
    let path = |text: &str| ContentPath::parse(text, &read).map(|path| path.to_string());
    // The second attempt would hide that the root of a path is too long.
    let is_first = is_first || text.len() > MAX_ID_BYTES;
    let found = path(text).or_else(|first| {
        path(&format!("/ipfs/{text}")).map_err(|second| if is_first { first } else { second })
    });
    found.map_err(|why| format!("invalid path {why}"))
}
