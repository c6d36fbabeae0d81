//! Tests the order, the positions and the limits of a tree's traversal.

use cluster_types::{Block, api};

use super::*;
use crate::builder::Link;
use crate::car::{MAX_SECTION_BYTES, Sections};
use crate::cids::CidBuilder;
use crate::read::tests::{Dag, assert_over_budget};
use crate::testing::source;

/// Returns the CIDs that are sent from a position on.
async fn sent(blocks: &[Block], root: Cid, from: &[u32]) -> Result<Vec<Cid>, Error> {
    let pieces: Vec<Bytes> = write(source(blocks), root, from)
        .await?
        .try_collect()
        .await?;
    let mut sections = Sections::new(
        stream::iter(pieces).map(api::Result::Ok).boxed(),
        MAX_SECTION_BYTES,
    );
    assert_eq!(sections.roots().await.unwrap(), [root]);
    let mut cids = Vec::new();
    while let Some(section) = sections.next().await.unwrap() {
        cids.push(car::check(section).unwrap().cid);
    }
    Ok(cids)
}

#[tokio::test]
async fn transfer_can_continue_at_every_block() {
    let mut dag = Dag::default();
    let small = dag.leaf(b"ab");
    let large = dag.leaf(&[b'c'; 40_000]);
    let inner = dag.file(&[(small, 2), (large, 40_000)]);
    let file = dag.file(&[(inner, 40_002), (small, 2)]);
    let links = (0..30)
        .map(|n| Link {
            name: format!("n{n}").into(),
            cid: small,
            tsize: 0,
        })
        .collect();
    let shards = hamt::build(links, CidBuilder::new(0, "sha2-256").unwrap(), 8).unwrap();
    dag.0.extend(shards.into_iter().map(|node| node.block));
    let sharded = dag.0.last().unwrap().cid;
    let inlined = Cid::new_v1(RAW, multihash::Multihash::wrap(0, b"in").unwrap());
    let directory = dag.directory(&[file, inlined, sharded]);
    let root = dag.directory(&[directory, file]);

    let mut tree = Tree::new(source(&dag.0), root).unwrap();
    let mut steps = Vec::new();
    let mut files = std::collections::BTreeMap::<String, Vec<u8>>::new();
    while let Some(step) = tree.next().await.unwrap() {
        steps.extend(
            step.inlined
                .is_none()
                .then(|| (step.cid, tree.position().to_vec())),
        );
        let content = tree.read(&step).await.unwrap().content;
        files
            .entry(String::from_utf8(tree.path().to_vec()).unwrap())
            .or_default()
            .extend(content);
    }
    let whole = [&b"ab"[..], &[b'c'; 40_000], b"ab"].concat();
    assert!(files["0/0"] == whole && files["1"] == whole && files["0/1"] == b"in");
    assert!((0..30).all(|n| files[&format!("0/2/n{n}")] == b"ab") && files.len() == 36);
    for (at, (_, position)) in steps.iter().enumerate() {
        let rest = Vec::from_iter(steps[at..].iter().map(|(cid, _)| *cid));
        assert_eq!(
            sent(&dag.0, root, position).await.unwrap(),
            rest,
            "{position:?}"
        );
    }
    assert!(matches!(
        sent(&dag.0, root, &[0, 3]).await,
        Err(Error::NoPath(_))
    ));
}

#[tokio::test]
async fn hollow_and_overly_deep_trees_are_refused() {
    let mut dag = Dag::default();
    for root in [dag.hollow_directory(), dag.hollow_file()] {
        assert_over_budget(sent(&dag.0, root, &[]).await);
    }
    let leaf = dag.leaf(b"x");
    let deepest = (0..MAX_DEPTH).fold(leaf, |below, _| dag.directory(&[below]));
    assert_eq!(
        sent(&dag.0, deepest, &[]).await.unwrap().len(),
        MAX_DEPTH + 1
    );
    let too_deep = dag.directory(&[deepest]);
    assert!(
        sent(&dag.0, too_deep, &[])
            .await
            .unwrap_err()
            .to_string()
            .contains("nested too deep")
    );
}
