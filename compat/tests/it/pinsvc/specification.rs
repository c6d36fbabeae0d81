//! Tests of `after`, replacement and `delegates`, in which the published API differs from the Go
//! implementation.

use cluster_compat::testing::cluster::IPFS;
use cluster_compat::types::{PeerId, PeerMap, PinInfoShort, TrackerStatus, parse_multiaddr};
use serde_json::json;

use super::*;

async fn json_of(server: &Served, method: &str, target: &str, body: Option<Value>) -> Value {
    let (status, text) = send(
        server,
        method,
        target,
        body.map(|body| body.to_string()).as_deref(),
    )
    .await;
    assert!([200, 202].contains(&status), "{target}: {text}");
    serde_json::from_str(&text).unwrap()
}

#[tokio::test]
async fn listing_with_after_ends_at_every_precision() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    for n in 0..20 {
        server.fake.insert_pin(pin(
            cid_of(n),
            "",
            Time::from_unix(1_700_000_000 + i64::from(n / 10), 0),
        ));
    }
    let all = page(&server, "limit=100").await.1;
    for n_digits in [3, 6, 9] {
        let cut = truncate_to(n_digits);
        for (at, (_, created)) in all.iter().enumerate() {
            let later: Vec<_> = all[..at]
                .iter()
                .filter(|(_, other)| cut(other) != cut(created))
                .cloned()
                .collect();
            assert_eq!(
                page(&server, &format!("limit=100&after={}", cut(created)))
                    .await
                    .1,
                later,
                "{created}"
            );
        }
    }
    assert_eq!(page(&server, "after=2023-11-14T22:13:21Z").await.0, 10);
    let query = format!("limit=3&after={}", all[15].1);
    assert_eq!(
        page_through(&server, &query, truncate_to(9)).await.len(),
        15
    );
}

#[tokio::test]
async fn replacement_drops_meta_and_origins_and_keeps_replication() {
    for (cid, meta) in [
        (CID, None),
        (OTHER, None),
        (CID, Some(json!({"b": "2"}))),
        (OTHER, Some(json!({"b": "2"}))),
    ] {
        let server = Served::pinsvc(&HttpApi::pinsvc()).await;
        let mut old = pin(parse_cid(CID).unwrap(), "old", Time::from_unix(1, 0));
        old.options.metadata = Some([("a".into(), "1".into())].into());
        old.options.origins = Some(vec![
            parse_multiaddr(&format!("/ip4/1.2.3.4/tcp/1/p2p/{IPFS}")).unwrap(),
        ]);
        old.options.replication_factor_min = 1;
        old.options.replication_factor_max = 2;
        server.fake.insert_pin(old);
        let mut wanted = json!({"cid": cid, "name": "new"});
        if let Some(meta) = meta {
            wanted["meta"] = meta;
        }
        assert_eq!(
            json_of(
                &server,
                "POST",
                &format!("/pins/{CID}"),
                Some(wanted.clone())
            )
            .await["pin"],
            wanted
        );
        assert_eq!(
            json_of(&server, "GET", &format!("/pins/{cid}"), None).await["pin"],
            wanted
        );
        let pins = server.fake.pins();
        assert_eq!((pins.len(), pins[0].options.replication_factor_max), (1, 2));
    }
}

#[tokio::test]
async fn replacement_does_not_weaken_an_existing_pin() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    let mut old = pin(parse_cid(CID).unwrap(), "temporary", Time::from_unix(1, 0));
    old.options.set_factors((1, 1));
    old.options.expire_at = Time::from_unix(4_000_000_000, 0);
    let mut existing = pin(
        parse_cid(OTHER).unwrap(),
        "permanent",
        Time::from_unix(1, 0),
    );
    existing.options.set_factors((1, 3));
    server.fake.insert_pin(old);
    server.fake.insert_pin(existing);
    json_of(
        &server,
        "POST",
        &format!("/pins/{CID}"),
        Some(json!({"cid": OTHER})),
    )
    .await;
    let pins = server.fake.pins();
    assert_eq!(
        (
            pins.len(),
            pins[0].options.factors(),
            pins[0].options.expire_at
        ),
        (1, (1, 3), Time::ZERO)
    );
}

