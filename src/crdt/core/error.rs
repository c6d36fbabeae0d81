//! The error type of the CRDT core.

/// An error from handling an event. The caller must reload the core's state from the database
/// afterwards.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A database operation failed.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// A database row is invalid, or a part of a received snapshot is invalid.
    #[error("damaged CRDT store: {0}")]
    Damaged(String),
    /// The block of a merged DAG node is missing from the database.
    #[error("damaged CRDT store: the block of node {0} is missing")]
    MissingBlock(String),
    /// A fetched block cannot be decoded as a DAG node.
    #[error("error decoding CRDT node: {0}")]
    Node(String),
}
