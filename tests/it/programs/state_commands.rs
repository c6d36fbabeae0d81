//! Tests `state export`, `state import` and `state cleanup`, including interrupted and failing
//! runs.

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use test_support::{cid, service, spawn_quiet};

/// Timeout for a command; generous because the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(60);

/// An initialised configuration directory with no running peer.
struct ConfigDir(tempfile::TempDir);

impl ConfigDir {
    fn new() -> Self {
        let dir = Self(tempfile::tempdir().unwrap());
        succeeded(dir.run(&["init"]));
        dir
    }

    fn command(&self, args: &[&str]) -> Command {
        service(self.0.path(), args)
    }

    fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }

    /// Spawns a command whose standard input is a pipe.
    fn piped(&self, args: &[&str]) -> Child {
        spawn_quiet(self.command(args).stdin(Stdio::piped()))
    }

    /// Returns the output of `state export`.
    fn state(&self) -> String {
        succeeded(self.run(&["state", "export"]))
    }

    fn import(&self, lines: &str) {
        let file = self.file(lines);
        succeeded(self.run(&["state", "import", "-f", file.to_str().unwrap()]));
    }

    fn file(&self, lines: &str) -> PathBuf {
        let path = self.0.path().join("pins.json");
        std::fs::write(&path, lines).unwrap();
        path
    }

    fn next(&self) -> PathBuf {
        self.0.path().join("lmdb/next/data.mdb")
    }
}

fn succeeded(output: Output) -> String {
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).unwrap()
}

/// Returns `n_pins` pins in the export format. The CIDs do not depend on `name`.
fn lines(name: &str, n_pins: usize) -> String {
    let line = |n| {
        format!(
            "{{\"cid\":\"{}\",\"name\":\"{name} {n}\",\"max_depth\":-1,\"type\":\"pin\"}}\n",
            cid(n)
        )
    };
    (0..n_pins).map(line).collect()
}

