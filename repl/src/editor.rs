//! The line: rustyline with the shell's completion, hints and history.

use std::borrow::Cow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crossterm::style::Stylize as _;
use parking_lot::Mutex;
use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::{Hint, Hinter};
use rustyline::history::{DefaultHistory, History as _, SearchDirection};
use rustyline::validate::{ValidationContext, ValidationResult, Validator};
use rustyline::{CompletionType, Config, Editor, Helper};

use crate::completion::{self, Context};
use crate::live::Live;
use crate::parse;

/// Lines that are remembered.
const MAX_HISTORY: usize = 10_000;

/// Longest line that is remembered.
const MAX_REMEMBERED_BYTES: usize = 16 * 1024;

/// What the helper needs of the session; set before each line, read at each key.
#[derive(Clone, Default)]
pub(crate) struct Surroundings {
    pub(crate) live: Option<Live>,
    pub(crate) hosts: Vec<String>,
}

/// Completes, hints and validates.
struct Assistant {
    app: crate::cli::table::App,
    /// Taken for a copy.
    around: Arc<Mutex<Surroundings>>,
    colour: bool,
}

/// A hint that is only to be read.
struct Usage(String);

impl Hint for Usage {
    fn display(&self) -> &str {
        &self.0
    }

    fn completion(&self) -> Option<&str> {
        None
    }
}

impl Completer for Assistant {
    type Candidate = Pair;

    fn complete(
        &self,
        line: &str,
        at: usize,
        _: &rustyline::Context<'_>,
    ) -> rustyline::Result<(usize, Vec<Pair>)> {
        let around = self.around.lock().clone();
        let known = around.live.as_ref().map(Live::known).unwrap_or_default();
        let context =
            Context { app: &self.app, known: &known, hosts: &around.hosts, most: completion::MAX_SHOWN };
        let found = completion::complete(&line[..at], &context);
        let candidates =
            if found.files { completion::files(&line[found.start..at]) } else { found.candidates };
        let pairs = candidates.into_iter().map(|(display, replacement)| Pair { display, replacement });
        Ok((found.start, pairs.collect()))
    }
}

impl Hinter for Assistant {
    type Hint = Usage;

    fn hint(&self, line: &str, at: usize, _: &rustyline::Context<'_>) -> Option<Usage> {
        if at < line.len() || line.len() > 200 { None } else { completion::hint(line, &self.app).map(Usage) }
    }
}

impl Highlighter for Assistant {
    fn highlight_hint<'h>(&self, hint: &'h str) -> Cow<'h, str> {
        if self.colour { Cow::Owned(hint.dark_grey().to_string()) } else { Cow::Borrowed(hint) }
    }
}

impl Validator for Assistant {
    fn validate(&self, context: &mut ValidationContext<'_>) -> rustyline::Result<ValidationResult> {
        Ok(match parse::goes_on(context.input()) {
            true => ValidationResult::Incomplete,
            false => ValidationResult::Valid(None),
        })
    }
}

impl Helper for Assistant {}

/// Reads lines and remembers them.
pub(crate) struct Line {
    editor: Editor<Assistant, DefaultHistory>,
    around: Arc<Mutex<Surroundings>>,
    file: Option<PathBuf>,
}

/// How reading ended.
pub(crate) enum Read {
    Line(String),
    /// Ctrl-C.
    Interrupted,
    /// Ctrl-D, or a terminal that is gone.
    End,
}

impl Line {
    /// A line with the history of `file`, which is made where it is missing.
    pub(crate) fn new(file: Option<PathBuf>, colour: bool) -> Result<Self, String> {
        let config = Config::builder()
            .completion_type(CompletionType::List)
            .completion_prompt_limit(100)
            .history_ignore_space(true)
            .auto_add_history(false);
        let config = config.max_history_size(MAX_HISTORY).map_err(|error| error.to_string())?.build();
        let mut editor = Editor::with_config(config).map_err(|error| error.to_string())?;
        let around = Arc::<Mutex<Surroundings>>::default();
        editor.set_helper(Some(Assistant {
            app: crate::commands::app(),
            around: Arc::clone(&around),
            colour,
        }));
        if let Some(path) = &file {
            // a history that cannot be read begins anew
            let _ = editor.load_history(path);
        }
        Ok(Self { editor, around, file })
    }

