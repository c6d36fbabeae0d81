//! The checks of the other members: whether this machine reaches them, and whether their clocks
//! agree with its own.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::Duration;

use cluster_compat::client::{Options, RestClient};
use cluster_compat::config::{Config, Consensus, peerstore};
use cluster_compat::types::{Id, Metric, Multiaddr, PeerId};
use cluster_types::api::phrases::NEVER_SYNCED;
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
    /// What the health summary says about connected peers with another `cluster_name`.
    mismatch: Option<String>,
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
    addrs.extend(saved_addrs(config, report));

    let asked = if is_running {
        ask_peer_or_warn(config, report).await
    } else {
        None
    };
    let (client, view) = asked.unzip();

    let mut members: BTreeMap<PeerId, BTreeSet<Multiaddr>> = BTreeMap::new();
    if let Some(view) = &view {
        members.extend(view.members.iter().map(|peer| (*peer, BTreeSet::new())));
        addrs.extend(view.id.cluster_peers_addresses.iter().flatten().cloned());
        report.add([clocks(&view.pings, config.cluster.monitor_ping_interval.0)]);
    }
    add_addrs(&mut members, addrs).await;
    members.remove(&own_id);
    if let Some(mismatch) = view.as_ref().and_then(|view| view.mismatch.as_ref()) {
        // The problem has no list of its peers, but its message quotes their IDs.
        members.retain(|peer, _| !mismatch.contains(&peer.to_string()));
        report.add([other_cluster_name(config, mismatch)]);
    }
    report.add(cluster_size(config, members.len()));

    let named = offline::named_peers(config);
    let has_run = offline::has_database(config);
    let view = view.as_ref();
    let checks = members.iter().map(|(peer, addrs)| {
        let is_listed = view.is_some_and(|view| view.members.contains(peer));
        let evidence = Evidence {
            is_heard: view.map(|view| view.pings.iter().any(|ping| ping.peer == Some(*peer))),
            // A stopped peer has no list of members, so every peer that it will dial counts as one.
            is_member: !is_running || is_listed,
            // The peerstore file of a peer that has run can list peers of other clusters, which
            // mDNS has found.
            is_only_saved: has_run && !is_listed && !named.contains(peer),
        };
        member(config, own_id, *peer, addrs, evidence)
    });

    let mut findings = futures::stream::iter(checks).buffered(MAX_CONCURRENT_MEMBERS);
    while let Some(finding) = findings.next().await {
        report.add([finding]);
    }

    if let Some(client) = &client {
        report.add(daemons::check(config, own_id, client).await);
    }
}

/// Returns the addresses in the peerstore file, or reports that it cannot be read.
fn saved_addrs(config: &Config, report: &mut Report) -> Vec<Multiaddr> {
    let path = config.peerstore_path();
    peerstore::read(&path).unwrap_or_else(|cause| {
        let text = format!("cannot read {}: {cause}", path.display());
        let fix = "Make the file readable for the peer's user.";
        report.add([Finding::failure("members", text, fix)]);
        Vec::new()
    })
}

/// Adds each address to the peer that it names. An address without a peer ID is resolved first.
async fn add_addrs(members: &mut BTreeMap<PeerId, BTreeSet<Multiaddr>>, addrs: Vec<Multiaddr>) {
    for addr in addrs {
        // An address names its peer last. An earlier ID is that of a relay.
        let names_peer = matches!(addr.iter().last(), Some(Protocol::P2p(_)));
        let resolved = if names_peer {
            vec![addr]
        } else {
            net::resolve(&addr).await
        };

        for mut addr in resolved {
            if let Some(Protocol::P2p(peer)) = addr.pop() {
                members.entry(peer).or_default().insert(addr);
            }
        }
    }
}

/// Returns a finding if the cluster is too small for its replication factor, or has one member.
fn cluster_size(config: &Config, n_others: usize) -> Option<Finding> {
    let n_peers = n_others + 1;
    let min = config.cluster.replication_factor_min;

    if usize::try_from(min).is_ok_and(|min| min > n_peers) {
        let text = format!("a pin needs {min} peers, but the number of known peers is {n_peers}");
        let fix = "Add peers, or lower replication_factor_min.";
        Some(Finding::warning("members", text, fix))
    } else if n_others == 0 {
        Some(Finding::ok("members", "the peer knows no other members"))
    } else {
        None
    }
}

async fn ask_peer_or_warn(config: &Config, report: &mut Report) -> Option<(RestClient, View)> {
    let cause = match ask_peer(config, report).await {
        Ok(response) => return Some(response),
        Err(cause) => cause,
    };

    let text = format!(
        "the list of members, their clocks and their IPFS nodes are not checked, because the REST \
         API is unusable: {cause}"
    );
    let fix = "If the API requires a token, set CLUSTER_TOKEN or CLUSTER_TOKEN_FILE. Otherwise \
               read the peer's log, which reports problems with members, and request \
               /health/ready.";
    report.add([Finding::warning("members", text, fix)]);
    None
}

