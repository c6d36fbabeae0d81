//! Tests the output that ctl adds to that of the Go implementation: diagnostics on standard error
//! and progress bars.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use cluster_compat::testing::kubo::{FakeKubo, Part, Rule};
use portable_pty::CommandBuilder;
use test_support::{Peer, cid, with_file};

use crate::drivers::terminal::Terminal;

const CTL: &str = env!("CARGO_BIN_EXE_ipfs-cluster-ctl");

/// Returns the ctl arguments that select the peer's REST socket.
fn host(peer: &Peer) -> [String; 2] {
    [
        "--host".to_owned(),
        format!("/unix{}", peer.path("rest").display()),
    ]
}

/// Runs ctl against a peer and returns its exit code, standard output and standard error.
pub(crate) fn ctl(peer: &Peer, args: &[&str]) -> (Option<i32>, String, String) {
    decode_output(&command(peer, args).output().unwrap())
}

fn command(peer: &Peer, args: &[&str]) -> Command {
    let mut command = Command::new(CTL);
    command.args(host(peer)).args(args).stdin(Stdio::null());
    for name in [
        "CLUSTER_CREDENTIALS",
        "CLUSTER_TOKEN",
        "GOLOG_LOG_LEVEL",
        "GOLOG_FILE",
        "GOLOG_OUTPUT",
    ] {
        command.env_remove(name);
    }
    command
}

fn decode_output(output: &Output) -> (Option<i32>, String, String) {
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    (
        output.status.code(),
        text(&output.stdout),
        text(&output.stderr),
    )
}

/// Runs ctl against a peer on a pseudo-terminal.
pub(super) fn on_terminal(peer: &Peer, args: &[&str]) -> Terminal {
    let mut command = CommandBuilder::new(CTL);
    command.args(host(peer));
    command.args(args);
    command.env("TERM", "xterm");
    command.env_remove("CLUSTER_CREDENTIALS");
    Terminal::run(command)
}

