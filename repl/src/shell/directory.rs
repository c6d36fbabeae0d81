//! The current directory of a connection, against which the shell resolves stored paths.

use std::ffi::OsStr;

use args::table::{Argument, Run};
use cluster_types::{FileKind, parse_cid};
use ctl::folders::search;
use ctl::lookup::names;
use ctl::output::{Failure, Output};
use ctl::render::view::excerpt;

use crate::shell::error::{CommandError, CommandResult};
use crate::shell::host::Host;
use crate::shell::pipe::Pipe;

/// A folder or a stored directory, with a path in it. It is empty at the top.
#[derive(Debug, Clone, Default)]
pub(crate) struct Directory(String);

impl Directory {
    /// Returns the path without a slash at either end.
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns a path as seen from the top. It keeps a last `/` or `/.`, which commands tell apart.
    pub(crate) fn join(&self, path: &str) -> String {
        let first = path.split('/').next().unwrap_or_default();
        let is_address = ["/ipfs/", "/ipns/", "ipfs://", "ipns://"]
            .iter()
            .any(|prefix| path.starts_with(prefix));
        if path.is_empty() || is_address || parse_cid(first).is_ok() || is_abbreviation(first) {
            return path.to_owned();
        }

        let start = if path.starts_with('/') { "" } else { &self.0 };
        let mut names = Vec::new();
        for name in start.split('/').chain(path.split('/')) {
            match name {
                "" | "." => {}
                ".." => _ = names.pop(),
                name => names.push(name),
            }
        }

        let end = match path.rsplit('/').next() {
            _ if names.is_empty() => "",
            Some("" | "..") => "/",
            Some(".") => "/.",
            _ => "",
        };
        names.join("/") + end
    }

    /// Rewrites the stored paths of a command. `is_rm` tells `rm` from `pin rm`, which has no paths.
    pub(crate) fn apply(&self, run: &mut Run, is_rm: bool) {
        if self.0.is_empty() || run.path == ["cd"] {
            return;
        }

        match (&run.path[..], run.args.len()) {
            (["ls" | "versions"], 0) | (["put"], 1) => run.args.push("./".into()),
            (["find"], _) if search::is_requested(&run.flags) => {
                let path = match run.flags.string("in") {
                    "" => self.0.clone(),
                    path => self.join(path),
                };
                if path.is_empty() {
                    return;
                }
                run.flags.put("in", path);
            }
            _ => {}
        }

        let n_args = run.args.len();
        for (n, arg) in run.args.iter_mut().enumerate() {
            let path = arg.to_string_lossy();
            let last = path.trim_end_matches('/').rsplit('/').next();
            let is_stored = match Argument::at(run.kinds, n) {
                Some(Argument::Content) => true,
                Some(Argument::Target) => n + 1 == n_args,
                Some(Argument::Removed) => run.path[0] == "trash" && !is_trash_id(&path),
                // As in other shells, `rm ..` must not remove the enclosing directory.
                _ => is_rm && !matches!(last, Some("." | "..")),
            };
            if is_stored {
                let joined = self.join(&path);
                *arg = if joined.is_empty() { "/" } else { &joined }.into();
            }
        }

        // `ls /` and `ls ..` can lead to the top, which peers without folders list too.
        if run.path == ["ls"] && run.args == ["/"] {
            run.args.clear();
        }
    }
}

/// Returns whether a word has the form of an ID in the trash: a letter and 18 hexadecimal digits.
fn is_trash_id(word: &str) -> bool {
    let digits = word.strip_prefix(|c: char| c.is_ascii_lowercase());
    digits.is_some_and(|digits| digits.len() == 18 && digits.chars().all(|c| c.is_ascii_hexdigit()))
}

/// Returns whether a name has the form of a CID that a table has shortened.
fn is_abbreviation(name: &str) -> bool {
    let is_part = |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_alphanumeric());
    name.contains('…') && name.split('…').all(is_part)
}

/// Runs the `cd` command.
pub(crate) async fn change(host: &mut Host, args: &[&str], pipe: &mut Pipe) -> CommandResult {
    let path = host.directory.join(args.first().unwrap_or(&"/"));
    let path = path.strip_suffix("/.").unwrap_or(&path);
    let path = path.strip_prefix("/ipfs/").unwrap_or(path);
    let path = path.trim_end_matches('/');

    if !path.is_empty() {
        let mut output = Output::to(pipe);
        let (found, _) = names::content_path(&host.client, OsStr::new(path), &mut output).await?;
        let entry = host.client.content_stat(&found).await;
        if entry.map_err(Failure::from)?.kind != FileKind::Directory {
            let shown = excerpt(path, 200);
            return Err(CommandError::Message(format!("{shown} is not a directory")));
        }
    }

    host.directory = Directory(path.to_owned());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shell::catalog::{self, Action};
    use crate::shell::parse::Word;

    #[test]
    fn stored_paths_start_in_the_directory_and_ids_do_not() {
        let id = "e0123456789abcdef01";
        let directory = Directory("Urlaub München".to_owned());
        for (line, expected) in [
            ("du .", "Urlaub München/."),
            ("mv a /", "Urlaub München/a|/"),
            ("rm -r .. /papers", "..|papers"),
            ("trash empty a.txt", "Urlaub München/a.txt"),
            (&format!("trash restore {id}"), id),
            ("pin restore a.txt", "a.txt"),
        ] {
            let words: Vec<Word> = line.split(' ').map(Word::bare).collect();
            let Ok(Action::Run(mut run)) = catalog::resolve(&catalog::app(), &words) else {
                panic!("{line}");
            };

            directory.apply(&mut run, catalog::is_rm(&words));
            assert_eq!(run.args.join(OsStr::new("|")), expected, "{line}");
        }
    }

    #[test]
    fn paths_are_joined_as_in_a_file_system() {
        let cid = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";
        let directory = Directory("papers/2027".to_owned());
        for (path, expected) in [
            ("a.txt", "papers/2027/a.txt"),
            ("old/", "papers/2027/old/"),
            ("old/.", "papers/2027/old/."),
            ("..", "papers/"),
            ("../../../photos", "photos"),
            ("/photos/a", "photos/a"),
            ("/", ""),
            ("", ""),
            (cid, cid),
            ("QmZULk…FLiXEN/a", "QmZULk…FLiXEN/a"),
            ("Wait for it…", "papers/2027/Wait for it…"),
        ] {
            assert_eq!(directory.join(path), expected, "{path}");
        }
    }
}
