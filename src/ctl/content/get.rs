//! The `get` command: downloads a file or a directory.
//!
//! The blocks of the tree arrive as one stream, and each is verified against its CID. So is
//! whatever an earlier run has left. The target appears only when it is complete.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use cluster_types::FileKind;
use cluster_types::go::system::error_text;
use cluster_types::go::time::Time;
use cluster_types::text::counted;
use indicatif::ProgressBar;
use ipld::read::tree::{Step, Tree};
use ipld::read::unixfs::EntryKind;
use serde::Serialize;

use super::blocks::{self, BlockStream};
use super::journal::Journal;
use super::saver::Saver;
use super::staging::Staging;
use super::{cat, local_failure, source, tree};
use crate::answer::{Cell, Rows};
use crate::escape::quote;
use crate::folders::source::require_exact;
use crate::lookup::located::Located;
use crate::output::format::{Lines, Text};
use crate::output::{Failure, Output};
use crate::request::Request;
use crate::upload::add::progress_bar;

const ERROR_CONTEXT: &str = "downloading";
/// Maximum number of entries in a download. A small DAG can describe an endless number.
const MAX_ENTRIES: usize = 2_000_000;

/// The result of a download.
#[derive(Serialize)]
struct Saved {
    path: String,
    files: usize,
    bytes: u64,
}

/// Runs the `get` command.
pub(crate) async fn get(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let given = given_target(request)?;
    if given.as_os_str() == "-" {
        let without_target = Request {
            client: request.client.clone(),
            flags: request.flags,
            args: request.args.get(..1).unwrap_or_default(),
        };
        return Box::pin(cat(&without_target, output)).await;
    }

    let is_forced = request.flags.bool("force");
    let command = |path: &str, name: &[u8]| command_line(path, given, name, is_forced);
    let Located {
        path,
        name,
        includes_until,
        ..
    } = source(request, 2, command, output).await?;
    let entry = request.client.content_stat(&path).await?;
    let target = target(given, &name)?;
    let may_replace = is_forced && entry.kind != FileKind::Directory;
    check_free(&target, may_replace)?;

    let unreadable = |cause| Failure::new(ERROR_CONTEXT, cause);
    let (cid, source) = blocks::resolve(&request.client, &path)
        .await
        .map_err(unreadable)?;
    let tree = Tree::new(source, cid).map_err(unreadable)?;

    let staging = Staging::open(&target, cid).map_err(unwritable(&target))?;
    let journal = staging.journal().map_err(unwritable(&target))?;
    // The size of a directory includes its DAG nodes, so the bar may end a little early.
    let bar = if output.wants_progress() {
        progress_bar(Some(entry.size))
    } else {
        ProgressBar::hidden()
    };
    output.show_progress(&bar);

    let blocks = BlockStream::new(&request.client, path);
    let saver = Saver::new(staging.content(), staging.is_resumed);
    let mut download = Download {
        tree,
        blocks,
        saver,
        journal,
        target: &target,
        bar: &bar,
        n_entries: 0,
        n_files: 0,
    };

    let result = download.run().await;
    bar.finish_and_clear();
    if let Err(stop) = result {
        return Err(download.abort(stop, staging));
    }

    staging.sync().await.map_err(unwritable(&target))?;
    // The target may have appeared meanwhile.
    check_free(&target, may_replace)?;
    keep_private(&staging.content(), &target).map_err(unwritable(&target))?;
    fs::rename(staging.content(), &target)
        .and_then(|()| staging.remove())
        .map_err(unwritable(&target))?;

    output.show(&Saved {
        path: target.display().to_string(),
        files: download.n_files,
        bytes: bar.position(),
    })?;
    require_exact(includes_until)
}

/// Returns the second argument or the value of `--output`. It is empty if there is neither.
fn given_target<'a>(request: &Request<'a>) -> Result<&'a Path, Failure> {
    match (request.args.get(1), request.flags.string("output")) {
        (Some(target), "") => Ok(Path::new(target)),
        (Some(_), _) => Err(Failure::new(
            "",
            "give the target as an argument or with --output, not both",
        )),
        (None, target) => Ok(Path::new(target)),
    }
}

