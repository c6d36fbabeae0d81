//! The checks of the other members: whether this machine reaches them, and whether their clocks
//! agree with its own.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_compat::client::{Options, RestClient};
use cluster_compat::config::{Config, Consensus, peerstore};
use cluster_compat::types::{Id, Metric, Multiaddr, PeerId};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use libp2p::multiaddr::Protocol;

use super::probe::{Obstacle, probe};
use super::{Finding, Report, daemons, dialable};
use crate::daemon::offline;

/// Number of members that are probed at the same time.
pub(super) const MAX_CONCURRENT_MEMBERS: usize = 16;

/// Maximum number of addresses that are probed for one member.
pub(super) const MAX_ADDRS: usize = 16;

/// Timeout for a request to this peer's REST API.
const API_TIMEOUT: Duration = Duration::from_secs(15);

/// Largest difference between two clocks, in seconds, that is not reported.
const MAX_SKEW_SECONDS: u64 = 10;

const CLOCK_FIX: &str =
    "Synchronise the clocks of both machines, for example with `timedatectl set-ntp true`.";

/// What the running peer knows about its cluster.
struct View {
    id: Id,
    /// The members, including those that are offline.
    members: BTreeSet<PeerId>,
    /// The latest ping of each member, unless it has expired.
    pings: Vec<Metric>,
}

/// What is known about another peer before it is probed.
struct Evidence {
    /// Whether it has a current ping, if that is known.
    is_heard: Option<bool>,
    is_member: bool,
    /// Whether only the peerstore file names it, and the user did not necessarily put it there.
    is_only_saved: bool,
}

