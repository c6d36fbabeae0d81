//! Programs on a terminal: what they draw, and the keys they receive.

use std::io::{Read as _, Write};
use std::sync::{Arc, Mutex};

use portable_pty::{Child, CommandBuilder, ExitStatus, MasterPty, PtySize, native_pty_system};
use test_support::eventually;

/// A program and its terminal; it is killed when this is dropped.
pub(crate) struct Terminal {
    child: Box<dyn Child + Send + Sync>,
    keys: Box<dyn Write + Send>,
    /// All that was written to the terminal; the reading thread appends to it.
    seen: Arc<Mutex<Vec<u8>>>,
    /// Without it the terminal is gone.
    _master: Box<dyn MasterPty + Send>,
}

impl Terminal {
    /// Starts a program on a terminal of 30 lines with 400 characters each.
    pub(crate) fn run(command: CommandBuilder) -> Self {
        let size = PtySize { rows: 30, cols: 400, pixel_width: 0, pixel_height: 0 };
        let terminal = native_pty_system().openpty(size).unwrap();
        let child = terminal.slave.spawn_command(command).unwrap();
        drop(terminal.slave);
        let mut output = terminal.master.try_clone_reader().unwrap();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let copy = Arc::clone(&seen);
        std::thread::spawn(move || {
            let mut piece = [0; 4096];
            while let Ok(n @ 1..) = output.read(&mut piece) {
                copy.lock().unwrap().extend_from_slice(&piece[..n]);
            }
        });
        let keys = terminal.master.take_writer().unwrap();
        Self { child, keys, seen, _master: terminal.master }
    }

    /// Types on the keyboard.
    pub(crate) fn types(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).unwrap();
    }

    /// All that was written to it so far.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.seen.lock().unwrap()).into_owned()
    }

    /// Waits until a text was written to it.
    pub(crate) async fn shows(&self, text: &str) {
        let shown = eventually(text, async || self.text().contains(text)).await;
        shown.unwrap_or_else(|missing| panic!("{missing}\n{}", self.text()));
    }

    /// Waits until the program ends by itself.
    pub(crate) async fn ended(&mut self) -> ExitStatus {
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
