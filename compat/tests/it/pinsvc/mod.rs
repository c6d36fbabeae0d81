//! Tests of the Pinning Service API against a fake cluster, including recordings of ipfs-cluster
//! 1.1.6.

mod specification;

use std::collections::BTreeSet;
use std::path::Path;

use cluster_compat::api;
use cluster_compat::config::HttpApi;
use cluster_compat::go::time::Time;
use cluster_compat::testing::cluster::PEER;
use cluster_compat::testing::golden::{self, Answer, Data, Step};
use cluster_compat::testing::served::Served;
use cluster_compat::types::{
    Cid, GlobalPinInfo, Metric, Pin, PinOptions, parse_cid, parse_peer_id,
};
use serde_json::Value;

const CID: &str = "QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq";
const OTHER: &str = "QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmb";

fn text(data: &Data) -> &str {
    data.text()
}

/// Loads a recorded HTTP session. Returns its Pinning Service API exchanges, each with a flag that
/// says whether the order of its results may vary, and the pin statuses from its REST API
/// responses.
fn fixture(name: &str) -> (Vec<(Step, bool)>, Vec<GlobalPinInfo>) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../fixtures/pinsvc")
        .join(name);
    let recording: Value = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    let mut steps = Vec::new();
    let mut infos = Vec::new();
    for value in recording["steps"].as_array().unwrap() {
        let step: Step = serde_json::from_value(value.clone()).unwrap();
        if value["to"] == "rest" {
            infos.push(serde_json::from_str(text(&step.answer.body)).unwrap());
        } else {
            steps.push((step, value["unordered"] == true));
        }
    }
    (steps, infos)
}

/// Sorts the results in a response by request id, so that their order does not affect the
/// comparison.
fn sort_results(mut response: Answer) -> Answer {
    let body: Option<Value> = serde_json::from_str(text(&response.body)).ok();
    if let Some(results) = body.as_ref().and_then(|body| body["results"].as_array()) {
        let mut results = results.clone();
        results.sort_by_key(|result| result["requestid"].to_string());
        let results: Vec<String> = results.iter().map(Value::to_string).collect();
        response.body = Data::Text(format!(
            "{} {}",
            body.as_ref().unwrap()["count"],
            results.join("\n")
        ));
        response.chunks.clear();
    }
    response
}

/// Replays the steps of a recording that `wanted` selects, and compares every response.
async fn replay(server: &Served, name: &str, wanted: impl Fn(&Step) -> bool) {
    // The recordings have no delegates, so the fake must not report addresses of its daemon.
    server.fake.fail("id", api::Error::internal("no daemon"));
    let mut differences = Vec::new();
    let mut n_steps = 0;
    for (step, is_unordered) in fixture(name).0.into_iter().filter(|(step, _)| wanted(step)) {
        n_steps += 1;
        let mut actual = server.exchange(&step).await;
        let mut expected = step.ours.as_ref().unwrap_or(&step.answer).clone();
        if is_unordered {
            expected = sort_results(expected);
            actual = sort_results(actual);
        }
        let expected = golden::comparable(&expected, false);
        let actual = golden::comparable(&actual, false);
        if expected != actual {
            let method = &step.method;
            let target = &step.target;
            let expected = expected.join("\n    ");
            let actual = actual.join("\n    ");
            differences.push(format!(
                "{method} {target}\n  expected:\n    {expected}\n  actual:\n    {actual}"
            ));
        }
    }
    assert!(n_steps > 0, "{name}: no step was selected");
    let n = differences.len();
    assert!(
        n == 0,
        "{name}: {n} of {n_steps} differ\n{}",
        differences.join("\n")
    );
}

#[tokio::test]
async fn pin_lifecycle_matches_recording() {
    // Skip the recorded requests that involve the pin created through the REST API, because the
    // fake cluster does not have that pin.
    let is_in_fake = |step: &Step| {
        !step
            .target
            .contains("QmSXeay8qJE8RCK7uHgBLaH37uNBxfV2TTET5c3LHyopv7")
    };
    replay(
        &Served::pinsvc(&HttpApi::pinsvc()).await,
        "add-get-delete.json",
        |step| is_in_fake(step) && !text(&step.answer.body).contains("by REST"),
    )
    .await;
}

#[tokio::test]
async fn body_validation_matches_recording() {
    replay(
        &Served::pinsvc(&HttpApi::pinsvc()).await,
        "bodies-refused.json",
        |_| true,
    )
    .await;
}

