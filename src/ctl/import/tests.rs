//! Runs `pin import` from scripted sources into an in-memory cluster.
#![expect(
    clippy::disallowed_methods,
    reason = "the sources end with the runtime of their test"
)]

use std::time::Instant;

use cluster_api::testing::cluster::{FakeCluster, PEER};
use cluster_types::go::query::Query;
use cluster_types::go::time::Time;
use cluster_types::{Cid, Pin, PinMode, PinOptions, PinType, parse_cid};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use super::listing::Listing;
use super::progress::Progress;
use super::remote::{Remote, SourceError};
use crate::output::Output;
use crate::tests::{ctl, serve};

fn cid(n: usize) -> Cid {
    Cid::new_v1(
        0x55,
        multihash::Multihash::wrap(0, &n.to_be_bytes()).unwrap(),
    )
}

/// Serves HTTP. `respond` gets the query and the headers of a request, and returns the status line
/// and the body.
async fn source(
    mut respond: impl FnMut(&Query, &str) -> (&'static str, String) + Send + 'static,
) -> String {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        loop {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let query = head
                .split(' ')
                .nth(1)
                .unwrap()
                .split_once('?')
                .unwrap_or_default()
                .1;
            let (status, body) = respond(&Query::parse(query), &head);
            let response = format!(
                "HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    url
}

/// How a pinning service pages.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Paging {
    /// As specified. A limit above this one is refused.
    Strict(usize),
    /// `before` includes its own time, and a limit above this one is lowered.
    Inclusive(usize),
    /// Unordered and inclusive, with any limit.
    Go,
}

/// Lists a service with `n_pins` pins, of which `n_tied` at a time have the same creation time.
async fn list(
    paging: Paging,
    n_pins: usize,
    n_tied: usize,
    tick_nanos: i64,
) -> (usize, Result<(), SourceError>) {
    let created = move |n: usize| {
        Time::from_unix_nanos(1_700_000_000_000_000_000 - (n / n_tied) as i64 * tick_nanos)
    };
    let status = |n: usize| ["pinned", "pinned", "queued", "failed"][n % 4];
    let url = source(move |query, head| {
        if head.starts_with("GET /health") {
            return ("404 Not Found", String::new());
        }

        let time = |name| Time::parse_rfc3339(query.get(name)).ok();
        let limit: usize = query.get("limit").parse().unwrap();
        let (limit, is_inclusive) = match paging {
            Paging::Strict(max) if limit > max => return ("400 Bad Request", String::new()),
            Paging::Strict(_) => (limit, false),
            Paging::Inclusive(max) => (limit.min(max), true),
            Paging::Go => (limit, true),
        };
        let precedes = |a: Time, b: Time| a < b || is_inclusive && a == b;
        let before = time("before");
        let after = time("after");
        let mut found: Vec<usize> = (0..n_pins)
            .filter(|n| query.get("status").contains(status(*n)))
            .collect();
        found.retain(|n| {
            before.is_none_or(|at| precedes(created(*n), at))
                && after.is_none_or(|at| precedes(at, created(*n)))
        });
        if paging == Paging::Go {
            found.sort_by_key(|n| n * 7919 % 2503);
        }
        let result = |n: &usize| json!({"requestid": n.to_string(), "created": created(*n).to_string(), "pin": {"cid": cid(*n).to_string()}});
        let results: Vec<Value> = found.iter().take(limit).map(result).collect();
        (
            "200 OK",
            json!({"count": found.len(), "results": results}).to_string(),
        )
    });
    let remote = Remote::new(&url.await, String::new()).unwrap();
    let mut listing = Listing::default();
    let mut printed = Vec::new();
    let mut output = Output::new(false, &mut printed);
    let result = super::service::read(&remote, &mut listing, &mut Progress::new(&mut output)).await;
    (listing.entries().len(), result)
}

#[tokio::test]
async fn paging_loses_no_pins_that_share_a_timestamp() {
    const SECOND: i64 = 1_000_000_000;
    for (paging, n_pins, n_tied, tick) in [
        (Paging::Strict(1000), 2500, 700, SECOND),
        (Paging::Strict(1000), 2500, 1500, SECOND),
        (Paging::Strict(100), 450, 7, 1_000_000),
        (Paging::Strict(100), 300, 1, 1),
        (Paging::Inclusive(50), 330, 50, SECOND),
        (Paging::Inclusive(50), 330, 9, 1000),
        (Paging::Go, 2500, 90, SECOND),
        (Paging::Go, 2500, 2500, SECOND),
        (Paging::Strict(1000), 0, 1, SECOND),
    ] {
        assert_eq!(
            list(paging, n_pins, n_tied, tick).await,
            (n_pins, Ok(())),
            "{paging:?}, {n_tied} tied"
        );
    }
}

#[tokio::test]
async fn pins_that_paging_cannot_reach_are_an_error() {
    let (n_listed, result) = list(Paging::Strict(100), 320, 300, 1_000_000_000).await;
    assert_eq!(n_listed, 270);
    assert!(
        result
            .unwrap_err()
            .to_string()
            .starts_with("the service counts 320 pins, but its pages have only 270")
    );
}

/// Lists a service that has two faults, and pages of at most `page_len` pins.
async fn list_faulty(
    faults: [&'static str; 2],
    n_pins: usize,
    page_len: usize,
) -> (usize, Result<(), SourceError>) {
    let has = move |fault: &'static str| faults.contains(&fault);
    let n_tied = if has("long ties") { 30 } else { 2 };
    let created = move |n: usize| Time::from_unix(1_700_000_000 + (n / n_tied) as i64, 0);

    let url = source(move |query, _| {
        let mut statuses: Vec<&str> = query.get("status").split(',').collect();
        if has("first status") {
            statuses.truncate(1);
        } else if has("no list of statuses") {
            statuses = vec![query.get("status")];
        }

        let time = |name| Time::parse_rfc3339(query.get(name)).ok();
        let mut found: Vec<usize> = (0..n_pins).rev().collect();
        found.retain(|n| statuses.contains(&if n % 9 == 8 { "queued" } else { "pinned" }));
        if !has("ignores times") {
            found.retain(|n| time("before").is_none_or(|at| created(*n) < at));
            found.retain(|n| time("after").is_none_or(|at| created(*n) > at));
        }
        if has("oldest first") {
            found.reverse();
        } else if has("no order") || has("sorts only the page") {
            found.sort_by_key(|n| n * 37 % 53);
        }

        let total = found.len();
        found.truncate(query.get("limit").parse::<usize>().unwrap().min(page_len));
        if has("sorts only the page") {
            found.sort_by_key(|n| std::cmp::Reverse(*n));
        }
        let count = match faults[0] {
            "counts the page" => found.len(),
            "counts nothing" => 0,
            _ => total,
        };

        let result = |n: &usize| {
            let pin = json!({"cid": cid(*n).to_string()});
            json!({"created": created(*n).to_string(), "pin": pin})
        };
        let results: Vec<Value> = found.iter().map(result).collect();
        (
            "200 OK",
            json!({"count": count, "results": results}).to_string(),
        )
    });

    let remote = Remote::new(&url.await, String::new()).unwrap();
    let mut listing = Listing::default();
    let mut printed = Vec::new();
    let mut output = Output::new(false, &mut printed);
    let result = super::service::read(&remote, &mut listing, &mut Progress::new(&mut output)).await;
    (listing.entries().len(), result)
}

#[tokio::test]
async fn faulty_service_succeeds_only_with_all_pins() {
    for counting in ["", "counts the page", "counts nothing"] {
        for (fault, can_be_listed) in [
            ("", true),
            ("oldest first", true),
            ("no order", true),
            ("sorts only the page", true),
            ("first status", true),
            ("no list of statuses", true),
            ("long ties", false),
            ("ignores times", false),
        ] {
            for (n_pins, page_len) in [(50, 20), (50, 13), (17, 20), (3, 20)] {
                let (n_listed, result) = list_faulty([counting, fault], n_pins, page_len).await;

                let case = format!("{counting}, {fault}, {n_pins}, {page_len}: {result:?}");
                match result {
                    Ok(()) => assert_eq!(n_listed, n_pins, "{case}"),
                    Err(_) => assert!(
                        n_pins > 3 && (!can_be_listed || counting.is_empty()),
                        "{case}"
                    ),
                }
            }
        }
    }
}

#[tokio::test]
async fn changes_at_the_source_do_not_hide_unreachable_pins() {
    // Pins 0 to 10 have the same time and do not fit into one page. The five newest change after
    // the first request.
    for later in [0..11_usize, 0..21] {
        let mut pins = 0..16_usize;
        let url = source(move |query, _| {
            let created = |n: usize| Time::from_unix(1_700_000_000 + n.max(10) as i64, 0);
            let time = |name| Time::parse_rfc3339(query.get(name)).ok();
            let before = time("before");
            let after = time("after");
            let matches = |n: &usize| {
                query.get("status").contains("pinned")
                    && before.is_none_or(|at| created(*n) < at)
                    && after.is_none_or(|at| created(*n) > at)
            };
            let found: Vec<usize> = std::mem::replace(&mut pins, later.clone())
                .rev()
                .filter(matches)
                .collect();
            let result = |n: &usize| json!({"created": created(*n).to_string(), "pin": {"cid": cid(*n).to_string()}});
            let results: Vec<Value> = found.iter().take(10).map(result).collect();
            (
                "200 OK",
                json!({"count": found.len(), "results": results}).to_string(),
            )
        });
        let remote = Remote::new(&url.await, String::new()).unwrap();
        let mut listing = Listing::default();
        let mut printed = Vec::new();
        let mut output = Output::new(false, &mut printed);
        let result =
            super::service::read(&remote, &mut listing, &mut Progress::new(&mut output)).await;
        assert!(
            result
                .unwrap_err()
                .to_string()
                .starts_with("the service counts 16 pins, but its pages have only 15")
        );
    }
}

#[tokio::test]
async fn service_is_copied_after_its_rate_limit_and_the_token_stays_secret() {
    let delegate = format!("/ip4/127.0.0.1/tcp/1/p2p/{PEER}");
    let meta =
        json!({"app": "a&b", "size": 5, "pinned-for:mfs/x/1": "old", "pinned-review": "expiry"});
    let pin = json!({"cid": cid(1).to_string(), "name": "my site", "meta": meta});
    let result = json!({"requestid": "1", "pin": pin, "delegates": [delegate, delegate, "/ip4/127.0.0.1/tcp/2"]});
    let mut limited_at = None;
    let url = source(move |_, head| match limited_at {
        _ if !head.contains("Bearer right") => (
            "401 Unauthorized",
            head[head.find("Bearer").unwrap()..].to_owned(),
        ),
        None => {
            limited_at = Some(Instant::now());
            ("429 Too Many Requests\r\nRetry-After: 1", String::new())
        }
        Some(at) if at.elapsed().as_secs() < 1 => ("403 Forbidden", "too early".to_owned()),
        Some(_) => (
            "200 OK",
            json!({"count": 1, "results": [result]}).to_string(),
        ),
    })
    .await;
    let mut listing = Listing::default();
    let mut printed = Vec::new();
    let mut output = Output::new(false, &mut printed);
    let remote = Remote::new(&url, "s3cret".into()).unwrap();
    let refusal = super::service::read(&remote, &mut listing, &mut Progress::new(&mut output))
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refusal.contains("401 Unauthorized: Bearer ***") && !refusal.contains("s3cret"),
        "{refusal}"
    );

    let cluster = FakeCluster::new();
    let token = tempfile::NamedTempFile::new().unwrap();
    let (host, _guard) = serve(&cluster).await;
    std::fs::write(&token, "right\r\n").unwrap();
    let done = ctl(
        &host,
        &[
            "pin",
            "import",
            "--source-token-file",
            token.path().to_str().unwrap(),
            &url,
        ],
    )
    .await;
    assert_eq!(
        done,
        (
            0,
            "Listed: 1 | Added: 1 | Already in the pinset: 0 | Arrived: 1\n".to_owned()
        )
    );
    let options = cluster.pins().remove(0).options;
    assert_eq!(options.name, "my site");
    assert_eq!(json!(options.metadata), json!({"app": "a&b", "size": "5"}));
    assert_eq!(options.origins, Some(vec![delegate.parse().unwrap()]));
}

#[tokio::test]
async fn failed_requests_are_skipped_after_a_retry_of_status_522() {
    let result = |n: usize, status| json!({"requestid": n, "status": status, "pin": {"cid": cid(n % 2).to_string()}});
    let page = json!({"count": 3, "results": [result(0, "failed"), result(1, "failed"), result(2, "pinned")]});
    let mut statuses = ["522 Timeout"].into_iter();
    let url = source(move |_, _| (statuses.next().unwrap_or("200 OK"), page.to_string())).await;
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    let expected = format!(
        "Listed: 1 | Added: 1 | Already in the pinset: 0 | Arrived: 1\nSkipped: 1\n\
         {} |  | the request had failed at the source\n",
        cid(1)
    );
    assert_eq!(ctl(&host, &["pin", "import", &url]).await, (0, expected));
}

#[tokio::test]
async fn omissions_of_a_cluster_are_reported_and_its_failed_pins_are_imported() {
    let request = json!({
        "status": "failed",
        "pin": {"cid": cid(0).to_string()},
        "info": {"source": "IPFS cluster API"},
    });

    for (status, expected) in [
        ("200 OK", 0),
        ("200 OK\r\nX-Cluster-Mfs-Roots: 2", 4),
        ("200 OK\r\nX-Cluster-Mfs-Roots: 0", 0),
    ] {
        for n_pins in [0_usize, 1] {
            let results = vec![request.clone(); n_pins];
            let page = json!({"count": n_pins, "results": results});
            let url = source(move |_, head| {
                if head.starts_with("GET /health") {
                    return ("204 No Content", String::new());
                }
                (status, page.to_string())
            })
            .await;
            let cluster = FakeCluster::new();
            let (host, _guard) = serve(&cluster).await;

            let (code, printed) = ctl(&host, &["pin", "import", &url]).await;
            assert_eq!(code, expected, "{status}: {printed}");
            assert_eq!(cluster.pins().len(), n_pins);
        }
    }
}

#[tokio::test]
async fn import_from_a_peer_that_doubts_its_pinset_is_incomplete() {
    for (preferred_status, expected) in [
        ("200 OK", 0),
        ("200 OK\r\nX-Cluster-Omissions: pinset=unknown", 4),
        ("200 OK\r\nX-Cluster-Omissions: pinset=outdated", 4),
    ] {
        let url = source(move |_, head| {
            let status = if head.contains("omissions") {
                preferred_status
            } else {
                "200 OK"
            };
            (status, json!({"count": 0, "results": []}).to_string())
        })
        .await;
        let (host, _guard) = serve(&FakeCluster::new()).await;

        let (code, printed) = ctl(&host, &["pin", "import", &url]).await;
        assert_eq!(code, expected, "{printed}");
    }
}

#[tokio::test]
async fn replicated_mfs_of_other_peers_is_imported_from_a_proxy() {
    let url = source(|query, head| {
        let body = if query.contains("cluster-status") {
            json!({"Keys": {cid(2).to_string(): {"Type": "recursive", "Name": "mfs/beta"}}})
        } else if head.contains("/pin/ls") {
            json!({})
        } else {
            json!({"ID": PEER, "Hash": cid(1).to_string()})
        };
        ("200 OK", body.to_string())
    })
    .await;
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;

    assert_eq!(ctl(&host, &["pin", "import", "--kubo", &url]).await.0, 0);
    assert_eq!(cluster.pins().len(), 2);
}

#[test]
fn certificate_hash_of_an_origin_is_not_a_cid() {
    let hashes = [
        "uEiBLBgxezbh3pIdqhdl9C0kTpuIrR2O7tQZYgD1yS7oNoQ",
        "uEiBfWCidwhTiYYsmcmqtbw-QmwsQPW3urbQtXqRu5cMkZw",
    ];
    for (n, hash) in hashes.into_iter().enumerate() {
        let origin = format!("/ip4/192.0.2.1/udp/1/webrtc-direct/certhash/{hash}/p2p/{PEER}");
        let text = format!("{origin},{}", cid(n));

        let found: Vec<_> = super::scan::tokens(&text).map(|token| token.cid).collect();
        assert_eq!(found, [Some(cid(n))], "{text}");
    }
}

#[test]
fn typed_host_is_the_first_origin() {
    let address = |host: &str| format!("/ip4/{host}/tcp/4001/p2p/{PEER}");
    let bridges: Vec<String> = (17..40).map(|n| address(&format!("172.{n}.0.1"))).collect();
    for host in ["172.39.0.1", "192.0.2.1"] {
        assert_eq!(
            super::kubo::origins_at(host, bridges.clone())[0].to_string(),
            address(host)
        );
    }
}

#[tokio::test]
async fn unreadable_mfs_fails_the_import_unless_it_is_left_out() {
    let url = source(|_, head| {
        if head.contains("/pin/ls") {
            (
                "200 OK",
                json!({"Keys": {cid(1).to_string(): {"Type": "recursive"}}}).to_string(),
            )
        } else {
            ("403 Forbidden", String::new())
        }
    });
    let url = url.await;
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    let (code, printed) = ctl(&host, &["pin", "import", "--kubo", &url]).await;
    assert!(
        code == 4 && printed.contains("Arrived: 1") && printed.contains("--no-mfs"),
        "{printed}"
    );
    assert_eq!(
        ctl(&host, &["pin", "import", "--kubo", "--no-mfs", &url])
            .await
            .0,
        0
    );
}

#[tokio::test]
async fn kubo_pins_keep_their_names_and_modes_and_the_mfs_is_pinned() {
    let url = source(|query, _| {
        let body = match query.get("type") {
            "" => json!({"ID": PEER, "Addresses": null, "Hash": cid(10).to_string()}),
            kind => {
                json!({"Keys": {cid(kind.len()).to_string(): {"Type": kind, "Name": format!("a {kind}")}}})
            }
        };
        ("200 OK", body.to_string())
    });
    let address = url
        .await
        .replace("http://127.0.0.1:", "/ip4/127.0.0.1/tcp/");
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    assert_eq!(
        ctl(&host, &["pin", "import", "--dry-run", &address])
            .await
            .1
            .lines()
            .count(),
        3
    );
    assert!(cluster.pins().is_empty());
    assert_eq!(ctl(&host, &["pin", "import", &address]).await.0, 0);
    let pins: Vec<_> = cluster
        .pins()
        .into_iter()
        .map(|pin| (pin.options.name, pin.options.mode))
        .collect();
    assert_eq!(
        pins[..2],
        [
            ("a direct".into(), PinMode::Direct),
            ("a recursive".into(), PinMode::Recursive)
        ]
    );
    assert_eq!(pins[2], ("MFS of 127.0.0.1".into(), PinMode::Recursive));
}

#[tokio::test]
async fn response_in_another_format_is_not_an_empty_list_of_pins() {
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    for (body, expected) in [("{}", 0), (r#"{"Message": "busy", "Type": "error"}"#, 1)] {
        let url = source(move |_, _| ("200 OK", body.to_owned())).await;
        let (code, printed) = ctl(&host, &["pin", "import", "--kubo", "--no-mfs", &url]).await;
        assert_eq!(code, expected, "{printed}");
    }
}

#[tokio::test]
async fn gateway_on_localhost_is_asked_by_address_and_not_for_inlined_content() {
    let gateway = source(|_, head| {
        if head.contains("localhost") {
            ("400 Bad Request", "asked by name".to_owned())
        } else {
            ("404 Not Found", "asked by address".to_owned())
        }
    });
    let gateway = gateway.await.replace("127.0.0.1", "localhost");
    let list = tempfile::NamedTempFile::new().unwrap();
    let inlined_file = "bafyaaeqkcaeaeeqkbj753qrog7vpaw3udafa";
    std::fs::write(
        &list,
        format!("{inlined_file}\nQmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN"),
    )
    .unwrap();
    let cluster = FakeCluster::new();
    let (host, _guard) = serve(&cluster).await;
    let path = list.path().to_str().unwrap();
    let (code, printed) = ctl(
        &host,
        &["pin", "import", "--no-wait", "--gateway", &gateway, path],
    )
    .await;
    assert!(
        code == 4 && printed.contains("Added: 1") && printed.contains("asked by address"),
        "{printed}"
    );
}

#[tokio::test]
async fn url_that_is_no_pinning_service_suggests_the_kubo_flag() {
    let url = source(|_, _| ("404 Not Found", "404 page not found".to_owned())).await;
    let mut listing = Listing::default();
    let mut printed = Vec::new();
    let mut output = Output::new(false, &mut printed);
    let remote = Remote::new(&url, String::new()).unwrap();
    let mut progress = Progress::new(&mut output);
    let as_service = super::service::read(&remote, &mut listing, &mut progress)
        .await
        .unwrap_err()
        .to_string();
    let as_kubo = super::kubo::read(&remote, true, &mut listing, &mut progress)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        as_service.contains("--kubo") && !as_kubo.contains("--kubo"),
        "{as_service}\n{as_kubo}"
    );
}

#[tokio::test]
async fn sharded_pin_is_not_waited_for_if_the_peer_cannot_count_its_shards() {
    let cluster = FakeCluster::new();
    cluster.insert_pin(Pin {
        pin_type: PinType::Meta,
        reference: Some(cid(2)),
        ..Pin::new(cid(1))
    });
    // The root is allocated to no peer.
    let row = json!({"peername": "alpha", "status": "remote"});
    cluster.insert_info(
        serde_json::from_value(json!({"cid": cid(1).to_string(), "peer_map": {PEER: row}}))
            .unwrap(),
    );
    let (host, _guard) = serve(&cluster).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, cid(1).to_string()).unwrap();
    let done = ctl(
        &host,
        &[
            "pin",
            "import",
            "--wait-timeout",
            "1s",
            file.path().to_str().unwrap(),
        ],
    )
    .await;
    assert_eq!(
        done,
        (
            0,
            "Listed: 1 | Added: 0 | Already in the pinset: 1 | Arrived: 1\n".to_owned()
        )
    );
}

#[tokio::test]
async fn existing_pin_that_has_expired_is_pinned_again() {
    let cluster = FakeCluster::new();
    let options = PinOptions {
        name: "old".into(),
        expire_at: Time::from_unix(1, 0),
        ..PinOptions::default()
    };
    cluster.insert_pin(Pin::with_options(cid(1), options));
    let (host, _guard) = serve(&cluster).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, cid(1).to_string()).unwrap();
    assert_eq!(
        ctl(
            &host,
            &["pin", "import", "--no-wait", file.path().to_str().unwrap()]
        )
        .await
        .0,
        0
    );
    let kept = cluster.pins().remove(0).options;
    assert_eq!(
        (kept.name.as_str(), kept.expire_at.is_zero()),
        ("old", true)
    );
}

