//! Benchmarks writing, listing and encoding pins: `cargo bench --bench pins`.
//!
//! The last lines of the output report CPU time per pin, because disk latency dominates the
//! wall-clock results.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a benchmark should panic on failure"
)]

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use base::task::{GRACE, Tasks};
use cluster_compat::config;
use cluster_compat::go::json;
use cluster_compat::types::{Document, NameMatch, PeerId, Pin, PinQuery, PinSort};
use crdt::core::Row;
use crdt::offline::Overrides;
use crdt::{Crdt, CrdtArgs, MemberTraits, SetReads, offline};
use divan::Bencher;
use divan::counter::ItemsCount;
use futures::StreamExt;
use state::consensus::Consensus;
use state::index::Build;
use state::{Pinset, index};
use store::{Db, kv};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use wire::{crdt_pb, pin, pin_pb};

const MAP_SIZE_BYTES: u64 = 1 << 34;

/// Size of the pinset in the read benchmarks.
const N_LISTED: u64 = 100_000;

/// Number of pins written in one benchmark iteration.
const N_WRITTEN: u64 = 4096;

fn main() {
    divan::main();
    if std::env::args().any(|argument| argument == "--bench") && std::env::args().count() <= 2 {
        print_cpu_time();
    }
}

fn sample(n: u64) -> Pin {
    let mut pin = Pin::new(crdt_pb::node_cid(&n.to_be_bytes()));
    pin.options.name = format!("pin number {n}");
    pin.options.replication_factor_min = -1;
    pin.options.replication_factor_max = -1;
    pin
}

fn samples(range: std::ops::Range<u64>) -> impl Iterator<Item = Result<Pin, state::Error>> {
    range.map(|n| Ok(sample(n)))
}

struct Peer {
    runtime: Runtime,
    crdt: Arc<Crdt>,
    db: Db,
    tasks: Tasks,
}

impl Peer {
    fn start(dir: &Path) -> Self {
        let runtime = Runtime::new().unwrap();
        let tasks = Tasks::new();
        let db = Db::open(dir, MAP_SIZE_BYTES).unwrap();
        let crdt = {
            let _inside = runtime.enter();
            let (events, mut received) = mpsc::channel(1024);
            tasks.spawn("listener", async move {
                while received.recv().await.is_some() {}
            });
            Crdt::start(CrdtArgs {
                config: config::Crdt::default(),
                peer: PeerId::random(),
                db: db.clone(),
                network: None,
                members: Arc::new(Vec::new),
                events,
                tasks: tasks.clone(),
                trusted: Vec::new(),
                traits: MemberTraits::default(),
            })
            .unwrap()
        };
        Self {
            runtime,
            crdt,
            db,
            tasks,
        }
    }

    /// Writes the pins in `range`, split among `n_writers` concurrent writers.
    fn write(&self, range: std::ops::Range<u64>, n_writers: u64) {
        let writers = (0..n_writers).map(|writer| {
            let crdt = Arc::clone(&self.crdt);
            let mine = range
                .clone()
                .skip(writer as usize)
                .step_by(n_writers as usize);
            async move {
                for n in mine {
                    crdt.log_pin(sample(n)).await.unwrap();
                }
            }
        });
        self.runtime.block_on(futures::future::join_all(writers));
    }

    fn stop(self) {
        self.runtime.block_on(async {
            self.crdt.stop().await.unwrap();
            self.tasks.stop();
            self.tasks.join(GRACE).await;
        });
    }
}

#[divan::bench(args = [1, 64], sample_count = 5, sample_size = 1)]
fn pins_acknowledged(bencher: Bencher, n_writers: u64) {
    let dir = tempfile::tempdir().unwrap();
    let peer = Peer::start(dir.path());
    let mut start = 0;
    let n_written = if n_writers == 1 {
        N_WRITTEN / 8
    } else {
        N_WRITTEN
    };
    bencher.counter(ItemsCount::new(n_written)).bench_local(|| {
        peer.write(start..start + n_written, n_writers);
        start += n_written;
    });
    peer.stop();
}

