//! The errors of downloading DAG nodes and snapshots from other peers.

use std::io;
use std::time::Duration;

use cluster_types::{Cid, PeerId};
use tokio::task::JoinError;

use crate::core;
use crate::protocol::set_pb::Frame;

/// Why a download from another peer failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    /// The local database could not be read.
    #[error(transparent)]
    Database(#[from] core::Error),
    /// The task that reads the local database panicked or was cancelled.
    #[error(transparent)]
    ReadTask(#[from] JoinError),
    /// The peer sent nothing for this long.
    #[error("silent for {0:?}")]
    Timeout(Duration),
    /// The network could not open a stream or request a block.
    #[error(transparent)]
    Network(#[from] net::Error),
    /// Reading or writing a message on an open stream failed.
    #[error(transparent)]
    Stream(#[from] io::Error),
    /// The peer refused the request with this reason.
    #[error("{0}")]
    Refused(String),
    /// The peer's response violates the protocol.
    #[error(transparent)]
    BadResponse(#[from] BadResponse),
    /// Another error, with the peer whose response was being read.
    #[error("{peer}: {source}")]
    WithPeer { peer: PeerId, source: Box<Self> },
}

impl TransferError {
    /// Adds the peer to the message of this error.
    pub(crate) fn with_peer(self, peer: PeerId) -> Self {
        Self::WithPeer {
            peer,
            source: Box::new(self),
        }
    }
}

/// What is wrong with a peer's response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BadResponse {
    #[error(transparent)]
    Malformed(wire::Error),
    #[error("the stream ended before the answer")]
    Truncated,
    /// A stream of DAG nodes began with this node, which is not the requested one.
    #[error("sent {0} instead")]
    WrongNode(Cid),
    #[error("sent {frame:?} in place of {expected}")]
    UnexpectedFrame {
        frame: Box<Frame>,
        expected: &'static str,
    },
    #[error("sent something else in place of {0}")]
    Missing(&'static str),
    #[error("sent an incomplete frame")]
    IncompleteFrame,
    #[error("sent a pin of more than {max_bytes} bytes: pin it again there with less metadata")]
    PinTooLarge { max_bytes: usize },
    #[error("sent more than {max} digests")]
    TooManyDigests { max: usize },
    #[error("sent more ranges than were requested")]
    TooManyRanges,
    #[error("sent other keys than those of {range:?} after {after:?}")]
    WrongKeys { range: String, after: String },
    #[error("sent no rows of a range")]
    MissingRows,
    #[error("sent an empty part of an entry")]
    EmptyPart,
}

impl BadResponse {
    /// Creates the error for a frame that arrived in place of the `expected` kind of data.
    pub(crate) fn unexpected(frame: Frame, expected: &'static str) -> Self {
        Self::UnexpectedFrame {
            frame: Box::new(frame),
            expected,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_response_names_the_peer_and_the_frame() {
        let peer = PeerId::random();
        let error = TransferError::from(BadResponse::unexpected(Frame::End, "rows"));

        let text = error.with_peer(peer).to_string();

        assert_eq!(text, format!("{peer}: sent End in place of rows"));
    }

    #[test]
    fn a_database_error_keeps_its_message() {
        let cause = store::Error::Database("broken".into());
        let expected = cause.to_string();

        let error = TransferError::from(core::Error::Store(cause));

        assert_eq!(error.to_string(), expected);
    }
}
