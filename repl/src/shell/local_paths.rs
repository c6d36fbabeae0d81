//! Expands `~` and `*` in the arguments and flags that are paths on this machine. Quoted characters
//! stay as they are.

use std::error::Error;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use args::table::{Argument, Run};
use ctl::render::view::excerpt;
use regex::Regex;

use crate::shell::error::CommandError;
use crate::shell::parse::Word;

/// The flags whose value is a path on this machine, in any command.
pub(crate) const LOCAL_FLAGS: [&str; 3] = ["file", "output", "token-file"];

/// An unquoted `*` in a [`Word`].
const STAR: (char, bool) = ('*', false);

/// Returns the command with its local paths expanded. `words` is the line that it was parsed from.
pub(crate) fn expand(run: &Run, words: &[Word]) -> Result<Run, CommandError> {
    let mut flags = run.flags.clone();
    for flag in LOCAL_FLAGS
        .into_iter()
        .filter(|flag| run.flags.is_set(flag))
    {
        let value = run.flags.string(flag);
        if let Some(word) = words.iter().find(|word| word.to_string() == value) {
            flags.put(flag, with_home(word).to_string());
        }
    }

    let mut args = Vec::new();
    let mut rest = words.iter().skip(run.path.len());
    for (n, arg) in run.args.iter().enumerate() {
        let text = arg.to_string_lossy();
        let word = rest.find(|word| word.to_string() == text);
        let kind = match Argument::at(run.kinds, n) {
            Some(Argument::Target) if n + 1 < run.args.len() => Some(Argument::Locals),
            kind => kind,
        };
        match (word, kind) {
            (Some(word), Some(kind @ (Argument::Local | Argument::Locals)))
                if !text.contains("://") =>
            {
                args.extend(paths_of(word, kind)?);
            }
            _ => args.push(arg.clone()),
        }
    }

    Ok(Run {
        path: run.path.clone(),
        globals: run.globals.clone(),
        flags,
        args,
        kinds: run.kinds,
    })
}

/// Expands one argument. Fails unless it matches as many paths as its `kind` allows.
fn paths_of(word: &Word, kind: Argument) -> Result<Vec<OsString>, CommandError> {
    let paths = matching(&with_home(word))?;
    let found = match paths.len() {
        0 => "no file",
        2.. if kind == Argument::Local => "several files, but one is needed",
        _ => return Ok(paths),
    };

    let shown = excerpt(&word.to_string(), 200);
    Err(CommandError::Usage(format!("{shown} matches {found}")))
}

/// Replaces a leading `~` with the home directory.
pub(crate) fn with_home(word: &Word) -> Word {
    match (&word.chars[..], std::env::var("HOME")) {
        ([('~', false)] | [('~', false), ('/', _), ..], Ok(home)) if !home.is_empty() => {
            let chars = home
                .chars()
                .map(|c| (c, true))
                .chain(word.chars[1..].iter().copied());
            Word {
                chars: chars.collect(),
                empty_quotes: Vec::new(),
            }
        }
        _ => word.clone(),
    }
}

/// Returns the paths that match a word, in order. As in a POSIX shell, `*` matches neither a slash
/// nor a leading dot.
fn matching(word: &Word) -> Result<Vec<OsString>, CommandError> {
    if !word.chars.contains(&STAR) {
        return Ok(vec![word.to_string().into()]);
    }

    let root = if word.to_string().starts_with('/') {
        "/"
    } else {
        ""
    };
    let mut paths = vec![PathBuf::from(root)];

    for part in word.chars.split(|(c, _)| *c == '/') {
        if part.contains(&STAR) {
            paths = matching_entries(&paths, part).map_err(|cause| {
                let shown = excerpt(&word.to_string(), 200);
                CommandError::Message(format!("expanding {shown}: {cause}"))
            })?;
        } else {
            for path in &mut paths {
                path.push(text(part));
            }
        }
    }

    paths.retain(|path| path.symlink_metadata().is_ok());
    paths.sort();
    Ok(paths.into_iter().map(PathBuf::into_os_string).collect())
}

/// Returns the entries of `directories` whose names match `part`, a part of a path with a `*`.
fn matching_entries(
    directories: &[PathBuf],
    part: &[(char, bool)],
) -> Result<Vec<PathBuf>, Box<dyn Error>> {
    let pieces: Vec<String> = part
        .split(|c| *c == STAR)
        .map(|piece| regex::escape(&text(piece)))
        .collect();
    let pattern = Regex::new(&format!("(?s)^{}$", pieces.join(".*")))?;
    let allows_hidden = text(part).starts_with('.');

    let mut found = Vec::new();
    for directory in directories {
        let readable = Path::new(".").join(directory);
        if !readable.is_dir() {
            continue;
        }

        for entry in readable.read_dir()? {
            let name = entry?.file_name();
            let shown = name.to_string_lossy();
            if pattern.is_match(&shown) && (allows_hidden || !shown.starts_with('.')) {
                found.push(directory.join(&name));
            }
        }
    }
    Ok(found)
}

fn text(chars: &[(char, bool)]) -> String {
    chars.iter().map(|(c, _)| c).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::catalog::{self, Action};
    use crate::shell::parse::statements;

    fn expanded(line: &str) -> Result<Vec<OsString>, CommandError> {
        let words = statements(line, &|_| None).unwrap().remove(0).words;
        let Ok(Action::Run(run)) = catalog::resolve(&catalog::app(), &words) else {
            panic!("{line}")
        };
        expand(&run, &words).map(|run| run.args)
    }

    #[test]
    fn only_unquoted_stars_and_tildes_in_local_paths_expand() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["b.txt", "a.txt", ".c.txt", "atxt"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let dir = dir.path().display();
        let all = [format!("{dir}/a.txt"), format!("{dir}/b.txt")].map(OsString::from);
        assert_eq!(expanded(&format!("add -r {dir}/*.txt")).unwrap(), all);
        assert_eq!(
            expanded("add '*' '~' https://example.org/*").unwrap(),
            ["*", "~", "https://example.org/*"]
        );
        for line in [format!("add {dir}/*.png"), format!("backup {dir}/*.txt")] {
            assert!(
                matches!(expanded(&line), Err(CommandError::Usage(_))),
                "{line}"
            );
        }
        let home = std::env::var("HOME")
            .ok()
            .filter(|home| !home.is_empty())
            .unwrap_or_else(|| "~".into());
        assert_eq!(
            expanded("get ~* ~/x").unwrap(),
            ["~*", format!("{home}/x").as_str()]
        );
    }
}
