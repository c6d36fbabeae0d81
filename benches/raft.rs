//! Benchmarks Raft peer processes, and compares them with the Go implementation if
//! `IPFS_CLUSTER_GO` names its binary:
//!
//! ```text
//! IPFS_CLUSTER_GO=/path/to/ipfs-cluster-service cargo bench --bench raft [-- HELD...]
//! ```
//!
//! Three peers with a stub IPFS daemon receive pins over 1 and then 64 connections, spread across
//! the peers. Then a new member joins a peer that holds `HELD` pins (default 100000), none of which
//! is allocated to either peer. The last column is the ratio of the Rust result to the Go result.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a benchmark should panic on failure"
)]

use std::ffi::OsString;
use std::io::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use cluster_compat::testing::kubo::FakeKubo;
use futures::future::join_all;
use test_support::bench::daemon::Daemon;
use test_support::bench::measure::{
    Client, FOREIGN_PEER_ID, anonymous_mib, count_pins, cpu, until_idle, wait_until_ready,
};
use test_support::{Peer, SECRET, cid};

/// Pairs of the number of concurrent connections and the number of pins written over them.
const N_PINS: [(usize, usize); 2] = [(1, 1_500), (64, 15_000)];

/// The name and value of each benchmark result for the Rust or the Go peer. Both produce their
/// results in the same order.
type Measurements = Vec<(String, f64)>;

fn main() {
    let arguments = std::env::args()
        .skip(1)
        .filter(|argument| argument != "--bench");
    let mut held: Vec<usize> = arguments
        .map(|text| text.parse().expect("a number of pins"))
        .collect();
    if held.is_empty() {
        held.push(100_000);
    }
    let rust = test_support::program();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let measure = |program: &OsString| {
        runtime.block_on(async {
            let mut figures = commits(program).await;
            for n_held in &held {
                figures.extend(fresh_member(program, *n_held).await);
            }
            figures
        })
    };
    let figures = measure(&rust);
    let go = std::env::var_os("IPFS_CLUSTER_GO").map(|program| measure(&program));
    for (n, (name, value)) in figures.iter().enumerate() {
        match go.as_ref().and_then(|go| go.get(n)) {
            Some((_, other)) => {
                println!(
                    "{name:<44} {value:>10.1} {other:>10.1}   ratio {:.2}",
                    value / other
                );
            }
            None => println!("{name:<44} {value:>10.1}"),
        }
    }
}

async fn commits(program: &OsString) -> Measurements {
    let daemon = Daemon::start(std::iter::empty()).await;
    let unused = FakeKubo::start().await.unwrap();
    let init = || {
        Peer::init_raft_program(program.clone(), &unused, SECRET, |config| {
            daemon.serve(config);
        })
    };
    let mut peers = [init(), init(), init()];
    let ids = peers.each_ref().map(Peer::id);
    let addrs = peers.each_ref().map(Peer::addr);
    for peer in &mut peers {
        peer.reconfigure(|config| {
            config["cluster"]["peer_addresses"] = addrs.to_vec().into();
            config["consensus"]["raft"]["init_peerset"] = ids.to_vec().into();
        });
        peer.spawn(&[]);
    }
    join_all(peers.iter().map(wait_until_ready)).await;
    let next = AtomicUsize::new(0);
    let mut figures = Measurements::new();
    for (n_writers, n_pins) in N_PINS {
        let spent_before: Duration = peers.iter().map(cpu).sum();
        let began = Instant::now();
        let until = next.load(Ordering::Relaxed) + n_pins;
        let writers = (0..n_writers).map(|writer| {
            let peers = &peers;
            let next = &next;
            async move {
                let mut clients = Vec::new();
                for peer in peers {
                    clients.push(Client::to(peer).await);
                }
                loop {
                    let n = next.fetch_add(1, Ordering::Relaxed);
                    if n >= until {
                        return;
                    }
                    // A single writer rotates among the peers, so the result does not depend on
                    // which peer is the leader.
                    let at = if n_writers == 1 { n } else { writer } % clients.len();
                    clients[at].pin(&cid(n), "").await;
                }
            }
        });
        join_all(writers).await;
        let took = began.elapsed();
        // Wait until the peers are idle, so that their CPU time includes the IPFS requests that
        // follow the last commit.
        let spent = join_all(peers.iter().map(until_idle))
            .await
            .into_iter()
            .sum::<Duration>()
            - spent_before;
        next.store(until, Ordering::Relaxed);
        figures.push((
            format!("commits/s, {n_writers} writers"),
            n_pins as f64 / took.as_secs_f64(),
        ));
        let each = spent.as_secs_f64() * 1e6 / n_pins as f64;
        figures.push((
            format!("CPU of three peers a commit, {n_writers}, µs"),
            each,
        ));
    }
    figures
}

/// Writes a file for `state import` with pins that are allocated to a peer outside the cluster.
/// Returns its path.
fn write_pins(peer: &Peer, n_held: usize) -> String {
    let path = peer.path("pins.json");
    let mut file = std::io::BufWriter::new(std::fs::File::create(&path).unwrap());
    for n in 0..n_held {
        let cid = cid(n);
        writeln!(
            file,
            r#"{{"replication_factor_min":1,"replication_factor_max":1,"name":"pin {n}","mode":"recursive","shard_size":0,"user_allocations":null,"expire_at":"0001-01-01T00:00:00Z","metadata":null,"pin_update":null,"origins":null,"cid":"{cid}","type":"pin","allocations":["{FOREIGN_PEER_ID}"],"max_depth":-1,"reference":null,"timestamp":"2026-01-02T03:04:05Z"}}"#
        )
        .unwrap();
    }
    file.flush().unwrap();
    path.display().to_string()
}

async fn fresh_member(program: &OsString, n_held: usize) -> Measurements {
    let daemon = Daemon::start(std::iter::empty()).await;
    let unused = FakeKubo::start().await.unwrap();
    let init = || {
        Peer::init_raft_program(program.clone(), &unused, SECRET, |config| {
            daemon.serve(config);
        })
    };
    let mut holder = init();
    let mut fresh = init();
    let file = write_pins(&holder, n_held);
    let imported = holder.service(&["state", "import", "-f", &file]);
    assert!(
        imported.status.success(),
        "{}",
        String::from_utf8_lossy(&imported.stderr)
    );
    holder.spawn(&[]);
    wait_until_ready(&holder).await;
    assert_eq!(count_pins(&holder).await, n_held);
    let began = Instant::now();
    fresh.spawn(&["--bootstrap", &holder.addr()]);
    wait_until_ready(&fresh).await;
    let mut n_seen = count_pins(&fresh).await;
    while n_seen < n_held {
        tokio::time::sleep(Duration::from_millis(200)).await;
        n_seen = count_pins(&fresh).await;
    }
    let took = began.elapsed().as_secs_f64();
    // Wait for the allocator to release the memory that was used while catching up.
    tokio::time::sleep(Duration::from_secs(10)).await;
    vec![
        (format!("{n_held} pins: a fresh member has them, s"), took),
        (
            format!("{n_held} pins: anonymous MiB, old member"),
            anonymous_mib(&holder),
        ),
        (
            format!("{n_held} pins: anonymous MiB, fresh member"),
            anonymous_mib(&fresh),
        ),
    ]
}
