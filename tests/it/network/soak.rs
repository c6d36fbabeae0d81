//! Soak test: three peers handle pins and unpins while one restarts every minute, alternately
//! killed and stopped. The resource usage of the other two must not grow. Skipped unless
//! `SOAK_MINUTES` is set; prints its measurements.
//!
//! ```text
//! SOAK_MINUTES=20 IPFS_CLUSTER_SERVICE=target/release/ipfs-cluster-service cargo test --test it soak -- --nocapture
//! ```

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use cluster_compat::testing::skip;
use test_support::{Members, Peer, SECRET, cid, eventually, keep_requesting, send};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

/// Number of peers; the last one is restarted.
const N_PEERS: usize = 3;

/// Number of concurrent clients.
const N_CLIENTS: usize = 4;

/// Pause between a client's requests.
const PAUSE: Duration = Duration::from_millis(200);

/// Target size of the pinset; above it, the oldest pin is unpinned.
const N_PINS: usize = 300;

/// Interval between restarts.
const RESTART_EVERY: Duration = Duration::from_secs(60);

/// Interval between resource samples; equal to the interval of the peer's `usage` log line.
const SAMPLE_EVERY: Duration = Duration::from_secs(10);

/// One sample of a peer's resource usage.
#[derive(Debug, Clone, Copy)]
struct Sample {
    anon_kib: usize,
    rss_kib: usize,
    threads: usize,
    files: usize,
    tasks: usize,
    inbound: usize,
    outbound: usize,
}

/// Returns the number that follows the last occurrence of `name` in `text`.
fn number_after(text: &str, name: &str) -> Option<usize> {
    let (_, rest) = text.rsplit_once(name)?;
    let rest = rest.trim_start();
    rest[..rest
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(rest.len())]
        .parse()
        .ok()
}

fn sample(peer: &Peer) -> Option<Sample> {
    let proc = format!("/proc/{}", peer.pid());
    let status = std::fs::read_to_string(format!("{proc}/status")).unwrap();
    let usage = peer.logged("usage: ").pop()?;
    let of_status = |name| number_after(&status, name).unwrap();
    let of_usage = |name| number_after(&usage, name).unwrap();
    Some(Sample {
        anon_kib: of_status("RssAnon:"),
        rss_kib: of_status("VmRSS:"),
        threads: of_status("Threads:"),
        files: std::fs::read_dir(format!("{proc}/fd")).unwrap().count(),
        tasks: of_usage("tasks="),
        inbound: of_usage("inbound="),
        outbound: of_usage("outbound="),
    })
}

/// Clients that pin and unpin through all three peers until the test ends.
struct Load {
    clients: Vec<reqwest::Client>,
    pins: Mutex<VecDeque<String>>,
    next: AtomicUsize,
    n_lost: AtomicUsize,
    is_over: AtomicBool,
}

impl Load {
    async fn run(&self) {
        keep_requesting(N_CLIENTS, PAUSE, &self.is_over, async || {
            self.request().await;
        })
        .await;
    }

    async fn request(&self) {
        let n = self.next.fetch_add(1, Ordering::Relaxed);
        let at = n % N_PEERS;
        let oldest = {
            let mut pins = self.pins.lock().await;
            if pins.len() > N_PINS {
                pins.pop_front()
            } else {
                None
            }
        };
        let (method, target, cid) = match &oldest {
            Some(cid) => ("DELETE", format!("/pins/{cid}"), cid.clone()),
            None => {
                let cid = cid(n).to_string();
                let factors = if n.is_multiple_of(2) {
                    ""
                } else {
                    "&replication=2"
                };
                ("POST", format!("/pins/{cid}?name=n{n}{factors}"), cid)
            }
        };
        match send(&self.clients[at], method, &target).await {
            Ok(reply) if reply.status == 200 && oldest.is_none() => {
                self.pins.lock().await.push_back(cid);
            }
            Ok(reply) if reply.status == 200 => {}
            // Tolerate failed requests to the peer that is restarted regularly: it may be offline,
            // or may not yet have the pin that is being unpinned.
            reply if at + 1 == N_PEERS => {
                drop(reply);
                self.n_lost.fetch_add(1, Ordering::Relaxed);
                if oldest.is_some() {
                    self.pins.lock().await.push_back(cid);
                }
            }
            Ok(reply) => {
                eprintln!(
                    "peer {at}: {method} {target}: {} {}",
                    reply.status,
                    reply.text()
                );
                self.n_lost.fetch_add(1, Ordering::Relaxed);
            }
            Err(failure) => panic!("peer {at}: {method} {target}: {failure:?}"),
        }
        // Also send the requests with which monitoring tools poll a peer.
        if n.is_multiple_of(25) {
            for target in ["/pins", "/peers", "/health/graph", "/id"] {
                let _ = send(&self.clients[n / 25 % 2], "GET", target).await;
            }
        }
    }
}

