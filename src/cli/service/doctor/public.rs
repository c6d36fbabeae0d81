//! `doctor --cid`: checks step by step whether the public can find a block and fetch it from this
//! peer's node.

use std::error::Error;
use std::fmt::Display;

use cluster_compat::config::{Config, Embedded};
use cluster_compat::types::{Cid, Multiaddr, PeerId};
use futures::future::join_all;
use libp2p::multiaddr::Protocol;
use node::{ConnectivityStatus, DhtState, Sighting, Visitor};

use super::{Finding, Level, Report, browsers, dht, local};

const OPEN_THE_PORT: &str = "Open the IPFS port (4001 by default, TCP and UDP) in all firewalls, \
    and forward it on the router. If the node does not detect its public address, set \
    ipfs_connector.embedded.announce_multiaddress.";

const CHECK_THE_NETWORK: &str = "Check this machine's internet access, DNS and outbound firewall, \
    or add a reachable node to ipfs_connector.embedded.bootstrap.";

const OPEN_TO_BROWSERS: &str = "Run `ipfs-cluster-service up --domain NAME`, and install the \
    Caddyfile that it prints. If you have done so, check the name's DNS record, port 443 and \
    the proxy.";

/// An address through which the block has arrived.
struct Success<'a> {
    addr: &'a Multiaddr,
    n_bytes: usize,
}

/// Runs the steps until one fails in a way that makes the others pointless.
pub(super) async fn check(config: &Config, cid: Cid, report: &mut Report) {
    if let Err(failure) = steps(config, cid, report).await {
        report.add([failure]);
    }
}

async fn steps(config: &Config, cid: Cid, report: &mut Report) -> Result<(), Finding> {
    let (peer, status) = examine_node(config, &cid).await?;
    report.add([
        Finding::ok("block", format!("the IPFS node {peer} stores {cid}")),
        dht::state(&status),
    ]);

    let announced = [
        &config.embedded.announce_multiaddress[..],
        &config.network.append_announce_multiaddress[..],
    ]
    .concat();
    let (visitor, sighting) = match search(config, cid, peer, &status, report).await {
        Ok(found) => found,
        Err(cause) if announced.is_empty() => return Err(no_dht(cause)),
        // The configured addresses can be tried without the DHT.
        Err(cause) => {
            report.add([no_dht(cause)]);
            let filtered = config.network.filtered_ranges().map_err(no_dht)?;
            let visitor = Visitor::alone(filtered).await.map_err(no_dht)?;
            (visitor, Sighting::default())
        }
    };

    let addrs = with_announced(sighting.addrs, announced);
    let successes = fetch_at_each(&visitor, cid, peer, &addrs, report).await;

    let allows_pages = browsers::allows_strangers(&config.network.gateway_allowed_origins);
    let mut verdicts = [
        for_nodes(&successes),
        for_browsers(&addrs, &successes, allows_pages),
    ];
    if sighting.n_naming == 0 {
        verdicts = verdicts.map(not_found_yet);
    }
    report.add(verdicts);

    if let Some(success) = successes.first() {
        report.add(fetched(cid, success.n_bytes));
    }
    Ok(())
}

fn no_dht(cause: impl Display) -> Finding {
    let text = format!("cannot use the public DHT: {cause}");
    Finding::failure("dht", text, CHECK_THE_NETWORK)
}

/// Appends the `announced` addresses that are missing from `addrs`, without their peer IDs.
fn with_announced(mut addrs: Vec<Multiaddr>, announced: Vec<Multiaddr>) -> Vec<Multiaddr> {
    for mut addr in announced {
        if matches!(addr.iter().last(), Some(Protocol::P2p(_))) {
            addr.pop();
        }
        if !addrs.contains(&addr) {
            addrs.push(addr);
        }
    }
    addrs
}

/// Turns a good verdict into a warning, for a block that no DHT server has a record of.
fn not_found_yet(verdict: Finding) -> Finding {
    if verdict.level != Level::Ok {
        return verdict;
    }

    let text = format!("{}, but cannot find it yet", verdict.text);
    Finding::warning(verdict.subject, text, "")
}

