//! Tests of the check of a replica, with the error messages of Kubo 0.42.0.

use ipld::pb::PbLink;
use multihash_codetable::{Code, MultihashDigest as _};

use super::*;

#[tokio::test]
async fn block_read_errors_count_as_damage() {
    let (kubo, client) = fake().await;
    kubo.set_pinned(ALPHA, "recursive");
    for (message, is_damage) in [
        (
            "error traversing DAG: block was not found locally (offline): ipld: could not find QmX",
            true,
        ),
        ("block in storage has different hash than requested", true),
        ("error traversing DAG: unexpected EOF", true),
        ("error traversing DAG: proto: invalid field number", true),
        (
            "protobuf: (PBNode) invalid wireType, expected 2, got 3",
            true,
        ),
        (
            "error traversing DAG: read blocks/AB/CIQ.data: is a directory",
            true,
        ),
        ("open /data/file: no such file or directory", true),
        ("open blocks/AB/CIQ.data: too many open files", false),
        ("json: unsupported value: NaN", true),
        (
            "no decoder registered for multicodec code 133 (0x85)",
            false,
        ),
        ("context canceled", false),
    ] {
        let body = format!("{{\"Message\":\"{message}\",\"Code\":0,\"Type\":\"error\"}}");
        kubo.set_rules(vec![Rule::reply(
            "dag/stat",
            "500 Internal Server Error",
            &body,
        )]);
        let found = client.verify(&pin(ALPHA, -1)).await;
        assert_eq!(
            matches!(found, Ok(Verified::Damaged(_))),
            is_damage,
            "{message}: {found:?}"
        );
        assert_eq!(found.is_err(), !is_damage, "{message}");
    }
}

#[tokio::test]
async fn empty_file_is_not_damaged() {
    let (kubo, client) = fake().await;
    // This is the CID of an empty file.
    let empty = "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku";
    kubo.set_pinned(empty, "recursive");
    let body = "{\"Message\":\"json: unsupported value: NaN\",\"Code\":0,\"Type\":\"error\"}";
    kubo.set_rules(vec![Rule::reply(
        "dag/stat",
        "500 Internal Server Error",
        body,
    )]);
    assert_eq!(
        client.verify(&pin(empty, -1)).await.unwrap(),
        Verified::Whole
    );
    kubo.set_pinned(ALPHA, "direct");
    kubo.set_rules(vec![Rule::reply(
        "block/stat",
        "200 OK",
        r#"{"Key":"","Size":0}"#,
    )]);
    assert!(matches!(
        client.verify(&pin(ALPHA, 0)).await,
        Ok(Verified::Damaged(_))
    ));
}

#[tokio::test]
async fn emptied_block_is_noticed_without_the_trailer() {
    let (kubo, client) = fake().await;
    let empty = "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku";
    kubo.set_pinned(empty, "recursive");
    kubo.set_pinned(ALPHA, "recursive");
    kubo.set_rules(vec![Rule::reply("dag/stat", "200 OK", "")]);
    assert!(matches!(
        client.verify(&pin(ALPHA, -1)).await,
        Ok(Verified::Damaged(_))
    ));
    kubo.set_rules(vec![Rule::reply("dag/stat", "200 OK", "")]);
    assert_eq!(
        client.verify(&pin(empty, -1)).await.unwrap(),
        Verified::Whole
    );
}

/// Returns a line of `repo/verify` about the block [`ALPHA`].
fn corruption(cause: &str) -> String {
    format!("{{\"Msg\":\"block {ALPHA} was corrupt ({cause})\",\"Progress\":0}}\n")
}

#[tokio::test]
async fn nothing_is_removed_while_some_block_is_merely_unreadable() {
    let (kubo, client) = fake().await;
    let changed = corruption("block in storage has different hash than requested");
    let unreadable = corruption("open blocks/AB/CIQ.data: permission denied");
    kubo.set_rules(vec![Rule::reply(
        "repo/verify",
        "200 OK",
        &(changed + &unreadable),
    )]);

    let failure = client.find_corrupt_blocks().await.err().unwrap();
    assert!(failure.to_string().contains("permission denied"));
    assert_eq!(kubo.n_requests("drop=true"), 0);
}

