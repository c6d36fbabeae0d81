//! The commands `mkdir`, `cp` and `mv`.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use args::declare::command;
use args::table::{Argument, Command, Flag};
use cluster_client::RestClient;
use cluster_types::byte_text::{from_bytes, printable};
use cluster_types::go::time::Time;
use cluster_types::{FileKind, FolderMoment, TreeChange, TreeRequest, parse_cid};

use super::path::{self, KnownFolders, Place};
use super::source::{self, Source};
use super::{moment, report};
use crate::lookup::names::{self, Lookup, NameError};
use crate::output::{Failure, Output};
use crate::request::Request;

pub(crate) fn mkdir_command() -> Command {
    command(
        "mkdir",
        "<folder>[/path]...",
        "Create a folder, or a directory in one",
        "\nMissing parent directories are created too.\n",
        vec![Flag::bool("parents, p", "do not fail if it exists already")],
    )
    .taking(&[Argument::Content])
}

pub(crate) fn cp_command() -> Command {
    command(
        "cp",
        "<CID|name>[/path]... <folder>[/path]",
        "Copy stored content into a folder",
        "
A copy takes no space. The source can be in any folder or pin, or a CID that the
cluster can fetch. \"put\" copies from this machine, and \"get\" to it.

  cp --at 2d papers/a.txt papers/    brings back a file of two days ago
",
        vec![
            Flag::bool("recursive, r", "copy directories"),
            moment::flag(),
        ],
    )
    .taking(&[Argument::Content])
}

pub(crate) fn mv_command() -> Command {
    command(
        "mv",
        "<folder[/path]|pin>... <folder>[/path]",
        "Move or rename files, directories and folders",
        "
If the target is a directory or ends with a slash, the sources go into it. A file
keeps its versions, also in another folder. It replaces a file of the same name,
which goes to the trash.

  mv papers thesis         renames a folder
  mv report.pdf papers/    moves a pin from \"add\" into a folder
",
        vec![
            Flag::bool("no-clobber, n", "fail if a file would be replaced"),
            Flag::bool(
                "force",
                "rename a folder even if a host, a key or a token publishes one of the names",
            ),
        ],
    )
    .taking(&[Argument::Content])
}

/// Runs the `mkdir` command.
pub(crate) async fn mkdir(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    if request.args.is_empty() {
        return Err(Failure::new("", "usage: mkdir FOLDER[/PATH]..."));
    }

    let may_exist = request.flags.bool("parents");
    let mut changes = Vec::new();
    for argument in request.args {
        let Place { path } = Place::parse(argument)?;
        changes.push(TreeChange::Mkdir { path, may_exist });
    }

    let wanted = TreeRequest::new(changes);
    report::changes(&request.client.change_tree(&wanted, None).await?, output)
}

/// Runs the `cp` command.
pub(crate) async fn cp(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let client = &request.client;
    let (sources, target) = sources_and_target(request, "cp")?;
    let at = moment::of(request.flags)?;
    let to = target.as_target(sources.len());
    let goes_to_top = goes_to_top(request);
    let becomes_folder = goes_to_top || target.is_new_name(client).await? && sources.len() == 1;

    let mut changes = Vec::new();
    let mut includes_until = None;
    for argument in sources {
        let found = Original::find(client, argument, at, &to, output).await;
        if found.is_err() {
            note_if_local(argument, output);
        }

        let mut original = found?;
        if original.is_directory && !request.flags.bool("recursive") {
            let cause = format!("{argument:?} is a directory; copy it with \"cp -r\"");
            return Err(Failure::new("", cause));
        }
        if goes_to_top && !original.is_directory {
            return Err(path::file_at_top(argument));
        }
        if becomes_folder && original.is_directory || argument.as_encoded_bytes().ends_with(b"/.") {
            original.take_entries();
        }

        includes_until = includes_until.max(original.includes_until);
        changes.push(original.change);
    }

    let wanted = TreeRequest::new(changes);
    report::changes(&client.change_tree(&wanted, None).await?, output)?;
    source::require_exact(includes_until)
}

