//! The `watch` command: reruns a command periodically and on cluster events, and marks the lines
//! that changed.

use std::collections::HashSet;
use std::io::Write as _;
use std::ops::ControlFlow;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use args::table::Run;
use cluster_client::RestClient;
use cluster_types::TrackerStatus;
use cluster_types::go::time::Time;
use crossterm::terminal::{
    Clear, ClearType, DisableLineWrap, EnableLineWrap, EnterAlternateScreen, LeaveAlternateScreen,
};
use crossterm::{cursor, execute, queue};
use ctl::answer::Sink as _;
use ctl::escape::clean;
use ctl::render::view::{View, excerpt, truncate};
use regex::Regex;

use crate::shell::commands::refresh_trigger::RefreshTrigger;
use crate::shell::destination::Delivery;
use crate::shell::error::{CommandError, CommandResult};
use crate::shell::parse::{Statement, Word};
use crate::shell::pipe::{Format, Pipe, PipeArgs};
use crate::shell::screen::Screen;

/// Minimum interval between runs of the watched command.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// A guard for the terminal's alternate screen. Dropping it, also on Ctrl-C, restores the normal
/// screen and prints the last output there.
struct AlternateScreen(Screen, String);

impl AlternateScreen {
    fn enter(screen: &Screen) -> Option<Self> {
        execute!(
            std::io::stdout(),
            EnterAlternateScreen,
            DisableLineWrap,
            cursor::Hide
        )
        .ok()?;
        Some(Self(screen.clone(), String::new()))
    }
}

impl Drop for AlternateScreen {
    fn drop(&mut self) {
        // Ignore a failure to restore the screen, which means that the terminal was closed.
        let _ = execute!(
            std::io::stdout(),
            LeaveAlternateScreen,
            EnableLineWrap,
            cursor::Show
        );
        self.0.print(&self.1);
    }
}

fn parse_duration(name: &str, text: &str) -> Result<Duration, CommandError> {
    match cluster_types::values::parse_duration(text) {
        Ok(span) => Ok(span.to_std()),
        Err(_) => Err(CommandError::Usage(format!(
            "watch: \"{}\" is not a duration; --{name} takes values such as 500ms, 2s or 1m",
            excerpt(text, 40)
        ))),
    }
}

/// The parts of the session that a [`Watch`] needs.
pub(crate) struct WatchArgs<'a> {
    pub(crate) client: &'a RestClient,
    pub(crate) screen: &'a Screen,
    pub(crate) view: View,
    pub(crate) clock: fn() -> Time,
}

/// A running `watch` command. The caller runs [`Watch::statement`] and passes each result to
/// [`Watch::step`].
pub(crate) struct Watch {
    /// The watched command with its pipeline stages, but without the final program or redirection.
    pub(crate) statement: Statement,
    interval: Duration,
    timeout: Option<Duration>,
    until: Option<String>,
    screen: Screen,
    /// The terminal's alternate screen, if the output is redrawn in place.
    alternate: Option<AlternateScreen>,
    /// The output pipeline, if the output goes to a file or an external program.
    pipe: Option<Pipe>,
    trigger: RefreshTrigger,
    started_at: Instant,
    /// The output of the previous run.
    previous: Option<String>,
}

impl Watch {
    /// Parses a statement that starts with `watch` and opens the destination of its output.
    pub(crate) fn start(
        run: &Run,
        statement: &Statement,
        args: WatchArgs<'_>,
    ) -> Result<Self, CommandError> {
        let WatchArgs {
            client,
            screen,
            view,
            clock,
        } = args;

        let interval = parse_duration("every", run.flags.string("every"))?.max(MIN_INTERVAL);
        let timeout = match run.flags.string("timeout") {
            "" => None,
            text => Some(parse_duration("timeout", text)?),
        };
        let until = Some(run.flags.string("until"))
            .filter(|until| !until.is_empty())
            .map(str::to_owned);
        if run.args.is_empty() {
            return Err(CommandError::Usage(
                "usage: watch COMMAND, as in watch peers".into(),
            ));
        }

        let pipe = if statement.program.is_some() || statement.redirect.is_some() {
            Some(Pipe::new(PipeArgs {
                stages: &[],
                program: statement.program.as_deref(),
                redirect: statement.redirect.as_ref(),
                delivery: Delivery::Live,
                format: Format::Table,
                view,
                screen,
                clock,
            })?)
        } else {
            None
        };

        let redraws = screen.is_full_terminal() && pipe.is_none();
        let words = watched_words(&statement.words, run);

        Ok(Self {
            statement: Statement {
                words,
                program: None,
                redirect: None,
                ..statement.clone()
            },
            interval,
            timeout,
            until,
            screen: screen.clone(),
            alternate: if redraws {
                AlternateScreen::enter(screen)
            } else {
                None
            },
            pipe,
            trigger: RefreshTrigger::subscribe(client),
            started_at: Instant::now(),
            previous: None,
        })
    }

    /// Displays the output and result of one run of the watched command, then waits until the next
    /// run is due. Returns `Break` with the final result if `watch` should stop.
    pub(crate) async fn step(
        &mut self,
        output: String,
        result: CommandResult,
    ) -> ControlFlow<CommandResult> {
        if let Err(error @ (CommandError::Usage(_) | CommandError::Exit)) = result {
            return ControlFlow::Break(Err(error));
        }

        let is_satisfied = self
            .until
            .as_ref()
            .is_some_and(|until| result.is_ok() && satisfies_until(&output, until));
        let output = match &result {
            Err(CommandError::Message(cause) | CommandError::Finding(cause)) => {
                format!("{output}{}\n", clean(cause))
            }
            _ => output,
        };
        if !self.display(output) {
            return ControlFlow::Break(Err(CommandError::OutputClosed));
        }

        if is_satisfied {
            return ControlFlow::Break(Ok(()));
        }
        if let Some(timeout) = self.timeout
            && self.started_at.elapsed() + self.interval > timeout
        {
            let Some(until) = &self.until else {
                return ControlFlow::Break(Ok(()));
            };
            let message = format!(
                "watch: {} was not seen within {timeout:?}",
                excerpt(until, 60)
            );
            return ControlFlow::Break(Err(CommandError::Message(message)));
        }

        self.trigger.wait(self.interval).await;
        ControlFlow::Continue(())
    }

