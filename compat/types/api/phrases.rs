//! Words of error messages that one crate writes and another must recognise.
//!
//! Each of them arrives without a [`Code`](super::Code): in a row of a list, a trailer or a
//! warning, or from 0.4.0. The writer and the reader share the constant. Released peers send these
//! words too, so they cannot change.

/// Part of 0.4.0's error for a token that the peer knows, before the token's name.
pub(super) const NAMED_TOKEN: &str = "token \"";

/// Part of the error for a path that does not exist in a DAG.
pub const NO_LINK: &str = "no link named";

/// The reason why a peer is not ready before its first synchronisation.
pub const NEVER_SYNCED: &str = "the peer has not received the pinset from another member yet";

/// What is said of a peer that shares the secret, but belongs to another cluster.
pub const OTHER_CLUSTER_NAME: &str = "has another cluster_name";

/// The start of the error of a peer that does not let its IPFS daemon collect garbage yet.
pub const GC_REFUSED: &str = "collecting garbage is not safe yet";

/// The start of the error that ends a list of statuses if a member has not sent all of its own.
pub const INCOMPLETE_LIST: &str = "the list is incomplete";

/// What stands between the member and the cause in that error.
pub const HAS_NOT_LISTED: &str = " has not listed all of its pins: ";

/// The error in the activity of a Go peer. No other response tells the implementations apart.
pub const UNSUPPORTED_BY_GO_PEER: &str = "it is a Go peer, which does not report its activity";

/// The warning on the last result of an upload or a pin that has waited for a second machine in
/// vain.
pub const ON_ONE_MACHINE: &str = "only one machine has this write so far";

/// The metadata key of an MFS root that lacks unavailable entries. Its value names them.
pub const MFS_GAPS_KEY: &str = "mfs-lacks";

/// The warning for a token that was created on an API without credentials.
pub const OPEN_API: &str = "this API accepts requests without credentials, so a client can simply omit \
    the token; set basic_auth_credentials or require_token for each API that others can reach, or \
    give them only the port of api.remote.listen_multiaddress";

/// The embedded node's error for content on a denylist. It crosses Kubo's API.
pub const DENYLISTED: &str = "blocked by the gateway's denylist";

/// The start of the errors of a peer's own database.
pub const OF_DATABASE: &str = "database: ";

/// The error of a CRDT peer that is asked to remove a peer that is not offline. Go:
/// `consensus/crdt/consensus.go`.
pub const NO_REMOVAL: &str = "crdt consensus component cannot remove peers";

/// The starts of the errors of a call to a member that cannot be reached.
pub const FAILED_TO_DIAL: &str = "failed to dial";
pub const FAILED_TO_OPEN: &str = "failed to open stream";
pub const NO_ROUTE: &str = "routing: not found";

/// Returns whether the error in the row of a member says that it could not be reached at all.
pub fn is_unreachable(error: &str) -> bool {
    let starts = [FAILED_TO_DIAL, FAILED_TO_OPEN, NO_ROUTE];
    starts.iter().any(|start| error.starts_with(start))
}

/// Returns whether an error says that a list lacks only the rows of unreachable members.
pub fn lacks_only_unreachable(error: &str) -> bool {
    let parts = error.split_once(HAS_NOT_LISTED);
    parts.is_some_and(|(start, cause)| start.contains(INCOMPLETE_LIST) && is_unreachable(cause))
}
