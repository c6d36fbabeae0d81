//! Tab completion and hints, based on the command table and on cached pins and peer names.

use std::path::Path;

use args::table::{App, Argument, Command, Flag, Kind};
use cluster_types::TrackerStatus;
use cluster_types::text::is_control;
use ctl::escape::quote;
use ctl::render::view::truncate_middle;

use crate::shell::cache::CacheSnapshot;
use crate::shell::catalog;
use crate::shell::filter::FIELDS;
use crate::shell::listing::Listed;
use crate::shell::local_paths::LOCAL_FLAGS;
use crate::shell::local_paths::with_home;
use crate::shell::parse::{Word, unquote};
use crate::shell::pipe::STAGES;

/// Maximum number of completion candidates that the shell lists.
pub(crate) const MAX_SHOWN: usize = 200;

/// The data from which completion candidates are drawn.
pub(crate) struct Context<'a> {
    pub(crate) app: &'a App,
    pub(crate) snapshot: &'a CacheSnapshot,
    pub(crate) hosts: &'a [String],
    /// Maximum number of pins or peers to offer.
    pub(crate) max_candidates: usize,
}

/// The completions for the word at the cursor.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Completions {
    /// Byte offset in the line at which the replaced text starts.
    pub(crate) start: usize,
    /// For each candidate, the text to display and the text to insert.
    pub(crate) candidates: Vec<(String, String)>,
    /// Whether the word should be completed as a file name.
    pub(crate) files: bool,
    /// Whether the candidates depend on the cached pins or peers.
    pub(crate) uses_cache: bool,
    /// The kind of word for which the peer has [further candidates](super::listing).
    pub(crate) listed: Option<Listed>,
}

/// The command being typed, split into its finished words and the partial word at the cursor.
pub(crate) struct PartialCommand<'a> {
    pub(crate) words: Vec<&'a str>,
    pub(crate) last: &'a str,
    start: usize,
    /// Whether the command follows a `|`.
    is_stage: bool,
}

/// Splits the text before the cursor into the words of its last command.
pub(crate) fn typed(line: &str) -> PartialCommand<'_> {
    let mut words = Vec::new();
    let mut start = 0;
    let mut quote = None;
    let mut is_stage = false;
    let mut is_escaped = false;

    for (at, c) in line.char_indices() {
        match (quote, c) {
            _ if is_escaped => is_escaped = false,
            (None | Some('"'), '\\') => is_escaped = true,
            (Some(open), _) if open == c => quote = None,
            (Some(_), _) => {}
            (None, '\'' | '"') => quote = Some(c),
            (None, ';' | '|' | '\n') => {
                words.clear();
                start = at + 1;
                is_stage = c == '|';
            }
            (None, ' ' | '\t') => {
                if at > start {
                    words.push(&line[start..at]);
                }
                start = at + 1;
            }
            _ => {}
        }
    }

    PartialCommand {
        words,
        last: &line[start..],
        start,
        is_stage,
    }
}

/// Returns the completions for the word at the end of `line`.
pub(crate) fn complete(line: &str, context: &Context<'_>) -> Completions {
    let mut typed = typed(line);
    let mut completions = Completions {
        start: typed.start,
        ..Completions::default()
    };

    if typed
        .words
        .first()
        .is_some_and(|word| word.starts_with('@'))
    {
        typed.words.remove(0);
    }

    if !typed.is_stage {
        command(&mut completions, &typed, context);
    } else if typed.words.is_empty() {
        offer(
            &mut completions,
            typed.last,
            STAGES.iter().map(|(name, ..)| *name),
        );
    } else if typed.words[0] == "each" {
        typed.words.remove(0);
        command(&mut completions, &typed, context);
    }
    completions
}

/// Offers the names that begin with the word being typed. Names are quoted on insertion, because a
/// peer can choose a name with special characters.
fn offer<'a>(completions: &mut Completions, last: &str, names: impl Iterator<Item = &'a str>) {
    let start = unquote(last);
    let matching = names
        .filter(|name| name.starts_with(&start))
        .take(MAX_SHOWN);
    completions
        .candidates
        .extend(matching.map(|name| (name.to_owned(), format!("{} ", quote(name)))));
}

