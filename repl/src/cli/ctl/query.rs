//! The search, sort and pagination flags of `pin ls` and `status`.

use cluster_compat::go::query::Query;
use cluster_compat::types::{Page, PinQuery, PinTypes};
use futures::stream;
use serde::Serialize;

use super::format::Text;
use super::output::{Failure, Output};
use super::request::metadata;
use crate::cli::table::{Flag, Values};

/// Flags whose values are passed to the API unchanged.
const VERBATIM_FLAGS: [&str; 8] = ["name", "match", "text", "peer", "after", "before", "sort", "cursor"];

/// Declares the query flags. They are hidden so that the flag list matches the Go implementation; the command
/// descriptions explain them instead.
pub(super) fn flags() -> Vec<Flag> {
    let flags = [
        Flag::string("name, n", "only pins with this name", ""),
        Flag::string(
            "match",
            "how --name is compared: exact, iexact, partial, ipartial, prefix, iprefix",
            "",
        ),
        Flag::string(
            "text",
            "only pins with this text in their name or metadata, or whose CID begins with it",
            "",
        ),
        Flag::list("metadata", "only pins with this pair of metadata: key=value"),
        Flag::string("peer", "only pins that are allocated to this peer ID", ""),
        Flag::bool("everywhere", "only pins for all peers"),
        Flag::string("after", "only pins written then or later: 2026-01-31", ""),
        Flag::string("before", "only pins written earlier", ""),
        Flag::string("sort", "cid, name, created or expires; with a - before it the greatest first", ""),
        Flag::int("limit", "how many pins to show", 0),
        Flag::string("cursor", "where to go on, as a list with --limit has said", ""),
    ];
    flags.map(Flag::hidden).into()
}

/// The help text for the search, sort and pagination flags of `pin ls` and `status`.
macro_rules! query_help {
    () => {
        "
Options that show a part of the list, in an order or page by page:
  --name TEXT      with this name; --match prefix: its beginning, partial: a part
                   of it; iexact, iprefix, ipartial: whatever the case
  --metadata K=V   with this pair of metadata
  --text TEXT      with this text in the name or the metadata, whatever its case, or
                   with a CID that begins with it
  --peer ID        allocated to this peer
  --everywhere     for all peers
  --after TIME     written then or later: 2026-01-31, 2026-01-31T10:00:00Z
  --before TIME    written earlier
  --sort FIELD     by cid, name, created or expires; -created: the newest first
  --limit N        so many; the last line says how to get the next ones
"
    };
}
pub(super) use query_help;

/// Builds the pin query from the flags. Returns `None` if no query flag is set.
pub(super) fn from_flags(flags: &Values, types: PinTypes) -> Result<Option<PinQuery>, Failure> {
    let mut query = Query::default();
    for name in VERBATIM_FLAGS {
        query.set(name, flags.string(name));
    }
    if flags.bool("everywhere") {
        query.set("everywhere", "true");
    }
    if flags.is_set("limit") {
        query.set("limit", flags.int("limit").to_string());
    }
    for (key, value) in metadata(flags.list("metadata"))? {
        query.set(format!("meta-{key}"), value);
    }
    let query = PinQuery::from_query(&query).map_err(|cause| Failure::new("", cause))?;
    Ok(query.map(|query| PinQuery { types, ..query }))
}

/// Warns about query flags that were given together with a CID and therefore have no effect.
pub(super) fn warn_ignored(given: &Values, output: &mut Output<'_>) {
    let names = flags().into_iter().map(|flag| flag.name()).filter(|name| given.is_set(name));
    let ignored: Vec<String> = names.map(|name| format!("--{name}")).collect();
    if !ignored.is_empty() {
        output.note(&format!("ignored because a CID is given: {}", ignored.join(", ")));
    }
}

/// Prints one page of results, followed by the cursor for the next page.
pub(super) async fn show<T: Text + Serialize>(page: Page<T>, output: &mut Output<'_>) -> Result<(), Failure> {
    output.stream(stream::iter(page.items.into_iter().map(Ok))).await?;
    if let Some(next) = page.next {
        output.note(&format!("more: the same with --cursor {next}"));
    }
    Ok(())
}
