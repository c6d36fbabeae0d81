//! A cluster of several peer processes.

use std::collections::BTreeSet;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::{Value, json};

use crate::{Peer, eventually, free_port, send};

/// The peers of one cluster, each with its own fake IPFS daemon. Each peer has a fixed swarm port,
/// so the others can reconnect to it after a restart.
pub struct Members {
    pub daemons: Vec<FakeKubo>,
    pub peers: Vec<Peer>,
    pub ids: Vec<String>,
}

impl Members {
    /// Initialises `n` peers by calling `make` with each index. Does not start them.
    pub async fn init(n: usize, make: impl Fn(usize, &FakeKubo) -> Peer) -> Self {
        let mut daemons = Vec::new();
        let mut peers = Vec::new();
        for n in 0..n {
            let daemon = FakeKubo::start_distinct().await.unwrap();
            let peer = make(n, &daemon);
            peer.reconfigure(|config| {
                config["cluster"]["listen_multiaddress"] =
                    format!("/ip4/127.0.0.1/tcp/{}", free_port()).into();
            });
            peers.push(peer);
            daemons.push(daemon);
        }
        let ids = peers.iter().map(Peer::id).collect();
        Self {
            daemons,
            peers,
            ids,
        }
    }

    /// Sets each peer's `peer_addresses` to the addresses of all other peers.
    pub fn exchange_addresses(&self) {
        let addrs: Vec<String> = self.peers.iter().map(Peer::addr).collect();
        for (peer, own) in self.peers.iter().zip(&addrs) {
            let others: Vec<&String> = addrs.iter().filter(|addr| *addr != own).collect();
            peer.reconfigure(|config| config["cluster"]["peer_addresses"] = json!(others));
        }
    }

    /// Starts all peers in order.
    pub async fn start(&mut self) {
        for peer in &mut self.peers {
            peer.start().await;
        }
    }

    /// Starts the given peers as in [`Members::join`], then waits until each can allocate pins to
    /// all of them.
    pub async fn start_and_wait_for_metrics(&mut self, which: &[usize]) {
        self.join(which).await;
        for n in which {
            self.wait_for_metrics(*n, which).await;
        }
    }

    /// Starts the given peers; all but the first bootstrap to the first.
    pub async fn join(&mut self, which: &[usize]) {
        let addr = self.peers[which[0]].addr();
        for n in which {
            let args = if *n == which[0] {
                vec![]
            } else {
                vec!["--bootstrap", addr.as_str()]
            };
            self.peers[*n].start_with(&args).await;
        }
    }

    /// Waits until peer `at` has every metric that it needs to allocate pins to the peers in `of`.
    /// The metrics are published separately, so each one is awaited.
    pub async fn wait_for_metrics(&self, at: usize, of: &[usize]) {
        for name in ["ping", "freespace", "tag:group"] {
            eventually("the peer has all metrics of the given peers", async || {
                let metrics = self.peers[at]
                    .rest("GET", &format!("/monitor/metrics/{name}"))
                    .await
                    .text();
                of.iter().all(|other| metrics.contains(&self.ids[*other]))
            })
            .await
            .unwrap();
        }
    }

    /// Waits until every peer lists all members without errors and knows the ids of their IPFS
    /// daemons.
    pub async fn wait_until_connected(&self) {
        let n = self.peers.len();
        for peer in &self.peers {
            let knows_all = async || {
                let rows = peer.rest("GET", "/peers").await.documents();
                let pings = peer.rest("GET", "/monitor/metrics/ping").await.text();
                let is_listed = rows.len() == n && rows.iter().all(|row| row["error"] == "");
                is_listed && pings.matches("ipfs_id").count() == n
            };
            let known = eventually("every member is listed", knows_all).await;
            known.unwrap_or_else(|missing| panic!("{missing}\n{}", self.logs()));
        }
    }

    /// Waits until all members of a Raft cluster respond and agree on a leader, and returns the
    /// leader's index.
    pub async fn wait_for_leader(&self) -> usize {
        let mut leader = None;
        let agreed = async || {
            let mut leaders = BTreeSet::new();
            for peer in &self.peers {
                match send(&peer.client("rest"), "GET", "/health/raft").await {
                    Ok(reply) => leaders.insert(reply.documents()[0]["leader"].to_string()),
                    Err(_) => return false,
                };
            }
            let first = leaders.pop_first().unwrap();
            leader = self.ids.iter().position(|id| first.contains(id));
            leaders.is_empty() && leader.is_some()
        };
        eventually("all members follow one leader", agreed)
            .await
            .unwrap_or_else(|missing| panic!("{missing}\n{}", self.logs()));
        leader.unwrap()
    }

    /// Returns the pinset of peer `at`.
    pub async fn pins(&self, at: usize) -> Vec<Value> {
        self.peers[at].rest("GET", "/allocations").await.documents()
    }

    pub fn logs(&self) -> String {
        self.peers
            .iter()
            .map(Peer::log)
            .collect::<Vec<_>>()
            .join("\n---\n")
    }
}
