//! Why a configuration or an identity cannot be loaded or saved.
//!
//! The messages are those of the Go implementation if it has the same failure. That explains their
//! uneven grammar, and why some name a key differently from the file.

use std::io;
use std::path::PathBuf;

use cluster_types::go::quote::quote_char;
use cluster_types::go::syntax::SyntaxError;
use cluster_types::go::system::go_error;
use cluster_types::text::{MAX_FILE_BYTES, ReadError};

use super::display_source;

/// The error of a parser, a decoder or an inner step.
type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A failure to load or save a configuration or an identity.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the messages show what the fields mean")]
pub enum Error {
    /// A file cannot be read.
    #[error(transparent)]
    Unreadable(#[from] ReadError),
    /// The named system call failed on a path.
    #[error("{}", go_error(.0, .1, .2))]
    Unwritable(&'static str, PathBuf, io::Error),
    #[error("mkdir {}: a file is in the way", .0.display())]
    FileInTheWay(PathBuf),

    /// The remote configuration could not be fetched. Holds the `source` URL.
    #[error("could not fetch configuration from source: {}", display_source(.0))]
    Fetch(String),
    #[error("unsuccessful request ({status}): {body}")]
    FetchStatus { status: u16, body: String },
    #[error("{}: more than {MAX_FILE_BYTES} bytes", display_source(.0))]
    SourceTooLarge(String),
    #[error("a sourced configuration cannot point to another source")]
    NestedSource,

    #[error("{0}")]
    Syntax(SyntaxError),
    #[error("{}", .cause.in_file(.file))]
    SyntaxInFile { file: String, cause: SyntaxError },
    /// A file or a component is not a JSON object. Holds its JSON type and the expected Go type.
    #[error("json: cannot unmarshal {0} into Go value of type {1}")]
    NotAnObject(&'static str, &'static str),
    /// A key has a value of the wrong type. Holds what was found, the key, and its Go type.
    #[error("json: cannot unmarshal {0} into Go struct field {1} of type {2}")]
    Mismatch(String, String, &'static str),
    /// Any mismatch in `consensus.crdt`, for which Go gives no details.
    #[error("error unmarshaling crdt config")]
    CrdtMismatch,
    #[error(
        "envconfig.Process: assigning {name} to {field}: converting '{value}' to type {go_type}. \
         details: {details}"
    )]
    Variable {
        name: String,
        field: &'static str,
        value: String,
        go_type: &'static str,
        details: String,
    },
    /// The file has the flat layout of versions 0.0.x. Holds the key that identifies the layout.
    #[error(
        "cluster section is missing, and \"{0}\" belongs to the flat layout of versions 0.0.x: \
         carry its values over with `init --convert`"
    )]
    FlatLayout(&'static str),

    /// An error with the key or the step to which it belongs.
    #[error("{context}: {cause}")]
    Within { context: String, cause: Cause },
    /// A key breaks a rule, such as `is too low`.
    #[error("{key} {rule}")]
    Invalid { key: String, rule: String },
    /// A key breaks a rule, and the message shows its value. Holds the key, the value and the rule.
    #[error("{0} {1} {2}")]
    InvalidValue(&'static str, String, &'static str),
    /// One text of a list or a map breaks a rule. Holds the key, the text and the rule.
    #[error("{0}: {1:?} {2}")]
    InvalidEntry(String, String, String),
    /// An object has a key that it must not have. Holds its path, the key, and the valid keys.
    #[error("{0}: unknown key {1:?}; there are {2} and {3}")]
    UnknownKey(String, String, &'static str, &'static str),
    #[error("{0}.ssl_cert_file and {0}.ssl_key_file must be set together")]
    IncompleteTls(&'static str),
    #[error("all ID, private_key and libp2p_listen_multiaddress should be set")]
    IncompleteLibp2p,
    #[error("ipfshttp.informer_trigger_interval")]
    NegativeTriggerInterval,
    /// Pebble reports all of its invalid options at once, each with a line feed.
    #[error("{}\n", .0.join("\n"))]
    PebbleOptions(Vec<String>),
    #[error(
        "unknown datastore: the configuration has none of the sections datastore.pebble, \
         .badger3, .badger, .leveldb and .lmdb"
    )]
    NoDatastore,
    #[error(
        "unknown datastore: the configuration has the sections datastore.{}; leave one of them",
        .0.join(" and datastore.")
    )]
    SeveralDatastores(Vec<&'static str>),
    #[error(
        "names.follow: a private peer cannot follow {name:?} while it serves that name as {host}, \
         because the source could publish private content there"
    )]
    FollowedAndServed { name: String, host: String },

    #[error("encoding/hex: invalid byte: U+{:04X} {}", .0, quote_char(char::from(*.0)))]
    HexByte(u8),
    #[error("encoding/hex: odd length hex string")]
    HexLength,
    #[error("input secret is {0} bytes, cluster secret should be 32")]
    SecretLength(usize),
    #[error("illegal base64 data at input byte {0}")]
    Base64(usize),
    #[error("proto: required field crypto.pb.PrivateKey.Type not set")]
    EmptyKey,
    #[error("{0}")]
    UnencodableKey(libp2p_identity::DecodingError),
    #[error("identity ID does not match the private_key")]
    ForeignKey,
}

impl Error {
    pub(super) fn within(context: &str, cause: impl Into<Cause>) -> Self {
        Self::Within {
            context: context.to_owned(),
            cause: cause.into(),
        }
    }

    pub(super) fn invalid(key: &str, rule: &str) -> Self {
        Self::Invalid {
            key: key.to_owned(),
            rule: rule.to_owned(),
        }
    }

    pub(super) fn entry(key: &str, entry: &str, rule: &str) -> Self {
        Self::InvalidEntry(key.to_owned(), entry.to_owned(), rule.to_owned())
    }
}
