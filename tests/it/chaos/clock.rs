//! A wall clock that libfaketime shows to one program, and that can jump while the program runs.

use std::fs;
use std::path::{Path, PathBuf};

use cluster_compat::testing::skip;
use tokio::process::Command;

#[derive(Clone)]
pub(super) struct Clock {
    library: PathBuf,
    /// The file with the clock's offset, which the program reads once a second.
    offset_file: PathBuf,
}

impl Clock {
    /// Returns `None`, and records the test as skipped, if libfaketime is not installed.
    pub(super) fn new(dir: &Path) -> Option<Self> {
        // Debian has a directory for each architecture.
        let mut libraries = fs::read_dir("/usr/lib")
            .unwrap()
            .map(|entry| entry.unwrap().path().join("faketime/libfaketimeMT.so.1"));
        let Some(library) = libraries.find(|path| path.exists()) else {
            skip("the incident WrongClock needs libfaketime");
            return None;
        };

        Some(Self {
            library,
            offset_file: dir.join("clock"),
        })
    }

    pub(super) fn set_offset(&self, seconds: i64) {
        let new = self.offset_file.with_extension("new");
        fs::write(&new, format!("{seconds:+}\n")).unwrap();
        fs::rename(new, &self.offset_file).unwrap();
    }

    pub(super) fn attach(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library);
        command.env("FAKETIME_TIMESTAMP_FILE", &self.offset_file);
        command.env("FAKETIME_CACHE_DURATION", "1");
        command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1");

        // A killed program would leave its shared memory behind.
        command.env("FAKETIME_DISABLE_SHM", "1");
    }
}
