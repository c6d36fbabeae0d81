//! The destination of a pipeline's text: the screen, a file or an external program.
//!
//! A command that fails must not have side effects. A program therefore starts only with the first
//! output, and a file changes only in [`Destination::commit`]. Files are written in place, so they
//! keep their owner, permissions and links.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;

use cluster_types::go::time::Time;
use ctl::render::view::excerpt;

use crate::shell::pager::Pager;
use crate::shell::parse::Redirect;
use crate::shell::screen::{Program, Screen};
use crate::shell::script::cause;

/// Maximum amount of output that waits in memory for its file. Larger output waits in a temporary
/// file.
const MAX_MEMORY_BYTES: usize = 4 << 20;

/// How the output of a command is delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// The screen gets the output as it arrives, and a file gets it when the command has succeeded.
    Plain,
    /// Like `Plain`, but the screen pauses after each page.
    Paged,
    /// A file also gets the output as it arrives. This is for commands that run until they are
    /// stopped.
    Live,
}

/// The destination of a pipeline's text. All methods perform blocking I/O.
pub(crate) enum Destination {
    Screen(Option<Pager>),
    File(OutputFile),
    /// A command line for `sh`, and its process once it has started.
    Program(String, Option<Program>),
}

impl Destination {
    /// Chooses the destination. Fails if the file cannot be written, so that the command does not
    /// run in vain.
    pub(crate) fn new(
        program: Option<&str>,
        redirect: Option<&Redirect>,
        delivery: Delivery,
    ) -> Result<Self, String> {
        Ok(match (program, redirect) {
            (Some(line), _) => Self::Program(line.to_owned(), None),
            (None, Some(redirect)) => Self::File(
                OutputFile::new(redirect, delivery)
                    .map_err(|error| describe(&redirect.path, &error))?,
            ),
            (None, None) => Self::Screen((delivery == Delivery::Paged).then(Pager::default)),
        })
    }

    /// Returns whether the remaining output of a failed command should still be written.
    pub(crate) fn takes_partial_output(&self) -> bool {
        match self {
            Self::Screen(_) => true,
            Self::File(file) => file.is_live && file.target.is_some(),
            Self::Program(_, process) => process.is_some(),
        }
    }

    /// Writes text. Returns `false` if the destination accepts no more.
    pub(crate) fn write(&mut self, screen: &Screen, text: &str) -> Result<bool, String> {
        match self {
            Self::Screen(Some(pager)) => Ok(pager.print(screen, text)),
            _ => self.write_bytes(screen, text.as_bytes()),
        }
    }

    /// Like [`Self::write`], for bytes, which are never paged.
    pub(crate) fn write_bytes(&mut self, screen: &Screen, bytes: &[u8]) -> Result<bool, String> {
        match self {
            Self::Screen(_) => Ok(screen.print_bytes(bytes)),
            Self::File(file) => match file.write(bytes) {
                Ok(()) => Ok(true),
                Err(error) => Err(describe(&file.redirect.path, &error)),
            },
            Self::Program(line, process) => Ok(started(screen, line, process)?.feed(bytes)),
        }
    }

    /// Completes the output: writes the file, or waits for the program to exit.
    pub(crate) fn commit(&mut self, screen: &Screen) -> Result<(), String> {
        match self {
            Self::Screen(_) => Ok(()),
            Self::File(file) => file
                .flush()
                .map_err(|error| describe(&file.redirect.path, &error)),
            Self::Program(line, process) => match started(screen, line, process)?.wait() {
                Ok(0) => Ok(()),
                Ok(code) => Err(format!("the program ended with exit code {code}")),
                Err(error) => Err(format!("waiting for the program: {error}")),
            },
        }
    }
}

fn describe(name: &str, error: &io::Error) -> String {
    format!("{}: {}", excerpt(name, 200), cause(error))
}

