//! Gives peers by name to ctl and to the REST API of an in-memory cluster.

use cluster_api::testing::cluster::FakeCluster;
use cluster_types::Metric;

use crate::tests::{ctl, serve};

const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

const PEERS: [(&str, &str); 3] = [
    (
        "12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M",
        "node2",
    ),
    (
        "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM",
        "twin",
    ),
    (
        "12D3KooWMkHC3xeDUkNkT3bWSM7XAshpRqt6pYw1VRxCufeXQNhU",
        "twin",
    ),
];

fn cluster() -> FakeCluster {
    let cluster = FakeCluster::new();
    for (id, name) in PEERS {
        let peer = id.parse().ok();
        let value = format!(r#"{{"peer_name":"{name}"}}"#);
        cluster.insert_metric(Metric {
            name: "ping".into(),
            peer,
            value,
            ..Metric::default()
        });
    }
    cluster
}

#[tokio::test]
async fn peers_are_given_by_name_and_unknown_names_are_refused() {
    let cluster = cluster();
    let (host, _guard) = serve(&cluster).await;
    for peer in ["nosuch", "twin", "node2,nosuch"] {
        for line in [
            &["pin", "add", CID, "--allocations"][..],
            &["add", "Cargo.toml", "--allocations"],
            &["pin", "ls", "--peer"],
            &["status", "--peer"],
            &["events", "--peer"],
            &["peers", "rm"],
        ] {
            assert_eq!(
                ctl(&host, &[line, &[peer]].concat()).await,
                (1, String::new()),
                "{line:?} {peer}"
            );
        }
    }
    assert!(cluster.pins().is_empty());
    let line = [
        "--enc",
        "json",
        "pin",
        "add",
        "--ns",
        "--allocs",
        " node2",
        "--expire-in",
        "30d",
        CID,
    ];
    let (code, text) = ctl(&host, &line).await;
    let pin: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(
        (code, &pin["user_allocations"]),
        (0, &serde_json::json!([PEERS[0].0]))
    );
    assert_eq!(ctl(&host, &["pin", "ls", "--peer", "node2"]).await.0, 0);
}

#[tokio::test]
async fn user_allocations_take_names_of_online_peers() {
    let (host, _guard) = serve(&cluster()).await;
    let url = format!(
        "{}/pins/{CID}?user-allocations=",
        host.replace("/ip4/127.0.0.1/tcp/", "http://127.0.0.1:")
    );
    let post = async |peers: &str| {
        let response = reqwest::Client::new()
            .post(format!("{url}{peers}"))
            .send()
            .await
            .unwrap();
        (response.status().as_u16(), response.text().await.unwrap())
    };
    let (status, text) = post(&format!("node2,zz,{}", PEERS[1].0)).await;
    let expected = format!(r#""user_allocations":["{}","{}"]"#, PEERS[0].0, PEERS[1].0);
    assert!(status == 200 && text.contains(&expected), "{text}");
    let (status, text) = post("twin").await;
    assert!(
        status == 400 && text.contains("2 peers are called twin"),
        "{text}"
    );
}
