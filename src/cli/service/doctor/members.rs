//! The checks of the other members: whether this machine reaches them, and whether their clocks agree with its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_compat::client::{Options, RestClient};
use cluster_compat::config::{Config, peerstore};
use cluster_compat::types::{Id, Metric, Multiaddr, PeerId};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use libp2p::multiaddr::Protocol;

use super::probe::probe;
use super::{Finding, Report, dialable};

/// Number of members that are probed at the same time.
const MAX_CONCURRENT_MEMBERS: usize = 16;

/// Maximum number of addresses that are probed for one member.
const MAX_ADDRS: usize = 16;

/// Timeout for a request to this peer's REST API.
const API_TIMEOUT: Duration = Duration::from_secs(15);

/// Largest difference between two clocks, in seconds, that is not reported.
const MAX_SKEW_SECONDS: u64 = 10;

const CLOCK_FIX: &str =
    "Synchronise the clocks of both machines, for example with `timedatectl set-ntp true`.";

/// What the running peer knows about its cluster.
struct View {
    id: Id,
    /// The latest ping of each member, unless it has expired.
    pings: Vec<Metric>,
}

/// Checks every peer that the peerstore file, the configuration or the running peer knows.
pub(super) async fn check(config: &Config, own_id: PeerId, is_running: bool, report: &mut Report) {
    let mut addrs = config.cluster.peer_addresses.clone();
    let path = config.peerstore_path();
    match peerstore::read(&path) {
        Ok(saved) => addrs.extend(saved),
        Err(cause) => {
            let text = format!("cannot read {}: {cause}", path.display());
            report.add([Finding::failure("members", text, "Make the file readable for the peer's user.")]);
        }
    }
    let view = if is_running { ask_peer(config).await.map(Some) } else { Ok(None) };
    let view = view.unwrap_or_else(|cause| {
        let text = format!("the members' clocks are not checked, because the REST API is unusable: {cause}");
        let fix = "Check the clocks by hand. A peer also logs a member whose clock differs from its own.";
        report.add([Finding::warning("clock", text, fix)]);
        None
    });
    let mut members: BTreeMap<PeerId, BTreeSet<Multiaddr>> = BTreeMap::new();
    if let Some(View { id, pings }) = &view {
        members.extend(id.cluster_peers.iter().flatten().map(|peer| (*peer, BTreeSet::new())));
        addrs.extend(id.cluster_peers_addresses.iter().flatten().cloned());
        report.add([clocks(pings, config.cluster.monitor_ping_interval.0)]);
    }
    for addr in addrs {
        // An address names its peer last. An earlier ID is that of a relay.
        let mut bare = addr.clone();
        let resolved = match bare.pop() {
            Some(Protocol::P2p(_)) => vec![addr],
            _ => net::resolve(&addr).await,
        };
        for mut addr in resolved {
            if let Some(Protocol::P2p(peer)) = addr.pop() {
                members.entry(peer).or_default().insert(addr);
            }
        }
    }
    members.remove(&own_id);

    let (n_peers, min) = (members.len() + 1, config.cluster.replication_factor_min);
    if usize::try_from(min).is_ok_and(|min| min > n_peers) {
        let text = format!("a pin needs {min} peers, but the number of known peers is {n_peers}");
        report.add([Finding::warning("members", text, "Add peers, or lower replication_factor_min.")]);
    } else if members.is_empty() {
        report.add([Finding::ok("members", "the peer knows no other members")]);
    }
    let checks = members.iter().map(|(peer, addrs)| {
        let is_heard = view.as_ref().map(|view| view.pings.iter().any(|ping| ping.peer == Some(*peer)));
        member(*peer, addrs, config.cluster.secret, is_heard)
    });
    let mut findings = futures::stream::iter(checks).buffered(MAX_CONCURRENT_MEMBERS);
    while let Some(finding) = findings.next().await {
        report.add([finding]);
    }
}

/// Asks the running peer through its REST API, with credentials from the configuration.
async fn ask_peer(config: &Config) -> Result<View, String> {
    let rest = &config.restapi;
    if !rest.present || rest.tls_paths(&config.folder).is_some() {
        return Err("it is off or needs TLS".to_owned());
    }
    let credentials = rest.basic_auth_credentials.iter().flatten().next();
    let (username, password) =
        credentials.map(|(user, password)| (user.clone(), password.clone())).unwrap_or_default();
    let hosts = rest.http_listen_multiaddress.iter().map(dialable).collect();
    let options = Options { hosts, username, password, timeout: Some(API_TIMEOUT), ..Options::default() };
    let client = RestClient::new(options).await?;
    let (id, pings) = tokio::join!(client.id(), client.metrics("ping"));
    let pings = pings.map_err(|cause| cause.message)?.unwrap_or_default();
    Ok(View { id: id.map_err(|cause| cause.message)?, pings })
}