/// Returns the command that saves `path`, which starts with a CID, where `name` would have been
/// saved. If that place is taken, the command saves it next to it.
fn command_line(path: &str, given: &Path, name: &[u8], is_forced: bool) -> String {
    let mut target = target(given, name).unwrap_or_else(|_| given.to_owned());
    if check_free(&target, is_forced).is_err() {
        target.as_mut_os_string().push(".restored");
    }

    // The name of a file must not act as an option, or stand for standard output.
    if given != Path::new("-") && target.as_os_str().as_bytes().starts_with(b"-") {
        target = Path::new(".").join(target);
    }

    let verb = if is_forced { "get --force" } else { "get" };
    format!("{verb} {path} {}", quote(&target.to_string_lossy()))
}

/// Chooses the path of the download as `cp` does. `name` is untrusted.
fn target(given: &Path, name: &[u8]) -> Result<PathBuf, Failure> {
    if !given.as_os_str().is_empty() && !given.is_dir() {
        let names_file =
            given.file_name().is_some() && !given.as_os_str().as_bytes().ends_with(b"/");
        if !names_file {
            let cause = format!("there is no directory {}", given.display());
            return Err(Failure::new(ERROR_CONTEXT, cause));
        }
        return Ok(given.to_owned());
    }

    if !tree::is_plain(name) {
        let cause = format!(
            "{:?} cannot be the name of a file; give a target",
            String::from_utf8_lossy(name)
        );
        return Err(Failure::new(ERROR_CONTEXT, cause));
    }
    Ok(given.join(OsStr::from_bytes(name)))
}

fn check_free(target: &Path, may_replace: bool) -> Result<(), Failure> {
    match fs::symlink_metadata(target) {
        Ok(existing) if existing.is_dir() || !may_replace => {
            let cause = format!(
                "{} exists; give another target, or use --force if both are files",
                target.display()
            );
            Err(Failure::new(ERROR_CONTEXT, cause))
        }
        // Renaming would replace a device such as /dev/null.
        Ok(existing) if !existing.is_file() && !existing.is_symlink() => Err(Failure::new(
            ERROR_CONTEXT,
            format!("{} is not a regular file; use \"cat\"", target.display()),
        )),
        _ => Ok(()),
    }
}

/// Takes from a downloaded file the permissions that the file it replaces denies to the group and
/// to others.
fn keep_private(content: &Path, target: &Path) -> io::Result<()> {
    let new = fs::symlink_metadata(content)?;
    let Ok(old) = fs::symlink_metadata(target) else {
        return Ok(());
    };

    let mode = new.permissions().mode();
    let denied = !old.permissions().mode() & 0o077;
    if !new.is_file() || !old.is_file() || mode & denied == 0 {
        return Ok(());
    }
    fs::set_permissions(content, fs::Permissions::from_mode(mode & !denied))
}

/// Why a download has ended early.
enum Stop {
    /// The current entry could not be written.
    Unwritable(io::Error),
    Failed(Failure),
}

impl From<io::Error> for Stop {
    fn from(cause: io::Error) -> Self {
        Self::Unwritable(cause)
    }
}

