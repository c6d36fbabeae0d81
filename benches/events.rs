//! Benchmarks the CPU cost of serving many subscribers of the event stream:
//!
//! ```text
//! cargo bench --bench events [-- LISTENERS [SECONDS]]
//! ```
//!
//! A peer receives 100 pins per second, first without subscribers, then with `LISTENERS`
//! (default 1000) TCP clients that read `GET /events`. The results are the CPU time of the peer
//! process in percent of one core; the clients run in the benchmark process. Set
//! `IPFS_CLUSTER_SERVICE` to measure another build.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a benchmark should panic on failure"
)]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_compat::testing::kubo::FakeKubo;
use serde_json::json;
use test_support::{Peer, cid, free_port, send};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

/// Rate at which the benchmark sends pins.
const PINS_PER_SECOND: u32 = 100;

/// Minimum number of bytes of events that a subscriber is expected to receive for each pin.
const MIN_PIN_BYTES: u64 = 500;

/// Time allowed for warming up before a measurement and for draining events after it.
const WARM_UP: Duration = Duration::from_secs(2);

fn main() {
    let arguments = std::env::args()
        .skip(1)
        .filter(|argument| argument != "--bench");
    let numbers: Vec<u64> = arguments
        .map(|text| text.parse().expect("a number"))
        .collect();
    let n_listeners = numbers.first().copied().unwrap_or(1000);
    let span = Duration::from_secs(numbers.get(1).copied().unwrap_or(20));
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(measure(n_listeners, span));
}

/// Returns the user and system CPU time of the peer process, in seconds.
fn cpu(peer: &Peer) -> [f64; 2] {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", peer.pid())).unwrap();
    let fields: Vec<&str> = stat
        .rsplit(')')
        .next()
        .unwrap()
        .split_whitespace()
        .collect();
    [11, 12].map(|at| fields[at].parse::<f64>().unwrap() / 100.0)
}

/// Reads the event stream until the connection closes, counting bytes and reads.
async fn listen(port: u16, n_bytes: Arc<AtomicU64>, n_reads: Arc<AtomicU64>) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    stream
        .write_all(b"GET /events HTTP/1.1\r\nHost: peer\r\n\r\n")
        .await
        .unwrap();
    let mut buffer = vec![0; 128 << 10];
    while let Ok(n @ 1..) = stream.read(&mut buffer).await {
        n_bytes.fetch_add(n as u64, Ordering::Relaxed);
        n_reads.fetch_add(1, Ordering::Relaxed);
    }
}

/// Sends pins at the benchmark's rate for `span`. Returns the peer's user and system CPU time in
/// percent of a core.
async fn load(peer: &Peer, next: &mut usize, span: Duration) -> [f64; 2] {
    let client = peer.client("rest");
    let began = Instant::now();
    let before = cpu(peer);
    let mut ticks = interval(Duration::from_secs(1) / PINS_PER_SECOND);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut pins = JoinSet::new();
    while began.elapsed() < span {
        ticks.tick().await;
        let client = client.clone();
        let target = format!("/pins/{}?name=pin-{next}", cid(*next));
        *next += 1;
        pins.spawn(
            async move { assert_eq!(send(&client, "POST", &target).await.unwrap().status, 200) },
        );
    }
    let spent = cpu(peer);
    let took = began.elapsed().as_secs_f64();
    while let Some(pinned) = pins.join_next().await {
        pinned.unwrap();
    }
    [0, 1].map(|at| 100.0 * (spent[at] - before[at]) / took)
}

async fn measure(n_listeners: u64, span: Duration) {
    let daemon = FakeKubo::start().await.unwrap();
    let port = free_port();
    let mut peer = Peer::init(&daemon, |config| {
        let listener = &mut config["api"]["restapi"]["http_listen_multiaddress"];
        *listener = json!([listener.take(), format!("/ip4/127.0.0.1/tcp/{port}")]);
    });
    peer.start().await;
    let mut next = 0;
    load(&peer, &mut next, WARM_UP).await;
    let alone = load(&peer, &mut next, span).await;

    let n_bytes = Arc::new(AtomicU64::new(0));
    let n_reads = Arc::new(AtomicU64::new(0));
    let mut listeners = JoinSet::new();
    for _ in 0..n_listeners {
        listeners.spawn(listen(port, Arc::clone(&n_bytes), Arc::clone(&n_reads)));
    }
    load(&peer, &mut next, WARM_UP).await;
    let before = [&n_bytes, &n_reads].map(|count| count.load(Ordering::Relaxed));
    let first = next;
    let listened = load(&peer, &mut next, span).await;
    // Wait for the events that are still in flight.
    sleep(WARM_UP).await;
    let n_bytes = n_bytes.load(Ordering::Relaxed) - before[0];
    let n_reads = n_reads.load(Ordering::Relaxed) - before[1];
    let n_pins = (next - first) as u64;
    assert_eq!(
        listeners.len() as u64,
        n_listeners,
        "all listeners are still connected"
    );
    assert!(
        n_bytes >= n_listeners * n_pins * MIN_PIN_BYTES,
        "{n_bytes} bytes for {n_pins} pins"
    );

    let per_second = |n: u64| n as f64 / span.as_secs_f64();
    println!("{:<44} {:>10.1}", "pins/s", per_second(n_pins));
    println!(
        "{:<44} {:>10.1}",
        "MB/s to all listeners",
        per_second(n_bytes) / 1e6
    );
    println!(
        "{:<44} {:>10.1}",
        "reads/s of a listener",
        per_second(n_reads) / n_listeners as f64
    );
    println!("{:<44} {:>10} {:>10}", "% of a core", "program", "kernel");
    let show =
        |what: &str, [own, kernel]: [f64; 2]| println!("{what:<44} {own:>10.1} {kernel:>10.1}");
    show("no listener", alone);
    show(&format!("{n_listeners} listeners"), listened);
    show(
        "for the listeners",
        [0, 1].map(|at| listened[at] - alone[at]),
    );
}
