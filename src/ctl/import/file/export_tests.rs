//! Tests of providers' exports: their pages, their removed records and their secondary fields.

use cluster_types::testing::chance::Chance;
use serde_json::{Value, json};

use super::*;

/// What servers send in place of a page.
const ERRORS: [&str; 11] = [
    r#"{"rows": [], "message": "Rate limit reached"}"#,
    r#"{"error": {"reason": "RATE_LIMITED"}}"#,
    r#"{"status_code": 429, "message": "Slow down"}"#,
    r#"{"ok": false, "value": []}"#,
    r#"{"data": {"pins": []}, "errors": [{"message": "no"}]}"#,
    r#"{"name": "Overloaded", "message": "later"}"#,
    r#"{"fehler": "kaputt"}"#,
    "{}",
    "<html><body>Just a moment</body></html>",
    "<!DOCTYPE html>\n<html>\n<h1>502</h1>\n</html>",
    "Too Many Requests",
];

#[derive(Debug)]
struct Outcome {
    pinned: Vec<Cid>,
    rejected: Vec<String>,
    notes: Vec<String>,
}

fn cid(n: usize) -> Cid {
    Cid::new_v1(
        0x55,
        ipld::adder::digest(0x12, 32, &n.to_be_bytes()).unwrap(),
    )
}

