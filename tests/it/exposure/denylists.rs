//! Tries denied content on every route and command, as the route tables list them.

use std::collections::BTreeSet;
use std::fs;

use cluster_compat::access::rpc_commands;
use cluster_compat::pinsvc::PinSvc;
use cluster_compat::rest::Rest;
use futures::{StreamExt as _, stream};
use serde_json::json;
use test_support::{Members, Peer, eventually};

use super::init_members;
use crate::apis::publish::run;
use crate::proxy::cluster::{add, command};

/// What every file of these tests starts with, as text and in base64.
const MARKS: [&str; 2] = ["CONTENT-MARK", "Q09OVEVOVC1NQVJL"];

/// Parts of the names of commands that would remove the content, or that never end.
const UNTRIED: [&str; 7] = [
    "/rm", "/gc", "/mv", "/update", "shutdown", "log/tail", "/events",
];

/// A request, by its socket, method and target.
type Attempt = (&'static str, &'static str, String);

/// Returns a request to every route and command, with each way to name a file.
fn attempts(cid: &str) -> Vec<(String, Attempt)> {
    let mut attempts = Vec::new();
    let rest = Rest::permissions().map(|(method, pattern, _)| ("rest", method, pattern));
    let pinsvc = PinSvc::permissions().map(|(method, pattern, _)| ("pinsvc", method, pattern));
    for (socket, _, pattern) in rest.chain(pinsvc).filter(|(_, method, _)| *method == "GET") {
        let fill = |segment: &'static str| {
            if segment.starts_with('{') {
                cid
            } else {
                segment
            }
        };
        let path = pattern.split('/').map(fill).collect::<Vec<_>>().join("/");
        for query in [
            "",
            "format=raw",
            "format=car",
            &format!("format=car&blocks={cid}"),
        ] {
            attempts.push((
                pattern.to_owned(),
                (socket, "GET", format!("{path}?{query}")),
            ));
        }
    }

    for (name, _) in rpc_commands() {
        for query in [
            format!("arg={cid}&offline=true"),
            format!("arg={cid}"),
            format!("arg=/{cid}"),
        ] {
            let target = format!("/api/v0/{name}?{query}&timeout=5s");
            attempts.push((name.to_owned(), ("proxy", "POST", target)));
        }
    }

    attempts.retain(|(name, _)| !UNTRIED.iter().any(|part| name.contains(part)));
    attempts
}

/// Returns the routes and commands that return the content of a file to a token.
async fn serving(peer: &Peer, token: &str, cid: &str, only: Option<&str>) -> BTreeSet<String> {
    let mut attempts = attempts(cid);
    attempts.retain(|(_, (_, _, target))| only.is_none_or(|part| target.contains(part)));

    let responses = stream::iter(attempts).map(async |(name, (socket, method, target))| {
        let request = peer
            .client(socket)
            .request(method.parse().unwrap(), format!("http://peer{target}"));
        // An administrator may archive denied content through the REST API.
        let request = if socket == "proxy" {
            request
        } else {
            request.bearer_auth(token)
        };

        let mut response = request.send().await.unwrap();
        let mut body = Vec::new();
        while let Ok(Some(chunk)) = response.chunk().await {
            body.extend_from_slice(&chunk);
        }
        let body = String::from_utf8_lossy(&body);
        MARKS.iter().any(|mark| body.contains(mark)).then_some(name)
    });
    responses
        .buffer_unordered(32)
        .filter_map(std::future::ready)
        .collect()
        .await
}

async fn start() -> Members {
    let mut members = init_members(2, |at, config| {
        if at == 0 {
            config["ipfs_connector"]["network"] = json!({ "denylists": ["lists"] });
        }
    })
    .await;

    let peer = &members.peers[0];
    let socket = format!("/unix{}", peer.path("pinsvc").display());
    peer.reconfigure(|config| {
        config["api"]["pinsvcapi"] = json!({ "http_listen_multiaddress": socket });
    });
    fs::create_dir_all(peer.path("lists/court")).unwrap();

    members.start_and_wait_for_metrics(&[0, 1]).await;
    members
}

async fn wait_for_health(peer: &Peer, text: &str) {
    let is_reported = async || {
        peer.rest("GET", "/health/summary")
            .await
            .text()
            .contains(text)
    };
    eventually(text, is_reported).await.unwrap();
}

