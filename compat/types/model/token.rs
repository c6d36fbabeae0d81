//! The API types for scoped access tokens.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::go::time::{Duration, Time};
use crate::values::ValueError;

/// Prefix of every scoped token's secret. It distinguishes scoped tokens from passwords and JWTs.
pub const TOKEN_PREFIX: &str = "ipfsc_";

/// Maximum length of a token name.
pub(super) const MAX_NAME_BYTES: usize = 64;

/// Maximum number of names that one token can be limited to.
pub(super) const MAX_PUBLISHABLE_NAMES: usize = 8;

/// The scope of a token that adds pins, and sees and removes only its own. It is no [`Scope`],
/// because it includes no other.
pub const OWN_SCOPE: &str = "own";

/// The permissions of a token. Each scope includes all narrower ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// Read pins, content and the state of the cluster.
    Read,
    /// Add content and create pins, but never remove or shorten a pin.
    Add,
    /// Change and remove pins.
    Write,
    /// Manage peers, tokens and the IPFS daemons.
    Admin,
}

impl Scope {
    /// All scopes, from the narrowest to the widest.
    pub const ALL: [Self; 4] = [Self::Read, Self::Add, Self::Write, Self::Admin];

    /// Returns the name used in JSON and on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Add => "add",
            Self::Write => "write",
            Self::Admin => "admin",
        }
    }

    /// Parses the name of a scope.
    pub fn parse(text: &str) -> Result<Self, ValueError> {
        let found = Self::ALL.into_iter().find(|scope| scope.as_str() == text);
        found.ok_or_else(|| ValueError::Scope(text.to_owned()))
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// A scoped token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The token's unique ID. Unlike the name, it is never reused after a revocation.
    pub id: String,
    /// The name under which the token appears in logs and events.
    pub name: String,
    /// The token's permissions.
    pub scope: Scope,
    /// Creation time of the token.
    pub created_at: Time,
    /// Expiry time, or `None` if the token does not expire.
    pub expires_at: Option<Time>,
    /// Revocation time, or `None` if the token has not been revoked.
    pub revoked_at: Option<Time>,
}

impl Token {
    /// Returns the token's state at `now`: `active`, `expired` or `revoked`.
    pub fn state(&self, now: Time) -> &'static str {
        match self.revoked_at {
            Some(_) => "revoked",
            None if self.is_active(now) => "active",
            None => "expired",
        }
    }

    /// Returns whether the token is neither revoked nor expired at `now`.
    pub fn is_active(&self, now: Time) -> bool {
        self.revoked_at.is_none() && self.expires_at.is_none_or(|at| now < at)
    }
}

/// A token in the list of all tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ListedToken {
    /// The token's ID, name, scope and times.
    #[serde(flatten)]
    pub details: Token,
    /// Who created the token: `user:NAME`, `token:NAME` or `anonymous`. Empty if that is unknown,
    /// because an earlier release has stored the token.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub created_by: String,
    /// The names that the token is limited to publishing. If there are any, its scope does not
    /// apply.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub publish: Vec<String>,
    /// Whether the token has the scope `own`. Its `scope` is then `add`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub own: bool,
    /// The content that the token shares, as a CID or a published name, and a
    /// percent-encoded path. If there is any, the scope does not apply.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub share: String,
    /// Whether the token is a share whose content has been removed, or whose pin has expired.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ended: bool,
    /// The quota of a token with the scope `own`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
}

impl ListedToken {
    /// Combines a token with its creator.
    pub fn new(details: Token, created_by: String) -> Self {
        Self {
            details,
            created_by,
            publish: Vec::new(),
            own: false,
            share: String::new(),
            ended: false,
            quota_bytes: None,
        }
    }

    /// Returns the state at `now`: that of [`Token::state`], or `ended`.
    pub fn state(&self, now: Time) -> &'static str {
        if self.ended && self.details.is_active(now) {
            "ended"
        } else {
            self.details.state(now)
        }
    }
}

