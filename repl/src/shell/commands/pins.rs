//! The `pins`, `find` and `repin` commands, which search the pinset and reallocate pins.

use std::time::Duration;

use args::table::Run;
use cluster_client::{Items, RestClient, status_filter};
use cluster_types::go::time::Time;
use cluster_types::text::counted;
use cluster_types::{Cid, Claim, FilePin, Metric, PinEdit, PinQuery, WhyPeer, parse_cid};
use ctl::answer::{Answer, Sink as _};
use ctl::cluster::summary::unavailable_pins_message;
use ctl::escape::clean;
use ctl::folders::search;
use ctl::lookup::labels;
use ctl::output::Output;
use ctl::output::format::{Lines, Text};
use ctl::render::view::{Names, excerpt};
use futures::{Stream, StreamExt as _, stream};

use crate::shell::catalog::DRY_RUN;
use crate::shell::error::{CommandError, CommandResult, with_suggestion};
use crate::shell::filter::{Filter, Responses, Subject};
use crate::shell::host::Host;
use crate::shell::parse::Word;
use crate::shell::pipe::{Format, Pipe};
use crate::shell::screen::Screen;
use crate::shell::{guard, health};

/// The number of offline members that is assumed if the peer cannot tell. It exceeds every usual
/// replication factor.
const UNKNOWN_N_OFFLINE: usize = 100;

/// Time without a new item after which buffered rows are printed.
const IDLE_FLUSH_DELAY: Duration = Duration::from_millis(120);

/// Maximum number of concurrent pin requests when a filter needs both the status and the pin.
const MAX_CONCURRENT_READS: usize = 32;

/// The arguments of `pins`: the `where` condition, and the pipeline stages that implement `sort`
/// and `limit`.
struct Query<'a> {
    condition: &'a [Word],
    stages: Vec<Vec<Word>>,
}

/// Parses `[where CONDITION] [sort FIELD [desc]] [limit N]`. `words` excludes the command name.
fn query(words: &[Word]) -> Result<Query<'_>, String> {
    let (condition, mut rest) = match words.split_first() {
        Some((first, others)) if is_keyword(first, "where") => {
            let (condition, clauses) = others.split_at(condition_len(others));
            if condition.is_empty() {
                return Err("nothing follows where: try where status=error".into());
            }
            (condition, clauses)
        }
        _ => (&words[..0], words),
    };

    let mut stages = Vec::new();
    while let Some(first) = rest.first() {
        let n = match first.to_string().as_str() {
            "sort" => {
                1 + rest[1..]
                    .iter()
                    .take_while(|word| !is_keyword(word, "limit"))
                    .count()
            }
            "limit" if rest.len() > 1 => 2,
            "limit" => return Err("nothing follows limit".into()),
            other => {
                return Err(format!(
                    "\"{}\" is not expected here; expected where, sort or limit",
                    excerpt(other, 40)
                ));
            }
        };

        let mut stage = rest[..n].to_vec();
        if first.to_string() == "limit" {
            stage[0] = Word {
                chars: "head".chars().map(|c| (c, false)).collect(),
                empty_quotes: Vec::new(),
            };
        }
        stages.push(stage);
        rest = &rest[n..];
    }

    Ok(Query { condition, stages })
}

/// Returns whether a word is `keyword`, without quotes.
fn is_keyword(word: &Word, keyword: &str) -> bool {
    word.chars.iter().all(|(_, quoted)| !quoted) && word.to_string() == keyword
}

/// Returns the number of words before the first `sort` or `limit` clause.
fn condition_len(words: &[Word]) -> usize {
    for (at, word) in words.iter().enumerate() {
        if !is_keyword(word, "sort") && !is_keyword(word, "limit") {
            continue;
        }

        // After a comparison operator, "sort" and "limit" are values instead of keywords.
        let is_value = at > 0 && words[at - 1].to_string().ends_with(['=', '~', '<', '>']);
        if !is_value {
            return at;
        }
    }
    words.len()
}

