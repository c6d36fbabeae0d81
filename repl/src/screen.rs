//! Where the shell prints: a terminal, a pipe, or the memory of a test.

use std::io::{self, IsTerminal as _, Read as _, Write};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use crossterm::cursor::MoveTo;
use crossterm::execute;
use crossterm::terminal::{Clear, ClearType};
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use crate::escape::clean;
use crate::view::Tone;

/// Columns of a terminal of unknown width.
const DEFAULT_COLUMNS: usize = 80;

/// Lines of a terminal of unknown height.
const DEFAULT_LINES: usize = 24;

/// Narrowest and widest terminal that tables are made for.
const COLUMNS: std::ops::RangeInclusive<usize> = 20..=1000;

/// Silence after which the shell prints that it still waits.
const BUSY_AFTER: Duration = Duration::from_millis(800);

/// Where the shell prints. Clones print to the same place.
#[derive(Clone)]
pub struct Screen {
    to: To,
    /// Prints that a request takes its time, until there is other output. The lock is taken for a look.
    busy: Arc<Mutex<Option<Busy>>>,
    /// Modes of the terminal as they were before keys became silent; taken for a look.
    modes: Arc<Mutex<Option<Termios>>>,
    /// A bar that text is printed above; taken for a copy.
    bar: Arc<Mutex<Option<ProgressBar>>>,
    /// Whether people read it.
    pub(crate) is_terminal: bool,
    /// Whether states have colours.
    pub(crate) colour: bool,
}

#[derive(Clone)]
enum To {
    Stdout,
    /// Written by the shell, read by its owner; locked for a copy.
    Memory(Arc<Mutex<Vec<u8>>>, Option<usize>),
}

impl Screen {
    /// Standard output. Colours are for terminals that know them, unless `NO_COLOR` is there.
    pub fn stdout(env: &dyn Fn(&str) -> Option<String>) -> Self {
        let is_terminal = io::stdout().is_terminal();
        let is_dumb = matches!(env("TERM").as_deref(), None | Some("" | "dumb"));
        let is_refused = env("NO_COLOR").is_some_and(|value| !value.is_empty());
        Self {
            to: To::Stdout,
            busy: Arc::default(),
            bar: Arc::default(),
            modes: Arc::default(),
            is_terminal,
            colour: is_terminal && !is_dumb && !is_refused,
        }
    }

    /// Memory: as a terminal of some columns, or as a pipe.
    pub fn memory(columns: Option<usize>) -> (Self, Arc<Mutex<Vec<u8>>>) {
        let memory = Arc::new(Mutex::new(Vec::new()));
        let to = To::Memory(Arc::clone(&memory), columns);
        (
            Self {
                to,
                busy: Arc::default(),
                bar: Arc::default(),
                modes: Arc::default(),
                is_terminal: columns.is_some(),
                colour: false,
            },
            memory,
        )
    }

    /// The same size and colours, but into memory.
    pub(crate) fn captured(&self) -> (Self, Arc<Mutex<Vec<u8>>>) {
        // a column is left for marks
        let (screen, memory) = Self::memory(self.columns().map(|columns| columns.saturating_sub(1)));
        (Self { colour: self.colour, ..screen }, memory)
    }

    /// Columns, where people read it.
    pub(crate) fn columns(&self) -> Option<usize> {
        match &self.to {
            _ if !self.is_terminal => None,
            To::Memory(_, columns) => *columns,
            To::Stdout => {
                let columns = crossterm::terminal::size().map_or(0, |(columns, _)| usize::from(columns));
                let columns = if columns == 0 { DEFAULT_COLUMNS } else { columns };
                Some(columns.clamp(*COLUMNS.start(), *COLUMNS.end()))
            }
        }
    }

    /// Lines, where people read it.
    pub(crate) fn lines(&self) -> usize {
        let lines = match &self.to {
            To::Stdout => crossterm::terminal::size().map_or(0, |(_, lines)| usize::from(lines)),
            To::Memory(..) => 0,
        };
        if lines == 0 { DEFAULT_LINES } else { lines }
    }

    /// Whether it is a terminal that can be drawn on.
    pub(crate) fn is_live(&self) -> bool {
        let is_dumb = matches!(std::env::var("TERM").as_deref(), Err(_) | Ok("" | "dumb"));
        matches!(self.to, To::Stdout) && self.is_terminal && !is_dumb
    }

    /// Keys that are typed while a command runs are for the next line: until [`Screen::echo`] they are not shown, where
    /// they would stand among its output.
    pub(crate) fn hush(&self) {
        let Some(before) = tcgetattr(io::stdin()).ok().filter(|_| self.is_live()) else { return };
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        // a terminal that refuses shows them, as it did
        if tcsetattr(io::stdin(), OptionalActions::Now, &silent).is_ok() {
            *self.modes.lock() = Some(before);
        }
    }