/// Runs the `mv` command.
pub(crate) async fn mv(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let client = &request.client;
    let (sources, target) = sources_and_target(request, "mv")?;
    let replace = !request.flags.bool("no-clobber");

    if goes_to_top(request) && source::is_folder(client, &target.path).await? {
        let cause = format!("there is a folder {:?} already", printable(&target.path));
        return Err(Failure::new("", cause));
    }

    // The peer knows whether a single source renames a folder, or becomes one.
    let mut folders = KnownFolders::default();
    let mut changes = Vec::new();
    let mut may_be_new = goes_to_top(request);
    for argument in sources {
        let place = folders.place_of(client, argument).await?;
        may_be_new |=
            sources.len() == 1 && place.as_ref().is_some_and(|it| !it.path.ends_with("/."));
        let to = if may_be_new {
            target.path.clone()
        } else {
            target.as_target(sources.len())
        };

        changes.push(match place {
            Some(Place { path: from }) => TreeChange::Move { from, to, replace },
            None => move_of_pin(client, argument, to, replace, output).await?,
        });
    }

    if !may_be_new && target.is_new_name(client).await? {
        let mut cause = target.absence();
        if matches!(changes[..], [TreeChange::MovePin { .. }]) {
            cause.push_str(". To rename a pin, run \"pin edit --name NEW NAME\"");
        }
        return Err(Failure::new("", cause));
    }

    let mut wanted = TreeRequest::new(changes);
    wanted.force = request.flags.bool("force");
    report::changes(&client.change_tree(&wanted, None).await?, output)
}

/// Returns the change that moves the pin with a CID or a name.
async fn move_of_pin(
    client: &RestClient,
    argument: &OsStr,
    to: String,
    replace: bool,
    output: &mut Output<'_>,
) -> Result<TreeChange, Failure> {
    let text = argument.to_string_lossy();
    let given_cid = parse_cid(&text).ok();
    let found = match given_cid {
        Some(cid) => Ok(Some(cid)),
        None => names::find_pin(client, &text, Lookup::Removal, output).await,
    };

    let cid = match found {
        Ok(Some(cid)) => cid,
        Ok(None) => {
            note_if_local(argument, output);
            let cause = format!(
                "{argument:?} is neither in a folder nor a pin; \"cp\" copies a part of a pin"
            );
            return Err(Failure::new("", cause));
        }
        Err(NameError::Ambiguous(failure) | NameError::Other(failure)) => return Err(failure),
    };

    let name = if given_cid.is_some() || text.contains('…') {
        String::new()
    } else {
        names::stored_spelling(&names::names_of(client, cid).await?, &text)
    };
    Ok(TreeChange::MovePin {
        cid,
        name,
        to,
        replace,
    })
}

fn goes_to_top(request: &Request<'_>) -> bool {
    request
        .args
        .last()
        .is_some_and(|target| path::is_top(target))
}

fn note_if_local(argument: &OsStr, output: &mut Output<'_>) {
    if Path::new(argument).exists() {
        output.note(&format!(
            "{argument:?} is on this machine. To upload it, use \"put\"."
        ));
    }
}

fn sources_and_target<'a>(
    request: &Request<'a>,
    verb: &str,
) -> Result<(&'a [OsString], Place), Failure> {
    let Some((target, sources @ [_, ..])) = request.args.split_last() else {
        let usage = format!("usage: {verb} SOURCE... FOLDER[/PATH]");
        return Err(Failure::new("", usage));
    };

    if Path::new(target).starts_with(".") || Path::new(target).starts_with("..") {
        let cause = format!("{target:?} is no folder; to copy to this machine, use \"get\"");
        return Err(Failure::new("", cause));
    }
    Ok((sources, Place::parse_target(target, sources)?))
}

/// A source of `cp`.
struct Original {
    /// The change that copies it.
    change: TreeChange,
    /// Whether it is known to be a directory.
    is_directory: bool,
    includes_until: Option<Time>,
}

impl Original {
    async fn find(
        client: &RestClient,
        argument: &OsStr,
        at: Option<FolderMoment>,
        to: &str,
        output: &mut Output<'_>,
    ) -> Result<Self, Failure> {
        let to = to.to_owned();
        if let Some(source) = Source::parse(argument, at)?
            && let Some(item) = source.resolve(client).await?
        {
            let at = source.at.map(|at| at.to_string()).unwrap_or_default();
            let from = source.path;
            return Ok(Self {
                change: TreeChange::Copy { from, to, at },
                is_directory: item.entry.kind == FileKind::Directory,
                includes_until: item.includes_until,
            });
        }

        let command = |path: &str, _: &[u8]| format!("cp {path} TARGET");
        let (path, name) = names::pinned_path(client, argument, command, output).await?;
        let name = from_bytes(&name);

        // The cluster may still have to fetch a bare CID.
        let (cid, is_directory) = if path.segments.is_empty() && parse_cid(&name).is_ok() {
            (path.root, false)
        } else {
            let entry = client.content_stat(&path).await?;
            (entry.cid, entry.kind == FileKind::Directory)
        };
        Ok(Self {
            change: TreeChange::Link { cid, name, to },
            is_directory,
            includes_until: None,
        })
    }

    /// Copies the entries of the directory in place of the directory.
    fn take_entries(&mut self) {
        match &mut self.change {
            TreeChange::Copy { from, .. } if !from.ends_with("/.") => {
                *from = format!("{}/.", from.trim_end_matches('/'));
            }
            TreeChange::Link { name, .. } => ".".clone_into(name),
            _ => {}
        }
    }
}
