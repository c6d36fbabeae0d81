//! Runs complete ctl command lines against the REST API of an in-memory cluster.
#![expect(
    clippy::disallowed_methods,
    reason = "each test stops its server with a drop guard"
)]

use std::path::Path;
use std::sync::Arc;

use args::table::Parsed;
use cluster_api as api;
use cluster_api::testing::cluster::{FakeCluster, PEER};
use cluster_client::Dialer;
use cluster_compat::rest::Rest;
use cluster_config::HttpApi;
use cluster_http::listen::Listener;
use cluster_types::text::is_control;
use cluster_types::{Event, EventKind, Id, Metric, Orphan, Pin, PinAtRisk, PinMove, parse_cid};
use tokio_util::sync::CancellationToken;

use super::output::{Failure, Output};
use super::{app, connect};

/// The ID of a peer that is not a member of the cluster.
const OTHER: &str = "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM";

const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

/// Serves the REST API of `cluster` and returns its address. The server stops when the guard is
/// dropped.
pub(super) async fn serve(cluster: &FakeCluster) -> (String, tokio_util::sync::DropGuard) {
    let listener = Listener::bind(&"/ip4/127.0.0.1/tcp/0".parse().unwrap())
        .await
        .unwrap();
    let address = listener.local_addr().to_string();
    let rest = Rest::new(&HttpApi::rest(), Path::new("/"), Arc::new(cluster.clone())).unwrap();
    let stop = CancellationToken::new();
    tokio::spawn(rest.serve(vec![listener], stop.clone()));
    (address, stop.drop_guard())
}

/// Returns a dialer that always fails. These tests use no libp2p addresses.
fn failing_dialer() -> Dialer {
    Dialer::new(|address| Box::pin(async move { Err(format!("{address} is not dialled here")) }))
}

/// Runs a ctl command line and returns its exit code and output.
pub(super) async fn ctl(host: &str, line: &[&str]) -> (u8, String) {
    let args = ["--host", host]
        .iter()
        .chain(line)
        .map(Into::into)
        .collect();
    let run = match app().parse(args, &|_| None) {
        Parsed::Run(run) => run,
        Parsed::Done(done) => return (done.code, done.stdout + &done.stderr),
    };
    let mut printed = Vec::new();
    let mut output = Output::new(run.globals.string("encoding") == "json", &mut printed);
    let result = async {
        let client = connect(&run.globals, &|_| failing_dialer()).await?;
        super::run_command(client, &run, &mut output).await
    };
    let result = result.await;
    let code = output.finish(result);
    (code, String::from_utf8(printed).unwrap())
}

#[tokio::test]
async fn pin_can_be_added_shown_listed_and_removed() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    let (code, text) = ctl(&host, &["pin", "add", "--ns", "-n", "my pin", CID]).await;
    assert_eq!(code, 0, "{text}");
    assert!(
        text.starts_with(&format!("{CID} | my pin | PIN | Repl. Factor: ")),
        "{text}"
    );
    let (code, text) = ctl(&host, &["status", CID]).await;
    assert_eq!(code, 0);
    assert!(
        text.starts_with(&format!(
            "{CID} | my pin:\n    > peer0                : PINNED | "
        )),
        "{text}"
    );
    assert_eq!(ctl(&host, &["pin", "ls"]).await.1.lines().count(), 1);
    let (code, text) = ctl(&host, &["--enc", "json", "pin", "ls", CID]).await;
    assert_eq!(code, 0);
    assert!(
        text.starts_with("{\n    \"replication_factor_min\""),
        "{text}"
    );
    assert_eq!(ctl(&host, &["pin", "rm", "--ns", CID]).await.0, 0);
    let refused = (
        2,
        "An error occurred:\n  Code: 404\n  Message: pin is not part of the pinset\n".into(),
    );
    assert_eq!(ctl(&host, &["pin", "ls", CID]).await, refused);
    assert!(cluster.pins().is_empty());
}

