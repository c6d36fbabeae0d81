//! The parts of Kubo's RPC conventions that do not need HTTP. The rest is in `cluster_api::rpc`.

pub mod encoder;
mod failure;

pub use self::failure::{Failure, FailureKind};

/// Maximum length of a pin name that Kubo accepts.
pub const MAX_PIN_NAME_BYTES: usize = 255;

/// Kubo's error message for `pin/rm` of a CID that is not pinned. Clients compare it exactly.
pub const NOT_PINNED: &str = "not pinned or pinned indirectly";

/// The Kubo version whose RPC API is implemented. Some clients check it.
pub const KUBO_VERSION: &str = "0.42.0";