    /// Restores the terminal and closes the output file or program. `outcome` is the result that
    /// ended the watch.
    pub(crate) fn finish(self, outcome: CommandResult) -> CommandResult {
        drop(self.alternate);
        match (self.pipe, &outcome) {
            (Some(pipe), Ok(()) | Err(CommandError::OutputClosed)) => {
                pipe.finish().map_err(CommandError::Message)?;
            }
            (Some(pipe), Err(_)) => pipe.abort(),
            (None, _) => {}
        }
        outcome
    }

    /// Redraws the terminal, or else prints the output if it has changed. Returns `false` if the
    /// output is closed.
    fn display(&mut self, output: String) -> bool {
        let mut is_open = true;
        if let Some(AlternateScreen(_, last)) = &mut self.alternate {
            let title = self
                .statement
                .words
                .iter()
                .map(Word::to_string)
                .collect::<Vec<_>>()
                .join(" ");
            draw(&self.screen, &title, &output, self.previous.as_deref());
            last.clone_from(&output);
        } else if self.previous.as_deref() != Some(&output) {
            is_open = match &mut self.pipe {
                Some(pipe) => pipe.print_line(&output) && pipe.idle(),
                None => self.screen.print(&output),
            };
        }

        self.previous = Some(output);
        is_open
    }
}

/// Returns the words of the watched command, with their quoting preserved and the flags of `watch`
/// removed.
fn watched_words(words: &[Word], run: &Run) -> Vec<Word> {
    let mut rest = words.iter().skip(1);
    let args = run.args.iter().filter_map(|arg| {
        let text = arg.to_string_lossy();
        rest.find(|word| word.to_string() == text)
    });
    args.cloned().collect()
}

/// Returns whether the output satisfies `--until`. If `until` names a status, all peers must have
/// that status. Otherwise the output must contain the text.
fn satisfies_until(text: &str, until: &str) -> bool {
    let is_status = |word: &str| TrackerStatus::all().any(|status| status.name() == Some(word));
    if !is_status(until) {
        return text.contains(until);
    }

    // `remote` peers are ignored, because the pin is not allocated to them.
    let states: HashSet<&str> = text
        .split_whitespace()
        .filter(|word| is_status(word))
        .collect();
    states.contains(until)
        && states
            .iter()
            .all(|state| *state == until || *state == "remote")
}

/// Removes relative times from a line, so that the passing of time does not count as a change.
fn strip_relative_times(line: &str) -> String {
    static TIMES: LazyLock<Option<Regex>> =
        LazyLock::new(|| Regex::new(r"\s*\b(now|in \d+ [smhdy]|\d+ [smhdy] ago)\b\s*").ok());
    TIMES.as_ref().map_or_else(
        || line.to_owned(),
        |times| times.replace_all(line, "").into_owned(),
    )
}

/// Draws the lines that fit on the screen, and marks with `*` those that the previous output did
/// not have.
fn draw(screen: &Screen, title: &str, text: &str, before: Option<&str>) {
    let columns = screen.columns().unwrap_or(80);
    let previous_lines: HashSet<String> = before
        .unwrap_or(text)
        .lines()
        .map(strip_relative_times)
        .collect();

    let mut out = Vec::new();
    let title = excerpt(title, columns.saturating_sub(20));
    let head = truncate(&format!("{title}   Ctrl-C exits"), columns);
    let _ = queue!(out, cursor::MoveTo(0, 0));
    let _ = write!(out, "{head}");
    let _ = queue!(out, Clear(ClearType::UntilNewLine));

    let max_lines = screen.lines().saturating_sub(2);
    let n_lines = text.lines().count();
    for (n, line) in text.lines().take(max_lines).enumerate() {
        let _ = queue!(out, start_of_row(n + 1));
        let mark = if previous_lines.contains(&strip_relative_times(line)) {
            " "
        } else {
            "*"
        };
        let _ = write!(out, "{mark}{line}");
        let _ = queue!(out, Clear(ClearType::UntilNewLine));
    }

    let _ = queue!(out, start_of_row(n_lines.min(max_lines) + 1));
    let _ = queue!(out, Clear(ClearType::FromCursorDown));
    if n_lines > max_lines {
        let _ = write!(out, "{} more lines", n_lines - max_lines);
    }

    screen.print(&String::from_utf8_lossy(&out));
}

fn start_of_row(row: usize) -> cursor::MoveTo {
    cursor::MoveTo(0, u16::try_from(row).unwrap_or(u16::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_times_do_not_count_as_changes() {
        assert_eq!(
            strip_relative_times("a  9 s ago  x"),
            strip_relative_times("a  10 s ago x")
        );
        assert_ne!(
            strip_relative_times("a  9 s ago  x"),
            strip_relative_times("a  9 s ago  y")
        );
    }

    #[test]
    fn until_requires_the_status_on_all_allocated_peers() {
        assert!(satisfies_until("Qm x a pinned\n b remote", "pinned"));
        assert!(!satisfies_until("Qm x a pinned\n b pinning", "pinned"));
        assert!(!satisfies_until("", "pinned"));
        assert!(satisfies_until("3 pins", "3 p") && !satisfies_until("3 pins", "4"));
    }
}
