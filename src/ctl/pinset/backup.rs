//! The `backup` command: saves the pinset of a running peer to a file.

use std::io::Write as _;
use std::path::Path;

use args::declare::command;
use args::overwrite::{self, Format};
use args::table::{Argument, Command, Flag};
use cluster_types::backup::{Verifier, may_hold_pins};
use cluster_types::file::AtomicFile;
use cluster_types::go::system::error_text;
use cluster_types::text::counted;
use cluster_types::text::one_line;
use futures::StreamExt as _;

use crate::output::{Failure, Output};
use crate::request::Request;

const ERROR_CONTEXT: &str = "making the backup";

const UNSUPPORTED: &str = "this peer does not offer backups: it runs the Go implementation. \
    Contact another peer, or stop this one and run `ipfs-cluster-service state export -f FILE`";

const NO_CONTENT: &str =
    "Note: a backup saves no content, only the list of pins. \"archive create\" saves both.";

/// Advice for a user who names the data to save, as with restic.
const TO_SAVE_FILES: &str = "\"backup\" writes the list of pins into the file that you name. To \
    store your files in the cluster, use \"add -r PATH\". To save the cluster with its content, \
    use \"archive create\".";

/// Declares the `backup` command.
pub(crate) fn backup_command() -> Command {
    command(
        "backup",
        "<file>",
        "Save the pinset, without content, to a file",
        "
Saves the pinset of the contacted peer, as it was at one point in time, while the peer
keeps running. An existing file is replaced only by a complete backup. If the pinset is
empty, a file that may hold pins is replaced only with --allow-empty. A file that is
neither a backup nor an export is replaced only with --force.

A backup has no content: it lists the pins, but cannot bring back their files. To save
both, use \"archive create\".

If the peer cannot confirm that it has every acknowledged change, for example without
a majority of the peers, the backup is saved with a warning on standard error.

Restore it with \"ipfs-cluster-service state import <file>\".
",
        vec![
            Flag::bool(
                "allow-empty",
                "replace the file even if the pinset is empty",
            ),
            Flag::bool("force", "replace the file even if it is not a list of pins"),
        ],
    )
    .taking(&[Argument::Local])
}

/// Runs the `backup` command.
pub(crate) async fn backup(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let path = match request.args {
        [path] if !path.is_empty() && path != "-" => Path::new(path),
        _ => return Err(Failure::new("", "backup takes the name of one file")),
    };

    check_target(path, request.flags.bool("force"))?;

    let unwritable = |cause| {
        Failure::new(
            ERROR_CONTEXT,
            format!("writing {}: {}", path.display(), error_text(&cause)),
        )
    };
    let mut file = AtomicFile::create_private(path).map_err(unwritable)?;

    let mut lines = request.client.backup();
    let mut verifier = Verifier::default();
    while let Some(line) = lines.next().await {
        let line = line.map_err(|error| match error.code {
            404 => Failure::new(ERROR_CONTEXT, UNSUPPORTED),
            _ => error.into(),
        })?;
        verifier
            .check(line.as_bytes())
            .map_err(|cause| Failure::new(ERROR_CONTEXT, cause))?;
        file.write_all(line.as_bytes())
            .and_then(|()| file.write_all(b"\n"))
            .map_err(unwritable)?;
    }

    let summary = verifier
        .finish()
        .map_err(|cause| Failure::new(ERROR_CONTEXT, cause))?;
    if summary.n_pins == 0 && !request.flags.bool("allow-empty") && may_hold_pins(path) {
        let cause = format!(
            "the pinset is empty, so {} was not replaced; choose another file, or use \
             --allow-empty",
            path.display()
        );
        return Err(Failure::new(ERROR_CONTEXT, cause));
    }
    file.commit().map_err(unwritable)?;

    for warning in [&summary.warning, &summary.note] {
        if !warning.is_empty() {
            output.note(&format!("Warning: {}", one_line(warning)));
        }
    }
    output.inform(NO_CONTENT);
    let pins = counted(summary.n_pins, "pin", "pins");
    output.print_summary(&format!("Saved {pins} to {}", path.display()))
}

/// Fails if `path` is the user's own data, and not a place for a backup.
fn check_target(path: &Path, is_forced: bool) -> Result<(), Failure> {
    let refusal = |cause| Failure::new(ERROR_CONTEXT, format!("{cause}. {TO_SAVE_FILES}"));
    if path.is_dir() {
        return Err(refusal(format!("{} is a directory", path.display())));
    }

    overwrite::check(path, Format::Pinset, is_forced).map_err(refusal)
}
