//! The line editor: rustyline with the shell's completion, hints and history.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cluster_client::RestClient;
use ctl::render::colour::Tone;
use parking_lot::Mutex;
use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::{Hint, Hinter};
use rustyline::history::{DefaultHistory, History as _, SearchDirection};
use rustyline::validate::{ValidationContext, ValidationResult, Validator};
use rustyline::{CompletionType, Config, Editor, Helper};
use tokio::runtime::Handle;

use crate::shell::cache::Cache;
use crate::shell::completion::{self, Context};
use crate::shell::directory::Directory;
use crate::shell::{listing, parse};

/// Maximum number of lines in the history.
const MAX_HISTORY: usize = 10_000;

/// Maximum length of a line that is saved in the history.
const MAX_HISTORY_LINE_BYTES: usize = 16 * 1024;

/// The session state that completion needs. It is updated before each prompt.
#[derive(Clone, Default)]
pub(crate) struct CompletionState {
    pub(crate) cache: Option<Cache>,
    pub(crate) hosts: Vec<String>,
    pub(crate) directory: Directory,
    /// The selected peer, and the runtime on which it is asked for candidates.
    pub(crate) peer: Option<(RestClient, Handle)>,
}

/// The rustyline helper that provides completion, hints and multi-line input.
struct ShellHelper {
    app: args::table::App,
    /// The data for tab completion, shared with [`Line`]. The lock is held only to copy or replace
    /// the value.
    completion_state: Arc<Mutex<CompletionState>>,
    colour: bool,
}

/// A usage hint that is displayed after the cursor but cannot be accepted as input.
struct UsageHint(String);

impl Hint for UsageHint {
    fn display(&self) -> &str {
        &self.0
    }

    fn completion(&self) -> Option<&str> {
        None
    }
}

impl Completer for ShellHelper {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        at: usize,
        _: &rustyline::Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let completion_state = self.completion_state.lock().clone();
        let snapshot = completion_state
            .cache
            .as_ref()
            .map(Cache::snapshot)
            .unwrap_or_default();
        let context = Context {
            app: &self.app,
            snapshot: &snapshot,
            hosts: &completion_state.hosts,
            max_candidates: completion::MAX_SHOWN,
        };

        let mut found = completion::complete(&line[..at], &context);
        if let (Some(kind), Some((client, runtime))) = (found.listed, &completion_state.peer) {
            let word = &line[found.start..at];
            let listed = listing::candidates(client, kind, word, &completion_state.directory);
            found.candidates.extend(runtime.block_on(listed));
        }

        let candidates = if found.files {
            completion::files(&line[found.start..at])
        } else {
            found.candidates
        };
        let pairs = candidates.into_iter().map(|(display, replacement)| Pair {
            display,
            replacement,
        });
        Ok((found.start, pairs.collect()))
    }
}

impl Hinter for ShellHelper {
    type Hint = UsageHint;

    fn hint(&self, line: &str, at: usize, _: &rustyline::Context<'_>) -> Option<UsageHint> {
        if at < line.len() || line.len() > 200 {
            None
        } else {
            completion::hint(line, &self.app).map(UsageHint)
        }
    }
}

impl Highlighter for ShellHelper {
    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        if self.colour {
            Cow::Owned(Tone::Faint.paint(hint, true))
        } else {
            Cow::Borrowed(hint)
        }
    }
}

impl Validator for ShellHelper {
    fn validate(&self, context: &mut ValidationContext<'_>) -> rustyline::Result<ValidationResult> {
        Ok(if parse::is_incomplete(context.input()) {
            ValidationResult::Incomplete
        } else {
            ValidationResult::Valid(None)
        })
    }
}

impl Helper for ShellHelper {}

/// A line editor with persistent history.
pub(crate) struct Line {
    editor: Editor<ShellHelper, DefaultHistory>,
    completion_state: Arc<Mutex<CompletionState>>,
    file: Option<PathBuf>,
}

/// The result of reading one line from the terminal.
pub(crate) enum Input {
    Line(String),
    /// The user pressed Ctrl-C.
    Interrupted,
    /// The user pressed Ctrl-D, or the terminal was closed.
    End,
}

impl Line {
    /// Creates an editor that keeps its history in `file`. A missing file is created when the first
    /// line is saved.
    pub(crate) fn new(file: Option<PathBuf>, colour: bool) -> Result<Self, String> {
        let config = Config::builder()
            .completion_type(CompletionType::List)
            .completion_prompt_limit(100)
            .history_ignore_space(true)
            .auto_add_history(false);
        let config = config
            .max_history_size(MAX_HISTORY)
            .map_err(|error| error.to_string())?
            .build();
        let mut editor = Editor::with_config(config).map_err(|error| error.to_string())?;

        let completion_state = Arc::<Mutex<CompletionState>>::default();
        editor.set_helper(Some(ShellHelper {
            app: crate::shell::catalog::app(),
            completion_state: Arc::clone(&completion_state),
            colour,
        }));
        if let Some(path) = &file {
            // If the history file is unreadable, start with an empty history.
            let _ = editor.load_history(path);
        }

        Ok(Self {
            editor,
            completion_state,
            file,
        })
    }

    /// Shows the prompt, reads a line and adds it to the history.
    pub(crate) fn read(&mut self, prompt: &str, completion_state: CompletionState) -> Input {
        *self.completion_state.lock() = completion_state;
        loop {
            return match self.editor.readline(prompt) {
                Ok(line) => {
                    self.add_to_history(&line);
                    Input::Line(line)
                }
                Err(ReadlineError::Interrupted) => Input::Interrupted,
                Err(ReadlineError::Signal(_)) => continue,
                Err(_) => Input::End,
            };
        }
    }

