//! The error for a single value that a user has typed, such as a size or the name of a token.

use super::{NO_QUOTA, excerpt, token, version_claim};
use crate::go::quote::quote;

/// A value that breaks the rule for its kind. Each variant holds the value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ValueError {
    #[error("{} is not a size such as 4096, 50GB or 1.5GiB", quote(&excerpt(.0)))]
    Size(String),
    #[error("the quota {}, nor {NO_QUOTA}", Self::Size(.0.clone()))]
    Quota(String),
    #[error(
        "{} is neither the number of a version, an age such as 2d, nor a time such as 2027-01-31 \
         or 2027-01-31T12:00:00Z",
        quote(&excerpt(.0))
    )]
    Moment(String),
    /// The message is Kubo's.
    #[error("HAMT fanout must be a power of 2, between 8 and 1024 (got {0})")]
    Fanout(i64),
    #[error("the scope must be own, read, add, write or admin, not {}", quote(.0))]
    Scope(String),
    #[error("expire-in must be between 1s and 65535d, for example 12h or 30d, not {}", quote(.0))]
    Lifetime(String),
    #[error(
        "the name of a token must have 1 to {} letters, digits, dots, dashes or underscores, and \
         begin with a letter or digit, not {}",
        token::MAX_NAME_BYTES,
        quote(.0)
    )]
    TokenName(String),
    #[error("a token can publish 1 to {} names, not {}", token::MAX_PUBLISHABLE_NAMES, .0)]
    NumberOfNames(usize),
    #[error(
        "a published name must have 1 to {} lower-case letters, digits, dots, dashes or \
         underscores, and begin with a letter or digit, not {}",
        version_claim::MAX_NAME_BYTES,
        quote(.0)
    )]
    PublishedName(String),
    #[error("{} is a CID and cannot be a published name", quote(.0))]
    NameIsCid(String),
}