/// Returns the paths that complete a word, each as display text and inserted text. Names with
/// control characters are omitted, because the line editor would pass them to the terminal.
pub(crate) fn files(word: &str) -> Vec<(String, String)> {
    let typed = unquote(word);
    let (directory, start) = typed.split_at(typed.rfind('/').map_or(0, |at| at + 1));
    let is_home = word.starts_with("~/");
    let chars = directory.chars().map(|c| (c, !is_home)).collect();
    let path = with_home(&Word {
        chars,
        empty_quotes: Vec::new(),
    })
    .to_string();
    let Ok(entries) = Path::new(".").join(path).read_dir() else {
        return Vec::new();
    };

    let candidate = |entry: std::fs::DirEntry| {
        let name = entry.file_name().into_string().ok();
        let name = name.filter(|name| name.starts_with(start) && !name.contains(is_control))?;

        // A path that begins with a dash would be read as a flag.
        let directory = if directory.is_empty() && name.starts_with('-') {
            "./"
        } else {
            directory
        };

        let slash = if entry.path().is_dir() { "/" } else { "" };
        let mut word = quote(&format!("{directory}{name}{slash}"));
        if is_home {
            // The tilde must stay unquoted.
            word = word.replacen("\\~", "~", 1);
        }
        Some((name, word))
    };

    let mut candidates: Vec<_> = entries.flatten().filter_map(candidate).collect();
    candidates.sort_unstable();
    candidates
}

/// Completes the name of a command or a subcommand or, once those are complete, its arguments.
fn command(completions: &mut Completions, typed: &PartialCommand<'_>, context: &Context<'_>) {
    let mut commands = &context.app.commands;
    let mut path: Vec<&str> = Vec::new();
    let mut words = &typed.words[..];
    if let ["watch" | "help", rest @ ..] = words {
        // The argument of `watch` and `help` is itself a command.
        words = rest;
    }

    while let [name, rest @ ..] = words {
        let Some(command) = commands.iter().find(|command| command.name == *name) else {
            break;
        };
        path.push(command.name);
        words = rest;
        if command.commands.is_empty() {
            return arguments(completions, typed.last, &path, command, words, context);
        }
        commands = &command.commands;
    }
    if !words.is_empty() {
        return;
    }

    offer(
        completions,
        typed.last,
        commands.iter().map(|command| command.name),
    );
    if path.is_empty() && typed.last.starts_with('@') {
        let hosts = context.hosts.iter().map(String::as_str).chain(["all"]);
        let hosts: Vec<String> = hosts.map(|name| format!("@{name}")).collect();
        offer(completions, typed.last, hosts.iter().map(String::as_str));
    }
}

/// Returns the names of a flag as they are typed, with their dashes.
fn dashed_names(flag: &Flag) -> Vec<String> {
    flag.names
        .iter()
        .map(|name| format!("{}{name}", if name.len() == 1 { "-" } else { "--" }))
        .collect()
}

fn find_flag<'a>(command: &'a Command, word: &str) -> Option<&'a Flag> {
    command
        .flags
        .iter()
        .find(|flag| dashed_names(flag).iter().any(|name| name == word))
}

/// Returns the flag whose value follows `words`, if they end in one.
fn flag_awaiting_value<'a>(command: &'a Command, words: &[&str]) -> Option<&'a Flag> {
    find_flag(command, words.last()?).filter(|flag| flag.kind != Kind::Bool)
}

/// Completes a word that starts with a dash: the name of a flag, or the value after its `=`.
fn flag(
    completions: &mut Completions,
    last: &str,
    path: &[&str],
    command: &Command,
    context: &Context<'_>,
) {
    if let Some((name, value)) = last.split_once('=') {
        if let Some(flag) = find_flag(command, name) {
            completions.start += name.len() + 1;
            values(completions, value, path, flag.name(), context);
        }
        return;
    }

    let visible = command.flags.iter().filter(|flag| !flag.hidden);
    let mut names: Vec<String> = visible.flat_map(dashed_names).collect();
    if catalog::supports_dry_run(path) {
        names.push(format!("--{}", catalog::DRY_RUN));
    }
    names.push("--help".to_owned());
    offer(completions, last, names.iter().map(String::as_str));
}

