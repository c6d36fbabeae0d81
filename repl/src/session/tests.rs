//! Tests that cancelling a line leaves the session in a consistent state.

use std::sync::Arc;

use cluster_api::testing::cluster::FakeCluster;
use cluster_client::Options;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use super::*;

const PIN: &str = concat!(
    r#"{"cid":"bafkreibm6jg3ux5qumhcn2b3flc3tyu6dmlb4xa7u5bf44yegnrjhc4yeq","name":"","allocations":[],"#,
    r#""origins":[],"created":"2026-05-01T10:00:00Z","metadata":null,"peer_map":{"12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt":{"#,
    r#""peername":"alpha","status":"pin_error","timestamp":"2026-05-01T10:00:00Z","error":"late"}}}"#
);

/// Serves a fake REST API. A request that starts with one of `silent` gets no response and is
/// signalled on `requested`.
async fn peer(
    listener: TcpListener,
    silent: [&'static str; 3],
    requested: tokio::sync::mpsc::Sender<()>,
) {
    let mut open = Vec::new();
    while let Ok((stream, _)) = listener.accept().await {
        let mut stream = BufReader::new(stream);
        let mut first = String::new();
        let mut line = String::new();
        stream.read_line(&mut first).await.unwrap();
        while line != "\r\n" {
            line.clear();
            stream.read_line(&mut line).await.unwrap();
        }
        if silent.iter().any(|silent| first.starts_with(silent)) {
            requested.send(()).await.unwrap();
            open.push(stream);
            continue;
        }
        let body = if first.starts_with("GET /pins?") {
            PIN
        } else {
            ""
        };
        let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\n\r\n";
        stream
            .write_all(format!("{head}{body}").as_bytes())
            .await
            .unwrap();
    }
}

async fn session() -> (
    Session,
    Arc<Mutex<Vec<u8>>>,
    tokio::sync::mpsc::Receiver<()>,
    JoinSet<()>,
) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = format!(
        "/ip4/127.0.0.1/tcp/{}",
        listener.local_addr().unwrap().port()
    );
    let (tx, requested) = tokio::sync::mpsc::channel(1);
    let mut serving = JoinSet::new();
    serving.spawn(peer(
        listener,
        ["GET /version", "GET /pins/", "GET /archive"],
        tx,
    ));
    let (screen, memory) = Screen::memory(Some(80));
    let session = Session::new(SessionArgs {
        client: RestClient::new(Options {
            hosts: vec![at.parse().unwrap()],
            ..Options::default()
        })
        .await
        .unwrap(),
        address: at,
        connector: Arc::new(|_| Box::pin(async { Err("nobody".into()) })),
        screen,
        asks: Some(false),
        clock: Time::now,
    });
    (session, memory, requested, serving)
}

#[tokio::test]
async fn cancelled_line_restores_session_state() {
    let (mut session, memory, mut requested, _serving) = session().await;
    let directory = tempfile::tempdir().unwrap();
    let script = directory.path().join("a.script");
    std::fs::write(&script, "watch version\n").unwrap();
    session.hosts.push(Host::new(
        "other".into(),
        String::new(),
        session.host().client.clone(),
    ));
    assert_eq!(session.run("use other").await, Some(0));
    let line = format!("@main source {} one two", script.display());
    let stopped = session
        .run_until(&line, async || requested.recv().await.unwrap())
        .await;
    assert_eq!(stopped, None, "{}", contents(&memory));
    assert_eq!((session.current, session.script_depth), (1, 0));
    assert_eq!(session.variables.get("1"), None);
    session.run("set seen yes; set").await;
    assert!(contents(&memory).contains("seen"), "{}", contents(&memory));
    // The effect of a `use` command that finished before the cancellation is kept.
    let stopped = session
        .run_until("use main; version", async || {
            requested.recv().await.unwrap();
        })
        .await;
    assert_eq!((stopped, session.current), (None, 0));
}

#[tokio::test]
async fn last_cid_outlasts_only_a_cancelled_command_that_is_about_it() {
    let (mut session, _memory, mut requested, _serving) = session().await;
    session.run("pins where status=error").await;

    for (line, is_kept) in [("status $_", true), ("status bafkqaaa", false)] {
        let stop = async || requested.recv().await.unwrap();
        assert_eq!(session.run_until(line, stop).await, None);
        assert_eq!(session.variables.contains_key("_"), is_kept, "{line}");
    }
}

#[tokio::test]
async fn cancelled_each_restores_the_confirmation_policy() {
    let (mut session, memory, mut requested, _serving) = session().await;
    let stopped = session
        .run_until("pins where status=error | each status", async || {
            requested.recv().await.unwrap();
        })
        .await;
    assert_eq!(
        (stopped, session.confirm_policy),
        (None, ConfirmPolicy::Automatic(false)),
        "{}",
        contents(&memory)
    );
}

#[tokio::test]
async fn cancelled_archive_command_releases_its_lock_and_ends_the_line() {
    let (mut session, memory, mut requested, _serving) = session().await;
    let directory = tempfile::tempdir().unwrap();
    let line = format!(
        "archive create {}; set seen yes",
        directory.path().display()
    );
    session.keep_going = true;
    let stopped = session
        .run_until(&line, async || requested.recv().await.unwrap())
        .await;
    assert_eq!(
        (stopped, session.variables.get("seen")),
        (None, None),
        "{}",
        contents(&memory)
    );
    assert_eq!(
        std::fs::read_dir(directory.path().join("locks"))
            .unwrap()
            .count(),
        0
    );
}