    /// Adds a line to the in-memory history and the history file, unless the line may contain a
    /// secret.
    fn add_to_history(&mut self, line: &str) {
        let line = line.trim_end();
        if line.is_empty() || line.len() > MAX_HISTORY_LINE_BYTES || has_secret(line) {
            return;
        }

        if let (Ok(true), Some(path)) = (self.editor.add_history_entry(line), &self.file) {
            // A failure to save the history, for example on a full disk, must not end the shell.
            let _ = self.editor.append_history(path);
        }
    }

    /// Returns the lines in the history, oldest first.
    pub(crate) fn history(&self) -> Vec<String> {
        let history = self.editor.history();
        let entry = |at| history.get(at, SearchDirection::Forward).ok().flatten();
        (0..history.len())
            .filter_map(|at| entry(at).map(|found| found.entry.into_owned()))
            .collect()
    }

    /// Returns a function that prints above the prompt while the user is editing.
    pub(crate) fn printer(&mut self) -> Option<Box<dyn FnMut(String) + Send>> {
        let mut printer = self.editor.create_external_printer().ok()?;
        Some(Box::new(move |text| {
            // Printing fails if the terminal was closed, and then the text is no longer needed.
            let _ = rustyline::ExternalPrinter::print(&mut printer, text);
        }))
    }
}

/// Substrings which suggest that a command line contains a secret.
const SECRET_WORDS: [&str; 12] = [
    "-auth",
    "token",
    "secret",
    "passw",
    "credential",
    "authorization",
    "bearer",
    "private",
    "apikey",
    "api_key",
    "api-key",
    "--user",
];

/// Number of hexadecimal digits in a cluster secret.
const SECRET_DIGITS: usize = 64;

/// Returns whether a line may contain a secret. The heuristic prefers false positives to false
/// negatives.
pub(crate) fn has_secret(line: &str) -> bool {
    let lower = line.to_lowercase();
    // A password may contain any character, so any colon before an `@` is taken for
    // `user:password@`, except the colon in `://`.
    let has_password = line
        .rsplit_once('@')
        .is_some_and(|(before, _)| before.replace("://", "").contains(':'));

    // An API key can also appear as the user name of a URL, without a password.
    let has_user = line.split_whitespace().any(|word| {
        let address = match word.split_once("://") {
            Some((_, rest)) => rest,
            None if lower.contains("connect") => word,
            None => return false,
        };
        let host = address.split('/').next().unwrap_or_default();
        host.find('@').is_some_and(|at| at > 0)
    });

    let has_curl_user = lower.contains("curl") && line.contains(" -u");
    let has_key = line
        .split(|c: char| !c.is_ascii_hexdigit())
        .any(|digits| digits.len() >= SECRET_DIGITS);
    // Detect JSON Web Tokens by their fixed prefix "eyJ".
    let has_jwt = line.contains("eyJ");

    has_password
        || has_user
        || has_curl_user
        || has_key
        || has_jwt
        || SECRET_WORDS.iter().any(|word| lower.contains(word))
}

/// Asks a yes/no question on the terminal. Any reply other than `y` or `yes` means no.
pub(crate) fn ask(question: &str) -> bool {
    let config = Config::builder().auto_add_history(false).build();
    let Ok(mut editor) = Editor::<(), DefaultHistory>::with_config(config) else {
        return false;
    };
    let answer = editor.readline(question).unwrap_or_default();
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

/// Returns the path of the history file, creating its directory with mode 0700 if necessary.
pub fn history_file(env: &dyn Fn(&str) -> Option<String>) -> Option<PathBuf> {
    let state = match env("XDG_STATE_HOME").filter(|path| Path::new(path).is_absolute()) {
        Some(path) => PathBuf::from(path),
        None => PathBuf::from(env("HOME").filter(|home| !home.is_empty())?).join(".local/state"),
    };
    let directory = state.join("ipfs-cluster");

    let mut builder = std::fs::DirBuilder::new();
    std::os::unix::fs::DirBuilderExt::mode(builder.recursive(true), 0o700);
    builder.create(&directory).ok()?;
    Some(directory.join("history"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_with_secrets_are_excluded_from_history() {
        for line in [
            "connect https://me:pw@host",
            "!curl -H 'Authorization: x'",
            "set apiToken x",
            "!ipfs-cluster-ctl --basic-auth a:b id",
            "set x eyJhbGciOi",
            "connect me:pw@host",
            "connect 'me:p w/@x@host:9094' as b",
            "connect https://me:p/w@host",
            "connect key@host",
            "connect token:abc@host",
            "connect host --token abc",
            "set h me:pw@host",
            "!ipfs-cluster-ctl --secret abc id",
            "!ipfs --api-auth basic:a:b id",
            "!curl -u me:pw host",
            &format!("set s {}", "ab".repeat(32)),
        ] {
            assert!(has_secret(line), "{line}");
        }
        for line in [
            "status",
            "connect https://host/a@b",
            "connect host; @all peers",
            "connect host:9094",
            "find me@example.org",
            "pins where name~x",
        ] {
            assert!(!has_secret(line), "{line}");
        }
    }

    #[test]
    fn history_file_is_in_the_xdg_state_directory() {
        let directory = tempfile::tempdir().unwrap();
        let home = directory.path().to_str().unwrap().to_owned();
        let file = history_file(&|name| (name == "HOME").then(|| home.clone())).unwrap();
        assert!(file.ends_with(".local/state/ipfs-cluster/history"));
        assert!(file.parent().unwrap().is_dir());
        assert_eq!(history_file(&|_| None), None);
    }
}
