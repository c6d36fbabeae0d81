//! The `ls`, `cat`, `get` and `share` commands, which reach stored content through the REST API.

mod blocks;
mod get;
mod journal;
mod saver;
mod share;
mod staging;
mod transfer;
pub(super) mod tree;

use std::ffi::OsStr;

use args::declare::command;
use args::exit;
use args::table::{Argument, Command, Flag};
use cluster_client as client;
use cluster_types::go::time::Time;
use cluster_types::values::format_size;
use cluster_types::{ContentEntry, FileKind};
use futures::{StreamExt as _, TryStreamExt as _};

pub(super) use self::get::get;
pub(super) use self::share::{share, share_command};
use self::transfer::Transfer;
use self::tree::Node;
use super::folders::source::require_exact;
use super::folders::{listing, moment};
use super::lookup::located::{self, Located};
use super::lookup::names;
use super::output::format::{Lines, Text};
use super::output::{Failure, Output};
use super::pinset::{file_info, owners};
use super::request::Request;
use crate::answer::{Cell, Rows};

pub(super) fn ls_command() -> Command {
    command(
        "ls",
        "[<CID|name>[/path]]",
        "List what is stored, or a stored directory",
        "
Without an argument, it lists each folder, site and pin with its CID, kind, size, date
and names. With one, it lists the entries of that directory.

The name can be that of a folder, a site or a pin, or of the file or directory that
was added. FOLDER@3 is version 3 of a folder. If several pins have the same name, give
the CID. The date of a pin is when it was last pinned or restored.
",
        [
            vec![
                Flag::bool("recursive, r", "list subdirectories too"),
                moment::flag(),
            ],
            owners::flags(),
        ]
        .concat(),
    )
    .taking(&[Argument::Content])
}

pub(super) fn cat_command() -> Command {
    command(
        "cat",
        "<CID|name>[/path]",
        "Print a stored file",
        "
Writes the file to standard output, and errors to standard error. On a terminal,
control characters are escaped. The names are those that \"ls\" accepts.
",
        vec![moment::flag()],
    )
    .taking(&[Argument::Content])
}

pub(super) fn get_command() -> Command {
    command(
        "get",
        "<CID|name>[/path] [target]",
        "Download a stored file or directory",
        "
Saves the content as the target, or in it if the target is a directory. The default
is the current directory, and - is standard output. The names are those that \"ls\"
accepts. Permissions and times are restored if \"add\" has stored them, with
--preserve-mode and --preserve-mtime.

The target appears only when it is complete. If the download is interrupted, run the
same command again to resume it.
",
        vec![
            Flag::string(
                "output, o",
                "the target, in place of the second argument",
                "",
            ),
            Flag::bool(
                "force",
                "let a file replace an existing file; does not apply to directories",
            ),
            moment::flag(),
        ],
    )
    .taking(&[Argument::Content, Argument::Local])
}

/// Runs the `ls` command.
pub(super) async fn ls(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let argument = request.args.first().map_or(OsStr::new("/"), |it| it);
    if argument == "/" && !request.flags.bool("recursive") && !request.flags.is_set("at") {
        return file_info::list_stored(request, output).await;
    }
    if owners::are_requested(request.flags) {
        let cause =
            "--owner and --owners apply to the list of all pins; \"why\" shows who needs one";
        return Err(Failure::new("reading the arguments", cause));
    }

    if listing::ls(request, argument, output).await? {
        return Ok(());
    }

    let verb = if request.flags.bool("recursive") {
        "ls -r"
    } else {
        "ls"
    };
    let command = |path: &str, _: &[u8]| format!("{verb} {path}");
    let (path, name) = names::pinned_path(&request.client, argument, command, output).await?;
    let entry = request.client.content_stat(&path).await?;
    if entry.kind != FileKind::Directory {
        let named = ContentEntry::new(&name, entry.cid, entry.kind, entry.size);
        return output.show(&ContentEntry {
            name: named.name,
            segment: named.segment,
            ..entry
        });
    }

    if !request.flags.bool("recursive") {
        return output
            .stream(request.client.content_list(&path).await?)
            .await;
    }

    let entries = tree::walk(request.client.clone(), path).map_ok(Node::with_path);
    output.stream(entries.boxed()).await
}

/// Runs the `cat` command.
pub(super) async fn cat(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let printed = async {
        let found = source(request, 1, |path, _| format!("cat {path}"), output).await?;
        let mut transfer = Transfer::new(&request.client, found.path);
        // The bytes of a character or a line that the next piece completes.
        let mut rest = Vec::new();
        while let Some(piece) = transfer.next().await? {
            output.content(&mut rest, Some(&piece))?;
        }
        output.content(&mut rest, None)?;
        require_exact(found.includes_until)
    };

    printed.await.map_err(|failure| match failure {
        // On standard output, the error would pass for content.
        Failure::Call(error) => local_failure("reading the file", &error, ""),
        other => other,
    })
}

/// Resolves the first of at most `max_args` arguments, as of `--at` if that is given. `command` is
/// that of [`names::pinned_path`].
async fn source(
    request: &Request<'_>,
    max_args: usize,
    command: impl FnOnce(&str, &[u8]) -> String,
    output: &mut Output<'_>,
) -> Result<Located, Failure> {
    match request.args {
        [text, ..] if !text.is_empty() && request.args.len() <= max_args => {
            let at = moment::of(request.flags)?;
            located::locate(&request.client, text, at, command, output).await
        }
        _ => Err(Failure::new(
            "",
            "give one CID or name, with a path if you like; \"ls\" lists what is stored",
        )),
    }
}

/// Converts the failure of a call to one that is printed on standard error, with the same exit
/// code.
fn local_failure(doing: &str, error: &client::Error, advice: &str) -> Failure {
    let code = if error.code == 0 { 1 } else { 2 };
    let line = exit::Failure::new(doing, format!("{error}{advice}")).with_code(code);
    Failure::CallAsLine(line, error.kind.clone())
}

impl Text for ContentEntry {
    fn text(&self, _: Time, out: &mut Lines) {
        out.line(format_args!(
            "{} | {} | {} | {}",
            self.cid,
            self.kind.as_str(),
            format_size(self.size),
            label(self)
        ));
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let row = vec![
            Cell::Cid(self.cid),
            Cell::text(self.kind.as_str()),
            Cell::Bytes(self.size),
            Cell::text(label(self)),
        ];
        Some(Rows::one(&["cid", "kind", "size", "name"], row))
    }

    fn table(&self, _: bool) -> Option<Rows> {
        Some(table(self, None))
    }
}

/// Returns the row of an entry for a terminal.
pub(super) fn table(entry: &ContentEntry, changed_at: Option<Time>) -> Rows {
    let mut name = label(entry);
    if entry.kind == FileKind::Directory {
        name.push('/');
    }
    let size = match entry.kind {
        FileKind::Unknown => Cell::text("not stored"),
        _ => Cell::Bytes(entry.size),
    };

    let changed = changed_at.map_or(Cell::Empty, Cell::local_time);
    let row = vec![Cell::text(name), size, changed, Cell::Cid(entry.cid)];
    Rows::one(&["name", "size", "changed", "cid"], row)
}

fn label(entry: &ContentEntry) -> String {
    match entry.target_bytes() {
        Some(target) => format!("{} -> {}", entry.name, String::from_utf8_lossy(&target)),
        None => entry.name.clone(),
    }
}