async fn wait_for_denial(peer: &Peer, cid: &str, is_denied: bool) {
    let target = format!("/content/{cid}");
    let is_applied = async || (peer.rest("GET", &target).await.status == 410) == is_denied;
    eventually("the list applies", is_applied).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn no_route_or_command_returns_denied_content() {
    let members = start().await;
    let peer = &members.peers[0];
    let token = run(peer, "token create --name reader --scope read");

    let mut files = Vec::new();
    for (name, holder) in [("allowed", 1), ("here", 0), ("elsewhere", 1)] {
        let query = format!(
            "cid-version=1&replication=1&user-allocations={}",
            members.ids[holder]
        );
        let content = format!("{} {name}", MARKS[0]);
        let cid = add(&members.peers[holder], &query, content.as_bytes()).await;
        let is_listed = async || peer.pins().await.contains_key(&cid);
        eventually("the pin arrives", is_listed).await.unwrap();
        files.push(cid);
    }
    let [allowed, here, elsewhere] = &files[..] else {
        unreachable!()
    };
    command(
        peer,
        "proxy",
        &format!("files/cp?arg=/ipfs/{here}&arg=/{here}"),
        None,
    )
    .await;
    assert_eq!(
        serving(peer, &token, here, Some("files/read")).await.len(),
        1
    );

    let rules = format!("/ipfs/{here}\n/ipfs/{elsewhere}\n");
    fs::write(peer.path("lists/court/a.deny"), rules).unwrap();
    wait_for_denial(peer, here, true).await;

    // Only the other member has these two, so the reads are relayed.
    let relayed = serving(peer, &token, allowed, Some("offline=true")).await;
    assert_eq!(
        Vec::from_iter(relayed),
        ["block/get", "cat", "dag/export", "dag/get", "get"]
    );
    assert_eq!(
        serving(peer, &token, allowed, Some("/content/"))
            .await
            .len(),
        1
    );
    for denied in [elsewhere, here] {
        assert_eq!(serving(peer, &token, denied, None).await, BTreeSet::new());
    }

    for line in [
        format!("cp?arg=/ipfs/{here}&arg=/copy"),
        format!("write?arg=/{here}&offset=1"),
    ] {
        let edited = command(peer, "proxy", &format!("files/{line}"), Some(b"x")).await;
        assert!(
            edited.text().contains("denylist"),
            "{line}: {}",
            edited.text()
        );
    }

    let archived = peer
        .rest("GET", &format!("/content/{here}?format=car"))
        .await;
    assert!(archived.text().contains(MARKS[0]));
}

#[tokio::test(flavor = "multi_thread")]
async fn list_keeps_its_rules_until_it_is_deleted() {
    let members = start().await;
    let peer = &members.peers[0];
    let first = add(peer, "", b"first").await;
    let second = add(peer, "", b"second").await;
    let list = peer.path("lists/court/shared.deny");
    fs::write(&list, format!("/ipfs/{first}\n")).unwrap();
    wait_for_denial(peer, &first, true).await;

    // Commenting out the last rule is deliberate.
    for (prefix, is_denied) in [("# ", false), ("", true)] {
        fs::write(&list, format!("{prefix}/ipfs/{first}\n")).unwrap();
        wait_for_denial(peer, &first, is_denied).await;
    }

    for (text, fault) in [
        ("", "is empty"),
        ("<html>\n502\n</html>\n", "mostly invalid lines"),
    ] {
        fs::write(&list, text).unwrap();
        wait_for_health(peer, fault).await;
        wait_for_denial(peer, &first, true).await;
    }

    // An unreadable list does not keep another one from applying.
    std::os::unix::fs::symlink("nowhere", peer.path("lists/new")).unwrap();
    fs::rename(peer.path("lists/new"), &list).unwrap();
    fs::write(peer.path("lists/local.deny"), format!("/ipfs/{second}\n")).unwrap();
    wait_for_denial(peer, &second, true).await;
    wait_for_health(peer, "cannot read the denylist").await;
    wait_for_denial(peer, &first, true).await;

    fs::remove_file(&list).unwrap();
    wait_for_denial(peer, &first, false).await;

    fs::rename(peer.path("lists"), peer.path("unmounted")).unwrap();
    fs::create_dir(peer.path("lists")).unwrap();
    wait_for_health(peer, "as after an unmount").await;
    wait_for_denial(peer, &second, true).await;
}