/// Converts the `sort` and `limit` clauses of `pins` to pipeline stages.
pub(crate) fn stages(words: &[Word]) -> Result<Vec<Vec<Word>>, String> {
    query(words).map(|query| query.stages)
}

/// Runs the `pins` command.
pub(crate) async fn pins(
    host: &mut Host,
    now: Time,
    words: &[Word],
    pipe: &mut Pipe,
) -> CommandResult {
    let query = query(words).map_err(CommandError::Usage)?;
    let client = host.client.clone();
    let names = pipe.view().names.clone();
    if query.condition.is_empty() {
        let all = labels::pins(&client, &PinQuery::default());
        return print_scan(host, all, pipe, &|_| true).await;
    }

    let filter =
        Filter::parse(query.condition).map_err(|error| CommandError::Usage(error.to_string()))?;
    if let Some(error) = filter.peer_error(&names) {
        return Err(CommandError::Usage(error));
    }

    if filter.needs_size() {
        // This fails if the peer knows no sizes. Without it, a negated condition would match every
        // pin.
        let one = PinQuery {
            limit: Some(1),
            ..PinQuery::default()
        };
        host.track(client.find_files(&one.into()).await)?;
    }

    let printed = print_filtered(host, &filter, &names, now, pipe).await;
    match filter.ambiguity() {
        Some(refusal) if pipe.feeds_removal => Err(CommandError::Usage(refusal.to_owned())),
        _ => printed,
    }
}

/// Prints each pin that matches a filter.
async fn print_filtered(
    host: &mut Host,
    filter: &Filter,
    names: &Names,
    now: Time,
    pipe: &mut Pipe,
) -> CommandResult {
    let client = host.client.clone();
    if filter.needs_status() {
        print_by_status(host, &client, filter, names, now, pipe).await?;

        // An error would stop the pipelines that repair the pins of an offline member.
        if let Some(omission) = host.describe_offline_members() {
            pipe.warn(&omission);
        }
        return Ok(());
    }

    let matches = |FilePin { pin, file }: &FilePin| {
        filter.matches(&Subject {
            cid: pin.cid,
            pin: Some(pin),
            file: Some(file),
            info: None,
            names,
            now,
        })
    };

    let queries = filter.queries(now, names);
    if queries.is_empty() {
        let all = labels::pins(&client, &PinQuery::default());
        return print_scan(host, all, pipe, &matches).await;
    }
    let pins = stream::iter(queries).flat_map(move |query| labels::pins(&client, &query));
    print_query_result(host, pins.boxed(), pipe, &matches).await
}

