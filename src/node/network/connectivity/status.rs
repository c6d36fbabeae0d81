//! The published state of the node's connection to the public DHT, for `doctor`, the health summary
//! and the metrics.

use std::sync::Arc;

use cluster_http::conn::{Handler, Request};
use cluster_http::respond;
use cluster_types::Multiaddr;
use futures::FutureExt as _;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Whether the node is connected to the public DHT.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DhtState {
    /// The node has lacked a DHT server for only a few seconds.
    #[default]
    Connecting,
    /// The node is connected to a DHT server that is not a member's node.
    Connected,
    /// The node should be connected, and is not.
    CutOff,
    /// The node's configuration keeps it out of the public network.
    Private,
}

/// The node's connection to the public DHT.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ConnectivityStatus {
    /// Whether the node is connected.
    pub state: DhtState,
    /// Complete sentences that say why the node is private, or why it is cut off and what to do.
    /// Otherwise empty. See [`Self::split_remedy`].
    pub explanation: String,
    /// Number of connected servers of the public DHT, without the members' nodes.
    pub n_servers: usize,
    /// Complete sentences that say why the public router is off although the node seems public, and
    /// how to turn it on. Empty if there is nothing to say.
    pub router_note: String,
    /// The bootstrap list in force.
    pub bootstrap: Vec<Multiaddr>,
    /// The addresses of the saved servers that the node dials if its bootstrap nodes fail.
    pub saved: Vec<Multiaddr>,
}

impl ConnectivityStatus {
    /// The RPC command that returns the status as JSON. Kubo has no such command, and only the
    /// node's socket serves it.
    pub const COMMAND: &str = "diag/connectivity";

    /// Returns why the node is cut off and what to do, or nothing if it is not.
    pub fn fault(&self) -> &str {
        if self.state == DhtState::CutOff {
            &self.explanation
        } else {
            ""
        }
    }

    /// Splits an `explanation` or a `router_note` into the problem, without its full stop, and the
    /// remedy. The status reaches `doctor` as JSON, so both texts must state the problem in one
    /// sentence, and first.
    pub fn split_remedy(sentences: &str) -> (&str, &str) {
        sentences.split_once(". ").unwrap_or((sentences, ""))
    }

    /// Returns the number of saved servers.
    pub fn n_saved_servers(&self) -> usize {
        super::contacts(&self.saved).len()
    }
}

/// A handle for observing the node's connection to the public DHT. It does not keep the node alive.
#[derive(Clone, Default)]
pub struct ConnectivityMonitor {
    status: Arc<Mutex<ConnectivityStatus>>,
}

impl ConnectivityMonitor {
    /// Returns the status, which is at most a second old.
    pub fn status(&self) -> ConnectivityStatus {
        self.status.lock().clone()
    }

    pub(super) fn state(&self) -> DhtState {
        self.status.lock().state
    }

    pub(super) fn set(&self, status: ConnectivityStatus) {
        *self.status.lock() = status;
    }

    /// Adds [`ConnectivityStatus::COMMAND`] to an RPC handler.
    pub(crate) fn layer(&self, rpc: Handler) -> Handler {
        let monitor = self.clone();
        Arc::new(move |request: Request, peer| {
            let command = request.uri().path().strip_prefix("/api/v0/");
            if request.method() == Method::POST && command == Some(ConnectivityStatus::COMMAND) {
                std::future::ready(respond::json(StatusCode::OK, &monitor.status())).boxed()
            } else {
                rpc(request, peer)
            }
        })
    }
}
