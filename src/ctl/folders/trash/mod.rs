//! The commands `trash ls`, `trash restore` and `trash empty`.

mod selection;

use std::ffi::OsString;

use args::declare::{command, group};
use args::exit;
use args::table::{Argument, Command};
use cluster_client::{self as client, RestClient};
use cluster_types::byte_text::printable;
use cluster_types::go::time::Time;
use cluster_types::text::counted;
use cluster_types::values::format_size;
use cluster_types::{ContentState, Deletion, RestoredItem, TrashItem, TrashKind};
use futures::{TryStreamExt as _, future};

use super::path::from_top;
use super::{report, source};
use crate::answer::{Cell, Rows};
use crate::escape::quote;
use crate::output::format::{Lines, Text, put, put_line};
use crate::output::{Failure, Output};
use crate::pinset::removed::{CONTENT_IS_MISSING, NOT_RESTORED, describe};
use crate::request::Request;

/// Maximum number of IDs that the peer takes in one request.
const MAX_IDS: usize = 100_000;

/// Declares the `trash` command and its subcommands.
pub(crate) fn command_group() -> Command {
    let ls = command(
        "ls",
        "[path]",
        "List removed files, directories, folders and pins",
        "
Lists the trash, the latest removal first, with an ID for each item. With a path, it
lists only what was at or below that path. Files, directories and folders stay for 30
days, and pins while there is room.
",
        vec![],
    )
    .taking(&[Argument::Content]);

    let restore = command(
        "restore",
        "<ID|path|name>...",
        "Bring items back, with their versions and links",
        "
A path or a name means the item that was removed last. If its place is taken, the item
gets another name.

Exit codes: 0 (success), 4 (content is missing), 5 (an item could not be restored).
",
        vec![],
    )
    .taking(&[Argument::Removed]);

    let empty = command(
        "empty",
        "[ID|path]...",
        "Delete items for good",
        "
Lists the given items, those at or below the given paths, or the whole trash. It asks
on a terminal, and then deletes the listed items with all their versions. This cannot
be undone. Whatever is removed meanwhile stays in the trash.

Exit codes: 0 (success), 4 (a member was not reached), 5 (an item was not deleted).
",
        vec![],
    )
    .taking(&[Argument::Removed]);

    Command {
        implied: Some("ls"),
        ..group(
            "trash",
            "List, restore and delete what was removed",
            vec![ls, restore, empty],
        )
    }
}

/// Runs the `trash ls` command.
pub(crate) async fn ls(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let path = request.args.first().map(|argument| from_top(argument));
    let items = request.client.trash_list(&path.unwrap_or_default());
    output.stream(items).await?;

    if !output.has_items() && output.is_for_person() {
        output.note(if request.args.is_empty() {
            "The trash is empty."
        } else {
            "The trash has nothing from there."
        });
    }
    Ok(())
}

/// Runs the `trash restore` command.
pub(crate) async fn restore(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    if request.args.is_empty() {
        let usage = "usage: trash restore ID|PATH|NAME...; \"trash ls\" lists the items";
        return Err(Failure::new("", usage));
    }

    let client = &request.client;
    let items = selection::latest(client.trash_list(""), request.args).await?;
    let results = restore_items(client, &items, output).await?;
    for result in &results {
        output.show(result)?;
    }

    let n_failed = results.iter().filter(|it| !it.error.is_empty()).count();
    let is_missing = |result: &&RestoredItem| result.content == Some(ContentState::Missing);
    let n_missing = results.iter().filter(is_missing).count();
    let (cause, code) = if n_failed > 0 {
        let failed = counted(n_failed, "item", "items");
        (format!("{failed} could not be restored"), NOT_RESTORED)
    } else if n_missing > 0 {
        let missing = counted(n_missing, "item", "items");
        let cause = format!("the content of {missing} is missing");
        (cause, CONTENT_IS_MISSING)
    } else {
        return Ok(());
    };
    let failure = exit::Failure::new("restoring", cause);
    Err(Failure::Line(failure.with_code(code)))
}

/// Restores items, and says which of them have got another name. Returns a result for each.
pub(crate) async fn restore_items(
    client: &RestClient,
    items: &[TrashItem],
    output: &mut Output<'_>,
) -> Result<Vec<RestoredItem>, Failure> {
    let mut results = Vec::with_capacity(items.len());
    for some in items.chunks(MAX_IDS) {
        results.extend(client.trash_restore(&ids(some)).await?);
    }

    for (item, result) in items.iter().zip(&results) {
        if item.kind != TrashKind::Pin && result.error.is_empty() && result.path != item.path {
            let old = printable(&item.path);
            let new = printable(&result.path);
            output.note(&format!("{old:?} is in use, so it is restored as {new:?}."));
        }
    }
    Ok(results)
}