#[tokio::test]
async fn pins_are_found_by_name_and_by_abbreviated_cid() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    assert_eq!(
        ctl(&host, &["pin", "add", "--ns", "-n", "my pin", CID])
            .await
            .0,
        0
    );
    for command in [&["status"][..], &["pin", "ls"][..]] {
        let (code, text) = ctl(&host, &[command, &["my pin"][..]].concat()).await;
        assert!(
            code == 0 && text.starts_with(&format!("{CID} | my pin")),
            "{text}"
        );
    }
    assert_eq!(ctl(&host, &["status", CID, "my"]).await, (1, String::new()));

    assert_eq!(
        ctl(
            &host,
            &["pin", "add", "--ns", "-n", "my pin", "bafkqabdsnuqgc"]
        )
        .await
        .0,
        0
    );
    assert_eq!(ctl(&host, &["status", "my pin"]).await, (1, String::new()));
    assert_eq!(
        ctl(&host, &["pin", "rm", "--ns", "my pin"]).await,
        (1, String::new())
    );
    assert_eq!(
        ctl(&host, &["pin", "rm", "--ns", "QmZULk…LiXEN"]).await.0,
        0
    );
    assert_eq!(cluster.pins().len(), 1);
    assert_eq!(ctl(&host, &["pin", "rm", "--ns", "my pin"]).await.0, 0);
    assert!(cluster.pins().is_empty());
}

#[tokio::test]
async fn add_supports_text_quiet_and_json_output() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.txt");
    std::fs::write(&path, "hello\n").unwrap();
    let path = path.to_str().unwrap();
    let (code, text) = ctl(&host, &["add", path]).await;
    assert_eq!(code, 0, "{text}");
    let cid = text.split(' ').nth(1).unwrap().to_owned();
    assert_eq!(text, format!("added {cid} a.txt\n"));
    assert_eq!(
        ctl(&host, &["add", "-Q", path]).await,
        (0, format!("{cid}\n"))
    );
    let (_, text) = ctl(&host, &["--enc", "json", "add", "--no-stream", "-q", path]).await;
    assert!(
        text.starts_with("[\n    {\n        \"name\": \"a.txt\",\n"),
        "{text}"
    );
    assert_eq!(ctl(&host, &["add"]).await, (1, String::new()));
}

#[tokio::test]
async fn untrusted_certificate_error_includes_the_url() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fixtures/tls");
    let config = HttpApi {
        ssl_cert_file: "rsa.crt".into(),
        ssl_key_file: "rsa.key".into(),
        ..HttpApi::rest()
    };
    let listener = Listener::bind(&"/ip4/127.0.0.1/tcp/0".parse().unwrap())
        .await
        .unwrap();
    let port = listener
        .local_addr()
        .to_string()
        .rsplit('/')
        .next()
        .unwrap()
        .to_owned();
    let cluster = FakeCluster::new();
    let web = Rest::new(&config, &directory, Arc::new(cluster.clone())).unwrap();
    let stop = CancellationToken::new();
    tokio::spawn(web.serve(vec![listener], stop.clone()));
    let _web = stop.drop_guard();
    let (host, _guard) = serve(&cluster).await;
    let url = format!("https://127.0.0.1:{port}/version");
    let (code, text) = ctl(&host, &["add", &url]).await;
    assert_eq!(code, 1);
    assert!(
        text.contains(&format!("Get \"{url}\": invalid peer certificate")),
        "{text}"
    );
}

#[tokio::test]
async fn quieter_sharded_add_prints_only_the_content_root() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("shard-1");
    std::fs::write(&path, "hello\n").unwrap();
    let path = path.to_str().unwrap();
    let (code, text) = ctl(
        &host,
        &["add", "-Q", "--shard", "--shard-size", "1000", path],
    )
    .await;
    assert_eq!(code, 0, "{text}");
    assert_eq!(text.lines().count(), 1);
    assert!(
        cluster.calls().iter().any(|call| call.contains("add")),
        "{:?}",
        cluster.calls()
    );
    let (code, _) = ctl(&host, &["add", "--shard-size=-1", path]).await;
    assert_eq!(code, 1);
    let output = |name: &str, cid: &str| {
        super::upload::add::is_shard_metadata(
            &cluster_types::AddedOutput {
                name: name.into(),
                cid: parse_cid(cid).ok(),
                ..Default::default()
            },
            "n",
        )
    };
    let cbor = "bafyreigbtj4x7ip5legnfznufuopl4sg4knzc2cof6duas4b3q2fy6swua";
    assert!(output("shard-1", cbor) && output("n-clusterDAG", cbor));
    assert!(!output("shard-1", CID) && !output("-clusterDAG", cbor) && !output("shard-x", cbor));
}