/// Returns the sorted pin names in an export.
fn names(export: &str) -> Vec<String> {
    let name = |line| {
        serde_json::from_str::<serde_json::Value>(line).unwrap()["name"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let mut names: Vec<_> = export.lines().map(name).collect();
    names.sort();
    names
}

fn wait_for(what: &str, mut condition: impl FnMut() -> bool) {
    let end = Instant::now() + TIMEOUT;
    while !condition() {
        assert!(Instant::now() < end, "{what} timed out");
        std::thread::yield_now();
    }
}

#[test]
fn killed_import_leaves_the_old_or_the_new_state() {
    let old = lines("old", 3);
    let new = lines("new", 4000);
    let dir = ConfigDir::new();
    dir.import(&old);
    let before = dir.state();
    // Kill the import while it reads its input.
    let mut importing = dir.piped(&["state", "import", "-f"]);
    importing
        .stdin
        .as_mut()
        .unwrap()
        .write_all(&new.as_bytes()[..new.len() / 2])
        .unwrap();
    importing.kill().unwrap();
    importing.wait().unwrap();
    assert_eq!(dir.state(), before);
    // Kill the import while it writes the new database, a little later in each round.
    let file = dir.file(&new);
    let mut n_new = 0;
    for n in 0..12u64 {
        let mut importing = dir.command(&["state", "import", "-f", file.to_str().unwrap()]);
        let mut importing = importing
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let wanted_bytes = 1 + n * 200_000;
        wait_for("the new state, or the end", || {
            let n_bytes = std::fs::metadata(dir.next()).map_or(0, |file| file.len());
            n_bytes >= wanted_bytes || importing.try_wait().unwrap().is_some()
        });
        importing.kill().unwrap();
        importing.wait().unwrap();
        let after = dir.state();
        if after != before {
            assert_eq!(names(&after), names(&new));
            n_new += 1;
            dir.import(&old);
        }
    }
    assert!(n_new < 12, "none was killed in time");
    dir.import(&new);
    assert_eq!(names(&dir.state()), names(&new));
}

#[test]
fn killed_cleanup_leaves_the_old_or_an_empty_state() {
    let dir = ConfigDir::new();
    let old = lines("old", 3);
    for _ in 0..5 {
        dir.import(&old);
        let before = dir.state();
        let mut cleaning = dir.piped(&["state", "cleanup", "-f"]);
        wait_for("a beginning, or the end", || {
            dir.next().exists() || cleaning.try_wait().unwrap().is_some()
        });
        cleaning.kill().unwrap();
        cleaning.wait().unwrap();
        let after = dir.state();
        assert!(after == before || after.is_empty(), "{after}");
    }
    succeeded(dir.run(&["state", "cleanup", "-f"]));
    assert_eq!(dir.state(), "");
}

/// Runs a command with a file size limit of 1 MiB, which simulates a full disk.
fn on_a_small_disk(dir: &ConfigDir, args: &[&str]) -> Output {
    let mut shell = Command::new("sh");
    shell
        .arg0("sh")
        .args(["-c", "trap '' XFSZ; ulimit -f 2048; exec \"$0\" \"$@\""]);
    shell
        .arg(env!("CARGO_BIN_EXE_ipfs-cluster-service"))
        .arg("-c")
        .arg(dir.0.path())
        .args(args);
    shell.output().unwrap()
}

#[test]
fn full_disk_fails_import_and_export_with_a_clear_error() {
    let dir = ConfigDir::new();
    let many = lines("new", 9000);
    dir.import(&lines("old", 3));
    let before = dir.state();
    let file = dir.file(&many);
    let refused = on_a_small_disk(&dir, &["state", "import", "-f", file.to_str().unwrap()]);
    assert_eq!(refused.status.code(), Some(1));
    let message = String::from_utf8(refused.stderr).unwrap();
    assert!(
        message.contains("error importing state: ") && message.contains("the disk may be full"),
        "{message}"
    );
    assert_eq!(dir.state(), before);
    assert!(!dir.next().exists());
    dir.import(&many);
    let out = dir.0.path().join("out.json");
    let refused = on_a_small_disk(&dir, &["state", "export", "-f", out.to_str().unwrap()]);
    assert_eq!(refused.status.code(), Some(1));
    let message = String::from_utf8(refused.stderr).unwrap();
    assert!(
        message.contains("error exporting state: ") && message.contains("File too large"),
        "{message}"
    );
}

#[test]
fn malformed_import_changes_nothing() {
    let dir = ConfigDir::new();
    dir.import(&lines("old", 3));
    let before = dir.state();
    let good = lines("new", 10);
    for bad in [
        "{",
        "null",
        "{}",
        "{\"cid\":null}",
        "{\"cid\":\"QmBad\"}",
        "no JSON",
        "[]",
        "\u{0}",
    ] {
        let text = format!("{good}{bad}\n");
        let file = dir.file(&text);
        let from_file = dir.run(&["state", "import", "-f", file.to_str().unwrap()]);
        assert_eq!(from_file.status.code(), Some(1), "{bad}");
        let mut importing = dir.piped(&["state", "import", "-f"]);
        importing
            .stdin
            .take()
            .unwrap()
            .write_all(text.as_bytes())
            .unwrap();
        assert_eq!(importing.wait().unwrap().code(), Some(1), "{bad}");
        assert_eq!(dir.state(), before, "{bad}");
    }
    // Valid input must be imported. If a CID occurs on several lines, the last of those lines wins.
    let mut importing = dir.piped(&["state", "import", "-f"]);
    let text = format!("{good}{}", lines("newer", 2));
    importing
        .stdin
        .take()
        .unwrap()
        .write_all(text.as_bytes())
        .unwrap();
    assert_eq!(importing.wait().unwrap().code(), Some(0));
    let after = names(&dir.state());
    assert_eq!(
        (after.len(), &after[8..]),
        (10, &["newer 0".to_owned(), "newer 1".to_owned()][..])
    );
}

#[test]
fn unanswered_confirmation_fails() {
    let dir = ConfigDir::new();
    for command in ["cleanup", "import"] {
        let output = dir.run(&["state", command]);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("--force"));
    }
}