#[tokio::test]
async fn bad_parameters_routes_and_methods_are_as_recorded() {
    replay(
        &Served::pinsvc(&HttpApi::pinsvc()).await,
        "errors.json",
        |_| true,
    )
    .await;
}

#[tokio::test]
async fn every_filter_of_a_list_is_as_recorded() {
    replay(
        &Served::pinsvc(&HttpApi::pinsvc()).await,
        "list-filters.json",
        |_| true,
    )
    .await;
}

#[tokio::test]
async fn replaced_pins_are_as_recorded() {
    replay(
        &Served::pinsvc(&HttpApi::pinsvc()).await,
        "replace.json",
        |_| true,
    )
    .await;
}

#[tokio::test]
async fn lists_by_age_are_as_recorded() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    let pins = [
        (
            "QmUB9Nr7RpqNYQpyh4W9r3RQNttiPQ6BQ9iQLkw9LztJFz",
            "early",
            11,
        ),
        (
            "QmapoNeQhJxjMDWstx27etyxMNLU4MtkDk8BMfyHRao8P8",
            "middle",
            12,
        ),
        ("QmSXeay8qJE8RCK7uHgBLaH37uNBxfV2TTET5c3LHyopv7", "late", 13),
    ];
    for (cid, name, second) in pins {
        let created = Time::parse_rfc3339(&format!("2026-11-21T15:08:{second}Z")).unwrap();
        server
            .fake
            .insert_pin(pin(parse_cid(cid).unwrap(), name, created));
    }
    let is_list = |step: &Step| step.target.starts_with("/pins?");
    replay(&server, "before-and-after.json", |step| {
        is_list(step) && !text(&step.answer.body).contains("early again")
    })
    .await;
}

#[tokio::test]
async fn failed_and_pending_pins_are_as_recorded() {
    for name in ["failed.json", "statuses.json"] {
        let server = Served::pinsvc(&HttpApi::pinsvc()).await;
        let (steps, infos) = fixture(name);
        let info = infos.into_iter().next().unwrap();
        let id = format!("\"requestid\":\"{}\"", info.cid.unwrap());
        let options = PinOptions {
            name: info.name.clone(),
            metadata: info.metadata.clone(),
            origins: info.origins.clone(),
            ..PinOptions::default()
        };
        server.fake.insert_pin(Pin {
            timestamp: info.created,
            ..Pin::with_options(info.cid.unwrap(), options)
        });
        server.fake.insert_info(info);
        // Replay the recorded requests only up to the first DELETE, because the fake cluster would
        // continue to report the status of the deleted pin.
        let n_before = steps
            .iter()
            .take_while(|(step, _)| step.method != "DELETE")
            .count();
        let targets: BTreeSet<String> = steps[..n_before]
            .iter()
            .map(|(step, _)| step.target.clone())
            .collect();
        replay(&server, name, |step| {
            let body = text(&step.answer.body);
            let is_relevant = body.contains(&id) || step.target.contains("status=queued");
            step.method == "GET" && targets.contains(&step.target) && is_relevant
        })
        .await;
    }
}

fn pin(cid: Cid, name: &str, created: Time) -> Pin {
    let options = PinOptions {
        name: name.into(),
        ..PinOptions::default()
    };
    Pin {
        timestamp: created,
        ..Pin::with_options(cid, options)
    }
}

fn request(method: &str, target: &str, body: Option<&str>) -> Step {
    let body = body.map(|body| Data::Text(body.into()));
    Step {
        body,
        ..Step::request(method, target)
    }
}

/// Sends a request and returns the response's status and body.
async fn send(server: &Served, method: &str, target: &str, body: Option<&str>) -> (u16, String) {
    let response = server.exchange(&request(method, target, body)).await;
    (response.status, text(&response.body).to_owned())
}

fn error_body(reason: &str) -> String {
    format!(
        "{{\"error\":{{\"reason\":{}}}}}\n",
        serde_json::to_string(reason).unwrap()
    )
}

#[tokio::test]
async fn body_without_cid_is_rejected() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    for target in ["/pins".to_owned(), format!("/pins/{CID}")] {
        for body in ["null", "{}", r#"{"cid":null}"#, r#"{"name":"n"}"#] {
            let expected = (
                400,
                error_body("error decoding request body: cid is missing"),
            );
            assert_eq!(
                send(&server, "POST", &target, Some(body)).await,
                expected,
                "{target} {body}"
            );
        }
    }
    let long = format!("{{\"name\":\"{}\"}}", "n".repeat(1 << 20));
    let response = server
        .exchange(&request("POST", "/pins", Some(&long)))
        .await;
    assert_eq!(response.status, 400);
    assert!(
        text(&response.body).starts_with("{\"error\":{\"reason\":\"error decoding request body: ")
    );
    assert_eq!(server.fake.calls(), Vec::<String>::new());
}

