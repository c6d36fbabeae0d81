//! Reads the directories in `fixtures/go`, intact and damaged.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use tempfile::TempDir;

use crate::crdt::{History, Source};
use crate::{Error, Fault, Fingerprint, raft};

/// The name and the metadata of each pin, by its CID.
type Listing = BTreeMap<String, (Value, Value)>;

struct Fixture {
    name: String,
    root: TempDir,
    store: PathBuf,
}

impl Fixture {
    fn all() -> Vec<Self> {
        let entries =
            fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fixtures/go")).unwrap();
        let mut archives: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
        archives.retain(|path| path.extension().is_some_and(|extension| extension == "gz"));
        archives.sort();
        assert!(archives.len() >= 20);
        archives
            .iter()
            .map(|archive| Self::unpack(archive))
            .collect()
    }

    fn unpack(archive: &Path) -> Self {
        let root = tempfile::tempdir().unwrap();
        assert!(
            Command::new("tar")
                .arg("-xzf")
                .arg(archive)
                .arg("-C")
                .arg(root.path())
                .status()
                .unwrap()
                .success()
        );
        let engines =
            ["pebble", "leveldb", "badger", "badger3", "raft"].map(|name| root.path().join(name));
        let store = engines.into_iter().find(|path| path.exists()).unwrap();
        Self {
            name: archive.file_name().unwrap().display().to_string(),
            root,
            store,
        }
    }

    fn listed(&self) -> Listing {
        let text = fs::read_to_string(self.root.path().join("pins.json")).unwrap();
        let pins = text
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).unwrap());
        // Before 1.0, a CID was written as a link object.
        let cid = |pin: &Value| {
            pin["cid"]
                .get("/")
                .unwrap_or(&pin["cid"])
                .as_str()
                .unwrap()
                .to_owned()
        };
        pins.map(|pin| (cid(&pin), (pin["name"].clone(), pin["metadata"].clone())))
            .collect()
    }

    fn read(&self) -> Result<Listing, Error> {
        let path = self.store.clone();
        let scratch = self.root.path().to_owned();
        let pins: Result<Vec<_>, Error> = if path.ends_with("raft") {
            raft::read(&path, &scratch)?.1.collect()
        } else {
            let history = History::open(&Source {
                path,
                namespace: "/c".into(),
                scratch,
            })?;
            history.read(|_| Ok::<_, Error>(()), drop)?.pins().collect()
        };
        let rows = pins?.into_iter().map(|pin| {
            (
                pin.cid.to_string(),
                (
                    pin.options.name.into(),
                    serde_json::to_value(pin.options.metadata).unwrap(),
                ),
            )
        });
        Ok(rows.collect())
    }

    /// Returns the files of the store whose names end in one of `endings`.
    fn files(&self, endings: &[&str]) -> Vec<PathBuf> {
        let mut unvisited = vec![self.store.clone()];
        let mut files = Vec::new();
        while let Some(path) = unvisited.pop() {
            match fs::read_dir(&path) {
                Ok(entries) => unvisited.extend(entries.map(|entry| entry.unwrap().path())),
                Err(_) => files.push(path),
            }
        }
        files.retain(|path| {
            endings
                .iter()
                .any(|ending| path.to_str().unwrap().ends_with(ending))
        });
        files.sort();
        files
    }

    /// Checks that a changed file gives the same pins or an error. Returns the path that the error
    /// names.
    fn check(&self, file: &Path, content: Option<&[u8]>, what: &str) -> Option<PathBuf> {
        let original = fs::read(file).unwrap();
        content
            .map_or_else(|| fs::remove_file(file), |content| fs::write(file, content))
            .unwrap();
        let read = self.read();
        fs::write(file, original).unwrap();
        if let Ok(pins) = &read {
            assert!(
                *pins == self.listed(),
                "{}: {what} of {} changes the pins",
                self.name,
                file.display()
            );
        }
        read.err().map(|cause| cause.path)
    }
}

