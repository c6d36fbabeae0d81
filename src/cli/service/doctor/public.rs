//! `doctor --cid`: checks step by step whether the public can find a block and fetch it from this peer's node.

use cluster_compat::config::{Config, Embedded};
use cluster_compat::types::{Cid, Multiaddr, PeerId};
use futures::future::join_all;
use node::{ConnectivityStatus, DhtState, Visitor};

use super::{Finding, Report, dht, local};

const OPEN_THE_PORT: &str = "Open the IPFS port (4001 by default, TCP and UDP) in all firewalls, and forward it on the \
    router. If the node does not detect its public address, set ipfs_connector.embedded.announce_multiaddress.";

const CHECK_THE_NETWORK: &str = "Check this machine's internet access, DNS and outbound firewall, or add a reachable \
    node to ipfs_connector.embedded.bootstrap.";

/// Runs the steps until one fails in a way that makes the others pointless.
pub(super) async fn check(config: &Config, cid: Cid, report: &mut Report) {
    if let Err(failure) = steps(config, cid, report).await {
        report.add([failure]);
    }
}

async fn steps(config: &Config, cid: Cid, report: &mut Report) -> Result<(), Finding> {
    let (peer, status) = examine_node(config, &cid).await?;
    report.add([Finding::ok("block", format!("the IPFS node {peer} stores {cid}")), dht::state(&status)]);
    let no_dht =
        |cause| Finding::failure("dht", format!("cannot use the public DHT: {cause}"), CHECK_THE_NETWORK);
    let entries = [&status.bootstrap[..], &status.saved[..]].concat();
    let filtered = config.network.filtered_ranges().map_err(no_dht)?;
    let visitor = Visitor::join(&entries, peer, filtered).await.map_err(no_dht)?;
    let record = visitor.find_record(&cid, peer).await.map_err(no_dht)?;
    report.add([Finding::ok("dht", "a node with a new identity has joined the public DHT")]);
    let text = format!(
        "{} of the {} closest DHT servers name the node as a provider",
        record.n_naming, record.n_asked
    );
    report.add([if record.n_naming > 0 {
        Finding::ok("record", text)
    } else {
        let fix = format!(
            "New content can take some minutes. Check ipfs_connector.embedded.provide_strategy, or announce it now \
             with `ipfs routing provide {cid}`."
        );
        Finding::failure("record", format!("the CID is not announced: {text}"), fix)
    }]);
    let embedded = Embedded { bootstrap: status.bootstrap.clone(), ..config.embedded.value.clone() };
    for url in embedded.router_urls().unwrap_or_default() {
        let name = url.origin().ascii_serialization();
        report.add([match node::router_lists(&url, cid, peer).await {
            Some(true) => Finding::ok("router", format!("{name} names the node as a provider")),
            Some(false) => Finding::warning(
                "router",
                format!("{name} does not name the node, which announces only to the DHT"),
                "Give clients that use no DHT a router that also searches the DHT.",
            ),
            None => Finding::warning(
                "router",
                format!("{name} does not respond"),
                "Check the network, or change ipfs_connector.embedded.delegated_routers.",
            ),
        }]);
    }
    let mut addrs = record.addrs;
    if addrs.is_empty() {
        addrs = visitor.find_peer(peer).await.map_err(no_dht)?.addrs;
    }
    let connected = dial(&visitor, peer, &addrs, report).await?;
    let n_bytes = connected.fetch(cid, peer).await.map_err(|cause| {
        let fix = "Check that no denylist names the CID, read the peer's log, and run the check again.";
        Finding::failure("fetch", format!("the block did not come from the node: {cause}"), fix)
    })?;
    report.add([
        Finding::ok("fetch", format!("the node sent the block ({n_bytes} bytes), and it matches the CID")),
        Finding::warning(
            "limits",
            "only this one block was fetched, and from the node's own machine, which may bypass a firewall or a NAT",
            format!("To be sure, run `ipfs dag stat {cid}` on a machine in another network."),
        ),
    ]);
    Ok(())
}

/// Returns the peer ID and the status of the node, if it runs, is public and stores the block.
async fn examine_node(config: &Config, cid: &Cid) -> Result<(PeerId, ConnectivityStatus), Finding> {
    let down = |cause: String| {
        let text = format!("this check needs a running embedded IPFS node: {cause}");
        Finding::failure("daemon", text, "Start the peer, and run doctor as its user.")
    };
    local::node_socket(config).ok_or_else(|| down("the peer has none".to_owned()))?;
    let (client, status) = dht::status(config).await.map_err(down)?;
    if status.state == DhtState::Private {
        let text = format!("the IPFS node stays out of the public DHT. {}", status.explanation);
        let fix = "To publish all of its content, remove swarm.key and use the default bootstrap list.";
        return Err(Finding::failure("network", text, fix));
    }
    if !client.has_block(cid).await.map_err(|cause| down(cause.to_string()))? {
        let fix = format!(
            "Pin it, or run this check on a peer that `ipfs-cluster-ctl status {cid}` shows as pinned."
        );
        return Err(Finding::failure("block", format!("the IPFS node does not store {cid}"), fix));
    }
    let id: serde_json::Value = client.call("id").await.map_err(|cause| down(cause.to_string()))?;
    let peer = id["ID"].as_str().and_then(|text| text.parse().ok());
    Ok((peer.ok_or_else(|| down("it reports no peer ID".to_owned()))?, status))
}

/// Dials each address separately, and returns a connected visitor. A direct connection is preferred.
async fn dial(
    visitor: &Visitor,
    peer: PeerId,
    addrs: &[Multiaddr],
    report: &mut Report,
) -> Result<Visitor, Finding> {
    if addrs.is_empty() {
        return Err(Finding::failure(
            "address",
            "the DHT knows no public address of the node",
            OPEN_THE_PORT,
        ));
    }
    let (mut direct, mut relayed) = (None, None);
    for (addr, outcome) in addrs.iter().zip(join_all(addrs.iter().map(|addr| visitor.dial(peer, addr))).await)
    {
        let is_relayed = addr.protocol_stack().any(|name| name == "p2p-circuit");
        report.add([match outcome {
            Ok(visitor) => {
                *(if is_relayed { &mut relayed } else { &mut direct }) = Some(visitor);
                Finding::ok("dial", format!("the node responds at {addr}"))
            }
            Err(cause) => Finding::warning("dial", format!("no connection at {addr}: {cause}"), ""),
        }]);
    }
    if direct.is_none() && relayed.is_some() {
        let text = "the node is reachable only through relays, so a transfer depends on hole punching";
        report.add([Finding::warning("dial", text, OPEN_THE_PORT)]);
    }
    direct.or(relayed).ok_or_else(|| {
        let text = "the node responds at none of its public addresses. Behind a NAT that does not loop connections \
                    back (hairpinning), this also happens if the port is open to others";
        Finding::failure("dial", text, OPEN_THE_PORT)
    })
}