/// Probes all addresses of a member at once. `is_heard` says whether its pings arrive, if that is known.
async fn member(
    peer: PeerId,
    addrs: &BTreeSet<Multiaddr>,
    secret: Option<[u8; 32]>,
    is_heard: Option<bool>,
) -> Finding {
    let probes = addrs.iter().take(MAX_ADDRS);
    let mut probes: FuturesUnordered<_> =
        probes.map(|addr| async move { (addr, probe(peer, addr, secret).await) }).collect();
    let (mut lines, mut fixes) = (BTreeSet::new(), BTreeSet::new());
    while let Some((addr, outcome)) = probes.next().await {
        match outcome {
            Ok(()) if is_heard == Some(false) => {
                let text =
                    format!("{peer} is reachable at {addr}, but this peer has no current ping from it");
                let fix = format!(
                    "If one of the peers has just started, try again in a minute. Otherwise the member's clock \
                     may be behind. {CLOCK_FIX}"
                );
                return Finding::warning("member", text, fix);
            }
            Ok(()) => return Finding::ok("member", format!("{peer} is reachable at {addr}")),
            Err(obstacle) => {
                lines.insert(format!("{addr}: {obstacle}"));
                fixes.insert(obstacle.fix());
            }
        }
    }
    if addrs.is_empty() {
        lines.insert("no address of it is known".to_owned());
        fixes.insert("Start that peer, or add its address to cluster.peer_addresses.");
    }
    let (details, fix) = (Vec::from_iter(lines).join("\n"), Vec::from_iter(fixes).join(" "));
    if is_heard == Some(true) {
        // A member behind a NAT works through the connections that it opens itself.
        Finding::warning("member", format!("{peer} sends pings, but is unreachable\n{details}"), fix)
    } else {
        Finding::failure("member", format!("{peer} is unreachable\n{details}"), fix)
    }
}

/// Compares the members' clocks with this machine's. A ping expires two intervals after it was sent, by the sender's
/// clock. `interval` is this peer's ping interval in nanoseconds, which the others are assumed to share.
fn clocks(pings: &[Metric], interval: i64) -> Finding {
    // A ping without a value was not sent by the member. This peer made it up when the member joined.
    let skewed = pings.iter().filter(|ping| !ping.value.is_empty()).filter_map(|ping| {
        let sent_at = ping.expire.saturating_sub(interval.saturating_mul(2));
        let skew = sent_at.saturating_sub(ping.received_at) / 1_000_000_000;
        let (peer, seconds) = (ping.peer?, skew.unsigned_abs());
        let direction = if skew > 0 { "ahead" } else { "behind" };
        (seconds > MAX_SKEW_SECONDS)
            .then(|| format!("the clock of {peer} seems to be {seconds} s {direction}"))
    });
    let skewed: Vec<String> = skewed.collect();
    if skewed.is_empty() {
        return Finding::ok("clock", format!("no member's pings are off by more than {MAX_SKEW_SECONDS} s"));
    }
    let fix = format!("{CLOCK_FIX} Another monitor_ping_interval on that member has the same effect.");
    Finding::warning("clock", skewed.join("\n"), fix)
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;

    #[test]
    fn clock_skew_is_estimated_from_pings() {
        const SECOND: i64 = 1_000_000_000;
        let finding = |skew: i64| {
            let ping = Metric {
                name: "ping".to_owned(),
                peer: Some(PeerId::random()),
                value: "{}".to_owned(),
                expire: (1030 + skew) * SECOND,
                valid: true,
                weight: 0,
                partitionable: false,
                received_at: 1000 * SECOND,
            };
            clocks(&[ping], 15 * SECOND)
        };
        assert_eq!([-10, 0, 10].map(|skew| finding(skew).level), [Level::Ok; 3]);
        assert!(finding(3600).text.ends_with("3600 s ahead"));
        assert!(finding(-20).text.ends_with("20 s behind"));
    }
}
