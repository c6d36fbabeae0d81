//! Tests what the proxy does in both modes, using the default mode.

use super::{UNAVAILABLE, add, add_elsewhere, command, fail, has_block, pin_of, start, succeed};

#[tokio::test(flavor = "multi_thread")]
async fn every_command_that_pins_makes_a_cluster_pin_and_keeps_its_options() {
    let members = start("", false).await;
    let peer = &members.peers[0];
    let root = add(peer, "pin=false&chunker=size-4", b"imported content").await;
    let car = command(peer, "proxy", &format!("dag/export?arg={root}"), None)
        .await
        .body;
    succeed(peer, "dag/import?pin-roots=false", Some(&car)).await;
    assert!(peer.pins().await.is_empty());
    assert_eq!(
        succeed(peer, "dag/import", Some(&car)).await["Root"]["Cid"]["/"],
        root
    );
    for (n, line) in [
        "block/put?pin=1",
        "block/put?pin",
        "block/put/x?pin=T",
        "dag/put?pin=true",
        "dag/put?pin=1",
        "add/",
    ]
    .into_iter()
    .enumerate()
    {
        succeed(peer, line, Some(n.to_string().as_bytes())).await;
        assert_eq!(peer.pins().await.len(), n + 2, "{line}");
    }

    // The output has a CIDv1, but the pin must have the block's own CID.
    let shown = succeed(
        peer,
        "block/put?format=v0&pin=true&cid-base=base32",
        Some(b""),
    )
    .await;
    assert!(
        shown["Key"].as_str().unwrap().starts_with("bafybei"),
        "{shown}"
    );
    assert!(
        peer.pins()
            .await
            .contains_key("QmdfTbBqBPQ7VNxZEYEj14VmRuZBkqFbiwReogJgS1zR1n")
    );

    let target =
        format!("/pins/{root}?name=contract&replication=2&meta-owner=legal&expire-in=1000h");
    assert_eq!(peer.rest("POST", &target).await.status, 200);
    let options = async || {
        let mut pin = pin_of(peer, &root).await;
        // An upload adds its file name to the pin's names.
        let metadata = pin["metadata"].as_object_mut().unwrap();
        metadata.retain(|key, _| !key.starts_with("pinned-as:"));
        [
            "name",
            "replication_factor_min",
            "replication_factor_max",
            "metadata",
            "expire_at",
        ]
        .map(|key| pin[key].clone())
    };
    let mut before = options().await;
    assert_ne!(
        std::mem::replace(&mut before[4], "0001-01-01T00:00:00Z".into()),
        before[4]
    );
    succeed(peer, &format!("pin/add?arg={root}"), None).await;
    succeed(peer, "dag/import", Some(&car)).await;
    assert_eq!(add(peer, "chunker=size-4", b"imported content").await, root);
    assert_eq!(options().await, before);
    assert_eq!(
        pin_of(peer, &root).await["allocations"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    succeed(peer, &format!("pin/add?arg={root}&name=renamed"), None).await;
    let after = options().await;
    assert_eq!((&after[0], &after[1..]), (&"renamed".into(), &before[1..]));
}

#[tokio::test(flavor = "multi_thread")]
async fn added_content_is_where_the_contacted_daemon_can_read_it() {
    let members = start("", false).await;
    let peer = &members.peers[0];
    let elsewhere = format!("user-allocations={}", members.peers[1].id());
    let unpinned = add(peer, &format!("pin=false&{elsewhere}"), b"for MFS").await;
    assert!(has_block(peer, &unpinned).await && !has_block(&members.peers[1], &unpinned).await);
    let hashed = add(peer, "only-hash=true", b"not stored").await;
    assert!(!has_block(peer, &hashed).await && peer.pins().await.is_empty());

    // The nodes have not been connected to each other yet.
    let pinned = add_elsewhere(&members, "", b"on another peer").await;
    assert_eq!(
        command(
            peer,
            "proxy",
            &format!("cat?arg={pinned}&timeout=100s"),
            None
        )
        .await
        .text(),
        "on another peer"
    );

    let linked = add_elsewhere(&members, "to-files=/", b"linked").await;
    assert!(has_block(peer, &linked).await);
    assert_eq!(
        succeed(peer, "files/stat?arg=/f", None).await["Hash"],
        linked
    );
    let refused = command(peer, "proxy", "add?to-files=/missing/", Some(b"x")).await;
    assert!(
        refused.status == 500 && refused.text().contains("does not exist"),
        "{}",
        refused.text()
    );

    let inlined = add(peer, "inline=true", b"tiny").await;
    assert!(
        inlined.starts_with("bafyaa") && peer.pins().await.contains_key(&inlined),
        "{inlined}"
    );
    assert!(
        command(peer, "proxy", "add?nocopy=true", Some(b"x"))
            .await
            .text()
            .contains("nocopy is not supported")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn proxy_works_while_its_daemon_is_down() {
    for mode in ["", "kubo"] {
        let mut members = start(mode, true).await;
        let root = add_elsewhere(&members, "wrap-with-directory=true", b"before").await;
        members.daemons[0].go_offline().await;
        let peer = &members.peers[0];
        assert_eq!(succeed(peer, "version", None).await["Version"], "0.42.0");
        assert_eq!(
            command(peer, "proxy", &format!("cat?arg={root}/f"), None)
                .await
                .text(),
            "before"
        );
        let file =
            succeed(peer, &format!("ls?arg={root}"), None).await["Objects"][0]["Links"][0]["Hash"]
                .clone();
        assert_eq!(
            succeed(peer, &format!("pin/add?arg={root}/f"), None).await["Pins"][0],
            file
        );
        assert!(peer.pins().await.contains_key(file.as_str().unwrap()));
        assert!(
            fail(peer, &format!("cat?arg={root}/missing"))
                .await
                .starts_with("no link named")
        );
        assert!(
            fail(peer, &format!("cat?arg={UNAVAILABLE}"))
                .await
                .contains("no other trusted peer can serve")
        );
        assert!(
            fail(peer, "files/ls")
                .await
                .contains("daemon of this cluster peer does not respond")
        );

        let added = add(
            peer,
            &format!("user-allocations={}", peer.id()),
            b"meanwhile",
        )
        .await;
        assert_eq!(
            command(peer, "proxy", &format!("cat?arg={added}"), None)
                .await
                .text(),
            "meanwhile"
        );
    }
}
