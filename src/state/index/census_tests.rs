//! Tests of the census that the index keeps.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_types::go::time::Time;
use cluster_types::{Cid, MAX_HEALTH_EXAMPLES, PeerId, Pin, PinType};
use store::{Db, KvRead, Reads, Visit, kv};
use tokio_util::sync::CancellationToken;
use wire::{crdt_pb, key, pin_pb};

use super::by_allocation::{MAX_EXPIRED_ROWS, MAX_GROUPS};
use super::tests::{build, peer};
use super::*;
use crate::Pinset;
use crate::census::{Allocation, Census};

fn at(seconds: i64) -> Time {
    Time::from_unix(seconds, 0)
}

fn pin(n: usize, peers: &[PeerId]) -> Pin {
    let mut pin = Pin::new(crdt_pb::node_cid(&n.to_be_bytes()));
    pin.options.replication_factor_min = 1;
    pin.options.replication_factor_max = 2;
    pin.allocations = Some(peers.to_vec());
    pin
}

fn put(db: &Db, pins: impl IntoIterator<Item = Pin>) {
    kv::write(db, |t| {
        for pin in pins {
            let key = key::of_cid(&pin.cid);
            let value = pin_pb::encode(&pin);
            let before = t.get(Table::Values, key.as_bytes())?.map(<[u8]>::to_vec);
            changed(t, key.as_bytes(), before.as_deref(), Some(&value))?;
            t.put(Table::Values, key.as_bytes(), &value)?;
        }
        Ok::<_, Error>(())
    })
    .unwrap();
}

fn open(dir: &tempfile::TempDir) -> Db {
    Db::open(dir.path(), 1 << 30).unwrap()
}

fn build_index(db: &Db) {
    assert!(build(db, &CancellationToken::new()).run().unwrap());
}

fn census(db: &Db, now: Time) -> Census {
    Pinset::new(Arc::new(db.clone())).census(now).unwrap()
}

fn sizes(census: &Census) -> Vec<u64> {
    let mut sizes: Vec<u64> = census.groups.iter().map(|group| group.n_pins).collect();
    sizes.sort_unstable();
    sizes
}

/// Checks the stored census against a count of all pins, and that its examples are in their groups.
pub(super) fn check_census(pinset: &Pinset, pins: &[Pin], now: Time, what: &str) {
    let counts = |census: &Census| -> BTreeSet<(Allocation, u64)> {
        let groups = census.groups.iter();
        groups
            .map(|group| (group.allocation.clone(), group.n_pins))
            .collect()
    };
    let stored = pinset.census(now).unwrap();
    assert_eq!(counts(&stored), counts(&Census::of(pins, now)), "{what}");

    for group in &stored.groups {
        assert!(!group.examples.is_empty(), "{what}");
        for cid in &group.examples {
            let pin = pinset.get(cid).unwrap().unwrap();
            let allocation = Allocation::of(&pin, now);
            assert_eq!(allocation.as_ref(), Some(&group.allocation), "{what}");
        }
    }
}

/// A database that counts the rows that are read from it.
struct Counted {
    db: Db,
    n_rows: AtomicUsize,
}

struct CountedView<'a>(&'a dyn KvRead, &'a AtomicUsize);

impl Reads for Counted {
    fn with_snapshot(&self, job: &mut dyn FnMut(&dyn KvRead)) -> Result<(), Error> {
        self.db
            .with_snapshot(&mut |view| job(&CountedView(view, &self.n_rows)))
    }
}

impl KvRead for CountedView<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, Error> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        prefix: &[u8],
        after: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        self.0.scan(table, prefix, after, &mut |key, value| {
            self.1.fetch_add(1, Ordering::Relaxed);
            visit(key, value)
        })
    }

    fn scan_back(
        &self,
        table: Table,
        prefix: &[u8],
        before: Option<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        self.0.scan_back(table, prefix, before, &mut |key, value| {
            self.1.fetch_add(1, Ordering::Relaxed);
            visit(key, value)
        })
    }

    fn len(&self, table: Table) -> Result<u64, Error> {
        self.0.len(table)
    }
}

