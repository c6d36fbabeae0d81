//! The commands `pin removed`, `pin restore` and `pin forget`, which work on the pins that peers
//! remember after their removal.

use args::declare::command;
use args::exit;
use args::table::{Argument, Command, Flag};
use cluster_client as client;
use cluster_types::go::time::{Duration, Time};
use cluster_types::text::counted;
use cluster_types::{
    Cid, Claim, ContentState, FilePin, FolderHold, Pin, RemovedPin, RestoredPin, cid_begins,
};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::file_info::all_names;
use crate::answer::{Cell, Rows, essence};
use crate::lookup::names::{MAX_CANDIDATES, ambiguous};
use crate::lookup::{labels, ownership, spellings};
use crate::output::format::{Lines, Text, put, put_line};
use crate::output::{Failure, Output};
use crate::request::{Request, cid};

/// The longest time between the removals of two versions that one `names rm` has caused.
const MAX_GAP_IN_REMOVAL: Duration = Duration::from_secs(10);

/// Exit code if the peer returned an error for some of the pins that it should forget.
const NOT_FORGOTTEN: u8 = 2;

/// Exit code if all pins were restored, but the content of some is on no daemon.
const CONTENT_IS_MISSING: u8 = 4;

/// Exit code if some pins were not restored. It is not 2, because the shell discards buffered
/// results after that code.
const NOT_RESTORED: u8 = 5;

/// Declares the `removed`, `restore` and `forget` subcommands of `pin`.
pub(crate) fn pin_subcommands() -> Vec<Command> {
    vec![
        command(
            "removed",
            " ",
            "List the trash: removed and expired pins",
            "
Lists the removed and expired pins that the contacted peer remembers, the most recent
first. Their content is kept while there is room, and the list says if it is gone.
A token with the scope own lists its own removals.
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

A restored pin keeps its original date.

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
        (None, false) => restore_each(client.clone(), cids(request, output).await?, needs_content),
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
    let cids = cids(request, output).await?;
    if cids.is_empty() {
        return Err(Failure::new(
            "",
            "pin forget needs a CID; \"pin removed\" lists the pins",
        ));
    }

    let mut n_failed = 0;
    for &cid in &cids {
        match request.client.forget_pin(cid).await {
            Ok(()) => output.print_summary(&format!("{cid} | Forgotten"))?,
            Err(error) if cids.len() == 1 || affects_all(&error) => return Err(error.into()),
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

/// Resolves the arguments, which are CIDs, or the names or abbreviated CIDs of removed pins. A
/// removed folder or site stands for its versions.
async fn cids(request: &Request<'_>, output: &mut Output<'_>) -> Result<Vec<Cid>, Failure> {
    let texts: Vec<String> = (0..request.args.len()).map(|n| request.arg(n)).collect();
    let mut sought: Vec<(&str, Vec<FilePin>)> = texts
        .iter()
        .filter(|text| cid(text).is_err())
        .map(|text| (text.as_str(), Vec::new()))
        .collect();

    if !sought.is_empty() {
        let mut listed = request.client.removed_files(None);
        while let Some(record) = listed.try_next().await? {
            for (text, found) in &mut sought {
                let is_new = found.iter().all(|known| known.pin.cid != record.pin.cid);
                if !is_new || !is_meant(&record, text) {
                    continue;
                }

                found.push(labels::of_removed(record.clone()));
                // An abbreviated CID must stay ambiguous.
                if !text.contains('…') {
                    ownership::retain_best(found, text);
                }
                found.truncate(MAX_CANDIDATES);
            }
        }
    }

    let mut cids = Vec::new();
    for text in &texts {
        let Some((_, found)) = sought.iter().find(|(name, _)| name == text) else {
            cids.push(cid(text)?);
            continue;
        };

        let mut versions = Vec::new();
        if found.is_empty() {
            versions = versions_of_removed_name(&request.client, text).await?;
        }
        if versions.is_empty() {
            cids.push(only_match(text, found, output)?);
        }
        cids.extend(versions);
    }
    Ok(cids)
}

/// Returns the versions that went with the last removal of a folder or a site, the current one
/// first, and then its packs. Returns none if the name exists.
async fn versions_of_removed_name(
    client: &client::RestClient,
    text: &str,
) -> Result<Vec<Cid>, Failure> {
    let name = text.trim_end_matches('/');
    let is_own_hold =
        |claim: &Claim| FolderHold::of(&claim.party).is_some_and(|(folder, _)| folder == name);
    let mut versions = Vec::new();
    let mut packs = Vec::new();
    let mut last_removal: Option<Time> = None;

    let mut listed = client.removed_files(None);
    while let Some(record) = listed.try_next().await? {
        if last_removal.is_some_and(|at| record.removed_at.add(MAX_GAP_IN_REMOVAL) < at) {
            break;
        }
        if record.pin.version_claims().any(|claim| claim.name == name) {
            last_removal = Some(record.removed_at);
            versions.push(record.pin.cid);
        } else if record.pin.claims().iter().any(is_own_hold) {
            last_removal = Some(record.removed_at);
            packs.push(record.pin.cid);
        }
    }
    drop(listed);

    if versions.is_empty() {
        return Ok(versions);
    }
    let names = client.published_names().await?;
    if names.iter().any(|published| published.name == name) {
        return Ok(Vec::new());
    }

    versions.extend(packs);
    Ok(versions)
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
fn describe(content: ContentState) -> (&'static str, &'static str) {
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