fn is_full(cause: &io::Error) -> bool {
    matches!(
        cause.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

struct Download<'a> {
    tree: Tree,
    blocks: BlockStream,
    saver: Saver,
    journal: Journal,
    target: &'a Path,
    /// Its position is the number of bytes on disk.
    bar: &'a ProgressBar,
    n_entries: usize,
    n_files: usize,
}

impl Download<'_> {
    async fn run(&mut self) -> Result<(), Stop> {
        while let Some(step) = self
            .tree
            .next()
            .await
            .map_err(|cause| self.refusal(&cause))?
        {
            self.save(step).await?;
        }
        self.close(0)
    }

    /// Returns the failure for a download that has stopped. Keeps the staging directory if a later
    /// run can resume from it, and otherwise removes it.
    fn abort(&self, stop: Stop, staging: Staging) -> Failure {
        let has_progress = staging.is_resumed || self.bar.position() > 0;
        let advice = format!(
            "; run the command again to resume, or remove {}",
            staging.directory.display()
        );

        match stop {
            Stop::Failed(Failure::Call(error))
                if has_progress && !matches!(error.code, 400 | 410) =>
            {
                return local_failure(&self.doing(), &error, &advice);
            }
            Stop::Unwritable(cause) if has_progress && is_full(&cause) => {
                let path = self.shown_path();
                let cause = format!("writing {}: {}{advice}", path.display(), error_text(&cause));
                return Failure::new(ERROR_CONTEXT, cause);
            }
            _ => {}
        }

        // The first error is the one to report.
        let _ = staging.remove();
        match stop {
            Stop::Failed(Failure::Call(error)) => {
                local_failure(&self.doing(), &error, "; nothing was saved")
            }
            Stop::Failed(other) => other,
            Stop::Unwritable(cause) => unwritable(&self.shown_path())(cause),
        }
    }

    /// Finishes earlier entries, whose errors must not name the current one.
    fn close(&mut self, depth: usize) -> Result<(), Stop> {
        self.saver.close(depth).map_err(|cause| {
            if is_full(&cause) {
                Stop::Unwritable(cause)
            } else {
                Stop::Failed(unwritable(self.target)(cause))
            }
        })
    }

    /// Finishes the entries that precede the entry `name`, and makes it the current one.
    fn begin_entry(&mut self, depth: usize, name: &[u8]) -> Result<(), Stop> {
        self.n_entries += 1;
        if depth > 0 && !tree::is_plain(name) {
            return Err(self.refusal(&"it has a name that is not safe to create"));
        }
        if self.n_entries > MAX_ENTRIES {
            return Err(self.refusal(
                &"it exceeds the limit of two million entries, so get the subdirectories",
            ));
        }

        self.close(depth)?;
        self.saver.select(name);
        Ok(())
    }

    /// Saves one block. It comes from an earlier run, from its inlined CID, or from the peer.
    async fn save(&mut self, step: Step) -> Result<(), Stop> {
        if let Some((depth, name)) = &step.entry {
            self.begin_entry(*depth, name)?;
        }

        let mut replayed = None;
        if self.saver.is_replaying && step.inlined.is_none() {
            replayed = self
                .journal
                .replay(&step.cid, |buffer| self.saver.read_leftover(buffer));
            if replayed.is_none() {
                self.journal.end_replay()?;
                self.saver.end_replay()?;
            }
        }

        let is_saved = replayed.is_some();
        let block = match replayed.or_else(|| step.inlined.clone()) {
            Some(block) => block,
            None => self
                .blocks
                .next(step.cid, self.tree.position())
                .await
                .map_err(|error| Stop::Failed(error.into()))?,
        };

        let part = self
            .tree
            .accept(&step, block)
            .await
            .map_err(|cause| self.refusal(&cause))?;
        if let Some(entry) = &part.entry {
            self.saver.create(entry)?;
            self.n_files += usize::from(entry.kind == EntryKind::File);
        }

        self.saver.append(&part.content, is_saved)?;
        if !is_saved && step.inlined.is_none() {
            self.journal.append(&part)?;
        }
        self.bar.inc(part.content.len() as u64);
        Ok(())
    }

    /// Returns the path that the current entry will have.
    fn shown_path(&self) -> PathBuf {
        match self.tree.path() {
            [] => self.target.to_owned(),
            below => OsStr::from_bytes(&[self.target.as_os_str().as_bytes(), b"/", below].concat())
                .into(),
        }
    }

    fn doing(&self) -> String {
        format!("{ERROR_CONTEXT} {:?}", self.shown_path())
    }

    fn refusal(&self, fault: &dyn std::fmt::Display) -> Stop {
        Stop::Failed(Failure::new(
            &self.doing(),
            format!("{fault}; nothing was saved"),
        ))
    }
}

fn unwritable(path: &Path) -> impl Fn(io::Error) -> Failure {
    move |cause| {
        Failure::new(
            ERROR_CONTEXT,
            format!("writing {}: {}", path.display(), error_text(&cause)),
        )
    }
}

impl Text for Saved {
    fn text(&self, _: Time, out: &mut Lines) {
        let files = counted(self.files, "file", "files");
        out.line(format_args!(
            "Saved {files} ({}) to {}",
            out.size(self.bytes),
            self.path
        ));
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let row = vec![
            Cell::text(&self.path),
            Cell::number(self.files),
            Cell::Bytes(self.bytes),
        ];
        Some(Rows::one(&["saved", "files", "size"], row))
    }

    fn table(&self, _: bool) -> Option<Rows> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacement_of_a_private_file_is_private() {
        let root = tempfile::tempdir().unwrap();
        let [content, old] = [("content", 0o755), ("old", 0o640)].map(|(name, mode)| {
            let path = root.path().join(name);
            fs::write(&path, name).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
            path
        });
        for (replaced, expected) in [(root.path().join("absent"), 0o755), (old, 0o740)] {
            keep_private(&content, &replaced).unwrap();
            assert_eq!(
                fs::metadata(&content).unwrap().permissions().mode() & 0o777,
                expected
            );
        }
    }

    #[test]
    fn suggested_target_is_no_option() {
        let line = command_line("CID", Path::new(""), b"--force", false);
        assert_eq!(line, "get CID ./--force");
    }
}
