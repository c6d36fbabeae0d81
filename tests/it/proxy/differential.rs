//! Sends the same random commands to one Kubo daemon and to the proxy of a three-peer cluster in
//! `kubo` mode, and compares the responses. `permitted.rs` lists what may differ. Needs `KUBO_BIN`.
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
use test_support::{Members, Peer, SECRET, eventually};

use self::exchange::Endpoint;
use self::generator::Generator;
use self::reference::Reference;
use crate::proxy::cluster::{add, command};

/// Number of preceding commands that the report of a difference shows.
const N_SHOWN_COMMANDS: usize = 12;

/// Timeout for a response after the first difference, when the proxy may wait for content that it
/// has lost.
const TIMEOUT_AFTER_DIFFERENCE: Duration = Duration::from_secs(15);

fn setting(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{name} is not a number: {text:?}")),
    )
}

/// Starts a daemon without any pin.
async fn start_daemon(program: &Path, storage_max: &str) -> Kubo {
    let daemon = Kubo::start(program, "127.0.0.1", |config| {
        config["Datastore"]["StorageMax"] = json!(storage_max);
    })
    .await;
    let pins = daemon.rpc.call("pin/ls", &[("type", "recursive")]).await;
    for (cid, _) in pins["Keys"].as_object().into_iter().flatten() {
        daemon.rpc.call("pin/rm", &[("arg", cid.as_str())]).await;
    }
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

#[tokio::test(flavor = "multi_thread")]
async fn cluster_responds_to_random_commands_like_one_kubo() {
    let Some(program) = kubo::program() else {
        return;
    };
    let seed = setting("PROXY_SEED").unwrap_or(1);
    let n_commands = setting("PROXY_COMMANDS").unwrap_or(100);
    let keeps_going = setting("PROXY_KEEP_GOING") == Some(1);
    let is_control = setting("PROXY_CONTROL") == Some(1);

    let contacted_storage = if seed % 2 == 1 { "5GB" } else { "20GB" };
    let storage = ["10GB", contacted_storage, "10GB", "10GB"];
    let n_daemons = if is_control { 2 } else { storage.len() };
    let daemons = join_all(
        storage[..n_daemons]
            .iter()
            .map(|max| start_daemon(&program, max)),
    )
    .await;
    let cluster = if is_control {
        None
    } else {
        Some(start_cluster(&daemons[1..]).await)
    };
    let single = Endpoint::of_daemon(&daemons[0]);
    let tested = match &cluster {
        Some(cluster) => Endpoint::of_proxy(&cluster.peers[0]),
        None => Endpoint::of_daemon(&daemons[1]),
    };

    // The proxy treats `cid-base` as Kubo does since 0.41.
    let version = daemons[0].rpc.call("version", &[]).await;
    let has_old_cid_base = version["Version"].as_str().unwrap() < "0.41";

    let mut generator = Generator::new(seed, Reference::new(single.clone()));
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
    let logs = cluster.as_ref().map(Members::logs).unwrap_or_default();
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