/// Completes the word `last`, which follows the name of a command and its finished `words`.
fn arguments(
    completions: &mut Completions,
    last: &str,
    path: &[&str],
    command: &Command,
    words: &[&str],
    context: &Context<'_>,
) {
    if let Some(flag) = flag_awaiting_value(command, words) {
        return values(completions, last, path, flag.name(), context);
    }
    if last.starts_with('-') {
        return flag(completions, last, path, command, context);
    }

    let is_argument = |at: &usize| {
        !words[*at].starts_with('-') && flag_awaiting_value(command, &words[..*at]).is_none()
    };
    let n_arguments = (0..words.len()).filter(is_argument).count();
    let Some(kind) = Argument::at(command.kinds, n_arguments) else {
        return;
    };

    let peers = || context.snapshot.names.values().map(String::as_str);

    match kind {
        Argument::Local | Argument::Locals => completions.files = true,
        Argument::Pin => {
            pins(completions, last, context);
            completions.listed = Some(Listed::Published);
        }
        Argument::Unpinned if path == ["rm"] => {
            pins(completions, last, context);
            completions.listed = Some(Listed::Content);
        }
        Argument::Unpinned | Argument::Cid => pins(completions, last, context),
        Argument::Target if last.starts_with(['.', '~']) => completions.files = true,
        Argument::Target | Argument::Content => completions.listed = Some(Listed::Content),
        Argument::Removed if path.first() == Some(&"trash") => {
            completions.listed = Some(Listed::Trash);
        }
        Argument::Removed => completions.listed = Some(Listed::Removed),
        Argument::Published => completions.listed = Some(Listed::Published),
        Argument::Token => completions.listed = Some(Listed::Token),
        Argument::Peer => peer_ids(completions, last, context),
        Argument::PeerName => {
            // A peer can choose a name that a command would take for an option.
            let names = peers().filter(|name| !name.starts_with('-'));
            offer(completions, last, names);
        }
        Argument::Word(known) => offer(completions, last, known.iter().copied()),
        Argument::Connection => offer(completions, last, context.hosts.iter().map(String::as_str)),
        Argument::Condition => condition(completions, last, words, peers()),
        Argument::Command => offer(
            completions,
            last,
            context.app.commands.iter().map(|command| command.name),
        ),
        Argument::Text => {}
    }
}

/// Completes the value of the flag with the canonical name `flag`.
fn values(
    completions: &mut Completions,
    last: &str,
    path: &[&str],
    flag: &str,
    context: &Context<'_>,
) {
    let one_of: &[&str] = match (path, flag) {
        (["status"], "filter") => {
            let names = TrackerStatus::all().skip(1).filter_map(TrackerStatus::name);
            return in_list(completions, last, |completions, last| {
                offer(completions, last, names);
            });
        }
        (["pin", "ls"], "filter") => {
            let types = ["all", "pin", "meta-pin", "clusterdag-pin", "shard-pin"].into_iter();
            return in_list(completions, last, |completions, last| {
                offer(completions, last, types);
            });
        }
        (_, "mode") => &["recursive", "direct"],
        (["add"], "format") => &["unixfs", "car"],
        (["add"], "layout") => &["balanced", "trickle"],
        (["add"], "hash") => &[
            "sha2-256",
            "sha2-512",
            "sha3-256",
            "sha3-512",
            "blake2b-256",
            "blake3",
        ],
        (["pin", "removed" | "restore"], "since") => &["10m", "1h", "24h"],
        (["watch"], "until") => &["pinned", "unpinned"],
        (["pin", "move"], "to" | "from") => return peer_ids(completions, last, context),
        (_, "allocations" | "peer") => {
            return in_list(completions, last, |completions, last| {
                peer_ids(completions, last, context);
            });
        }
        (_, "cid") => {
            return in_list(completions, last, |completions, last| {
                pins(completions, last, context);
            });
        }
        (_, flag) if LOCAL_FLAGS.contains(&flag) => {
            completions.files = true;
            &[]
        }
        _ => &[],
    };
    offer(completions, last, one_of.iter().copied());
}

/// Completes the last item of a comma-separated list, excluding items that the list already
/// contains.
fn in_list(
    completions: &mut Completions,
    list: &str,
    complete: impl FnOnce(&mut Completions, &str),
) {
    let at = list.rfind(',').map_or(0, |at| at + 1);
    completions.start += at;
    complete(completions, &list[at..]);

    let chosen: Vec<&str> = list[..at].split(',').collect();
    completions
        .candidates
        .retain(|(_, word)| !chosen.contains(&word.trim_end()));
}

/// Offers the peers whose ID or name starts with `last`. The completion inserts the ID.
fn peer_ids(completions: &mut Completions, last: &str, context: &Context<'_>) {
    completions.uses_cache = true;
    let peers = context
        .snapshot
        .names
        .iter()
        .map(|(id, name)| (id.to_string(), name));
    let matching = peers.filter(|(id, name)| id.starts_with(last) || name.starts_with(last));

    let shown = |(id, name): (String, &String)| {
        (
            format!("{}  {name}", truncate_middle(&id, 13)),
            format!("{id} "),
        )
    };
    completions
        .candidates
        .extend(matching.take(context.max_candidates).map(shown));
}