/// Reads a file in which `@1` to `@3` stand for CIDs, and `ROWS` for a list of the first two.
fn import(text: &str) -> Outcome {
    let mut text = text.replace("ROWS", r#"[{"cid": "@1"}, {"cid": "@2"}]"#);
    for n in 1..=3 {
        text = text.replace(&format!("@{n}"), &cid(n).to_string());
    }

    let mut listing = Listing::default();
    let mut notes = Vec::new();
    parse(text.into_bytes(), &mut listing, &mut |note| {
        notes.push(note.to_owned());
    })
    .unwrap();

    let account = listing.into_account();
    Outcome {
        pinned: account.entries.iter().map(|entry| entry.cid).collect(),
        rejected: account.rejected.into_iter().map(|row| row.reason).collect(),
        notes,
    }
}

/// Checks that each file pins exactly the first `n_pinned` CIDs, and whether it succeeds.
#[track_caller]
fn check(files: &[impl AsRef<str>], n_pinned: usize, succeeds: bool) {
    let expected: Vec<Cid> = (1..=n_pinned).map(cid).collect();
    let mut wrong = Vec::new();
    for text in files.iter().map(AsRef::as_ref) {
        let Outcome {
            pinned, rejected, ..
        } = import(text);
        if pinned != expected || rejected.is_empty() != succeeds {
            wrong.push(format!("{text}: {} pins, {rejected:?}", pinned.len()));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Writes two records as JSON, NDJSON and CSV, for each field with its two values.
fn in_all_formats(fields: &[(&str, &str, &str)]) -> Vec<String> {
    let value = |text: &str| serde_json::from_str(text).unwrap_or_else(|_| json!(text));
    let mut files = Vec::new();
    for &(key, first, second) in fields {
        let rows = json!([{"cid": "@1", key: value(first)}, {"cid": "@2", key: value(second)}]);
        files.push(json!({"count": 2, "rows": rows}).to_string());
        files.push(format!("{}\n{}", rows[0], rows[1]));
        files.push(format!("cid,{key}\n@1,{first}\n@2,{second}"));
    }
    files
}

#[test]
fn sign_of_further_records_fails_the_import() {
    let files = [
        r#"{"data": {"fileList": ROWS, "totalFiles": "2500"}}"#,
        r#"{"data": {"totals": {"files": 3, "size": 9}, "pins": ROWS}}"#,
        r#"{"data": ROWS, "meta": {"last_page": 2}}"#,
        r#"{"data": ROWS, "count": 2, "hasMore": true}"#,
        r#"{"data": ROWS, "isLast": false}"#,
        r#"{"data": ROWS, "limit": 2}"#,
        r#"{"data": ROWS, "offset": 50}"#,
        r#"{"data": ROWS, "previous": "/pins?page=1", "next": null}"#,
        r#"{"data": ROWS, "links": [{"rel": "next", "href": "/2"}]}"#,
        r#"{"Items": ROWS, "LastEvaluatedKey": {"cid": "@2"}}"#,
        r#"{"results": ROWS, "size": 2, "cursor": "@3"}"#,
        r#"{"root": "@1", "entries": ROWS, "total": 7}"#,
        r#"{"pages": [{"rows": ROWS, "count": 4}]}"#,
        r#"{"total": 1, "rows": ["@1"]} {"total": 2, "rows": ["@2"]}"#,
        r#"{"total": 3} {"cid": "@1"} {"cid": "@2"}"#,
        r#"{"cid": "@1"} {"cid": "@2"} {"cursor": "a"}"#,
        r#"{"storage": {"files": ROWS, "numFiles": 9}}"#,
        r#"{"files": ROWS, "range": "0-1/40"}"#,
        r#"{"files": ROWS, "page": "1/2"}"#,
        r#"{"files": ROWS, "paging": {"onward": "abc"}}"#,
        r#"{"files": ROWS, "next": "a"} []"#,
        r#"{"files": ROWS} {"error": "busy", "url": "/pins?after=@2"}"#,
        r#"{"files": ROWS} {"id": "a", "title": "Slow down"}"#,
        "cid,total_files\n@1,50\n@2,50",
        "cid,name\n@1,a\n@2,b{\"error\": 1}",
        "@1\n@2\n# truncated",
        "ROWS ROWS",
        "<IsTruncated>true</IsTruncated><Key>@1</Key><Key>@2</Key>",
        "Showing 1-2 of 2,500\ncid,name\n@1,a\n@2,b",
        "cid,name\n@1,a\n@2,b\n# next_cursor: a",
        "cid,has_more\n@1,true\n@2,true",
        "id,cid\n1,@1\n2,@2\n1,@1\n2,@2",
    ];
    check(&files, 2, false);
}

#[test]
fn complete_export_succeeds() {
    let files = [
        r#"{"status": 200, "id": "a81f3c", "data": {"items": ROWS, "total": 2, "limit": 20}}"#,
        r#"{"ok": true, "error": null, "errors": [], "value": ROWS, "totalSize": 9000}"#,
        r#"{"data": ROWS, "pageInfo": {"hasNextPage": false, "endCursor": "b2Zmc2V0"}}"#,
        r#"{"site": "blog", "build": 412, "commit": "a81f3c9", "draft": true, "pins": ROWS}"#,
        r#"{"data": ROWS, "total": 2, "lastKey": "a", "shoe": 44}"#,
        r#"{"data": ROWS, "took": 31, "exported": "2024-05-01T10:00:00Z", "deleted": 1}"#,
        r#"{"results": ROWS, "size": 2, "before": "@1"}"#,
        r#"{"count": 2, "rows": ["@1"]} {"count": 1, "rows": ["@2"]} {"count": 0, "rows": []}"#,
        r#"{"count": 2, "rows": ["@1"]} {"count": 2, "rows": ["@1", "@2"]}"#,
        r#"{"count": 3, "rows": [{"id": 1, "cid": "@1"}, {"id": 2, "cid": "@1"}, "@2"]}"#,
        r#"{"count": 3, "rows": [{"name": "directory"}, {"cid": "@1"}, {"cid": "@2"}]}"#,
        r#"{"cid": "@1", "total": 99, "page_count": 12} {"cid": "@2", "error": "old"}"#,
        r#"{"Name": "a", "Bytes": 9} {"Name": "a", "Hash": "@1"} {"Hash": "@2"}"#,
        r#"{"old-town.jpg": "@1", "harbour.jpg": "@2"}"#,
        r#"{"versions": ROWS}"#,
        "cid,total_files\n@1,50\n@2,3",
        r#"{"message": ROWS}"#,
        r#"[{"before": "@1", "after": "@2"}]"#,
        "# my pins\n{\"cid\": \"@1\"}\n{\"cid\": \"@2\"}",
        "# total: 2\n# total: 40 GB\n@1\n# next: photos\n@2",
    ];
    check(&files, 2, true);
}

#[test]
fn removed_record_is_skipped() {
    let fields = [
        ("date_unpinned", "null", "2024-01-01T00:00:00Z"),
        ("DATEUNPINNED", "0001-01-01T00:00:00Z", "1/2/24"),
        ("trashedAt", "0", "1700000000000"),
        ("Removed on", "N/A", "3 March 2024"),
        ("deleted_at", "-62135596800", "1700000000"),
        ("isDeleted", "false", "true"),
        ("state", "queued", "gc"),
        ("state", "pinned", "failed"),
        ("pinStatus", "", "SOFT_DELETED"),
    ];
    check(&in_all_formats(&fields), 1, true);

    let files = [
        r#"["@1", {"cid": "@2", "image": "@3", "flags": {"deleted": true}}]"#,
        r#"[{"cid": "@1", "deleted": true}, {"cid": "@1"}]"#,
        r#"{"cid": "@1", "date_unpinned": "2023-01-01", "date_pinned": "2024-01-01"}"#,
    ];
    check(&files, 1, true);
}

#[test]
fn record_with_an_unclear_marker_is_pinned() {
    let fields = [
        ("state", "pinned", "vaporized"),
        ("delete_at", "2999-01-01", "2020-01-01"),
        ("pinned", "1", "0"),
        ("dropped", "false", "true"),
        ("status", "new", "background removed"),
        ("removed_from_sale", "false", "true"),
        ("active", "true", "false"),
        ("deleted", "no", "perhaps"),
        ("retired_at", "", "2024-01-01"),
    ];
    check(&in_all_formats(&fields), 2, true);
    let shifted = "cid,name,created,deleted\n@1,a,,\n@2,b, c,2024-01-01,";
    check(&[shifted], 2, true);
}

#[test]
fn cid_that_may_be_no_record_fails_the_import() {
    check(
        &[
            r#"{"pins": ["@1"], "deleted": [{"cid": "@2"}]}"#,
            r#"{"photos": ["@1"], "before": "@2"}"#,
            r#"[{"cid": "@1"}, {"cid": {"version": 0, "hash": {"0": 18}}}]"#,
            "@1\n## @2",
        ],
        1,
        false,
    );
}

#[test]
fn field_of_an_application_excludes_nothing() {
    let fields = [
        ("status", "paid", "failed"),
        ("mint_status", "ok", "failed"),
        ("background_removed", "false", "true"),
        ("can_delete", "true", "true"),
    ];
    check(&in_all_formats(&fields), 2, true);
}

#[test]
fn word_in_the_name_of_a_field_excludes_nothing() {
    for key in [
        "versions",
        "previous_cid",
        "medical_history_cid",
        "piece_image",
        "batch_certificate",
        "deals",
        "old-logo.png",
        "allocations",
    ] {
        let files = [
            format!("cid,{key}\n@1,@2"),
            format!(r#"[{{"cid": "@1", "{key}": "@2"}}]"#),
            format!(r#"[{{"icon": "@1", "{key}": [{{"cid": "@2"}}]}}]"#),
        ];
        check(&files, 2, true);
    }
}

#[test]
fn secondary_field_of_a_provider_is_skipped() {
    let keys = ["pin_update", "batchRootCid"];
    check(&in_all_formats(&keys.map(|key| (key, "@3", "@1"))), 2, true);
    check(&[r#"{"cid": "@1", "deals": [{"dataCid": "@3"}]}"#], 1, true);
}

#[test]
fn removed_record_beside_damage_is_not_pinned() {
    let rows = r#"[{"cid": "@1"}, {"cid": "@2", "deleted": true}"#;
    for error in ERRORS {
        check(
            &[format!("{error}{rows}]"), format!("{rows}]{error}")],
            1,
            false,
        );
    }
    check(&[rows], 1, false);
}

#[test]
fn fields_that_supply_or_exclude_pins_are_named() {
    let text = r#"{"count": 2, "rows": [
        {"cid": "@1", "cover": "@2", "status": "failed"}, {"cid": "@3", "deleted": true}]}"#;
    let notes = import(text).notes;

    assert_eq!(
        notes[..3],
        [
            "The field rows.cid supplied 1 CID",
            "The field rows.cover supplied 1 CID",
            "The field rows.deleted excluded 1 CID",
        ]
    );
    assert!(notes[3].contains(r#"status is "failed" are pinned"#));
}

/// Writes a list as pages in a random style. Each style has enough in it to notice any lost page.
fn random_pages(chance: &mut Chance, n_records: usize, page_size: usize) -> Vec<String> {
    let style = chance.below(9);
    let list = chance.pick(&["rows", "fileList", "things"]);
    let total = chance.pick(&["count", "totalFiles", "nbHits", "numFound"]);
    let n_pages = n_records.div_ceil(page_size);

    let write = |at: usize| {
        let ids = at * page_size..n_records.min((at + 1) * page_size);
        let rows: Vec<Value> = ids
            .clone()
            .map(|id| json!({"id": id, "cid": cid(id).to_string()}))
            .collect();
        let ndjson: String = rows.iter().map(|row| format!("\n{row}")).collect();
        let csv: String = ids
            .clone()
            .map(|id| format!("\n{},{n_records}", cid(id)))
            .collect();
        let cursor = |at: usize| (1..n_pages).contains(&at).then(|| format!("c{at}"));
        let number = at + 1;

        let page = match style {
            0 => json!({list: rows, total: n_records}),
            1 => json!({"data": {list: rows}, "meta": {total: n_records.to_string()}}),
            2 => json!({list: rows, "totalPages": n_pages, "pageNumber": at}),
            3 => json!({list: rows, "page": number, "has_more": number < n_pages}),
            4 => json!({list: rows, "offset": ids.start, "isLast": number == n_pages}),
            5 => json!({list: rows, "cursor": cursor(at), "nextCursor": cursor(number)}),
            6 => return format!("{}{ndjson}", json!({"total": n_records})),
            7 => return format!("# Page {number} of {n_pages}\ncid,size{csv}"),
            _ => return format!("cid,total_count{csv}"),
        };
        page.to_string()
    };
    (0..n_pages).map(write).collect()
}

#[test]
fn dropping_repeating_or_replacing_a_page_is_never_a_success() {
    for seed in 0..500 {
        let mut chance = Chance::new(seed);
        let page_size = 1 + chance.below(4);
        let n_records = page_size + 1 + chance.below(8);
        let pages = random_pages(&mut chance, n_records, page_size);

        let whole = import(&pages.join("\n"));
        assert!(
            whole.rejected.is_empty(),
            "seed {seed}: {:?}",
            whole.rejected
        );
        assert_eq!(whole.pinned.len(), n_records, "seed {seed}");

        let at = chance.below(pages.len());
        let other = (at + 1 + chance.below(pages.len() - 1)) % pages.len();
        let twice = format!("{0}\n{0}", pages[at]);
        for replacement in ["", &twice, &pages[other], chance.pick(&ERRORS)] {
            let mut damaged = pages.clone();
            damaged[at] = replacement.to_owned();
            let text = damaged.join("\n");
            assert!(!import(&text).rejected.is_empty(), "seed {seed}: {text}");
        }
    }
}