/// Asks the running peer through its REST API, with credentials from the configuration. Reports its
/// readiness.
async fn ask_peer(
    config: &Config,
    report: &mut Report,
) -> Result<(RestClient, View), Box<dyn Error>> {
    let rest = &config.restapi;
    if !rest.present || rest.tls_paths(&config.folder).is_some() {
        return Err("it is off or needs TLS".into());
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
    let token = ::ctl::token_from_env()?;
    if !token.is_empty() {
        client = client.with_token(&token)?;
    }

    match client.check_ready().await {
        Ok(()) => report.add([Finding::ok("peer", "it is ready for requests")]),
        Err(cause) if cause.code == 503 => {
            // The readiness check responds with only a text, whose constant the peer shares.
            let fix = if cause.message.contains(NEVER_SYNCED) {
                "Start a trusted member that has the pinset. If there is none, run \
                 \"ipfs-cluster-ctl health assume-synced\"."
            } else {
                "If the peer has just started, try again in a minute. Otherwise see the other \
                 findings and its log."
            };
            let text = format!("it is not ready for requests: {cause}");
            report.add([Finding::failure("peer", text, fix)]);
        }
        Err(cause) => return Err(cause.message.into()),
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

    let report = client.health_report().await;
    let report = report.map_err(|cause| cause.message)?;
    let mut problems = report.codes.iter().zip(report.health.problems);
    let mismatch = problems.find(|(code, _)| *code == "other_cluster_name");
    let mismatch = mismatch.map(|(_, problem)| problem.message);

    let view = View {
        id,
        members,
        pings,
        mismatch,
    };
    Ok((client, view))
}

fn other_cluster_name(config: &Config, mismatch: &str) -> Finding {
    let fix = format!(
        "This peer's consensus.crdt.cluster_name is {:?}. Members need the same name. Separate \
         clusters should have separate secrets.",
        config.crdt.cluster_name
    );
    Finding::warning("members", mismatch, fix)
}

/// Probes `peer` at `addr`. Returns `None` if the address leads to this peer, as another machine's
/// loopback address does.
async fn probe_other(
    config: &Config,
    own_id: PeerId,
    peer: PeerId,
    addr: &Multiaddr,
) -> Option<Result<(), Obstacle>> {
    let listeners = &config.cluster.listen_multiaddress;
    if listeners.iter().any(|listener| dialable(listener) == *addr) {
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
    evidence: Evidence,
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
            Ok(()) => return reachable(peer, addr, &evidence),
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
    if evidence.is_only_saved && has_other_secret {
        return of_other_cluster(config, peer, &details);
    }
    unreachable(peer, &evidence, &details, fix)
}

fn reachable(peer: PeerId, addr: &Multiaddr, evidence: &Evidence) -> Finding {
    if evidence.is_heard != Some(false) {
        return Finding::ok("member", format!("{peer} is reachable at {addr}"));
    }

    let text = format!("{peer} is reachable at {addr}, but this peer has no current ping from it");
    let fix = format!(
        "If one of the peers has just started, try again in a minute. Otherwise the member's \
         clock may be behind. {CLOCK_FIX}"
    );
    Finding::warning("member", text, fix)
}

/// Returns the finding about a peer that only the peerstore file names, and that has another
/// secret.
fn of_other_cluster(config: &Config, peer: PeerId, details: &str) -> Finding {
    let text = format!(
        "{peer} is known only from saved addresses, and may belong to another cluster\n{details}"
    );
    let fix = format!(
        "If it belongs to another cluster, change no secret: stop this peer, and delete its lines \
         from {}. If it should be a member, correct the secret of the peer that has the wrong one.",
        config.peerstore_path().display()
    );
    Finding::warning("member", text, fix)
}

/// Returns the finding about a peer that no address reaches. `details` lists the obstacles.
fn unreachable(peer: PeerId, evidence: &Evidence, details: &str, fix: String) -> Finding {
    if !evidence.is_member {
        let text =
            format!("{peer} is unreachable, and is known only from saved addresses\n{details}");
        let fix = format!("If that peer was removed, nothing is needed. {fix}");
        Finding::warning("member", text, fix)
    } else if evidence.is_heard == Some(true) {
        // A member behind a NAT works through the connections that it opens itself.
        let text = format!(
            "{peer} is unreachable, but its last ping has not expired: it has just gone offline, \
             or it accepts no connections\n{details}"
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
    let mut skewed = Vec::new();
    for ping in pings {
        let Some(peer) = ping.peer else { continue };
        // A ping without a value was not sent by the member. This peer made it up when the member
        // joined. The lifetime of a slow ping is unknown.
        if ping.value.is_empty() || net::monitor::is_slow_ping(ping) {
            continue;
        }

        let sent_at = ping.expire.saturating_sub(interval.saturating_mul(2));
        let skew = sent_at.saturating_sub(ping.received_at) / 1_000_000_000;
        let seconds = skew.unsigned_abs();
        if seconds > MAX_SKEW_SECONDS {
            let direction = if skew > 0 { "ahead" } else { "behind" };
            skewed.push(format!(
                "the clock of {peer} seems to be {seconds} s {direction}"
            ));
        }
    }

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