/// Checks every peer that the peerstore file, the configuration or the running peer knows.
pub(super) async fn check(config: &Config, own_id: PeerId, is_running: bool, report: &mut Report) {
    let mut addrs = config.cluster.peer_addresses.clone();
    let path = config.peerstore_path();
    match peerstore::read(&path) {
        Ok(saved) => addrs.extend(saved),
        Err(cause) => {
            let text = format!("cannot read {}: {cause}", path.display());
            report.add([Finding::failure(
                "members",
                text,
                "Make the file readable for the peer's user.",
            )]);
        }
    }
    let mut client = None;
    let mut view = None;
    if is_running {
        match ask_peer(config, report).await {
            Ok(answer) => (client, view) = (Some(answer.0), Some(answer.1)),
            Err(cause) => {
                let text = format!(
                    "the list of members, their clocks and their IPFS nodes are not checked, \
                     because the REST API is unusable: {cause}"
                );
                let fix = "If the API requires a token, set CLUSTER_TOKEN or CLUSTER_TOKEN_FILE. \
                    Otherwise read the peer's log, which reports problems with members, and \
                    request /health/ready.";
                report.add([Finding::warning("members", text, fix)]);
            }
        }
    }
    let mut members: BTreeMap<PeerId, BTreeSet<Multiaddr>> = BTreeMap::new();
    if let Some(View {
        id,
        members: listed,
        pings,
    }) = &view
    {
        members.extend(listed.iter().map(|peer| (*peer, BTreeSet::new())));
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

    let n_peers = members.len() + 1;
    let min = config.cluster.replication_factor_min;
    if usize::try_from(min).is_ok_and(|min| min > n_peers) {
        let text = format!("a pin needs {min} peers, but the number of known peers is {n_peers}");
        report.add([Finding::warning(
            "members",
            text,
            "Add peers, or lower replication_factor_min.",
        )]);
    } else if members.is_empty() {
        report.add([Finding::ok("members", "the peer knows no other members")]);
    }
    let named = offline::named_peers(config);
    let has_run = offline::has_database(config);
    let checks = members.iter().map(|(peer, addrs)| {
        let is_heard = view
            .as_ref()
            .map(|view| view.pings.iter().any(|ping| ping.peer == Some(*peer)));
        let is_listed = view
            .as_ref()
            .is_some_and(|view| view.members.contains(peer));
        // A stopped peer has no list of members, so every peer that it will dial counts as one.
        let is_member = !is_running || is_listed;
        // The peerstore file of a peer that has run can list peers of other clusters, which mDNS
        // has found.
        let is_only_saved = has_run && !is_listed && !named.contains(peer);
        member(
            config,
            own_id,
            *peer,
            addrs,
            Evidence {
                is_heard,
                is_member,
                is_only_saved,
            },
        )
    });
    let mut findings = futures::stream::iter(checks).buffered(MAX_CONCURRENT_MEMBERS);
    while let Some(finding) = findings.next().await {
        report.add([finding]);
    }
    if let Some(client) = &client {
        report.add(daemons::check(config, own_id, client).await);
    }
}

/// Asks the running peer through its REST API, with credentials from the configuration. Reports its
/// readiness.
async fn ask_peer(config: &Config, report: &mut Report) -> Result<(RestClient, View), String> {
    let rest = &config.restapi;
    if !rest.present || rest.tls_paths(&config.folder).is_some() {
        return Err("it is off or needs TLS".to_owned());
    }
    let credentials = rest.basic_auth_credentials.iter().flatten().next();
    let (username, password) = credentials
        .map(|(user, password)| (user.clone(), password.clone()))
        .unwrap_or_default();
    let hosts = rest.http_listen_multiaddress.iter().map(dialable).collect();
    let options = Options {
        hosts,
        username,
        password,
        timeout: Some(API_TIMEOUT),
        ..Options::default()
    };
    let mut client = RestClient::new(options).await?;
    let token = cluster_repl::cli::ctl::token_from_env()?;
    if !token.is_empty() {
        client = client.with_token(&token)?;
    }
    match client.check_ready().await {
        Ok(()) => report.add([Finding::ok("peer", "it is ready for requests")]),
        Err(cause)
            if cause.code == 503 && cause.message.contains("has not received the pinset") =>
        {
            report.add([Finding::failure(
                "peer",
                format!("it is not ready for requests: {cause}"),
                "Start a trusted member that has the pinset. If there is none, run \
             \"ipfs-cluster-ctl health assume-synced\".",
            )])
        }
        Err(cause) if cause.code == 503 => report.add([Finding::failure(
            "peer",
            format!("it is not ready for requests: {cause}"),
            "If the peer has just started, try again in a minute. Otherwise see the other \
             findings and its log.",
        )]),
        Err(cause) => return Err(cause.message),
    }
    let (id, pings) = tokio::join!(client.id(), client.metrics("ping"));
    let pings = pings.map_err(|cause| cause.message)?.unwrap_or_default();
    let id = id.map_err(|cause| cause.message)?;
    let mut members: BTreeSet<PeerId> = id.cluster_peers.iter().flatten().copied().collect();
    if config.consensus() == Some(Consensus::Crdt) {
        // In CRDT mode, `cluster_peers` lists only the members that are online.
        let missing = client
            .missing_peers()
            .await
            .map_err(|cause| cause.message)?;
        members.extend(missing.iter().map(|peer| peer.id));
    }
    Ok((client, View { id, members, pings }))
}

/// Probes `peer` at `addr`. Returns `None` if the address leads to this peer, as another machine's
/// loopback address does.
async fn probe_other(
    config: &Config,
    own_id: PeerId,
    peer: PeerId,
    addr: &Multiaddr,
) -> Option<Result<(), Obstacle>> {
    if config
        .cluster
        .listen_multiaddress
        .iter()
        .any(|listener| dialable(listener) == *addr)
    {
        return None;
    }
    let outcome = probe(peer, addr, config.cluster.secret).await;
    let is_own = matches!(outcome, Err(Obstacle::WrongPeer))
        && probe(own_id, addr, config.cluster.secret).await.is_ok();
    (!is_own).then_some(outcome)
}

/// Probes all addresses of a peer at once.
async fn member(
    config: &Config,
    own_id: PeerId,
    peer: PeerId,
    addrs: &BTreeSet<Multiaddr>,
    Evidence {
        is_heard,
        is_member,
        is_only_saved,
    }: Evidence,
) -> Finding {
    let probes = addrs.iter().take(MAX_ADDRS);
    let mut probes: FuturesUnordered<_> = probes
        .map(|addr| async move { (addr, probe_other(config, own_id, peer, addr).await) })
        .collect();
    let mut lines = BTreeSet::new();
    let mut fixes = BTreeSet::new();
    let mut has_other_secret = false;
    while let Some((addr, outcome)) = probes.next().await {
        let Some(outcome) = outcome else { continue };
        match outcome {
            Ok(()) if is_heard == Some(false) => {
                let text = format!(
                    "{peer} is reachable at {addr}, but this peer has no current ping from it"
                );
                let fix = format!(
                    "If one of the peers has just started, try again in a minute. Otherwise the \
                     member's clock may be behind. {CLOCK_FIX}"
                );
                return Finding::warning("member", text, fix);
            }
            Ok(()) => return Finding::ok("member", format!("{peer} is reachable at {addr}")),
            Err(obstacle) => {
                has_other_secret |= matches!(obstacle, Obstacle::WrongSecret);
                lines.insert(format!("{addr}: {obstacle}"));
                fixes.insert(obstacle.fix());
            }
        }
    }
    if lines.is_empty() {
        lines.insert("no address of it is known".to_owned());
        fixes.insert("Start that peer, or add its address to cluster.peer_addresses.");
    }
    let details = Vec::from_iter(lines).join("\n");
    let fix = Vec::from_iter(fixes).join(" ");
    if is_only_saved && has_other_secret {
        let text = format!(
            "{peer} is known only from saved addresses, and may belong to another \
             cluster\n{details}"
        );
        let fix = format!(
            "If it belongs to another cluster, change no secret: stop this peer, and delete its \
             lines from {}. If it should be a member, correct the secret of the peer that has \
             the wrong one.",
            config.peerstore_path().display()
        );
        Finding::warning("member", text, fix)
    } else if !is_member {
        let text =
            format!("{peer} is unreachable, and is known only from saved addresses\n{details}");
        Finding::warning(
            "member",
            text,
            format!("If that peer was removed, nothing is needed. {fix}"),
        )
    } else if is_heard == Some(true) {
        // A member behind a NAT works through the connections that it opens itself.
        let text = format!(
            "{peer} is unreachable, but its last ping has not expired: it has just gone offline, or it accepts no \
             connections\n{details}"
        );
        Finding::warning("member", text, fix)
    } else {
        Finding::failure("member", format!("{peer} is unreachable\n{details}"), fix)
    }
}

/// Compares the members' clocks with this machine's. A ping expires two intervals after it was
/// sent, by the sender's clock. `interval` is this peer's ping interval in nanoseconds, which the
/// others are assumed to share.
fn clocks(pings: &[Metric], interval: i64) -> Finding {
    // A ping without a value was not sent by the member. This peer made it up when the member
    // joined.
    let skewed = pings
        .iter()
        .filter(|ping| !ping.value.is_empty())
        .filter_map(|ping| {
            let sent_at = ping.expire.saturating_sub(interval.saturating_mul(2));
            let skew = sent_at.saturating_sub(ping.received_at) / 1_000_000_000;
            let peer = ping.peer?;
            let seconds = skew.unsigned_abs();
            let direction = if skew > 0 { "ahead" } else { "behind" };
            (seconds > MAX_SKEW_SECONDS)
                .then(|| format!("the clock of {peer} seems to be {seconds} s {direction}"))
        });
    let skewed: Vec<String> = skewed.collect();
    if skewed.is_empty() {
        return Finding::ok(
            "clock",
            format!("no member's pings are off by more than {MAX_SKEW_SECONDS} s"),
        );
    }
    let fix =
        format!("{CLOCK_FIX} Another monitor_ping_interval on that member has the same effect.");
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
