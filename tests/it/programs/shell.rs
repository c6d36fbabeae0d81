//! Tests the interactive shell against a three-peer cluster with embedded nodes, as a library and
//! through the binaries.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;

use cluster_compat::client::{Options, RestClient};
use cluster_compat::testing::kubo::FakeKubo;
use cluster_compat::types::{TrackerStatus, parse_cid};
use futures::FutureExt as _;
use ipfs_cluster::daemon::demo::Demo;
use portable_pty::CommandBuilder;
use test_support::{Peer, eventually};

use crate::drivers::replay::{Head, difference, replay};
use crate::drivers::terminal::Terminal;
use crate::replicas::repair::start_connected;

/// Runs a program with `input` as its standard input.
fn run(program: &str, args: &[&str], input: &str) -> Output {
    let mut child = Command::new(program)
        .args(args)
        .env_remove("CLUSTER_CREDENTIALS")
        .env_remove("CLUSTER_TOKEN")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(input.as_bytes())
        .unwrap();
    child.wait_with_output().unwrap()
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[tokio::test(flavor = "multi_thread")]
async fn shell_queries_three_peers_and_explains_a_pin() {
    let dir = tempfile::tempdir().unwrap();
    let demo = Demo::start(dir.path().join("demo"), 3).await.unwrap();
    let host = demo.peers()[0].rest.clone();
    let client = RestClient::new(Options {
        hosts: vec![host.clone()],
        ..Options::default()
    })
    .await
    .unwrap();
    let see_each_other = async || {
        let free = client
            .metrics("freespace")
            .await
            .unwrap()
            .unwrap_or_default();
        free.len() == 3
            && client
                .metrics("ping")
                .await
                .unwrap()
                .unwrap_or_default()
                .len()
                == 3
    };
    eventually("three members", see_each_other).await.unwrap();

    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/repl/real.txt");
    let expected = std::fs::read_to_string(&path).unwrap();
    let nowhere = Arc::new(|_| async { Err("nobody is connected to".to_owned()) }.boxed());
    let actual = replay(&expected, &Head::of(&expected), client.clone(), nowhere).await;
    if std::env::var_os("BLESS").is_some() {
        std::fs::write(&path, &actual).unwrap();
    } else {
        assert!(
            actual == expected,
            "{}{}",
            path.display(),
            difference(&expected, &actual)
        );
    }

    // Check the details that only Rust peers report: the metrics that decided the allocation, which
    // daemons hold the content, and when a failed pin is next retried.
    let cid = parse_cid("QmbrCtydGyPeHiLURSPMqrvE5mCgMCwFYq3UD4XLCeAYw6").unwrap();
    let why = client.why(cid).await.unwrap();
    let choice = why.choice.unwrap();
    assert_eq!(choice.by, demo.peers()[0].id);
    assert_eq!(
        choice
            .metrics
            .iter()
            .filter(|metric| metric.name == "freespace")
            .count(),
        3
    );
    assert_eq!(why.peers.iter().filter(|peer| peer.allocated).count(), 1);
    let idle = why.peers.iter().find(|peer| !peer.allocated).unwrap();
    assert_eq!(
        (idle.status, idle.held, idle.member),
        (TrackerStatus::REMOTE, Some(false), true)
    );
    let summary = client.summary().await.unwrap();
    assert_eq!(
        (summary.consensus.as_str(), summary.members, summary.pins),
        ("crdt", 3, 2)
    );
    assert!(summary.next_recover.is_some());

    programs(&host.to_string());
    demo.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_peers_neither_agree_nor_are_free_of_errors() {
    let mut members = start_connected(3).await;
    let host = format!("/unix{}", members.peers[0].path("rest").display());
    let line = format!("diff {} {}", members.ids[1], members.ids[2]);
    let repl = env!("CARGO_BIN_EXE_ipfs-cluster-repl");
    let diff = || run(repl, &["--host", &host, "-c", &line], "");

    let agree = async || diff().status.success();
    eventually("the peers agree", agree).await.unwrap();

    for peer in &mut members.peers[1..] {
        peer.kill();
    }
    let output = diff();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(text(&output).contains("is offline"), "{output:?}");

    let is_incomplete = async || {
        let output = run(repl, &["--host", &host, "-c", "errors"], "");
        output.status.success() && text(&output).contains("leaves out the members")
    };
    eventually("the peers count as offline", is_incomplete)
        .await
        .unwrap();

    let output = run(
        repl,
        &["--host", &host, "-c", "pins where status=error"],
        "",
    );
    assert!(
        text(&output).contains("leaves out the members"),
        "{output:?}"
    );
}

/// Checks every non-interactive way to run the shell, and its exit codes.
fn programs(host: &str) {
    let repl = env!("CARGO_BIN_EXE_ipfs-cluster-repl");
    let ctl = env!("CARGO_BIN_EXE_ipfs-cluster-ctl");
    let dir = tempfile::tempdir().unwrap();
    let script = dir.path().join("script");
    std::fs::write(&script, "version\npins where name~$1 | count\n").unwrap();
    let script = script.to_str().unwrap();
    for (program, args, input, code, expected) in [
        (
            repl,
            &["--host", host, "-c", "version; pins | count"][..],
            "",
            0,
            "1.1.6\n2\n",
        ),
        (repl, &["--host", host], "version\n", 0, "1.1.6\n"),
        (
            repl,
            &["--host", host, "-f", script, "hello"],
            "",
            0,
            "1.1.6\n1\n",
        ),
        (
            repl,
            &["--host", host, "pins", "where", "name=hello", "|", "count"],
            "",
            2,
            "",
        ),
        (repl, &["--host", host, "version"], "", 0, "1.1.6\n"),
        (repl, &["--host", host, "-c", "recover; version"], "", 1, ""),
        (
            repl,
            &["--host", host, "-k", "-c", "recover; version"],
            "",
            1,
            "1.1.6\n",
        ),
        (repl, &["--host", host, "-c", "staus"], "", 2, ""),
        (repl, &["--host", host, "--nosuch"], "", 2, ""),
        (repl, &["--host", "nowhere", "-c", "version"], "", 2, ""),
        (
            repl,
            &["--host", "/ip4/127.0.0.1/tcp/1", "-c", "version"],
            "",
            1,
            "",
        ),
        (
            ctl,
            &["--host", host, "shell", "-c", "version"],
            "",
            0,
            "1.1.6\n",
        ),
    ] {
        let output = run(program, args, input);
        let shown = text(&output);
        assert_eq!(output.status.code(), Some(code), "{args:?}: {shown}");
        assert!(
            shown.contains(expected) && !shown.contains("panicked"),
            "{args:?}: {shown}"
        );
    }
    let cid = "QmbrCtydGyPeHiLURSPMqrvE5mCgMCwFYq3UD4XLCeAYw6";
    let page = text(&run(ctl, &["--host", host, "why", cid], ""));
    assert!(
        page.contains("name      lost film\n") && page.contains("is being fetched"),
        "{page}"
    );
    let json = text(&run(
        ctl,
        &["--host", host, "--enc", "json", "why", cid],
        "",
    ));
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&json).unwrap()["cid"],
        cid
    );
    let binary = run(repl, &["--host", host], "\u{0}\u{1}\u{2}");
    assert_eq!(binary.status.code(), Some(2), "{}", text(&binary));
}