fn fake_session(cluster: &FakeCluster) -> (Session, Arc<Mutex<Vec<u8>>>) {
    let (screen, memory) = Screen::memory(Some(80));
    let session = Session::new(SessionArgs {
        client: RestClient::over(Arc::new(cluster.clone())).unwrap(),
        address: String::new(),
        connector: Arc::new(|_| Box::pin(async { Err("nobody".into()) })),
        screen,
        asks: Some(false),
        clock: Time::now,
    });
    (session, memory)
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_lines_change_no_file_and_start_no_program() {
    let (mut session, _) = fake_session(&FakeCluster::new());
    let directory = tempfile::tempdir().unwrap();
    let old = directory.path().join("old");
    let new = directory.path().join("new");
    std::fs::write(&old, "kept").unwrap();
    for command in [
        "pins where nosuch=1 | count",
        "ipfs gc",
        "watch staus",
        "version | sort x",
        "help nosuch",
    ] {
        for (sign, path) in [(">", &old), (">>", &old), (">", &new), ("| !touch", &new)] {
            let line = format!("{command} {sign} {}", path.display());
            assert_ne!(session.run(&line).await, Some(0), "{line}");
            assert!(
                std::fs::read_to_string(&old).unwrap() == "kept" && !new.exists(),
                "{line}"
            );
        }
    }
    assert_eq!(
        session
            .run(&format!("pins where age > 30d > {}", old.display()))
            .await,
        Some(0)
    );
    assert_eq!(std::fs::read_to_string(&old).unwrap(), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn deletions_for_good_need_a_confirmation_and_no_stage() {
    for (line, code, expected) in [
        ("versions --drop-older papers", 1, "papers but the latest"),
        ("trash empty | head 1", 2, "is ambiguous"),
        ("trash empty | grep tmp", 2, "would hide what it deletes"),
    ] {
        let (mut session, memory) = fake_session(&FakeCluster::new());
        assert_eq!(session.run(line).await, Some(code), "{line}");

        let printed = contents(&memory);
        assert!(printed.contains(expected), "{line}: {printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_and_peers_follow_the_health_summary() {
    let cluster = FakeCluster::new();
    let (mut session, memory) = fake_session(&cluster);
    session.run("errors").await;
    let summary = serde_json::json!({
        "state": "degraded",
        "problems": [{ "message": "beta is offline.", "command": "ipfs-cluster-ctl audit" }],
        "peers": [{ "id": "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M", "name": "beta", "build": "b1" }],
    });
    cluster.set_health_summary(serde_json::from_value(summary).unwrap());
    session
        .run("errors; peers | columns state,name,version | csv")
        .await;
    let text = contents(&memory);
    for expected in [
        "could not be checked",
        "beta is offline.",
        "Next: audit",
        "offline,beta,b1",
    ] {
        assert!(text.contains(expected), "{text}");
    }
    assert!(!text.contains("nothing has failed"), "{text}");
}

/// Adds a pin on all peers, with the given statuses on two of them.
fn insert_pin(cluster: &FakeCluster, cid: &str, statuses: [&str; 2]) {
    let info = serde_json::json!({
        "cid": cid,
        "peer_map": { "one": { "status": statuses[0] }, "other": { "status": statuses[1] } },
    });
    cluster.insert_info(serde_json::from_value(info).unwrap());

    let cid = cluster_types::parse_cid(cid).unwrap();
    cluster.insert_pin(cluster_types::Pin::with_options(cid, Default::default()));
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_keeps_the_pins_of_a_silent_member() {
    let cluster = FakeCluster::new();
    insert_pin(&cluster, "bafkqaalb", ["pinned", "cluster_error"]);
    insert_pin(&cluster, "bafkqaalc", ["pin_error", "cluster_error"]);
    insert_pin(&cluster, "bafkqaald", ["sharded", "sharded"]);
    let (mut session, memory) = fake_session(&cluster);
    session.confirm_policy = ConfirmPolicy::Automatic(true);

    for (selection, code) in [
        ("pins where status!=pinned", 0),
        ("pins where not status=pinned | each status", 0),
        ("pins where copies<1", 0),
        ("pins where status=cluster_error", 0),
        ("pins where status=pinned | tail 1", 1),
        ("pins where status=pinned | grep error", 1),
        ("status --filter error", 1),
        ("status | grep -v pinned", 1),
    ] {
        let outcome = session
            .run(&format!("{selection} | each pin rm --ns"))
            .await;
        assert_eq!(
            (outcome, cluster.pins().len()),
            (Some(code), 3),
            "{selection}: {}",
            contents(&memory)
        );
    }
    assert!(contents(&memory).contains("Kept 2 pins"));

    insert_pin(&cluster, "bafkqaale", ["pin_error", "pinning"]);
    let line = "pins where status!=pinned | each pin rm --ns";

    // Neither a Go peer nor the list tells of a member that has long been offline.
    for (is_online, n_left) in [(None, 4), (Some(false), 4), (Some(true), 3)] {
        if let Some(is_online) = is_online {
            let id = cluster_types::PeerId::random().to_string();
            let summary = serde_json::json!({
                "state": "degraded",
                "peers": [{ "id": id, "online": is_online }],
            });
            cluster.set_health_summary(serde_json::from_value(summary).unwrap());
        }

        assert_eq!(session.run(line).await, Some(0));
        assert_eq!(cluster.pins().len(), n_left, "{is_online:?}");
    }
}
