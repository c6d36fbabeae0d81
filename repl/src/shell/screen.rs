//! The shell's output device: a terminal, a pipe, or an in-memory buffer.

use std::io::{self, IsTerminal as _, Read as _, Write};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use crossterm::cursor::MoveTo;
use crossterm::execute;
use crossterm::terminal::{Clear, ClearType};
use ctl::escape::clean;
use ctl::render::colour::Tone;
use ctl::render::view::terminal_columns;
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

/// Terminal height to assume if it cannot be detected.
const DEFAULT_LINES: usize = 24;

/// Time without output after which a spinner appears.
const SPINNER_DELAY: Duration = Duration::from_millis(800);

/// The shell's output device. Clones write to the same destination.
#[derive(Clone)]
pub struct Screen {
    to: Destination,
    /// The spinner of the running command. The next output removes it.
    spinner: Arc<Mutex<Option<Spinner>>>,
    /// The terminal modes to restore after echo was disabled.
    modes: Arc<Mutex<Option<Termios>>>,
    /// The progress bar that must stay below the printed output.
    bar: Arc<Mutex<Option<ProgressBar>>>,
    /// Whether the output is a terminal.
    pub(crate) is_terminal: bool,
    /// Whether the output uses colours.
    pub(crate) colour: bool,
}

#[derive(Clone)]
enum Destination {
    Stdout,
    /// A shared buffer, and the width of the terminal that it simulates, if any.
    Memory(Arc<Mutex<Vec<u8>>>, Option<usize>),
}

impl Screen {
    /// Creates a screen for standard output. Colours are used if it is a capable terminal and
    /// `NO_COLOR` is not set.
    pub fn stdout(env: &dyn Fn(&str) -> Option<String>) -> Self {
        let is_terminal = io::stdout().is_terminal();
        let is_dumb = matches!(env("TERM").as_deref(), None | Some("" | "dumb"));
        let is_refused = env("NO_COLOR").is_some_and(|value| !value.is_empty());
        Self {
            to: Destination::Stdout,
            spinner: Arc::default(),
            bar: Arc::default(),
            modes: Arc::default(),
            is_terminal,
            colour: is_terminal && !is_dumb && !is_refused,
        }
    }

    /// Creates a screen that writes to a buffer. It simulates a terminal if `columns` is set, and a
    /// pipe otherwise.
    pub fn memory(columns: Option<usize>) -> (Self, Arc<Mutex<Vec<u8>>>) {
        let memory = Arc::new(Mutex::new(Vec::new()));
        let to = Destination::Memory(Arc::clone(&memory), columns);
        (
            Self {
                to,
                spinner: Arc::default(),
                bar: Arc::default(),
                modes: Arc::default(),
                is_terminal: columns.is_some(),
                colour: false,
            },
            memory,
        )
    }

    /// Creates an in-memory screen with the same colour setting, for capturing the output of a
    /// watched command.
    pub(crate) fn captured(&self) -> (Self, Arc<Mutex<Vec<u8>>>) {
        // Reserve one column for the mark that `watch` puts before changed lines.
        let (screen, memory) =
            Self::memory(self.columns().map(|columns| columns.saturating_sub(1)));
        (
            Self {
                colour: self.colour,
                ..screen
            },
            memory,
        )
    }

    /// Returns the terminal width, or `None` if the output is not a terminal.
    pub(crate) fn columns(&self) -> Option<usize> {
        match &self.to {
            _ if !self.is_terminal => None,
            Destination::Memory(_, columns) => *columns,
            Destination::Stdout => Some(terminal_columns()),
        }
    }

    /// Returns the terminal height, or a default if it is unknown.
    pub(crate) fn lines(&self) -> usize {
        let lines = match &self.to {
            Destination::Stdout => {
                crossterm::terminal::size().map_or(0, |(_, lines)| usize::from(lines))
            }
            Destination::Memory(..) => 0,
        };
        if lines == 0 { DEFAULT_LINES } else { lines }
    }

    /// Returns whether the output is a real terminal that supports cursor movement.
    pub(crate) fn is_full_terminal(&self) -> bool {
        let is_dumb = matches!(std::env::var("TERM").as_deref(), Err(_) | Ok("" | "dumb"));
        matches!(self.to, Destination::Stdout) && self.is_terminal && !is_dumb
    }

    /// Disables terminal echo until [`Screen::restore_echo`] is called, so that keys typed ahead do
    /// not appear in the output of the running command.
    pub(crate) fn disable_echo(&self) {
        if !self.is_full_terminal() {
            return;
        }
        let Ok(before) = tcgetattr(io::stdin()) else {
            return;
        };

        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        // If the terminal rejects the change, echo stays on and there is nothing to restore.
        if tcsetattr(io::stdin(), OptionalActions::Now, &silent).is_ok() {
            *self.modes.lock() = Some(before);
        }
    }

