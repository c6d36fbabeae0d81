//! Sends the same random commands to one Kubo daemon and to a proxy in `kubo` mode, and compares
//! the responses. The proxy is that of three peers with Kubo, or that of `up` with its embedded
//! node. `permitted.rs` lists what may differ. Needs `KUBO_BIN`.
//!
//! - `PROXY_COMMANDS` sets the number of commands, and `PROXY_SEED` chooses them. With an odd seed,
//!   the daemon of the contacted peer has the least free space, so pins are allocated to the other
//!   two peers.
//! - `PROXY_KEEP_GOING=1` reports all differences. One difference in state can cause many later
//!   ones.
//! - `PROXY_CONTROL=1` replaces the cluster with a second Kubo daemon. Any difference is then a
//!   fault of this test.

mod exchange;
mod generator;
mod permitted;
mod reference;
mod uploads;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use cluster_compat::testing::wait::LIMIT;
use futures::future::join_all;
use serde_json::json;
use test_support::kubo::{self, Kubo};
use test_support::{Members, ON_LOOPBACK, Peer, SECRET, eventually, setting};

use self::exchange::Endpoint;
use self::generator::Generator;
use self::reference::Reference;
use crate::proxy::cluster::{add, command};

/// Number of preceding commands that the report of a difference shows.
const N_SHOWN_COMMANDS: usize = 12;

/// Timeout for a response after the first difference, when the proxy may wait for content that it
/// has lost.
const TIMEOUT_AFTER_DIFFERENCE: Duration = Duration::from_secs(15);

/// Starts a daemon without any pin.
async fn start_daemon(program: &Path, storage_max: &str) -> Kubo {
    let daemon = Kubo::start(program, "127.0.0.1", |config| {
        config["Datastore"]["StorageMax"] = json!(storage_max);
    })
    .await;
    daemon.unpin_all().await;
    daemon
}

/// Connects the daemons to each other and starts a cluster with one peer for each.
async fn start_cluster(daemons: &[Kubo]) -> Members {
    for (n, daemon) in daemons.iter().enumerate() {
        for other in &daemons[..n] {
            daemon
                .rpc
                .call(
                    "swarm/connect",
                    &[("arg", other.addr("/tcp/").to_string().as_str())],
                )
                .await;
        }
    }
    let mut members = Members::init(daemons.len(), |n, unused_daemon| {
        Peer::init_member(unused_daemon, SECRET, |config| {
            config["cluster"]["replication_factor_min"] = json!(2);
            config["cluster"]["replication_factor_max"] = json!(2);
            // With a shorter interval, peers on a busy machine would appear to be offline.
            config["cluster"]["monitor_ping_interval"] = json!("10s");
            config["api"]["ipfsproxy"]["mode"] = json!("kubo");
            config["api"]["ipfsproxy"]["node_multiaddress"] = json!(daemons[n].rpc.addr());
            config["ipfs_connector"]["ipfshttp"]["node_multiaddress"] =
                json!(daemons[n].rpc.addr());
        })
    })
    .await;
    members.exchange_addresses();
    members
        .start_and_wait_for_metrics(&Vec::from_iter(0..daemons.len()))
        .await;
    members.wait_until_connected().await;
    members
}

/// Runs `up` on loopback.
async fn start_up() -> Peer {
    let mut peer = Peer::unconfigured();
    let mut up = peer.command(&["up", "--private"]);
    up.envs(ON_LOOPBACK)
        .env("CLUSTER_MDNSINTERVAL", "0s")
        .env(
            "CLUSTER_EMBEDDED_GATEWAYLISTENMULTIADDRESS",
            "/ip4/127.0.0.1/tcp/0",
        )
        .env(
            "CLUSTER_IPFSPROXY_LISTENMULTIADDRESS",
            format!("/unix{}", peer.path("proxy").display()),
        );
    peer.spawn_command(up);

    let is_ready =
        async || peer.log().contains("IPFS Cluster is READY") && peer.path("proxy").exists();
    let ready = eventually("the peer is ready", is_ready).await;
    ready.unwrap_or_else(|missing| panic!("{missing}\n{}", peer.log()));
    peer
}