/// Prints each pin that matches a filter on status, error text or copies. A table has a row for
/// each peer if the filter tests the status of peers, and otherwise a row for each pin.
async fn print_by_status(
    host: &mut Host,
    client: &RestClient,
    filter: &Filter,
    names: &Names,
    now: Time,
    pipe: &mut Pipe,
) -> CommandResult {
    // In a filtered list, a member without a row could be silent or have another status.
    let feeds_removal = pipe.feeds_removal;
    let wanted = if feeds_removal {
        String::new()
    } else {
        status_filter(filter.statuses())
    };
    let n_offline = if feeds_removal {
        count_offline(client).await
    } else {
        0
    };

    let needs_pin = filter.needs_pin() || filter.needs_file();
    let shows_pins = !filter.tests_peer_status() && matches!(pipe.format(), Format::Table);
    let items = match filter.query(now) {
        Some(query) => client.every_status(&query, &wanted, false),
        // Ask the server to filter by status instead of by peer: most statuses apply to few pins,
        // whereas one peer may hold all pins.
        None => client.status_all(&wanted, false),
    };

    // Adds its pin to a status if that is needed. `None` drops a status that cannot match.
    let with_pins = items.map(|item| async {
        let info = item?;
        let Some(cid) = info.cid else { return Ok(None) };

        if !needs_pin {
            let subject = Subject {
                cid,
                pin: None,
                file: None,
                info: Some(&info),
                names,
                now,
            };
            let is_match = filter.matches(&subject);
            if !is_match && !feeds_removal {
                return Ok(None);
            }
            if !is_match || !shows_pins && !info.name.is_empty() {
                return Ok(Some((info, None)));
            }
        }

        // The pin may have been removed since its status was read, or be in the course of its
        // removal.
        let found = labels::pins_of(client, &[cid]).await?.pop();
        if found.is_none() && (shows_pins || filter.needs_pin()) {
            return Ok(None);
        }
        Ok::<_, cluster_client::Error>(Some((info, found)))
    });

    let mut items = Box::pin(with_pins.buffered(MAX_CONCURRENT_READS));
    let mut n_found: u64 = 0;
    let mut n_kept: u64 = 0;
    while let Some(item) = next(&mut items, pipe).await? {
        let Some((mut info, found)) = host.track(item)? else {
            continue;
        };
        let Some(cid) = info.cid else { continue };

        let subject = Subject {
            cid,
            pin: found.as_ref().map(|found| &found.pin),
            file: found.as_ref().map(|found| &found.file),
            info: Some(&info),
            names,
            now,
        };
        let is_match = filter.matches(&subject);
        if feeds_removal {
            let responses = Responses::of(&info, n_offline.max(client.omissions().n_offline));
            if responses.has_silent_member() {
                pipe.note_silent_member();
            }
            if is_match && !filter.is_certain(&subject, &responses) {
                n_kept += 1;
                continue;
            }
        }
        if !is_match {
            continue;
        }

        n_found += 1;
        match found {
            Some(found) if shows_pins => show_pin(found, pipe)?,
            Some(found) if pipe.shows_labels() => {
                info.name = found.label().to_owned();
                show(&info, pipe)?;
            }
            _ => show(&info, pipe)?,
        }
    }

    footer(pipe, n_found, None);
    if n_kept > 0 {
        pipe.warn(&format!(
            "Kept {} for which the condition is unknown, because a member did not respond or \
             the file is sharded.",
            counted(n_kept, "pin", "pins")
        ));
    }
    if filter.tests_peer_status()
        && let Some(message) = unavailable_pins_message(client, n_found > 0).await
    {
        pipe.warn(&format!(
            "{} The condition may hide such pins. For details: errors",
            clean(&message)
        ));
    }
    Ok(())
}

/// Returns how many members may be offline. The omissions of a list leave out those that are long
/// gone, and a Go peer knows of none.
async fn count_offline(client: &RestClient) -> usize {
    match client.health_summary().await {
        Ok(health) => health.peers.iter().filter(|peer| !peer.online).count(),
        Err(_) => UNKNOWN_N_OFFLINE,
    }
}

/// Waits for the next item, flushing the pipeline while the stream is idle. Fails if the output is
/// closed.
async fn next<S: Stream + Unpin>(
    items: &mut S,
    pipe: &mut Pipe,
) -> Result<Option<S::Item>, CommandError> {
    loop {
        match tokio::time::timeout(IDLE_FLUSH_DELAY, items.next()).await {
            Ok(item) => return Ok(item),
            Err(_) if pipe.idle() => {}
            Err(_) => return Err(CommandError::OutputClosed),
        }
    }
}

fn show_pin(mut found: FilePin, pipe: &mut Pipe) -> CommandResult {
    // Only the long form of a pin has these columns.
    if pipe.sorts_by_any(&["size", "kind", "file"]) {
        return show(&found, pipe);
    }

    if pipe.shows_labels() {
        found.pin.options.name = found.label().to_owned();
    }
    show(&found.pin, pipe)
}

