//! Tests the sorting and merging of status rows.

use futures::FutureExt as _;
use wire::crdt_pb::node_cid;

use super::merge::{Merge, Source};
use super::*;

fn row(peer: PeerId, n: usize, name: &str) -> PinInfo {
    let only_cid = Writer::one(|out| {
        let mut record = out.record();
        record.cid("c", Some(&node_cid(&n.to_be_bytes())));
        record.end();
    });

    let mut row = wire::status::decode(&only_cid, peer).unwrap();
    row.name = name.to_owned();
    row.short.peername = peer.to_string();
    row.short.status = TrackerStatus::PINNED;
    row
}

fn list(
    peer: PeerId,
    numbers: impl Iterator<Item = usize> + Send + 'static,
    name: String,
) -> spool::List {
    spool::List {
        peer,
        is_trusted: true,
        max_rows: 1000,
        rows: stream::iter(numbers)
            .map(move |n| Ok(row(peer, n, &name)))
            .boxed(),
    }
}

#[tokio::test]
async fn rows_merge_by_cid_and_the_local_row_supplies_the_pin() {
    let [own, other] = [(); 2].map(|()| PeerId::random());
    // The long names make the rows spill to disk.
    let lists = vec![
        list(own, 0..1000, "own".to_owned()),
        list(other, (0..1000).rev(), "x".repeat(10_000)),
    ];
    let spooled = spool::sort(lists, &std::env::temp_dir()).await.unwrap();
    let mut merge = Merge {
        own,
        sources: vec![Source::new(vec![own, other], spooled.pages)],
        failures: spooled.failures,
    };

    let mut keys = Vec::new();
    while let Some(info) = merge.next().await {
        assert_eq!(info.name, "own");
        let named = info
            .peer_map
            .iter()
            .filter(|(peer, row)| **peer == row.peername);
        assert_eq!(named.count(), 2);
        keys.push(wire::key::of_cid(&info.cid.unwrap()));
    }

    assert_eq!(keys.len(), 1000);
    assert!(keys.is_sorted() && merge.failures.is_empty());
}

#[test]
fn entry_is_emitted_once_all_members_have_sent_a_row() {
    let peers = [(); 2].map(|()| PeerId::random());
    let sources = peers.map(|peer| {
        let page = vec![row(peer, 0, ""), row(peer, 1, "")];
        Source::new(
            vec![peer],
            stream::iter([Ok(page)]).chain(stream::pending()).boxed(),
        )
    });
    let mut merge = Merge {
        own: peers[0],
        sources: sources.into(),
        failures: Vec::new(),
    };

    let first = merge.next().now_or_never().flatten().unwrap();

    assert_eq!(first.peer_map.iter().count(), 2);
}

#[tokio::test]
async fn endless_list_becomes_an_error() {
    let lists = vec![list(PeerId::random(), 0.., String::new())];

    let spooled = spool::sort(lists, &std::env::temp_dir()).await.unwrap();

    assert!(matches!(spooled.failures[..], [(_, RowError::Failed(_))]));
}