/// What responds in Kubo's place.
enum Tested<'a> {
    SecondKubo(&'a Kubo),
    Cluster(&'a Members),
    Up(&'a Peer),
}

impl Tested<'_> {
    fn endpoint(&self) -> Endpoint {
        match self {
            Self::SecondKubo(daemon) => Endpoint::of_daemon(daemon),
            Self::Cluster(members) => Endpoint::of_proxy(&members.peers[0]),
            Self::Up(peer) => Endpoint::of_proxy(peer),
        }
    }

    fn logs(&self) -> String {
        match self {
            Self::SecondKubo(_) => String::new(),
            Self::Cluster(members) => members.logs(),
            Self::Up(peer) => peer.log(),
        }
    }
}

fn seed() -> u64 {
    setting("PROXY_SEED").unwrap_or(1)
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_responds_to_random_commands_like_one_kubo() {
    let Some(program) = kubo::program() else {
        return;
    };

    if setting("PROXY_CONTROL") == Some(1) {
        let daemons = join_all(["10GB"; 2].map(|max| start_daemon(&program, max))).await;
        return compare(&daemons[0], Tested::SecondKubo(&daemons[1])).await;
    }

    let contacted_storage = if seed() % 2 == 1 { "5GB" } else { "20GB" };
    let storage = ["10GB", contacted_storage, "10GB", "10GB"];
    let daemons = join_all(storage.map(|max| start_daemon(&program, max))).await;
    let cluster = start_cluster(&daemons[1..]).await;
    compare(&daemons[0], Tested::Cluster(&cluster)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn embedded_node_responds_to_random_commands_like_kubo() {
    let Some(program) = kubo::program() else {
        return;
    };

    let (daemon, peer) = tokio::join!(start_daemon(&program, "10GB"), start_up());
    compare(&daemon, Tested::Up(&peer)).await;
}

async fn compare(daemon: &Kubo, subject: Tested<'_>) {
    let seed = seed();
    let n_commands = setting("PROXY_COMMANDS").unwrap_or(100);
    let keeps_going = setting("PROXY_KEEP_GOING") == Some(1);
    let is_control = matches!(subject, Tested::SecondKubo(_));
    let single = Endpoint::of_daemon(daemon);
    let tested = subject.endpoint();

    // The proxy treats `cid-base` as Kubo does since 0.41.
    let version = daemon.rpc.call("version", &[]).await;
    let version = version["Version"].as_str().unwrap();
    let has_old_cid_base = version < "0.41";

    let mut generator = Generator::new(seed, Reference::new(single.clone()));
    // The embedded node checks the arguments of a patch as Kubo does since 0.42.
    generator.patches_objects = !matches!(subject, Tested::Cluster(_)) && version >= "0.42";
    generator.suits_embedded_node = matches!(subject, Tested::Up(_));
    let [reference, cluster_pins] =
        [&single, &tested].map(|endpoint| Reference::new(endpoint.clone()));
    let mut names = reference.names().await;
    let mut history: Vec<String> = Vec::new();
    let mut counts: BTreeMap<&str, Counts> = BTreeMap::new();
    let mut n_differences = 0;
    for n in 1..=n_commands {
        let mut command = generator.next_command().await;
        command
            .query
            .retain(|(name, _)| !has_old_cid_base || *name != "cid-base");
        let timeout = if n_differences == 0 {
            LIMIT
        } else {
            TIMEOUT_AFTER_DIFFERENCE
        };
        let (expected, found) =
            tokio::join!(single.send(&command, LIMIT), tested.send(&command, timeout));
        assert!(
            expected.broken.is_none(),
            "PROXY_SEED={seed}: Kubo broke off {n}: {command}\n{expected}"
        );
        let [expected, found] =
            [expected, found].map(|output| permitted::normalize(&command, output));
        if !is_control {
            reference.restore_names(&names).await;
        }
        names = reference.names().await;
        // A difference in the pins is reported at the command that causes it, even if the responses
        // are equal.
        let found_names = cluster_pins.names().await;
        assert!(
            expected != found || names == found_names,
            "PROXY_SEED={seed}: the pins differ after command {n}: {command}\n{expected}\nonly in Kubo: {:?}\nonly in the cluster: {:?}",
            Vec::from_iter(
                names
                    .iter()
                    .filter(|(cid, pin)| found_names.get(*cid) != Some(pin))
            ),
            Vec::from_iter(
                found_names
                    .iter()
                    .filter(|(cid, pin)| names.get(*cid) != Some(pin))
            ),
        );
        generator.observe(&command, &expected);

        let count = counts.entry(command.path).or_default();
        count.sent += 1;
        count.rejected += usize::from(expected.status != 200);
        count.error_trailers += usize::from(expected.trailer_error.is_some());
        if expected != found {
            count.different += 1;
            n_differences += 1;
            let before = history[history.len().saturating_sub(N_SHOWN_COMMANDS)..].join("\n");
            eprintln!(
                "\n=== PROXY_SEED={seed}: command {n} differs: {command}\n{}\n--- preceding commands\n{before}",
                expected.contrast(&found)
            );
            if !keeps_going {
                break;
            }
        }
        history.push(format!("{n}: {command} -> {}", expected.status));
    }
    for (
        path,
        Counts {
            sent,
            rejected,
            error_trailers,
            different,
        },
    ) in &counts
    {
        eprintln!(
            "{path:12} {sent:4} sent, {rejected:3} rejected, {error_trailers:2} error trailers, {different:3} differ"
        );
    }
    let logs = subject.logs();
    let problems = Vec::from_iter(
        logs.lines()
            .filter(|line| line.contains("ERROR") || line.contains("WARN")),
    );
    let problems = problems[problems.len().saturating_sub(20)..].join("\n");
    assert!(
        n_differences == 0,
        "PROXY_SEED={seed}: {n_differences} responses differ. The peers logged:\n{problems}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_file_does_not_keep_content_from_moving_between_kubo_daemons() {
    let Some(program) = kubo::program() else {
        return;
    };
    let daemons = join_all(["10GB"; 3].map(|max| start_daemon(&program, max))).await;
    let cluster = start_cluster(&daemons).await;
    let [first, second, reader] = &cluster.peers[..] else {
        unreachable!()
    };
    let query = format!(
        "cid-version=1&wrap-with-directory=true&local=true&user-allocations={},{}",
        first.id(),
        second.id()
    );
    let root = add(first, &query, b"").await;
    let is_pinned = async || {
        daemons[1]
            .rpc
            .call_raw("pin/ls", &[("arg", &root), ("type", "recursive")])
            .await
            .is_ok()
    };
    eventually("the second daemon has pinned the directory", is_pinned)
        .await
        .unwrap();
    let read = command(
        reader,
        "proxy",
        &format!("cat?arg={root}/f&timeout=100s"),
        None,
    )
    .await;
    assert_eq!((read.status, read.text().as_str()), (200, ""));
}

/// How often one command was sent, how Kubo responded, and how often the proxy responded
/// differently.
#[derive(Default)]
struct Counts {
    sent: usize,
    rejected: usize,
    error_trailers: usize,
    different: usize,
}
