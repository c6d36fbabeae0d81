//! Tests of the denylist's format and rules. `tests/it/node/denylist.rs` tests the gateway, Bitswap
//! and reloading.

use cluster_types::Cid;
use cluster_types::testing::chance::Chance;
use multibase::Base;
use multihash_codetable::{Code, MultihashDigest as _};
use sha2::{Digest as _, Sha256};

use super::format::{self, LineError, Root};
use super::rules::{Builder, Rules, Verdict};
use super::{Denylist, check_denylists};
use crate::testing::block;

const KEY: &str = "k51qzi5uqu5dhmzyv3zac033i7rl9hkgczxyl81lwoukda2htteop7d3x0y1mf";

fn load_leniently(list: impl AsRef<[u8]>) -> (Rules, Vec<LineError>) {
    let mut builder = Builder::default();
    let mut errors = Vec::new();
    format::parse(
        list.as_ref(),
        |rule| builder.add(rule),
        |error| errors.push(error),
    )
    .unwrap();
    (builder.finish(), errors)
}

fn load(list: impl AsRef<[u8]>) -> Result<Rules, LineError> {
    let (rules, errors) = load_leniently(list);
    errors.into_iter().next().map_or(Ok(rules), Err)
}

fn is_denied(rules: &Rules, path: &str) -> bool {
    let (root, below) = path[6..].split_once('/').unwrap_or((&path[6..], ""));
    let root = if path.starts_with("/ipns/") {
        Root::of_name(root)
    } else {
        Root::Block(*root.parse::<Cid>().unwrap().hash())
    };
    rules.verdict(&root, below.as_bytes()) == Verdict::Denied
}

/// The hashes are the examples of the specification.
#[test]
fn double_hashes_of_both_forms_match() {
    let rules = load(
        "//QmX9dhRcQcKUw3Ws8485T5a9dtjrSCQaUAHnG4iK9i4ceM\n\
         //gW813G35CnLsy7gRYYHuf63hrz71U1xoLFDVeV7actx6oX\n\
         //d9d295bde21f422d471a90f2a37ec53049fdf3e5fa3ee2e8f20e10003da429e7\n\
         //c555c4de78827ba42527dd3dc5398db38d6c0a8c345a88e0158b2d100f317e50\n",
    );
    let rules = rules.unwrap();
    let blake = "/ipfs/bafyb4ieqht3b2rssdmc7sjv2cy2gfdilxkfh7623nvndziyqnawkmo266a";
    let legacy: Cid = "bafybeiefwqslmf6zyyrxodaxx4vwqircuxpza5ri45ws3y5a62ypxti42e"
        .parse()
        .unwrap();
    for (path, expected) in [
        (
            "/ipfs/bafybeidjwik6im54nrpfg7osdvmx7zojl5oaxqel5cmsz46iuelwf5acja".to_owned(),
            true,
        ),
        (
            "/ipfs/QmVTF1yEejXd9iMgoRTFDxBv7HAz9kuZcQNBzHrceuK9HR/a".to_owned(),
            true,
        ),
        (format!("{blake}/path"), true),
        (format!("{blake}/path2"), false),
        (blake.to_owned(), false),
        (format!("/ipfs/{legacy}"), true),
        (
            format!("/ipfs/{}", Cid::new_v1(ipld::RAW, *legacy.hash())),
            true,
        ),
        ("/ipns/Bad-Domain-Name.tld./a".to_owned(), true),
        ("/ipns/good-domain-name.tld".to_owned(), false),
    ] {
        assert_eq!(is_denied(&rules, &path), expected, "{path}");
    }
}

#[test]
fn key_is_matched_in_every_spelling() {
    let cid: Cid = KEY.parse().unwrap();
    let base58 = Base::Base58Btc.encode(cid.hash().to_bytes());
    let modern = Base::Base58Btc.encode(Code::Sha2_256.digest(base58.as_bytes()).to_bytes());
    let legacy = hex::encode(Sha256::digest(format!("{cid}/")));
    for rule in [
        format!("/ipns/{KEY}"),
        format!("/ipns/{base58}"),
        format!("//{modern}"),
        format!("//{legacy}"),
    ] {
        for name in [KEY.to_owned(), base58.clone(), cid.to_string()] {
            assert!(
                is_denied(&load(&rule).unwrap(), &format!("/ipns/{name}/a")),
                "{rule} {name}"
            );
        }
    }
}

