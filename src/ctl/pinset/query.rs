//! The search, sort and pagination flags of `pin ls` and `status`.

use std::collections::BTreeMap;

use args::table::{Flag, Values};
use cluster_types::go::query::Query;
use cluster_types::{Page, PinQuery, PinTypes};
use futures::stream;
use serde::Serialize;

use crate::output::format::Text;
use crate::output::{Failure, Output};
use crate::request::metadata;

/// Flags whose values are passed to the API unchanged.
const VERBATIM_FLAGS: [&str; 8] = [
    "name", "match", "text", "peer", "after", "before", "sort", "cursor",
];

/// Declares the query flags.
pub(crate) fn flags() -> Vec<Flag> {
    vec![
        Flag::string(
            "name, n",
            "only pins with this pin name; --text also finds file names",
            "",
        ),
        Flag::string(
            "match",
            "how --name is compared: exact, prefix or partial; iexact, iprefix and ipartial \
             ignore case",
            "",
        ),
        Flag::string(
            "text",
            "only pins with this text in their name, file name or metadata, or whose CID begins \
             with it",
            "",
        ),
        Flag::list("metadata", "only pins with this metadata: key=value"),
        Flag::string(
            "peer",
            "only pins that are allocated to this peer (ID or name)",
            "",
        ),
        Flag::bool("everywhere", "only pins that are allocated to all peers"),
        Flag::string(
            "after",
            "only pins written at or after this time: 2026-01-31 or 2026-01-31T10:00:00Z",
            "",
        ),
        Flag::string("before", "only pins written before this time", ""),
        Flag::string(
            "sort",
            "sort by cid, name, created or expires; a leading - reverses the order",
            "",
        ),
        Flag::int(
            "limit",
            "maximum number of pins to show, from 1 to 10000; omit it to show all",
            0,
        ),
        Flag::string(
            "cursor",
            "show the next page; a list with --limit prints the value",
            "",
        )
        .accepting_empty(),
    ]
}

/// Builds the pin query from the flags. Returns `None` if no query flag is set.
pub(crate) fn from_flags(flags: &Values, types: PinTypes) -> Result<Option<PinQuery>, Failure> {
    let query =
        PinQuery::from_query(&parameters(flags)?).map_err(|cause| Failure::new("", cause))?;
    Ok(query.map(|query| PinQuery { types, ..query }))
}

/// Converts the query flags to the parameters of the API.
pub(crate) fn parameters(flags: &Values) -> Result<Query, Failure> {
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
    Ok(query)
}

/// Returns the entries of the flag `--metadata`.
pub(crate) fn metadata_of(flags: &Values) -> Result<BTreeMap<String, String>, Failure> {
    Ok(metadata(flags.list("metadata"))?.into_iter().collect())
}

/// Warns about query flags that were given together with a CID and therefore have no effect.
pub(crate) fn warn_ignored(given: &Values, output: &mut Output<'_>) {
    let names = flags()
        .into_iter()
        .chain(super::file_info::flags())
        .map(|flag| flag.name());
    let names = names.filter(|name| *name != "long" && given.is_set(name));
    let ignored: Vec<String> = names.map(|name| format!("--{name}")).collect();
    if !ignored.is_empty() {
        output.note(&format!(
            "ignored because a CID is given: {}",
            ignored.join(", ")
        ));
    }
}

/// Tells a person that `--name` and `--sort name` pass over the pins that a list shows under their
/// file names.
pub(crate) fn warn_of_file_names(flags: &Values, output: &mut Output<'_>) {
    if output.is_verbatim() {
        return;
    }

    if !flags.string("name").is_empty() {
        if !output.has_items() {
            output
                .note("--name compares only pin names; --text also finds the names of added files");
        }
    } else if matches!(flags.string("sort"), "name" | "-name") {
        output.note(
            "--sort name leaves out pins that have only a file name; \"ls\" lists everything",
        );
    }
}

/// Prints one page of results, followed by the cursor for the next page.
pub(crate) async fn show<T: Text + Serialize>(
    page: Page<T>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    output
        .stream(stream::iter(page.items.into_iter().map(Ok)))
        .await?;
    if let Some(next) = page.next {
        output.note(&format!(
            "for the next page, repeat the command with --cursor {next}"
        ));
    }
    Ok(())
}
