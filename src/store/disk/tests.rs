//! Tests of the LMDB store: durability, rebuilding, size limits and compatibility with older
//! releases.

mod bursts;
mod damage;

use std::ops::ControlFlow;

use super::*;
use crate::kv::{read, write};
use crate::suite;

const MAP: u64 = 64 * 1024 * 1024;

#[test]
fn passes_the_suite() {
    suite::run(|| {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path(), MAP).unwrap();
        (Box::new(db), Box::new(dir))
    });
}

#[test]
fn rows_persist_after_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP).unwrap();
    write(&db, |t| t.put(Table::Values, b"a", b"1")).unwrap();
    drop(db);
    let db = Db::open(dir.path(), MAP).unwrap();
    let value = read(&db, |view| {
        Ok::<_, Error>(view.get(Table::Values, b"a")?.map(<[u8]>::to_vec))
    })
    .unwrap();
    assert_eq!(value.as_deref(), Some(&b"1"[..]));
}

/// Opens the database like an older release that knows only the meta and values tables, and writes
/// one value.
fn write_as_older_release(dir: &Path, key: &[u8]) {
    let (env, _) = open_env(dir, MAP, false).unwrap();
    let opened =
        env.create_databases_and_commit(env.write_txn().unwrap(), |opener, transaction| {
            let mut open = |table: Table| {
                opener.create_database::<Bytes, Bytes>(transaction, Some(table.name()))
            };
            let tables = [open(Table::Meta)?, open(Table::Values)?];
            Ok::<_, heed::Error>(CommitOrAbort::<_, ()>::Commit(tables))
        });
    let CommitOrAbort::Commit([meta, values]) = opened.unwrap() else {
        panic!("tables were not made")
    };
    let mut transaction = env.write_txn().unwrap();
    meta.put(&mut transaction, meta::FORMAT, FORMAT.as_bytes())
        .unwrap();
    values.put(&mut transaction, key, b"1").unwrap();
    transaction.commit().unwrap();
}

#[test]
fn older_and_newer_releases_can_alternate() {
    let dir = tempfile::tempdir().unwrap();
    write_as_older_release(dir.path(), b"a");
    let db = Db::open(dir.path(), MAP).unwrap();
    write(&db, |t| outbox::enqueue(t, b"gone")).unwrap();
    drop(db);
    write_as_older_release(dir.path(), b"b");
    let db = Db::open(dir.path(), MAP).unwrap();
    assert_eq!(
        values(&db),
        [
            (b"a".to_vec(), b"1".to_vec()),
            (b"b".to_vec(), b"1".to_vec())
        ]
    );
    assert_eq!(outbox::unpins(&db).unwrap(), [b"gone"]);
}

fn values(db: &Db) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut rows = Vec::new();
    read(db, |view| {
        view.scan(Table::Values, b"", None, &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        })
    })
    .unwrap();
    rows
}

#[test]
fn rebuilt_database_has_exactly_the_new_rows() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP).unwrap();
    write(&db, |t| t.put(Table::Values, b"old", b"1")).unwrap();
    let keys = ["b", "c", "a", "c"].map(|key| key.as_bytes().to_vec());
    let long = [vec![b'b'; 600], vec![b'b'; 601]];
    let all: Vec<_> = keys.iter().chain(&long).cloned().collect();
    db.rebuild(|_, next, _| {
        all.iter()
            .try_for_each(|key| write(next, |t| t.put(Table::Values, key, &key[..1])))
    })
    .unwrap();
    assert!(!dir.path().join(STAGING_DIR).exists());
    let mut expected = all.clone();
    expected.sort();
    expected.dedup();
    let mut found: Vec<_> = values(&Db::open(dir.path(), MAP).unwrap())
        .into_iter()
        .inspect(|(key, value)| assert_eq!(&key[..1], value))
        .map(|(key, _)| key)
        .collect();
    found.sort();
    assert_eq!(found, expected);
}

#[test]
fn failed_or_killed_rebuild_keeps_the_old_database() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP).unwrap();
    write(&db, |t| t.put(Table::Values, b"old", b"1")).unwrap();
    let other = db.clone();
    assert!(
        db.rebuild(|_, _, _| Ok::<_, Error>(())).is_err(),
        "another handle has it open"
    );
    let refused = other.rebuild(|_, next, _| {
        write(next, |t| t.put(Table::Values, b"new", b"1"))?;
        Err::<(), _>(Error::Database("enough".into()))
    });
    assert_eq!(refused.unwrap_err().to_string(), "database: enough");
    assert!(!dir.path().join(STAGING_DIR).exists());
    // Simulate the leftovers of a rebuild that was killed.
    std::fs::create_dir(dir.path().join(STAGING_DIR)).unwrap();
    std::fs::write(dir.path().join(STAGING_DIR).join(DATA_FILE), b"half a page").unwrap();
    let db = Db::open(dir.path(), MAP).unwrap();
    assert_eq!(values(&db), [(b"old".to_vec(), b"1".to_vec())]);
    db.rebuild(|_, _, _| Ok::<_, Error>(())).unwrap();
    assert_eq!(values(&Db::open(dir.path(), MAP).unwrap()), []);
}

