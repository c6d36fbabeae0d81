//! Why work on a folder has failed.

use std::fmt::Display;

use cluster_types::api;
use ipld::read;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, Clone)]
pub enum Error {
    /// The request is refused, or the host has failed.
    Api(api::Error),
    /// A directory cannot be read or written.
    Content(read::Error),
}

impl Error {
    pub(crate) fn refusal(message: impl Display) -> Self {
        Self::Api(api::Error::bad_request(message))
    }

    pub(crate) fn changed(message: impl Display) -> Self {
        Self::Api(api::Error::new(api::Code::Changed, message))
    }

    pub(crate) fn absent(message: impl Display) -> Self {
        Self::Api(api::Error::absent(message))
    }
}

impl From<api::Error> for Error {
    fn from(cause: api::Error) -> Self {
        Self::Api(cause)
    }
}

impl From<read::Error> for Error {
    fn from(cause: read::Error) -> Self {
        Self::Content(cause)
    }
}

impl From<Error> for api::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(cause) => cause,
            Error::Content(read::Error::NotFound(cid)) => Self::internal(format!(
                "no online peer has the block {cid} of the folder; `health summary` shows the \
                 state of the peers"
            )),
            Error::Content(cause) => Self::internal(cause),
        }
    }
}

impl Display for Error {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        api::Error::from(self.clone()).fmt(out)
    }
}
