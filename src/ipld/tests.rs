//! Tests of the codecs on unusual input. The expected results are those of Kubo 0.42.

use super::*;

fn cid(codec: u64) -> Cid {
    Cid::new_v1(codec, Default::default())
}

/// Converts a block as `dag/put` does.
fn convert(from: u64, to: u64, block: &[u8]) -> Result<Vec<u8>, Error> {
    encode_block(to, &value(&cid(from), block)?)
}

#[test]
fn json_is_read_and_written_as_in_kubo() {
    for (input, expected) in [
        (
            "[1e20,1e21,1e-6,1e-7,1.5e-10,-0.0,2.0]",
            "[100000000000000000000,1e+21,0.000001,1e-7,1.5e-10,-0,2]",
        ),
        (r#"[ { "a" : 1 , } , [ ] , ] "#, r#"[{"a":1},[]]"#),
        (
            r#""\ud83d\ude00\ud800\u0041\/\n\u00e9""#,
            "\"\u{1f600}\u{fffd}A/\\n\u{e9}\"",
        ),
        (r#"{"/":{"bytes":"AR"}}"#, r#"{"/":{"bytes":"AQ"}}"#),
    ] {
        assert_eq!(
            convert(DAG_JSON, DAG_JSON, input.as_bytes()),
            Ok(expected.into()),
            "{input}"
        );
    }
    let indented = "{\n\t\"b\": [\n\t\t1,\n\t\t[]\n\t],\n\t\"a\": {}\n}\n";
    assert_eq!(
        convert(DAG_JSON, JSON, br#"{"b":[1,[]],"a":{}}"#),
        Ok(indented.into())
    );
    assert_eq!(
        convert(DAG_JSON, CBOR, br#"{"b":1,"a":2}"#),
        Ok(b"\xa2\x61b\x01\x61a\x02".into())
    );
}

#[test]
fn map_with_a_slash_key_and_more_is_an_ordinary_map() {
    for (text, expected) in [
        (r#"{"/":1}"#, 0),
        (r#"{"/":"bafkqaaa","a":1}"#, 0),
        (r#"{"/":{"bytes":"!","a":1}}"#, 0),
        (r#"{"/":{"/":"bafkqaaa"}}"#, 1),
    ] {
        assert_eq!(
            decode_json(text.as_bytes(), true).unwrap().kind(),
            "map",
            "{text}"
        );
        let mut n_links = 0;
        let checked = check(&cid(DAG_JSON), text.as_bytes(), &mut |_| {
            n_links += 1;
            Ok(())
        });
        assert_eq!((checked, n_links), (Ok(()), expected), "{text}");
    }
}

#[test]
fn value_that_a_codec_cannot_hold_is_refused() {
    let negative_size = br#"{"Links":[{"Hash":{"/":"bafkqaaa"},"Tsize":-1}]}"#;
    let cases: [(u64, u64, &[u8], &str); 5] = [
        (
            DAG_CBOR,
            DAG_JSON,
            b"\xf9\x7e\x00",
            "unsupported value: NaN",
        ),
        (
            DAG_CBOR,
            DAG_JSON,
            b"\x1b\x80\0\0\0\0\0\0\0",
            "unsigned integer out of range of int64 type",
        ),
        (
            DAG_CBOR,
            JSON,
            b"\x81\x41\x01",
            "cannot marshal IPLD bytes to this codec",
        ),
        (
            DAG_JSON,
            DAG_CBOR,
            b"1e400",
            "strconv.ParseFloat: parsing \"1e400\": value out of range",
        ),
        (
            DAG_JSON,
            DAG_PB,
            negative_size,
            "Link has negative Tsize value [-1]",
        ),
    ];
    for (from, to, block, expected) in cases {
        assert_eq!(convert(from, to, block).unwrap_err().to_string(), expected);
    }
}

#[test]
fn block_that_kubo_cannot_decode_is_refused_but_can_be_traversed() {
    for (codec, block, expected) in [
        (DAG_CBOR, "3b8000000000000000", "negative integer"),
        (DAG_CBOR, "c14101", "unhandled cbor tag 1"),
        (DAG_CBOR, "c1c101", "multiple tags"),
        (DAG_CBOR, "d82a46000155000000", "trailing bytes"),
        (
            DAG_PB,
            "12060a04015500000a0012060a0401550000",
            "duplicate Links section",
        ),
        (
            DAG_PB,
            "120c0a04015500000a0401550000",
            "duplicate Hash section",
        ),
        (DAG_PB, "12091201610a0401550000", "found Name before Hash"),
    ] {
        let cid = cid(codec);
        let block = hex::decode(block).unwrap();
        let error = check(&cid, &block, &mut |_| Ok(())).unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
        assert_eq!(value(&cid, &block), Err(error));
        assert_eq!(each_link(&cid, &block, &mut |_| Ok(())), Ok(()));
    }
}

#[test]
fn deepest_nesting_needs_at_most_three_quarters_of_a_thread_stack() {
    let convert_all = || {
        for (open, close) in [("[", "]"), ("{\"a\":", "}")] {
            let nested =
                |depth| format!("{}1{}", open.repeat(depth), close.repeat(depth)).into_bytes();
            let cbor = convert(DAG_JSON, DAG_CBOR, &nested(MAX_DEPTH)).unwrap();
            assert_eq!(convert(DAG_CBOR, DAG_JSON, &cbor), Ok(nested(MAX_DEPTH)));
            assert_eq!(
                convert(DAG_JSON, DAG_CBOR, &nested(MAX_DEPTH + 1)),
                Err(Error::TooDeep("JSON"))
            );
        }
    };
    std::thread::Builder::new()
        .stack_size(1536 << 10)
        .spawn(convert_all)
        .unwrap()
        .join()
        .unwrap();
}

#[test]
fn absent_fields_of_a_dag_pb_node_are_printed_as_null() {
    let mut node = value(&cid(DAG_PB), b"\x12\x06\x0a\x04\x01\x55\0\0").unwrap();
    pb::add_absent_fields(&mut node);
    let expected = r#"{"Data":null,"Links":[{"Hash":{"/":"bafkqaaa"},"Name":null,"Tsize":null}]}"#;
    assert_eq!(encode(DAG_JSON, &node), Ok(expected.into()));
}

#[test]
fn errors_with_computed_parts_have_their_words() {
    for (codec, block, expected) in [
        (DAG_JSON, &br#""\u00zz""#[..], r"invalid escape \u00zz"),
        (DAG_JSON, b"[1;", "expected comma or ']', got ';'"),
        (DAG_PB, b"\x12", "unexpected EOF"),
        (DAG_PB, b"\x00", "protobuf: invalid field number 0"),
        (
            DAG_JOSE,
            b"\xa0",
            "invalid JOSE object: missing required fields: payload",
        ),
    ] {
        assert_eq!(value(&cid(codec), block).unwrap_err().to_string(), expected);
    }
}

#[test]
fn failed_imports_that_kubo_rewords_have_a_code() {
    use cluster_types::api::{self, Code};

    let code = |error: adder::Error| api::Error::from(error).code;

    assert_eq!(code(adder::Error::NoParts), Code::NoParts);
    assert_eq!(code(cids::Error::UnknownHash.into()), Code::UnknownHash);
}