#[tokio::test]
async fn invalid_request_id_is_rejected() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    let expected = (
        400,
        error_body("error decoding requestID: invalid cid: cid too short"),
    );
    let body = format!("{{\"cid\":\"{CID}\"}}");
    for (method, body) in [
        ("POST", Some(body.as_str())),
        ("GET", None),
        ("DELETE", None),
    ] {
        assert_eq!(
            send(&server, method, "/pins/x", body).await,
            expected,
            "{method}"
        );
    }
    assert_eq!(server.fake.calls(), Vec::<String>::new());
}

#[tokio::test]
async fn replacing_a_pin_with_itself_updates_it_in_place() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    let body = format!(r#"{{"cid":"{CID}","name":"new","meta":{{"a":"b"}}}}"#);
    let target = format!("/pins/{CID}");
    assert_eq!(
        send(&server, "POST", &target, Some(&body)).await,
        (404, error_body("pin is not part of the pinset"))
    );
    server
        .fake
        .insert_pin(pin(parse_cid(CID).unwrap(), "old", Time::from_unix(1, 0)));
    let (status, response) = send(&server, "POST", &target, Some(&body)).await;
    assert_eq!(status, 202, "{response}");
    let pins = server.fake.pins();
    assert_eq!((pins.len(), pins[0].options.name.as_str()), (1, "new"));
    assert_eq!(pins[0].options.pin_update, None);
    assert!(!server.fake.calls().contains(&"unpin".to_owned()));
}

#[tokio::test]
async fn failures_keep_their_status() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    let cid = parse_cid(CID).unwrap();
    let body = format!("{{\"cid\":\"{CID}\"}}");
    for (error, status) in [
        (api::Error::internal("a <b>"), 500),
        (api::Error::not_found(), 404),
        (api::Error::bad_request("c"), 400),
    ] {
        for cid in [cid, parse_cid(OTHER).unwrap()] {
            server.fake.insert_pin(pin(cid, "", Time::from_unix(1, 0)));
        }
        let reason = error
            .message
            .replace('<', "\\u003c")
            .replace('>', "\\u003e");
        let expected = (
            status,
            format!("{{\"error\":{{\"reason\":\"{reason}\"}}}}\n"),
        );
        for (call, method, target, body) in [
            ("allocations", "GET", "/pins".to_owned(), None),
            ("allocations", "GET", "/pins?limit=100000".to_owned(), None),
            ("status", "GET", format!("/pins?cid={CID}"), None),
            ("status", "GET", format!("/pins/{CID}"), None),
            ("unpin", "DELETE", format!("/pins/{CID}"), None),
            ("pin", "POST", "/pins".to_owned(), Some(body.as_str())),
            ("pin", "POST", format!("/pins/{OTHER}"), Some(body.as_str())),
        ] {
            server.fake.fail(call, error.clone());
            assert_eq!(
                send(&server, method, &target, body).await,
                expected,
                "{method} {target}"
            );
        }
        let several = format!("/pins?cid={CID},{OTHER}&limit=2");
        let (_, response) = send(&server, "GET", &several, None).await;
        assert!(
            response.contains(&format!("{reason}; {reason}")),
            "{response}"
        );
        let (code, response) =
            send(&server, "GET", &format!("/pins?cid={CID}&limit=0"), None).await;
        assert_eq!(
            (code, response.as_str()),
            (200, "{\"count\":1,\"results\":[]}\n")
        );
    }
    server.fake.insert_pin(pin(cid, "", Time::from_unix(1, 0)));
    server
        .fake
        .fail_late("status_all", api::Error::internal("late"));
}

#[tokio::test]
async fn delegates_are_the_daemons_of_allocated_peers() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    let addr = "/ip4/1.2.3.4/tcp/4001/p2p/12D3KooWLktuTSPdVMTXRDYxZKMHY3gAcw5ThNBwDu5yis2yZ8j3";
    for (peer, value) in [
        (
            PEER,
            format!("{{\"peer_name\":\"a\",\"ipfs_addresses\":[\"{addr}\",\"?\"]}}"),
        ),
        (
            "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM",
            "not json".into(),
        ),
    ] {
        let peer = Some(parse_peer_id(peer).unwrap());
        server.fake.insert_metric(Metric {
            name: "ping".into(),
            peer,
            value,
            valid: true,
            ..Metric::default()
        });
    }
    let body = format!("{{\"cid\":\"{CID}\"}}");
    let (status, response) = send(&server, "POST", "/pins", Some(&body)).await;
    assert_eq!(status, 202);
    assert!(
        response.contains(&format!("\"delegates\":[\"{addr}\"]")),
        "{response}"
    );
}