    /// Restores terminal echo.
    pub(crate) fn restore_echo(&self) {
        if let Some(before) = self.modes.lock().take() {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, &before);
        }
    }

    /// Starts a spinner that becomes visible if no output appears within [`SPINNER_DELAY`].
    pub(crate) fn start_spinner(&self) {
        if self.is_full_terminal() {
            *self.spinner.lock() = Some(Spinner::start());
        }
    }

    /// Sets the text beside the spinner.
    pub(crate) fn set_status(&self, text: &str) {
        if let Some(spinner) = &*self.spinner.lock() {
            spinner.bar.set_message(format!("{}, ", clean(text)));
        }
    }

    /// Replaces the spinner with a progress bar. Output is printed above the bar until
    /// [`Screen::clear_progress`] is called.
    pub(crate) fn show_progress(&self, bar: &ProgressBar) {
        self.clear_progress();
        *self.bar.lock() = Some(bar.clone());
    }

    /// Removes the spinner and the progress bar.
    pub(crate) fn clear_progress(&self) {
        drop(self.spinner.lock().take());
        let bar = self.bar.lock().take();
        if let Some(bar) = bar {
            bar.finish_and_clear();
        }
    }

    /// Prints an error message as one escaped line.
    pub(crate) fn print_error(&self, text: &str) {
        self.clear_progress();
        let text = clean(text.trim_end()).into_owned();
        match &self.to {
            Destination::Stdout => {
                let text = if io::stderr().is_terminal() {
                    Tone::Bad.paint(&text, self.colour)
                } else {
                    text
                };
                let _ = writeln!(io::stderr().lock(), "{text}");
            }
            Destination::Memory(..) => drop(self.print(&format!("{text}\n"))),
        }
    }

    /// Clears the terminal.
    pub(crate) fn clear(&self) {
        if self.is_full_terminal() {
            // Ignore a failure to clear the screen, which means that the terminal was closed.
            let _ = execute!(io::stdout(), Clear(ClearType::All), MoveTo(0, 0));
        }
    }

    /// Prints text. Returns `false` if the output is closed.
    pub(crate) fn print(&self, text: &str) -> bool {
        self.print_bytes(text.as_bytes())
    }

    /// Like [`Self::print`], for bytes that need not be UTF-8.
    pub(crate) fn print_bytes(&self, text: &[u8]) -> bool {
        drop(self.spinner.lock().take());
        let bar = self.bar.lock().clone();
        match bar {
            Some(bar) => bar.suspend(|| self.write(text)),
            None => self.write(text),
        }
    }

    fn write(&self, text: impl AsRef<[u8]>) -> bool {
        match &self.to {
            Destination::Stdout => {
                let mut out = io::stdout().lock();
                out.write_all(text.as_ref())
                    .and_then(|()| out.flush())
                    .is_ok()
            }
            Destination::Memory(memory, _) => {
                memory.lock().extend_from_slice(text.as_ref());
                true
            }
        }
    }

    /// Starts a command line with `sh -c`. The program's output goes to this screen.
    pub(crate) fn start(&self, line: &str, takes_input: bool) -> io::Result<Program> {
        // Restore echo, because the program may read from the terminal.
        self.restore_echo();

        let is_stdout = matches!(self.to, Destination::Stdout);
        let stdin = if takes_input {
            Stdio::piped()
        } else if is_stdout {
            Stdio::inherit()
        } else {
            Stdio::null()
        };
        let stdout = if is_stdout {
            Stdio::inherit()
        } else {
            Stdio::piped()
        };

        let mut child = Command::new("sh")
            .args(["-c", line])
            .stdin(stdin)
            .stdout(stdout)
            .spawn()?;

        let screen = self.clone();
        let copy_thread = child.stdout.take().map(|mut stdout| {
            std::thread::spawn(move || {
                let mut chunk = [0; 8192];
                while let Ok(n @ 1..) = stdout.read(&mut chunk) {
                    screen.print(&String::from_utf8_lossy(&chunk[..n]));
                }
            })
        });

        Ok(Program { child, copy_thread })
    }
}

/// Returns the text that was written to an in-memory screen.
pub fn contents(memory: &Mutex<Vec<u8>>) -> String {
    String::from_utf8_lossy(&memory.lock()).into_owned()
}

/// A spinner that shows the elapsed time of a command. Dropping it removes it from the terminal.
struct Spinner {
    bar: ProgressBar,
    /// Dropping this sender stops the spinner's thread.
    stop: Option<mpsc::SyncSender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Spinner {
    fn start() -> Self {
        let (stop, stopped) = mpsc::sync_channel::<()>(0);
        let style = ProgressStyle::with_template("{spinner} {msg}{elapsed}, Ctrl-C stops");
        let bar = ProgressBar::new_spinner()
            .with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));

        let shown = bar.clone();
        let thread = std::thread::spawn(move || {
            if stopped.recv_timeout(SPINNER_DELAY) != Err(mpsc::RecvTimeoutError::Timeout) {
                return;
            }
            while stopped.recv_timeout(Duration::from_millis(100))
                == Err(mpsc::RecvTimeoutError::Timeout)
            {
                shown.tick();
            }
            shown.finish_and_clear();
        });

        Self {
            bar,
            stop: Some(stop),
            thread: Some(thread),
        }
    }
}

impl Drop for Spinner {
    fn drop(&mut self) {
        drop(self.stop.take());
        // Wait for the thread to clear the spinner's line before anything else is printed.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// A running external program. Dropping it kills the process.
pub(crate) struct Program {
    child: Child,
    copy_thread: Option<JoinHandle<()>>,
}

impl Program {
    /// Writes to the program's standard input. Returns `false` if the program has closed it.
    pub(crate) fn feed(&mut self, bytes: &[u8]) -> bool {
        self.child
            .stdin
            .as_mut()
            .is_some_and(|stdin| stdin.write_all(bytes).is_ok())
    }

    /// Waits for the program to exit. Returns its exit code, or 128 plus the number of the signal
    /// that killed it.
    pub(crate) fn wait(&mut self) -> io::Result<i32> {
        drop(self.child.stdin.take());
        let status = self.child.wait()?;
        if let Some(copy_thread) = self.copy_thread.take() {
            let _ = copy_thread.join();
        }

        let signal = std::os::unix::process::ExitStatusExt::signal(&status);
        Ok(status.code().unwrap_or_else(|| 128 + signal.unwrap_or(0)))
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // Killing fails harmlessly if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
