//! Expands `~` and `*` in the arguments and flags that are paths on this machine. Quoted characters
//! stay as they are.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use regex::Regex;

use crate::cli::ctl::lookup::arguments::{self, Argument, LOCAL_FLAGS};
use crate::cli::table::Run;
use crate::render::view::excerpt;
use crate::shell::error::CommandError;
use crate::shell::parse::Word;

/// Returns the command with its local paths expanded. `words` is the line that it was parsed from.
pub(crate) fn expand(run: &Run, words: &[Word]) -> Result<Run, CommandError> {
    let mut flags = run.flags.clone();
    let mut args = Vec::new();
    for flag in LOCAL_FLAGS {
        let word = words
            .iter()
            .find(|word| word.to_string() == run.flags.string(flag));
        if let Some(word) = word.filter(|_| run.flags.is_set(flag)) {
            flags.put(flag, with_home(word).to_string());
        }
    }
    let mut rest = words.iter().skip(run.path.len());
    for (n, arg) in run.args.iter().enumerate() {
        let text = arg.to_string_lossy();
        let word = rest
            .find(|word| word.to_string() == text)
            .filter(|_| !text.contains("://"));
        match (word, arguments::kind(&run.path, n)) {
            (Some(word), Some(kind @ (Argument::Local | Argument::Locals))) => {
                let paths = matching(&with_home(word))?;
                if paths.is_empty() || (paths.len() > 1 && kind == Argument::Local) {
                    let found = if paths.is_empty() {
                        "no file"
                    } else {
                        "several files, but one is needed"
                    };
                    return Err(CommandError::Usage(format!(
                        "{} matches {found}",
                        excerpt(&text, 200)
                    )));
                }
                args.extend(paths);
            }
            _ => args.push(arg.clone()),
        }
    }
    Ok(Run {
        path: run.path.clone(),
        globals: run.globals.clone(),
        flags,
        args,
    })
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
    const STAR: (char, bool) = ('*', false);
    if !word.chars.contains(&STAR) {
        return Ok(vec![word.to_string().into()]);
    }
    let text = |chars: &[(char, bool)]| chars.iter().map(|(c, _)| c).collect::<String>();
    let failure = |cause: &dyn std::fmt::Display| {
        CommandError::Message(format!(
            "expanding {}: {cause}",
            excerpt(&word.to_string(), 200)
        ))
    };
    let mut paths = vec![PathBuf::from(if word.to_string().starts_with('/') {
        "/"
    } else {
        ""
    })];
    for part in word.chars.split(|(c, _)| *c == '/') {
        if !part.contains(&STAR) {
            paths.iter_mut().for_each(|path| path.push(text(part)));
            continue;
        }
        let pieces: Vec<String> = part
            .split(|c| *c == STAR)
            .map(|piece| regex::escape(&text(piece)))
            .collect();
        let pattern =
            Regex::new(&format!("(?s)^{}$", pieces.join(".*"))).map_err(|cause| failure(&cause))?;
        let mut found = Vec::new();
        for path in paths
            .iter()
            .filter(|path| Path::new(".").join(path).is_dir())
        {
            for entry in Path::new(".")
                .join(path)
                .read_dir()
                .map_err(|cause| failure(&cause))?
            {
                let name = entry.map_err(|cause| failure(&cause))?.file_name();
                let shown = name.to_string_lossy();
                if pattern.is_match(&shown)
                    && (!shown.starts_with('.') || text(part).starts_with('.'))
                {
                    found.push(path.join(&name));
                }
            }
        }
        paths = found;
    }
    paths.retain(|path| path.symlink_metadata().is_ok());
    paths.sort();
    Ok(paths.into_iter().map(PathBuf::into_os_string).collect())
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
