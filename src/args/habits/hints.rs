//! Finds the one line that names the right command or flag.

use std::ffi::OsString;

use super::spelling::{find, first_unknown, longer_flag};
use super::vocabulary::{self, Hint};
use crate::table::{App, Command, Flag, nearest};

const CTL: &str = "ipfs-cluster-ctl";
const SERVICE: &str = "ipfs-cluster-service";
const SHELL: &str = "ipfs-cluster-repl";

/// Returns a hint for `word`, which is not a command of the group at `path`.
pub fn for_command(app: &App, path: &[&str], word: &str) -> Option<String> {
    let tables: &[&[Hint]] = match app.name.as_str() {
        CTL | SHELL => &[vocabulary::CTL_COMMANDS],
        SERVICE => &[vocabulary::SERVICE_COMMANDS],
        _ => return None,
    };
    if let Some(hint) = look_up(tables, path, word) {
        return Some(hint);
    }

    let siblings = app
        .command(path)
        .map_or(&app.commands, |group| &group.commands);
    if let Some(name) =
        synonyms(vocabulary::COMMAND_SYNONYMS, word).find(|name| has(siblings, name))
    {
        return Some(format!("Use \"{}\".", [path, &[name]].concat().join(" ")));
    }

    if !path.is_empty() {
        return None;
    }
    in_other_program(app, word).or_else(|| in_groups(app, word))
}

fn in_other_program(app: &App, word: &str) -> Option<String> {
    let program = if app.name == SERVICE {
        app.other_commands.contains(&word).then_some(CTL)
    } else {
        lists(vocabulary::OF_SERVICE, word).then_some(SERVICE)
    }?;
    Some(format!(
        "That is a command of another program: run \"{program} {word}\"."
    ))
}

/// Names the groups that have `word` as a subcommand.
fn in_groups(app: &App, word: &str) -> Option<String> {
    let found: Vec<String> = app
        .commands
        .iter()
        .filter(|group| has(&group.commands, word))
        .map(|group| format!("\"{} {word}\"", group.name))
        .collect();
    (!found.is_empty()).then(|| format!("Use {}.", found.join(" or ")))
}

/// Returns a hint for the first flag in `args` that the command at `path` does not have.
pub fn for_flag(app: &App, path: &[&str], flags: &[Flag], args: &[OsString]) -> Option<String> {
    let name = first_unknown(flags, args)?;
    let tables: &[&[Hint]] = match app.name.as_str() {
        CTL => &[vocabulary::CTL_FLAGS],
        SHELL => &[vocabulary::SHELL_FLAGS, vocabulary::CTL_FLAGS],
        SERVICE => &[vocabulary::SERVICE_FLAGS],
        _ => return None,
    };
    if let Some(hint) = look_up(tables, path, &name) {
        return Some(hint);
    }

    if name.len() > 1 && app.name != SHELL && find(&app.flags, &name).is_some() {
        let global = format!("The global flag --{name} goes before the command, with its value.");
        return Some(match longer_flag(flags, &name) {
            Some(own) => format!("Did you mean --{}? {global}", own.name()),
            None => global,
        });
    }

    let flag = synonyms(vocabulary::FLAG_SYNONYMS, &name).find_map(|other| find(flags, other))?;
    Some(format!("Use --{}.", flag.name()))
}

/// Returns the flag that resembles the first unknown one in `args`.
pub(crate) fn nearest_flag(flags: &[Flag], args: &[OsString]) -> Option<&'static str> {
    let name = first_unknown(flags, args).filter(|name| name.len() > 2)?;
    longer_flag(flags, &name)
        .map(Flag::name)
        .or_else(|| nearest(&name, flags.iter().map(Flag::name)))
}

fn look_up(tables: &[&[Hint]], path: &[&str], word: &str) -> Option<String> {
    let path = path.join(" ");
    let is_here = |places: &str| places == "*" || places.split(", ").any(|place| place == path);

    let mut hints = tables.iter().copied().flatten();
    let (.., text) = hints.find(|(places, words, _)| is_here(places) && lists(words, word))?;
    Some((*text).to_owned())
}

/// Returns the words that share a row of `table` with `word`.
fn synonyms(table: &'static [&'static str], word: &str) -> impl Iterator<Item = &'static str> {
    let rows = table.iter().filter(move |row| lists(row, word));
    rows.flat_map(|row| row.split(' '))
}

fn lists(words: &str, word: &str) -> bool {
    words.split(' ').any(|listed| listed == word)
}

fn has(commands: &[Command], name: &str) -> bool {
    commands.iter().any(|command| command.name == name)
}
