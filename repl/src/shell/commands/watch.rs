//! The `watch` command: reruns a command periodically and on cluster events, and marks the lines that changed.

use std::collections::HashSet;
use std::io::Write as _;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use cluster_compat::types::TrackerStatus;
use crossterm::terminal::{
    Clear, ClearType, DisableLineWrap, EnableLineWrap, EnterAlternateScreen, LeaveAlternateScreen,
};
use crossterm::{cursor, execute, queue};
use regex::Regex;

use crate::answer::Sink as _;
use crate::cli::table::Run;
use crate::escape::clean;
use crate::shell::commands::refresh_trigger::RefreshTrigger;
use crate::shell::parse::{Statement, Word};
use crate::shell::pipe::{Format, Pipe, PipeArgs};
use crate::shell::screen::{Screen, contents};
use crate::session::{CommandResult, CommandError, Session};
use crate::render::view::{excerpt, truncate};

/// Minimum interval between runs of the watched command.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// A guard for the terminal's alternate screen. Dropping it, also on Ctrl-C, restores the normal screen and prints the
/// last output there.
struct AlternateScreen(Screen, String);

impl AlternateScreen {
    fn enter(screen: &Screen) -> Option<Self> {
        execute!(std::io::stdout(), EnterAlternateScreen, DisableLineWrap, cursor::Hide)
            .ok()
            .map(|()| Self(screen.clone(), String::new()))
    }
}

impl Drop for AlternateScreen {
    fn drop(&mut self) {
        // An error means that the terminal was closed, and is ignored.
        let _ = execute!(std::io::stdout(), LeaveAlternateScreen, EnableLineWrap, cursor::Show);
        self.0.print(&self.1);
    }
}

fn parse_duration(name: &str, text: &str) -> Result<Duration, CommandError> {
    let span = cluster_compat::go::time::Duration::parse(text).map(|span| span.to_std()).map_err(|_| {
        CommandError::Usage(format!("watch: \"{}\" is no span for --{name}: 500ms, 2s, 1m are", excerpt(text, 40)))
    })?;
    Ok(span)
}

/// Runs a statement that starts with `watch`.
pub(crate) async fn run(session: &mut Session, run: &Run, statement: &Statement) -> CommandResult {
    let every = parse_duration("every", run.flags.string("every"))?.max(MIN_INTERVAL);
    let timeout = match run.flags.string("timeout") {
        "" => None,
        text => Some(parse_duration("timeout", text)?),
    };
    let until = Some(run.flags.string("until")).filter(|until| !until.is_empty());
    if run.args.is_empty() {
        return Err(CommandError::Usage("what is needed is watch COMMAND, as in watch peers".into()));
    }
    let words = watched_words(&statement.words, run);
    let repeated = Statement { words: words.clone(), program: None, redirect: None, ..statement.clone() };
    let mut pipe = match statement.program.is_some() || statement.redirect.is_some() {
        true => Some(Pipe::new(PipeArgs {
            stages: &[],
            program: statement.program.as_deref(),
            redirect: statement.redirect.as_ref(),
            format: Format::Table,
            view: session.view(false).await,
            screen: &session.screen,
            clock: session.clock,
        })?),
        false => None,
    };
    let is_full_terminal = session.screen.is_full_terminal() && pipe.is_none();
    let mut alternate = if is_full_terminal { AlternateScreen::enter(&session.screen) } else { None };
    let mut trigger = RefreshTrigger::of(&session.host().client);
    let started_at = Instant::now();
    let mut before: Option<String> = None;
    let title: String = words.iter().map(Word::to_string).collect::<Vec<_>>().join(" ");
    let outcome = loop {
        let (text, done) = once(session, &repeated).await;
        if let Err(fault @ (CommandError::Usage(_) | CommandError::Exit)) = done {
            break Err(fault);
        }
        let is_satisfied = until.is_some_and(|until| done.is_ok() && satisfies_until(&text, until));
        let shown = match &done {
            Err(CommandError::Message(cause)) => format!("{text}{}\n", clean(cause)),
            _ => text,
        };
        if let Some(AlternateScreen(_, last)) = &mut alternate {
            draw(&session.screen, &title, &shown, before.as_deref());
            last.clone_from(&shown);
        } else if before.as_deref() != Some(&shown) {
            let is_open = match &mut pipe {
                Some(pipe) => pipe.print_line(&shown) && pipe.idle(),
                None => session.screen.print(&shown),
            };
            if !is_open {
                break Err(CommandError::OutputClosed);
            }
        }
        before = Some(shown);
        if is_satisfied {
            break Ok(());
        }
        match timeout {
            Some(timeout) if started_at.elapsed() + every > timeout => {
                let Some(until) = until else { break Ok(()) };
                break Err(CommandError::Message(format!(
                    "watch: {} was not seen within {timeout:?}",
                    excerpt(until, 60)
                )));
            }
            _ => trigger.wait(every).await,
        }
    };
    drop(alternate);
    if let Some(pipe) = pipe {
        pipe.finish().map_err(CommandError::Message)?;
    }
    outcome
}

