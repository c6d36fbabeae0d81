//! Decides what a field beside the records, such as `totalFiles`, says about the rest of a list.
//!
//! Fields are known by the words in their names. One with unknown words says nothing.

use std::sync::LazyLock;

use regex::Regex;

use super::field::{Field, MIN_UNIX_TIME, Terms, Words};
use super::labels::heading;

static ERROR: Terms = Terms::new("error errors err errno errmsg errcode exception fault");
static OUTCOME: Terms =
    Terms::new("status code type result message msg detail reason warning warnings");
static FAILURE: Terms = Terms::new(
    "error fail failed failure unauthorized forbidden denied exceeded throttled rate timeout \
     timed unavailable invalid bad many partial incomplete truncated aborted retry later maintenance",
);
static SUCCESS: Terms = Terms::new("ok success successful succeeded");
static MORE: Terms = Terms::new("more next truncated partial incomplete remaining left omitted");
static END: Terms =
    Terms::new("last done complete completed finished end eof final exhausted loaded");
static BACKWARD: Terms = Terms::new("previous prev");
static CURSOR: Terms =
    Terms::new("cursor continuation continue marker bookmark after scroll resume token");
static PAGING: Terms = Terms::new("pagination paging pager page");
static TOTAL: Terms = Terms::new("total totals");
static POSSIBLE_TOTAL: Terms = Terms::new("num nb hits found matches range");
static LIMIT: Terms = Terms::new("limit per perpage pagesize max take");
static OFFSET: Terms = Terms::new("offset skip start from");
static PAGE_NUMBER: Terms = Terms::new("page current number num no index");
/// Words of values that measure something other than records.
static MEASURES: Terms = Terms::new(
    "size bytes kb mb gb storage used usage quota bandwidth rate ratelimit credits requests billing \
     price cost fee amount balance supply views downloads time timestamp date at ms seconds took \
     elapsed duration latency ttl year height width block blocks replicas replication version",
);
/// Words of values that describe the request, the account or the export.
static CONTEXT: Terms = Terms::new(
    "id uuid did name title description owner user account address wallet creator contract chain \
     network region bucket space project plan group folder prefix path host gateway endpoint \
     source provider schema format hash sha256 checksum etag signature trace request query filter \
     filters params include sort sorted unsorted order asc desc paged empty first before start self \
     cached cache public private encrypted verified enabled active pinned recursive cid root \
     peer collection symbol",
);
/// The headings with which a row describes its list. Others, such as `total`, describe the row.
static ROW_SIGNS: Terms = Terms::new(
    "totalcount totalrows totalrecords totalresults totalpins hasmore hasnext \
     hasnextpage istruncated nextcursor nexttoken nextpage nextpagetoken",
);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Sign {
    Error,
    /// The number of records in the list.
    Total(u64),
    /// The number of records in the list, or on this page.
    Count(u64),
    PageCount(u64),
    PageNumber(u64),
    PageSize(u64),
    Offset(u64),
    /// Whether a flag says that more records follow.
    More(bool),
    /// Whether the field names a next page.
    Next(bool),
    /// Whether the field names a previous page.
    Previous(bool),
    /// Whether a cursor is set. Some providers set one on the last page too.
    Cursor(bool),
    /// A number that may be a total.
    UnknownNumber(u64),
    /// A value that may be a flag or a cursor for more records.
    UnknownValue,
}

impl Sign {
    /// Returns `None` for a field that says nothing about the list.
    pub(super) fn of(field: &Field) -> Option<Self> {
        let path = Words::of(&field.path);
        let key = Words::of(field.key());
        if is_error(field, &path, &key) {
            return Some(Self::Error);
        }

        let is_paging = path.has_any(&PAGING) || key.has_any(&CURSOR) || key.has("next");
        if path.has_any(&MEASURES) && !is_paging || key.has("billing") {
            return None;
        }
        if let Some(sign) = Self::of_link(field, &path, &key) {
            return Some(sign);
        }

        let number = field.number();
        if key.has("page")
            && field.text.contains('/')
            && let Some(n) = number
        {
            return Some(Self::PageCount(n));
        }
        if let Some(sign) = number.and_then(|n| Self::of_number(n, &path, &key)) {
            return Some(sign);
        }

        let is_known = path.has_any(&CONTEXT)
            || [&OUTCOME, &SUCCESS, &END, &MEASURES]
                .iter()
                .any(|terms| key.has_any(terms));
        let is_about_list = is_paging || key.iter().eq(["total"]);
        match number {
            _ if is_known => None,
            Some(n) if is_about_list || key.has_any(&POSSIBLE_TOTAL) => {
                (n < MIN_UNIX_TIME).then_some(Self::UnknownNumber(n))
            }
            None if is_about_list && field.is_set() => Some(Self::UnknownValue),
            Some(_) | None => None,
        }
    }

