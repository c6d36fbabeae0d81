//! The commands `mkdir`, `cp` and `mv`.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use args::declare::command;
use args::table::{Argument, Command, Flag};
use cluster_types::{Cid, FileKind, FolderChange, FolderRequest, parse_cid};

use super::path::Place;
use super::{history, report};
use crate::content;
use crate::lookup::names;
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
            history::at_flag(),
        ],
    )
    .taking(&[Argument::Content])
}

pub(crate) fn mv_command() -> Command {
    command(
        "mv",
        "<folder>/<path>... <folder>[/path]",
        "Move or rename in folders",
        "
If the target is a directory or ends with a slash, the sources go into it. A file
replaces a file, and \"versions\" lists what was there before.
",
        vec![],
    )
    .taking(&[Argument::Content])
}

/// The changes of a command, which make one version of each folder.
#[derive(Default)]
pub(super) struct Batches(BTreeMap<String, Vec<FolderChange>>);

impl Batches {
    pub(super) fn push(&mut self, folder: &str, change: FolderChange) {
        self.0.entry(folder.to_owned()).or_default().push(change);
    }

    pub(super) async fn send(
        self,
        request: &Request<'_>,
        output: &mut Output<'_>,
    ) -> Result<(), Failure> {
        for (folder, changes) in self.0 {
            let wanted = FolderRequest::new(changes);
            let changed = request.client.send_changes(&folder, &wanted, None).await?;
            report(&changed, output)?;
        }
        Ok(())
    }
}

/// Runs the `mkdir` command.
pub(crate) async fn mkdir(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    if request.args.is_empty() {
        return Err(Failure::new("", "usage: mkdir FOLDER[/PATH]..."));
    }

    let mut batches = Batches::default();
    for argument in request.args {
        let Place { folder, path, .. } = Place::parse(argument)?;
        let may_exist = request.flags.bool("parents");
        batches.push(&folder, FolderChange::Mkdir { path, may_exist });
    }
    batches.send(request, output).await
}

/// Runs the `cp` command.
pub(crate) async fn cp(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let (sources, target) = sources_and_target(request, "cp")?;
    let to = target.as_target(sources.len());
    let becomes_folder = target.is_new_name(&request.client).await? && sources.len() == 1;

    let mut batches = Batches::default();
    for argument in sources {
        let source = Source::find(request, argument, output).await?;
        if source.is_directory && !request.flags.bool("recursive") {
            let cause = format!("{argument:?} is a directory; copy it with \"cp -r\"");
            return Err(Failure::new("", cause));
        }

        let in_same_folder = Place::parse(argument)
            .ok()
            .filter(|place| place.folder == target.folder && !request.flags.is_set("at"));
        let change = match in_same_folder {
            Some(Place { path, .. }) => FolderChange::Copy {
                from: path,
                to: to.clone(),
            },
            None if becomes_folder && source.is_directory => source.entries().link(&to),
            None => source.link(&to),
        };
        batches.push(&target.folder, change);
    }
    batches.send(request, output).await
}

/// Runs the `mv` command. What goes to another folder is removed only once that has it.
pub(crate) async fn mv(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let (sources, target) = sources_and_target(request, "mv")?;
    let to = target.as_target(sources.len());

    let mut arrivals = Batches::default();
    let mut removals = Batches::default();
    for argument in sources {
        let place = movable(request, argument).await?;
        if place.folder == target.folder {
            let change = FolderChange::Move {
                from: place.path,
                to: to.clone(),
            };
            arrivals.push(&target.folder, change);
            continue;
        }

        let source = Source::find(request, argument, output).await?;
        let removal = FolderChange::Remove {
            path: place.path,
            recursive: true,
            expect: source.cid.to_string(),
        };
        removals.push(&place.folder, removal);
        arrivals.push(&target.folder, source.link(&to));
    }

    if target.is_new_name(&request.client).await? {
        let folder = &target.folder;
        let cause = format!("there is no folder {folder:?}; to create it, write {folder}/");
        return Err(Failure::new("", cause));
    }
    arrivals.send(request, output).await?;
    removals.send(request, output).await
}

/// Parses a source of `mv`, which must be inside a folder.
async fn movable(request: &Request<'_>, argument: &OsStr) -> Result<Place, Failure> {
    if let Ok(place) = Place::parse(argument)
        && names::published(&request.client, &place.folder)
            .await?
            .is_some()
    {
        if !place.is_top() {
            return Ok(place);
        }

        let folder = place.folder;
        let cause = format!(
            "a folder keeps its name; \"cp -r {folder} NEW\" copies it without its history, and \
             \"names rm {folder}\" removes it"
        );
        return Err(Failure::new("", cause));
    }

    let cause = format!(
        "{argument:?} is not in a folder; \"cp\" copies a pin into one, and \"pin edit --name NEW \
         NAME\" renames a pin"
    );
    Err(Failure::new("", cause))
}

fn sources_and_target<'a>(
    request: &Request<'a>,
    verb: &str,
) -> Result<(&'a [OsString], Place), Failure> {
    match request.args {
        [_, .., target] if target.as_encoded_bytes().starts_with(b".") => {
            let cause = format!("{target:?} is no folder; to copy to this machine, use \"get\"");
            Err(Failure::new("", cause))
        }
        [sources @ .., target] if !sources.is_empty() => Ok((sources, Place::parse(target)?)),
        _ => {
            let usage = format!("usage: {verb} SOURCE... FOLDER[/PATH]");
            Err(Failure::new("", usage))
        }
    }
}

/// Content that is copied by its CID.
struct Source {
    cid: Cid,
    /// Its name in the target, or `.` for its entries.
    name: String,
    /// Whether it is known to be a directory.
    is_directory: bool,
}

impl Source {
    async fn find(
        request: &Request<'_>,
        argument: &OsStr,
        output: &mut Output<'_>,
    ) -> Result<Self, Failure> {
        let command = |path: &str, _: &[u8]| format!("cp {path} TARGET");
        let located = content::locate(request, argument, command, output).await;
        if located.is_err() && Path::new(argument).exists() {
            output.note(&format!(
                "{argument:?} is on this machine. To upload it, use \"put\"."
            ));
        }
        let (path, name) = located?;

        let name = String::from_utf8(name)
            .map_err(|_| Failure::new("", format!("{argument:?} is not UTF-8")))?;
        let mut source = Self {
            cid: path.root,
            name,
            is_directory: false,
        };

        // The cluster may still have to fetch a bare CID.
        if !path.segments.is_empty() || parse_cid(&source.name).is_err() {
            let entry = request.client.content_stat(&path).await?;
            source.cid = entry.cid;
            source.is_directory = entry.kind == FileKind::Directory;
        }

        if argument.as_encoded_bytes().ends_with(b"/.") {
            Ok(source.entries())
        } else {
            Ok(source)
        }
    }

    fn entries(self) -> Self {
        Self {
            name: ".".to_owned(),
            ..self
        }
    }

    fn link(self, to: &str) -> FolderChange {
        FolderChange::Link {
            cid: self.cid,
            name: self.name,
            to: to.to_owned(),
        }
    }
}