#[tokio::test]
async fn unreadable_block_is_not_taken_for_a_missing_one() {
    let (kubo, client) = fake().await;
    for (message, expected) in [
        ("block was not found locally (offline)", Some(false)),
        ("QmX is blocked and cannot be provided", Some(false)),
        ("open blocks/AB/CIQ.data: input/output error", None),
        ("open blocks/AB/CIQ.data: permission denied", None),
    ] {
        let body = format!("{{\"Message\":\"{message}\",\"Code\":0,\"Type\":\"error\"}}");
        kubo.set_rules(vec![Rule::reply(
            "block/stat",
            "500 Internal Server Error",
            &body,
        )]);

        let has_block = client.has_block(&pin(ALPHA, -1).cid).await;
        assert_eq!(has_block.ok(), expected, "{message}");
    }
}

fn failing(pattern: &str, message: &str) -> Rule {
    let body = serde_json::json!({ "Message": message }).to_string();
    Rule::reply(pattern, "500 Internal Server Error", &body)
}

fn serving(cid: &str, block: &str) -> Rule {
    Rule::reply(&format!("block/get?arg={cid}"), "200 OK", block)
}

fn cid_of(codec: u64, block: &str) -> String {
    Cid::new_v1(codec, Code::Sha2_256.digest(block.as_bytes())).to_string()
}

/// Returns the CID and the text of a DAG-JSON block with these links.
fn branch(links: &[&str]) -> (String, String) {
    let links = links.iter().map(|cid| serde_json::json!({ "/": cid }));
    let block = links.collect::<serde_json::Value>().to_string();
    (cid_of(ipld::DAG_JSON, &block), block)
}

/// Checks a pin in a Kubo that forbids `dag/stat` and `block/stat`.
async fn hashed(root: &str, mut rules: Vec<Rule>) -> Result<Verified, Error> {
    let (kubo, client) = fake().await;
    kubo.set_pinned(root, "recursive");
    rules.push(Rule::reply("/stat", "403 Forbidden", "denied"));
    kubo.set_rules(rules);

    client.verify_hashes(&pin(root, -1)).await
}

#[tokio::test]
async fn any_changed_byte_of_a_link_is_corruption_even_beside_a_missing_block() {
    let (inner, block) = branch(&[ALPHA_RAW]);
    let (root, root_block) = branch(&[BRAVO_RAW, &inner]);

    for at in 0..block.len() {
        let mut changed = block.clone().into_bytes();
        changed[at] ^= 1;
        let changed = String::from_utf8(changed).unwrap();

        let rules = vec![serving(&root, &root_block), serving(&inner, &changed)];
        let message = format!("block {inner} does not match its hash");
        assert_eq!(hashed(&root, rules).await, Ok(Verified::Damaged(message)));
    }
}

#[tokio::test]
async fn replica_is_whole_only_if_every_block_was_hashed() {
    let leaf = cid_of(ipld::RAW, "leaf");
    let (root, block) = branch(&[&leaf]);
    let intact = vec![serving(&root, &block), serving(&leaf, "leaf")];
    assert_eq!(hashed(&root, intact.clone()).await, Ok(Verified::Whole));

    for cid in [&root, &leaf] {
        let request = format!("block/get?arg={cid}");
        for (fault, is_damage) in [
            (Rule::reply(&request, "403 Forbidden", "denied"), false),
            (Rule::reply(&request, "404 Not Found", "no route"), false),
            (failing(&request, "context canceled"), false),
            (failing(&request, "ipld: could not find QmX"), true),
            (serving(cid, ""), true),
        ] {
            let found = hashed(&root, [vec![fault], intact.clone()].concat()).await;
            assert_ne!(found, Ok(Verified::Whole));
            assert_eq!(found.is_ok(), is_damage, "{found:?}");
        }
    }
}

/// A DAG-PB root above a UnixFS leaf, a raw leaf and another UnixFS leaf.
struct File {
    root: (Cid, Vec<u8>),
    leaves: Vec<(Cid, Vec<u8>)>,
}

