//! Tests of the requests that handle many blocks or CIDs at once.

use std::time::Duration;

use cluster_http::testing::kubo::Rule;
use cluster_types::{Block, Cid};
use tokio::sync::mpsc;

use super::fake;
use crate::{Client, Error};

/// Returns a raw block of `n_bytes` whose CID depends only on `n`. The fake daemon does not verify
/// blocks.
fn block(n: u32, n_bytes: usize) -> Block {
    let hash = ipld::hash::digest(0x12, 32, &n.to_be_bytes()).unwrap();
    Block {
        cid: Cid::new_v1(ipld::RAW, hash),
        data: vec![7; n_bytes].into(),
        is_spare: false,
    }
}

/// Streams the blocks one at a time.
async fn stream(client: &Client, blocks: impl Iterator<Item = Block>) -> Result<(), Error> {
    let (tx, rx) = mpsc::channel(128);
    blocks.for_each(|block| tx.try_send(vec![block]).unwrap());
    drop(tx);
    client.block_stream(rx).await
}

/// Returns the rules of a daemon that imports an empty CAR file, and then reports `n_blocks` for
/// the next one.
fn imports(n_blocks: u64) -> Vec<Rule> {
    let stats = |n: u64| {
        Rule::stream(
            "dag/import",
            &[&format!("{{\"Stats\":{{\"BlockCount\":{n}}}}}\n")],
            None,
        )
    };
    vec![stats(0).times(1), stats(n_blocks)]
}

#[tokio::test]
async fn long_block_stream_is_imported_and_its_count_is_checked() {
    let (kubo, client) = fake().await;
    let blocks = || (0..100).map(|n| block(n, 10));
    kubo.set_rules(imports(36));
    stream(&client, blocks()).await.unwrap();
    assert_eq!(
        (kubo.blocks().len(), kubo.n_requests("dag/import")),
        (64, 2)
    );

    kubo.set_rules(imports(35));
    let failure = stream(&client, blocks()).await.unwrap_err().to_string();
    assert_eq!(
        failure,
        "dag/import: the daemon did not confirm the 36 blocks sent"
    );
}

#[tokio::test]
async fn daemon_that_cannot_import_gets_all_blocks_in_one_request() {
    let (kubo, client) = fake().await;
    kubo.set_rules(vec![Rule::reply("dag/import", "403 Forbidden", "")]);
    stream(&client, (0..100).map(|n| block(n, 10)))
        .await
        .unwrap();
    assert_eq!(
        (
            kubo.blocks().len(),
            kubo.n_requests("block/put"),
            kubo.n_requests("dag/import")
        ),
        (100, 1, 1)
    );
}

#[tokio::test]
async fn block_that_exceeds_a_car_section_is_not_imported() {
    let (kubo, client) = fake().await;
    kubo.set_rules(imports(1));
    stream(
        &client,
        [block(0, 10), block(1, 8 << 20), block(2, 10)].into_iter(),
    )
    .await
    .unwrap();
    assert!(kubo.blocks().contains_key(&block(1, 0).cid.to_string()));
}

#[tokio::test]
async fn many_cids_are_checked_with_one_listing_unless_the_daemon_has_many_more_pins() {
    let (kubo, client) = fake().await;
    let cids: Vec<Cid> = (0..20).map(|n| block(n, 0).cid).collect();
    kubo.set_pinned(&cids[0].to_string(), "recursive");
    kubo.set_pinned(&cids[1].to_string(), "direct");
    assert_eq!(client.unpinned_among(cids.clone(), 0).await, cids[2..]);
    assert_eq!(kubo.n_requests("pin/ls"), 2, "one listing for each type");

    (100..500).for_each(|n| kubo.set_pinned(&block(n, 0).cid.to_string(), "recursive"));
    assert_eq!(client.unpinned_among(cids.clone(), 0).await, cids[2..]);
    assert_eq!(
        kubo.n_requests("arg="),
        2 * cids.len() - 1,
        "a recursive pin needs no second query"
    );
}

#[tokio::test]
async fn burst_of_uploads_is_stored_by_the_requests_that_pin_it_until_one_fails() {
    let (kubo, client) = fake().await;
    let enters_burst = || {
        // The clock stands still, so that a slow machine does not interrupt the burst.
        tokio::time::pause();
        let position = (0..100).position(|_| client.continues_burst());
        tokio::time::resume();
        position
    };
    assert_eq!(enters_burst(), Some(32));
    let content = block(0, 1000);
    let pin = async || {
        client
            .lock_gc_later(vec![content.clone()], Duration::from_secs(20))
            .pin_roots(&[content.cid], 1000)
            .await
    };
    pin().await.unwrap();
    let requests = kubo.requests();
    assert!(
        requests.len() == 1
            && requests[0]
                .body
                .windows(1000)
                .any(|bytes| content.data == bytes)
    );

    kubo.set_rules(vec![Rule::reply("dag/import", "404 Not Found", "")]);
    assert!(
        pin().await.is_err(),
        "nothing may be pinned without its blocks"
    );
    assert_eq!(enters_burst(), Some(32));
}
