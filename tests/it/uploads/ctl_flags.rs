//! Tests the round trip through ctl: what `add` and `publish` leave out and preserve, and how the
//! user finds the content again.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::process::{Command, Output};
use std::time::{Duration, UNIX_EPOCH};

use serde_json::json;
use tempfile::TempDir;
use test_support::Members;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use crate::apis::content::{assert_refused, ctl, ctl_at, names_in, stdout};
use crate::node::cluster::start_with;

const MODES: [(&str, u32); 4] = [
    ("site/run", 0o4700),
    ("site/sub/a.tmp", 0o600),
    ("site/sub", 0o1700),
    ("site", 0o700),
];

/// A cluster that serves the name `docs`, and a directory with the entries of [`MODES`].
struct Fixture {
    members: Members,
    dir: TempDir,
}

impl Fixture {
    async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("site/sub")).unwrap();
        for (name, mode) in MODES {
            let path = dir.path().join(name);
            if !path.exists() {
                fs::write(&path, name).unwrap();
            }
            let file = File::open(path).unwrap();
            file.set_permissions(Permissions::from_mode(mode)).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::new(1000, 500))
                .unwrap();
        }

        let members = start_with(|_, config| {
            config["ipfs_connector"]["names"] = json!({
                "hosts": { "docs.example.org": "docs" },
                "listen_multiaddress": ["/ip4/127.0.0.1/tcp/0"],
            });
        })
        .await;
        Self { members, dir }
    }

    fn ctl(&self, line: &str) -> Output {
        ctl(
            &self.members,
            self.dir.path(),
            &Vec::from_iter(line.split(' ')),
        )
    }

    fn run(&self, line: &str) -> String {
        stdout(self.ctl(line)).trim().to_owned()
    }

    fn notes(&self, line: &str) -> String {
        let output = self.ctl(line);
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn get_restores_preserved_modes_and_times() {
    let fixture = Fixture::new().await;
    let guest = fixture.run("token create guest --scope own");
    let upload = "-Q --preserve-mode --preserve-mtime site";
    let cid = fixture.run(&format!("--force-http --token {guest} add -r {upload}"));
    assert_eq!(fixture.run(&format!("publish docs {upload}")), cid);

    fixture.run("get docs copy");
    for (name, mode) in MODES {
        let found = fs::metadata(fixture.dir.path().join(name.replace("site", "copy"))).unwrap();
        assert_eq!(found.mode() & 0o7777, mode & 0o777, "{name}");
        assert_eq!((found.mtime(), found.mtime_nsec()), (1000, 500), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn preserved_metadata_gives_the_cids_of_kubo() {
    let Some(program) = test_support::kubo::program() else {
        return;
    };
    let fixture = Fixture::new().await;
    let dir = fixture.dir.path();
    std::os::unix::fs::symlink("run", dir.join("site/link")).unwrap();
    let kubo = |line: &str| {
        let mut command = Command::new(&program);
        command.current_dir(dir).env("IPFS_PATH", dir.join("kubo"));
        stdout(command.args(line.split(' ')).output().unwrap())
    };

    kubo("init --profile test");
    for flags in [
        "--preserve-mode",
        "--preserve-mtime -w",
        "--preserve-mode --preserve-mtime --cid-version 1",
    ] {
        let line = format!("add -r -Q {flags} site");
        assert_eq!(fixture.run(&line), kubo(&line).trim(), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_that_would_ignore_the_metadata_gets_no_upload() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("file"), "x").unwrap();

    for (status, body) in [
        ("404 Not Found", r#"{"code":404,"message":"not found"}"#),
        ("200 OK", r#"{"paths":{}}"#),
    ] {
        let host = listener.local_addr().unwrap().to_string();
        let dir = dir.path().to_owned();
        let add = tokio::task::spawn_blocking(move || {
            ctl_at(&host, &dir, &["add", "--preserve-mode", "file"])
        });

        let (mut socket, _) = listener.accept().await.unwrap();
        let mut headers = BufReader::new(&mut socket).lines();
        while !headers.next_line().await.unwrap().unwrap().is_empty() {}
        let response = format!("HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{body}");
        socket.write_all(response.as_bytes()).await.unwrap();
        drop(socket);

        assert_refused(&add.await.unwrap(), "cannot store permissions or times");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn flags_take_effect_or_are_refused() {
    let fixture = Fixture::new().await;
    for (line, reason) in [
        ("add --preserve-mode --stdin-name a -", "not a local file"),
        (
            "add --preserve-mtime http://127.0.0.1:1/a",
            "not a local file",
        ),
        (
            "add --preserve-mode --format car site/run",
            "out --preserve-mode",
        ),
        (
            "add --preserve-mode --raw-leaves site/run",
            "out --raw-leaves",
        ),
        ("add --exclude x --format car site/run", "out --exclude"),
        ("add --exclude run site/run", "is an argument"),
        ("add --replication 1 --rmax 2 site/run", "sets both factors"),
        ("publish docs --exclude * site", "the build is empty"),
        ("publish docs --exclude x --cid bafkqaaa", "not to --cid"),
        ("token create ci", "token create ci --scope add"),
        ("token create ci --name other --scope add", "usage:"),
    ] {
        assert_refused(&fixture.ctl(line), reason);
    }
    assert_eq!(fixture.run("pin ls"), "");

    let notes = fixture.notes("add -r --wait --replication 2 --exclude sub/ --exclude run/ site");
    assert!(
        notes.contains("Excluded: \"site/sub\".\nNothing matches --exclude \"run/\".\n"),
        "{notes}"
    );
    assert!(fixture.run("pin ls").contains("2--2"));
    fixture.run("get site copy");
    assert_eq!(names_in(&fixture.dir.path().join("copy")), ["run"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn publish_speaks_of_sites_only_for_a_name_that_is_served() {
    let fixture = Fixture::new().await;
    let token = fixture.run("token create ci --publish docs");
    std::os::unix::fs::symlink("run", fixture.dir.path().join("site/link")).unwrap();

    let notes = fixture.notes(&format!("--force-http --token {token} publish docs site"));
    assert!(notes.contains("does not follow symbolic links"), "{notes}");
    assert!(
        notes.ends_with("Address: https://docs.example.org/ (through your reverse proxy)\n"),
        "{notes}"
    );

    let notes = fixture.notes("publish blog site");
    assert!(notes.starts_with("Published "), "{notes}");
    assert_eq!(notes.lines().count(), 1, "{notes}");
}

#[tokio::test(flavor = "multi_thread")]
async fn name_with_two_versions_gets_a_command_that_works() {
    let fixture = Fixture::new().await;
    fixture.run("add -r --wait site");
    fixture.run("add -r --wait --exclude sub site");
    let follow_hint = |line| {
        let error = String::from_utf8(fixture.ctl(line).stderr).unwrap();
        fixture.run(error.split_once(", run: ").unwrap().1.trim())
    };

    assert!(follow_hint("ls site").contains("run"));
    assert_eq!(follow_hint("cat site/run"), "site/run");
    assert!(follow_hint("get site").ends_with("to site.restored"));
}

#[tokio::test(flavor = "multi_thread")]
async fn get_to_a_dash_prints_the_file() {
    let fixture = Fixture::new().await;
    fixture.run("add --wait site/run");

    assert_eq!(fixture.run("get run -"), "site/run");
    assert_eq!(fixture.run("get -o - run"), "site/run");
    assert_eq!(names_in(fixture.dir.path()), ["site"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn mistyped_word_of_a_status_filter_is_named() {
    let fixture = Fixture::new().await;
    assert!(
        fixture
            .notes("status --filter queued,eror")
            .contains("\"eror\"")
    );
}