/// Returns the words of the watched command, with their quoting preserved and the flags of `watch` removed.
fn watched_words(words: &[Word], run: &Run) -> Vec<Word> {
    let mut rest = words.iter().skip(1);
    let args = run.args.iter().filter_map(|arg| {
        let text = arg.to_string_lossy();
        rest.find(|word| word.to_string() == text)
    });
    args.cloned().collect()
}

/// Runs a statement once and captures its output.
async fn once(session: &mut Session, statement: &Statement) -> (String, CommandResult) {
    let (screen, memory) = session.screen.captured();
    let before = std::mem::replace(&mut session.screen, screen);
    let done = Box::pin(session.command(statement, &statement.words)).await;
    session.screen = before;
    (contents(&memory), done)
}

/// Returns whether the output satisfies `--until`. If `until` names a status, all peers must have that status.
/// Otherwise the output must contain the text.
fn satisfies_until(text: &str, until: &str) -> bool {
    let states: HashSet<&str> = text
        .split_whitespace()
        .filter(|word| TrackerStatus::all().any(|status| status.name() == Some(word)))
        .collect();
    match TrackerStatus::all().any(|status| status.name() == Some(until)) {
        // `remote` peers are ignored, because the pin is not allocated to them.
        true => states.contains(until) && states.iter().all(|state| *state == until || *state == "remote"),
        false => text.contains(until),
    }
}

/// Removes relative times from a line, so that the passing of time does not count as a change.
fn strip_relative_times(line: &str) -> String {
    static TIMES: LazyLock<Option<Regex>> =
        LazyLock::new(|| Regex::new(r"\s*\b(now|in \d+ [smhdy]|\d+ [smhdy] ago)\b\s*").ok());
    TIMES.as_ref().map_or_else(|| line.to_owned(), |times| times.replace_all(line, "").into_owned())
}

/// Draws the lines that fit on the screen, and marks with `*` those that the previous output did not have.
fn draw(screen: &Screen, title: &str, text: &str, before: Option<&str>) {
    let columns = screen.columns().unwrap_or(80);
    let previous_lines: HashSet<String> = before.unwrap_or(text).lines().map(strip_relative_times).collect();
    let mut out = Vec::new();
    let head = truncate(&format!("{}   Ctrl-C leaves", excerpt(title, columns.saturating_sub(20))), columns);
    // Writing to a `Vec` cannot fail.
    let _ = queue!(out, cursor::MoveTo(0, 0));
    let _ = write!(out, "{head}");
    let _ = queue!(out, Clear(ClearType::UntilNewLine));
    let max_lines = screen.lines().saturating_sub(2);
    let n_lines = text.lines().count();
    for (n, line) in text.lines().take(max_lines).enumerate() {
        let _ = queue!(out, cursor::MoveTo(0, u16::try_from(n + 1).unwrap_or(u16::MAX)));
        let mark = if previous_lines.contains(&strip_relative_times(line)) { " " } else { "*" };
        let _ = write!(out, "{mark}{line}");
        let _ = queue!(out, Clear(ClearType::UntilNewLine));
    }
    let _ = queue!(out, cursor::MoveTo(0, u16::try_from(n_lines.min(max_lines) + 1).unwrap_or(u16::MAX)));
    let _ = queue!(out, Clear(ClearType::FromCursorDown));
    if n_lines > max_lines {
        let _ = write!(out, "{} more lines", n_lines - max_lines);
    }
    screen.print(&String::from_utf8_lossy(&out));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_times_do_not_count_as_changes() {
        assert_eq!(strip_relative_times("a  9 s ago  x"), strip_relative_times("a  10 s ago x"));
        assert_ne!(strip_relative_times("a  9 s ago  x"), strip_relative_times("a  9 s ago  y"));
    }

    #[test]
    fn until_requires_the_status_on_all_allocated_peers() {
        assert!(satisfies_until("Qm x a pinned\n b remote", "pinned"));
        assert!(!satisfies_until("Qm x a pinned\n b pinning", "pinned"));
        assert!(!satisfies_until("", "pinned"));
        assert!(satisfies_until("3 pins", "3 p") && !satisfies_until("3 pins", "4"));
    }
}