/// Returns the median of one field of the samples.
fn median(samples: &[Sample], read: fn(&Sample) -> usize) -> usize {
    let mut values: Vec<usize> = samples.iter().map(read).collect();
    values.sort_unstable();
    values[values.len() / 2]
}

/// Compares a peer's resource usage after warm-up with that at the end, and describes each resource
/// that grew.
fn check(at: usize, samples: &[Sample]) -> Vec<String> {
    let n = samples.len();
    // Discard the first fifth of the resource samples as warm-up, and compare the first and last
    // quarters of the rest.
    let measured = &samples[n / 5..];
    let quarter = measured.len() / 4;
    let early = &measured[..quarter];
    let late = &measured[measured.len() - quarter..];
    type Read = fn(&Sample) -> usize;
    let rows: [(&str, Read, usize); 7] = [
        ("anonymous memory (KiB)", |sample| sample.anon_kib, 8 << 10),
        ("resident memory (KiB)", |sample| sample.rss_kib, 32 << 10),
        ("threads", |sample| sample.threads, 4),
        ("open files", |sample| sample.files, 8),
        ("tasks", |sample| sample.tasks, 10),
        ("inbound streams", |sample| sample.inbound, 16),
        ("outbound streams", |sample| sample.outbound, 16),
    ];
    let mut grown = Vec::new();
    for (what, read, slack) in rows {
        let before = median(early, read);
        let after = median(late, read);
        eprintln!("peer {at}: {what}: {before} after the warm-up, {after} at the end");
        if after > before + before / 10 + slack {
            grown.push(format!("peer {at}: {what} grew from {before} to {after}"));
        }
    }
    grown
}

#[tokio::test(flavor = "multi_thread")]
async fn resource_usage_is_stable_while_a_peer_restarts_repeatedly() {
    let Some(minutes) = std::env::var("SOAK_MINUTES")
        .ok()
        .and_then(|text| text.parse::<u64>().ok())
    else {
        skip("SOAK_MINUTES is not set");
        return;
    };
    let make = |_, daemon: &_| {
        let mut peer = Peer::init_member(daemon, SECRET, |_| {});
        peer.set_loglevel("info,service:debug");
        peer
    };
    let mut members = Members::init(N_PEERS, make).await;
    members.exchange_addresses();
    members.start().await;
    let mut peers = members.peers;
    let load = Load {
        clients: peers.iter().map(|peer| peer.client("rest")).collect(),
        pins: Mutex::default(),
        next: AtomicUsize::new(0),
        n_lost: AtomicUsize::new(0),
        is_over: AtomicBool::new(false),
    };
    let started = Instant::now();
    let end = started + Duration::from_secs(60 * minutes);
    let mut restarting = peers.pop().unwrap();
    let mut n_restarts = 0;
    let restarts = async {
        loop {
            let next = Instant::now() + RESTART_EVERY;
            if next >= end {
                break;
            }
            sleep_until(next).await;
            if n_restarts % 2 == 0 {
                restarting.kill();
            } else {
                restarting.stop().await;
            }
            restarting.start().await;
            n_restarts += 1;
        }
        sleep_until(end).await;
        load.is_over.store(true, Ordering::Relaxed);
    };
    let mut samples = vec![Vec::new(); peers.len()];
    let sampling = async {
        while !load.is_over.load(Ordering::Relaxed) {
            sleep(SAMPLE_EVERY).await;
            for (at, (peer, samples)) in peers.iter().zip(&mut samples).enumerate() {
                let Some(sample) = sample(peer) else { continue };
                if samples.len() % 6 == 0 {
                    eprintln!("peer {at} after {:.0?}: {sample:?}", started.elapsed());
                }
                samples.push(sample);
            }
        }
    };
    tokio::join!(load.run(), restarts, sampling);
    let n_requests = load.next.load(Ordering::Relaxed);
    let n_lost = load.n_lost.load(Ordering::Relaxed);
    eprintln!("{n_requests} requests, {n_lost} not acknowledged, {n_restarts} restarts");
    peers.push(restarting);
    // Finally, all peers must converge on the same pinset.
    eventually("all peers have the same pins", async || {
        let first = peers[0].pins().await;
        peers[1].pins().await == first && peers[2].pins().await == first
    })
    .await
    .unwrap();
    let grown: Vec<String> = samples
        .iter()
        .enumerate()
        .flat_map(|(at, all)| check(at, all))
        .collect();
    assert!(grown.is_empty(), "{grown:#?}");
    for peer in &mut peers {
        assert!(peer.stop().await.success(), "{}", peer.log());
    }
}
