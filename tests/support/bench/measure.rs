//! Measures the CPU time and memory of a peer process.

use std::time::Duration;

use cluster_compat::types::Cid;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;

use crate::{Peer, eventually};

/// The id of a peer outside the cluster. Pins allocated to this id cause no work on any daemon.
pub const FOREIGN_PEER_ID: &str = "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M";

/// A peer counts as idle once it has used less than 5 % of a core for this long.
const IDLE_FOR: Duration = Duration::from_secs(2);

/// Returns the user and system CPU time that the peer has used so far.
pub fn cpu(peer: &Peer) -> Duration {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", peer.pid())).unwrap();
    let fields: Vec<&str> = stat
        .rsplit(')')
        .next()
        .unwrap()
        .split_whitespace()
        .collect();
    let ticks: u64 = fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap();
    Duration::from_millis(ticks * 10)
}

/// Waits until the peer is idle and returns the CPU time that it had used when it became idle.
pub async fn until_idle(peer: &Peer) -> Duration {
    loop {
        let before = cpu(peer);
        tokio::time::sleep(IDLE_FOR).await;
        if (cpu(peer) - before) * 20 < IDLE_FOR {
            return before;
        }
    }
}

/// Returns the peer's anonymous resident memory in MiB.
pub fn anonymous_mib(peer: &Peer) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", peer.pid())).unwrap();
    let line = status
        .lines()
        .find(|line| line.starts_with("RssAnon:"))
        .unwrap();
    line.split_whitespace()
        .nth(1)
        .unwrap()
        .parse::<f64>()
        .unwrap()
        / 1024.0
}

pub async fn wait_until_ready(peer: &Peer) {
    let ready = async || !peer.logged("IPFS Cluster is READY").is_empty();
    eventually("the peer is ready", ready)
        .await
        .unwrap_or_else(|missing| panic!("{missing}\n{}", peer.log()));
}

/// A minimal HTTP client, so that a benchmark measures the peers and not the client.
pub struct Client(BufReader<UnixStream>);

impl Client {
    pub async fn to(peer: &Peer) -> Self {
        Self(BufReader::new(
            UnixStream::connect(peer.path("rest")).await.unwrap(),
        ))
    }

    /// Pins a CID. `options` is empty or a query string that starts with `?`.
    pub async fn pin(&mut self, cid: &Cid, options: &str) {
        let request = format!(
            "POST /pins/{cid}{options} HTTP/1.1\r\nHost: peer\r\nContent-Length: 0\r\n\r\n"
        );
        self.0.write_all(request.as_bytes()).await.unwrap();
        let mut line = String::new();
        let mut n_bytes = 0;
        let mut is_first = true;
        loop {
            line.clear();
            self.0.read_line(&mut line).await.unwrap();
            if std::mem::take(&mut is_first) {
                assert!(line.contains(" 200 "), "{line}");
            }
            if let Some(length) = line.to_ascii_lowercase().strip_prefix("content-length: ") {
                n_bytes = length.trim().parse().unwrap();
            }
            if line == "\r\n" {
                break;
            }
        }
        assert!(n_bytes > 0, "the answer has no length");
        self.0.read_exact(&mut vec![0; n_bytes]).await.unwrap();
    }
}

/// Counts the pins that a peer lists, without buffering the response.
pub async fn count_pins(peer: &Peer) -> usize {
    let Ok(mut reply) = peer
        .client("rest")
        .get("http://peer/allocations")
        .send()
        .await
    else {
        return 0;
    };
    let mut n_lines = 0;
    while let Ok(Some(chunk)) = reply.chunk().await {
        n_lines += chunk.iter().filter(|byte| **byte == b'\n').count();
    }
    n_lines
}