    /// Reads a field that points to another page, or says whether there is one.
    fn of_link(field: &Field, path: &Words, key: &Words) -> Option<Self> {
        let flag = field
            .flag()
            .filter(|_| field.number().is_none() && field.text.len() > 1);
        let is_last_key = path.has("last") && (path.has("key") || path.has("id"));
        let is_forward =
            key.has("after") || path.has("cursor") && key.has("id") || !key.has_any(&CONTEXT);
        let is_cursor = path.has_any(&CURSOR) && is_forward && !key.has_any(&TOTAL);
        let is_opaque_offset = key.has("offset") && field.number().is_none();

        if path.has_any(&BACKWARD) {
            Some(Self::Previous(field.is_set()))
        } else if path.has("next") && flag.is_none() {
            Some(Self::Next(field.is_set()))
        } else if key.has_any(&MORE) {
            Some(Self::More(field.is_set()))
        } else if key.has_any(&END) && flag.is_some() {
            Some(Self::More(!field.is_set()))
        } else if is_cursor || is_last_key || is_opaque_offset || key.has("scroll") {
            Some(Self::Cursor(field.is_set()))
        } else {
            None
        }
    }

    fn of_number(n: u64, path: &Words, key: &Words) -> Option<Self> {
        let is_highest = ["count", "total", "last", "max"]
            .iter()
            .any(|word| key.has(word));

        if path.has_any(&PAGING) && key.has("size") || key.has("per") {
            Some(Self::PageSize(n))
        } else if key.has("pages") || key.has("page") && is_highest {
            Some(Self::PageCount(n))
        } else if key.has_any(&LIMIT) {
            Some(Self::PageSize(n))
        } else if path.has("page") && key.without(&PAGE_NUMBER).is_empty() {
            Some(Self::PageNumber(n))
        } else if key.has_any(&OFFSET) && n < MIN_UNIX_TIME {
            Some(Self::Offset(n))
        } else if path.has_any(&TOTAL) {
            Some(Self::Total(n))
        } else if key.has("count") && path.has_any(&CONTEXT) {
            Some(Self::UnknownNumber(n))
        } else if key.has("count") {
            Some(Self::Count(n))
        } else {
            None
        }
    }

    /// Returns whether the sign is one that a page has, and an error does not.
    pub(super) fn is_paging(self) -> bool {
        matches!(
            self,
            Self::Total(_)
                | Self::Count(_)
                | Self::PageCount(_)
                | Self::More(_)
                | Self::Next(_)
                | Self::Cursor(_)
        )
    }
}

fn is_error(field: &Field, path: &Words, key: &Words) -> bool {
    let value = Words::of(&field.text);
    if path.has_any(&ERROR) {
        return field.is_set() && !value.has_any(&SUCCESS);
    }
    if key.has_any(&SUCCESS) {
        return field.flag() == Some(false);
    }

    // A page may repeat the filter of its request, such as `status=pinned,failed`.
    if !key.has_any(&OUTCOME) || path.has_any(&CONTEXT) || value.has("pinned") {
        return false;
    }
    let is_http_error =
        matches!(field.number(), Some(400..600)) && !key.has("count") && !key.has("total");
    is_http_error || value.has_any(&FAILURE) || field.text == "false"
}

