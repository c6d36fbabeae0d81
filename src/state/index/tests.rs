//! Property tests that compare indexed queries with full scans, across writes, restarts and
//! interrupted builds.
//!
//! `INDEX_HISTORIES=n` runs `n` seeds of each property test, and `INDEX_SEED=n` replays one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_types::go::time::Time;
use cluster_types::testing::chance::histories;
use cluster_types::{NameMatch, PeerId, Pin, PinQuery, PinSort, PinType, PinTypes, Shortlist};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use store::{Db, kv};
use tokio_util::sync::CancellationToken;
use wire::{crdt_pb, key, pin_pb};

use super::census_tests::check_census;
use super::*;
use crate::Pinset;

const MAP: u64 = 1 << 30;

/// Number of distinct CIDs that the random writes choose from.
const N_CIDS: u64 = 300;

const NAMES: [&str; 7] = [
    "",
    "Backup",
    "backup",
    "backup of 2025",
    "BÄR",
    "bär\0x",
    "zoo",
];

pub(super) fn peer(n: u8) -> PeerId {
    let multihash = multihash::Multihash::wrap(0x12, &[n; 32]).unwrap();
    PeerId::from_multihash(multihash).unwrap()
}

fn random_pin(random: &mut StdRng, n: u64) -> Pin {
    // A third of the CIDs share a prefix, so that their index rows collide.
    let cid = match n % 3 {
        0 => {
            let mut digest = [7; 32];
            digest[24..].copy_from_slice(&n.to_be_bytes());
            cluster_types::Cid::new_v1(0x55, multihash::Multihash::wrap(0x12, &digest).unwrap())
        }
        1 => cluster_types::Cid::new_v1(
            0x55,
            multihash::Multihash::wrap(0, &n.to_be_bytes()[6..]).unwrap(),
        ),
        _ => crdt_pb::node_cid(&n.to_be_bytes()),
    };
    let mut pin = Pin::new(cid);
    pin.options.name = NAMES[random.random_range(0..NAMES.len())].to_owned();
    if random.random_bool(0.1) {
        pin.options.name = format!("{}{}", "long ".repeat(60), random.random_range(0..3));
    }
    pin.timestamp = Time::from_unix(1_700_000_000 + random.random_range(0..20), 0);
    if random.random_bool(0.3) {
        pin.options.expire_at = Time::from_unix(1_900_000_000 + random.random_range(0..20), 0);
    }
    if random.random_bool(0.5) {
        let value = ["a", "b", "B"][random.random_range(0..3)].to_owned();
        pin.options.metadata = Some(BTreeMap::from([("team".to_owned(), value)]));
    }
    pin.allocations = Some(
        (0..3)
            .filter(|_| random.random_bool(0.4))
            .map(peer)
            .collect(),
    );
    let (min, max) = [(-1, -1), (1, 2), (2, 2)][random.random_range(0..3)];
    pin.options.replication_factor_min = min;
    pin.options.replication_factor_max = max;
    if random.random_bool(0.3) {
        pin.pin_type =
            [PinType::Meta, PinType::ClusterDag, PinType::Shard][random.random_range(0..3)];
    }
    pin
}

fn random_query(random: &mut StdRng) -> PinQuery {
    let mut query = PinQuery {
        limit: Some(random.random_range(1..40)),
        ..PinQuery::default()
    };
    if random.random_bool(0.5) {
        query.name =
            ["backup", "Back", "bär", "o", "zoo", "long"][random.random_range(0..6)].to_owned();
        let all = [
            NameMatch::Exact,
            NameMatch::Iexact,
            NameMatch::Partial,
            NameMatch::Ipartial,
            NameMatch::Prefix,
            NameMatch::Iprefix,
        ];
        query.matching = all[random.random_range(0..all.len())];
    }
    if random.random_bool(0.2) {
        query.types = PinTypes(random.random_range(1..16) * 2);
    }
    if random.random_bool(0.3) {
        query.metadata.insert(
            "team".to_owned(),
            ["a", "B"][random.random_range(0..2)].to_owned(),
        );
    }
    query.peer = random
        .random_bool(0.3)
        .then(|| peer(random.random_range(0..4)));
    query.is_everywhere = query.peer.is_none() && random.random_bool(0.2);
    if random.random_bool(0.3) {
        query.text = [
            "team", "A", "ack", "bafk", "bafy", "bafyrei", "ong", "Qm", "x",
        ][random.random_range(0..9)]
        .to_owned();
    }
    if random.random_bool(0.3) {
        query.after = Time::from_unix(1_700_000_000 + random.random_range(0..20), 0);
    }
    if random.random_bool(0.3) {
        query.before = Time::from_unix(1_700_000_000 + random.random_range(0..20), 500);
    }
    let all = [
        PinSort::Cid,
        PinSort::Name,
        PinSort::Created,
        PinSort::Expires,
    ];
    query.sort = random
        .random_bool(0.7)
        .then(|| all[random.random_range(0..4)]);
    query.is_descending = query.sort.is_some() && random.random_bool(0.5);
    query
}