/// Returns the finding that the block has arrived, and a warning about what that does not prove.
fn fetched(cid: Cid, n_bytes: usize) -> [Finding; 2] {
    [
        Finding::ok(
            "fetch",
            format!("the node sent the block ({n_bytes} bytes), and it matches the CID"),
        ),
        Finding::warning(
            "limits",
            "only this one block was fetched, and from the node's own machine, which may bypass a \
             firewall or a NAT",
            format!("To be sure, run `ipfs dag stat {cid}` on a machine in another network."),
        ),
    ]
}

/// Asks the DHT and the routers for the block. Returns the node that has asked, and what the DHT
/// says about `peer`.
async fn search(
    config: &Config,
    cid: Cid,
    peer: PeerId,
    status: &ConnectivityStatus,
    report: &mut Report,
) -> Result<(Visitor, Sighting), Box<dyn Error>> {
    let entries = [&status.bootstrap[..], &status.saved[..]].concat();
    let filtered = config.network.filtered_ranges()?;
    let visitor = Visitor::join(&entries, peer, filtered).await?;
    let mut record = visitor.find_record(&cid, peer).await?;
    report.add([
        Finding::ok(
            "dht",
            "a node with a new identity has joined the public DHT",
        ),
        provider_record(&record, cid),
    ]);

    let embedded = Embedded {
        bootstrap: status.bootstrap.clone(),
        ..config.embedded.value.clone()
    };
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

    if record.addrs.is_empty() {
        record.addrs = visitor.find_peer(peer).await?.addrs;
    }
    Ok((visitor, record))
}

/// Returns the finding about the provider records of `cid` in the DHT.
fn provider_record(record: &Sighting, cid: Cid) -> Finding {
    let text = format!(
        "{} of the {} closest DHT servers name the node as a provider",
        record.n_naming, record.n_asked
    );
    if record.n_naming > 0 {
        return Finding::ok("record", text);
    }

    let fix = format!(
        "New content can take some minutes. Check ipfs_connector.embedded.provide_strategy, or \
         announce it now with `ipfs routing provide {cid}`."
    );
    Finding::failure("record", format!("the CID is not announced: {text}"), fix)
}

fn down(cause: impl Display) -> Finding {
    let text = format!("this check needs a running embedded IPFS node: {cause}");
    let fix = "Start the peer, and run doctor as its user.";
    Finding::failure("daemon", text, fix)
}

/// Returns the peer ID and the status of the node, if it runs, is public and stores the block.
async fn examine_node(config: &Config, cid: &Cid) -> Result<(PeerId, ConnectivityStatus), Finding> {
    if local::node_socket(config).is_none() {
        return Err(down("the peer has none"));
    }
    let (client, status) = dht::status(config).await.map_err(down)?;

    if status.state == DhtState::Private {
        let text = format!(
            "the IPFS node stays out of the public DHT. {}",
            status.explanation
        );
        let fix =
            "To publish all of its content, remove swarm.key and use the default bootstrap list.";
        return Err(Finding::failure("network", text, fix));
    }

    let has_block = client.has_block(cid).await.map_err(down)?;
    if !has_block {
        let fix = format!(
            "Pin it, or run this check on a peer that `ipfs-cluster-ctl status {cid}` shows as \
             pinned."
        );
        return Err(Finding::failure(
            "block",
            format!("the IPFS node does not store {cid}"),
            fix,
        ));
    }

    let id: serde_json::Value = client.call("id").await.map_err(down)?;
    let peer = id["ID"].as_str().and_then(|text| text.parse().ok());
    let peer = peer.ok_or_else(|| down("it reports no peer ID"))?;
    Ok((peer, status))
}

/// Fetches the block through each address separately, and returns the addresses that work.
async fn fetch_at_each<'a>(
    visitor: &Visitor,
    cid: Cid,
    peer: PeerId,
    addrs: &'a [Multiaddr],
    report: &mut Report,
) -> Vec<Success<'a>> {
    let outcomes = join_all(addrs.iter().map(|addr| visitor.fetch_at(cid, peer, addr))).await;

    let mut successes = Vec::new();
    for (addr, outcome) in addrs.iter().zip(outcomes) {
        report.add([match outcome {
            Some(Ok(n_bytes)) => {
                successes.push(Success { addr, n_bytes });
                Finding::ok("dial", format!("the node responds at {addr}"))
            }
            Some(Err(cause)) => {
                Finding::warning("dial", format!("no block from {addr}: {cause}"), "")
            }
            None => Finding::warning(
                "dial",
                format!("{addr} is announced, but the node has no such transport"),
                "",
            ),
        }]);
    }

    if addrs.is_empty() {
        report.add([Finding::failure(
            "address",
            "the DHT knows no public address of the node",
            "",
        )]);
    } else if successes.is_empty() {
        let text = "the node responds at none of its public addresses with the block. Behind a NAT \
            that does not loop connections back (hairpinning), this also happens if the port is \
            open to others";
        report.add([Finding::failure(
            "dial",
            text,
            "If a connection was made, check that no denylist names the CID.",
        )]);
    }

    successes
}