#[tokio::test]
async fn stream_error_is_printed_after_the_items() {
    let cluster = FakeCluster::new();
    cluster.fail_late("peers", api::Error::internal("one peer is gone"));
    let (host, _guard) = serve(&cluster).await;
    let (code, text) = ctl(&host, &["peers", "ls"]).await;
    assert_eq!(code, 2);
    assert!(text.starts_with(PEER), "{text}");
    assert!(
        text.ends_with("An error occurred:\n  Code: 500\n  Message: one peer is gone\n"),
        "{text}"
    );
}

#[tokio::test]
async fn failed_status_request_prints_only_the_error() {
    let cluster = FakeCluster::new();
    cluster.fail("status", api::Error::internal("no"));
    let (host, _guard) = serve(&cluster).await;
    let expected = "An error occurred:\n  Code: 500\n  Message: no\n";
    assert_eq!(ctl(&host, &["status", CID]).await, (2, expected.into()));
}

#[tokio::test]
async fn legacy_commands_run_their_replacements() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    ctl(&host, &["pin", "add", "--ns", CID]).await;
    let (code, text) = ctl(&host, &["sync"]).await;
    assert_eq!(code, 0);
    assert!(
        text.starts_with(&parse_cid(CID).unwrap().to_string()),
        "{text}"
    );
    assert_eq!(
        ctl(&host, &["member", "ls"]).await,
        ctl(&host, &["peers", "ls"]).await
    );
    let (_, commands) = ctl(&host, &["commands"]).await;
    assert_eq!(commands.lines().count(), 22);
    assert!(!commands.contains("sync") && !commands.contains("member"));
}

#[tokio::test]
async fn invalid_arguments_are_rejected_before_any_request() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    for line in [
        &["--enc", "xml", "id"][..],
        &["--secret", "zz", "id"],
        &["pin", "add", "x"],
        &["pin", "add", "--expire-in", "soon", CID],
        &["pin", "add", "--metadata", "x", CID],
        &["status", "--filter", "nosuch"],
        &["peers", "rm"],
        &["add", "nothere"],
    ] {
        assert_eq!(ctl(&host, line).await, (1, String::new()), "{line:?}");
    }
    assert_eq!(cluster.calls(), Vec::<String>::new());
    assert_eq!(ctl("foo", &["id"]).await, (1, String::new()));
}

#[tokio::test]
async fn audit_lists_unhealthy_pins_and_exits_with_4_if_replicas_are_missing() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    ctl(&host, &["pin", "add", "--ns", "-n", "docs", CID]).await;
    let sound = "Pins with missing or surplus copies: 0 | Missing: 0 | Surplus: 0\n";
    assert_eq!(ctl(&host, &["audit"]).await, (0, sound.into()));
    assert_eq!(
        ctl(&host, &["--enc", "json", "audit"]).await,
        (0, String::new())
    );
    let (code, text) = ctl(&host, &["audit", "--all"]).await;
    assert_eq!(code, 0);
    let row = format!("{CID} | docs | Wanted: 1 | Held: 1 | Missing: 0 | Surplus: 0 | Peers: []\n");
    assert!(
        text.starts_with(&row) && text.contains("copies: 0 of 1 |"),
        "{text}"
    );

    let mut pin = cluster.pins().remove(0);
    pin.options.replication_factor_min = 2;
    pin.options.replication_factor_max = 3;
    pin.allocations = Some(vec![PEER.parse().unwrap(), OTHER.parse().unwrap()]);
    cluster.insert_pin(pin);
    let (code, text) = ctl(&host, &["audit"]).await;
    assert_eq!(code, 4);
    let expected = format!(
        "{CID} | docs | Wanted: 2 to 3 | Held: 1 | Missing: 1 | Surplus: 0 | Peers: [{OTHER} (cluster_error)]\n\
         Pins with missing or surplus copies: 1 | Missing: 1 | Surplus: 0\n"
    );
    assert_eq!(text, expected);
    let (code, text) = ctl(&host, &["--enc", "json", "audit"]).await;
    let row: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (code, &row["missing"], &row["peers"][0]["peer"]),
        (4, &1.into(), &OTHER.into())
    );
}

