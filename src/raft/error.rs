//! The errors of the disk, of the links to other members, and of requests to the leader.
//!
//! One failure is often reported to many waiting callers, so these errors share their sources and
//! can be cloned.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::PeerId;
use cluster_types::api::NO_LEADER;
use openraft::errors::Fatal;
use state::consensus;

use super::GO_PEER_ADVICE;
use super::types::Types;
use crate::protocol::{ClusterIdentity, Reply};

/// Why a write to the Raft database failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum DiskError {
    #[error("the database has been closed")]
    Closed,
    /// The write's transaction failed, or that of an earlier write on which it may depend.
    #[error(transparent)]
    Transaction(Arc<store::Error>),
}

impl From<DiskError> for consensus::Error {
    fn from(cause: DiskError) -> Self {
        Self::Message(cause.to_string())
    }
}

/// Why this node cannot send its handshake, or does not admit another peer.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum HandshakeError {
    #[error("this peer has not chosen a cluster yet")]
    NoCluster,
    #[error("{0} does not say who it is")]
    Malformed(PeerId),
    #[error("{peer} is refused, because it belongs to {theirs} and this peer belongs to {own}")]
    OtherCluster {
        peer: Box<PeerId>,
        theirs: ClusterIdentity,
        own: ClusterIdentity,
    },
    #[error(
        "{0} is not the member of that name: its raft folder is another one. If its folder was \
         lost or replaced, it joins again when it starts, provided that a majority still has its \
         state (if not, see \"Recover from a lost quorum\" in the manual). Otherwise a second peer \
         runs with the same identity; stop that one"
    )]
    OtherIncarnation(PeerId),
    /// The record of the peer could not be read from the local database.
    #[error(transparent)]
    Database(Arc<store::Error>),
}

impl From<store::Error> for HandshakeError {
    fn from(cause: store::Error) -> Self {
        Self::Database(Arc::new(cause))
    }
}

/// Why a request to another member got no reply.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum LinkError {
    /// The reply did not arrive within the caller's time limit.
    #[error("context deadline exceeded")]
    Timeout,
    /// The member did not continue a handshake or a snapshot transfer.
    #[error("the member does not answer")]
    NoResponse,
    /// No stream to the member could be opened.
    #[error(transparent)]
    Open(Arc<net::Error>),
    /// No stream could be opened, and the peer speaks the Raft protocol of Go peers.
    #[error("{peer} {GO_PEER_ADVICE}")]
    GoPeer {
        peer: PeerId,
        source: Arc<net::Error>,
    },
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    /// A read or write failed during a handshake or a snapshot transfer.
    #[error(transparent)]
    Stream(Arc<io::Error>),
    /// The stream closed before the reply arrived.
    #[error("the connection was lost")]
    Lost,
    /// The link's request stream has failed, and has not been opened again yet.
    #[error("the connection to {peer} was lost: {source}")]
    Broken {
        peer: PeerId,
        source: Arc<io::Error>,
    },
    /// The member's reply cannot be decoded.
    #[error(transparent)]
    BadReply(Arc<wire::Error>),
    /// The local snapshot file cannot be read.
    #[error(transparent)]
    SnapshotFile(Arc<io::Error>),
    #[error("{n_queued} requests wait for {peer} already")]
    QueueFull { peer: PeerId, n_queued: usize },
    #[error("a request of {n_bytes} bytes")]
    RequestTooLarge { n_bytes: usize },
}

impl LinkError {
    pub(super) fn stream(cause: io::Error) -> Self {
        Self::Stream(Arc::new(cause))
    }

    pub(super) fn snapshot_file(cause: io::Error) -> Self {
        Self::SnapshotFile(Arc::new(cause))
    }
}

/// Why an operation that needs the leader failed.
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum LeaderError {
    /// No leader replied before the deadline.
    #[error("{NO_LEADER}")]
    NoLeader,
    /// No leader replied before the deadline, and the local Raft engine has stopped.
    #[error("{NO_LEADER}: this peer takes no part: {}", stop_reason(.0))]
    EngineStopped(#[source] Arc<Fatal<Types>>),
    #[error("consensus is shutdown")]
    Shutdown,
    /// The link to the leader dropped the request.
    #[error("the leader was lost")]
    Lost,
    #[error("{0} is not the leader any more")]
    Deposed(PeerId),
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The leader rejected the request with this text.
    #[error("{0}")]
    Rejected(String),
    #[error("unexpected reply {0:?}")]
    UnexpectedReply(Box<Reply>),
    #[error("this peer is behind the others and has not applied entry {index} within {timeout:?}")]
    Behind { index: u64, timeout: Duration },
}

/// Says why the engine has stopped. openraft puts debug output before the text of a storage error,
/// which means nothing to an operator.
pub(super) fn stop_reason(fatal: &Fatal<Types>) -> String {
    let text = fatal.to_string();
    let prefix = format!("{}: ", std::any::type_name::<io::Error>());
    match text.split_once(&prefix) {
        Some((_, cause)) => cause.to_owned(),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_error_reaches_clients_as_its_message() {
        let cause = Arc::new(store::Error::Database("broken".into()));
        let expected = cause.to_string();

        let error = consensus::Error::from(DiskError::Transaction(cause));

        assert!(matches!(error, consensus::Error::Message(text) if text == expected));
    }

    #[test]
    fn a_refused_handshake_keeps_its_message_in_a_leader_error() {
        let error = LeaderError::from(LinkError::from(HandshakeError::NoCluster));

        assert_eq!(error.to_string(), "this peer has not chosen a cluster yet");
    }

    #[test]
    fn a_stopped_engine_is_reported_as_a_missing_leader() {
        let error = LeaderError::EngineStopped(Arc::new(Fatal::Stopped));

        assert!(error.to_string().starts_with(NO_LEADER));
    }
}