    /// Reads a line.
    pub(crate) fn read(&mut self, prompt: &str, around: Surroundings) -> Read {
        *self.around.lock() = around;
        loop {
            return match self.editor.readline(prompt) {
                Ok(line) => {
                    self.remember(&line);
                    Read::Line(line)
                }
                Err(ReadlineError::Interrupted) => Read::Interrupted,
                Err(ReadlineError::Signal(_)) => continue,
                Err(_) => Read::End,
            };
        }
    }

    /// Adds a line to the history, in memory and in the file, unless it may hold a secret.
    fn remember(&mut self, line: &str) {
        let line = line.trim_end();
        if line.is_empty() || line.len() > MAX_REMEMBERED_BYTES || has_secret(line) {
            return;
        }
        if let (Ok(true), Some(path)) = (self.editor.add_history_entry(line), &self.file) {
            // a disk that is full costs the history, not the shell
            let _ = self.editor.append_history(path);
        }
    }

    /// All lines that are remembered, the oldest first.
    pub(crate) fn remembered(&self) -> Vec<String> {
        let history = self.editor.history();
        let entry = |at| history.get(at, SearchDirection::Forward).ok().flatten();
        (0..history.len()).filter_map(|at| entry(at).map(|found| found.entry.into_owned())).collect()
    }

    /// Prints above the line while it is edited.
    pub(crate) fn printer(&mut self) -> Option<Box<dyn FnMut(String) + Send>> {
        let mut printer = self.editor.create_external_printer().ok()?;
        Some(Box::new(move |text| {
            // where the terminal is gone it is not needed
            let _ = rustyline::ExternalPrinter::print(&mut printer, text);
        }))
    }
}

/// Words that stand beside secrets.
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

/// Length of a cluster secret in hexadecimal.
const SECRET_DIGITS: usize = 64;

/// Whether a line may hold a secret: too many are forgotten rather than one too few.
pub(crate) fn has_secret(line: &str) -> bool {
    let lower = line.to_lowercase();
    // A password may contain any character, so a colon anywhere before an `@` counts, except that of a scheme.
    let has_password =
        line.rsplit_once('@').is_some_and(|(before, _)| before.replace("://", "").contains(':'));
    // A key can also take the place of the user name.
    let has_user = line.split_whitespace().any(|word| {
        let address =
            word.split_once("://").map(|(_, rest)| rest).or(lower.contains("connect").then_some(word));
        address.and_then(|address| address.split('/').next()).is_some_and(|host| host.find('@') > Some(0))
    });
    let has_curl_user = lower.contains("curl") && line.contains(" -u");
    let has_key = line.split(|c: char| !c.is_ascii_hexdigit()).any(|digits| digits.len() >= SECRET_DIGITS);
    // Every JWT begins with "eyJ".
    has_password
        || has_user
        || has_curl_user
        || has_key
        || line.contains("eyJ")
        || SECRET_WORDS.iter().any(|word| lower.contains(word))
}

/// Asks a question on the terminal; only yes is yes.
pub(crate) fn ask(question: &str) -> bool {
    let config = Config::builder().auto_add_history(false).build();
    let Ok(mut editor) = Editor::<(), DefaultHistory>::with_config(config) else { return false };
    let answer = editor.readline(question).unwrap_or_default();
    matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")
}

/// Where lines are remembered, with its folder made for the owner alone.
pub fn history_file(env: &dyn Fn(&str) -> Option<String>) -> Option<PathBuf> {
    let state = match env("XDG_STATE_HOME").filter(|path| Path::new(path).is_absolute()) {
        Some(path) => PathBuf::from(path),
        None => PathBuf::from(env("HOME").filter(|home| !home.is_empty())?).join(".local/state"),
    };
    let folder = state.join("ipfs-cluster");
    let mut builder = std::fs::DirBuilder::new();
    std::os::unix::fs::DirBuilderExt::mode(builder.recursive(true), 0o700);
    builder.create(&folder).ok()?;
    Some(folder.join("history"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_with_secrets_are_not_remembered() {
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
    fn the_history_lies_where_the_system_wants_it() {
        let folder = tempfile::tempdir().unwrap();
        let home = folder.path().to_str().unwrap().to_owned();
        let file = history_file(&|name| (name == "HOME").then(|| home.clone())).unwrap();
        assert!(file.ends_with(".local/state/ipfs-cluster/history"));
        assert!(file.parent().unwrap().is_dir());
        assert_eq!(history_file(&|_| None), None);
    }
}