fn write(db: &Db, random: &mut StdRng) {
    let changes: Vec<(String, Option<Vec<u8>>)> = (0..random.random_range(1..30))
        .map(|_| {
            let n = random.random_range(0..N_CIDS);
            let pin = random_pin(random, n);
            (
                key::of_cid(&pin.cid),
                random.random_bool(0.7).then(|| pin_pb::encode(&pin)),
            )
        })
        .collect();
    kv::write(db, |t| {
        for (key, value) in &changes {
            let key = key.as_bytes();
            let before = t.get(Table::Values, key)?.map(<[u8]>::to_vec);
            changed(t, key, before.as_deref(), value.as_deref())?;
            match value {
                Some(value) => t.put(Table::Values, key, value)?,
                None => drop(t.delete(Table::Values, key)?),
            }
        }
        Ok::<_, Error>(())
    })
    .unwrap();
}

pub(super) fn build(db: &Db, stop: &CancellationToken) -> Build {
    Build {
        kv: Arc::new(db.clone()),
        value_of: |row| Ok(row),
        scratch: db.folder().to_owned(),
        stop: stop.clone(),
    }
}

/// Returns the CIDs of all pages of a query, using the index.
fn indexed(pinset: &Pinset, query: &PinQuery) -> Vec<String> {
    let mut query = query.clone();
    let mut found = Vec::new();
    loop {
        let page = pinset.find(&query).unwrap().expect("an index");
        assert_ne!(
            page.next.as_ref(),
            Some(&query.cursor),
            "no progress: {query:?}"
        );
        assert!(page.items.len() <= query.limit.unwrap());
        found.extend(page.items.iter().map(|pin| pin.cid.to_string()));
        match page.next {
            Some(next) => query.cursor = next,
            None => return found,
        }
    }
}

/// Returns the CIDs of all pages of a query by filtering and sorting all pins, as the expected
/// result.
fn scanned(pins: &[Pin], query: &PinQuery) -> Vec<String> {
    let mut query = query.clone();
    let mut found = Vec::new();
    loop {
        let mut shortlist = Shortlist::new(&query).unwrap();
        for pin in pins {
            shortlist.push(pin.clone());
        }
        let page = shortlist.finish();
        found.extend(page.items.iter().map(|pin| pin.cid.to_string()));
        match page.next {
            Some(next) => query.cursor = next,
            None => return found,
        }
    }
}

