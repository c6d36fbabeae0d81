//! Spellings of flags that Go's parser refuses: bundled switches, `--json`, and a global flag after
//! the command.

use std::ffi::OsString;

use crate::table::{App, Flag, Kind};

/// A word that has the form of a flag.
struct Typed<'a> {
    name: &'a str,
    has_value: bool,
}

impl<'a> Typed<'a> {
    fn of(word: &'a str) -> Option<Self> {
        let body = word.strip_prefix("--").or_else(|| word.strip_prefix('-'))?;
        let name = body.split('=').next().filter(|name| !name.is_empty())?;
        Some(Self {
            name,
            has_value: name != body,
        })
    }

    /// Returns the number of following words that belong to it, if it stands for `flag`.
    fn n_values(&self, flag: &Flag) -> usize {
        usize::from(!self.has_value && flag.kind != Kind::Bool)
    }
}

/// Returns the flag that has `name` as one of its names.
pub(crate) fn find<'a>(flags: &'a [Flag], name: &str) -> Option<&'a Flag> {
    flags.iter().find(|flag| flag.names.contains(&name))
}

/// Returns the switches of a word such as `-rQ`, or `None` if one of its letters is not a switch.
pub(crate) fn bundle<'a>(flags: &'a [Flag], word: &str) -> Option<Vec<&'a Flag>> {
    let letters = word.strip_prefix('-')?.chars();
    letters
        .map(|letter| find(flags, &letter.to_string()).filter(|flag| flag.kind == Kind::Bool))
        .collect()
}

/// Returns the name of the first flag in `args` that is not among `flags`.
pub(crate) fn first_unknown(flags: &[Flag], args: &[OsString]) -> Option<String> {
    let mut words = args.iter().map(|arg| arg.to_string_lossy());
    while let Some(word) = words.next().filter(|word| word != "--") {
        let Some(typed) = Typed::of(&word) else {
            continue;
        };

        match find(flags, typed.name) {
            Some(flag) if typed.n_values(flag) > 0 => _ = words.next(),
            None if bundle(flags, &word).is_none() => return Some(typed.name.to_owned()),
            _ => {}
        }
    }
    None
}

/// Returns a flag that has `name` as a part of its own, such as `--wait-timeout` for `timeout`.
pub(super) fn longer_flag<'a>(flags: &'a [Flag], name: &str) -> Option<&'a Flag> {
    let part = format!("-{name}-");
    flags
        .iter()
        .find(|flag| format!("-{}-", flag.name()).contains(&part))
}

/// Returns the global flag that `name` means after a command with the flags `own`. A single letter
/// means something else in too many commands, and so may a name that resembles one of `own`.
fn late_global<'a>(app: &'a App, own: &[Flag], name: &str) -> Option<&'a Flag> {
    if name.len() == 1 || longer_flag(own, name).is_some() {
        return None;
    }
    find(&app.flags, name)
}

/// Moves global flags in front of the command, and writes `--json` as `--encoding json`.
pub(crate) fn with_globals_first(app: &App, args: Vec<OsString>) -> Vec<OsString> {
    let mut globals = Vec::new();
    let mut rest = Vec::new();
    let mut flags = &app.flags[..];
    let mut commands = &app.commands[..];

    let mut args = args.into_iter().peekable();
    while let Some(arg) = args.next_if(|arg| arg != "--") {
        let word = arg.to_string_lossy().into_owned();
        let Some(typed) = Typed::of(&word) else {
            rest.push(arg);
            match commands.iter().find(|command| command.name == word) {
                Some(command) => {
                    flags = &command.flags;
                    commands = &command.commands;
                }
                None if commands.is_empty() => {}
                None => break,
            }
            continue;
        };

        let (target, n_values) = match find(flags, typed.name) {
            Some(flag) if rest.is_empty() => (&mut globals, typed.n_values(flag)),
            Some(flag) => (&mut rest, typed.n_values(flag)),
            None if word == "--json" && find(&app.flags, "encoding").is_some() => {
                globals.push("--encoding=json".into());
                continue;
            }
            None => match late_global(app, flags, typed.name) {
                // Without its value, the flag would take the name of the command.
                Some(flag) if typed.n_values(flag) <= args.len() => {
                    (&mut globals, typed.n_values(flag))
                }
                _ => (&mut rest, 0),
            },
        };
        target.push(arg);
        target.extend(args.by_ref().take(n_values));
    }

    globals.into_iter().chain(rest).chain(args).collect()
}
