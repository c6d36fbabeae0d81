//! The public interface of IPFS Cluster in Rust: a REST client, the API types, the HTTP servers and
//! the configuration files. Everything is compatible with ipfs-cluster 1.1.6 (Go).
//!
//! # Where to start
//!
//! - To talk to a running peer, whether Rust or Go, create a [`client::RestClient`].
//! - Requests and responses use the types in [`types`], such as [`Pin`](types::Pin),
//!   [`PinOptions`](types::PinOptions) and [`GlobalPinInfo`](types::GlobalPinInfo).
//! - To write code that works with a remote peer, an in-process peer or a test double, use the
//!   [`api::ClusterApi`] trait. It leads to [`api::Files`], [`api::Operations`] and
//!   [`api::Access`], where a cluster offers them.
//!
//! ```no_run
//! use cluster_compat::client::{Options, RestClient};
//! use cluster_compat::types::{PinOptions, parse_cid, parse_multiaddr};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let hosts = vec![parse_multiaddr("/ip4/127.0.0.1/tcp/9094")?];
//! let client = RestClient::new(Options { hosts, ..Options::default() }).await?;
//!
//! let cid = parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN")?;
//! client.pin(cid, &PinOptions { name: "example".into(), ..PinOptions::default() }).await?;
//! for (peer, info) in client.status(cid, false).await?.peer_map.iter() {
//!     println!("{peer}: {}", info.status);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! # Features
//!
//! The default feature `servers` enables [`rest`], [`proxy`], [`pinsvc`], the web UI and
//! [`RestClient::over`](client::RestClient::over). A program that needs only the client can leave
//! them out with `default-features = false`.
//!
//! # Modules
//!
//! The proxy and the pinning service are implemented here. The other modules re-export the public
//! items of other crates, such as `cluster_types` and `cluster_client`, and [`rest`] serves the web
//! UI of `cluster_ui`. Only the paths in this crate are stable.
//!
//! This crate contains no libp2p networking and no consensus. Each HTTP server needs only a
//! listener, an [`api::ClusterApi`], a configuration and a cancellation token, so the servers also
//! run on top of a fake cluster.
//!
//! | module | contents |
//! | --- | --- |
//! | [`client`] | the REST client |
//! | [`types`] | CIDs, peers, pins, statuses and metrics, with their JSON encoding |
//! | [`api`] | the [`api::ClusterApi`] trait and its error, which has an [`api::Code`] |
//! | [`config`] | `service.json`, `identity.json` and the peerstore file |
//! | [`backup`] | the backup format |
//! | [`rest`], [`proxy`], [`pinsvc`] | servers: REST API (port 9094), IPFS proxy (9095), Pinning Service API (9097) |
//! | [`rpc`] | options, responses and errors of Kubo's RPC API, for servers that implement it |
//! | [`access`] | authentication and per-route permissions of the HTTP APIs |
//! | [`http`] | HTTP/1.1 that behaves like Go's `net/http` |
//! | [`go`] | Go's formats that clients can observe: JSON, times, query strings, sizes |
//! | [`text`] | decoding of user-edited text files in various encodings |
//! | [`file`](mod@file) | atomic replacement of files |
//! | `testing` | a fake cluster, a fake IPFS daemon and replay of recorded requests (feature `testing`) |

pub mod access;
pub mod api;
pub mod client;
pub mod config;
pub mod go;
pub mod http;
#[cfg(feature = "servers")]
pub mod pinsvc;
#[cfg(feature = "servers")]
pub mod proxy;
#[cfg(feature = "servers")]
pub mod rest;
pub mod rpc;
#[cfg(feature = "servers")]
mod server;
#[cfg(feature = "testing")]
pub mod testing;
pub mod text;

#[doc(inline)]
pub use cluster_types::backup;
#[doc(inline)]
pub use cluster_types::byte_text;
#[doc(inline)]
pub use cluster_types::file;
#[doc(inline)]
pub use cluster_types::model as types;
#[doc(inline)]
pub use cluster_types::values;
pub use cluster_types::{build, set_build_commit};