fn check(db: &Db, random: &mut StdRng, what: &str) {
    let pinset = Pinset::new(Arc::new(db.clone()));
    let (pins, _) = pinset.page(None, usize::MAX).unwrap();
    for _ in 0..60 {
        let query = random_query(random);
        let mut found = indexed(&pinset, &query);
        let mut expected = scanned(&pins, &query);
        if !query.text.is_empty() && query.sort.is_none() {
            // The order of free-text search results is unspecified.
            found.sort();
            expected.sort();
        }
        assert_eq!(found, expected, "{what}: {query:?}");
    }
    let now = Time::from_unix(1_900_000_000 + random.random_range(0..22), 0);
    check_census(&pinset, &pins, now, what);

    // The index must contain exactly the rows of the current pins.
    let expected: BTreeMap<Vec<u8>, u32> = pins.iter().fold(BTreeMap::new(), |mut all, pin| {
        let rows: BTreeSet<_> = schema::of(key::of_cid(&pin.cid).as_bytes(), &pin_pb::encode(pin))
            .into_iter()
            .collect();
        for row in rows {
            *all.entry(row).or_default() += 1;
        }
        all
    });
    let mut found = BTreeMap::new();
    kv::read(db, |view| {
        let mut keys = Vec::new();
        view.scan(Table::Index, b"", None, &mut |row, _| {
            keys.push(row.to_vec());
            std::ops::ControlFlow::Continue(())
        })?;
        for row in keys {
            found.insert(row.clone(), count(view, &row)?);
        }
        Ok::<_, Error>(())
    })
    .unwrap();
    assert_eq!(found, expected, "{what}");
}

#[test]
fn index_matches_full_scan_after_writes_restarts_and_rebuilds() {
    histories("INDEX", 2, |seed| {
        let random = &mut StdRng::seed_from_u64(seed);
        let dir = tempfile::tempdir().unwrap();
        let mut db = Db::open(dir.path(), MAP).unwrap();
        let stop = CancellationToken::new();
        (0..random.random_range(0..20)).for_each(|_| write(&db, random));
        assert!(build(&db, &stop).run().unwrap());
        for round in 0..6 {
            (0..random.random_range(1..8)).for_each(|_| write(&db, random));
            match (seed % 4 + round) % 4 {
                0 => {
                    drop(db);
                    db = Db::open(dir.path(), MAP).unwrap();
                }
                1 => {
                    kv::write(&db, clear).unwrap();
                    assert!(build(&db, &stop).run().unwrap());
                }
                _ => {}
            }
            check(&db, random, &format!("seed {seed}, round {round}"));
        }
    });
}

#[test]
fn index_with_older_schema_is_rebuilt() {
    let random = &mut StdRng::seed_from_u64(3);
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP).unwrap();
    (0..20).for_each(|_| write(&db, random));
    assert!(build(&db, &CancellationToken::new()).run().unwrap());
    // Simulate an index of schema version 2, which had no rows for sharded pins.
    kv::write(&db, |t| {
        let mut rows = Vec::new();
        t.scan(Table::Index, &[schema::SHARDED], None, &mut |row, _| {
            rows.push(row.to_vec());
            std::ops::ControlFlow::Continue(())
        })?;
        assert!(!rows.is_empty());
        rows.iter()
            .try_for_each(|row| t.delete(Table::Index, row).map(drop))?;
        t.put(Table::IndexState, PHASE, b"ready 2")
    })
    .unwrap();
    let everywhere = PinQuery {
        is_everywhere: true,
        ..PinQuery::default()
    };
    assert!(
        Pinset::new(Arc::new(db.clone()))
            .find(&everywhere)
            .unwrap()
            .is_none()
    );
    write(&db, random);
    assert!(build(&db, &CancellationToken::new()).run().unwrap());
    check(&db, random, "after the rebuild");
}

#[test]
fn interrupted_build_resumes_despite_concurrent_writes() {
    let n_seeds = AtomicUsize::new(0);
    let n_resumed = AtomicUsize::new(0);
    histories("INDEX", 4, |seed| {
        n_seeds.fetch_add(1, Ordering::Relaxed);
        let random = &mut StdRng::seed_from_u64(seed);
        let dir = tempfile::tempdir().unwrap();
        let mut db = Db::open(dir.path(), MAP).unwrap();
        (0..40).for_each(|_| write(&db, random));
        let by_name = PinQuery {
            name: "zoo".to_owned(),
            ..PinQuery::default()
        };
        let mut n_rows_before = 0;
        'builds: loop {
            let building = build(&db, &CancellationToken::new());
            let mut writer = building.begin().unwrap().unwrap();
            let n_rows = db.len(Table::Index).unwrap();
            assert_eq!(
                n_rows, n_rows_before,
                "seed {seed}: no row is written twice"
            );
            n_resumed.fetch_add(usize::from(n_rows > 0), Ordering::Relaxed);
            let mut is_written = false;
            loop {
                if random.random_bool(0.5) {
                    write(&db, random);
                }
                if random.random_bool(0.2) {
                    let pinset = Pinset::new(Arc::new(db.clone()));
                    assert!(
                        pinset.find(&by_name).unwrap().is_none(),
                        "a partial index must not be used"
                    );
                    break;
                }
                if !is_written {
                    is_written = kv::write(&db, |t| writer.write_batch(90, t)).unwrap();
                } else if kv::write(&db, |t| building.catch_up(t)).unwrap() {
                    break 'builds;
                }
            }
            n_rows_before = db.len(Table::Index).unwrap();
            drop((building, writer));
            drop(db);
            db = Db::open(dir.path(), MAP).unwrap();
        }
        check(&db, random, &format!("seed {seed}"));
    });
    // Some build must have been interrupted and resumed, unless only one seed was run.
    assert!(
        n_resumed.into_inner() > 0 || n_seeds.into_inner() == 1,
        "no build was resumed"
    );
}

