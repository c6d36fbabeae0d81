//! Tests of the forms in which people save lists of CIDs.

use cluster_types::testing::chance::Chance;

use super::super::listing::Account;
use super::*;

const ONE: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";
const TWO: &str = "bafybeigxhyyshaovknmxuqstphof2nyek54wqgvu5om5fkwzklsb4se63u";

/// Parses a file in which `@1` and `@2` stand for CIDs. Returns its pins and its rejected lines.
fn read(bytes: &[u8]) -> Result<Vec<String>, String> {
    let mut listing = Listing::default();
    parse(bytes.to_vec(), &mut listing, &mut |_| {})?;
    let Account {
        entries, rejected, ..
    } = listing.into_account();
    let pins = entries.iter().map(|entry| {
        let direct = if entry.mode == PinMode::Direct {
            " (direct)"
        } else {
            ""
        };
        format!("{}={}{direct}", entry.cid, entry.name)
            .replace(ONE, "@1")
            .replace(TWO, "@2")
    });
    Ok(pins
        .chain(rejected.into_iter().map(|line| line.source))
        .collect())
}

fn fill(text: &str) -> String {
    text.replace("@1", ONE).replace("@2", TWO)
}

#[track_caller]
fn check(text: &str, expected: &[&str]) {
    assert_eq!(read(fill(text).as_bytes()).unwrap(), expected, "{text:?}");
}

#[test]
fn sizes_of_ipfs_ls_are_no_part_of_the_names() {
    check(
        &format!("{ONE:<60} 12345 a b.txt\n{TWO:<60} -     photos/"),
        &["@1=a b.txt", "@2=photos"],
    );
    check(
        "@1 2024 holiday\n@2 7 dwarfs",
        &["@1=2024 holiday", "@2=7 dwarfs"],
    );
}

#[test]
fn headings_and_totals_are_skipped_but_a_mistyped_cid_is_not() {
    for text in [
        "name,cid,size\nPhotos,,\na,@1,5\nb,@2,6\nTotal,,11",
        "cid,name,size\n@1,a,5\n@2,b,6\nTotal,,11",
        "name;cid;size\na;@1;5\nb;@2;6\nSum;2;11",
        "CID NAME\n@1 a\n@2 b\nTotal: 2 pins",
    ] {
        check(text, &["@1=a", "@2=b"]);
    }

    let mistyped = format!("name,cid\na,@1\nb,{}", &ONE[..45]);
    assert_eq!(read(fill(&mistyped).as_bytes()).unwrap().len(), 2);
}

#[test]
fn names_survive_a_first_description_with_two_lines() {
    check(
        "name,description,cid\na,\"one\ntwo\",@1\nb,three,@2",
        &["@1=a", "@2=b"],
    );
}

#[test]
fn column_of_types_is_not_taken_for_the_names() {
    check("cid,type\n@1,image\n@2,video", &["@1=", "@2="]);
}

#[test]
fn usual_forms_give_the_same_pins() {
    for text in [
        "@1 a, b\n@2",
        "\u{feff}@1\ta, b\r\n\r\n@2\r\n\u{1a}",
        "# it's \"mine\r/ipfs/@1   \"a, b\"\ripfs://@2/ # unnamed\r#@1 old",
        "@1,\"a, b\"\nhttps://gateway.example/ipfs/@2,\n",
        "cid,name\n@1,a, b\n@2\n,,\ncid,name\n",
        "CID, Name\n@1, \"a, b\"\n# \"note\n@2, ",
        "sep=;\nMy pins\n\nSize;File name;IPFS hash\n5;a, b;@1\n6;;@2",
        "Bezeichnung;Kennung\na, b;@1\n;@2",
        "#,cid,name\n1,@1,\"a, b\"\n2,@2,",
        "CID NAME\n@1 a, b\n@2",
        "a, b @1\n@2",
        "@1 | file | 9 B | a, b\n@2 | directory | 1 KiB | ",
        "@1 | file | 9 B | 2026-01-01T00:00:00Z | a, b\n@2 | other | 1 B | 2026-01-01T00:00:00Z | ",
        "@1 | a, b | PIN\n@2 |  | PIN",
        "@1\tpinned\ta, b\n@2\tqueued\t",
        "@1 recursive a, b\n@2 recursive\nbafkqaaa indirect",
        "@1\n@2\n@1;a, b\n@1;later",
    ] {
        check(text, &["@1=a, b", "@2="]);
    }
    check("@1 direct\n@2 recursive x", &["@1= (direct)", "@2=x"]);
    check("@1 recursive x\nbafkqaaa indirect\n@2", &["@1=x", "@2="]);
    check("@1 direct mail", &["@1=direct mail"]);
    check(
        "@1 indirect costs\n@2 direct mail",
        &["@1=indirect costs", "@2=direct mail"],
    );
    check("@1 direct mail\n@2 x", &["@1=direct mail", "@2=x"]);
    check(
        "cid,name\n@1,\"two\nlines, \"\"quoted\"\"\"",
        &["@1=two\nlines, \"quoted\""],
    );
    check("size,cid\n5,@1", &["@1="]);
}