#[tokio::test]
async fn pin_edit_changes_only_the_given_options() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    ctl(
        &host,
        &[
            "pin",
            "add",
            "--ns",
            "-n",
            "docs",
            "--metadata",
            "a=1",
            "--metadata",
            "b=2",
            CID,
        ],
    )
    .await;
    let edit = [
        "pin",
        "edit",
        "--remove-metadata",
        "a",
        "--metadata",
        "c=3",
        "--expire-in",
        "24h",
        CID,
    ];
    let (code, text) = ctl(&host, &edit).await;
    assert!(code == 0 && text.contains("docs"), "{text}");
    let options = cluster.pins().remove(0).options;
    assert_eq!(
        options.metadata.unwrap().into_keys().collect::<String>(),
        "bc"
    );
    assert!(!options.expire_at.is_zero());
    ctl(
        &host,
        &["pin", "edit", "--expire-in", "never", "-n", "", CID],
    )
    .await;
    let options = cluster.pins().remove(0).options;
    assert!(options.expire_at.is_zero() && options.name.is_empty());
    assert_eq!(ctl(&host, &["pin", "edit", CID]).await.0, 1);
}

#[tokio::test]
async fn orphans_commands_default_to_pins_made_by_the_cluster() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    for (name, from_cluster) in [("left", true), ("", false)] {
        cluster.insert_orphan(Orphan {
            cid: parse_cid(CID).ok(),
            name: name.into(),
            peer: PEER.parse().unwrap(),
            peername: "peer0".into(),
            from_cluster,
            error: String::new(),
        });
    }
    let left = format!("{CID} | left | Peer: peer0 | Pinned by: cluster\n");
    assert_eq!(ctl(&host, &["orphans", "ls"]).await, (0, left.clone()));
    assert_eq!(
        ctl(&host, &["orphans", "ls", "--all"])
            .await
            .1
            .lines()
            .count(),
        2
    );
    assert_eq!(ctl(&host, &["orphans", "rm"]).await, (0, left));
    assert_eq!(ctl(&host, &["orphans", "ls"]).await, (0, String::new()));
    cluster.insert_orphan(Orphan {
        cid: parse_cid(CID).ok(),
        name: "kept".into(),
        peer: PEER.parse().unwrap(),
        peername: "peer0".into(),
        from_cluster: true,
        error: "the replica is retained".into(),
    });
    assert_eq!(ctl(&host, &["orphans", "ls"]).await.0, 2);
    assert_eq!(ctl(&host, &["orphans", "rm"]).await.0, 2);
    let (code, text) = ctl(&host, &["activity"]).await;
    let idle = "peer0 | Fetching: 0 | Waiting: 0 new, 0 retries, 0 unpins | Failed: 0\n";
    assert_eq!((code, text.as_str()), (0, idle));
}

#[tokio::test]
async fn peers_are_drained_and_pins_moved_by_name_or_id() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    ctl(
        &host,
        &["pin", "add", "--ns", "--allocations", PEER, "-r", "1", CID],
    )
    .await;
    let line = format!("{PEER} |  | being drained, 1 pin left to move\n");
    assert_eq!(ctl(&host, &["peers", "drain", "peer0"]).await, (0, line));
    let line = format!("{PEER} |  | being drained, 1 pin left to move to {OTHER}\n");
    assert_eq!(
        ctl(&host, &["peers", "replace", PEER, OTHER]).await,
        (0, line)
    );
    assert_eq!(
        ctl(&host, &["peers", "undrain", "peer0"]).await,
        (0, String::new())
    );
    let refused = "An error occurred:\n  Code: 400\n  Message: no member is called nobody\n";
    assert_eq!(
        ctl(&host, &["peers", "drain", "nobody"]).await,
        (2, refused.into())
    );
    let line = format!("{CID} |  | from {PEER} to {OTHER}\n");
    assert_eq!(
        ctl(&host, &["pin", "move", CID, "--to", OTHER]).await,
        (0, line)
    );
    for line in [
        &["pin", "move", CID][..],
        &["peers", "drain"],
        &["peers", "replace", PEER],
    ] {
        assert_eq!(ctl(&host, line).await, (1, String::new()), "{line:?}");
    }
    let from = PEER.parse().unwrap();
    let to = OTHER.parse().unwrap();
    let found = PinMove {
        cid: parse_cid(CID).unwrap(),
        name: "n".into(),
        from,
        to,
        bytes: Some(1500),
    };
    cluster.set_moves(vec![found]);
    let lines = format!("{CID} | n | from {PEER} to {OTHER} | 1.5 kB\n1 copy would move, 1.5 kB\n");
    assert_eq!(ctl(&host, &["rebalance", "--dry-run"]).await, (0, lines));
}

