//! The arguments, results and errors of the trait `ClusterApi`.
//!
//! The trait itself is in `cluster_api`, which re-exports these items. They are defined here for
//! the crates that pass them on without calling a cluster.

mod code;
mod error;
pub mod failure;
pub mod phrases;
mod proxied;
pub mod space;
mod upload;

use futures::stream::BoxStream;

pub use self::code::{Code, FAILURE_HEADER, PREFERS_ERROR_CODES};
pub use self::error::{
    CONTENT_DENIED, Error, NO_DESTINATION, NO_LEADER, NOT_APPLIED, PARTLY_APPLIED, PIN_NOT_FOUND,
    PREFERS_REASONS, split_reason, with_reason,
};
pub use self::proxied::{
    DaemonResponse, FetchLimits, FetchProgress, LocalBlocks, MfsWrite, PinRequest, Requester,
};
pub use self::space::{NO_SPACE, SpaceRemedy, is_no_space, no_space_message};
pub use self::upload::{Entry, EntryKind, Existing, Import, Upload};

/// The result of a `ClusterApi` call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// A streamed result. Errors are yielded as items.
pub type Items<T> = BoxStream<'static, Result<T>>;
