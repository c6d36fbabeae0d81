//! The sizes, kinds and file names in `pin ls` and `pin edit`.

use args::table::{Flag, Values};
use cluster_types::go::query::Query;
use cluster_types::go::time::Time;
use cluster_types::values::format_size;
use cluster_types::{FileInfo, FileKind, FilePin, FileQuery, Page, Pin, PinQuery, PinTypes};
use futures::{StreamExt as _, TryStreamExt as _};

use super::{owners, query};
use crate::answer::{Cell, Rows};
use crate::cluster::summary;
use crate::folders::listing::{self, FolderOrder};
use crate::lookup::labels;
use crate::output::format::{Lines, Text, put_line};
use crate::output::rows::replication_factor;
use crate::output::{Failure, Output};
use crate::request::Request;

/// Declares the flags that `pin ls` has beside the query flags.
pub(crate) fn flags() -> Vec<Flag> {
    vec![
        Flag::bool(
            "long, l",
            "show kind, size and file name; --sort also takes size, kind and file-name",
        ),
        Flag::string(
            "file-name",
            "only pins that were added under this file name",
            "",
        ),
        Flag::string(
            "kind",
            "only pins of this kind: file, directory, symlink or other",
            "",
        ),
        Flag::size(
            "min-size",
            "only pins of at least this size, such as 10MB",
            0,
        ),
        Flag::size("max-size", "only pins of at most this size", 0),
    ]
}

/// Builds the query from the flags. Returns `None` if they need nothing but the pinset, which every
/// peer can list.
pub(crate) fn from_flags(flags: &Values, types: PinTypes) -> Result<Option<FileQuery>, Failure> {
    let mut parameters = query::parameters(flags)?;
    parameters.set("filter", types.to_string());
    parameters.set("file_name", flags.string("file-name"));
    parameters.set("kind", flags.string("kind"));
    for (flag, key) in [("min-size", "min_size"), ("max-size", "max_size")] {
        if flags.is_set(flag) {
            parameters.set(key, flags.size(flag).to_string());
        }
    }

    let mut query = FileQuery::from_query(&parameters).map_err(|cause| Failure::new("", cause))?;
    query.pins.types = types;

    let needs_files = flags.bool("long") || query.has_file_conditions() || query.sort.is_some();
    Ok(needs_files.then_some(query))
}

/// Lists the pins that match a query, with `--long` together with their sizes, kinds and file
/// names.
pub(crate) async fn list(
    request: &Request<'_>,
    query: &FileQuery,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let client = &request.client;
    let is_long = request.flags.bool("long");

    if query.pins.limit.is_none() {
        let files = client.every_file(query);
        if is_long {
            return output.stream(files).await;
        }
        let pins = files.map_ok(|found| found.pin).boxed();
        return request.stream(pins, output).await;
    }

    let page = client.find_files(query).await?;
    if is_long {
        return query::show(page, output).await;
    }
    let pins = Page {
        items: page.items.into_iter().map(|found| found.pin).collect(),
        next: page.next,
    };
    request.page(pins, output).await
}

/// Lists the folders, the sites and the pins, the oldest pin first, without the parts of sharded
/// pins.
pub(crate) async fn list_stored(
    request: &Request<'_>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let mut parameters = Query::default();
    parameters.set("sort", "created");
    let query = PinQuery::from_query(&parameters)
        .map_err(|cause| Failure::new("", cause))?
        .unwrap_or_default();
    let query = PinQuery {
        types: PinTypes::parse("pin,meta-pin").unwrap_or_default(),
        ..query
    };

    let order = if output.is_for_person() && !owners::are_requested(request.flags) {
        FolderOrder::First
    } else {
        FolderOrder::WithPins
    };
    let files = labels::pins(&request.client, &query);
    let files = listing::with_folders(&request.client, files, order).await?;
    owners::list(request, files, output).await?;

    let is_empty = !output.has_items() && request.client.omissions().is_empty();
    if is_empty && !output.is_shell() && !request.flags.is_set("owner") {
        output.inform("Nothing is stored yet. \"add -r PATH\" stores a file or a directory.");
    }
    if !is_empty && output.is_for_person() {
        summary::hint_at_missing_copies(&request.client, output).await;
    }
    Ok(())
}

/// Returns the name of a pin if it has one, and then the file names that differ from it.
pub(crate) fn all_names<'a>(pin: &'a Pin, file: Option<&'a FileInfo>) -> Vec<&'a str> {
    let own = pin.options.name.as_str();
    let mut names = Vec::new();
    if !own.is_empty() {
        names.push(own);
    }
    if let Some(file) = file {
        names.extend(file.names().filter(|name| *name != own));
    }
    for name in pin.options.listed_names() {
        if !name.is_empty() && !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

/// The table columns of a pin with its file. Only `ls --owners` has the last one.
pub(super) const COLUMNS: [&str; 8] = [
    "cid", "name", "file", "kind", "size", "copies", "added", "owners",
];

pub(super) fn line(FilePin { pin, file }: &FilePin) -> String {
    let kind = file.kind.map_or("unknown", |kind| kind.as_str());
    let size = file.size.map_or_else(|| "unknown".to_owned(), format_size);
    let written_at = pin.timestamp.truncate_to_secs();
    let names = all_names(pin, Some(file)).join(", ");
    format!("{} | {kind} | {size} | {written_at} | {names}", pin.cid)
}

pub(super) fn cells(FilePin { pin, file }: &FilePin) -> Vec<Cell> {
    vec![
        Cell::Cid(pin.cid),
        Cell::text(&pin.options.name),
        Cell::text(&file.name),
        file.kind
            .map_or(Cell::Empty, |kind| Cell::text(kind.as_str())),
        file.size.map_or(Cell::Empty, Cell::Bytes),
        Cell::text(replication_factor(pin)),
        Cell::time(pin.timestamp),
    ]
}

/// Like [`COLUMNS`], for a terminal.
const TABLE_COLUMNS: [&str; 6] = ["name", "size", "added", "expires", "owners", "cid"];

/// Returns the row of a pin for a terminal.
pub(super) fn table(found: &FilePin, owners: &str) -> Rows {
    let FilePin { pin, file } = found;
    let mut names = match found.label() {
        "" => "(no name)".to_owned(),
        // Several uploads share this pin.
        _ if file.names().count() > 1 || pin.options.listed_names().count() > 1 => {
            all_names(pin, Some(file)).join(", ")
        }
        label => label.to_owned(),
    };
    if file.kind == Some(FileKind::Directory) {
        names.push('/');
    }

    let cells = vec![
        Cell::text(names),
        file.size.map_or(Cell::Empty, Cell::Bytes),
        Cell::time(pin.timestamp),
        Cell::time(pin.options.expire_at),
        Cell::text(owners),
        Cell::Cid(pin.cid),
    ];
    Rows::one(&TABLE_COLUMNS, cells)
}

impl Text for FilePin {
    fn text(&self, _: Time, out: &mut Lines) {
        put_line!(out, "{}", line(self));
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        Some(Rows::one(&COLUMNS[..7], cells(self)))
    }

    fn table(&self, _: bool) -> Option<Rows> {
        Some(table(self, ""))
    }
}