#[tokio::test(flavor = "multi_thread")]
async fn daemon_with_shell_flag_stops_when_the_shell_exits() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let peer = Peer::init(&daemon, |_| {});
    let mut command = CommandBuilder::new(env!("CARGO_BIN_EXE_ipfs-cluster-service"));
    command.args(["-c", peer.path("").to_str().unwrap(), "daemon", "--shell"]);
    command.env("TERM", "dumb");
    command.env("XDG_STATE_HOME", peer.path("state"));
    command.env_remove("GOLOG_FILE");
    let mut service = Terminal::run(command);
    service.wait_for_text("cluster> ").await;
    service.send_keys("version\r");
    service.wait_for_text("1.1.6\r\n").await;
    // The shell calls its peer in-process, and Ctrl-C must interrupt only the shell's command, not
    // the peer.
    service.send_keys("watch version\r");
    let is_watching = async || {
        service
            .text()
            .split_once("watch version")
            .is_some_and(|(_, shown)| shown.contains("1.1.6"))
    };
    eventually("the command runs", is_watching).await.unwrap();
    service.send_keys("\x03");
    service.wait_for_text("stopped").await;
    service.send_keys("exit\r");
    assert!(service.wait_for_exit().await.success());
    assert!(!peer.path("cluster.lock").exists());
    let log = std::fs::read_to_string(peer.path("daemon.log")).unwrap();
    assert!(
        log.contains("IPFS Cluster is READY") || log.contains("shutting down Cluster"),
        "{log}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn shell_treats_the_top_like_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let demo = Demo::start(dir.path().join("demo"), 1).await.unwrap();
    let host = demo.peers()[0].rest.to_string();
    let shell = |flags: &[&str], line: &str, code: i32| {
        let args = [&["--host", &host, "-c", line], flags].concat();
        let output = run(env!("CARGO_BIN_EXE_ipfs-cluster-repl"), &args, "");
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        text(&output)
    };

    shell(&[], "mkdir trip/beach; mv trip 'Urlaub München'", 0);
    assert!(shell(&[], "find beach", 0).contains("Urlaub München/beach"));
    assert!(shell(&[], "cd 'Urlaub München'; du .; ls", 0).contains("beach"));

    assert!(shell(&[], "rm -r 'Urlaub München'", 1).contains("--yes"));
    shell(&["--yes"], "rm -r 'Urlaub München'", 0);
    assert!(shell(&[], "trash empty", 1).contains("--yes"));
    shell(&[], "trash restore 'Urlaub München'", 0);

    let inside = "cd 'Urlaub München'; rm beach; trash restore beach; rm beach; trash";
    assert!(shell(&[], inside, 0).contains("beach"));
    shell(&["--yes"], "trash empty", 0);
    assert!(!shell(&[], "trash", 0).contains("beach"));
    demo.stop().await;
}
