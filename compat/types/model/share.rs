//! Shares of one file or directory. A share is a URL with the secret of a token that may read
//! nothing else.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};
use serde::{Deserialize, Serialize};

use super::{CidError, ContentPath, TOKEN_PREFIX, Token, parse_cid};
use crate::go::time::Duration;

/// The start of the path of every share. The secret, a name and any path below it follow.
pub const SHARE_PREFIX: &str = "/share/";

/// How long a share works unless its creator says otherwise.
pub const DEFAULT_SHARE_LIFETIME: Duration = Duration::from_hours(7 * 24);

/// The bytes that are escaped in a share's URL. Mail and chat programs end a URL at many bytes that
/// are valid in it.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// A request to share content.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareRequest {
    /// A pin, or a file or directory in one.
    pub path: ContentPath,
    /// The name at the end of the URL. If it is empty, the content's own name is used.
    pub file_name: String,
    /// The name of the share's token. If it is empty, one is made from the file name.
    pub token_name: String,
    /// The lifetime of the share.
    pub expire_in: Duration,
    /// The start of the share's URL. If it is empty, the peer chooses one.
    pub address: String,
    /// The URL at which the client reaches the REST API, or empty.
    pub reached_at: String,
    /// The published name of which the root of `path` is a version. If it is empty, the share
    /// belongs to the pin, unless nothing but a name keeps that.
    pub published_name: String,
    /// Whether the share shows the current version of the published name, whichever that is.
    pub is_latest: bool,
}

impl ShareRequest {
    /// Creates a request with the default settings.
    pub const fn new(path: ContentPath) -> Self {
        Self {
            path,
            file_name: String::new(),
            token_name: String::new(),
            expire_in: DEFAULT_SHARE_LIFETIME,
            address: String::new(),
            reached_at: String::new(),
            published_name: String::new(),
            is_latest: false,
        }
    }
}

/// A new share. It cannot be retrieved again later.
#[derive(Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct CreatedShare {
    /// The URL.
    pub link: String,
    /// The secret, which is also a part of the URL.
    pub token: String,
    /// The details of the share's token.
    #[serde(flatten)]
    pub details: Token,
    /// A warning for the user who created the share, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub warning: String,
}

impl CreatedShare {
    /// Combines a URL with its token.
    pub const fn new(link: String, token: String, details: Token, warning: String) -> Self {
        Self {
            link,
            token,
            details,
            warning,
        }
    }
}

/// Returns whether the path of a request is that of a share.
pub fn is_share_path(path: &str) -> bool {
    let rest = path.strip_prefix(SHARE_PREFIX);
    rest.is_some_and(|rest| rest.starts_with(TOKEN_PREFIX))
}

/// Escapes a file name for the path of a share.
pub fn share_segment(name: &[u8]) -> String {
    percent_encode(name, ESCAPED).to_string()
}

/// Parses a [`ContentPath`] as it appears in a URL.
pub fn parse_content_path(text: &str) -> Result<ContentPath, CidError> {
    let (root, below) = text.split_once('/').unwrap_or((text, ""));
    let root = parse_cid(root)?;

    let below: Vec<u8> = percent_decode_str(below).collect();
    Ok(ContentPath::below(root, &below))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::chance::Chance;

    #[test]
    fn path_with_any_names_is_parsed_as_it_was_written() {
        let mut chance = Chance::new(118);
        for _ in 0..1000 {
            let bytes: Vec<u8> = (0..12).map(|_| chance.pick(b"/.%2Ff a+?\xff")).collect();
            let path = ContentPath::below("bafkqaaa".parse().unwrap(), &bytes);

            assert_eq!(parse_content_path(&path.to_string()), Ok(path));
        }
    }
}
