//! Several peers of one cluster.

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::{Value, json};

use super::{Peer, eventually, free_port};

/// Peers of one cluster, each beside a fake daemon of its own. They listen on ports of their own, so that they are found
/// there again when they come back.
pub(crate) struct Members {
    pub(crate) daemons: Vec<FakeKubo>,
    pub(crate) peers: Vec<Peer>,
    pub(crate) ids: Vec<String>,
}

impl Members {
    /// Peers that `make` initialises, by their number. None runs yet.
    pub(crate) async fn init(n: usize, make: impl Fn(usize, &FakeKubo) -> Peer) -> Self {
        let (mut daemons, mut peers) = (Vec::new(), Vec::new());
        for n in 0..n {
            let daemon = FakeKubo::start().await.unwrap();
            let peer = make(n, &daemon);
            peer.reconfigure(|config| {
                config["cluster"]["listen_multiaddress"] =
                    format!("/ip4/127.0.0.1/tcp/{}", free_port()).into();
            });
            peers.push(peer);
            daemons.push(daemon);
        }
        let ids = peers.iter().map(Peer::id).collect();
        Self { daemons, peers, ids }
    }

    /// Writes the addresses of all others into the configuration of each.
    pub(crate) fn introduce(&self) {
        let addrs: Vec<String> = self.peers.iter().map(Peer::addr).collect();
        for (peer, own) in self.peers.iter().zip(&addrs) {
            let others: Vec<&String> = addrs.iter().filter(|addr| *addr != own).collect();
            peer.reconfigure(|config| config["cluster"]["peer_addresses"] = json!(others));
        }
    }

    /// Starts all, one after the other.
    pub(crate) async fn start(&mut self) {
        for peer in &mut self.peers {
            peer.start().await;
        }
    }

    /// Starts these, the first of which the others join, and waits until each can allocate to all of them.
    pub(crate) async fn bring(&mut self, which: &[usize]) {
        self.join(which).await;
        for n in which {
            self.has_metrics(*n, which).await;
        }
    }

    /// Starts some members; each joins the first of them.
    pub(crate) async fn join(&mut self, which: &[usize]) {
        let addr = self.peers[which[0]].addr();
        for n in which {
            let args = if *n == which[0] { vec![] } else { vec!["--bootstrap", addr.as_str()] };
            self.peers[*n].start_with(&args).await;
        }
    }

    /// Waits until a member could give pins to others. Each of the metrics that this takes travels on its own.
    pub(crate) async fn has_metrics(&self, at: usize, of: &[usize]) {
        for name in ["ping", "freespace", "tag:group"] {
            eventually("all metrics of all are known", async || {
                let metrics = self.peers[at].rest("GET", &format!("/monitor/metrics/{name}")).await.text();
                of.iter().all(|other| metrics.contains(&self.ids[*other]))
            })
            .await
            .unwrap();
        }
    }

    /// Waits until each lists all without an error, and knows their IPFS daemons.
    pub(crate) async fn know_each_other(&self) {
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

    /// The pinset as a member has it.
    pub(crate) async fn pins(&self, at: usize) -> Vec<Value> {
        self.peers[at].rest("GET", "/allocations").await.documents()
    }

    pub(crate) fn logs(&self) -> String {
        self.peers.iter().map(Peer::log).collect::<Vec<_>>().join("\n---\n")
    }
}