#[test]
fn cursor_survives_deletion_of_its_pin() {
    let random = &mut StdRng::seed_from_u64(5);
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP).unwrap();
    assert!(build(&db, &CancellationToken::new()).run().unwrap());
    (0..40).for_each(|_| write(&db, random));
    let pinset = Pinset::new(Arc::new(db.clone()));
    let all = PinQuery {
        sort: Some(PinSort::Created),
        limit: Some(10),
        ..PinQuery::default()
    };
    let before = indexed(&pinset, &all);
    let first = pinset.find(&all).unwrap().unwrap();
    // Delete the last pin of the page, which also deletes the index row that the cursor points to.
    let last = first.items.last().unwrap();
    let last_key = key::of_cid(&last.cid);
    kv::write(&db, |t| {
        changed(t, last_key.as_bytes(), Some(&pin_pb::encode(last)), None)?;
        t.delete(Table::Values, last_key.as_bytes())
    })
    .unwrap();
    let rest = indexed(
        &pinset,
        &PinQuery {
            cursor: first.next.unwrap(),
            ..all.clone()
        },
    );
    assert_eq!(rest, before[10..]);
    let other = PinQuery {
        cursor: pinset.find(&all).unwrap().unwrap().next.unwrap(),
        ..PinQuery::default()
    };
    assert!(
        pinset
            .find(&other)
            .unwrap_err()
            .to_string()
            .starts_with("invalid cursor")
    );
}

/// Run with `INDEX_PINS=1000000` and `--nocapture` to print the size and timings of a large index.
#[test]
fn index_size_stays_bounded_under_rewrites() {
    let n_pins: u64 = std::env::var("INDEX_PINS")
        .ok()
        .and_then(|n| n.parse().ok())
        .unwrap_or(4000);
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), 1 << 36).unwrap();
    let sample = |n: u64, round: i64| {
        let mut pin = Pin::new(crdt_pb::node_cid(&n.to_be_bytes()));
        pin.options.name = format!("pin number {n}");
        pin.timestamp = Time::from_unix(1_700_000_000 + round * n_pins as i64 + n as i64, 0);
        pin.allocations = Some(vec![peer(n as u8 % 5), peer(5 + n as u8 % 5)]);
        (key::of_cid(&pin.cid), pin_pb::encode(&pin))
    };
    let write_all = |round: i64| {
        for first in (0..n_pins).step_by(1000) {
            kv::write(&db, |t| {
                (first..n_pins.min(first + 1000)).try_for_each(|n| {
                    let (key, value) = sample(n, round);
                    let before = t.get(Table::Values, key.as_bytes())?.map(<[u8]>::to_vec);
                    changed(t, key.as_bytes(), before.as_deref(), Some(&value))?;
                    t.put(Table::Values, key.as_bytes(), &value)
                })
            })
            .unwrap();
        }
    };
    write_all(0);
    let began = std::time::Instant::now();
    assert!(build(&db, &CancellationToken::new()).run().unwrap());
    let bytes_per_pin = || db.bytes_of(Table::Index).unwrap() / n_pins;
    println!(
        "{n_pins} pins: built in {:.1?}, {} bytes a pin",
        began.elapsed(),
        bytes_per_pin()
    );
    assert!(bytes_per_pin() < 250, "{}", bytes_per_pin());
    let n_rounds = if n_pins > 100_000 { 2 } else { 10 };
    (1..=n_rounds).for_each(write_all);
    println!(
        "after {n_rounds} more writes of each: {} bytes a pin",
        bytes_per_pin()
    );
    assert!(bytes_per_pin() < 330, "{}", bytes_per_pin());

    let pinset = Pinset::new(Arc::new(db.clone()));
    let page = PinQuery {
        sort: Some(PinSort::Created),
        limit: Some(1000),
        ..PinQuery::default()
    };
    let name = PinQuery {
        name: format!("pin number {}", n_pins / 2),
        ..PinQuery::default()
    };
    let part = PinQuery {
        matching: NameMatch::Ipartial,
        ..name.clone()
    };
    for (what, query, n_found) in [
        ("a name", name, 1),
        ("a page of 1,000", page, 1000),
        ("a part of a name", part, 1),
    ] {
        let began = std::time::Instant::now();
        assert_eq!(
            pinset.find(&query).unwrap().unwrap().items.len(),
            n_found,
            "{what}"
        );
        println!("{what}: {:.1?}", began.elapsed());
    }
}