    /// Shows keys again.
    pub(crate) fn echo(&self) {
        if let Some(before) = self.modes.lock().take() {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, &before);
        }
    }

    /// Something begins that may take its time.
    pub(crate) fn work(&self) {
        if self.is_live() {
            *self.busy.lock() = Some(Busy::start());
        }
    }

    /// Sets the text beside the spinner.
    pub(crate) fn set_status(&self, text: &str) {
        if let Some(busy) = &*self.busy.lock() {
            busy.bar.set_message(format!("{}, ", clean(text)));
        }
    }

    /// Prints above a bar from now on, until the work ends.
    pub(crate) fn show_progress(&self, bar: &ProgressBar) {
        self.rest();
        *self.bar.lock() = Some(bar.clone());
    }

    /// It has ended, or begins to print.
    pub(crate) fn rest(&self) {
        drop(self.busy.lock().take());
        let bar = self.bar.lock().take();
        if let Some(bar) = bar {
            bar.finish_and_clear();
        }
    }

    /// Prints an error in one line.
    pub(crate) fn complain(&self, text: &str) {
        self.rest();
        let text = clean(text.trim_end()).into_owned();
        match &self.to {
            To::Stdout => {
                let text =
                    if io::stderr().is_terminal() { Tone::Bad.paint(&text, self.colour) } else { text };
                let _ = writeln!(io::stderr().lock(), "{text}");
            }
            To::Memory(..) => drop(self.print(&format!("{text}\n"))),
        }
    }

    /// Empties a terminal.
    pub(crate) fn clear(&self) {
        if self.is_live() {
            // a terminal that is gone needs no clearing
            let _ = execute!(io::stdout(), Clear(ClearType::All), MoveTo(0, 0));
        }
    }

    /// Prints; `false` where the reader is gone.
    pub(crate) fn print(&self, text: &str) -> bool {
        drop(self.busy.lock().take());
        let bar = self.bar.lock().clone();
        match bar {
            Some(bar) => bar.suspend(|| self.write(text)),
            None => self.write(text),
        }
    }

    fn write(&self, text: &str) -> bool {
        match &self.to {
            To::Stdout => {
                let mut out = io::stdout().lock();
                out.write_all(text.as_bytes()).and_then(|()| out.flush()).is_ok()
            }
            To::Memory(memory, _) => {
                memory.lock().extend_from_slice(text.as_bytes());
                true
            }
        }
    }

    /// Starts a program of the system's shell that prints to the same place.
    pub(crate) fn start(&self, line: &str, takes_input: bool) -> io::Result<Program> {
        // it may want to be typed to
        self.echo();
        let is_stdout = matches!(self.to, To::Stdout);
        let mut child = Command::new("sh")
            .args(["-c", line])
            .stdin(match takes_input {
                true => Stdio::piped(),
                false if is_stdout => Stdio::inherit(),
                false => Stdio::null(),
            })
            .stdout(if is_stdout { Stdio::inherit() } else { Stdio::piped() })
            .spawn()?;
        let screen = self.clone();
        let copying = child.stdout.take().map(|mut stdout| {
            std::thread::spawn(move || {
                let mut piece = [0; 8192];
                while let Ok(n @ 1..) = stdout.read(&mut piece) {
                    screen.print(&String::from_utf8_lossy(&piece[..n]));
                }
            })
        });
        Ok(Program { child, copying })
    }
}

/// What was printed into memory.
pub fn contents(memory: &Mutex<Vec<u8>>) -> String {
    String::from_utf8_lossy(&memory.lock()).into_owned()
}

/// A line with the time that a request takes already; removed when dropped.
struct Busy {
    bar: ProgressBar,
    /// Closed to end it.
    stop: Option<mpsc::SyncSender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Busy {
    fn start() -> Self {
        let (stop, stopped) = mpsc::sync_channel::<()>(0);
        let style = ProgressStyle::with_template("{spinner} {msg}{elapsed}, Ctrl-C stops");
        let bar =
            ProgressBar::new_spinner().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
        let shown = bar.clone();
        let thread = std::thread::spawn(move || {
            if stopped.recv_timeout(BUSY_AFTER) != Err(mpsc::RecvTimeoutError::Timeout) {
                return;
            }
            while stopped.recv_timeout(Duration::from_millis(100)) == Err(mpsc::RecvTimeoutError::Timeout) {
                shown.tick();
            }
            shown.finish_and_clear();
        });
        Self { bar, stop: Some(stop), thread: Some(thread) }
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        drop(self.stop.take());
        // it clears its line before something else is printed
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// A program that runs.
pub(crate) struct Program {
    child: Child,
    copying: Option<JoinHandle<()>>,
}

impl Program {
    /// Gives it bytes; `false` where it takes no more.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> bool {
        self.child.stdin.as_mut().is_some_and(|stdin| stdin.write_all(bytes).is_ok())
    }

    /// Waits for its end; the exit code, or 128 and the signal.
    pub(crate) fn wait(&mut self) -> io::Result<i32> {
        drop(self.child.stdin.take());
        let status = self.child.wait()?;
        if let Some(copying) = self.copying.take() {
            let _ = copying.join();
        }
        let signal = std::os::unix::process::ExitStatusExt::signal(&status);
        Ok(status.code().unwrap_or_else(|| 128 + signal.unwrap_or(0)))
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // one that has ended is not there to be killed
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
