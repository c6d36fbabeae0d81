//! Tests the pin size limit, and clients that never read their responses.

use test_support::cid;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixStream;

use super::*;

const TOO_LARGE: &str = "the limit is 1048576 bytes";

#[tokio::test]
async fn oversized_pin_is_rejected_by_every_api_and_by_import() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |config| {
        config["api"]["restapi"]["max_header_bytes"] = 100_000.into();
    });
    start(&mut peer).await;
    // The metadata triples in size when it is decoded, because each invalid UTF-8 byte becomes a
    // three-byte replacement character.
    let body = [
        format!(r#"{{"cid":"{}","meta":{{"k":""#, cid(1)).as_bytes(),
        &[0xe9; 1_000_000],
        b"\"}}",
    ]
    .concat();
    let refused = reply(request(&peer, "pinsvc", "POST /pins", ADMIN).body(body)).await;
    assert!(
        refused.status == 400 && refused.text().contains(TOO_LARGE),
        "{refused:?}"
    );

    let body = json!({ "cid": cid(2).to_string(), "meta": { "k": "x".repeat(1_040_000) } });
    assert_eq!(
        reply(request(&peer, "pinsvc", "POST /pins", ADMIN).body(body.to_string()))
            .await
            .status,
        202
    );
    let more = "x".repeat(20_000);
    for line in [
        format!("PATCH /pins/{}?meta-l={more}", cid(2)),
        format!("POST /pins/{}?pin-update={}&name={more}", cid(3), cid(2)),
    ] {
        let refused = call(&peer, "rest", &line, ADMIN).await;
        assert!(
            refused.status == 400 && refused.text().contains(TOO_LARGE),
            "{}",
            refused.status
        );
    }
    assert_eq!(pins(&peer).await.len(), 1);

    peer.stop().await;
    let pin = json!({ "cid": cid(4).to_string(), "type": "pin", "name": "x".repeat(10 << 20) });
    std::fs::write(peer.path("pins.json"), pin.to_string()).unwrap();
    let imported = peer.service(&[
        "state",
        "import",
        "--force",
        peer.path("pins.json").to_str().unwrap(),
    ]);
    assert!(
        !imported.status.success() && String::from_utf8_lossy(&imported.stderr).contains(TOO_LARGE)
    );
    assert!(
        String::from_utf8_lossy(&peer.service(&["state", "export"]).stdout)
            .contains(&cid(2).to_string())
    );
}

#[tokio::test]
async fn stalled_list_readers_do_not_exhaust_the_memory_budget() {
    let daemon = FakeKubo::start_distinct().await.unwrap();
    let mut peer = protected_peer(&daemon, |config| {
        config["cluster"]["memory_limit"] = "64MiB".into();
    });
    start(&mut peer).await;
    for n in 0..4 {
        let body = json!({ "cid": cid(n).to_string(), "meta": { "k": "x".repeat(500_000) } });
        assert_eq!(
            reply(request(&peer, "pinsvc", "POST /pins", ADMIN).body(body.to_string()))
                .await
                .status,
            202
        );
    }
    let mut unread = Vec::new();
    for _ in 0..20 {
        let mut client = UnixStream::connect(peer.path("rest")).await.unwrap();
        client
            .write_all(
                format!("GET /allocations HTTP/1.1\r\nHost: x\r\nAuthorization: {ADMIN}\r\n\r\n")
                    .as_bytes(),
            )
            .await
            .unwrap();
        unread.push(client);
    }

    // Only the newest request passes the stalled ones, so the upload must not overtake the lists.
    let are_lists_queued = async || peer.log().contains("stalled connections");
    eventually("the lists are queued", are_lists_queued)
        .await
        .unwrap();

    let added = upload(&peer, "rest", "/add", ADMIN, b"content");
    assert_eq!(
        cluster_compat::testing::wait::within("the upload", added)
            .await
            .documents()
            .len(),
        1
    );
}