fn has_any(addr: &Multiaddr, protocols: &[&str]) -> bool {
    addr.protocol_stack().any(|name| protocols.contains(&name))
}

fn is_relayed(addr: &Multiaddr) -> bool {
    has_any(addr, &["p2p-circuit"])
}

fn is_http(addr: &Multiaddr) -> bool {
    has_any(addr, &["http", "https"])
}

/// Returns whether a page that was loaded over HTTPS can download through an address.
fn suits_browsers(addr: &Multiaddr) -> bool {
    let is_web = is_http(addr) || has_any(addr, &["ws", "wss"]);
    is_web && has_any(addr, &["tls", "https", "wss"]) && !is_relayed(addr)
}

fn for_nodes(successes: &[Success<'_>]) -> Finding {
    let warn = |text| Finding::warning("nodes", text, OPEN_THE_PORT);
    let has_direct = successes
        .iter()
        .any(|success| !is_relayed(success.addr) && !is_http(success.addr));

    if has_direct {
        Finding::ok("nodes", "IPFS nodes can fetch the block")
    } else if successes.iter().any(|success| is_http(success.addr)) {
        warn("only IPFS nodes that use HTTP retrieval can fetch the block directly")
    } else if successes.is_empty() {
        Finding::failure("nodes", "IPFS nodes cannot fetch the block", OPEN_THE_PORT)
    } else {
        warn("the node is reachable only through relays, so a transfer depends on hole punching")
    }
}

/// `allows_pages` says whether the gateway lets any web page read its responses.
fn for_browsers(addrs: &[Multiaddr], successes: &[Success<'_>], allows_pages: bool) -> Finding {
    let working: Vec<&Multiaddr> = successes
        .iter()
        .map(|success| success.addr)
        .filter(|addr| suits_browsers(addr))
        .collect();

    if working.iter().any(|addr| allows_pages || !is_http(addr)) {
        Finding::ok("browsers", "browsers can fetch the block")
    } else if !working.is_empty() {
        let fix =
            "Set ipfs_connector.network.gateway_allowed_origins to [\"*\"], and restart the peer.";
        Finding::failure(
            "browsers",
            "browsers cannot fetch the block: the gateway does not allow their origins",
            fix,
        )
    } else if addrs.iter().any(suits_browsers) {
        let text =
            "browsers cannot fetch the block: no announced HTTPS or secure WebSocket address works";
        Finding::failure("browsers", text, OPEN_TO_BROWSERS)
    } else {
        let text = "browsers cannot fetch the block: the node announces no HTTPS or secure \
            WebSocket address";
        Finding::warning("browsers", text, OPEN_TO_BROWSERS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_and_browsers_get_separate_verdicts() {
        let addrs: [Multiaddr; 3] = [
            "/ip4/11.0.0.1/tcp/4001",
            "/dns4/a.example/tcp/443/https",
            "/dns4/a.example/tcp/443/tls/ws",
        ]
        .map(|addr| addr.parse().unwrap());
        let levels = |n_announced: usize, working: &[usize], allows_pages| {
            let successes: Vec<_> = working
                .iter()
                .map(|at| Success {
                    addr: &addrs[*at],
                    n_bytes: 1,
                })
                .collect();
            (
                for_nodes(&successes).level,
                for_browsers(&addrs[..n_announced], &successes, allows_pages).level,
            )
        };
        assert_eq!(levels(1, &[0], true), (Level::Ok, Level::Warning));
        assert_eq!(levels(3, &[0], true), (Level::Ok, Level::Failure));
        assert_eq!(levels(3, &[1], true), (Level::Warning, Level::Ok));
        assert_eq!(levels(3, &[0, 1], false), (Level::Ok, Level::Failure));
        assert_eq!(levels(3, &[2], false), (Level::Ok, Level::Ok));
        assert_eq!(levels(3, &[], true), (Level::Failure, Level::Failure));
    }
}
