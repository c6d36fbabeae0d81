//! What ipfs-cluster looks like from outside: its types and their JSON, its HTTP APIs, its configuration.
//!
//! This crate knows no swarm and no consensus. Its HTTP servers are functions of a listener, a
//! [`api::ClusterApi`], a configuration and a stop token, so they run as well over a fake cluster.
//!
//! | room | owns |
//! | --- | --- |
//! | [`go`] | the habits of Go's standard library that clients can see: JSON, times, query strings, sizes |
//! | [`text`] | files that people write, in whatever encoding they are saved |
//! | [`file`](mod@file) | files that are replaced in one durable step |
//! | [`backup`] | the format of a backup |
//! | [`types`] | CIDs, peers, pins, statuses, metrics and their JSON |
//! | [`api`] | the calls of a cluster peer, and how they fail |
//! | [`config`] | `service.json`, `identity.json`, the peerstore file |
//! | [`http`] | HTTP/1.1 with the habits of Go's net/http |
//! | [`access`] | who may call which route of the HTTP APIs |
//! | [`rest`], [`proxy`], [`pinsvc`] | the REST API (9094), the IPFS proxy (9095), the pinning service (9097) |
//! | [`client`] | [`api::ClusterApi`] over HTTP |
//! | `testing` | a fake cluster, a fake daemon and golden replay (feature `testing`) |

pub mod access;
pub mod api;
pub mod backup;
pub mod client;
pub mod config;
pub mod file;
pub mod go;
pub mod http;
pub mod pinsvc;
pub mod proxy;
pub mod rest;
#[cfg(feature = "testing")]
pub mod testing;
pub mod text;
pub mod types;
