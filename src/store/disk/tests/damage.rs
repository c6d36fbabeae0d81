//! Seeded damage to the data file: a read returns what was written, or it fails.

use std::collections::BTreeMap;
use std::fs;

use cluster_types::testing::chance::{Chance, histories};

use super::*;
use crate::pages::{self, Scope};
use crate::{KvRead, Reads};

const TABLES: [Table; 3] = [Table::Values, Table::Adds, Table::Index];

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// Writes the same rows to each of [`TABLES`], with overwrites and deletes.
fn fill(db: &Db, chance: &mut Chance) -> Model {
    let mut model = Model::new();
    write(db, |t| {
        for _ in 0..400 {
            let key = format!("/key of row {:040}", chance.below(300) * 7919).into_bytes();
            let length = if chance.one_in(150) { 5000 } else { 20 };
            let value = vec![chance.below(256) as u8; length];

            if chance.one_in(8) {
                for table in TABLES {
                    t.delete(table, &key)?;
                }
                model.remove(&key);
            } else {
                for table in TABLES {
                    t.put(table, &key, &value)?;
                }
                model.insert(key, value);
            }
        }
        Ok::<_, Error>(())
    })
    .unwrap();
    model
}

fn rows_of(source: &impl Reads, table: Table) -> Result<Model, Error> {
    let mut rows = Model::new();
    read(source, |view| {
        view.scan(table, b"", None, &mut |key, value| {
            rows.insert(key.to_vec(), value.to_vec());
            ControlFlow::Continue(())
        })
    })?;
    Ok(rows)
}

/// Returns the first key of a page that ends before `key`.
fn key_before(view: &dyn KvRead, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
    let mut found = None;
    view.scan_back(table, b"", Some(key), &mut |key, _| {
        found = Some(key.to_vec());
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Reads a table in every way, and returns whether any read has failed.
fn has_failing_read(db: &Db, table: Table, model: &Model) -> bool {
    let mut outcomes = vec![
        rows_of(db, table).map(|rows| rows == *model),
        db.len(table).map(|n_rows| n_rows == model.len() as u64),
    ];

    db.with_snapshot(&mut |view| {
        let mut previous = None;
        for (key, value) in model {
            outcomes.push(view.get(table, key).map(|found| found == Some(value)));
            outcomes.push(key_before(view, table, key).map(|found| found.as_ref() == previous));
            previous = Some(key);
        }
    })
    .unwrap();

    let is_wrong = outcomes.iter().any(|outcome| matches!(outcome, Ok(false)));
    assert!(!is_wrong, "a read of {table:?} has a wrong result");
    outcomes.iter().any(Result::is_err)
}

/// Checks that a salvage invents no row, and names each one that it leaves out.
fn check_salvage(db: &Db, table: Table, model: &Model) {
    let salvage = Salvage::new(db.clone());
    let Ok(saved) = rows_of(&salvage, table) else {
        return;
    };

    let omitted = salvage.take_omitted();
    for (key, value) in &saved {
        assert_eq!(model.get(key), Some(value));
    }
    for key in model.keys() {
        assert!(saved.contains_key(key) || omitted.contains(key));
    }
}

/// Opens a database as a starting peer does, but without reading its rows.
fn start(dir: &Path) -> Result<Db, Error> {
    pages::check(dir, Scope::All)?;
    let db = Db::open(dir, MAP)?;
    db.add_missing_checksums()?;
    Ok(db)
}

/// Changes the last byte of every occurrence of `text` in the data file.
fn damage_text(dir: &Path, text: &[u8]) {
    let path = dir.join(DATA_FILE);
    let mut bytes = fs::read(&path).unwrap();
    let starts: Vec<usize> = memchr::memmem::find_iter(&bytes, text).collect();
    assert!(!starts.is_empty());

    for at in starts {
        bytes[at + text.len() - 1] ^= 1;
    }
    fs::write(path, bytes).unwrap();
}

#[test]
fn changed_bit_never_changes_the_result_of_a_read() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP).unwrap();
    let model = fill(&db, &mut Chance::new(0));
    let header_bytes = 2 * db.inner.env.unnamed_database_stat().page_size as usize;
    drop(db);

    let intact = fs::read(dir.path().join(DATA_FILE)).unwrap();

    histories("ROW_DAMAGE", 200, |seed| {
        let dir = tempfile::tempdir().unwrap();
        let mut chance = Chance::new(seed);
        let mut bytes = intact.clone();
        bytes[header_bytes + chance.below(intact.len() - header_bytes)] ^= 1 << chance.below(8);
        fs::write(dir.path().join(DATA_FILE), bytes).unwrap();

        let db = match start(dir.path()) {
            Ok(db) => db,
            Err(cause) => {
                assert!(cause.is_damage(), "{cause}");
                return;
            }
        };
        for table in TABLES {
            if has_failing_read(&db, table, &model) {
                // Otherwise `state cleanup` would not keep the damaged files.
                assert!(db.verify(Scope::All).is_err_and(|cause| cause.is_damage()));
                check_salvage(&db, table, &model);
            }
        }
    });
}

#[test]
fn table_with_a_damaged_name_is_never_taken_for_empty() {
    let dir = tempfile::tempdir().unwrap();
    fill(&start(dir.path()).unwrap(), &mut Chance::new(0));
    // The length of the name precedes it.
    damage_text(dir.path(), b"\0values");

    for _ in 0..2 {
        let n_pins = start(dir.path()).and_then(|db| db.len(Table::Values));
        assert!(n_pins.is_err_and(|cause| cause.is_damage()));
    }
}

#[test]
fn rows_of_an_older_release_get_checksums() {
    let dir = tempfile::tempdir().unwrap();
    let model = fill(&start(dir.path()).unwrap(), &mut Chance::new(0));
    write_as_older_release(dir.path(), b"of an older release");

    // An offline command writes without adding the missing checksums.
    let db = Db::open(dir.path(), MAP).unwrap();
    write(&db, |t| t.put(Table::Values, b"of a command", b"1")).unwrap();
    drop(db);

    let db = start(dir.path()).unwrap();
    db.verify(Scope::All).unwrap();
    assert_eq!(rows_of(&db, Table::Values).unwrap().len(), model.len() + 2);
    drop(db);

    damage_text(dir.path(), b"of an older release");
    let verified = start(dir.path()).unwrap().verify(Scope::Start);
    assert!(verified.is_err_and(|cause| cause.is_damage()));
}

#[test]
fn database_without_space_for_checksums_still_opens() {
    let dir = tempfile::tempdir().unwrap();
    let db = Db::open(dir.path(), MAP).unwrap();
    write(&db, |t| t.put(Table::Blocks, b"large", &vec![7; 10 << 20])).unwrap();
    drop(db);
    write_as_older_release(dir.path(), b"key");

    for (map_size_bytes, is_verified) in [(MIN_MAP_SIZE_BYTES, false), (MAP, true)] {
        let db = Db::open(dir.path(), map_size_bytes).unwrap();
        db.add_missing_checksums().unwrap();

        assert_eq!(rows_of(&db, Table::Values).unwrap().len(), 1);
        let checksums = db.inner.checksums.to_verify(Table::Values);
        assert_eq!(checksums.is_some(), is_verified);
    }
}
