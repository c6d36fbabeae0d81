//! Reports whether a running peer's embedded IPFS node is connected to the public DHT.
//!
//! A node that is cut off is only a warning, because the cluster still stores and replicates its
//! pins.

use std::time::Duration;

use cluster_compat::config::Config;
use node::{ConnectivityStatus, DhtState};
use tokio::time::timeout;

use super::Finding;
use super::local::{self, DaemonError};

/// Timeout of a request to the node.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn check(config: &Config) -> Vec<Finding> {
    if local::node_socket(config).is_none() {
        return Vec::new();
    }

    match status(config).await {
        Ok((_, status)) => findings(&status),
        Err(cause) => {
            let text = format!("the IPFS node does not tell the state of its connections: {cause}");
            vec![Finding::warning("network", text, "Restart the peer.")]
        }
    }
}

/// Returns a client of the embedded node, and the node's status.
pub(super) async fn status(
    config: &Config,
) -> Result<(kubo::Client, ConnectivityStatus), DaemonError> {
    let client = kubo::Client::new(&local::daemon_settings(config))?;
    let status = timeout(TIMEOUT, client.call(ConnectivityStatus::COMMAND)).await;
    let status = status.map_err(|_| DaemonError::Timeout(TIMEOUT))??;
    Ok((client, status))
}

/// Returns the finding about the node's state.
pub(super) fn state(status: &ConnectivityStatus) -> Finding {
    match status.state {
        DhtState::Connected => {
            let n_servers = status.n_servers;
            let n_saved = status.n_saved_servers();
            let counts = format!("servers: {n_servers} connected, {n_saved} saved");
            Finding::ok(
                "network",
                format!("the IPFS node is connected to the public DHT ({counts})"),
            )
        }
        DhtState::CutOff => warning(
            "the IPFS node is cut off from the IPFS network. ",
            &status.explanation,
        ),
        DhtState::Private => Finding::ok(
            "network",
            format!(
                "the IPFS node stays out of the public DHT. {}",
                status.explanation
            ),
        ),
        _ => Finding::ok(
            "network",
            "the IPFS node is still looking for the public DHT; ask again in 20 s",
        ),
    }
}

fn findings(status: &ConnectivityStatus) -> Vec<Finding> {
    let mut findings = vec![state(status)];
    if !status.router_note.is_empty() {
        findings.push(warning("", &status.router_note));
    }
    findings
}

/// Makes a warning from the node's sentences, of which the first is the problem and the others are
/// its remedy.
fn warning(lead: &str, sentences: &str) -> Finding {
    let (problem, fix) = ConnectivityStatus::split_remedy(sentences);
    Finding::warning("network", format!("{lead}{problem}."), fix)
}