/// Sends an API response to the output pipeline.
pub(crate) fn show<T: Text + serde::Serialize>(answer: &T, pipe: &mut Pipe) -> CommandResult {
    let wants = pipe.wants();
    let mut given = Answer {
        rows: answer.rows(false),
        ..Answer::default()
    };
    if wants.text || given.rows.is_none() {
        given.text = Lines::of(std::slice::from_ref(answer), pipe.view().now, false);
    }
    if wants.json {
        given.json = cluster_types::go::json::to_string(answer);
    }

    if pipe.take(given) {
        Ok(())
    } else {
        Err(CommandError::OutputClosed)
    }
}

/// Prints the matching pins from a full scan, followed by the numbers of matching and scanned pins.
async fn print_scan(
    host: &mut Host,
    items: Items<FilePin>,
    pipe: &mut Pipe,
    matches: &(dyn Fn(&FilePin) -> bool + Sync),
) -> CommandResult {
    let (n_found, n_seen) = print_matches(host, items, pipe, matches).await?;
    footer(pipe, n_found, Some(n_seen));
    Ok(())
}

/// Prints the matching pins from an index query, followed by their number.
async fn print_query_result(
    host: &mut Host,
    items: Items<FilePin>,
    pipe: &mut Pipe,
    matches: &(dyn Fn(&FilePin) -> bool + Sync),
) -> CommandResult {
    let (n_found, _) = print_matches(host, items, pipe, matches).await?;
    footer(pipe, n_found, None);
    Ok(())
}

/// Prints the matching pins. Returns the numbers of matching and scanned pins.
async fn print_matches(
    host: &mut Host,
    mut items: Items<FilePin>,
    pipe: &mut Pipe,
    matches: &(dyn Fn(&FilePin) -> bool + Sync),
) -> Result<(u64, u64), CommandError> {
    let mut n_found = 0;
    let mut n_seen = 0;
    while let Some(item) = next(&mut items, pipe).await? {
        let pin = host.track(item)?;
        n_seen += 1;
        if matches(&pin) {
            n_found += 1;
            show_pin(pin, pipe)?;
        }
    }
    Ok((n_found, n_seen))
}

/// Prints the number of matching pins below the table.
fn footer(pipe: &mut Pipe, n_found: u64, n_seen: Option<u64>) {
    let pins = counted(n_found, "pin", "pins");
    match n_seen {
        Some(n_seen) if n_seen != n_found => pipe.note(&format!("{pins} of {n_seen}")),
        _ => pipe.note(&pins),
    }
}

/// Runs the `find` command.
pub(crate) async fn find(host: &mut Host, args: &[&str], pipe: &mut Pipe) -> CommandResult {
    let text = args.join(" ");
    if text.is_empty() {
        return Err(CommandError::Usage("usage: find TEXT".into()));
    }

    let client = host.client.clone();
    if let Ok(cid) = parse_cid(&text) {
        let Some(found) = labels::pins_of(&client, &[cid]).await?.pop() else {
            footer(pipe, 0, None);
            return Ok(());
        };
        return show_pin(found, pipe);
    }

    // `each` takes CIDs for pins, and that of a file in a folder may be an unrelated pin's.
    let hides_versions = pipe.collected.is_some()
        || search::in_folders(&client, &text, &mut Output::to(pipe)).await?;
    let is_shown = |found: &FilePin| !hides_versions || !labels::is_only_for_folders(&found.pin);

    let query = PinQuery {
        text,
        ..PinQuery::default()
    };
    print_query_result(host, labels::pins(&client, &query), pipe, &is_shown).await
}