fn cid_of(n: u32) -> Cid {
    let hash = multihash::Multihash::wrap(0, &n.to_be_bytes()).unwrap();
    Cid::new_v1(0x55, hash)
}

/// Fetches one page of pins and returns `(count, [(requestid, created)])`.
async fn page(server: &Served, query: &str) -> (u64, Vec<(String, String)>) {
    let (status, body) = send(server, "GET", &format!("/pins?{query}"), None).await;
    assert_eq!(status, 200, "{query}: {body}");
    let body: Value = serde_json::from_str(&body).unwrap();
    let of = |result: &Value, key: &str| result[key].as_str().unwrap().to_owned();
    let results = body["results"].as_array().unwrap();
    let results = results
        .iter()
        .map(|result| (of(result, "requestid"), of(result, "created")))
        .collect();
    (body["count"].as_u64().unwrap(), results)
}

/// Fetches all pages of a pin listing as a client does: each request passes the previous page's
/// last `created` time, truncated by `cut`, as `before`.
async fn page_through(server: &Served, query: &str, cut: impl Fn(&str) -> String) -> Vec<String> {
    let mut seen = Vec::new();
    let mut before = String::new();
    loop {
        let (count, results) = page(server, &format!("{query}&before={before}")).await;
        seen.extend(results.iter().map(|(id, _)| id.clone()));
        let created: Vec<&String> = results.iter().map(|(_, created)| created).collect();
        assert!(created.windows(2).all(|pair| {
            Time::parse_rfc3339(pair[0]).unwrap() >= Time::parse_rfc3339(pair[1]).unwrap()
        }));
        if count == results.len() as u64 {
            return seen;
        }
        before = cut(&results.last().unwrap().1);
    }
}

/// Returns a function that truncates a timestamp to `n_digits` fractional digits.
fn truncate_to(n_digits: usize) -> impl Fn(&str) -> String {
    move |created| {
        let (second, rest) = created.split_once('.').unwrap();
        let digits: String = rest
            .chars()
            .take_while(char::is_ascii_digit)
            .take(n_digits)
            .collect();
        format!("{second}.{digits}Z")
    }
}

#[tokio::test]
async fn pagination_lists_each_pin_once_despite_equal_timestamps() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    for n in 0..1200 {
        // Most pins share the same creation second, as after an import, and some have no timestamp.
        let created = match n % 50 {
            0 => Time::from_unix(1_700_000_000 + i64::from(n), 0),
            1..=5 => Time::ZERO,
            _ => Time::from_unix(1_700_000_000, 0),
        };
        server.fake.insert_pin(pin(cid_of(n), "", created));
    }
    let all: BTreeSet<String> = (0..1200).map(|n| cid_of(n).to_string()).collect();
    for (query, n_digits) in [
        ("limit=7", 9),
        ("limit=100", 9),
        ("limit=100", 6),
        ("limit=10", 3),
        ("limit=999", 3),
    ] {
        let n_before = server
            .fake
            .calls()
            .iter()
            .filter(|call| *call == "allocations")
            .count();
        let seen = page_through(&server, query, truncate_to(n_digits)).await;
        assert_eq!(seen.len(), 1200, "{query}, {n_digits} digits");
        assert_eq!(seen.into_iter().collect::<BTreeSet<_>>(), all, "{query}");
        let n_scans = server
            .fake
            .calls()
            .iter()
            .filter(|call| *call == "allocations")
            .count()
            - n_before;
        // The server scans all pins for the first page. For later pages it scans again only if that
        // is cheaper than querying the remaining pins one by one.
        assert!(n_scans <= 9, "{query}: {n_scans} full scans");
    }
}