#[tokio::test]
async fn existing_pins_are_kept_and_failures_are_listed() {
    let cluster = FakeCluster::new();
    let named = |n, mode| {
        let mut options = PinOptions {
            name: format!("old {n}"),
            mode,
            ..PinOptions::default()
        };
        options.set_factors((-1, -1));
        Pin::with_options(cid(n), options)
    };
    cluster.insert_pin(named(1, PinMode::Recursive));
    cluster.insert_pin(named(2, PinMode::Direct));
    let lost = parse_cid("QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN").unwrap();
    let row = json!({"peername": "alpha", "status": "pin_error", "error": "no provider"});
    cluster.insert_info(
        serde_json::from_value(json!({"cid": lost.to_string(), "peer_map": {PEER: row}})).unwrap(),
    );
    let (host, _guard) = serve(&cluster).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        format!(
            "{} new\n{} new\n{} new\n{lost} gone\ntypo\n",
            cid(1),
            cid(2),
            cid(3)
        ),
    )
    .unwrap();
    let expected = format!(
        "Listed: 4 | Added: 2 | Already in the pinset: 2 | Arrived: 3\nDid not arrive:\n\
         line 5 |  | \"typo\" is not a CID\n{lost} | gone | replicas: 0; alpha: no provider\n"
    );
    let line = ["pin", "import", "-r", "1", file.path().to_str().unwrap()];
    assert_eq!(ctl(&host, &line).await, (4, expected));
    for (n, name, factor) in [(1, "old 1", -1), (2, "old 2", -1), (3, "new", 1)] {
        let options = cluster
            .pins()
            .into_iter()
            .find(|pin| pin.cid == cid(n))
            .unwrap()
            .options;
        assert_eq!(
            (&*options.name, options.mode, options.factors()),
            (name, PinMode::Recursive, (factor, factor))
        );
    }
    let (_, again) = ctl(&host, &[&line[..], &["--no-wait"]].concat()).await;
    assert!(
        again.starts_with(
            "Listed: 4 | Added: 0 | Already in the pinset: 4 | Arrived: not checked\n"
        ),
        "{again}"
    );
}
