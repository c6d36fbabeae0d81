//! Accepts Kubo's spellings of the `config` commands, and negative numbers as values.

use std::ffi::OsString;

use crate::cli::table::{App, Kind};

/// Rewrites the command line of a `config` command to `config get|set FLAGS -- ARGUMENTS`. Other
/// command lines stay as they are.
pub(in crate::cli::service) fn normalize(app: &App, mut args: Vec<OsString>) -> Vec<OsString> {
    let rest = match app.globals(args.clone(), &|_| None) {
        Ok((_, rest)) if rest.first().is_some_and(|word| word == "config") => rest,
        _ => return args,
    };

    let (flags, words) = split_flags(app, &rest[1..]);
    let Some(first) = words.first() else {
        return args;
    };
    let (command, arguments) = match first.to_str() {
        Some("help" | "h") => return args,
        Some("get" | "show" | "list") => ("get", &words[1..]),
        Some("set") => ("set", &words[1..]),
        _ if words.len() == 1 => ("get", &words[..]),
        _ => ("set", &words[..]),
    };

    args.truncate(args.len().saturating_sub(rest.len()));
    args.extend(["config".into(), command.into()]);
    args.extend(flags);
    args.push("--".into());
    args.extend_from_slice(arguments);
    args
}

/// Separates the flags with their values from the other words.
fn split_flags(app: &App, args: &[OsString]) -> (Vec<OsString>, Vec<OsString>) {
    let mut flags = Vec::new();
    let mut words = Vec::new();
    let mut args = args.iter().cloned();

    while let Some(arg) = args.next() {
        let text = arg.to_string_lossy().into_owned();
        let name = text.trim_start_matches('-');

        if text == "--" {
            words.extend(args.by_ref());
        } else if name == text || !name.starts_with(char::is_alphabetic) {
            words.push(arg);
        } else if name == "bool" {
            flags.push("--json".into());
        } else {
            flags.push(arg);
            let global = app.flags.iter().find(|flag| flag.names.contains(&name));
            if global.is_some_and(|flag| !matches!(flag.kind, Kind::Bool)) {
                flags.extend(args.next());
            }
        }
    }
    (flags, words)
}
