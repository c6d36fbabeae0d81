//! Tests that one client cannot starve the others, and the request limits of tokens.

use cluster_compat::client::{Options, RestClient};
use cluster_compat::testing::wait::within;
use cluster_compat::types::parse_multiaddr;
use test_support::cid;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::*;
use crate::proxy::cluster as proxy_cluster;

/// Sends the start of a request, and leaves the connection open.
async fn send(
    peer: &Peer,
    socket: &str,
    line: &str,
    authorization: &str,
    rest: &str,
) -> UnixStream {
    let mut client = UnixStream::connect(peer.path(socket)).await.unwrap();
    let head =
        format!("{line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {authorization}\r\n{rest}");
    client.write_all(head.as_bytes()).await.unwrap();
    client
}

/// Starts an upload whose file never ends.
async fn paused_upload(peer: &Peer, authorization: &str) -> UnixStream {
    let rest = "Content-Type: multipart/form-data; boundary=B\r\nContent-Length: 1000000\r\n\r\n\
                --B\r\nContent-Disposition: form-data; name=\"file\"; filename=\"f\"\r\n\r\nstart";
    send(peer, "rest", "POST /add", authorization, rest).await
}

#[tokio::test]
async fn paused_uploads_block_neither_other_tokens_nor_their_own() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |config| {
        config["cluster"]["memory_limit"] = "64MiB".into();
    });
    start(&mut peer).await;
    let greedy = bearer(&peer, "name=greedy&scope=add").await;
    let mut paused = Vec::new();
    for _ in 0..40 {
        paused.push(paused_upload(&peer, &greedy).await);
    }
    let has_closed = async || {
        peer.log()
            .contains("stalled connections of token \"greedy\"")
    };
    eventually("the peer closes paused uploads", has_closed)
        .await
        .unwrap();
    for authorization in [ADMIN, &greedy] {
        let added = within(
            "the upload",
            upload(&peer, "rest", "/add", authorization, b"content"),
        )
        .await;
        assert_eq!(added.documents().len(), 1, "{}", added.text());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_relayed_downloads_leave_the_calls_between_peers_free() {
    let members = proxy_cluster::start("kubo", false).await;
    let peer = &members.peers[0];
    let holder = &members.peers[1];
    let film: Vec<u8> = (0..3_u32 << 20).map(|n| (n % 251) as u8).collect();
    let cid = proxy_cluster::add(holder, &format!("user-allocations={}", holder.id()), &film).await;
    let cat = format!("cat?offline=true&arg={cid}");
    let is_relayed = async || {
        peer.pins().await.contains_key(&cid)
            && proxy_cluster::command(peer, "proxy", &cat, None).await.body == film
    };
    eventually("the peer relays the file", is_relayed)
        .await
        .unwrap();
    let created = peer.rest("POST", "/tokens?name=reader&scope=read").await;
    let reader = format!(
        "Bearer {}",
        created.documents()[0]["token"].as_str().unwrap()
    );
    // A download that ends early on a busy machine frees its slot, so more follow every second.
    let mut unread = Vec::new();
    let start = std::time::Instant::now();
    let has_closed = async || {
        while (unread.len() as u64) < 70 + 3 * start.elapsed().as_secs() {
            unread.push(
                send(
                    peer,
                    "proxy",
                    &format!("POST /api/v0/{cat}"),
                    &reader,
                    "\r\n",
                )
                .await,
            );
        }
        peer.log()
            .contains("stalled connections of token \"reader\"")
    };
    eventually("the peer closes unread downloads", has_closed)
        .await
        .unwrap_or_else(|e| panic!("{e}\n{}", peer.log()));
    let is_served = async || {
        let status = peer
            .rest("GET", &format!("/pins/{cid}"))
            .await
            .documents()
            .remove(0);
        status["peer_map"][holder.id()]["status"] == "pinned" && is_relayed().await
    };
    eventually("another client is served", is_served)
        .await
        .unwrap();
}

#[tokio::test]
async fn pages_of_large_pins_are_short_and_together_complete() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |_| {});
    start(&mut peer).await;
    for n in 0..5 {
        let body = json!({ "cid": cid(n).to_string(), "name": "large", "meta": { "k": "x".repeat(900_000) } });
        assert_eq!(
            reply(request(&peer, "pinsvc", "POST /pins", ADMIN).body(body.to_string()))
                .await
                .status,
            202
        );
    }
    for list in [
        "allocations?limit=9",
        "allocations?limit=9&name=large&sort=-created",
        "pins?limit=9",
    ] {
        let mut lengths = Vec::new();
        let mut cursor = Some(String::new());
        while let Some(after) = cursor {
            let page = request(&peer, "rest", &format!("GET /{list}&cursor={after}"), ADMIN)
                .send()
                .await
                .unwrap();
            cursor = page
                .headers()
                .get("x-next-cursor")
                .map(|next| next.to_str().unwrap().to_owned());
            lengths.push(page.text().await.unwrap().lines().count());
        }
        assert_eq!(lengths, [3, 2], "{list}");
    }
    let page = call(
        &peer,
        "pinsvc",
        "GET /pins?status=queued,pinning,pinned",
        ADMIN,
    )
    .await
    .documents()
    .remove(0);
    assert_eq!(
        (
            page["count"].as_u64(),
            page["results"].as_array().unwrap().len()
        ),
        (Some(5), 3)
    );
}