#[tokio::test]
async fn cid_lists_are_filtered_and_paginated() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    let second = Time::from_unix(1_700_000_000, 0);
    for n in 0..25 {
        server
            .fake
            .insert_pin(pin(cid_of(n), if n < 12 { "one" } else { "other" }, second));
    }
    let list = |range: std::ops::Range<u32>| {
        let cids: Vec<String> = range.map(|n| cid_of(n).to_string()).collect();
        format!("cid={}", cids.join(","))
    };
    // Request eleven CIDs, one more than the default page size, so that the listing needs a second
    // page.
    let seen = page_through(&server, &list(0..11), truncate_to(9)).await;
    assert_eq!(seen.len(), 11);
    let seen: BTreeSet<String> = page_through(
        &server,
        &format!("{}&limit=4&name=one", list(0..25)),
        truncate_to(3),
    )
    .await
    .into_iter()
    .collect();
    assert_eq!(seen, (0..12).map(|n| cid_of(n).to_string()).collect());
    let one = list(3..4);
    for (filter, count) in [
        ("", 1),
        ("&status=failed", 0),
        ("&status=pinned", 1),
        ("&status=pinning,queued", 0),
        ("&name=other", 0),
        ("&name=ON&match=ipartial", 1),
        ("&meta={\"a\":\"b\"}", 0),
        ("&after=2023-11-15T00:00:00Z", 0),
        ("&before=2023-11-14T00:00:00Z", 0),
        ("&before=2023-11-15T00:00:00Z&after=2023-11-14T00:00:00Z", 1),
    ] {
        assert_eq!(
            page(&server, &format!("{one}{filter}")).await.0,
            count,
            "{filter}"
        );
    }
}

#[tokio::test]
async fn badly_escaped_filter_is_refused() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    for (query, expected) in [
        ("name=100%", 400),
        ("name=a;b", 400),
        ("limit=5&status=failed;queued", 400),
        ("meta=%zz", 400),
        ("name=100%25%3B", 200),
        ("unknown=%", 200),
    ] {
        let (status, body) = send(&server, "GET", &format!("/pins?{query}"), None).await;
        assert_eq!(status, expected, "{query}: {body}");
    }
}

#[tokio::test]
async fn creation_time_is_the_same_in_all_responses() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    let body = format!("{{\"cid\":\"{CID}\"}}");
    let created = |text: &str| {
        let response: Value = serde_json::from_str(text).unwrap();
        let status = response["results"].get(0).unwrap_or(&response);
        status["created"].as_str().unwrap().to_owned()
    };
    let submitted = created(&send(&server, "POST", "/pins", Some(&body)).await.1);
    for target in [
        format!("/pins/{CID}"),
        "/pins".into(),
        format!("/pins?cid={CID}"),
        "/pins?limit=1000000".into(),
    ] {
        assert_eq!(
            created(&send(&server, "GET", &target, None).await.1),
            submitted,
            "{target}"
        );
    }
}

#[tokio::test]
async fn pagination_works_without_a_cached_listing() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    for n in 0..300 {
        server
            .fake
            .insert_pin(pin(cid_of(n), "", Time::from_unix(1_700_000_000, 0)));
    }
    let mut seen = Vec::new();
    let mut before = String::new();
    loop {
        // Each request has a different filter that matches all pins, so the server cannot reuse a
        // cached listing.
        let query = format!(
            "limit=20&match=partial&before={before}&meta={{\"n{}\":\"\"}}",
            seen.len()
        );
        let (count, results) = page(&server, &query).await;
        assert_eq!(count, 300 - seen.len() as u64);
        seen.extend(results.iter().map(|(id, _)| id.clone()));
        if count == results.len() as u64 {
            break;
        }
        before = results.last().unwrap().1.clone();
    }
    assert_eq!(seen.iter().collect::<BTreeSet<_>>().len(), 300);
    assert_eq!(seen.len(), 300);
}

#[tokio::test]
async fn list_fails_if_the_status_of_a_pin_fails() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    let created = Time::from_unix(1, 0);
    server.fake.insert_pin(pin(cid_of(0), "", created));
    server.fake.fail("status", api::Error::internal("broken"));

    let (code, response) = send(&server, "GET", "/pins", None).await;
    assert_eq!(code, 500);
    assert!(response.contains("broken"), "{response}");
}

