//! Runs programs on a pseudo-terminal, to send them keys and read their output.

use std::io::{Read as _, Write};
use std::sync::{Arc, Mutex};

use portable_pty::{Child, CommandBuilder, ExitStatus, MasterPty, PtySize, native_pty_system};
use test_support::eventually;

/// A program running on a pseudo-terminal. Dropping it kills the program.
pub(crate) struct Terminal {
    child: Box<dyn Child + Send + Sync>,
    keys: Box<dyn Write + Send>,
    /// All output of the program so far, appended by a reader thread.
    seen: Arc<Mutex<Vec<u8>>>,
    /// The thread that reads the output until the program has closed the terminal.
    reader: std::thread::JoinHandle<()>,
    /// The master side of the pseudo-terminal; dropping it closes the terminal.
    _master: Box<dyn MasterPty + Send>,
}

impl Terminal {
    /// Starts a program on a terminal of 30 rows and 400 columns.
    pub(crate) fn run(command: CommandBuilder) -> Self {
        let size = PtySize {
            rows: 30,
            cols: 400,
            pixel_width: 0,
            pixel_height: 0,
        };
        let terminal = native_pty_system().openpty(size).unwrap();
        let child = terminal.slave.spawn_command(command).unwrap();
        drop(terminal.slave);
        let mut output = terminal.master.try_clone_reader().unwrap();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let copy = Arc::clone(&seen);
        let reader = std::thread::spawn(move || {
            let mut piece = [0; 4096];
            while let Ok(n @ 1..) = output.read(&mut piece) {
                copy.lock().unwrap().extend_from_slice(&piece[..n]);
            }
        });
        let keys = terminal.master.take_writer().unwrap();
        Self {
            child,
            keys,
            seen,
            reader,
            _master: terminal.master,
        }
    }

    /// Sends keystrokes to the program.
    pub(crate) fn send_keys(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
    }

    /// Returns all output of the program so far.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.seen.lock().unwrap()).into_owned()
    }

    /// Returns all output of a program that has exited.
    pub(crate) async fn text_at_end(&self) -> String {
        let is_read = async || self.reader.is_finished();
        eventually("the output ends", is_read).await.unwrap();
        self.text()
    }

    /// Waits until the program's output contains `text`.
    pub(crate) async fn wait_for_text(&self, text: &str) {
        let shown = eventually(text, async || self.text().contains(text)).await;
        shown.unwrap_or_else(|missing| panic!("{missing}\n{}", self.text()));
    }

    /// Waits for the program to exit by itself.
    pub(crate) async fn wait_for_exit(&mut self) -> ExitStatus {
        let mut status = None;
        let ends = async || {
            status = self.child.try_wait().unwrap();
            status.is_some()
        };
        let ended = eventually("the program on the terminal ends", ends).await;
        ended.unwrap_or_else(|missing| panic!("{missing}\n{}", self.text()));
        status.unwrap()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