#[tokio::test]
async fn token_above_its_limits_gets_429_on_every_api() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |config| {
        config["api"]["limits"] = json!({
            "max_concurrent_requests": 1,
            "tokens": { "hasty": { "requests_per_second": 1, "max_concurrent_requests": 0 } },
        });
    });
    start(&mut peer).await;
    let busy = bearer(&peer, "name=busy&scope=add").await;
    let hasty = bearer(&peer, "name=hasty&scope=read").await;
    let mut events = send(&peer, "rest", "GET /events", &busy, "\r\n").await;
    within("the events start", events.read_u8()).await.unwrap();
    for (socket, line) in [
        ("rest", "GET /id"),
        ("pinsvc", "GET /pins"),
        ("proxy", "POST /api/v0/version"),
    ] {
        let refused = request(&peer, socket, line, &busy).send().await.unwrap();
        assert_eq!(refused.status(), 429, "{socket}");
        assert_eq!(refused.headers()["retry-after"], "1");
        assert!(refused.text().await.unwrap().contains("1 at a time"));
        assert_eq!(
            call(&peer, socket, line, ADMIN).await.status,
            200,
            "{socket}"
        );
    }
    drop(events);
    let has_status = async |token: &str, status| {
        call(&peer, "rest", "GET /version", token).await.status == status
    };
    eventually("the request of a client that left ends", async || {
        has_status(&busy, 200).await
    })
    .await
    .unwrap();
    let is_refused = async || has_status(&hasty, 429).await || has_status(&hasty, 429).await;
    eventually("the rate is limited", is_refused).await.unwrap();
    eventually("the rate allows another request", async || {
        has_status(&hasty, 200).await
    })
    .await
    .unwrap();

    let hosts = vec![parse_multiaddr(&format!("/unix{}", peer.path("rest").display())).unwrap()];
    let client = RestClient::new(Options {
        hosts,
        ..Options::default()
    })
    .await
    .unwrap();
    let client = client.with_token(&hasty.replace("Bearer ", "")).unwrap();
    for _ in 0..3 {
        client
            .version()
            .await
            .expect("the client waits until the rate allows its request");
    }
}

#[tokio::test]
async fn unfinished_bodies_of_the_pinning_service_wait_for_memory() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |config| {
        config["cluster"]["memory_limit"] = "64MiB".into();
    });
    start(&mut peer).await;
    let greedy = bearer(&peer, "name=greedy&scope=add").await;

    let mut paused = Vec::new();
    for _ in 0..10 {
        let rest = "Content-Length: 1000000\r\n\r\n{";
        paused.push(send(&peer, "pinsvc", "POST /pins", &greedy, rest).await);
    }

    let has_closed = async || {
        peer.log()
            .contains("stalled connections of token \"greedy\"")
    };
    eventually("the peer closes paused requests", has_closed)
        .await
        .unwrap();
}
