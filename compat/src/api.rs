//! The `ClusterApi` trait, the traits to which it leads, and their error type.

#[doc(hidden)]
pub use cluster_api::acknowledgement;
pub use cluster_api::{
    Access, CONTENT_DENIED, ClusterApi, Code, DaemonResponse, Entry, EntryKind, Error, EventFeed,
    Existing, FAILURE_HEADER, FetchLimits, FetchProgress, Files, FolderUpload, Import, Items,
    Limit, LocalBlocks, MfsWrite, NO_DESTINATION, NO_LEADER, NO_SPACE, NOT_APPLIED, NameApi,
    Operations, PARTLY_APPLIED, PIN_NOT_FOUND, PREFERS_ERROR_CODES, PREFERS_REASONS, PinRequest,
    PublicHosts, Publication, Requester, Result, Session, SpaceRemedy, TrashApi, TreeApi, Upload,
    is_no_space, no_space_message, split_reason, with_reason, without_reasons,
};
