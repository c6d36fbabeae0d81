//! Builds HAMTs for directories below the HAMT threshold and compares their CIDs with those in
//! Kubo's and boxo's tests.

use std::sync::Arc;

use bytes::Bytes;
use cluster_types::AddParams;
use cluster_types::api::EntryKind;
use test_recipes::{entry, names};

use super::{FakeHost, MemoryUpload, add, params};
use crate::builder::Link;
use crate::cids::CidBuilder;
use crate::hamt;

/// Returns a link to a file that consists of one short chunk.
fn link(cids: CidBuilder, is_raw: bool, name: String, content: &[u8]) -> Link {
    let n = content.len() as u8;
    let message = [&[8, 2, 0x12, n][..], content, &[0x18, n]].concat();
    let node = [&[0x0a, message.len() as u8][..], &message].concat();
    let (cid, tsize) = if is_raw {
        (cids.raw(content), content.len())
    } else {
        (cids.dag_pb(&node), node.len())
    };
    Link {
        name: name.into(),
        cid,
        tsize: tsize as u64,
    }
}

#[track_caller]
fn check(cids: CidBuilder, links: Vec<Link>, expected: &str) {
    let nodes = hamt::build(links, cids, hamt::FANOUT).unwrap();
    assert_eq!(nodes.last().unwrap().block.cid.to_string(), expected);
}

/// Checks the CIDv0 and CIDv1 of a HAMT directory with 2,000 files. Covers test vectors B19 and
/// B20.
#[test]
fn hamt_of_2000_files_has_its_known_cid() {
    for (version, expected) in [
        (0, "QmSCJD1KYLhVVHqBK3YyXuoEqHt7vggyJhzoFYbT8v1XYL"),
        (
            1,
            "bafybeibiemewfzzdyhq2l74wrd6qj2oz42usjlktgnlqv4yfawgouaqn4u",
        ),
    ] {
        let cids = CidBuilder::new(version, "sha2-256").unwrap();
        let links = (1..=2000).map(|n| {
            link(
                cids,
                version == 1,
                format!("file{n}"),
                format!("{n}\n").as_bytes(),
            )
        });
        check(cids, links.collect(), expected);
    }
}

/// Checks the CID of a HAMT directory with 200 empty subdirectories. Covers test vector B21.
#[test]
fn hamt_of_200_empty_directories_has_its_known_cid() {
    let cids = CidBuilder::new(0, "sha2-256").unwrap();
    let empty = cids.dag_pb(&[0x0a, 2, 8, 1]);
    let links = (0..200).map(|n| Link {
        name: format!("DIRNAME{n}").into(),
        cid: empty,
        tsize: 4,
    });
    check(
        cids,
        links.collect(),
        "QmY89TkSEVHykWMHDmyejSWFj9CYNtvzw4UwnT9xbc4Zjc",
    );
}

/// Covers test vector B27. Kubo's `unixfs-v1-2025` profile measures directories differently and
/// makes this one a HAMT, whereas the importer by default keeps it in one node.
#[tokio::test]
async fn hamt_of_the_2025_profile_has_its_known_cid() {
    let names = names(4766, 11, 22, "hamt-unixfs-v1-2025");
    let cids = CidBuilder::new(1, "sha2-256").unwrap();
    check(
        cids,
        names
            .iter()
            .map(|name| link(cids, true, name.clone(), b"x"))
            .collect(),
        "bafybeiegvuterwurhdtkikfhbxcldohmxp566vpjdofhzmnhv6o4freidu",
    );
    let host = Arc::new(FakeHost::new());
    let params = AddParams {
        cid_version: 1,
        raw_leaves: true,
        ..params()
    };
    let files = names.iter().map(|name| {
        (
            entry(format!("d/{name}").as_bytes(), EntryKind::File),
            Bytes::from_static(b"x"),
        )
    });
    let (events, error) = add(params, MemoryUpload::new(files), &host).await;
    assert_eq!(error, None);
    let root = &host.recorded().blocks[&events.last().unwrap().cid.unwrap()];
    assert!(root.ends_with(&[0x0a, 2, 8, 1]), "a directory of one node");
}