/// Offers the pins whose CID starts with `last` or whose name contains it. The completion inserts
/// the CID.
fn pins(completions: &mut Completions, last: &str, context: &Context<'_>) {
    completions.uses_cache = true;
    let lower = last.to_lowercase();
    let fits = |(cid, name): &&(String, String)| {
        cid.starts_with(last) || (!last.is_empty() && name.to_lowercase().contains(&lower))
    };

    let matching = context
        .snapshot
        .pins
        .iter()
        .filter(fits)
        .take(context.max_candidates);
    completions.candidates.extend(matching.map(|(cid, name)| {
        let shown = if name.is_empty() {
            cid.clone()
        } else {
            format!("{}  {name}", truncate_middle(cid, 13))
        };
        (shown, format!("{cid} "))
    }));
}

/// Completes a word of the query of `pins`.
fn condition<'a>(
    completions: &mut Completions,
    last: &str,
    words: &[&str],
    peers: impl Iterator<Item = &'a str>,
) {
    if words.is_empty() {
        return offer(completions, last, ["where", "sort", "limit"].into_iter());
    }
    if matches!(words, [.., "sort"]) {
        return offer(
            completions,
            last,
            ["name", "added", "expires", "cid", "since"].into_iter(),
        );
    }

    let full = last;
    let last = full.trim_start_matches('(');
    completions.start += full.len() - last.len();
    let values = |completions: &mut Completions, field: &str, names: Vec<&str>| {
        let full: Vec<String> = names.iter().map(|name| format!("{field}={name}")).collect();
        offer(completions, last, full.iter().map(String::as_str));
    };

    match last.split_once('=') {
        Some(("status", _)) => {
            let names = TrackerStatus::all().skip(1).filter_map(TrackerStatus::name);
            values(completions, "status", names.collect());
        }
        Some(("peer", _)) => values(completions, "peer", peers.collect()),
        Some(_) => {}
        None => {
            let fields = FIELDS
                .iter()
                .map(|(name, _)| *name)
                .filter(|name| *name != "meta.KEY");
            let matching = fields.filter(|name| name.starts_with(last));
            completions
                .candidates
                .extend(matching.map(|name| (name.to_owned(), name.to_owned())));
            if words.len() > 1 {
                let keywords = ["and", "or", "not", "sort", "limit"];
                offer(completions, last, keywords.into_iter());
            }
        }
    }
}