#[tokio::test]
async fn later_pages_omit_pins_removed_after_the_first_page() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    for n in 0..30 {
        server.fake.insert_pin(pin(
            cid_of(n),
            "",
            Time::from_unix(1_700_000_000 + i64::from(n), 0),
        ));
    }
    let (count, results) = page(&server, "limit=2").await;
    assert_eq!((count, results.len()), (30, 2));
    for n in [27, 25, 3] {
        let target = format!("/pins/{}", cid_of(n));
        assert_eq!(send(&server, "DELETE", &target, None).await.0, 202);
    }
    let n_scans = || {
        server
            .fake
            .calls()
            .iter()
            .filter(|call| *call == "allocations")
            .count()
    };
    let next = |last: &(String, String)| format!("limit=2&before={}", last.1);
    let (count, results) = page(&server, &next(&results[1])).await;
    // The server notices that a pin was removed only when it serves the page that would contain the
    // pin. The total count therefore still includes pin 3, which was removed but belongs to a later
    // page.
    assert_eq!((count, results.len(), n_scans()), (26, 2, 1));
    assert_eq!(results[0].0, cid_of(26).to_string());
    assert_eq!(results[1].0, cid_of(24).to_string());
    let again = next(&results[1]);
    let (count, results) = page(&server, &again).await;
    assert_eq!(
        (count, results[0].0.clone(), n_scans()),
        (24, cid_of(23).to_string(), 1)
    );
    // Requesting the same page a second time makes the server scan all pins again.
    let (count, results) = page(&server, &again).await;
    assert_eq!(
        (count, results[0].0.clone(), n_scans()),
        (23, cid_of(23).to_string(), 2)
    );
}

#[tokio::test]
async fn large_limits_return_all_pins_or_the_newest() {
    let server = Served::pinsvc(&HttpApi::pinsvc()).await;
    for n in 0..3000 {
        server.fake.insert_pin(pin(
            cid_of(n),
            "n",
            Time::from_unix(1_700_000_000 + i64::from(n), 0),
        ));
    }
    let (count, results) = page(&server, "limit=18446744073709551615").await;
    assert_eq!((count, results.len()), (3000, 3000));
    let (count, results) = page(&server, "limit=1500").await;
    assert_eq!((count, results.len()), (3000, 1500));
    let newest: BTreeSet<String> = (1500..3000).map(|n| cid_of(n).to_string()).collect();
    assert_eq!(
        results
            .into_iter()
            .map(|(id, _)| id)
            .collect::<BTreeSet<_>>(),
        newest
    );
    let (count, results) = page(&server, "limit=5000&name=x").await;
    assert_eq!((count, results.len()), (0, 0));
}

#[tokio::test]
async fn only_authenticated_users_get_tokens() {
    let mut config = HttpApi::pinsvc();
    config.basic_auth_credentials = Some([("user".into(), "secret".into())].into());
    let server = Served::pinsvc(&config).await;
    let with = |method: &str, target: &str, credentials: &str| {
        let headers = vec![("Authorization".to_owned(), credentials.to_owned())];
        Step {
            headers,
            ..request(method, target, None)
        }
    };
    assert_eq!(
        send(&server, "GET", "/pins", None).await,
        (401, error_body("unauthorized: no auth provided"))
    );
    let response = server.exchange(&with("GET", "/pins", "Bearer x")).await;
    assert_eq!(
        (response.status, text(&response.body)),
        (401, error_body("unauthorized: invalid token").as_str())
    );
    // The Basic credentials are `user:secret` in base64.
    let response = server
        .exchange(&with("POST", "/token", "Basic dXNlcjpzZWNyZXQ="))
        .await;
    let token: Value = serde_json::from_str(text(&response.body)).unwrap();
    let bearer = format!("Bearer {}", token["token"].as_str().unwrap());
    let response = server.exchange(&with("GET", "/pins", &bearer)).await;
    assert_eq!(
        (response.status, text(&response.body)),
        (200, "{\"count\":0,\"results\":[]}\n")
    );
}

#[tokio::test]
async fn pin_that_its_peers_have_not_processed_is_queued() {
    use cluster_compat::types::TrackerStatus;
    for status in [
        TrackerStatus::UNPINNED,
        TrackerStatus::REMOTE,
        TrackerStatus::UNEXPECTEDLY_UNPINNED,
    ] {
        let server = Served::pinsvc(&HttpApi::pinsvc()).await;
        let mut info = fixture("failed.json").1.remove(0);
        for (peer, row) in info.peer_map.clone().iter() {
            let mut row = row.clone();
            row.status = status;
            info.peer_map.insert(peer.clone(), row);
        }
        let mut pin = pin(info.cid.unwrap(), "", info.created);
        pin.options.set_factors((-1, -1));
        let target = format!("/pins/{}", pin.cid);
        server.fake.insert_pin(pin);
        server.fake.insert_info(info);
        let (code, response) = send(&server, "GET", &target, None).await;
        assert!(
            code == 200 && response.contains("queued"),
            "{status:?}: {response}"
        );
    }
}
