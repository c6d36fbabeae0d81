//! Tests of filtering, sorting and pagination in `GET /allocations` and `GET /pins`, against a fake
//! cluster.

use std::collections::BTreeMap;

use cluster_compat::api::ClusterApi;
use cluster_compat::config::HttpApi;
use cluster_compat::go::time::Time;
use cluster_compat::testing::cluster::PEER;
use cluster_compat::testing::golden::{Answer, Step};
use cluster_compat::testing::served::Served;
use cluster_compat::types::{
    Cid, NameMatch, Pin, PinQuery, PinSort, PinTypes, TrackerStatus, parse_peer_id,
};
use futures::StreamExt as _;

const N_PINS: u8 = 25;

fn cid(n: u8) -> Cid {
    Cid::new_v1(0x55, multihash::Multihash::wrap(0x12, &[n; 32]).unwrap())
}

async fn serve() -> Served {
    let server = Served::rest(&HttpApi::rest()).await;
    for n in 0..N_PINS {
        let mut pin = Pin::new(cid(n));
        pin.options.name = format!("{} {n}", if n % 2 == 0 { "Photos" } else { "films" });
        pin.options.replication_factor_min = 1;
        pin.options.replication_factor_max = 1;
        pin.timestamp = Time::from_unix(1_700_000_000 + i64::from(N_PINS - n), 0);
        if n < 3 {
            pin.options.metadata =
                Some(BTreeMap::from([("team".to_owned(), "ops & co".to_owned())]));
        }
        server.fake.pin(pin).await.unwrap();
    }
    server
}

async fn get(server: &Served, target: &str) -> Answer {
    server.exchange(&Step::request("GET", target)).await
}

fn names(pins: &[Pin]) -> Vec<&str> {
    pins.iter().map(|pin| pin.options.name.as_str()).collect()
}

#[tokio::test]
async fn invalid_query_value_is_rejected_with_its_parameter_name() {
    let server = serve().await;
    let cursor = {
        let query = PinQuery {
            limit: Some(2),
            ..PinQuery::default()
        };
        server
            .client()
            .await
            .find_pins(&query)
            .await
            .unwrap()
            .next
            .unwrap()
    };
    let of_another_query = format!("cursor={cursor}&name=x");
    for (query, expected) in [
        (
            "match=fuzzy",
            "invalid match \\\"fuzzy\\\": it must be one of exact, iexact, partial, ipartial, prefix, iprefix",
        ),
        ("peer=alpha", "invalid peer \\\"alpha\\\": "),
        (
            "everywhere=yes",
            "invalid everywhere \\\"yes\\\": it must be true or false",
        ),
        (
            "after=yesterday",
            "invalid after \\\"yesterday\\\": it must have the form 2026-01-31 or 2026-01-31T10:00:00Z",
        ),
        (
            "before=2025-13-01T00:00:00Z",
            "invalid before \\\"2025-13-01T00:00:00Z\\\": ",
        ),
        (
            "sort=size",
            "invalid sort \\\"size\\\": it must be one of cid, name, created, expires",
        ),
        ("sort=--name", "invalid sort \\\"--name\\\""),
        (
            "limit=0",
            "invalid limit \\\"0\\\": it must be a number from 1 to 10000",
        ),
        ("limit=10001", "invalid limit \\\"10001\\\""),
        ("limit=ten", "invalid limit \\\"ten\\\""),
        (
            "cursor=%2F%2F",
            "invalid cursor \\\"//\\\": it does not belong to this query",
        ),
        (&of_another_query, "it does not belong to this query"),
        ("name=%FF", "the parameters of the query are not UTF-8"),
        ("meta-team=%FF", "the parameters of the query are not UTF-8"),
    ] {
        for path in ["/allocations", "/pins"] {
            let response = get(&server, &format!("{path}?{query}")).await;
            let body = response.body.text();
            assert!(
                response.status == 400 && body.contains(expected),
                "{path}?{query}: {} {body}",
                response.status
            );
        }
    }
}

