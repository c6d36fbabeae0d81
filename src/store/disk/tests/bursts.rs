//! Tests of the write-ahead log: what readers see during write bursts, and crash recovery.
//!
//! `STORE_HISTORIES=n` runs `n` seeds of the model test, and `STORE_SEED=n` replays one.

use std::sync::atomic::{AtomicU64, Ordering};

use cluster_types::testing::chance::{Chance, histories};
use cluster_types::testing::wait::eventually;
use tempfile::TempDir;

use super::*;
use crate::{KvRead, KvWrite, Mem, wal};

const TABLES: [Table; 2] = [Table::Values, Table::Heads];

fn open(dir: &TempDir) -> Result<Db, Error> {
    // A 32-bit process must have room for the maps of several histories.
    Db::open(dir.path(), 384 << 20)
}

fn format(db: &Db) -> String {
    let found = read(db, |view| {
        Ok::<_, Error>(view.get(Table::Meta, meta::FORMAT)?.unwrap().to_vec())
    });
    String::from_utf8(found.unwrap()).unwrap()
}

/// Creates a database in a write burst that does not time out.
fn in_burst() -> (Db, TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let db = open(&dir).unwrap();
    begin_burst(&db);
    (db, dir)
}

fn begin_burst(db: &Db) {
    db.inner.writer.lock().hold_burst();
    write(db, |t| t.put(Table::Former, b"first", b"")).unwrap();
    assert_eq!(format(db), FORMAT_LOGGING);
}

/// Copies the database files as they would be after a crash at this moment.
fn crash_copy(db: &Db) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    let _writer = db.inner.writer.lock();
    for name in [DATA_FILE, wal::FILE] {
        std::fs::copy(db.folder().join(name), copy.path().join(name)).unwrap();
    }
    copy
}

fn put_three(db: &Db) {
    for key in [b"a", b"b", b"c"] {
        write(db, |t| t.put(Table::Values, key, b"1")).unwrap();
    }
}

#[test]
fn passes_the_suite_during_a_burst() {
    suite::run(|| {
        let (db, dir) = in_burst();
        (Box::new(db), Box::new(dir))
    });
}

fn random_key(rng: &mut Chance) -> Vec<u8> {
    let mut key = vec![b'a'; if rng.one_in(20) { 510 } else { 0 }];
    key.extend((0..=rng.below(3)).map(|_| [0, b'a', b'b', 0xff][rng.below(4)]));
    key
}

/// Runs random lookups and scans, and returns a digest of the results for comparison with the
/// model.
fn query_results(view: &dyn KvRead, mut rng: Chance) -> Result<Vec<(Vec<u8>, u64)>, Error> {
    let mut found = Vec::new();
    let short = |row: &[u8]| row.len() as u64 * 256 + u64::from(row.first().copied().unwrap_or(0));
    for table in TABLES {
        let key = random_key(&mut rng);
        let from = random_key(&mut rng);
        found.push((Vec::new(), view.len(table)?));
        found.extend(view.get(table, &key)?.map(|row| (key.clone(), short(row))));
        let mut visit = |key: &[u8], row: &[u8]| {
            found.push((key.to_vec(), short(row)));
            ControlFlow::Continue(())
        };
        view.scan(table, b"", None, &mut visit)?;
        view.scan(table, &key[..rng.below(2)], Some(&from), &mut visit)?;
        view.scan_back(table, &key[..rng.below(2)], Some(&from), &mut visit)?;
        view.scan_back(table, &key, None, &mut visit)?;
    }
    Ok(found)
}

/// Makes random changes, some of which fill the log or exceed its record size. Returns the results
/// of the deletes.
fn change(t: &mut dyn KvWrite, mut rng: Chance) -> Result<Vec<bool>, Error> {
    let mut removed = Vec::new();
    for _ in 0..rng.below(6) {
        let table = TABLES[rng.below(2)];
        let key = random_key(&mut rng);
        let n_bytes = if rng.one_in(6) {
            rng.below(200_000)
        } else {
            rng.below(4)
        };
        match rng.below(300) {
            0 => t.clear(table)?,
            1..120 => removed.push(t.delete(table, &key)?),
            n => t.put(table, &key, &vec![n as u8; n_bytes])?,
        }
    }
    if rng.one_in(8) {
        Err(Error::Database("aborted".into()))
    } else {
        Ok(removed)
    }
}

#[test]
fn log_and_lmdb_match_the_model_across_crashes() {
    histories("STORE", 4, |seed| {
        let (mut db, mut _dir) = in_burst();
        let model = Mem::new();
        let mut rng = Chance::new(seed);
        let mut last_number = 0;
        for step in 0..300 {
            let same = Chance::new(rng.below(usize::MAX) as u64);
            let mut number = 0;
            let mut job = |t: &mut dyn KvWrite| {
                number = t.number();
                t.put(Table::Former, b"first", b"")?;
                Ok::<_, Error>((
                    change(t, same.clone())?,
                    query_results(t.as_read(), same.clone())?,
                ))
            };
            let expected = write(&model, &mut job).ok();
            assert_eq!(
                write(&db, &mut job).ok(),
                expected,
                "STORE_SEED={seed}, step {step}"
            );
            assert!(number > last_number, "STORE_SEED={seed}, step {step}");
            last_number = if expected.is_some() {
                number
            } else {
                last_number
            };
            if rng.one_in(80) {
                let dir = crash_copy(&db);
                db = open(&dir).unwrap();
                assert_eq!(format(&db), FORMAT);
                begin_burst(&db);
                _dir = dir;
            }
            let ask = |view: &dyn KvRead| query_results(view, same.clone());
            assert_eq!(
                read(&db, ask).unwrap(),
                read(&model, ask).unwrap(),
                "STORE_SEED={seed}, step {step}"
            );
        }
    });
}

