//! The commands `pin removed`, `pin restore` and `pin forget`, which work on the pins that peers
//! remember after their removal.

use args::declare::command;
use args::exit;
use args::table::{Argument, Command, Flag};
use cluster_client as client;
use cluster_types::byte_text::{from_bytes, printable};
use cluster_types::go::time::{Duration, Time};
use cluster_types::text::counted;
use cluster_types::{
    Cid, ContentState, FilePin, Pin, RemovedPin, RestoredItem, RestoredPin, TrashItem, cid_begins,
    spellings,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::file_info::all_names;
use crate::answer::{Cell, Rows, essence};
use crate::folders::{report, trash};
use crate::lookup::names::{MAX_CANDIDATES, ambiguous};
use crate::lookup::{labels, ownership};
use crate::output::format::{Lines, Text, put, put_line};
use crate::output::{Failure, Output};
use crate::request::{Request, cid};

/// Exit code if the peer returned an error for some of the pins that it should forget.
const NOT_FORGOTTEN: u8 = 2;

/// Exit code if all pins were restored, but the content of some is on no daemon.
pub(crate) const CONTENT_IS_MISSING: u8 = 4;

/// Exit code if some pins were not restored. It is not 2, because the shell discards buffered
/// results after that code.
pub(crate) const NOT_RESTORED: u8 = 5;

/// Declares the `removed`, `restore` and `forget` subcommands of `pin`.
pub(crate) fn pin_subcommands() -> Vec<Command> {
    vec![
        command(
            "removed",
            " ",
            "List removed and expired pins, and removed folders",
            "
Lists the removed and expired pins that the contacted peer remembers, the most recent
first. Their content is kept while there is room, and the list says if it is gone.
A token with the scope own lists its own removals. \"trash ls\" lists files too.
",
            vec![
                Flag::string(
                    "since",
                    "list only pins removed within this `DURATION`, such as 1h",
                    "",
                ),
                Flag::bool("long, l", "show all file names"),
            ],
        ),
        command(
            "restore",
            "[CID1] [CID2]...",
            "Restore removed or expired pins",
            "
Adds removed pins to the pinset again, with the options that they had. An expiry time
that has passed is removed. Give CIDs, names of pins or files, or --since. With --since,
pins that only an upper cluster or the cluster itself needed are not restored.

A restored pin keeps its original date. The name of a removed folder brings it back
with its history, under another name if its own is in use.

  pin removed --long --since 1h
  pin restore --since 1h

Garbage collection may have deleted the content, so each line shows its state:
  present  an IPFS daemon of the cluster has all of it
  missing  the pin stays incomplete unless another IPFS node provides the content
  unknown  some daemons could not be checked

On a terminal, a pin whose content is missing is restored only with --force.

Exit codes: 0 (success), 4 (content is missing), 5 (a pin could not be restored),
1 (the peer cannot be reached), 2 (the peer refused the whole request).
",
            vec![
                Flag::string(
                    "since",
                    "restore all pins removed within this `DURATION`, such as 1h",
                    "",
                ),
                Flag::bool("force", "restore a pin even if its content is missing"),
            ],
        )
        .taking(&[Argument::Removed]),
        command(
            "forget",
            "<CID1> [CID2]...",
            "Make all members forget removed pins",
            "
Deletes what the members remember of removed pins, including their names and metadata.
Afterwards \"pin restore\" cannot restore them. The command fails if a member cannot
be told; run it again when that member is online.
",
            vec![],
        )
        .taking(&[Argument::Removed]),
    ]
}

/// Runs the `pin removed` command.
pub(crate) async fn ls(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let records = request.client.trash(since(request)?);
    if request.flags.bool("long") {
        output.stream(records).await
    } else if output.is_data() {
        output.stream(records.map_ok(without_file)).await
    } else {
        output.stream(records.map_ok(with_one_name)).await
    }
}

fn without_file(mut record: RemovedPin) -> RemovedPin {
    record.file = None;
    record
}

/// Drops the file names of a removed pin. If the pin has no name, it takes the first of them.
fn with_one_name(mut record: RemovedPin) -> RemovedPin {
    if let Some(file) = record.file.take()
        && record.pin.options.name.is_empty()
    {
        record.pin.options.name = file.name;
    }
    record
}

/// Runs the `pin restore` command.
pub(crate) async fn restore(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let client = &request.client;
    let needs_content = output.is_for_person() && !request.flags.bool("force");
    let results = match (since(request)?, request.args.is_empty()) {
        (Some(since), true) => client.restore_pins(since, needs_content),
        (None, false) => {
            let Removals { pins, folders } = Removals::of(request, output).await?;
            let restored = trash::restore_items(client, &folders, output).await?;
            let rows = stream::iter(folders.into_iter().zip(restored));
            let rows = rows.map(|(folder, result)| Ok(restored_folder(&folder, result)));
            rows.chain(restore_each(client.clone(), pins, needs_content))
                .boxed()
        }
        (Some(_), false) => {
            return Err(Failure::new(
                "",
                "pin restore takes either CIDs or --since, not both",
            ));
        }
        (None, true) => {
            let usage = "pin restore needs CIDs or a duration such as --since 1h; \"pin removed\" \
                lists the pins";
            return Err(Failure::new("", usage));
        }
    };

    let results = if output.is_data() {
        results
    } else {
        labels::named(&request.client, results)
    };

    let mut totals = Totals::default();
    let results = results.inspect_ok(|result| totals.count(result)).boxed();
    output.stream(results).await?;

    if !output.has_items() {
        let since = request.flags.string("since");
        output.inform(&format!(
            "nothing to restore among the pins that were removed in the last {since}"
        ));
        output.inform(
            "A peer that is new or was cleaned knows no earlier removals; ask another one.",
        );
    }

    match totals.failure() {
        Some(failure) => Err(Failure::Line(failure)),
        None => Ok(()),
    }
}

/// Returns the result for a folder in the form of that for a pin.
fn restored_folder(folder: &TrashItem, result: RestoredItem) -> RestoredPin {
    let mut pin = Pin::new(folder.cid);
    if !result.error.is_empty() {
        pin.options.name = printable(&folder.path);
        return RestoredPin::failed(pin, result.error);
    }

    pin.options.name = printable(&result.path);
    RestoredPin::new(pin, result.content.unwrap_or(ContentState::Unknown), false)
}

/// Restores the pins one after another. An error that concerns only one CID becomes the result for
/// that CID.
fn restore_each(
    client: client::RestClient,
    cids: Vec<Cid>,
    needs_content: bool,
) -> client::Items<RestoredPin> {
    let restore = move |cid: Cid| {
        let client = client.clone();
        async move {
            match client.restore_pin(cid, needs_content).await {
                Err(error) if !affects_all(&error) => {
                    Ok(RestoredPin::failed(Pin::new(cid), error.message))
                }
                result => result,
            }
        }
    };
    stream::iter(cids).then(restore).boxed()
}

/// Runs the `pin forget` command.
pub(crate) async fn forget(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    if request.args.is_empty() {
        return Err(Failure::new(
            "",
            "pin forget needs a CID; \"pin removed\" lists the pins",
        ));
    }

    let Removals { pins, folders } = Removals::of(request, output).await?;
    for folder in folders {
        let deleted = request.client.trash_delete(&[folder.id]).await?;
        report::leftovers(&deleted, output)?;
        output.print_summary(&format!("{} | Forgotten", folder.cid))?;
    }

    let mut n_failed = 0;
    for &cid in &pins {
        match request.client.forget_pin(cid).await {
            Ok(()) => output.print_summary(&format!("{cid} | Forgotten"))?,
            Err(error) if pins.len() == 1 || affects_all(&error) => return Err(error.into()),
            Err(error) => {
                n_failed += 1;
                output.note(&format!("cannot forget {cid}: {}", essence(&error.message)));
            }
        }
    }

    if n_failed == 0 {
        return Ok(());
    }
    let failure = exit::Failure::new(
        "forgetting pins",
        format!(
            "{} could not be forgotten",
            counted(n_failed, "pin", "pins")
        ),
    );
    Err(Failure::Line(failure.with_code(NOT_FORGOTTEN)))
}

/// Returns whether the requests for the remaining CIDs would fail in the same way.
fn affects_all(error: &client::Error) -> bool {
    matches!(error.code, 0 | 401 | 403) || error.is_missing_route()
}

/// Parses the `--since` flag.
fn since(request: &Request<'_>) -> Result<Option<Duration>, Failure> {
    if !request.flags.is_set("since") {
        return Ok(None);
    }
    let text = request.flags.string("since");
    match cluster_types::parse_span(text) {
        Some(span) if span.0 > 0 => Ok(Some(span)),
        _ => Err(Failure::new(
            "parsing since",
            format!("{text:?} is not a positive duration such as 30m, 48h or 7d"),
        )),
    }
}

/// What the arguments of `pin restore` or `pin forget` stand for.
#[derive(Default)]
struct Removals {
    pins: Vec<Cid>,
    folders: Vec<TrashItem>,
}

impl Removals {
    /// Resolves the arguments, which are CIDs, abbreviated CIDs, or the names of removed pins or
    /// folders. If a name fits both, the later removal counts.
    async fn of(request: &Request<'_>, output: &mut Output<'_>) -> Result<Self, Failure> {
        let client = &request.client;
        let mut removals = Self::default();

        let mut sought = Vec::new();
        for argument in request.args {
            let text = argument.to_string_lossy().into_owned();
            if let Ok(cid) = cid(&text) {
                removals.pins.push(cid);
                continue;
            }

            let name = from_bytes(argument.as_encoded_bytes());
            sought.push(Sought {
                text,
                position: removals.pins.len(),
                folders: trash::folders_named(client, &name).await?,
                pins: Vec::new(),
            });
        }
        if sought.is_empty() {
            return Ok(removals);
        }

        let mut listed = client.removed_files(None);
        while let Some(record) = listed.try_next().await? {
            for name in &mut sought {
                name.consider(&record);
            }
        }

        let mut n_inserted = 0;
        for name in sought {
            let latest = name.folders.into_iter().next();
            if let Some(folder) = latest.filter(|_| name.pins.is_empty()) {
                if removals.folders.iter().all(|known| known.id != folder.id) {
                    removals.folders.push(folder);
                }
                continue;
            }

            let cid = only_match(&name.text, &name.pins, output)?;
            removals.pins.insert(name.position + n_inserted, cid);
            n_inserted += 1;
        }
        Ok(removals)
    }
}

/// An argument that is no CID, and what it fits.
struct Sought {
    text: String,
    /// The number of CIDs before it among the arguments.
    position: usize,
    /// The latest first.
    folders: Vec<TrashItem>,
    pins: Vec<FilePin>,
}

impl Sought {
    /// Adds a removed pin if the argument fits it, and no folder of that name was removed later.
    fn consider(&mut self, record: &RemovedPin) {
        let cid = record.pin.cid;
        // The list of removed pins has a row for each removed folder too.
        let is_covered =
            |folder: &TrashItem| folder.cid == cid || folder.removed_at > record.removed_at;
        let is_known = self.pins.iter().any(|known| known.pin.cid == cid);
        if is_known || self.folders.iter().any(is_covered) || !is_meant(record, &self.text) {
            return;
        }

        self.pins.push(labels::of_removed(record.clone()));
        // An abbreviated CID must stay ambiguous.
        if !self.text.contains('…') {
            ownership::retain_best(&mut self.pins, &self.text);
        }
        self.pins.truncate(MAX_CANDIDATES);
    }
}

/// Returns the CID of the one removed pin that was `found` for `text`, or explains why there is
/// none.
fn only_match(text: &str, found: &[FilePin], output: &mut Output<'_>) -> Result<Cid, Failure> {
    match found {
        [only] => Ok(only.pin.cid),
        [] => {
            let cause = format!(
                "{text:?} is neither a CID nor the name of a removed pin; \"pin removed --long\" \
                 lists them"
            );
            Err(Failure::new("finding the pin", cause))
        }
        several => Err(ambiguous(text, several.to_vec(), output)),
    }
}

/// Returns whether `text` is a name of the removed pin, or its CID as the shell's tables abbreviate
/// it.
fn is_meant(record: &RemovedPin, text: &str) -> bool {
    let wanted = spellings::composed(text);
    let is_named = |name: &&str| {
        let name = spellings::composed(name);
        name == wanted || Some(&*name) == wanted.strip_suffix('/')
    };
    all_names(&record.pin, record.file.as_ref())
        .iter()
        .any(is_named)
        || text.contains('…') && cid_begins(&record.pin.cid, text)
}

/// The numbers of results that make `pin restore` fail.
#[derive(Default)]
struct Totals {
    n_failed: usize,
    n_missing: usize,
}

impl Totals {
    fn count(&mut self, result: &RestoredPin) {
        if !result.error.is_empty() {
            self.n_failed += 1;
        } else if result.content == ContentState::Missing {
            self.n_missing += 1;
        }
    }

    fn failure(&self) -> Option<exit::Failure> {
        let failed = format!(
            "{} could not be restored",
            counted(self.n_failed, "pin", "pins")
        );
        let missing = format!(
            "the content of {} is missing; add it again with add --no-pin, or with add --shard if \
             it was sharded",
            counted(self.n_missing, "pin", "pins")
        );

        let (cause, code) = match (self.n_failed, self.n_missing) {
            (0, 0) => return None,
            (0, _) => (missing, CONTENT_IS_MISSING),
            (_, 0) => (failed, NOT_RESTORED),
            _ => (format!("{failed}, and {missing}"), NOT_RESTORED),
        };
        Some(exit::Failure::new("restoring pins", cause).with_code(code))
    }
}

/// Returns the name of a content state, and what it means for the pin.
pub(crate) fn describe(content: ContentState) -> (&'static str, &'static str) {
    match content {
        ContentState::Present => ("present", ""),
        ContentState::Missing => (
            "missing",
            "no daemon has all of it; the pin stays incomplete unless another IPFS node provides \
             it",
        ),
        _ => ("unknown", "some daemons could not be checked"),
    }
}

impl Text for RemovedPin {
    fn text(&self, _: Time, out: &mut Lines) {
        let names = all_names(&self.pin, self.file.as_ref()).join(", ");
        let removed_at = crate::render::view::date(self.removed_at);
        put!(out, "{} | {names} | Removed: {removed_at}", self.pin.cid);
        if self.content == Some(ContentState::Missing) {
            out.push(" | Content: missing");
        }
        out.end_line();
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let names = all_names(&self.pin, self.file.as_ref()).join(", ");
        let row = vec![
            Cell::Cid(self.pin.cid),
            Cell::text(&names),
            Cell::time(self.removed_at),
        ];
        Some(Rows::one(&["cid", "name", "removed"], row))
    }

    fn table(&self, _: bool) -> Option<Rows> {
        let size = self.file.as_ref().and_then(|file| file.size);
        let row = vec![
            Cell::text(all_names(&self.pin, self.file.as_ref()).join(", ")),
            size.map_or(Cell::Empty, Cell::Bytes),
            Cell::time(self.removed_at),
            Cell::text(self.content.map_or("", |content| describe(content).0)),
            Cell::Cid(self.pin.cid),
        ];
        Some(Rows::one(
            &["name", "size", "removed", "content", "cid"],
            row,
        ))
    }
}

impl Text for RestoredPin {
    fn text(&self, _: Time, out: &mut Lines) {
        put!(out, "{} | {} | ", self.pin.cid, self.pin.options.name);
        if !self.error.is_empty() {
            put_line!(out, "ERROR: {}", self.error);
            return;
        }

        let (state, meaning) = describe(self.content);
        put!(out, "Restored | Content: {state}");
        if !meaning.is_empty() {
            put!(out, " ({meaning})");
        }
        if self.was_expired {
            out.push(" | Expiry: removed, because it had passed");
        }
        out.end_line();
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let is_restored = self.error.is_empty();
        let (state, meaning) = if is_restored {
            describe(self.content)
        } else {
            ("", "")
        };

        Some(Rows::one(
            &["cid", "name", "restored", "content", "expiry", "note"],
            vec![
                Cell::Cid(self.pin.cid),
                Cell::text(&self.pin.options.name),
                Cell::text(if is_restored { "yes" } else { "no" }),
                Cell::text(state),
                Cell::text(if self.was_expired { "removed" } else { "" }),
                if is_restored {
                    Cell::text(meaning)
                } else {
                    Cell::error(&self.error)
                },
            ],
        ))
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::{FileInfo, parse_cid};

    use super::*;

    const CID: &str = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";

    fn pin(name: &str) -> Pin {
        let mut pin = Pin::new(parse_cid(CID).unwrap());
        pin.options.name = name.to_owned();
        pin
    }

    fn text<T: Text>(item: T) -> String {
        Lines::of(&[item], Time::ZERO, false)
    }

    #[test]
    fn removed_pin_is_one_escaped_line() {
        let at = Time::parse_rfc3339("2026-05-03T10:00:00Z").unwrap();
        let expected = format!("{CID} | a\\nb | Removed: 2026-05-03 10:00:00\n");
        assert_eq!(text(RemovedPin::new(pin("a\nb"), at)), expected);
    }

    #[test]
    fn restored_pin_shows_its_content_and_expiry() {
        for (content, was_expired, expected) in [
            (ContentState::Present, false, "present"),
            (
                ContentState::Present,
                true,
                "present | Expiry: removed, because it had passed",
            ),
            (
                ContentState::Unknown,
                false,
                "unknown (some daemons could not be checked)",
            ),
            (
                ContentState::Missing,
                false,
                "missing (no daemon has all of it; the pin stays incomplete unless another IPFS node provides it)",
            ),
        ] {
            let expected = format!("{CID} | site | Restored | Content: {expected}\n");
            assert_eq!(
                text(RestoredPin::new(pin("site"), content, was_expired)),
                expected
            );
        }
        let failed = RestoredPin::failed(pin("site"), "no\u{1b}[2J".to_owned());
        assert_eq!(
            text(failed),
            format!("{CID} | site | ERROR: no\\u{{1b}}[2J\n")
        );
    }

    #[test]
    fn failed_pins_and_missing_content_set_the_exit_code() {
        let mut totals = Totals::default();
        totals.count(&RestoredPin::new(pin(""), ContentState::Present, true));
        totals.count(&RestoredPin::new(pin(""), ContentState::Unknown, false));
        assert_eq!(totals.failure(), None);
        totals.count(&RestoredPin::new(pin(""), ContentState::Missing, false));
        assert_eq!(totals.failure().unwrap().code, CONTENT_IS_MISSING);
        totals.count(&RestoredPin::failed(pin(""), "no".to_owned()));
        let failure = totals.failure().unwrap();
        assert_eq!(failure.code, NOT_RESTORED);
        assert!(
            failure
                .line
                .contains("1 pin could not be restored, and the content of 1 pin is missing")
        );
    }

    #[test]
    fn removed_pin_is_found_by_its_names_and_its_abbreviated_cid() {
        let mut record = RemovedPin::new(pin(""), Time::ZERO);
        assert!(is_meant(&record, "QmZULk…LiXEN"));
        assert!(
            !["QmZULk…x", "QmZULk", ""]
                .iter()
                .any(|text| is_meant(&record, text))
        );
        record.pin = pin("site");
        record.file = Some(FileInfo {
            name: "a".into(),
            other_names: vec!["b".into()],
            ..FileInfo::default()
        });
        assert!(
            ["site", "a", "b"]
                .iter()
                .all(|text| is_meant(&record, text))
        );
    }
}