/// Waits until the metrics have expired for the offline peers that the pin is allocated to. Until
/// then, the allocator would choose those peers again.
async fn wait_for_metric_expiry(screen: &Screen, client: &RestClient, cid: Cid) -> CommandResult {
    screen.start_spinner();
    loop {
        let why = client.explain(cid).await.map_err(|error| {
            CommandError::Message(with_suggestion(&error.message, Some(&error.kind)))
        })?;
        let is_offline_with_metrics = |peer: &&WhyPeer| {
            let is_its_metric =
                |metric: &Metric| metric.peer == Some(peer.peer) && metric.name != "ping";
            peer.allocated && !peer.member && why.metrics.iter().any(is_its_metric)
        };
        let Some(offline) = why.peers.iter().find(is_offline_with_metrics) else {
            return Ok(());
        };

        let name = if offline.peername.is_empty() {
            offline.peer.to_string()
        } else {
            offline.peername.clone()
        };
        screen.set_status(&format!("waiting for the metrics of {name} to expire"));
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Runs the `repin` command, which reallocates the missing replicas of each pin and keeps its
/// options and its date.
pub(crate) async fn repin(
    host: &mut Host,
    screen: &Screen,
    run: &Run,
    args: &[&str],
    pipe: &mut Pipe,
) -> CommandResult {
    if args.is_empty() {
        return Err(CommandError::Usage("usage: repin CID".into()));
    }
    guard::check_arguments(run)?;

    let client = host.client.clone();
    let (writer, dry_run) = if run.flags.bool(DRY_RUN) {
        let (writer, dry_run) = client.rehearsing();
        (writer, Some(dry_run))
    } else {
        (client.clone(), None)
    };

    // Read all pins first, so that an unknown CID changes nothing.
    let mut pins = Vec::new();
    for cid in args.iter().filter_map(|text| parse_cid(text).ok()) {
        pins.push(host.track(client.allocation(cid).await)?);
    }

    // Reallocation by an edit was introduced together with the health summary.
    let can_edit = health::fetch(&client).await.is_ok();
    if !can_edit && dry_run.is_none() {
        pipe.warn(
            "This peer can only reallocate a pin by pinning it again, which resets the pin's date.",
        );
    }

    for pin in pins {
        let cid = pin.cid;
        if dry_run.is_none() {
            wait_for_metric_expiry(screen, &client, cid).await?;
        }

        // An edit changes the first claim, which must not get the factors of the others.
        let named = pin
            .claims()
            .first()
            .map(Claim::factors)
            .filter(|factors| *factors != (0, 0));
        let (min, max) = named.unwrap_or(pin.options.factors());
        let edit = PinEdit {
            replication_factor_min: Some(min),
            replication_factor_max: Some(max),
            ..PinEdit::default()
        };
        let written = if can_edit {
            writer.edit(cid, &edit).await
        } else {
            writer.pin(cid, &pin.options).await
        };

        match &dry_run {
            Some(dry_run) => _ = pipe.print_line(&dry_run.take().join("\n")),
            None => show(&written?, pipe)?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::parse::statements;

    fn read(line: &str) -> Result<String, String> {
        let line = statements(line, &|_| None).unwrap();
        let join = |words: &[Word]| {
            words
                .iter()
                .map(Word::to_string)
                .collect::<Vec<_>>()
                .join(" ")
        };
        let query = query(&line[0].words[1..])?;
        let stages: Vec<String> = query.stages.iter().map(|stage| join(stage)).collect();
        Ok(format!(
            "{} | {}",
            join(query.condition),
            stages.join(" | ")
        ))
    }

    #[test]
    fn conditions_end_where_sorting_begins() {
        assert_eq!(read("pins").unwrap(), " | ");
        assert_eq!(
            read("pins where name~x and age>3d sort created desc limit 5").unwrap(),
            "name~x and age>3d | sort created desc | head 5"
        );
        assert_eq!(
            read("pins where name = sort limit 1").unwrap(),
            "name = sort | head 1"
        );
        assert_eq!(read("pins limit 2").unwrap(), " | head 2");
        for (line, expected) in [
            ("pins where", "nothing follows where"),
            ("pins where sort x", "nothing follows where"),
            (
                "pins name~x",
                "\"name~x\" is not expected here; expected where, sort or limit",
            ),
            ("pins limit", "nothing follows limit"),
        ] {
            assert!(read(line).unwrap_err().starts_with(expected), "{line}");
        }
    }
}