#[test]
fn reads_are_atomic_and_current_during_checkpoints() {
    const LAST: u64 = 1500;
    let (db, _dir) = in_burst();
    let acknowledged = AtomicU64::new(0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for n in 1..=LAST {
                write(&db, |t| {
                    if n % 7 == 0 {
                        t.clear(Table::Former)?;
                    }
                    t.put(Table::Values, &n.to_be_bytes(), b"")?;
                    t.put(Table::Heads, b"last", &n.to_be_bytes())
                })
                .unwrap();
                acknowledged.store(n, Ordering::SeqCst);
            }
        });
        while !writer.is_finished() {
            let least = acknowledged.load(Ordering::SeqCst);
            read(&db, |view| {
                let last = view.get(Table::Heads, b"last")?;
                let last = last.map_or(0, |row| u64::from_be_bytes(row.try_into().unwrap()));
                assert!(last >= least, "{last} after {least} was acknowledged");
                assert_eq!(view.len(Table::Values)?, last);
                Ok::<_, Error>(())
            })
            .unwrap();
        }
    });
}

#[tokio::test]
async fn burst_starts_and_ends_automatically_with_a_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(&dir).unwrap();
    put_three(&db);
    assert!(
        !dir.path().join(wal::FILE).exists(),
        "a few writes need no log"
    );
    let has_begun = async || {
        (0..6).for_each(|_| put_three(&db));
        format(&db) == FORMAT_LOGGING
    };
    eventually("a burst begins", has_begun).await.unwrap();
    write(&db, |t| t.put(Table::Values, b"d", b"1")).unwrap();
    eventually("the burst ends", async || format(&db) == FORMAT)
        .await
        .unwrap();
    let copy = crash_copy(&db);
    std::fs::remove_file(copy.path().join(wal::FILE)).unwrap();
    assert_eq!(values(&open(&copy).unwrap()).len(), 4);
}

#[test]
fn a_database_that_is_closed_during_a_burst_needs_no_log() {
    let (db, dir) = in_burst();
    put_three(&db);
    drop(db);
    std::fs::remove_file(dir.path().join(wal::FILE)).unwrap();
    assert_eq!(values(&open(&dir).unwrap()).len(), 3);
}

#[test]
fn damaged_log_is_rejected_and_removing_it_opens_the_last_checkpoint() {
    let (db, _dir) = in_burst();
    put_three(&db);
    let copy = crash_copy(&db);
    let path = copy.path().join(wal::FILE);
    let mut log = std::fs::read(&path).unwrap();
    log[30] ^= 1;
    for (bytes, message) in [
        (&log[..], "the record at byte 25 is damaged"),
        (&log[..25], "it is shorter than"),
    ] {
        std::fs::write(&path, bytes).unwrap();
        let refused = open(&copy).err().unwrap().to_string();
        assert!(
            refused.contains(message) && refused.contains(path.to_str().unwrap()),
            "{refused}"
        );
    }
    std::fs::remove_file(path).unwrap();
    let db = open(&copy).unwrap();
    assert_eq!(
        (
            format(&db).as_str(),
            db.len(Table::Former).unwrap(),
            values(&db).len()
        ),
        (FORMAT, 1, 0)
    );
    assert!(crate::kv::read(&db, crate::sync_state::has_loss).unwrap());
}

#[test]
fn log_is_replayed_and_kept_when_lmdb_is_full() {
    let (db, _dir) = in_burst();
    write(&db, |t| {
        t.put(
            Table::Blocks,
            b"large",
            &vec![1; MIN_MAP_SIZE_BYTES as usize],
        )
    })
    .unwrap();
    write(&db, |t| t.put(Table::Values, b"logged", &vec![2; 200_000])).unwrap();
    let copy = crash_copy(&db);
    let full = Db::open(copy.path(), MIN_MAP_SIZE_BYTES).unwrap();
    assert!(matches!(
        write(&full, |t| t.put(Table::Values, b"more", b"")),
        Err(Error::Full { .. })
    ));
    assert_eq!(values(&full), values(&db));
    drop(full);
    assert_eq!(values(&open(&copy).unwrap()), values(&db));
}

#[test]
fn index_survives_a_crash_and_rebuild_ignores_the_old_log() {
    let (db, _dir) = in_burst();
    write(&db, |t| t.put(Table::IndexState, b"phase", b"ready")).unwrap();
    db.checkpoint();
    begin_burst(&db);
    write(&db, |t| t.put(Table::Index, b"row", b"")).unwrap();
    let copy = crash_copy(&db);
    let db = open(&copy).unwrap();
    assert_eq!(db.len(Table::Index).unwrap(), 1);
    db.rebuild(|_, _, _| Ok::<_, Error>(())).unwrap();
    assert_eq!(open(&copy).unwrap().len(Table::Index).unwrap(), 0);
}