/// The test detects a query plan that loads non-matching pins: it would reach the scan's work limit
/// and return a cursor.
#[test]
fn rare_pins_are_found_in_any_order_without_reading_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP).unwrap();
    let late = Time::from_unix(1_800_000_000, 0);
    kv::write(&db, |t| {
        (0..3000_u64).try_for_each(|n| {
            let mut pin = Pin::new(crdt_pb::node_cid(&n.to_be_bytes()));
            pin.options.name = format!("common {n}");
            pin.timestamp = Time::from_unix(1_700_000_000, 0);
            if n < 5 {
                pin.options.name = format!("rare {n}");
                pin.timestamp = late;
                pin.pin_type = PinType::Meta;
            }
            t.put(
                Table::Values,
                key::of_cid(&pin.cid).as_bytes(),
                &pin_pb::encode(&pin),
            )
        })
    })
    .unwrap();
    assert!(build(&db, &CancellationToken::new()).run().unwrap());
    let pinset = Pinset::new(Arc::new(db));
    for query in [
        PinQuery {
            name: "RA".into(),
            matching: NameMatch::Iprefix,
            ..PinQuery::default()
        },
        PinQuery {
            name: "are".into(),
            matching: NameMatch::Partial,
            ..PinQuery::default()
        },
        PinQuery {
            types: PinTypes(PinType::Meta.bit()),
            ..PinQuery::default()
        },
        PinQuery {
            after: late,
            ..PinQuery::default()
        },
    ] {
        for sort in [PinSort::Cid, PinSort::Name, PinSort::Created] {
            let query = PinQuery {
                sort: Some(sort),
                ..query.clone()
            };
            let page = pinset.find(&query).unwrap().unwrap();
            assert_eq!((page.items.len(), page.next), (5, None), "{query:?}");
        }
    }
}

#[test]
fn cancelled_query_ends_after_one_scan() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP).unwrap();
    kv::write(&db, |t| {
        (0..3 * query::MAX_MISSES).try_for_each(|n| {
            let pin = Pin::new(crdt_pb::node_cid(&n.to_be_bytes()));
            let key = key::of_cid(&pin.cid);
            t.put(Table::Values, key.as_bytes(), &pin_pb::encode(&pin))
        })
    })
    .unwrap();

    // Without the index, a scan loads every pin, and none of them matches.
    let pinset = Pinset::new(Arc::new(db));
    let query = PinQuery {
        sort: Some(PinSort::Cid),
        after: Time::now(),
        ..PinQuery::default()
    };
    let stop = CancellationToken::new();
    let is_complete = || {
        let page = pinset.find_files_until(query.clone().into(), &stop);
        page.unwrap().unwrap().next.is_none()
    };

    assert!(is_complete());
    stop.cancel();
    assert!(!is_complete());
}
