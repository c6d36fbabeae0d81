//! The clocks that the library `clock.c` shows to programs. They can jump while the programs run.
//!
//! Go programs read the kernel's clocks directly, so the library has no effect on them.

use std::cell::Cell;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use tempfile::NamedTempFile;
use tokio::process::Command;

use super::requests::output;

/// The clocks of one machine.
#[derive(Clone)]
pub(crate) struct Clock {
    library: PathBuf,
    skipped: Rc<Offset>,
    wall_error: Rc<Offset>,
}

impl Clock {
    /// Compiles the library into `dir`, and returns a clock that is right.
    pub(crate) async fn new(dir: &Path) -> Self {
        let source = dir.join("clock.c");
        let library = dir.join("clock.so");
        fs::write(&source, include_str!("clock.c")).unwrap();

        let mut compile = Command::new("cc");
        compile.args(["-shared", "-fPIC", "-O1", "-Wall", "-o"]);
        compile.arg(&library).arg(source).arg("-ldl");
        output(&mut compile).await.unwrap();

        Self {
            library,
            skipped: Rc::new(Offset::new()),
            wall_error: Rc::new(Offset::new()),
        }
    }

    /// Returns a clock that skips together with this one, but can be wrong by itself.
    pub(super) fn for_another_machine(&self) -> Self {
        Self {
            wall_error: Rc::new(Offset::new()),
            ..self.clone()
        }
    }

    /// Sets the wall clock ahead or behind. The monotonic clock does not change.
    pub(crate) fn set_error(&self, seconds: i64) {
        self.wall_error.set(seconds * 1_000_000_000);
    }

    /// Returns how far the wall clock is ahead, which is zero if it is behind.
    pub(super) fn lead(&self) -> Duration {
        Duration::from_nanos(self.wall_error.nanoseconds.get().max(0).cast_unsigned())
    }

    /// Returns how far the wall clock is behind, which is zero if it is ahead.
    pub(super) fn lag(&self) -> Duration {
        Duration::from_nanos(self.wall_error.nanoseconds.get().min(0).unsigned_abs())
    }

    /// Advances the wall clocks and the monotonic clocks of all machines at the same instant.
    /// A sleeping program notices that when it gets `SIGURG`.
    pub(super) fn skip(&self, time: Duration) {
        let skipped = self.skipped() + time;
        self.skipped.set(skipped.as_nanos().try_into().unwrap());
    }

    pub(super) fn skipped(&self) -> Duration {
        Duration::from_nanos(self.skipped.nanoseconds.get().cast_unsigned())
    }

    pub(crate) fn attach(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library);
        command.env("TEST_CLOCK_SKIPPED", self.skipped.file.path());
        command.env("TEST_CLOCK_ERROR", self.wall_error.file.path());
    }
}

/// A file with the `struct offset` of `clock.c`: an index and two slots.
struct Offset {
    file: NamedTempFile,
    index: Cell<u64>,
    nanoseconds: Cell<i64>,
}

impl Offset {
    fn new() -> Self {
        let file = NamedTempFile::new().unwrap();
        file.as_file().set_len(3 * 8).unwrap();
        Self {
            file,
            index: Cell::new(0),
            nanoseconds: Cell::new(0),
        }
    }

    fn set(&self, nanoseconds: i64) {
        let index = 1 - self.index.get();
        let file: &File = self.file.as_file();
        file.write_all_at(&nanoseconds.to_ne_bytes(), 8 + 8 * index)
            .unwrap();
        file.write_all_at(&index.to_ne_bytes(), 0).unwrap();

        self.index.set(index);
        self.nanoseconds.set(nanoseconds);
    }
}