#[test]
fn an_empty_file_is_damage_and_stays_empty() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(DATA_FILE), "").unwrap();
    assert!(Db::open(dir.path(), MAP).err().unwrap().is_damage());
    assert!(
        std::fs::read(dir.path().join(DATA_FILE))
            .unwrap()
            .is_empty()
    );
}

#[test]
fn unknown_format_is_rejected_and_named() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP).unwrap();
    write(&db, |t| t.put(Table::Meta, meta::FORMAT, b"99")).unwrap();
    drop(db);
    let refused = Db::open(dir.path(), MAP).err().unwrap();
    assert!(refused.to_string().contains("format \"99\""), "{refused}");
}

#[test]
fn oversized_map_is_halved_until_accepted() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), 1 << 62).unwrap();
    write(&db, |t| t.put(Table::Values, b"a", b"1")).unwrap();
}

#[test]
fn a_full_map_is_an_error_that_leaves_the_database_usable() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), 0).unwrap();
    let value = vec![7; 1 << 20];
    let full = write(&db, |t| {
        (0..64u32).try_for_each(|i| t.put(Table::Values, &i.to_be_bytes(), &value))
    });
    assert!(
        matches!(
            full,
            Err(Error::Full {
                map_size_bytes: MIN_MAP_SIZE_BYTES
            })
        ),
        "{full:?}"
    );
    write(&db, |t| t.put(Table::Values, b"a", b"1")).unwrap();
    assert_eq!(db.len(Table::Values).unwrap(), 1);
}

#[test]
fn index_is_dropped_only_after_writes_by_an_older_release() {
    let dir = tempfile::tempdir().unwrap();
    let n_rows = |db: &Db| [Table::Index, Table::IndexState].map(|table| db.len(table).unwrap());
    let db = Db::open(dir.path(), MAP).unwrap();
    write(&db, |t| {
        t.put(Table::Index, b"row", b"")?;
        t.put(Table::IndexState, b"phase", b"ready")
    })
    .unwrap();
    write(&db, |t| t.put(Table::Values, b"a", b"1")).unwrap();
    drop(db);
    for _ in 0..2 {
        let db = Db::open(dir.path(), MAP).unwrap();
        assert_eq!(n_rows(&db), [1, 2]);
    }
    write_as_older_release(dir.path(), b"b");
    let db = Db::open(dir.path(), MAP).unwrap();
    assert_eq!(n_rows(&db), [0, 0]);
    // Without an index, a commit does not store its transaction id (the index watermark).
    write(&db, |t| t.put(Table::Values, b"c", b"1")).unwrap();
    assert_eq!(n_rows(&db), [0, 0]);
}

#[test]
fn index_is_dropped_after_writes_by_a_release_with_an_older_index() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP).unwrap();
    write(&db, |t| t.put(Table::IndexState, b"phase", b"ready")).unwrap();
    drop(db);

    // Release 0.3.0 stops before it has replaced the index, but has advanced its own watermark.
    let (env, _) = open_env(dir.path(), MAP, false).unwrap();
    let opened =
        env.create_databases_and_commit(env.write_txn().unwrap(), |opener, transaction| {
            let name = Some(Table::IndexState.name());
            let table = opener.create_database::<Bytes, Bytes>(transaction, name)?;
            Ok::<_, heed::Error>(CommitOrAbort::<_, ()>::Commit(table))
        });
    let CommitOrAbort::Commit(state) = opened.unwrap() else {
        panic!("the table was not opened")
    };
    let mut transaction = env.write_txn().unwrap();
    let number = (transaction.id() as u64).to_be_bytes();
    state.put(&mut transaction, b"number", &number).unwrap();
    transaction.commit().unwrap();
    drop(env);

    let db = Db::open(dir.path(), MAP).unwrap();
    assert_eq!(db.len(Table::IndexState).unwrap(), 0);
}

#[test]
fn directory_can_be_reopened_after_the_last_handle_closes() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP).unwrap();
    let other = db.clone();
    assert!(
        !db.close(Duration::from_millis(1)),
        "another handle has it open"
    );
    let (closing, waits) = std::sync::mpsc::channel();
    let waiter = std::thread::spawn({
        let db = other.clone();
        move || {
            closing.send(()).unwrap();
            db.close(Duration::from_mins(1))
        }
    });
    waits.recv().unwrap();
    drop(other);
    assert!(waiter.join().unwrap());
    Db::open(dir.path(), MAP).unwrap();
}