/// Returns whether a value looks like a token, or like a link with a query.
fn is_opaque(field: &Field) -> bool {
    let text = &field.text;
    if text.contains("://") {
        return text.contains('?');
    }

    let is_mixed =
        text.contains(char::is_alphabetic) && text.contains(|c: char| c.is_numeric() || c == '=');
    let is_word = text.len() >= 6 && !text.contains(' ');
    is_word && field.year().is_none() && (is_mixed || Words::of(text).iter().count() > 3)
}

/// Returns whether a CID under `key` is a position in the list or a part of an error message.
pub(super) fn is_about_list(key: &str) -> bool {
    static KEYS: Terms = Terms::new(
        "next nextkey nextpage nexturl nexttoken nextpagetoken nextmarker marker lastkey lastid \
         lastevaluatedkey before after pagination paging pageinfo error errors message",
    );
    let key = heading(key);
    key.ends_with("cursor") || KEYS.contains(&key)
}

/// Returns the fields with which a record describes its list, as in a flattened export.
pub(super) fn in_record(fields: &[Field]) -> Vec<Field> {
    let mut signs = Vec::new();
    let mut page_number = None;
    let mut page_count = None;
    for field in fields {
        match heading(&field.path).as_str() {
            "page" | "pagenumber" | "currentpage" => page_number = Some(field),
            "totalpages" | "pagecount" | "pages" => page_count = Some(field),
            other if ROW_SIGNS.contains(other) => signs.push(field.clone()),
            _ => {}
        }
    }

    // A count alone may be that of a document's pages.
    if let Some((number, count)) = page_number.zip(page_count) {
        signs.extend([number.clone(), count.clone()]);
    }
    signs
}

/// Returns what a title or a comment says about the list, such as `Page 1 of 4` or `total: 90`.
pub(super) fn in_remark(line: &str) -> Vec<Field> {
    static PHRASE: LazyLock<Regex> = LazyLock::new(|| {
        compile(
            r"(?i:page):?\ (?<page>\d+)\ ?(?:of|/)\ ?(?<pages>\d+)
            | \d\ (?:[a-z]+\ )?of\ (?<total>\d+(?:,\d{3})*)",
        )
    });
    static PAIR: LazyLock<Regex> = LazyLock::new(|| {
        compile(
            r"(?<key>[A-Za-z][A-Za-z_\ -]*) [:=,;\t][,;\t\ ]*
            (?<value>\d+(?:,\d{3})+ | [\w./:?+=-]+ (?:\ [kKMGT]i?B)?)",
        )
    });

    let line = line.replace('"', "");
    let mut fields = Vec::new();
    for found in PHRASE.captures_iter(&line) {
        for name in ["page", "pages", "total"] {
            fields.extend(
                found
                    .name(name)
                    .map(|value| Field::new(name, value.as_str())),
            );
        }
    }
    for found in PAIR.captures_iter(&line) {
        fields.push(Field::new(&found["key"], &found["value"]));
    }

    if Words::of(&line).has("truncated") && fields.is_empty() {
        fields.push(Field::new("truncated", "true"));
    }

    // People write all kinds of things into comments, such as `next: photos`.
    fields.retain(|field| match Sign::of(field) {
        Some(Sign::More(_)) => field.flag().is_some() || field.number().is_some(),
        Some(Sign::Next(_) | Sign::Cursor(_)) => {
            let name = Words::of(&field.path);
            ["cursor", "page", "token"]
                .iter()
                .any(|word| name.has(word))
                || is_opaque(field)
        }
        Some(sign) => sign.is_paging() || matches!(sign, Sign::PageNumber(_) | Sign::Error),
        None => false,
    });
    fields
}

/// Returns whether a line above a table is a server's error, and not a title.
pub(super) fn is_error_page(line: &str) -> bool {
    line.trim_start().starts_with(['<', '{']) || Words::of(line).has_any(&FAILURE)
}

/// Returns whether a server's error follows a row that had no line break at its end.
pub(super) fn ends_in_error_page(line: &str) -> bool {
    line.ends_with('}') && line.contains(r#""error":"#) || line.ends_with("</html>")
}

#[expect(clippy::expect_used, reason = "the patterns are constants")]
fn compile(pattern: &str) -> Regex {
    Regex::new(&format!("(?x-u){pattern}")).expect("the pattern is valid")
}