/// A newly created token. Its secret cannot be retrieved again later.
#[derive(Clone, Serialize, Deserialize)]
pub struct CreatedToken {
    /// The secret that clients send as a bearer token.
    pub token: String,
    /// The token's ID, name, scope and times.
    #[serde(flatten)]
    pub details: Token,
    /// A warning for the user who created the token, or empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub warning: String,
}

/// The result of revoking a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// The revoked tokens. There can be several, because two peers can create the same name
    /// concurrently.
    pub revoked: Vec<Token>,
    /// A warning about peers that have not learned of the revocation yet, or about active tokens
    /// that a revoked one has created. Otherwise empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub warning: String,
}

/// Extracts the token ID from a secret. Returns `None` if the secret does not have the format of a
/// scoped token.
pub fn token_id_of(secret: &str) -> Option<&str> {
    let (id, key) = secret.strip_prefix(TOKEN_PREFIX)?.split_once('_')?;
    (id.len() == 16 && !key.is_empty()).then_some(id)
}

/// A request to create a scoped token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRequest {
    /// The name under which the new token appears in logs and events.
    pub name: String,
    /// The permissions of the new token.
    pub scope: Scope,
    /// Lifetime of the token. With `None`, it is valid until revoked.
    pub expire_in: Option<Duration>,
}

impl TokenRequest {
    /// Parses and validates user input. An empty `expire_in` means that the token does not expire.
    pub fn parse(name: &str, scope: &str, expire_in: &str) -> Result<Self, ValueError> {
        check_token_name(name)?;
        Ok(Self {
            name: name.to_owned(),
            scope: Scope::parse(scope)?,
            expire_in: parse_lifetime(expire_in)?,
        })
    }
}

/// Rejects an invalid list of the names that a token is limited to publishing.
pub fn check_publishable_names(names: &[String]) -> Result<(), ValueError> {
    if !(1..=MAX_PUBLISHABLE_NAMES).contains(&names.len()) {
        return Err(ValueError::NumberOfNames(names.len()));
    }

    names
        .iter()
        .try_for_each(|name| super::check_published_name(name))
}

/// Rejects token names that are too long or would need quoting in a log line, URL path or command.
pub fn check_token_name(name: &str) -> Result<(), ValueError> {
    let is_plain = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if is_plain && name.len() <= MAX_NAME_BYTES {
        return Ok(());
    }

    let shown: String = name.chars().take(2 * MAX_NAME_BYTES).collect();
    Err(ValueError::TokenName(shown))
}

/// Parses a duration like [`parse_duration`](crate::values::parse_duration), without the error.
pub fn parse_span(text: &str) -> Option<Duration> {
    crate::values::parse_duration(text).ok()
}

/// Parses the lifetime of a token. Empty text yields `None`.
pub fn parse_lifetime(text: &str) -> Result<Option<Duration>, ValueError> {
    if text.is_empty() {
        return Ok(None);
    }

    match parse_span(text) {
        Some(lifetime) if lifetime >= Duration::from_secs(1) => Ok(Some(lifetime)),
        _ => Err(ValueError::Lifetime(text.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifetime_accepts_duration_or_days() {
        assert_eq!(parse_lifetime(""), Ok(None));
        assert_eq!(parse_lifetime("30d"), Ok(Some(Duration::from_hours(720))));
        assert_eq!(parse_lifetime("1h30m"), Ok(Some(Duration::from_mins(90))));
        assert!(parse_lifetime("65535d").is_ok());
        for text in [
            "0d",
            "0",
            "-1h",
            "-1d",
            "5ms",
            "d",
            "30",
            "soon",
            "99999999999d",
        ] {
            assert!(
                parse_lifetime(text).unwrap_err().to_string().contains(text),
                "{text}"
            );
        }
    }

    #[test]
    fn token_names_that_need_quoting_are_rejected() {
        for name in ["ci", "web-1.example_org", &"a".repeat(64)] {
            assert_eq!(check_token_name(name), Ok(()));
        }
        for name in ["", "..", "-x", "a b", "a\nb", "a/b", "ü", &"a".repeat(65)] {
            assert!(check_token_name(name).is_err(), "{name}");
        }
    }
}
