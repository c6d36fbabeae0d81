//! An HTTP/1.1 server and client that behave like Go's net/http. All HTTP APIs of a peer use them.

pub use cluster_api::server;
pub use cluster_http::Error;
pub use cluster_http::{attentive, client, cors, dial, inflate, listen, mux, range};
#[cfg(feature = "servers")]
pub use cluster_rest::openapi;

/// Admission control, which keeps one client from using up a peer.
pub mod admission {
    pub use cluster_api::admission::layer;
    pub use cluster_http::admission::{Admission, Pool, Share, TRANSFER_BYTES};
}

/// Basic authentication and JWTs. (Go: `api/common/api.go`, `authHandler`)
pub mod auth {
    pub use cluster_api::auth::{Credentials, Document, User, token};
}

/// Server connections: one task each, which runs hyper's HTTP/1.1 server adapted to behave like
/// Go's net/http.
pub mod conn {
    pub use cluster_http::conn::{
        ConnOptions, Handler, Layer, PeerAddr, RawTarget, Request, RequestBody, body_error, boxed,
        limit_connections, serve, serve_stream, serve_with_tls,
    };
}

/// The access log, in the Common Log Format.
pub mod log {
    pub use cluster_http::log::{AccessLog, Facility};
}

/// A streaming parser for multipart uploads that matches Go's `mime/multipart` and boxo's `files`.
pub mod multipart {
    pub use cluster_http::multipart::{Multipart, NO_BOUNDARY, NOT_MULTIPART, Started};
}

/// Response bodies and helpers for JSON and streaming responses. (Go: `api/common/api.go`)
pub mod respond {
    pub use cluster_http::respond::{
        Body, BodyError, Coalesce, Lines, Response, UnannouncedTrailers, X_FILTERED, X_NEXT_CURSOR,
        X_STREAM_ERROR, add_custom, document, empty, empty_json, header_safe, json, stream,
    };
}

/// TLS for the HTTP server and client.
pub mod tls {
    pub use cluster_http::tls::{
        Client, Error, HandshakeError, Rewound, Server, error_text, key_pair,
    };
}