#[test]
fn errors_name_their_line() {
    for (list, line, expected) in [
        ("# one\n\n/ipfs/nonsense", 3, "invalid cid"),
        (
            "name: x\n---\n/ipns/a.example\nbafkqaaa",
            4,
            "starts with /ipfs/",
        ),
        ("name: x\nversion: 2\n---\n", 2, "only version 1"),
        ("name: x\nauthor: a: b\n---\n", 2, "not valid YAML"),
        ("/ipns/a.example\n---\n", 2, "rules belong after"),
        ("/ipfs/bafkqaaa/my file", 1, "%20"),
        ("/ipfs/bafkqaaa/a.pdf?download=true", 1, "query or fragment"),
        ("/ipns/a.example/a.html#top", 1, "query or fragment"),
        ("/ipns/a.example/*/a.html", 1, "only a final *"),
        ("/IPFS/bafkqaaa", 1, "lower case"),
        (
            "/QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN",
            1,
            "below any root",
        ),
        ("/ipfs/bafkqaaa/../a", 1, "segments"),
        ("/ipns/*.example", 1, "wildcards"),
        ("//abc", 1, "expected a multihash"),
        ("//11", 1, "not supported"),
        (
            &format!("\n#{}", "x".repeat(2 << 20)),
            2,
            "more than 2097152 bytes",
        ),
    ] {
        let (at, fault) = load(list).err().unwrap();
        let message = fault.to_string();
        assert!(
            at == line && message.contains(expected),
            "{expected}: {at}: {message}"
        );
    }
}

#[test]
fn rules_that_kubo_enforces_apply_beside_invalid_lines() {
    let long = "x".repeat(3 << 20);
    let (rules, errors) = load_leniently(format!(
        "/ipns/a.example reported on Monday\nnonsense\n{long}\n/ipns/b.example/*\n+/ipns/b.example/one\n\
         -/ipns/b.example/two\n/ipns/c.example/a+b\n/secret*\n/*\n/private\n!/index.html\n"
    ));
    assert_eq!(
        errors.iter().map(|(line, _)| *line).collect::<Vec<_>>(),
        [2, 3, 9]
    );
    for path in [
        "a.example",
        "b.example/x",
        "c.example/a b",
        "c.example/a+b",
        "d.example/secret/x",
        "d.example/private/sub/x",
        "a.example/index.html",
    ] {
        assert!(is_denied(&rules, &format!("/ipns/{path}")), "{path}");
    }
    for path in [
        "b.example/one",
        "b.example/two",
        "d.example",
        "d.example/open",
    ] {
        assert!(!is_denied(&rules, &format!("/ipns/{path}")), "{path}");
    }
}

#[test]
fn line_that_names_a_cid_applies_or_is_reported() {
    const CID: &str = "bafybeihvvulpp4evxj7x7armbqcyg6uezzuig6jp3lktpbovlqfkuqeuoq";
    let starts = [
        "",
        "/",
        "/ipfs/",
        "/IPFS/",
        "ipfs/",
        "ipfs://",
        "https://a.example/ipfs/",
        "\\ipfs\\",
    ];
    let ends = [
        "",
        "/",
        "/*",
        "*",
        ",",
        "\u{a0}",
        "/\u{200b}",
        " reason: spam\nversion: 1\n---",
    ];

    for before in [
        "",
        "- ",
        "\"",
        "#\n\u{feff}",
        "/ipns/a.example ",
        "name: a\n  ",
    ] {
        for (start, end) in starts.iter().flat_map(|start| ends.map(|end| (start, end))) {
            let list = format!("{before}{start}{CID}{end}\n");
            let (rules, errors) = load_leniently(&list);

            // Words after a rule or in a header are remarks, unless they look like a rule.
            let is_remark = *start != "/ipfs/" && (before.ends_with(' ') || end.ends_with("---"));
            let applies = is_denied(&rules, &format!("/ipfs/{CID}"));
            assert!(applies || !errors.is_empty() || is_remark, "{list:?}");
        }
    }
}

