//! Benchmarks a peer process with a large pinset against one with an empty pinset:
//!
//! ```text
//! cargo bench --bench large [-- PINS]
//! ```
//!
//! The peer holds `PINS` pins (default 100000). Its stub daemon lists the same pins, in the
//! embedded node's order. A million pins take two minutes and 2 GB in the temporary directory; ten
//! million take 15 minutes and 20 GB. On a busy machine, the expiry benchmark can fail because pins
//! expire before all of them are written.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a benchmark should panic on failure"
)]

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use cluster_compat::go::time::{self, Time};
use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::types::Cid;
use test_support::bench::daemon::{Daemon, REFUSED_CODEC};
use test_support::bench::measure::{Client, anonymous_mib, cpu, until_idle, wait_until_ready};
use test_support::{Peer, SECRET, cid};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

/// Number of pins in the sequential write benchmark.
const N_NEW: usize = 10_000;

/// Number of pins that the stub daemon rejects.
const N_FAILING: usize = 100;

/// Number of pins that expire at the same time.
const N_EXPIRING: usize = 1000;

/// Number of pins that share each name.
const PINS_PER_NAME: usize = 100;

/// Number of requests per query benchmark; the median time is reported.
const N_REQUESTS: usize = 21;

/// Interval for polling a condition that produces no event.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The name and value of each benchmark result, in the order of measurement.
type Measurements = Vec<(&'static str, f64)>;

fn main() {
    let mut arguments = std::env::args()
        .skip(1)
        .filter(|argument| argument != "--bench");
    let n_pins = arguments
        .next()
        .map_or(100_000, |text| text.parse().expect("a number of pins"));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let empty = runtime.block_on(measure(0));
    let large = runtime.block_on(measure(n_pins));
    println!("{:<44} {:>12} {n_pins:>12}", "pins", 0);
    for (name, value) in large {
        let baseline = empty.iter().find(|(known, _)| *known == name);
        let baseline = baseline.map_or_else(String::new, |(_, value)| format!("{value:.2}"));
        println!("{name:<44} {baseline:>12} {value:>12.2}");
    }
}

async fn measure(n_pins: usize) -> Measurements {
    let mut digests: Vec<[u8; 32]> = (0..n_pins)
        .map(|n| cid(n).hash().digest().try_into().unwrap())
        .collect();
    digests.sort_unstable();
    let held = digests.into_iter().map(|digest| {
        let hash = multihash::Multihash::wrap(cid(0).hash().code(), &digest).unwrap();
        Cid::new_v1(cid(0).codec(), hash)
    });
    let daemon = Daemon::start(held).await;
    let unused = FakeKubo::start().await.unwrap();
    let mut peer = Peer::init_member(&unused, SECRET, |config| {
        daemon.serve(config);
        config["cluster"]["state_sync_interval"] = "1s".into();
    });
    let mut figures = Measurements::new();
    if n_pins > 0 {
        import(&peer, n_pins, &mut figures);
        let began = Instant::now();
        peer.spawn(&[]);
        while peer.logged("pins built in").is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        figures.push(("first start: index built, s", began.elapsed().as_secs_f64()));
        figures.push((
            "disk a pin with its index, bytes",
            disk_bytes(&peer) / n_pins as f64,
        ));
        assert!(peer.stop().await.success());
    }
    eprintln!("{n_pins} pins are imported");
    peer.spawn(&[]);
    wait_until_ready(&peer).await;
    figures.push((
        "start: CPU until idle, s",
        until_idle(&peer).await.as_secs_f64(),
    ));
    figures.push(("anonymous memory when idle, MiB", anonymous_mib(&peer)));
    if n_pins > 0 {
        lists(&peer, n_pins, &mut figures).await;
        pages(&peer, n_pins, &mut figures).await;
    }
    writes(&peer, n_pins, &mut figures).await;
    if n_pins > 0 {
        failures(&peer, &mut figures).await;
        fresh_member(&peer, &unused, &mut figures).await;
    }
    assert!(peer.stop().await.success());
    figures
}

/// Imports `n_pins` pins, allocated to the peer itself, with `state import`.
fn import(peer: &Peer, n_pins: usize, figures: &mut Measurements) {
    let path = peer.path("pins.json");
    let id = peer.id();
    let mut file = BufWriter::new(File::create(&path).unwrap());
    for n in 0..n_pins {
        let cid = cid(n);
        let name = n / PINS_PER_NAME;
        writeln!(
            file,
            r#"{{"replication_factor_min":1,"replication_factor_max":1,"name":"batch {name}","mode":"recursive","shard_size":0,"user_allocations":null,"expire_at":"0001-01-01T00:00:00Z","metadata":null,"pin_update":null,"origins":null,"cid":"{cid}","type":"pin","allocations":["{id}"],"max_depth":-1,"reference":null,"timestamp":"2026-01-02T03:04:05Z"}}"#
        )
        .unwrap();
    }
    file.flush().unwrap();
    let began = Instant::now();
    let imported = peer.service(&["state", "import", "-f", &path.display().to_string()]);
    assert!(
        imported.status.success(),
        "{}",
        String::from_utf8_lossy(&imported.stderr)
    );
    figures.push((
        "import, pins/s",
        n_pins as f64 / began.elapsed().as_secs_f64(),
    ));
    std::fs::remove_file(path).unwrap();
    figures.push((
        "disk a pin after an import, bytes",
        disk_bytes(peer) / n_pins as f64,
    ));
}

/// Returns the disk usage of the peer's directory.
fn disk_bytes(peer: &Peer) -> f64 {
    fn of(path: &Path) -> u64 {
        let metadata = std::fs::symlink_metadata(path).unwrap();
        let inside = if metadata.is_dir() {
            std::fs::read_dir(path)
                .unwrap()
                .map(|entry| of(&entry.unwrap().path()))
                .sum()
        } else {
            0
        };
        metadata.blocks() * 512 + inside
    }
    of(&peer.path("")) as f64
}

/// Size, timing and memory measurements for one HTTP response that lists pins.
struct ListStats {
    n_lines: usize,
    first_byte: Duration,
    took: Duration,
    /// Peak anonymous memory of the peer during the response, in MiB; 0 if the response was too
    /// quick to sample.
    memory: f64,
    cursor: String,
}

/// Streams a list response and measures it, doing minimal work on the client side.
async fn read_list(peer: &Peer, path: &str) -> ListStats {
    let mut socket = UnixStream::connect(peer.path("rest")).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: peer\r\nConnection: close\r\n\r\n");
    let began = Instant::now();
    let mut sampled_at = Instant::now();
    socket.write_all(request.as_bytes()).await.unwrap();
    let mut buffer = vec![0; 1 << 18];
    let mut first_byte = None;
    let mut head = Vec::new();
    let mut last = 0;
    let mut n_lines = 0;
    let mut memory = 0.0_f64;
    loop {
        let n_read = socket.read(&mut buffer).await.unwrap();
        let Some(end) = n_read.checked_sub(1) else {
            break;
        };
        first_byte.get_or_insert_with(|| began.elapsed());
        if head.len() < 4096 {
            head.extend_from_slice(&buffer[..n_read.min(4096)]);
        }
        // Only JSON lines end in `}`, so header lines and chunk framing are not counted.
        let ends_line = |at: &usize| {
            if *at == 0 {
                last == b'}'
            } else {
                buffer[at - 1] == b'}'
            }
        };
        n_lines += memchr::memchr_iter(b'\n', &buffer[..n_read])
            .filter(ends_line)
            .count();
        last = buffer[end];
        if sampled_at.elapsed() > POLL_INTERVAL {
            sampled_at = Instant::now();
            memory = memory.max(anonymous_mib(peer));
        }
    }
    let took = began.elapsed();
    let head = String::from_utf8_lossy(&head);
    assert!(head.starts_with("HTTP/1.1 200 "), "{head}");
    let cursor = head.lines().find_map(|line| {
        let (name, value) = line.split_once(": ")?;
        name.eq_ignore_ascii_case("x-next-cursor")
            .then(|| value.to_owned())
    });
    ListStats {
        n_lines,
        first_byte: first_byte.unwrap(),
        took,
        memory,
        cursor: cursor.unwrap_or_default(),
    }
}

/// Measures the full `/pins` and `/allocations` lists: pins per second, time to first byte and peak
/// memory.
async fn lists(peer: &Peer, n_pins: usize, figures: &mut Measurements) {
    let lists = [
        (
            "/pins?local=true",
            [
                "pins listed/s",
                "pins: first byte, ms",
                "pins: anonymous memory, MiB",
            ],
        ),
        (
            "/allocations",
            [
                "allocations listed/s",
                "allocations: first byte, ms",
                "allocations: anonymous memory, MiB",
            ],
        ),
    ];
    for (path, names) in lists {
        let list = read_list(peer, path).await;
        assert_eq!(list.n_lines, n_pins, "{path}");
        let values = [
            n_pins as f64 / list.took.as_secs_f64(),
            list.first_byte.as_secs_f64() * 1e3,
            list.memory.max(anonymous_mib(peer)),
        ];
        figures.extend(names.into_iter().zip(values));
    }
}

/// Returns the median response time of a query in milliseconds. `path_of` builds each request's
/// path from the request number and the pagination cursor of the previous response.
async fn median(peer: &Peer, n_rows: usize, path_of: impl Fn(usize, &str) -> String) -> f64 {
    let mut cursor = String::new();
    let mut times = Vec::new();
    for n in 0..N_REQUESTS {
        let list = read_list(peer, &path_of(n, &cursor)).await;
        assert_eq!(list.n_lines, n_rows);
        times.push(list.took.as_secs_f64() * 1e3);
        cursor = list.cursor;
    }
    times.sort_by(f64::total_cmp);
    times[N_REQUESTS / 2]
}

async fn pages(peer: &Peer, n_pins: usize, figures: &mut Measurements) {
    let name_of = |n: usize| n_pins / PINS_PER_NAME / N_REQUESTS * n;
    for (name, path) in [
        ("name with 100 pins, ms", "/allocations?"),
        ("name with 100 pins, status, ms", "/pins?local=true&"),
    ] {
        let by_name = |n, _: &str| format!("{path}name=batch%20{}", name_of(n));
        figures.push((name, median(peer, PINS_PER_NAME, by_name).await));
    }
    // Search for the highest-numbered pin name, because it is not a prefix of any other name.
    let last = n_pins / PINS_PER_NAME - 1;
    for (name, matching) in [
        ("beginning of a name, newest first, ms", "prefix"),
        ("part of a name, newest first, ms", "partial"),
    ] {
        let path =
            |_, _: &str| format!("/allocations?name=batch%20{last}&match={matching}&sort=-created");
        figures.push((name, median(peer, PINS_PER_NAME, path).await));
    }
    for (name, sort) in [
        ("page of 1000 by CID, ms", "cid"),
        ("page of 1000 by name, the last first, ms", "-name"),
    ] {
        let next = |_, cursor: &str| format!("/allocations?sort={sort}&limit=1000&cursor={cursor}");
        figures.push((name, median(peer, 1000, next).await));
    }
    let next = |_, cursor: &str| format!("/pins?local=true&limit=1000&cursor={cursor}");
    figures.push(("page of 1000 statuses, ms", median(peer, 1000, next).await));
    let began = Instant::now();
    while peer
        .rest("GET", "/health/summary")
        .await
        .text()
        .contains("still being counted")
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    figures.push((
        "first complete health summary, s",
        began.elapsed().as_secs_f64(),
    ));
    figures.push((
        "health summary, ms",
        median(peer, 1, |_, _| "/health/summary".into()).await,
    ));
}

/// Measures sequential pin requests, then the expiry of many pins at once.
async fn writes(peer: &Peer, n_pins: usize, figures: &mut Measurements) {
    until_idle(peer).await;
    let mut client = Client::to(peer).await;
    let spent_before = cpu(peer);
    let began = Instant::now();
    for n in n_pins..n_pins + N_NEW {
        client.pin(&cid(n), "").await;
    }
    let took = began.elapsed();
    until_idle(peer).await;
    figures.push((
        "a new pin: CPU, µs",
        (cpu(peer) - spent_before).as_secs_f64() * 1e6 / N_NEW as f64,
    ));
    figures.push((
        "a new pin: acknowledged after, µs",
        took.as_secs_f64() * 1e6 / N_NEW as f64,
    ));
    // Expiry times are truncated to whole seconds, so the pins can expire up to a second early.
    let expires_in = Duration::from_secs(14);
    let expires_at = Time::now().add(time::Duration::from_secs(15));
    let began = Instant::now();
    for n in 0..N_EXPIRING {
        let options = format!("?expire-at={}", expires_at.to_string().replace(':', "%3A"));
        client.pin(&cid(n_pins + N_NEW + n), &options).await;
    }
    until_idle(peer).await;
    tokio::time::sleep(
        expires_in
            .checked_sub(began.elapsed())
            .expect("pins are written before they expire"),
    )
    .await;
    let spent_before = cpu(peer);
    while peer
        .rest("GET", "/allocations?sort=expires&limit=1")
        .await
        .text()
        .contains("cid")
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    until_idle(peer).await;
    figures.push((
        "1000 pins expire: CPU, s",
        (cpu(peer) - spent_before).as_secs_f64(),
    ));
}

/// Returns a numeric field of `/health/summary`.
async fn summary(peer: &Peer, key: &str) -> u64 {
    peer.rest("GET", "/health/summary").await.documents()[0][key]
        .as_u64()
        .unwrap()
}

/// Measures listing and recovering failed pins.
async fn failures(peer: &Peer, figures: &mut Measurements) {
    let failing: Vec<Cid> = (0..N_FAILING)
        .map(|n| Cid::new_v1(REFUSED_CODEC, *cid(n).hash()))
        .collect();
    let mut client = Client::to(peer).await;
    for cid in &failing {
        client.pin(cid, "").await;
    }
    while summary(peer, "errors").await < N_FAILING as u64 {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let listed = median(peer, N_FAILING, |_, _| {
        "/pins?filter=pin_error,pin_queued,pinning".into()
    })
    .await;
    figures.push(("100 pins in error are listed, ms", listed));
    let newest =
        |_, _: &str| "/pins?filter=pin_error,pin_queued,pinning&sort=-created&limit=50".into();
    figures.push(("the newest 50 of them, ms", median(peer, 50, newest).await));
    let began = Instant::now();
    assert_eq!(
        peer.rest("POST", "/pins/recover").await.documents().len(),
        N_FAILING
    );
    figures.push((
        "100 pins in error are recovered, ms",
        began.elapsed().as_secs_f64() * 1e3,
    ));
}

/// Measures how a peer with an empty pinset joins the cluster and catches up.
async fn fresh_member(holder: &Peer, unused: &FakeKubo, figures: &mut Measurements) {
    let daemon = Daemon::start(std::iter::empty()).await;
    let mut fresh = Peer::init_member(unused, SECRET, |config| daemon.serve(config));
    let n_pins = summary(holder, "pins").await;
    let (_, addr) = holder.id_and_addr().await;
    let began = Instant::now();
    let mut memory = 0.0_f64;
    fresh.start_with(&["--bootstrap", &addr]).await;
    while summary(&fresh, "pins").await < n_pins {
        tokio::time::sleep(POLL_INTERVAL * 4).await;
        memory = memory.max(anonymous_mib(&fresh));
    }
    figures.push((
        "a fresh member has all pins, s",
        began.elapsed().as_secs_f64(),
    ));
    figures.push(("its anonymous memory meanwhile, MiB", memory));
    until_idle(&fresh).await;
    figures.push((
        "it has index and history, and is idle, s",
        began.elapsed().as_secs_f64(),
    ));
    figures.push(("its disk a pin, bytes", disk_bytes(&fresh) / n_pins as f64));
}