#[tokio::test]
async fn events_are_filtered_and_streamed_until_the_peer_stops() {
    let cluster = FakeCluster::new();
    let (host, guard) = serve(&cluster).await;
    assert_eq!(ctl(&host, &["events", "--type", "moon"]).await.0, 1);
    assert_eq!(ctl(&host, &["events", "--after", "x"]).await.0, 1);
    assert_eq!(cluster.calls(), Vec::<String>::new());
    let log = cluster.event_log();
    let happen = async {
        while log.n_readers() == 0 {
            tokio::task::yield_now().await;
        }
        let mut pin = Pin::new(parse_cid(CID).unwrap());
        pin.options.name = "a\u{1b}[2J\nb".into();
        let pinned = Event {
            id: 7,
            ..Event::pinned(&pin)
        };
        log.add(vec![
            pinned,
            Event {
                id: 8,
                ..Event::new(EventKind::PeerUp)
            },
        ]);
        drop(guard);
    };
    let ((code, text), ()) = tokio::join!(ctl(&host, &["events", "--type", "pinned"]), happen);
    assert_eq!((code, text.lines().count()), (1, 1), "{text}");
    assert!(
        text.starts_with("7 | ")
            && text.ends_with(&format!(
                " | pinned | {CID} | a\\u{{1b}}[2J\\nb | everywhere\n"
            )),
        "{text}"
    );
}

#[tokio::test]
async fn text_from_users_and_peers_cannot_control_the_terminal_or_forge_a_line() {
    const TEXT: &str = "x\x1b[2J\u{9b}\u{202e}\r\nforged";
    const SHOWN: &str = r"x\u{1b}[2J\u{9b}\u{202e}\r\nforged";
    let cluster = FakeCluster::new();
    let cid = parse_cid(CID).unwrap();
    let peer = OTHER.parse().unwrap();
    let mut pin = Pin::new(cid);
    pin.options.name = TEXT.into();
    cluster.insert_pin(pin);
    cluster.insert_member(Id {
        id: Some(peer),
        peername: TEXT.into(),
        ..Id::default()
    });
    let metric = Metric {
        name: "tag".into(),
        value: TEXT.into(),
        peer: Some(peer),
        ..Metric::default()
    };
    cluster.insert_metric(metric.clone());
    cluster.insert_metric(Metric {
        name: TEXT.into(),
        ..metric
    });
    let name = TEXT.into();
    let peername = TEXT.into();
    let error = TEXT.into();
    cluster.insert_orphan(Orphan {
        cid: Some(cid),
        name,
        peer,
        peername,
        from_cluster: true,
        error,
    });
    cluster.set_moves(vec![PinMove {
        cid,
        name: TEXT.into(),
        from: peer,
        to: peer,
        bytes: None,
    }]);
    cluster.fail("recover", api::Error::bad_request(TEXT));
    let (host, _guard) = serve(&cluster).await;
    for line in [
        &["pin", "ls"][..],
        &["status"],
        &["why", CID],
        &["peers", "ls"],
        &["health", "metrics"],
        &["health", "metrics", "tag"],
        &["orphans", "ls"],
        &["rebalance", "--dry-run"],
        &["recover", CID],
    ] {
        let (_, text) = ctl(&host, line).await;
        assert!(text.contains(SHOWN), "{line:?}: {text:?}");
        assert!(
            !text.replace('\n', "").contains(is_control) && !text.contains("\nforged"),
            "{line:?}: {text:?}"
        );
    }
    let (_, json) = ctl(&host, &["--enc", "json", "pin", "ls", CID]).await;
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&json).unwrap()["name"],
        TEXT
    );
}

#[tokio::test]
async fn shortfall_of_one_replica_can_be_accepted_but_not_the_loss_of_the_last() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    for (min, remaining, code) in [(2, 1, 0), (3, 2, 0), (3, 1, 4), (2, 0, 4), (1, 0, 4)] {
        let cid = parse_cid(CID).unwrap();
        cluster.set_pins_at_risk(vec![PinAtRisk {
            cid,
            name: String::new(),
            min,
            remaining,
        }]);
        assert_eq!(ctl(&host, &["peers", "safe-to-stop", OTHER]).await.0, 4);
        let (actual, text) = ctl(
            &host,
            &["peers", "safe-to-stop", "--allow-shortfall", OTHER],
        )
        .await;
        assert_eq!(
            (actual, text.contains(CID)),
            (code, code == 4),
            "{remaining} of {min}: {text}"
        );
    }
}

