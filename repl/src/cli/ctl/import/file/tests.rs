//! Tests of the forms in which people save lists of CIDs.

use cluster_compat::testing::chance::Chance;

use super::super::listing::Account;
use super::*;

const ONE: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";
const TWO: &str = "bafybeigxhyyshaovknmxuqstphof2nyek54wqgvu5om5fkwzklsb4se63u";

/// Parses a file in which `@1` and `@2` stand for CIDs. Returns its pins and its rejected lines.
fn read(bytes: &[u8]) -> Result<Vec<String>, String> {
    let mut listing = Listing::default();
    parse(bytes.to_vec(), &mut listing, &mut |_| {})?;
    let Account { entries, rejected, .. } = listing.into_account();
    let pins = entries.iter().map(|entry| {
        let direct = if entry.mode == PinMode::Direct { " (direct)" } else { "" };
        format!("{}={}{direct}", entry.cid, entry.name).replace(ONE, "@1").replace(TWO, "@2")
    });
    Ok(pins.chain(rejected.into_iter().map(|line| line.source)).collect())
}

fn fill(text: &str) -> String {
    text.replace("@1", ONE).replace("@2", TWO)
}

#[track_caller]
fn check(text: &str, expected: &[&str]) {
    assert_eq!(read(fill(text).as_bytes()).unwrap(), expected, "{text:?}");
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
        "@1 | a, b | PIN\n@2 |  | PIN",
        "@1\tpinned\ta, b\n@2\tfailed\t",
        "@1 recursive a, b\n@2 recursive\nbafkqaaa indirect",
        "@1\n@2\n@1;a, b\n@1;later",
    ] {
        check(text, &["@1=a, b", "@2="]);
    }
    check("@1 direct\n@2 recursive x", &["@1= (direct)", "@2=x"]);
    check("@1 recursive x\nbafkqaaa indirect\n@2", &["@1=x", "@2="]);
    check("@1 direct mail", &["@1=direct mail"]);
    check("@1 indirect costs\n@2 direct mail", &["@1=indirect costs", "@2=direct mail"]);
    check("@1 direct mail\n@2 x", &["@1=direct mail", "@2=x"]);
    check("cid,name\n@1,\"two\nlines, \"\"quoted\"\"\"", &["@1=two\nlines, \"quoted\""]);
    check("size,cid\n5,@1", &["@1="]);
}

#[test]
fn other_encodings_keep_their_names() {
    let text = fill("cid;name\r\n@1;5 € Büro\r\n");
    let utf16: Vec<u8> =
        "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    let windows: Vec<u8> = text.chars().map(|c| if c == '€' { 0x80 } else { c as u8 }).collect();
    for bytes in [utf16, windows] {
        assert_eq!(read(&bytes).unwrap(), ["@1=5 € Büro"]);
    }
}

#[test]
fn unreadable_lines_are_rejected_by_number() {
    check("not-a-cid\n@1\n\n@2/below\n@1 @2", &["@1=", "line 1", "line 4", "line 5"]);
    check("QmShort,a\n@1,b\n\nTotal,2", &["@1=b", "line 1", "line 4"]);
    check("cid,name\n@1,\"open\n@2,x", &["line 2"]);
    check("cid,name,size\n@1,a,b,5\n@2,c,6", &["@2=c", "line 2"]);
    check("@1,@2", &["line 1"]);
    for text in ["", "cid,name\n", "PK\u{3}\u{4}\0\0@1", "{\"Keys\":{\"@1\":{}}}"] {
        assert!(read(fill(text).as_bytes()).is_err(), "{text:?}");
    }
}

#[test]
fn no_cid_of_a_random_file_is_lost_in_silence() {
    let pieces = ["\n", "\r\n", ",", ";", "\t", " ", "\"", "é", "cid", "name", "x", "|", "\u{feff}"];
    for seed in 0..1000_u64 {
        let mut state = seed;
        let mut noise = || {
            let piece = |_| {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                pieces[(state >> 33) as usize % pieces.len()]
            };
            (0..seed % 9).map(piece).collect::<String>()
        };
        let text = format!("{}\n@1{}\n@2\n{}", noise(), noise(), noise());
        let Ok(found) = read(fill(&text).as_bytes()) else { continue };
        let has = |start: &str| found.iter().any(|item| item.starts_with(start));
        assert!(has("@1") && has("@2") || has("line"), "seed {seed}: {text:?} gave {found:?}");
    }
}
