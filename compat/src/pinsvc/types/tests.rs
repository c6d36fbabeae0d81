//! Tests that request bodies and queries are parsed as in the Go implementation.

use cluster_types::go::json;

use super::*;

const CID: &str = "QmP63DkAFEnDYNjDYBpyNDfttu1fvUw99x1brscPzpqmmq";

fn query(text: &str) -> Result<ListOptions, Error> {
    ListOptions::from_query(&Query::parse(text))
}

#[test]
fn body_parsing_matches_go() {
    let wrong = |word: &str, field: &str, wanted: &str| {
        Err(format!(
            "json: cannot unmarshal {word} into Go struct field Pin.{field} of type {wanted}"
        ))
    };
    let long = "n".repeat(256);
    let cases: Vec<(String, Result<String, String>)> = vec![
        (String::new(), Err("EOF".into())),
        (" \n".into(), Err("EOF".into())),
        ("{".into(), Err("unexpected EOF".into())),
        ("{\"cid\":\"Qm".into(), Err("unexpected EOF".into())),
        ("tru".into(), Err("unexpected EOF".into())),
        (r#"{"name":"\u00"#.into(), Err("unexpected EOF".into())),
        (r#"{"name":"\q"#.into(), Err("invalid character 'q' in string escape code".into())),
        ("x".into(), Err("invalid character 'x' looking for beginning of value".into())),
        ("[]".into(), Err("json: cannot unmarshal array into Go value of type pinsvc.Pin".into())),
        ("\"x\"".into(), Err("json: cannot unmarshal string into Go value of type pinsvc.Pin".into())),
        ("5 x".into(), Err("json: cannot unmarshal number into Go value of type pinsvc.Pin".into())),
        ("null".into(), Ok(r#"{"cid":null}"#.into())),
        ("{}".into(), Ok(r#"{"cid":null}"#.into())),
        (r#"{"cid":null}"#.into(), Ok(r#"{"cid":null}"#.into())),
        (r#"{"cid":""}"#.into(), Err("invalid cid: cid too short".into())),
        (r#"{"cid":5}"#.into(), wrong("number", "cid", "string")),
        (format!(r#"{{"cid":{{"/":"{CID}"}}}}"#), wrong("object", "cid", "string")),
        (r#"{"name":5}"#.into(), wrong("number", "name", "string")),
        (format!(r#"{{"name":"{long}"}}"#), Err("pin name is over 255 chars".into())),
        (format!(r#"{{"name":"{}"}}"#, &long[1..]), Ok(format!(r#"{{"cid":null,"name":"{}"}}"#, &long[1..]))),
        (r#"{"meta":{"a":1}}"#.into(), wrong("number", "meta", "string")),
        (r#"{"meta":[]}"#.into(), wrong("array", "meta", "map[string]string")),
        (r#"{"origins":"x"}"#.into(), wrong("string", "origins", "[]api.Multiaddr")),
        (r#"{"origins":[true]}"#.into(), wrong("bool", "origins", "string")),
        (r#"{"origins":[null]}"#.into(), Err("failed to parse multiaddr \"\": empty multiaddr".into())),
        (r#"{"origins":["x"]}"#.into(), Err("failed to parse multiaddr \"x\": must begin with /".into())),
        // An invalid value takes precedence over a type mismatch in another field, regardless of
        // field order.
        (r#"{"meta":1,"origins":1,"cid":"x"}"#.into(), Err("invalid cid: cid too short".into())),
        (r#"{"origins":1,"meta":1}"#.into(), wrong("number", "origins", "[]api.Multiaddr")),
        (
            format!(r#"{{"CID":"x{CID}","cid":"{CID}"}}"#).replace("xQm", "Qm"),
            Ok(format!(r#"{{"cid":"{CID}"}}"#)),
        ),
        (
            r#"{"Meta":{"a":"1","b":null},"META":{"a":"2"},"name":"<","origins":[],"x":[{}]} trailing"#
                .into(),
            Ok(r#"{"cid":null,"name":"\u003c","meta":{"a":"2","b":""}}"#.into()),
        ),
        (
            r#"{"origins":["/ip4/127.0.0.1/tcp/1"],"meta":{"a":"1"},"meta":null}"#.into(),
            Ok(r#"{"cid":null,"origins":["/ip4/127.0.0.1/tcp/1"]}"#.into()),
        ),
    ];
    for (body, expected) in cases {
        let pin = Pin::from_body(&body).map_err(|error| error.to_string());
        assert_eq!(pin.map(|pin| json::to_string(&pin)), expected, "{body}");
    }
}

#[test]
fn query_errors_have_go_precedence() {
    let long = "n".repeat(256);
    let cases = [
        ("cid=x", "error decoding cid x: invalid cid: cid too short"),
        ("cid=,", "error decoding cid : invalid cid: cid too short"),
        (
            "cid=x&limit=x",
            "error decoding cid x: invalid cid: cid too short",
        ),
        (
            &format!("name={long}&status=x"),
            "error in 'name' query param: longer than 255 chars",
        ),
        (
            "status=bogus&before=x",
            "error decoding 'status' query param: no valid filter",
        ),
        (
            "status=undefined",
            "error decoding 'status' query param: no valid filter",
        ),
        (
            "status=,",
            "error decoding 'status' query param: no valid filter",
        ),
        (
            "before=2020-01-01&after=x",
            r#"error decoding 'before' query param: 2020-01-01: parsing time "2020-01-01" as "2006-01-02T15:04:05Z07:00": cannot parse "" as "T""#,
        ),
        (
            "after=x&limit=x",
            r#"error decoding 'after' query param: x: parsing time "x" as "2006-01-02T15:04:05Z07:00": cannot parse "x" as "2006""#,
        ),
        (
            "limit=-1&meta=x",
            r#"error parsing 'limit' query param: -1: strconv.ParseUint: parsing "-1": invalid syntax"#,
        ),
        (
            "limit=%2B1",
            r#"error parsing 'limit' query param: +1: strconv.ParseUint: parsing "+1": invalid syntax"#,
        ),
        (
            "limit=18446744073709551616",
            r#"error parsing 'limit' query param: 18446744073709551616: strconv.ParseUint: parsing "18446744073709551616": value out of range"#,
        ),
        (
            "meta=x",
            "error unmarshalling 'meta' query param: x: invalid character 'x' looking for beginning of value",
        ),
        (
            "meta={",
            "error unmarshalling 'meta' query param: {: unexpected end of JSON input",
        ),
        (
            "meta=[]",
            "error unmarshalling 'meta' query param: []: json: cannot unmarshal array into Go value of type map[string]string",
        ),
        (
            "meta={\"a\":1,\"b\":[]}",
            "error unmarshalling 'meta' query param: {\"a\":1,\"b\":[]}: json: cannot unmarshal number into Go value of type string",
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(query(text).unwrap_err().message, expected, "{text}");
    }
}

#[test]
fn omitted_query_parameters_use_defaults() -> Result<(), Error> {
    let options = query("match=exact&unknown=1&before=&meta=null")?;
    assert_eq!(
        (
            options.limit,
            options.filters.status,
            options.before.is_zero()
        ),
        (10, Status::ANY, true)
    );
    let options = query("limit=18446744073709551615&status=pinned,%20fail%20ed,x")?;
    assert_eq!(
        (options.limit, options.filters.status),
        (u64::MAX, Status(10))
    );
    Ok(())
}

#[test]
fn names_are_matched_by_each_strategy() -> Result<(), Error> {
    let cases = [
        ("name=Alpha", "Alpha", true),
        ("name=alpha", "Alpha", false),
        ("name=alpha&match=bogus", "Alpha", false),
        ("name=ALPHA&match=iexact", "alpha", true),
        ("name=alph&match=iexact", "alpha", false),
        ("name=STRASSE&match=iexact", "straße", false),
        ("name=%CE%A3%CF%83%CF%82&match=iexact", "ΣΣΣ", true),
        ("name=%E2%84%AA&match=iexact", "k", true),
        ("name=I&match=iexact", "ı", false),
        ("name=lph&match=partial", "Alpha", true),
        ("name=LPH&match=partial", "Alpha", false),
        ("name=LPH&match=ipartial", "Alpha", true),
        ("name=%C3%89T&match=ipartial", "étage", true),
        ("match=partial", "", true),
        ("name=&match=exact", "x", true),
    ];
    for (text, name, expected) in cases {
        assert_eq!(
            query(text)?.filters.match_pin(name, None),
            expected,
            "{text} {name}"
        );
    }
    Ok(())
}

#[test]
fn index_query_covers_all_matching_pins() -> Result<(), Error> {
    // U+0130 is the only character whose case the index and the list filter fold differently.
    let differs = |letter: &char| {
        let lower = to_lower(&letter.to_string());
        lower.chars().map(folded).ne([folded(*letter)])
    };
    assert_eq!(
        ('\0'..=char::MAX).filter(differs).collect::<String>(),
        "\u{130}"
    );
    let found_by = |text: &str, before| query(text).map(|options| options.filters.to_query(before));
    let names = [
        ("Alpha", "alpha"),
        ("wikipedia", "ped"),
        ("I", ""),
        ("\u{130}STANBUL", "stanbul"),
    ];
    for (name, expected) in names {
        let found = found_by(&format!("match=ipartial&name={name}"), Time::ZERO)?;
        let expected = (!expected.is_empty()).then(|| (expected.to_owned(), NameMatch::Ipartial));
        assert_eq!(
            found.map(|query| (query.name, query.matching)),
            expected,
            "{name}"
        );
    }
    let at = |seconds| Time::from_unix(seconds, 0);
    let in_time = found_by(
        "after=2023-11-14T22:13:20.5Z",
        Time::from_unix(1_700_000_007, 9),
    )?;
    let in_time = in_time.map(|query| {
        (
            query.after == at(1_700_000_000),
            query.before == at(1_700_000_008),
        )
    });
    assert_eq!(in_time, Some((true, true)));
    assert_eq!(
        found_by("limit=3", at(5))?.map(|query| query.before),
        Some(at(6))
    );
    assert_eq!(found_by("limit=3", Time::ZERO)?, None);
    Ok(())
}

#[test]
fn metadata_filter_requires_all_pairs() -> Result<(), Error> {
    let meta = BTreeMap::from([
        ("a".to_owned(), "1".to_owned()),
        ("b".to_owned(), String::new()),
    ]);
    let cases = [
        ("{}", true),
        (r#"{"a":"1"}"#, true),
        (r#"{"a":"1","b":""}"#, true),
        (r#"{"a":"1","c":""}"#, true),
        (r#"{"a":"1","c":"x"}"#, false),
        (r#"{"a":"2"}"#, false),
        (r#"{"a":null}"#, false),
    ];
    for (text, expected) in cases {
        let filters = query(&format!("meta={text}"))?.filters;
        assert_eq!(filters.match_pin("", Some(&meta)), expected, "{text}");
    }
    Ok(())
}