#[test]
fn joined_lists_with_byte_order_marks_apply() {
    let rules = load("\u{feff}/ipns/a.example\n\u{feff}/ipns/b.example\n").unwrap();
    assert!(is_denied(&rules, "/ipns/a.example") && is_denied(&rules, "/ipns/b.example"));
}

#[test]
fn lists_in_utf16_or_with_carriage_returns_apply() {
    let list = "# reported\r\n/ipns/a.example\r\n/ipns/b.example\r\n";
    let utf16: Vec<u8> = format!("\u{feff}{list}")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    for bytes in [utf16, list.replace('\n', "").into_bytes()] {
        let rules = load(bytes).unwrap();
        assert!(is_denied(&rules, "/ipns/a.example") && is_denied(&rules, "/ipns/b.example"));
    }
}

#[test]
fn empty_blocks_are_never_denied() {
    for cid in [
        "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn",
        "QmbFMke1KXqnYyBBWxB74N4c5SBnJMVAiMNRcGu6x1AwQH",
        "bafyaabakaieac",
        "bafkqaaa",
        "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku",
        "bafyreigbtj4x7ip5legnfznufuopl4sg4knzc2cof6duas4b3q2fy6swua",
        "baguqeeraiqjw7i2vwntyuekgvulpp2det2kpwt6cd7tx5ayqybqpmhfk76fa",
    ] {
        let path = format!("/ipfs/{cid}");
        assert!(!is_denied(&load(&path).unwrap(), &path), "{cid}");
    }
}

#[test]
fn large_list_is_read_to_its_end() {
    let lines = (0..30_000_u32).map(|number| {
        format!(
            "//{}\n",
            hex::encode(Sha256::digest(format!("{number}.example/")))
        )
    });
    let rules = load(lines.collect::<String>()).unwrap();
    assert_eq!(rules.n_rules(), 30_000);
    assert!(is_denied(&rules, "/ipns/29999.example") && !is_denied(&rules, "/ipns/30000.example"));
}

/// A rule as the model sees it.
struct Modelled {
    root: usize,
    path: String,
    is_prefix: bool,
    allows: bool,
}

fn random_path(chance: &mut Chance) -> String {
    let names = ["a", "ab", "a b", "*", "\u{e9}", "%41"];
    (0..chance.below(3))
        .map(|_| names[chance.below(names.len())])
        .collect::<Vec<_>>()
        .join("/")
}

/// Writes a rule in one of its spellings. Roots 0 and 1 are CIDs, and root 2 is a domain.
fn spell(rule: &Modelled, chance: &mut Chance) -> String {
    let cid = block(&[u8::from(rule.root == 1)]).cid;
    let base58 = Base::Base58Btc.encode(cid.hash().to_bytes());
    let (plain, modern, legacy) = match rule.root {
        2 => (
            "/ipns/A.example.".to_owned(),
            "/ipns/a.example".to_owned(),
            "a.example".to_owned(),
        ),
        _ if chance.one_in(2) => (format!("/ipfs/{base58}"), base58, cid.to_string()),
        _ => (format!("/ipfs/{cid}"), base58, cid.to_string()),
    };
    let escaped = rule
        .path
        .replace('%', "%25")
        .replace(' ', "%20")
        .replace('*', "%2a");
    let slash = if chance.one_in(2) { "/" } else { "" };
    let item = match chance.below(3) {
        _ if rule.is_prefix => format!("{plain}/{escaped}{slash}*"),
        0 => format!("{plain}/{escaped}{slash}"),
        1 => format!(
            "//{}",
            hex::encode(Sha256::digest(format!("{legacy}/{}", rule.path)))
        ),
        _ => {
            let text = format!("{modern}/{}", rule.path);
            let hash = [Code::Sha2_256, Code::Blake3_256][chance.below(2)]
                .digest(text.trim_end_matches('/').as_bytes());
            format!("//{}", Base::Base58Btc.encode(hash.to_bytes()))
        }
    };
    let tail = [
        "",
        " ",
        " reason:x\tstatus=451",
        " # a comment",
        "\n\n# a comment",
    ][chance.below(5)];
    format!("{}{item}{tail}\n", if rule.allows { "!" } else { "" })
}