/// Creates an on-disk pinset of [`N_LISTED`] pins.
fn create_pinset(dir: &Path) -> Pinset {
    let db = Db::open(dir, MAP_SIZE_BYTES).unwrap();
    offline::import(
        &db,
        samples(0..N_LISTED),
        &Overrides::default(),
        &std::env::temp_dir(),
    )
    .unwrap();
    Pinset::new(Arc::new(SetReads(db)))
}

#[divan::bench(sample_count = 10, sample_size = 1)]
fn pins_listed(bencher: Bencher) {
    let dir = tempfile::tempdir().unwrap();
    let pinset = create_pinset(dir.path());
    let runtime = Runtime::new().unwrap();
    bencher.counter(ItemsCount::new(N_LISTED)).bench_local(|| {
        let n_pins = runtime.block_on(
            pinset
                .stream()
                .fold(0, |n, pin| std::future::ready(n + u64::from(pin.is_ok()))),
        );
        assert_eq!(n_pins, N_LISTED);
    });
}

#[divan::bench(sample_count = 10, sample_size = 1)]
fn pins_exported(bencher: Bencher) {
    let dir = tempfile::tempdir().unwrap();
    let pinset = create_pinset(dir.path());
    bencher
        .counter(ItemsCount::new(N_LISTED))
        .bench_local(|| state::export(&pinset, std::io::sink()).unwrap());
}

#[divan::bench(sample_count = 5, sample_size = 1)]
fn pins_imported(bencher: Bencher) {
    let dir = tempfile::tempdir().unwrap();
    let mut lines = Vec::new();
    state::export(&create_pinset(dir.path()), &mut lines).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP_SIZE_BYTES).unwrap();
    bencher.counter(ItemsCount::new(N_LISTED)).bench_local(|| {
        offline::import(
            &db,
            state::import(&lines[..]),
            &Overrides::default(),
            &std::env::temp_dir(),
        )
        .unwrap()
    });
}

/// Creates an on-disk pinset of [`N_LISTED`] pins and builds its index.
fn create_indexed_pinset(dir: &Path) -> Pinset {
    let db = Db::open(dir, MAP_SIZE_BYTES).unwrap();
    offline::import(
        &db,
        samples(0..N_LISTED),
        &Overrides::default(),
        &std::env::temp_dir(),
    )
    .unwrap();
    assert!(build(&db).run().unwrap());
    Pinset::new(Arc::new(SetReads(db)))
}

fn build(db: &Db) -> Build {
    Build {
        kv: Arc::new(db.clone()),
        value_of: |row| Ok(Row::parse(row)?.value),
        scratch: std::env::temp_dir(),
        stop: CancellationToken::new(),
    }
}

#[divan::bench(sample_count = 5, sample_size = 1)]
fn index_built(bencher: Bencher) {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP_SIZE_BYTES).unwrap();
    offline::import(
        &db,
        samples(0..N_LISTED),
        &Overrides::default(),
        &std::env::temp_dir(),
    )
    .unwrap();
    bencher.counter(ItemsCount::new(N_LISTED)).bench_local(|| {
        kv::write(&db, index::clear).unwrap();
        assert!(build(&db).run().unwrap());
    });
}

/// Finds one pin among [`N_LISTED`] by its exact name.
#[divan::bench]
fn pin_by_name(bencher: Bencher) {
    let dir = tempfile::tempdir().unwrap();
    let pinset = create_indexed_pinset(dir.path());
    let query = PinQuery {
        name: "pin number 17".into(),
        ..PinQuery::default()
    };
    bencher.bench_local(|| assert_eq!(pinset.find(&query).unwrap().unwrap().items.len(), 1));
}

/// Finds pins by a substring of their name, which no index supports.
#[divan::bench]
fn pins_by_part_of_a_name(bencher: Bencher) {
    let dir = tempfile::tempdir().unwrap();
    let pinset = create_indexed_pinset(dir.path());
    let query = PinQuery {
        name: "ER 1234".into(),
        matching: NameMatch::Ipartial,
        ..PinQuery::default()
    };
    bencher.bench_local(|| assert_eq!(pinset.find(&query).unwrap().unwrap().items.len(), 11));
}