/// Returns the process of a program, and starts it first if necessary.
fn started<'a>(
    screen: &Screen,
    line: &str,
    process: &'a mut Option<Program>,
) -> Result<&'a mut Program, String> {
    let running = match process.take() {
        Some(running) => running,
        None => screen
            .start(line, true)
            .map_err(|error| describe(line, &error))?,
    };
    Ok(process.insert(running))
}

/// The file of a redirection, with the output that has not been written to it yet.
pub(crate) struct OutputFile {
    redirect: Redirect,
    /// Whether output is written as it arrives.
    is_live: bool,
    target: Option<File>,
    /// The older part of the waiting output, if it did not fit into memory.
    spill: Option<File>,
    memory: Vec<u8>,
}

impl OutputFile {
    /// Checks that the file can be written, without changing it.
    fn new(redirect: &Redirect, delivery: Delivery) -> io::Result<Self> {
        let mut file = Self {
            redirect: redirect.clone(),
            is_live: delivery == Delivery::Live,
            target: None,
            spill: None,
            memory: Vec::new(),
        };

        let path = &redirect.path;
        match fs::metadata(path) {
            Ok(metadata) if metadata.is_file() => drop(File::options().append(true).open(path)?),
            // A device or a named pipe has no content to protect. Opening a directory fails.
            Ok(_) => {
                file.is_live = true;
                file.flush()?;
            }
            Err(_) => match File::create_new(path) {
                Ok(_) => fs::remove_file(path)?,
                // The path is a symbolic link to a file that does not exist yet.
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(error),
            },
        }

        Ok(file)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.memory.extend_from_slice(bytes);
        if self.is_live {
            return self.flush();
        }

        if self.memory.len() > MAX_MEMORY_BYTES {
            let spill = match &mut self.spill {
                Some(spill) => spill,
                none => none.insert(temporary_file()?),
            };
            spill.write_all(&std::mem::take(&mut self.memory))?;
        }
        Ok(())
    }

    /// Opens the file if necessary, and writes all waiting output to it.
    fn flush(&mut self) -> io::Result<()> {
        let Redirect { path, append } = &self.redirect;
        let target = match &mut self.target {
            Some(target) => target,
            none => {
                let mut options = File::options();
                options
                    .create(true)
                    .write(true)
                    .append(*append)
                    .truncate(!append);
                none.insert(options.open(path)?)
            }
        };

        if let Some(mut spill) = self.spill.take() {
            spill.rewind()?;
            io::copy(&mut spill, target)?;
        }
        target.write_all(&std::mem::take(&mut self.memory))
    }
}

/// Creates a file without a name, which disappears when it is closed.
fn temporary_file() -> io::Result<File> {
    let directory = std::env::temp_dir();
    let path = directory.join(format!(
        "ipfs-cluster-repl.{}.{}",
        std::process::id(),
        Time::now().unix_nanos()
    ));

    let file = File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&path)
        .map_err(|error| {
            let directory = directory.display();
            let cause = cause(&error);
            io::Error::other(format!(
                "cannot buffer the output in {directory}: {cause}; set TMPDIR to another directory"
            ))
        })?;

    fs::remove_file(&path)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_output_reaches_the_file_only_on_commit() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("out").to_str().unwrap().to_owned();
        fs::write(&path, "old").unwrap();
        let screen = Screen::memory(None).0;
        let large = "x".repeat(MAX_MEMORY_BYTES + 1);
        let redirect = Redirect {
            path: path.clone(),
            append: false,
        };
        let mut destination = Destination::new(None, Some(&redirect), Delivery::Plain).unwrap();
        for text in [large.as_str(), "end"] {
            assert_eq!(destination.write(&screen, text), Ok(true));
        }
        assert_eq!(fs::read_to_string(&path).unwrap(), "old");
        destination.commit(&screen).unwrap();
        assert!(fs::read_to_string(&path).unwrap() == format!("{large}end"));
    }
}