#[test]
fn census_after_a_restart_reads_the_same_number_of_rows_for_any_number_of_pins() {
    let n_rows = [300, 9000].map(|n_pins: usize| {
        let dir = tempfile::tempdir().unwrap();
        let db = open(&dir);
        build_index(&db);
        // The CIDs share a reference, and the oldest pins have the last keys.
        let pins = (0..n_pins).map(|n| {
            let digest = [[7; 8], (n as u64).to_be_bytes()].concat();
            Pin {
                cid: Cid::new_v1(0x55, multihash::Multihash::wrap(0, &digest).unwrap()),
                timestamp: at(100_000 - n as i64),
                ..pin(n, &[peer((n % 3) as u8)])
            }
        });
        put(&db, pins);
        drop(db);

        let counted = Arc::new(Counted {
            db: open(&dir),
            n_rows: AtomicUsize::new(0),
        });
        let pinset = Pinset::new(Arc::clone(&counted) as Arc<dyn Reads>);
        let census = pinset.census(Time::now()).unwrap();
        assert_eq!(sizes(&census), [n_pins as u64 / 3; 3]);
        counted.n_rows.load(Ordering::Relaxed)
    });

    assert_eq!(n_rows[0], n_rows[1]);
}

#[test]
fn group_keeps_examples_when_its_first_pins_move_away() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(&dir);
    build_index(&db);
    put(&db, (0..100).map(|n| pin(n, &[peer(1), peer(2)])));
    // The order of the peers makes no difference.
    put(&db, (100..200).map(|n| pin(n, &[peer(2), peer(1)])));
    assert_eq!(sizes(&census(&db, Time::now())), [200]);

    put(&db, (1..200).map(|n| pin(n, &[peer(3)])));

    let mut groups = census(&db, Time::now()).groups;
    groups.sort_by_key(|group| group.n_pins);
    assert_eq!(groups[0].examples, [pin(0, &[]).cid]);
    assert_eq!(groups[1].examples.len(), MAX_HEALTH_EXAMPLES);
}

#[test]
fn ordinary_pin_leaves_the_census_when_it_expires() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(&dir);
    build_index(&db);
    let types = [PinType::Data, PinType::Shard, PinType::Meta];
    let pins = types.into_iter().enumerate().map(|(n, pin_type)| {
        let mut pin = pin(n, &[peer(1)]);
        pin.pin_type = pin_type;
        pin.options.expire_at = at(1000);
        pin
    });
    put(&db, pins);

    assert_eq!(sizes(&census(&db, at(1000))), [2]);

    let later = census(&db, at(1001));
    assert_eq!(sizes(&later), [1]);
    assert_eq!(later.groups[0].examples, [pin(1, &[]).cid]);
}

#[test]
fn expired_pins_above_the_limit_still_need_their_replicas() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(&dir);
    build_index(&db);
    let pins = (0..MAX_EXPIRED_ROWS + 5).map(|n| {
        let mut pin = pin(n, &[peer(1)]);
        pin.options.expire_at = at(1000);
        pin
    });
    put(&db, pins);

    assert_eq!(sizes(&census(&db, at(2000))), [5]);
}

#[test]
fn pins_of_too_many_allocations_are_unchecked() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(&dir);
    build_index(&db);
    put(&db, (0..MAX_GROUPS).map(|n| pin(n, &[peer(n as u8)])));
    assert_eq!(census(&db, Time::now()).n_unchecked, 0);

    put(&db, [pin(1000, &[peer(200)]), pin(1001, &[peer(201)])]);

    let census = census(&db, Time::now());
    assert_eq!(census.groups.len(), MAX_GROUPS);
    assert_eq!(census.n_unchecked, 2);
}

#[test]
fn only_a_small_pinset_is_counted_without_the_index() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(&dir);
    put(&db, (0..10).map(|n| pin(n, &[peer(1)])));
    assert_eq!(sizes(&census(&db, Time::now())), [10]);

    put(&db, (10..20_001).map(|n| pin(n, &[peer(1)])));
    assert!(!census(&db, Time::now()).covers_pinset);

    build_index(&db);
    assert_eq!(sizes(&census(&db, Time::now())), [20_001]);
}

#[test]
fn index_of_a_release_without_the_census_is_not_believed() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(&dir);
    put(&db, (0..10).map(|n| pin(n, &[peer(1)])));
    kv::write(&db, |t| t.put(Table::IndexState, PHASE, b"ready 3")).unwrap();
    assert_eq!(sizes(&census(&db, Time::now())), [10]);

    build_index(&db);
    let stored = kv::read(&db, |view| super::census(view, Time::now())).unwrap();
    assert_eq!(sizes(&stored.unwrap()), [10]);
}
