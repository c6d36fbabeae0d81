//! IPFS content paths, parsed like boxo's `path.NewPath`.

use std::borrow::Cow;
use std::fmt;

use super::quote::quote;
use crate::model::{CidError, MAX_ID_BYTES, TooLong, check_id_length, excerpt};

/// A cleaned content path such as `/ipfs/CID/a/b`, whose root has type `R`. A trailing slash is
/// preserved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentPath<'a, R> {
    /// The path's segments: the namespace, the root, and any further components.
    pub segments: Vec<&'a str>,
    /// The parsed root. `None` for an `/ipns` path, whose root is a mutable name.
    pub root: Option<R>,
    has_slash: bool,
}

/// Text that is no content path. `E` is the error of its root. The messages are boxo's, without the
/// prefix that [`InvalidPath`] adds.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {fault}", quote(&excerpt(.text)))]
pub struct PathError<E = CidError> {
    text: String,
    fault: Fault<E>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum Fault<E> {
    #[error("{0}")]
    TooLong(TooLong),
    #[error("path does not have enough components")]
    NoRoot,
    #[error("unknown namespace: {}", quote(.0))]
    Namespace(String),
    #[error("{0}")]
    Root(E),
}

/// A [`PathError`] with boxo's whole message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid path {0}")]
pub struct InvalidPath<E = CidError>(pub PathError<E>);

impl<'a, R> ContentPath<'a, R> {
    /// Parses a content path, using `read` to parse its root.
    pub fn parse<E>(
        text: &'a str,
        read: impl FnOnce(&str) -> Result<R, E>,
    ) -> Result<Self, PathError<E>> {
        let invalid = |fault| PathError {
            text: text.to_owned(),
            fault,
        };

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

        // The length limit applies to the first two segments, because the root CID is the second
        // segment of `/ipfs/CID` and the first one if the namespace is missing.
        for segment in segments.iter().take(2) {
            check_id_length(segment).map_err(|cause| invalid(Fault::TooLong(cause)))?;
        }

        let ([namespace, root, ..], true) = (&segments[..], text.starts_with('/')) else {
            return Err(invalid(Fault::NoRoot));
        };

        let root = match *namespace {
            "ipfs" | "ipld" => Some(read(root).map_err(|cause| invalid(Fault::Root(cause)))?),
            "ipns" => None,
            other => return Err(invalid(Fault::Namespace(other.to_owned()))),
        };

        Ok(Self {
            segments,
            root,
            has_slash: text.ends_with('/'),
        })
    }
}

impl<R> fmt::Display for ContentPath<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for segment in &self.segments {
            write!(f, "/{segment}")?;
        }
        f.write_str(if self.has_slash { "/" } else { "" })
    }
}

/// Converts an IPFS URI such as `ipfs://CID/a` or `ipns:NAME` to the content path that it stands
/// for, and returns any other text unchanged. The scheme is case-insensitive. As in Kubo, the rest
/// is not percent-decoded.
pub fn from_uri(text: &str) -> Cow<'_, str> {
    let Some((scheme, rest)) = text.split_once(':') else {
        return text.into();
    };
    let namespace = ["ipfs", "ipns", "ipld"]
        .into_iter()
        .find(|namespace| namespace.eq_ignore_ascii_case(scheme));
    let Some(namespace) = namespace else {
        return text.into();
    };

    let rest = rest.strip_prefix("//").unwrap_or(rest);
    format!("/{namespace}/{rest}").into()
}

/// Parses `text` as a content path or, failing that, as `/ipfs/` followed by `text`, and returns
/// the cleaned path. If both attempts fail, returns the first attempt's error if `is_first` is set,
/// and otherwise the second's.
pub fn parse_below_ipfs<R, E>(
    text: &str,
    is_first: bool,
    read: impl Fn(&str) -> Result<R, E>,
) -> Result<String, InvalidPath<E>> {
    let path = |text: &str| ContentPath::parse(text, &read).map(|path| path.to_string());

    // For overlong input, report the error of the attempt without the `/ipfs/` prefix. The other
    // error would not say that the root CID is too long.
    let is_first = is_first || text.len() > MAX_ID_BYTES;
    let found = path(text).or_else(|first| {
        path(&format!("/ipfs/{text}")).map_err(|second| if is_first { first } else { second })
    });
    found.map_err(InvalidPath)
}