#[test]
fn utf16_needs_a_byte_order_mark() {
    let utf16: Vec<u8> = fill("\u{feff}cid;name\r\n@1;5 € Büro\r\n")
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    assert_eq!(read(&utf16).unwrap(), ["@1=5 € Büro"]);

    assert_eq!(
        read(&utf16[2..]).unwrap_err(),
        "line 1: the text looks like UTF-16 without a byte-order mark; save the file as UTF-8"
    );
}

fn latin1(text: &str) -> Vec<u8> {
    fill(text).chars().map(|c| c as u8).collect()
}

#[test]
fn latin1_outside_the_names_does_no_harm() {
    for text in [
        "# Büro\n@1 a\n@2 # Süd",
        "cid;name;Größe\n@1;a;groß\n@2;;klein",
        r#"[{"cid": "@1", "name": "a", "note": "Büro"}, {"cid": "@2"}]"#,
    ] {
        assert_eq!(read(&latin1(text)).unwrap(), ["@1=a", "@2="], "{text}");
    }
}

#[test]
fn latin1_name_fails_the_file_with_its_line() {
    for text in [
        "# Süd\n@1 a\n@2 Büro",
        "cid;name\r\n@1;a\r\n@2;Büro\r\n",
        "[{\n\"cid\": \"@1\",\n\"name\": \"Büro\"}]",
    ] {
        assert_eq!(
            read(&latin1(text)).unwrap_err(),
            "line 3 is not UTF-8, so the name \"B\u{fffd}ro\" cannot be read; save the file as UTF-8"
        );
    }
}

#[test]
fn latin1_name_leaves_nothing_to_import() {
    let mut listing = Listing::default();
    parse(latin1("@1 a\n@2 Büro"), &mut listing, &mut |_| {}).unwrap_err();

    assert!(listing.entries().is_empty());
}

#[test]
fn saved_pins_must_be_utf8() {
    let export = latin1("\n{\"cid\": \"@1\", \"type\": \"pin\", \"metadata\": {\"a\": \"Büro\"}}");

    let error = parse_saved(export, &mut Listing::default(), &mut |_| {}).unwrap_err();

    assert_eq!(error, "line 2 is not UTF-8; save the file as UTF-8");
}

#[test]
fn unreadable_lines_are_rejected_by_number() {
    check(
        "cid,name\n@1,a\n#REF!,b\n#N/A,c",
        &["@1=a", "line 3", "line 4"],
    );
    check(
        "- cid: @1\n  name: a\n- cid: @2\n  name: b",
        &["@1=", "@2="],
    );
    check("not-a-cid\n@1\n\n@2@1", &["@1=", "line 1", "line 4"]);
    check("QmShort,a\n@1,b\n\nTotal,2", &["@1=b", "line 1", "line 4"]);
    check(
        "@1 QmZULkCELmmk5XNfCgTnCyFgAVxBRBXy",
        &["@1=QmZULkCELmmk5XNfCgTnCyFgAVxBRBXy", "line 1"],
    );
    check(
        "[{\"cid\": \"@1\"}, {\"cid\": \"@2",
        &["@1=", "@2=", "line 1"],
    );
    for text in ["", "cid,name\n", "PK\u{3}\u{4}\0\0@1"] {
        assert!(read(fill(text).as_bytes()).is_err(), "{text:?}");
    }
}