#[tokio::test]
async fn repeated_cid_is_listed_once() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    server
        .fake
        .insert_pin(pin(parse_cid(CID).unwrap(), "", Time::from_unix(1, 0)));
    let (count, results) = page(&server, &format!("cid={CID},{CID}")).await;
    assert_eq!((count, results.len()), (1, 1));
}

#[tokio::test]
async fn local_daemon_is_the_delegate_if_no_address_is_announced() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    let expected = json!([format!("/ip4/127.0.0.1/tcp/4001/p2p/{IPFS}")]);
    assert_eq!(
        json_of(&server, "POST", "/pins", Some(json!({"cid": CID}))).await["delegates"],
        expected
    );
    assert_eq!(
        json_of(&server, "GET", &format!("/pins/{CID}"), None).await["delegates"],
        expected
    );
    for n in 0..1001 {
        server
            .fake
            .insert_pin(pin(cid_of(n), "", Time::from_unix(1, 0)));
    }
    for target in [
        "/pins".to_owned(),
        format!("/pins?cid={CID}"),
        "/pins?limit=2000".to_owned(),
    ] {
        assert_eq!(
            json_of(&server, "GET", &target, None).await["results"][0]["delegates"],
            expected,
            "{target}"
        );
    }
}

#[tokio::test]
async fn delegates_are_distinct_bounded_and_cover_every_daemon() {
    for n_peers in [8, 30] {
        let server = Served::pinsvc(&HttpApi::pinsvc()).await;
        let mut peer_map = PeerMap::default();
        for n in 0..n_peers {
            let peer = PeerId::random();
            let daemon = PeerId::random();
            // The public address is last, is announced twice, and lacks the peer ID.
            let private = (1..4).map(|port| format!("/ip4/10.0.0.{n}/tcp/{port}/p2p/{daemon}"));
            let addrs: Vec<String> = private
                .chain(vec![format!("/ip4/1.2.3.{n}/tcp/1"); 2])
                .collect();
            let value = json!({"ipfs_id": daemon.to_string(), "ipfs_addresses": addrs}).to_string();
            let ping = Metric {
                name: "ping".into(),
                peer: Some(peer),
                value,
                valid: true,
                ..Metric::default()
            };
            server.fake.insert_metric(ping);
            let short = PinInfoShort {
                peername: String::new(),
                ipfs_peer_id: Some(daemon),
                ipfs_peer_addresses: addrs
                    .iter()
                    .map(|addr| parse_multiaddr(addr).unwrap())
                    .collect(),
                status: TrackerStatus::PINNED,
                timestamp: Time::ZERO,
                error: String::new(),
                attempt_count: 0,
                priority_pin: false,
                retained: None,
            };
            peer_map.insert(peer.to_string(), short);
        }
        let submitted = json_of(&server, "POST", "/pins", Some(json!({"cid": CID}))).await;
        server.fake.insert_info(GlobalPinInfo {
            cid: parse_cid(CID).ok(),
            peer_map,
            ..GlobalPinInfo::default()
        });
        for status in [
            submitted,
            json_of(&server, "GET", &format!("/pins/{CID}"), None).await,
        ] {
            let delegates: Vec<String> =
                serde_json::from_value(status["delegates"].clone()).unwrap();
            assert_eq!(
                (
                    delegates.len(),
                    delegates.iter().collect::<BTreeSet<_>>().len()
                ),
                (20, 20)
            );
            assert!(
                delegates.iter().all(|addr| addr.contains("/p2p/")),
                "{delegates:?}"
            );
            assert_eq!(
                delegates
                    .iter()
                    .filter(|addr| addr.starts_with("/ip4/1."))
                    .count(),
                n_peers.min(20)
            );
        }
    }
}