fn ids(items: &[TrashItem]) -> Vec<String> {
    items.iter().map(|item| item.id.clone()).collect()
}

/// Runs the `trash empty` command.
pub(crate) async fn empty(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let emptying = Emptying::select(&request.client, request.args).await?;
    emptying.show(output)?;

    if let Some(question) = emptying.question() {
        output.confirm(&question, "emptying the trash")?;
    }
    emptying.delete(&request.client, output).await
}

/// The items that `trash empty` deletes. The shell asks its own question between the steps.
pub struct Emptying(Vec<TrashItem>);

impl Emptying {
    /// Finds the items that the arguments mean, or all if there are none.
    pub async fn select(client: &RestClient, arguments: &[OsString]) -> Result<Self, Failure> {
        let items = selection::all(client.trash_list(""), arguments).await?;
        Ok(Self(items))
    }

    /// Lists the items. The only JSON is that of the result.
    pub fn show(&self, output: &mut Output<'_>) -> Result<(), Failure> {
        if output.is_json() {
            return Ok(());
        }
        output.list(Some(&self.0))
    }

    /// Returns what to ask before the deletion, or `None` if there is nothing to delete.
    pub fn question(&self) -> Option<String> {
        if self.0.is_empty() {
            return None;
        }
        let items = counted(self.0.len(), "item", "items");
        Some(format!("Delete {items} for good, which cannot be undone"))
    }

    /// Deletes exactly the items that were selected, and prints the result.
    pub async fn delete(
        &self,
        client: &RestClient,
        output: &mut Output<'_>,
    ) -> Result<(), Failure> {
        let mut total = Deletion::default();
        for (n_done, some) in self.0.chunks(MAX_IDS).enumerate() {
            let deleted = match client.trash_delete(&ids(some)).await {
                Ok(deleted) => deleted,
                Err(error) if n_done == 0 => return Err(error.into()),
                Err(error) => {
                    let n_left = self.0.len() - n_done * MAX_IDS;
                    total.errors.push(format!("the last {n_left}: {error}"));
                    break;
                }
            };

            total.n_deleted += deleted.n_deleted;
            total.ended_links.extend(deleted.ended_links);
            total.still_needed_by.extend(deleted.still_needed_by);
            total.unreached.extend(deleted.unreached);
            total.errors.extend(deleted.errors);
        }

        for repeated in [&mut total.still_needed_by, &mut total.unreached] {
            repeated.sort_unstable();
            repeated.dedup();
        }
        report::deletion(&total, output)
    }
}

/// Returns the removed folders that have had a name, the latest first.
pub(crate) async fn folders_named(
    client: &RestClient,
    name: &str,
) -> client::Result<Vec<TrashItem>> {
    let name = selection::key(name);
    if name.is_empty() || name.contains('/') {
        return Ok(Vec::new());
    }

    let is_meant = |item: &TrashItem| {
        future::ready(item.kind == TrashKind::Folder && selection::key(&item.path) == name)
    };
    let folders = client.trash_list(&name).try_filter(is_meant);
    match folders.try_collect().await {
        Err(error) if source::lacks_tree(&error) || source::is_absent(&error) => Ok(Vec::new()),
        folders => folders,
    }
}

/// Tells a person what has become of a folder that was just removed.
pub(crate) fn advise_on_folder(name: &str, output: &mut Output<'_>) {
    if !output.is_for_person() {
        return;
    }

    let name = printable(name);
    let guard = if name.starts_with('-') { "-- " } else { "" };
    output.note(&format!(
        "It stays in the trash for 30 days. To undo that, run \"trash restore {guard}{}\".",
        quote(&name)
    ));
}

impl Text for TrashItem {
    fn text(&self, _: Time, out: &mut Lines) {
        let size = self.size.map_or_else(|| "unknown".to_owned(), format_size);
        put_line!(
            out,
            "{} | {} | {size} | {} | {}",
            self.id,
            self.kind.as_str(),
            self.removed_at.truncate_to_secs(),
            printable(&self.path)
        );
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let cells = vec![
            Cell::text(printable(&self.path)),
            Cell::text(self.kind.as_str()),
            self.size.map_or(Cell::Empty, Cell::Bytes),
            Cell::local_time(self.removed_at),
            Cell::text(&self.id),
        ];
        Some(Rows::one(&["name", "kind", "size", "removed", "id"], cells))
    }
}

impl Text for RestoredItem {
    fn text(&self, _: Time, out: &mut Lines) {
        if !self.error.is_empty() {
            put_line!(out, "{} | ERROR: {}", self.id, printable(&self.error));
            return;
        }

        put!(out, "{} | Restored", printable(&self.path));
        if let Some(content) = self.content {
            put!(out, " | Content: {}", describe(content).0);
        }
        out.end_line();
    }
}