#[test]
fn random_lists_agree_with_a_linear_search_and_survive_damage() {
    let roots = [0, 1].map(|byte| format!("/ipfs/{}", block(&[byte]).cid));
    let roots = [roots[0].as_str(), roots[1].as_str(), "/ipns/a.example"];
    for seed in 0..300 {
        let chance = &mut Chance::new(seed);
        let model: Vec<Modelled> = (0..chance.below(12))
            .map(|_| Modelled {
                root: chance.below(3),
                path: random_path(chance),
                is_prefix: chance.one_in(3),
                allows: chance.one_in(3),
            })
            .collect();
        let mut list = ["", "\u{feff}"][chance.below(2)].to_owned();
        list += [
            "",
            "---\n",
            "version: 1\nhints:\n  a: b\ncustom: [1]\n---\n",
        ][chance.below(3)];
        list.extend(model.iter().map(|rule| spell(rule, chance)));
        let list = list.replace('\n', ["\n", "\r\n"][chance.below(2)]);
        let rules = load(&list).unwrap();
        for _ in 0..30 {
            let root = chance.below(3);
            let path = random_path(chance);
            let last = |path: &str| {
                let matches = |rule: &Modelled| {
                    path == rule.path || rule.is_prefix && path.starts_with(&rule.path)
                };
                model
                    .iter()
                    .rposition(|rule| rule.root == root && matches(rule))
            };
            let denial = |path: &str| last(path).filter(|at| !model[*at].allows);
            let (directory, _) = path.split_once('/').unwrap_or_default();
            let expected =
                denial(&path).is_some() || denial("").max(denial(directory)) > last(&path);
            let path = format!("{}/{path}", roots[root]);
            assert_eq!(
                is_denied(&rules, &path),
                expected,
                "seed {seed}: {path} in\n{list}"
            );
        }
        let mut damaged = list.into_bytes();
        for _ in 0..10 {
            damaged.insert(
                chance.below(damaged.len() + 1),
                b"\n/*!% -:\xff\0"[chance.below(10)],
            );
            let n_lines = damaged.split(|byte| *byte == b'\n').count();
            assert!(
                load(&damaged)
                    .err()
                    .is_none_or(|(line, _)| (1..=n_lines).contains(&line)),
                "seed {seed}"
            );
        }
    }
}

#[tokio::test]
async fn rules_are_not_lost_silently_at_a_start() {
    let dir = tempfile::tempdir().unwrap();
    let paths = [".".to_owned()];
    let list = dir.path().join("a.deny");
    std::fs::write(&list, "/ipns/example.org").unwrap();
    std::fs::write(dir.path().join("unused.deny"), "").unwrap();
    let denylist = Denylist::open(dir.path(), &paths).await.unwrap().unwrap();
    denylist.install(denylist.lists()).await;

    for text in ["", "# nothing", "<html>"] {
        std::fs::write(&list, text).unwrap();
        let started = Denylist::open(dir.path(), &paths).await.unwrap().unwrap();
        started.install(started.lists()).await;
        assert!(!started.has_rules() && started.fault().contains("a.deny has lost"));
    }

    let lifted = dir.path().join("denylists.lifted");
    let record = std::fs::read_to_string(&lifted).unwrap();
    let (time, name) = record.split_once(' ').unwrap();
    let yesterday = time.parse::<i64>().unwrap() - 24 * 3600;
    std::fs::write(&lifted, format!("{yesterday} {name}")).unwrap();
    std::fs::write(&list, "").unwrap();
    check_denylists(dir.path(), &paths).await.unwrap();

    denylist.install(denylist.lists()).await;

    std::fs::remove_file(&list).unwrap();
    check_denylists(dir.path(), &paths).await.unwrap();

    std::fs::remove_file(dir.path().join("unused.deny")).unwrap();
    let refusal = Denylist::open(dir.path(), &paths).await.err().unwrap();
    assert!(refusal.to_string().contains("mount or"), "{refusal}");

    std::fs::write(dir.path().join("a.deny.txt"), "/ipns/example.org").unwrap();
    let fault = check_denylists(dir.path(), &paths).await.unwrap_err();
    assert!(fault.to_string().contains("rename it"), "{fault}");
}