#[test]
fn every_store_has_the_pins_that_the_go_peer_listed() {
    for fixture in Fixture::all() {
        let before = Fingerprint::of(&fixture.store).unwrap().digest;
        assert!(fixture.listed().len() > 20);
        assert_eq!(
            fixture.read().unwrap(),
            fixture.listed(),
            "{}",
            fixture.name
        );
        assert_eq!(Fingerprint::of(&fixture.store).unwrap().digest, before);
    }
}

#[test]
fn changed_bit_in_a_table_or_snapshot_is_an_error_that_names_the_file() {
    let mut rng = StdRng::seed_from_u64(1);
    let mut n_errors = 0;
    for fixture in Fixture::all() {
        for file in fixture.files(&[".sst", ".ldb", "state.bin"]) {
            let mut content = fs::read(&file).unwrap();
            let at = rng.random_range(0..content.len());
            content[at] ^= 1 << rng.random_range(0..8);
            if let Some(named) = fixture.check(&file, Some(&content), &format!("byte {at}")) {
                assert_eq!(named, file, "{}", fixture.name);
                n_errors += 1;
            }
        }
    }
    assert!(n_errors > 50, "{n_errors}");
}

#[test]
fn damage_before_the_end_of_a_log_is_not_taken_for_a_crash() {
    let mut n_errors = 0;
    for fixture in Fixture::all() {
        for file in fixture.files(&[".log", ".vlog", ".mem", "MANIFEST", "raft.db"]) {
            let mut content = fs::read(&file).unwrap();
            // Only the last record of a log may be unfinished, and a killed Pebble peer has few
            // records.
            if content.len() > 100
                && !(fixture.name.contains("pebble") && fixture.name.contains("killed"))
            {
                content[30] ^= 4;
                n_errors += fixture
                    .check(&file, Some(&content), "byte 30")
                    .iter()
                    .count();
            }
        }
    }
    assert!(n_errors > 20, "{n_errors}");
}

#[test]
fn missing_or_truncated_file_never_shortens_the_list() {
    for fixture in Fixture::all() {
        for file in fixture.files(&[
            ".log",
            ".vlog",
            ".mem",
            "MANIFEST",
            "meta.json",
            "state.bin",
        ]) {
            fixture.check(&file, None, "the loss");
        }
        if let Some(table) = fixture.files(&[".sst", ".ldb"]).pop() {
            let content = fs::read(&table).unwrap();
            fixture.check(&table, None, "the loss");
            fixture.check(&table, Some(&content[..content.len() / 2]), "half");
        }
    }
}

#[test]
fn store_that_was_killed_while_it_opened_is_intact() {
    let fixture = Fixture::all()
        .into_iter()
        .find(|fixture| fixture.name == "1.1.6-rollback-killed.tar.gz")
        .unwrap();
    // The manifest is newer than the options, and only a log that has been flushed exists.
    for (new, old) in [
        ("000015.log", "000008.log"),
        ("OPTIONS-000016", "OPTIONS-000009"),
    ] {
        fs::rename(fixture.store.join(new), fixture.store.join(old)).unwrap();
    }
    assert!(fixture.read().unwrap().len() > 20);

    let created = tempfile::tempdir().unwrap();
    for (name, is_store) in [
        ("LOCK", false),
        ("MANIFEST-000001", false),
        ("000002.log", true),
    ] {
        fs::write(created.path().join(name), "").unwrap();
        assert_eq!(crate::has_files(created.path()), is_store);
    }
}

#[test]
fn locked_store_is_refused() {
    for fixture in Fixture::all() {
        let file = fixture
            .files(&["LOCK", "raft.db"])
            .pop()
            .filter(|_| !fixture.name.contains("badger"));
        let lock = File::open(file.unwrap_or_else(|| fixture.store.clone())).unwrap();
        lock.lock().unwrap();
        assert!(
            matches!(fixture.read().unwrap_err().fault, Fault::Locked),
            "{}",
            fixture.name
        );
    }
}
