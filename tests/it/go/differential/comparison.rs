//! Removes from an output what varies between runs, and lists how two outputs differ.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use cluster_compat::go::time::Time;
use regex::{Captures, Regex};
use serde_json::{Map, Value, json};

const SECONDS_PER_DAY: i64 = 86_400;

static TIME: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"(2\d{3}-\d\d-\d\d)[T ](\d\d:\d\d)(:\d\d)?(\.\d+)?").unwrap());

/// Ports, temporary directories, and ages in the shell's tables.
static INCIDENTAL: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(
        r"/(tcp|udp)/\d+|127\.0\.0\.1:\d+|\.tmp\w{6}|\b(\d+[smh] ?)+( ago\b| {2,}|$)|just now *",
    )
    .unwrap()
});

/// The allocations in the shell's tables. As in JSON, their order is not compared.
static PEER_NAMES: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"peer\d+( peer\d+)+").unwrap());

/// The CIDs and peer IDs among the keys of an object.
static IDENTIFIER: LazyLock<Regex> = LazyLock::new(|| Regex::new("^(Qm|baf|12D3)").unwrap());

/// Replaces what varies between runs. Of a time, only its distance from now in days remains, and
/// whether it has a fraction.
pub(super) fn mask(text: &str) -> String {
    let text = TIME.replace_all(text, |found: &Captures<'_>| {
        let time = Time::parse_rfc3339(&format!("{}T{}:00Z", &found[1], &found[2])).unwrap();
        let seconds = time.unix() - Time::now().unix();
        let days = (seconds + SECONDS_PER_DAY / 2).div_euclid(SECONDS_PER_DAY);
        let fraction = found.get(4).map_or("", |_| " with fraction");
        format!("<day {days}{fraction}>")
    });
    let text = PEER_NAMES.replace_all(&text, |found: &Captures<'_>| {
        let mut names: Vec<&str> = found[0].split(' ').collect();
        names.sort_unstable();
        names.join(" ")
    });
    INCIDENTAL.replace_all(&text, "<varies>").into_owned()
}

/// Parses a stream of JSON values. Other text becomes its sorted paragraphs, each of which starts
/// with a line that is not indented.
pub(super) fn parse(text: &str) -> Value {
    let text = mask(text);
    let documents: Result<Vec<Value>, _> = serde_json::Deserializer::from_str(&text)
        .into_iter()
        .collect();
    if let Ok(documents) = documents {
        return keyed(Value::Array(documents));
    }

    let mut paragraphs: Vec<String> = Vec::new();
    for line in text.lines() {
        match paragraphs.last_mut() {
            Some(last) if line.starts_with(char::is_whitespace) => last.extend(["\n", line]),
            _ => paragraphs.push(line.to_owned()),
        }
    }
    paragraphs.sort();
    json!(paragraphs)
}

/// Keys lists of pins by CID, and sorts lists of strings. Go gives them no fixed order.
pub(super) fn keyed(value: Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .into_iter()
            .map(|(key, inner)| (key, keyed(inner)))
            .collect(),
        Value::Array(mut rows) if rows.iter().all(Value::is_string) => {
            rows.sort_by_key(Value::to_string);
            Value::Array(rows)
        }
        Value::Array(rows) => {
            let mut keys = Vec::from_iter(rows.iter().filter_map(cid_of));
            if BTreeSet::from_iter(&keys).len() < rows.len() {
                keys = (0..rows.len()).map(|n| n.to_string()).collect();
            }
            keys.into_iter().zip(rows.into_iter().map(keyed)).collect()
        }
        other => other,
    }
}

fn cid_of(row: &Value) -> Option<String> {
    let mut fields = ["cid", "Cid", "requestid"].into_iter();
    fields.find_map(|field| row[field].as_str().map(str::to_owned))
}

/// Returns a line of the form `path: baseline => tested` for each part that differs. CIDs and peer
/// IDs are `*` in the path.
pub(super) fn differences(path: &str, baseline: &Value, tested: &Value) -> Vec<String> {
    match (baseline, tested) {
        (Value::Object(baseline), Value::Object(tested)) => {
            differing_fields(path, baseline, tested)
        }
        _ if baseline == tested => Vec::new(),
        _ => vec![format!("{path}: {baseline} => {tested}")],
    }
}

fn differing_fields(
    path: &str,
    baseline: &Map<String, Value>,
    tested: &Map<String, Value>,
) -> Vec<String> {
    let absent = json!("<absent>");
    let mut lines = Vec::new();
    for key in BTreeSet::from_iter(baseline.keys().chain(tested.keys())) {
        let name = if IDENTIFIER.is_match(key) { "*" } else { key };
        lines.extend(differences(
            &format!("{path}.{name}"),
            baseline.get(key).unwrap_or(&absent),
            tested.get(key).unwrap_or(&absent),
        ));
    }
    lines
}

#[test]
fn only_order_ports_and_times_are_masked() {
    let first = parse(r#"{"cid":"QmA","at":"/tcp/1","name":"a"} {"cid":"QmB"}"#);
    let second = parse(r#"{"cid":"QmB"} {"cid":"QmA","at":"/tcp/2","name":"b"}"#);
    assert_eq!(
        differences("body", &first, &second),
        [r#"body.*.name: "a" => "b""#]
    );
    assert_eq!(mask("peer2  peer1 peer0"), "peer2  peer0 peer1");
}
