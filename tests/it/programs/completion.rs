//! Tests ctl's completion scripts in bash, zsh and fish, against a running peer.

use std::path::Path;
use std::process::Command;

use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::testing::skip;
use portable_pty::CommandBuilder;
use test_support::{Peer, cid, eventually};

use crate::drivers::terminal::Terminal;

/// Pairs of a typed line and the expected line after Tab. `PEER`, `CID` and `FOLDER` are
/// placeholders for the peer's id, its pinned CID and its configuration directory.
const LINES: [(&str, &str); 8] = [
    ("pin rm bafk", "pin rm CID"),
    ("recover bafk", "recover CID"),
    ("peers rm 12D3", "peers rm PEER"),
    (
        "pin add --allocations x,12D3",
        "pin add --allocations x,PEER",
    ),
    (
        "status --filter error,pin_q",
        "status --filter error,pin_queued",
    ),
    ("status --filter=pin_q", "status --filter=pin_queued"),
    (
        "pin ls --filter pin,clus",
        "pin ls --filter pin,clusterdag-pin",
    ),
    ("add FOLDER/service.js", "add FOLDER/service.json"),
];

/// Returns `PATH` with the directory of the built binaries prepended.
fn path() -> String {
    let programs = Path::new(env!("CARGO_BIN_EXE_ipfs-cluster-ctl"))
        .parent()
        .unwrap()
        .display()
        .to_string();
    format!("{programs}:{}", std::env::var("PATH").unwrap())
}

/// Starts a peer with one pin and returns it with [`LINES`], with the placeholders filled in.
async fn peer_and_lines() -> (Peer, FakeKubo, Vec<(String, String)>) {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = Peer::init(&daemon, |config| {
        config["cluster"]["peername"] = "alpha".into();
    });
    peer.start().await;
    let cid = cid(1).to_string();
    // Give the pin a name with shell syntax and control characters. Tab completion shows the name
    // beside the CID, but must neither execute nor insert it.
    let pinned = peer
        .rest(
            "POST",
            &format!("/pins/{cid}?name=two%20words%0Abafk%24(exit)%1B"),
        )
        .await;
    assert_eq!(pinned.status, 200, "{}", pinned.text());
    let is_known = async || {
        peer.rest("GET", "/monitor/metrics/ping")
            .await
            .text()
            .contains(&peer.id())
    };
    eventually("the peer knows itself", is_known).await.unwrap();
    let id = peer.id();
    let expand = |line: &str| {
        let host = format!(
            "ipfs-cluster-ctl --host /unix{}",
            peer.path("rest").display()
        );
        let dir = peer.path("").display().to_string();
        let line = line.replace("FOLDER", dir.trim_end_matches('/'));
        format!("{host} {}", line.replace("PEER", &id).replace("CID", &cid))
    };
    let lines = LINES
        .iter()
        .map(|(typed, expected)| (expand(typed), expand(expected)))
        .collect();
    (peer, daemon, lines)
}

/// Starts a shell, runs the `before` lines to load the completions, then types each test line
/// followed by Tab.
async fn type_lines(shell: &str, args: &[&str], before: &[&str]) {
    if Command::new(shell).arg("--version").output().is_err() {
        skip(format_args!("there is no {shell}"));
        return;
    }
    let (mut peer, _daemon, lines) = peer_and_lines().await;
    let mut command = CommandBuilder::new(shell);
    command.args(args);
    command.env("PATH", path());
    command.env("TERM", "xterm");
    command.env("PS1", "> ");
    command.env("FOLDER", peer.path(""));
    for name in [
        "EDITOR",
        "VISUAL",
        "INPUTRC",
        "CLUSTER_CREDENTIALS",
        "CLUSTER_TOKEN",
    ] {
        command.env_remove(name);
    }
    let mut terminal = Terminal::run(command);
    for line in before {
        terminal.send_keys(&format!("{line}\r"));
    }
    terminal.send_keys("echo re''ady\r");
    terminal.wait_for_text("ready").await;
    let mut n = 0;
    for (typed, expected) in &lines {
        // Tab offers nothing if the peer takes more than 700 ms to respond. A user would then press
        // it again.
        let is_completed = async || {
            n += 1;
            // After Tab, Ctrl-A moves to the start of the line, where `echo` is inserted to print
            // the completed line.
            terminal.send_keys(&format!("{typed}\t"));
            terminal.send_keys(&format!("\x01echo li''ne-{n} \recho en''d-{n}.\r"));
            terminal.wait_for_text(&format!("end-{n}.")).await;
            terminal
                .text()
                .contains(&format!("line-{n} {expected}\r\n"))
        };
        let completed = eventually(expected, is_completed).await;
        completed.unwrap_or_else(|missing| panic!("{missing}\n{}", terminal.text()));
    }
    assert!(peer.stop().await.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn bash_completes_pins_peers_and_filters() {
    let script = "source <(ipfs-cluster-ctl completion bash)";
    type_lines("bash", &["--norc", "--noprofile", "-i"], &[script]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn zsh_completes_pins_peers_and_filters() {
    let before = [
        "autoload -Uz compinit; compinit -u -D",
        "source <(ipfs-cluster-ctl completion zsh)",
    ];
    type_lines("zsh", &["-f", "-i"], &before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn zsh_completes_on_first_tab_with_an_autoloaded_script() {
    let before = [
        "mkdir $FOLDER/functions; ipfs-cluster-ctl completion zsh > $FOLDER/functions/_ipfs-cluster-ctl",
        "fpath=($FOLDER/functions $fpath); autoload -Uz compinit; compinit -u -D",
    ];
    type_lines("zsh", &["-f", "-i"], &before).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fish_completes_pins_peers_and_filters() {
    if Command::new("fish").arg("--version").output().is_err() {
        skip("there is no fish");
        return;
    }
    let (mut peer, _daemon, lines) = peer_and_lines().await;
    for (typed, expected) in lines {
        let home = peer.path("home");
        let output = Command::new("fish")
            .args([
                "--no-config",
                "-c",
                "ipfs-cluster-ctl completion fish | source; complete -C $argv[1]",
            ])
            .arg(&typed)
            .env("PATH", path())
            .env("HOME", home)
            .output()
            .unwrap();
        let offered = String::from_utf8_lossy(&output.stdout).into_owned();
        let words: Vec<&str> = offered
            .lines()
            .map(|line| line.split('\t').next().unwrap())
            .collect();
        let expected = expected.rsplit(' ').next().unwrap();
        assert_eq!(
            words,
            [expected],
            "{typed}: {offered}{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    assert!(peer.stop().await.success());
}