#[test]
fn damaged_cid_beside_a_valid_one_is_rejected() {
    for damaged in [
        ONE.to_lowercase(),
        ONE.to_uppercase(),
        TWO[..50].to_uppercase(),
        format!("{}…{}", &TWO[..12], &TWO[55..]),
        format!("{}\u{200b}{}", &TWO[..12], &TWO[12..]),
        format!("https://example.org/ipfs/{}", &ONE[1..]),
        "ipfs://undefined/1.png".to_owned(),
    ] {
        check(
            &format!("name,cid,more\na,@1,{damaged}"),
            &["@1=a", "line 2"],
        );
        check(&format!(r#"["@1", "{damaged}"]"#), &["@1=", "line 1"]);
    }
    check(
        r#"["ipfs://ipfs/@1", "https://example.org/ipfs/kubo"]"#,
        &["@1="],
    );
    check(r#"["@2", "/ip4/192.0.2.1/tcp/4001/ipfs/@1"]"#, &["@2="]);
}

#[test]
fn ipns_link_beside_a_cid_is_rejected() {
    for link in [
        "/ipns/docs.example.org",
        "ipns://example.org/a",
        "ipns://12D3KooWCrBiagtZMzpZePCr1tfBbrZTh4BRQf7JurRqNMRi8YHF",
        "https://docs-example-org.ipns.example.net/",
        "https://example.net/?u=%2Fipns%2Fexample.org",
    ] {
        check(&format!("name,cid,site\na,@1,{link}"), &["@1=a", "line 2"]);
        check(&format!("@1\n{link}\n# {link}"), &["@1=", "line 2"]);
        check(
            &format!(r#"["@1", "{}"]"#, link.replace('/', r"\/")),
            &["@1=", "line 1"],
        );
    }
    check(r#"["@2", "\/ipns\/@1"]"#, &["@2=", ONE]);
    check(
        r#"["@1", "https://example.org/ipns/overview", "my.ipns.txt"]"#,
        &["@1="],
    );
}

#[test]
fn partial_export_is_rejected() {
    let page = |cid: &str| format!(r#"{{"count": 2, "rows": [{{"ipfs_pin_hash": "{cid}"}}]}}"#);
    check(&page(ONE), &["@1=", "the other pages"]);
    check(&(page(ONE) + &page(TWO)), &["@1=", "@2="]);
    check(
        r#"{"Cid": "@1"} {"Message": "canceled", "Type": "error"}"#,
        &["@1=", "the rest of the list"],
    );
    let first = r#"{"files": ["@1"], "next_page_token": "a"}"#;
    check(first, &["@1=", "the other pages"]);
    check(
        &format!(r#"{first} {{"files": [], "next_page_token": null}}"#),
        &["@1="],
    );
}

#[test]
fn only_a_record_of_kubo_makes_a_direct_pin() {
    for text in [
        r#"[{"cid": "@1", "type": "direct"}, {"cid": "@2", "type": "direct"}]"#,
        r#"[{"Cid": "@1", "Type": "direct"}, {"Cid": "@2", "Type": "group"}]"#,
        r#"[{"cid": "@1", "type": "capital"}, {"cid": "@2", "type": "indirect"}]"#,
    ] {
        check(text, &["@1=", "@2="]);
    }
    check(
        r#"[{"cid": "@1", "type": "direct"}, {"cid": "@2", "type": "recursive"}]"#,
        &["@1= (direct)", "@2="],
    );
    check(
        r#"{"Cid": "@1", "Name": "a", "Type": "direct"}"#,
        &["@1=a (direct)"],
    );
    check(
        r#"{"cid": "@1", "name": "a", "type": "direct", "price": 5}"#,
        &["@1=a"],
    );
}

#[test]
fn every_cid_of_a_row_is_pinned() {
    for text in [
        "@1 @2 a",
        "@1,@2,a",
        "name,image,metadata\na,ipfs://@1/1.png,https://@2.ipfs.example.org/",
    ] {
        check(text, &["@1=a", "@2=a"]);
    }
    check("#1 @1\nadded @2 a/b c", &["@1=#1", "@2=a/b c"]);
    check("cid,name\n@1,\"open\n@2,x", &["@1=", "@2="]);
    check(
        "cid,name,parent\n@1,child,@2\n@2,parent,",
        &["@1=child", "@2=parent"],
    );
    check("@1\n# also @2", &["@1=", TWO]);
}

#[test]
fn json_of_services_and_tools_keeps_its_names() {
    for text in [
        r#"{"files": [{"name": "a", "cid": "@1"}, {"name": null, "cid": "@2"}]}"#,
        r#"{"rows": [{"ipfs_pin_hash": "@1", "metadata": {"name": "a"}}, {"ipfs_pin_hash": "@2"}]}"#,
        r#"{"Keys": {"@1": {"Type": "recursive", "Name": "a"}, "@2": {}, "bafkqaaa": {"Type": "indirect"}}}"#,
        "{\"Name\": \"a\", \"Hash\": \"@1\"}\n{\"root\": {\"/\": \"@2\"}}",
        r#"[{"pin": {"cid": "@1", "name": "a"}}, "@2", {"status": "failed", "pin": {"cid": "bafkqaaa"}}]"#,
    ] {
        check(text, &["@1=a", "@2="]);
    }
}

#[test]
fn peer_ids_and_request_ids_are_not_pinned() {
    for text in [
        "Request ID,cid,name\n@1,@2,a",
        "requestid,cid,name\n@2,@2,a",
        "cid,name,Peer ID\n@2,a,@1",
        "@2 | a | PIN | Repl. Factor: 1--1 | Allocations: [@1] | Recursive",
        r#"{"requestid": "@1", "status": "pinned", "pin": {"cid": "@2", "name": "a"}}"#,
        r#"{"requestid": "@2", "status": "pinned", "pin": {"cid": "@2", "name": "a"}}"#,
        r#"{"requestid": "@2", "name": "a"}"#,
        r#"{"cid": "@2", "name": "a", "peer_map": {"@1": {"ipfs": "@1"}}}"#,
        r#"{"cid": "@2", "name": "a", "pins": [{"ipfsPeerId": "@1"}]}"#,
    ] {
        check(text, &["@2=a"]);
    }
}

#[test]
fn car_shard_is_skipped_only_beside_its_root() {
    let shard = Cid::new_v1(0x0202, ipld::adder::digest(0x12, 32, b"shard").unwrap()).to_string();
    check(
        &format!(r#"{{"root": {{"/": "@1"}}, "shards": [{{"/": "{shard}"}}]}}"#),
        &["@1="],
    );
    check(&format!("@1\n{shard}"), &["@1=", &shard]);
}

#[test]
fn each_cid_in_any_shape_is_pinned_or_reported() {
    let links = [
        "@",
        "/ipfs/@",
        "ipfs://@/a/b.json",
        "https://@.ipfs.example.org/",
        "https://example.org/ipfs/@?filename=a",
        "https://example.org/?u=ipfs%3A%2F%2F@%2Fa",
        "(see @).",
        "a_@.png",
    ];
    let lines = [
        "@ name",
        "name @",
        "#7 @",
        "# @",
        "# old: @",
        "@ @ x",
        "1,@,@",
        "a;\"@;@",
        "| @ | @ |",
        "added @ f",
    ];
    let documents = [
        r#"{"cid": "@", "name": "@"}"#,
        r#"["@", {"@": ["@"]}]"#,
        r#"{"status": "failed", "pin": {"cid": "@", "meta": {"a": "x\n@"}}}"#,
        r#"{"root": {"/": "@"}, "note": "\u002f@"#,
    ];
    for seed in 0..1000 {
        let mut chance = Chance::new(seed);
        let mut cids = Vec::new();
        let shapes = if chance.one_in(3) {
            &documents[..]
        } else {
            &lines[..]
        };
        let mut text = String::from(if chance.one_in(4) { "cid,name\n" } else { "" });
        for _ in 0..=chance.below(8) {
            for (n, piece) in shapes[chance.below(shapes.len())].split('@').enumerate() {
                if n > 0 {
                    let hash = ipld::adder::digest(0x12, 32, text.as_bytes()).unwrap();
                    let cid = if chance.one_in(2) {
                        Cid::new_v0(hash).unwrap()
                    } else {
                        Cid::new_v1(0x55, hash)
                    };
                    text += &links[chance.below(links.len())].replace('@', &cid.to_string());
                    cids.push(cid);
                }
                text += piece;
            }
            text += ["\n", "\r\n", "\n\n"][chance.below(3)];
        }
        let mut listing = Listing::default();
        parse(text.clone().into_bytes(), &mut listing, &mut |_| {}).unwrap();
        let Account {
            entries,
            rejected,
            skipped,
        } = listing.into_account();
        for cid in &cids {
            let is_reported = rejected
                .iter()
                .chain(&skipped)
                .any(|row| row.source == cid.to_string());
            assert_ne!(
                entries.iter().any(|entry| entry.cid == *cid),
                is_reported,
                "seed {seed}: {cid} in {text}"
            );
        }
        assert!(
            entries.iter().all(|entry| cids.contains(&entry.cid)),
            "seed {seed}: {text}"
        );
    }
}

#[test]
fn no_cid_of_a_random_file_is_lost_in_silence() {
    let pieces = [
        "\n", "\r\n", ",", ";", "\t", " ", "\"", "é", "cid", "name", "x", "|", "\u{feff}",
    ];
    for seed in 0..1000_u64 {
        let mut state = seed;
        let mut noise = || {
            let piece = |_| {
                state = state
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1_442_695_040_888_963_407);
                pieces[(state >> 33) as usize % pieces.len()]
            };
            (0..seed % 9).map(piece).collect::<String>()
        };
        let text = format!("{}\n@1{}\n@2\n{}", noise(), noise(), noise());
        let Ok(found) = read(fill(&text).as_bytes()) else {
            continue;
        };
        let has = |start: &str| found.iter().any(|item| item.starts_with(start));
        assert!(
            has("@1") && has("@2") || has("line"),
            "seed {seed}: {text:?} gave {found:?}"
        );
    }
}