impl File {
    fn new() -> Self {
        let block = |codec, data: Vec<u8>| (Cid::new_v1(codec, Code::Sha2_256.digest(&data)), data);
        let node = |links, data: &[u8]| {
            let data = Some(data.to_vec());
            block(ipld::DAG_PB, ipld::pb::Node { links, data }.encode())
        };

        let leaves = vec![
            node(Vec::new(), b"first"),
            block(ipld::RAW, b"second".to_vec()),
            node(Vec::new(), b"third"),
        ];
        let links = leaves
            .iter()
            .map(|(cid, data)| PbLink::named(Vec::new(), *cid, data.len() as u64));
        let root = node(links.collect(), b"file");
        Self { root, leaves }
    }

    /// Checks the file in a Kubo that has these blocks. Also returns how many it read one by one.
    async fn check(&self, has_cat: bool) -> (Verified, usize) {
        let (kubo, client) = fake().await;
        let root = self.root.0.to_string();
        kubo.set_pinned(&root, "recursive");

        let sending = |pattern: &str, body: &[u8]| {
            let length = body.len();
            let head =
                format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n");
            Rule::new(pattern, vec![Part::Bytes([head.as_bytes(), body].concat())])
        };
        let mut rules = Vec::new();
        if has_cat {
            let joined: Vec<u8> = self.leaves.iter().flat_map(|leaf| leaf.1.clone()).collect();
            rules.push(sending("/cat?offline=true", &joined));
        }
        rules.push(Rule::reply("/cat?", "403 Forbidden", "denied"));
        for (cid, data) in self.leaves.iter().chain([&self.root]) {
            rules.push(sending(&format!("block/get?arg={cid}"), data));
        }
        kubo.set_rules(rules);

        let verified = client.verify_hashes(&pin(&root, -1)).await.unwrap();
        (verified, kubo.n_requests("block/get"))
    }
}

#[tokio::test]
async fn leaves_are_read_together_if_the_daemon_allows_it() {
    assert_eq!(File::new().check(true).await, (Verified::Whole, 1));
    assert_eq!(File::new().check(false).await, (Verified::Whole, 4));
}

#[tokio::test]
async fn any_change_of_a_leaf_in_a_batch_is_blamed_on_that_leaf() {
    for leaf in 0..3 {
        let (cid, intact) = File::new().leaves.swap_remove(leaf);
        let mut versions = vec![[&intact[..], b"more"].concat()];
        for at in 0..intact.len() {
            versions.push(intact[..at].to_vec());
            let mut flipped = intact.clone();
            flipped[at] ^= 1;
            versions.push(flipped);
        }

        for version in versions {
            let mut file = File::new();
            file.leaves[leaf].1 = version;
            let message = format!("block {cid} does not match its hash");
            assert_eq!(file.check(true).await.0, Verified::Damaged(message));
        }
    }
}

#[tokio::test]
async fn shared_subtrees_are_read_once() {
    let mut root = cid_of(ipld::RAW, "leaf");
    let mut rules = vec![serving(&root, "leaf").times(1)];
    for _ in 0..40 {
        let (parent, block) = branch(&[&root, &root]);
        rules.push(serving(&parent, &block).times(1));
        root = parent;
    }

    assert_eq!(hashed(&root, rules).await, Ok(Verified::Whole));
}

#[tokio::test]
async fn daemon_names_the_links_of_an_unknown_codec() {
    let root = cid_of(0x30_0000, "root");
    let digest = ipld::hash::digest(0x1e, 64, b"leaf").unwrap();
    let leaf = Cid::new_v1(ipld::RAW, digest).to_string();
    let link = serde_json::json!({ "Ref": leaf }).to_string();

    for stored in ["leaf", "changed"] {
        let refs = Rule::reply("refs?", "200 OK", &link);
        let rules = vec![serving(&root, "root"), refs, serving(&leaf, stored)];
        let found = hashed(&root, rules).await.unwrap();
        assert_eq!(found == Verified::Whole, stored == "leaf");
    }
}

#[tokio::test]
async fn denied_content_is_not_taken_for_absent() {
    let (kubo, client) = fake().await;
    let denial = "QmX is blocked and cannot be provided";
    kubo.set_rules(vec![
        failing("block/stat", denial),
        failing("pin/add", denial),
    ]);

    let found = client.pin_local(&pin(ALPHA, -1)).await;
    assert_eq!(found, Ok(LocalContent::Incomplete));
}
