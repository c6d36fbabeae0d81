//! The HTTP headers and values with which Rust peers and clients recognise each other.

use http::HeaderName;

/// The request header with which the peer of an upper cluster identifies itself. Its value is the
/// peer's ID.
pub const FROM_CLUSTER: HeaderName = HeaderName::from_static("x-from-cluster");

/// The request header in which a peer gives its embedded IPFS node the key of its own requests.
pub const PEER_KEY: HeaderName = HeaderName::from_static("x-cluster-peer-key");

/// The response header of `pin/ls?cluster-status=true`. It tells an upper cluster that `pin/add`
/// records it as an owner of the pin and does not reset the options of an existing pin.
pub const MERGES_PINS: HeaderName = HeaderName::from_static("x-cluster-merges-pins");

/// Another response header of `pin/ls?cluster-status=true`. Its value is the same on all peers of a
/// cluster, so that an upper cluster counts it once.
pub const CLUSTER_ID: HeaderName = HeaderName::from_static("x-cluster-id");

/// The response header of a write that has waited for a second machine in vain.
pub const ONE_MACHINE: HeaderName = HeaderName::from_static("x-cluster-one-machine");

/// The request header with the approximate size in bytes of an upload that has no `Content-Length`.
pub const UPLOAD_SIZE: HeaderName = HeaderName::from_static("x-cluster-upload-size");

/// The end of the multipart boundary with which a peer of ipfs-cluster-rs imports and pins the
/// roots of an upload.
pub const ROOTS_BOUNDARY: &str = "ipfs-cluster-roots";

/// The preference (RFC 7240) that asks for [`OMISSIONS`].
pub const PREFERS_OMISSIONS: &str = "omissions";

/// The response header with the [`Omissions`](crate::Omissions) of a response, if it has any.
pub const OMISSIONS: HeaderName = HeaderName::from_static("x-cluster-omissions");

/// The parameter of the pinning service's `GET /pins` that asks for [`MFS_ROOTS`].
pub const COUNT_MFS_ROOTS: &str = "count-mfs-roots";

/// The response header with the number of replicated MFS roots that the pinning service omits.
pub const MFS_ROOTS: HeaderName = HeaderName::from_static("x-cluster-mfs-roots");
