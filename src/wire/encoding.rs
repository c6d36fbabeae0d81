//! How the argument and the reply of a typed call become bytes. `net::rpc::Request` names one
//! [`Encoding`] for each call.

use std::fmt::Display;

use bytes::Bytes;
use cluster_types::{PeerId, api};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Error;
use super::daemon::{decode_bytes, encode_bytes};
use super::msgpack::Reader;

/// The failure of an RPC handler.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The method failed with this message, which is sent to the caller.
    #[error("{0}")]
    Method(String),
    /// The argument could not be decoded.
    #[error("msgpack decode error: {0}")]
    Argument(String),
}

impl Failure {
    /// Creates the failure of a method.
    pub fn method(cause: impl Display) -> Self {
        Self::Method(cause.to_string())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Argument(error.to_string())
    }
}

impl From<api::Error> for Failure {
    fn from(error: api::Error) -> Self {
        Self::Method(error.message)
    }
}

/// The encoding of a request `Q` and of its reply `A`. Each message is one msgpack value, except
/// that a command has its options as text, and its output as it is.
pub struct Encoding<Q, A> {
    pub write: fn(&Q) -> Vec<u8>,
    /// Returns `None` for an argument that belongs to another request of the same method. If a
    /// streaming call has no argument, the input is empty.
    pub read: fn(&[u8]) -> Result<Option<Q>, Failure>,
    pub write_reply: fn(A) -> Vec<u8>,
    /// Gets the request and the peer that has replied, because a peer may speak only for itself and
    /// only about what it was asked.
    pub read_reply: fn(&Q, &Bytes, PeerId) -> Result<A, Error>,
}

impl<Q: Serialize + DeserializeOwned, A: Serialize + DeserializeOwned> Encoding<Q, A> {
    /// JSON in a byte string, in both directions. New calls use this.
    pub const JSON: Self = Self {
        write: |request| encode_bytes(&to_json(request)),
        read: |data| Ok(Some(decode_json(data)?)),
        write_reply: |reply| encode_bytes(&to_json(&reply)),
        read_reply: |_, data, _| decode_json(data),
    };
}

impl<Q, A: Serialize + DeserializeOwned> Encoding<Q, A> {
    /// Returns the encoding of a command whose output is JSON.
    pub const fn command(
        write: fn(&Q) -> Vec<u8>,
        read: fn(&[u8]) -> Result<Option<Q>, Failure>,
    ) -> Self {
        Self {
            write,
            read,
            write_reply: |reply| to_json(&reply),
            read_reply: |_, data, _| from_json(data),
        }
    }
}

impl<Q: Default, A: Serialize + DeserializeOwned> Encoding<Q, A> {
    /// A command without options, whose output is JSON.
    pub const BARE_COMMAND: Self = Self::command(
        |_| Vec::new(),
        |options| Ok(options.is_empty().then(Q::default)),
    );
}

/// Writes JSON without the escapes that Go adds for HTML.
#[expect(clippy::expect_used, reason = "as in `cluster_types::go::json`")]
pub fn to_json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("messages have only maps with text keys, and a Vec takes all")
}

fn from_json<T: DeserializeOwned>(json: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(|cause| Error::Json(cause.to_string()))
}

/// Decodes JSON in a byte string.
pub fn decode_json<T: DeserializeOwned>(data: &[u8]) -> Result<T, Error> {
    from_json(&decode_bytes(data)?)
}

/// Checks the argument of a method without parameters.
pub fn no_argument(data: &[u8]) -> Result<(), Failure> {
    Ok(Reader::new(data).record(&[], |_, _| Ok(()))?)
}

/// Decodes an argument that is a bare CID.
pub fn cid_argument(data: &[u8]) -> Result<cluster_types::Cid, Failure> {
    Reader::new(data).cid()?.ok_or_else(missing_cid)
}

/// Returns the failure of an argument that lacks its CID.
pub fn missing_cid() -> Failure {
    Failure::Argument("a CID is missing".into())
}