fn large_file(peer: &Peer) -> String {
    let path = peer.path("large");
    std::fs::write(&path, vec![7; 3 << 20]).unwrap();
    path.display().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn ctl_reports_an_offline_daemon_on_stderr_only() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["cluster"]["peername"] = "alpha".into();
    });
    peer.start().await;
    for args in [
        &["status"][..],
        &["recover"],
        &["recover", "--local"],
        &["status", "--filter", "error"],
    ] {
        assert_eq!(
            ctl(&peer, args),
            (Some(0), String::new(), String::new()),
            "{args:?}"
        );
    }
    let port = daemon.authority();
    daemon.stop().await;
    for args in [
        &["status"][..],
        &["recover"],
        &["recover", "--local"],
        &["sync"],
    ] {
        let expected = format!(
            "error asking the IPFS daemons: alpha: dial tcp {port}: connect: connection refused\n"
        );
        assert_eq!(
            ctl(&peer, args),
            (Some(2), String::new(), expected),
            "{args:?}"
        );
    }
    let (code, stdout, stderr) = ctl(&peer, &["ipfs", "gc"]);
    assert!(
        code == Some(1) && stdout.contains("ERROR") && stderr.contains("1 of 1 peers"),
        "{stdout}{stderr}"
    );
    let file = large_file(&peer);
    let (code, stdout, stderr) = ctl(&peer, &["add", &file]);
    let failure =
        "An error occurred:\n  Code: 500\n  Message: failed to put block on all destinations\n";
    assert!(code == Some(2) && stdout.ends_with(failure), "{stdout}");
    assert_eq!(
        stderr,
        format!("alpha: dial tcp {port}: connect: connection refused\n")
    );
    // A client that does not request failure details receives the same error text as from a Go
    // peer.
    let request = peer
        .client("rest")
        .post("http://peer/add?stream-channels=false");
    let added = with_file(request, b"x").send().await;
    let text = added.unwrap().text().await.unwrap();
    assert_eq!(
        text,
        "{\"code\":500,\"message\":\"failed to put block on all destinations\"}\n"
    );
    assert!(peer.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_pin_name_is_explained_before_the_error() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    for name in ["status", "why", "recover"] {
        let (code, stdout, stderr) = ctl(&peer, &[name, "film"]);
        assert_eq!((code, stdout.as_str()), (Some(1), ""), "{name}");
        assert!(
            stderr.starts_with("no pin has the name \"film\"\nerror parsing cid: "),
            "{name}: {stderr}"
        );
    }
    let (code, _, stderr) = ctl(&peer, &["pin", "rm", "film"]);
    assert_eq!(code, Some(1));
    assert!(
        stderr.contains("no pin has the name") && stderr.contains("invalid path"),
        "{stderr}"
    );
    assert!(peer.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn query_flags_with_a_cid_are_ignored_with_a_warning() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    let first = cid(1).to_string();
    let second = cid(2).to_string();
    assert_eq!(
        ctl(&peer, &["pin", "add", "--no-status", &first]).0,
        Some(0)
    );
    let warning = "ignored because a CID is given: --name, --limit\n";
    let with_flags = |args: &[&str]| ctl(&peer, &[args, &["-n", "other", "--limit", "1"]].concat());
    for (cid, code) in [(&first, 0), (&second, 2)] {
        let (plain_code, stdout, stderr) = ctl(&peer, &["pin", "ls", cid]);
        assert_eq!((plain_code, stderr.as_str()), (Some(code), ""));
        assert_eq!(
            with_flags(&["pin", "ls", cid]),
            (Some(code), stdout, warning.to_owned())
        );
    }
    // The output of `status` includes a timestamp, so only check that it names the CID instead of
    // comparing it with another run.
    for args in [&["status", &first][..], &["status", &first, &second]] {
        let (code, stdout, stderr) = with_flags(args);
        assert_eq!((code, stderr.as_str()), (Some(0), warning), "{args:?}");
        assert!(stdout.contains(&first), "{stdout}");
    }
    assert_eq!(
        with_flags(&["pin", "ls"]),
        (Some(0), String::new(), String::new())
    );
    assert!(peer.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn terminal_shows_progress_of_add_and_pin() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["cluster"]["peername"] = "alpha".into();
    });
    peer.start().await;
    let file = large_file(&peer);
    let mut adding = on_terminal(&peer, &["add", &file]);
    assert!(adding.wait_for_exit().await.success());
    adding.wait_for_text(" large\r\n").await;
    adding.wait_for_text("of 3.15 MB").await;
    adding.wait_for_text(" left").await;
    for quiet in ["--quiet", "--quieter", "--progress=false"] {
        let mut adding = on_terminal(&peer, &["add", quiet, &file]);
        assert!(adding.wait_for_exit().await.success());
        adding.wait_for_text("Qm").await;
        let text = adding.text();
        assert!(!text.contains("3.15 MB"), "{quiet}: {text}");
    }

    let cid = cid(1).to_string();
    let progress = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n\r\n{\"Progress\":41}\n";
    let fetching = vec![Part::Bytes(progress.into()), Part::Hang];
    daemon.set_rules(vec![Rule::new(&format!("pin/add.*{cid}"), fetching)]);
    let waiting = on_terminal(&peer, &["pin", "add", "--wait", &cid]);
    waiting
        .wait_for_text("pinned on 0 of 1 peers; alpha: 41 blocks")
        .await;
    drop(waiting);
    let (code, stdout, stderr) = ctl(
        &peer,
        &["pin", "add", "--wait", "--wait-timeout", "2s", &cid],
    );
    assert_eq!((code, stdout.as_str()), (Some(62), ""), "{stderr}");
    assert!(!stderr.contains("blocks"), "{stderr}");
    assert!(peer.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn log_level_is_read_from_the_environment() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |_| {});
    peer.start().await;
    let silent = (Some(0), "1.1.6\n".to_owned(), String::new());
    assert_eq!(ctl(&peer, &["version"]), silent);
    let in_shell = ["shell", "-c", "version"];
    assert_eq!(ctl(&peer, &in_shell), silent);
    for (level, args) in [
        ("debug", &["version"][..]),
        ("error,apiclient=debug", &["version"]),
        ("debug", &in_shell),
    ] {
        let output = command(&peer, args)
            .env("GOLOG_LOG_LEVEL", level)
            .output()
            .unwrap();
        let (code, stdout, stderr) = decode_output(&output);
        assert_eq!((code, stdout), (silent.0, silent.1.clone()), "{level}");
        assert!(
            stderr.contains("apiclient\t") && stderr.contains("/version"),
            "{level}: {stderr}"
        );
    }
    let log = peer.path("ctl.log");
    let quiet = command(&peer, &["version"])
        .env("GOLOG_LOG_LEVEL", "debug")
        .env("GOLOG_FILE", &log)
        .output();
    assert_eq!(decode_output(&quiet.unwrap()), silent);
    assert!(
        std::fs::read_to_string(Path::new(&log))
            .unwrap()
            .contains("apiclient")
    );
    assert!(peer.stop().await.success());
}

#[cfg(target_os = "linux")]
fn full_disk() -> std::fs::File {
    std::fs::File::create("/dev/full").unwrap()
}

#[cfg(target_os = "linux")]
#[test]
fn output_to_a_full_disk_fails_every_program() {
    for program in [
        CTL,
        env!("CARGO_BIN_EXE_ipfs-cluster-service"),
        env!("CARGO_BIN_EXE_ipfs-cluster-follow"),
        env!("CARGO_BIN_EXE_ipfs-cluster-repl"),
    ] {
        for flag in ["--help", "--version"] {
            let output = Command::new(program).arg(flag).stdout(full_disk()).output();
            let (code, _, error) = decode_output(&output.unwrap());
            assert!(
                code != Some(0) && error.contains("standard output"),
                "{program} {flag}: {error}"
            );
        }
    }
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn token_with_a_lost_secret_is_revoked_and_its_name_is_free() {
    let members = crate::node::cluster::start_with(|_, _| ()).await;
    let peer = &members.peers[0];
    let create = ["token", "create", "eva", "--scope", "own"];

    let output = command(peer, &create).stdout(full_disk()).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(ctl(peer, &["token", "ls"]).1.contains("| own | revoked |"));

    assert_eq!(ctl(peer, &create).0, Some(0));
    let (_, revoked, _) = ctl(peer, &["token", "revoke", "eva"]);
    assert!(revoked.contains("| eva | own | revoked |"), "{revoked}");
}