#[tokio::test]
async fn assume_synced_reaches_the_contacted_peer_and_takes_no_argument() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    assert_eq!(ctl(&host, &["health", "assume-synced", OTHER]).await.0, 1);
    assert!(cluster.calls().is_empty());
    assert_eq!(ctl(&host, &["health", "assume-synced"]).await.0, 0);
    assert_eq!(cluster.calls(), ["assume_synced"]);
}

#[test]
fn output_that_cannot_be_written_gives_the_reason_unless_the_pipe_is_closed() {
    let mut full: &mut [u8] = &mut [];
    let Err(Failure::Line(failure)) = Output::new(false, &mut full).raw("text") else {
        panic!("the failure has no message");
    };
    assert!(
        failure
            .line
            .starts_with("error writing to standard output: "),
        "{}",
        failure.line
    );
    assert_eq!(failure.code, 1);

    let (reader, mut writer) = std::os::unix::net::UnixStream::pair().unwrap();
    reader.shutdown(std::net::Shutdown::Both).unwrap();
    assert!(matches!(
        Output::new(false, &mut writer).raw("text"),
        Err(Failure::Gone)
    ));
}

#[tokio::test]
async fn pin_add_pins_all_arguments_unless_one_is_invalid() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;

    assert_eq!(ctl(&host, &["pin", "add", "--ns", CID, "junk"]).await.0, 1);
    assert!(cluster.pins().is_empty());

    let (code, text) = ctl(&host, &["pin", "add", "--ns", CID, "bafkqaaa"]).await;
    assert_eq!((code, text.lines().count()), (0, 2), "{text}");
    assert_eq!(cluster.pins().len(), 2);
}

#[tokio::test]
async fn own_commands_refuse_further_arguments_before_any_request() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;

    for line in [
        &["pin", "edit", "--name", "x", CID, CID][..],
        &["peers", "drain", PEER, OTHER],
        &["peers", "replace", PEER, OTHER, OTHER],
        &["rebalance", PEER],
        &["why", CID, CID],
    ] {
        assert_eq!(ctl(&host, line).await.0, 1, "{line:?}");
        assert!(cluster.calls().is_empty(), "{line:?}");
    }
    assert_eq!(ctl(&host, &["id", "ignored"]).await.0, 0);
}

#[test]
fn plain_trash_is_its_list() {
    let args = ["trash", "--json"].map(Into::into).into();
    let Parsed::Run(run) = app().parse(args, &|_| None) else {
        panic!("plain trash is no command");
    };
    assert_eq!(run.path, ["trash", "ls"]);
}

#[tokio::test]
async fn bad_arguments_for_folders_are_refused_by_ctl() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;

    // The peer's refusal would have the exit code 2.
    for line in [
        &["versions", "--drop-older", "papers/a.txt"][..],
        &["ls", "--at", "soon", "papers"],
        &["cat", "--at", "1", CID],
        &["cp", "papers/a.txt", "./a.txt"],
        &["du", "--parts", "papers"],
        &["trash", "restore"],
    ] {
        assert_eq!(ctl(&host, line).await.0, 1, "{line:?}");
        assert!(cluster.calls().is_empty(), "{line:?}");
    }
}

#[tokio::test]
async fn pins_are_listed_and_removed_on_a_peer_without_the_tree() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    ctl(&host, &["pin", "add", "--ns", "--name", "old/notes", CID]).await;

    let (code, listed) = ctl(&host, &["ls"]).await;
    assert!(code == 0 && listed.ends_with(" | old/notes\n"), "{listed}");

    assert_eq!(ctl(&host, &["rm", "old/notes"]).await.0, 0);
    assert!(cluster.pins().is_empty());
}

#[tokio::test(start_paused = true)]
async fn health_summary_fails_if_the_peer_stays_silent() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let host = format!("/ip4/127.0.0.1/tcp/{}", silent.local_addr().unwrap().port());

    let (code, text) = ctl(&host, &["health", "summary"]).await;
    assert_eq!(code, 1, "{text}");
}
