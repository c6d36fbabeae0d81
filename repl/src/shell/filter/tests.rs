//! Tests for the parsing and evaluation of `where` expressions.

use cluster_types::{PinOptions, parse_cid};

use super::*;
use crate::shell::parse::statements;

pub(super) fn parse(text: &str) -> Result<Filter, ParseError> {
    let line = statements(&format!("pins where {text}"), &|_| None).unwrap();
    assert_eq!(line.len(), 1);
    Filter::parse(&line[0].words[2..])
}

const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";
const PEER: &str = "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt";

fn matches(text: &str) -> bool {
    applies(&parse(text).unwrap_or_else(|error| panic!("{text}: {error}")))
}

fn applies(filter: &Filter) -> bool {
    let cid = parse_cid(CID).unwrap();
    let peer: PeerId = PEER.parse().unwrap();
    let mut pin = Pin::with_options(
        cid,
        PinOptions {
            name: "Nightly backup (db)".into(),
            replication_factor_min: 2,
            replication_factor_max: 3,
            metadata: Some([("team".to_owned(), "ops".to_owned())].into()),
            ..PinOptions::default()
        },
    );
    pin.timestamp = Time::parse_rfc3339("2026-05-01T10:00:00Z").unwrap();
    pin.allocations = Some(vec![peer]);
    let info: GlobalPinInfo = serde_json::from_str(&format!(
        r#"{{"cid":"{CID}","peer_map":{{"{PEER}":{{"status":"pin_error","error":"no route to host"}},"x":{{"status":"remote"}}}}}}"#
    ))
    .unwrap();
    let names: Names = std::sync::Arc::new([(peer, "alpha".to_owned())].into());
    let now = Time::parse_rfc3339("2026-05-03T10:00:00Z").unwrap();
    let file = FileInfo {
        name: "dump.sql".into(),
        size: Some(2_000_000),
        ..FileInfo::default()
    };
    let subject = Subject {
        cid,
        pin: Some(&pin),
        file: Some(&file),
        info: Some(&info),
        names: &names,
        now,
    };
    filter.matches(&subject)
}

#[test]
fn pins_match_by_every_field() {
    for text in [
        "name~backup",
        "name = 'Nightly backup (db)'",
        "name~\"(db)\"",
        "name!=x",
        "name!~dump",
        "size > 1MB and size<=2MB",
        "(name~nightly and not name~weekly) or name=x",
        "NOT (name=x OR name=y)",
        "cid~^QmZUL",
        "status=error",
        "status = pin_error",
        "status!=pinned",
        "error~route",
        "peer=alpha",
        "peer!=beta",
        "peer~12D3",
        "created<2026-05-02",
        "created > 2026-05-01",
        "created>=2026-05-01T10:00:00Z",
        "age>1d and age<3d",
        "age > 1d and copies < 1",
        "expires=never",
        "min=2 and max>2",
        "mode=recursive and type=pin",
        "meta.team=ops",
        "meta.none=''",
    ] {
        assert!(matches(text), "{text}");
        assert!(!matches(&format!("not ({text})")), "not {text}");
    }
    for text in [
        "name~^backup",
        // The name of the file stands in only for a pin without a name.
        "name=dump.sql",
        "status=pinned",
        "peer=beta",
        "expires<2030-01-01",
        "name=and",
        "error!~route",
    ] {
        assert!(!matches(text), "{text}");
    }
}

#[test]
fn match_is_ambiguous_if_the_condition_may_mean_something_else() {
    for (text, is_ambiguous) in [
        ("name!~sql", true),
        ("not name=dump.sql", true),
        ("name!~txt", false),
        ("name!=*.sql", true),
        ("not name=Night*", true),
        ("name!=*.txt", false),
        ("name~''", true),
    ] {
        let filter = parse(text).unwrap();
        assert!(applies(&filter), "{text}");
        assert_eq!(filter.ambiguity().is_some(), is_ambiguous, "{text}");
    }
}

#[test]
fn filter_reports_the_data_it_needs() {
    let needs = |text: &str| {
        let filter = parse(text).unwrap();
        (filter.needs_status(), filter.needs_pin(), filter.statuses())
    };
    let all = TrackerStatus::UNDEFINED;
    assert_eq!(needs("copies<2"), (true, false, all));
    assert_eq!(needs("name~x"), (false, false, all));
    assert_eq!(
        needs("status=error and name~x"),
        (true, false, TrackerStatus::ERROR)
    );
    assert_eq!(needs("status=pinned or status=queued").2.0, 16 + 1536);
    assert_eq!(
        needs("status=pin_error and status!=pinned").2,
        TrackerStatus::PIN_ERROR.union(TrackerStatus::PINNED)
    );
    assert_eq!(needs("status=pinned or name=x"), (true, false, all));
    assert_eq!(needs("not status=pinned and min>1"), (true, true, all));
}

#[test]
fn invalid_expressions_have_specific_errors() {
    for (text, expected) in [
        ("", "nothing follows where: try where status=error"),
        (
            "nmae=x",
            "there is no field \"nmae\"; choose from name, size, cid, status",
        ),
        (
            "name",
            "name needs an operator and a value; try name=… or name~…",
        ),
        ("name=", "name needs a value after the operator"),
        (
            "name=x name=y",
            "\"name\" is not expected here; join conditions with and or with or",
        ),
        ("(name=x", "a parenthesis is not closed"),
        (
            "name=x)",
            ") is not expected here; join conditions with and or with or",
        ),
        (
            "name=x and",
            "the expression ends where a condition is expected",
        ),
        ("=x", "= is not expected here; expected a field name"),
        (
            "status=eror",
            "there is no status \"eror\"; choose from cluster_error, pin_error",
        ),
        ("status~x", "there is no status \"x\""),
        (
            "created<yesterday",
            "\"yesterday\" is not a date: created takes 2026-01-31",
        ),
        ("age>7", "\"7\" is not a duration: age takes 30m, 12h, 7d"),
        ("min=x", "\"x\" is not a number: min takes an integer"),
        (
            "name<x",
            "name is a text field; compare it with =, !=, ~ or !~",
        ),
        (
            "name~'('",
            "\"(\" is not a valid regular expression: unclosed group",
        ),
        ("size>big", "\"big\" is not a size: size takes 4096"),
    ] {
        let error = parse(text)
            .err()
            .unwrap_or_else(|| panic!("{text} is accepted"))
            .to_string();
        assert!(error.starts_with(expected), "{text}: {error}");
    }
    let deep = format!("{}name=x", "not ".repeat(100_000));
    assert_eq!(
        parse(&deep).err().unwrap().to_string(),
        "the expression is nested more than 64 deep"
    );
}