/// Reads a page of 1,000 pins, starting at a cursor inside the pinset.
#[divan::bench(args = [PinSort::Cid, PinSort::Name, PinSort::Created])]
fn page_by_cursor(bencher: Bencher, sort: PinSort) {
    let dir = tempfile::tempdir().unwrap();
    let pinset = create_indexed_pinset(dir.path());
    let mut query = PinQuery {
        sort: Some(sort),
        limit: Some(10_000),
        ..PinQuery::default()
    };
    query.cursor = pinset.find(&query).unwrap().unwrap().next.unwrap();
    query.limit = Some(1000);
    bencher.bench_local(|| assert_eq!(pinset.find(&query).unwrap().unwrap().items.len(), 1000));
}

#[divan::bench]
fn point_read(bencher: Bencher) {
    let dir = tempfile::tempdir().unwrap();
    let pinset = create_pinset(dir.path());
    let cid = sample(17).cid;
    bencher.bench_local(|| pinset.get(&cid).unwrap().unwrap());
}

#[divan::bench]
fn json_of_a_pin(bencher: Bencher) {
    let pin = sample(1);
    bencher.bench_local(|| json::to_vec(&pin));
}

/// Serialises a row of `GET /allocations` with `Pin::write_json`.
#[divan::bench]
fn row_of_a_pin(bencher: Bencher) {
    let pin = sample(1);
    let mut row = Vec::new();
    bencher.bench_local(move || {
        row.clear();
        pin.write_json(&mut row);
        row.len()
    });
}

#[divan::bench]
fn protobuf_of_a_pin(bencher: Bencher) {
    let pin = sample(1);
    bencher.bench_local(|| pin_pb::encode(&pin));
}

#[divan::bench]
fn pin_of_protobuf(bencher: Bencher) {
    let value = pin_pb::encode(&sample(1));
    bencher.bench_local(|| pin_pb::decode(&value).unwrap());
}

#[divan::bench]
fn msgpack_of_a_pin(bencher: Bencher) {
    let pin = sample(1);
    bencher.bench_local(|| pin::encode(&pin));
}

#[divan::bench]
fn pin_of_msgpack(bencher: Bencher) {
    let data = pin::encode(&sample(1));
    bencher.bench_local(|| pin::decode(&data).unwrap());
}

/// Returns the user and system CPU time of this process in seconds. Assumes Linux with clock ticks
/// of 10 ms.
fn cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields: Vec<_> = stat
        .rsplit(')')
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .collect();
    let ticks: f64 = fields
        .get(11..13)
        .unwrap_or_default()
        .iter()
        .filter_map(|t| t.parse::<f64>().ok())
        .sum();
    ticks / 100.0
}

fn print_cpu_time() {
    for (n_writers, n_pins, is_indexed) in
        [(1, 10_000, true), (64, 50_000, true), (64, 50_000, false)]
    {
        let dir = tempfile::tempdir().unwrap();
        let peer = Peer::start(dir.path());
        let by_name = PinQuery {
            name: "none".into(),
            ..PinQuery::default()
        };
        while peer.crdt.pinset().find(&by_name).unwrap().is_none() {
            std::thread::yield_now();
        }
        if !is_indexed {
            kv::write(&peer.db, index::clear).unwrap();
        }
        let before = cpu_seconds();
        let started = Instant::now();
        peer.write(0..n_pins, n_writers);
        let spent = cpu_seconds() - before;
        let wall = started.elapsed();
        peer.stop();
        let micros = spent * 1e6 / n_pins as f64;
        let rate = n_pins as f64 / wall.as_secs_f64();
        let index = if is_indexed { "" } else { ", without index" };
        println!(
            "{n_writers} writers{index}: {micros:.1} µs of processor time per pin, {rate:.0} pins/s"
        );
    }
    let dir = tempfile::tempdir().unwrap();
    let pinset = create_pinset(dir.path());
    let runtime = Runtime::new().unwrap();
    let before = cpu_seconds();
    for _ in 0..10 {
        runtime.block_on(pinset.stream().for_each(|_| std::future::ready(())));
    }
    let micros = (cpu_seconds() - before) * 1e6 / (10 * N_LISTED) as f64;
    println!("listing: {micros:.2} µs of processor time per pin");
}