/// Returns the arguments or subcommands that the typed command expects, for display after the
/// cursor.
pub(crate) fn hint(line: &str, app: &App) -> Option<String> {
    let typed = typed(line);
    if typed.is_stage || typed.words.is_empty() && typed.last.is_empty() {
        return None;
    }

    let mut words = typed.words.clone();
    if !typed.last.is_empty() {
        words.push(typed.last);
    }

    let (last, groups) = words.split_last()?;
    let mut commands = &app.commands;
    for group in groups {
        commands = &commands
            .iter()
            .find(|command| command.name == *group)?
            .commands;
    }
    let command = commands.iter().find(|command| command.name == *last)?;

    let expected = if command.commands.is_empty() {
        command.args_usage.trim().to_owned()
    } else {
        let names: Vec<&str> = command
            .commands
            .iter()
            .map(|command| command.name)
            .collect();
        names.join("|")
    };
    if expected.is_empty() {
        return None;
    }

    let gap = if typed.last.is_empty() { "" } else { " " };
    Some(format!("{gap}{expected}"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn offered(line: &str) -> String {
        let cid = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN".to_owned();
        let peer = "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt"
            .parse()
            .unwrap();
        let snapshot = CacheSnapshot {
            names: Arc::new([(peer, "alpha".to_owned())].into()),
            ..CacheSnapshot::default()
        };
        let snapshot = CacheSnapshot {
            pins: Arc::new(vec![(cid, "Nightly backup".to_owned())]),
            ..snapshot
        };
        let app = crate::shell::catalog::app();
        let completions = complete(
            line,
            &Context {
                app: &app,
                snapshot: &snapshot,
                hosts: &["main".to_owned()],
                max_candidates: MAX_SHOWN,
            },
        );
        let names: Vec<&str> = completions
            .candidates
            .iter()
            .map(|(_, word)| word.trim_end())
            .collect();
        let files = if completions.files { "FILES" } else { "" };
        format!("{}{}{files}", &line[..completions.start], names.join(" "))
    }

    #[test]
    fn completion_offers_every_matching_candidate() {
        for (line, expected) in [
            ("stat", "status"),
            (
                "pin ",
                "pin add rm update ls edit move removed restore forget import release hand-over",
            ),
            ("status; pee", "status; peers"),
            ("status --fil", "status --filter"),
            (
                "status --filter pin_",
                "status --filter pin_error pin_queued",
            ),
            (
                "status --filter error,pin_",
                "status --filter error,pin_error pin_queued",
            ),
            (
                "status --filter=pin_",
                "status --filter=pin_error pin_queued",
            ),
            (
                "status --filter pin_error,pin_",
                "status --filter pin_error,pin_queued",
            ),
            ("pin ls --filter pin,shard", "pin ls --filter pin,shard-pin"),
            (
                "peers rm al",
                "peers rm 12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt",
            ),
            (
                "add --allocations x,al",
                "add --allocations x,12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt",
            ),
            ("pin add --mode ", "pin add --mode recursive direct"),
            (
                "pin rm QmZ",
                "pin rm QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN",
            ),
            (
                "why backup",
                "why QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN",
            ),
            ("add ", "add FILES"),
            ("get --force x ", "get --force x FILES"),
            ("get -o ", "get -o FILES"),
            ("archive verify ", "archive verify FILES"),
            ("publish --keep 3 ", "publish --keep 3 "),
            ("peers maintenance o", "peers maintenance on off"),
            ("pins wh", "pins where"),
            (
                "pins where status=pinn",
                "pins where status=pinned status=pinning",
            ),
            (
                "pins where (status=pinn",
                "pins where (status=pinned status=pinning",
            ),
            ("pins where peer=a", "pins where peer=alpha"),
            ("pins | so", "pins | sort"),
            (
                "pins | each pin r",
                "pins | each pin rm removed restore release",
            ),
            ("watch pee", "watch peers"),
            ("@main pee", "@main peers"),
            ("use ", "use main"),
            ("pin rm --dr", "pin rm --dry-run"),
            ("nosuch x", "nosuch "),
        ] {
            assert_eq!(offered(line), expected, "{line}");
        }
    }

    #[test]
    fn hints_show_expected_arguments() {
        let app = crate::shell::catalog::app();
        assert_eq!(hint("why", &app).as_deref(), Some(" CID"));
        assert_eq!(hint("why ", &app).as_deref(), Some("CID"));
        assert_eq!(
            hint("pin", &app).as_deref(),
            Some(" add|rm|update|ls|edit|move|removed|restore|forget|import|release|hand-over")
        );
        assert_eq!(hint("wh", &app), None);
        assert_eq!(hint("why x", &app), None);
    }

    #[test]
    fn names_of_peers_are_inserted_quoted() {
        let peer = "12D3KooWFyjPo1BnEk1AFvPoiD2CF1ruwnmAsjr7itumrmhFJgSt"
            .parse()
            .unwrap();
        let names = Arc::new([(peer, "beta | !touch ran".to_owned())].into());
        let app = crate::shell::catalog::app();
        let snapshot = CacheSnapshot {
            names,
            ..CacheSnapshot::default()
        };
        for (line, before) in [
            ("diff be", "diff "),
            ("diff 'beta |", "diff "),
            (r"diff beta\ \", "diff "),
            ("pins where peer=", "pins where peer="),
            ("pins where (peer=\"be", "pins where (peer="),
        ] {
            let completions = complete(
                line,
                &Context {
                    app: &app,
                    snapshot: &snapshot,
                    hosts: &[],
                    max_candidates: MAX_SHOWN,
                },
            );
            let completed = format!(
                "{}{}",
                &line[..completions.start],
                completions.candidates[0].1
            );
            assert_eq!(
                completed,
                format!(r"{before}beta\ \|\ \!touch\ ran "),
                "{line}"
            );
        }
    }

    #[test]
    fn names_of_files_are_inserted_quoted() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["a'; !touch ran", "a\x1b[2J", "a\nb", "b"] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        std::fs::create_dir(directory.path().join("ab")).unwrap();
        let path = quote(directory.path().to_str().unwrap());
        for typed in [
            format!("{path}/a"),
            format!("'{}/a", directory.path().display()),
        ] {
            let words: Vec<String> = files(&typed).into_iter().map(|(_, word)| word).collect();
            assert_eq!(
                words,
                [
                    format!(r"{path}/a\'\;\ \!touch\ ran"),
                    format!("{path}/ab/")
                ]
            );
        }
    }
}