#[tokio::test]
async fn pages_are_contiguous_and_filters_select_matching_pins() {
    let server = serve().await;
    let client = server.client().await;
    let types = PinTypes::parse("pin,meta-pin").unwrap();
    let mut query = PinQuery {
        types,
        limit: Some(7),
        sort: Some(PinSort::Created),
        ..PinQuery::default()
    };
    let mut found = Vec::new();
    loop {
        let page = client.find_pins(&query).await.unwrap();
        assert!(page.items.len() <= 7);
        found.extend(page.items);
        match page.next {
            Some(next) => query.cursor = next,
            None => break,
        }
    }
    let expected: Vec<Cid> = (0..N_PINS).rev().map(cid).collect();
    assert_eq!(
        found.iter().map(|pin| pin.cid).collect::<Vec<_>>(),
        expected
    );

    let first = PinQuery {
        limit: Some(1),
        sort: Some(PinSort::Name),
        ..PinQuery::default()
    };
    let descending = PinQuery {
        is_descending: true,
        ..first.clone()
    };
    assert_eq!(
        names(&client.find_pins(&first).await.unwrap().items),
        ["films 1"]
    );
    assert_eq!(
        names(&client.find_pins(&descending).await.unwrap().items),
        ["Photos 8"]
    );

    let ops = BTreeMap::from([("team".to_owned(), "ops & co".to_owned())]);
    let unknown_peer =
        parse_peer_id("12D3KooWLktuTSPdVMTXRDYxZKMHY3gAcw5ThNBwDu5yis2yZ8j3").unwrap();
    let at = |n: u8| Time::from_unix(1_700_000_000 + i64::from(N_PINS - n), 0);
    for (query, n_expected) in [
        (
            PinQuery {
                name: "Photos 4".into(),
                ..PinQuery::default()
            },
            1,
        ),
        (
            PinQuery {
                name: "photos 4".into(),
                ..PinQuery::default()
            },
            0,
        ),
        (
            PinQuery {
                name: "photos 4".into(),
                matching: NameMatch::Iexact,
                ..PinQuery::default()
            },
            1,
        ),
        (
            PinQuery {
                name: "PHOT".into(),
                matching: NameMatch::Iprefix,
                ..PinQuery::default()
            },
            13,
        ),
        (
            PinQuery {
                name: "hotos".into(),
                matching: NameMatch::Prefix,
                ..PinQuery::default()
            },
            0,
        ),
        (
            PinQuery {
                name: "hotos".into(),
                matching: NameMatch::Partial,
                ..PinQuery::default()
            },
            13,
        ),
        (
            PinQuery {
                name: "FILM".into(),
                matching: NameMatch::Ipartial,
                ..PinQuery::default()
            },
            12,
        ),
        (
            PinQuery {
                metadata: ops,
                ..PinQuery::default()
            },
            3,
        ),
        (
            PinQuery {
                text: "OPS &".into(),
                ..PinQuery::default()
            },
            3,
        ),
        (
            PinQuery {
                text: "team".into(),
                sort: Some(PinSort::Name),
                ..PinQuery::default()
            },
            3,
        ),
        (
            PinQuery {
                text: "ilms 1".into(),
                ..PinQuery::default()
            },
            6,
        ),
        (
            PinQuery {
                text: cid(7).to_string()[..20].into(),
                ..PinQuery::default()
            },
            1,
        ),
        (
            PinQuery {
                metadata: [("team".to_owned(), String::new())].into(),
                ..PinQuery::default()
            },
            0,
        ),
        (
            PinQuery {
                is_everywhere: true,
                ..PinQuery::default()
            },
            0,
        ),
        (
            PinQuery {
                peer: parse_peer_id(PEER).ok(),
                ..PinQuery::default()
            },
            25,
        ),
        (
            PinQuery {
                peer: Some(unknown_peer),
                ..PinQuery::default()
            },
            0,
        ),
        (
            PinQuery {
                after: at(9),
                before: at(4),
                ..PinQuery::default()
            },
            5,
        ),
        (
            PinQuery {
                sort: Some(PinSort::Expires),
                ..PinQuery::default()
            },
            0,
        ),
    ] {
        let listed: Vec<_> = client.every_pin(&query).map(Result::unwrap).collect().await;
        assert_eq!(listed.len(), n_expected, "{query:?}");
        let listed: Vec<_> = client
            .every_status(&query, "", true)
            .map(Result::unwrap)
            .collect()
            .await;
        assert_eq!(listed.len(), n_expected, "statuses of {query:?}");
    }
    let first = PinQuery {
        limit: Some(20),
        ..PinQuery::default()
    };
    let page = client.find_statuses(&first, "pinned", false).await.unwrap();
    assert!(page.next.is_some() && page.items.len() == 20);
    assert!(
        page.items
            .iter()
            .all(|info| info.matches(TrackerStatus::PINNED))
    );
    assert!(
        client
            .find_statuses(&first, "pin_error", false)
            .await
            .unwrap()
            .items
            .is_empty()
    );
}

#[tokio::test]
async fn requests_without_search_parameters_use_the_plain_listing() {
    let server = serve().await;
    server.fake.calls();
    for (target, call) in [
        ("/allocations?filter=all&name=&match=&limit=", "allocations"),
        ("/pins?local=true&filter=&cids=&name=", "status_all"),
        ("/pins?local=true&color=red", "status_all"),
    ] {
        let response = get(&server, target).await;
        assert_eq!(response.status, 200, "{target}");
        assert_eq!(
            server.fake.calls().last().map(String::as_str),
            Some(call),
            "{target}"
        );
    }
}

#[tokio::test]
async fn paging_by_rare_status_queries_only_matching_pins() {
    let server = serve().await;
    for n in 0..1200_u16 {
        let mut pin = Pin::new(Cid::new_v1(
            0x55,
            multihash::Multihash::wrap(0, &n.to_be_bytes()).unwrap(),
        ));
        pin.options.name = "healthy".into();
        server.fake.insert_pin(pin);
    }
    for n in [3, 4, 7] {
        let mut info = server.fake.status(cid(n), false).await.unwrap();
        let mut row = info.peer_map.values().next().unwrap().clone();
        row.status = TrackerStatus::PIN_ERROR;
        info.peer_map.insert(PEER.into(), row);
        server.fake.insert_info(info);
    }
    let n_asked = || {
        server
            .fake
            .calls()
            .iter()
            .filter(|call| *call == "status")
            .count()
    };
    let client = server.client().await;
    let n_before = n_asked();
    let query = PinQuery {
        sort: Some(PinSort::Name),
        limit: Some(2),
        ..PinQuery::default()
    };
    let first = client.find_statuses(&query, "error", false).await.unwrap();
    let query = PinQuery {
        cursor: first.next.unwrap(),
        ..query
    };
    let second = client.find_statuses(&query, "error", false).await.unwrap();
    let found: Vec<&str> = first
        .items
        .iter()
        .chain(&second.items)
        .map(|info| info.name.as_str())
        .collect();
    assert_eq!(
        (found, second.next),
        (vec!["films 3", "films 7", "Photos 4"], None)
    );
    assert_eq!(n_asked() - n_before, 3);
}
