//! The `put` command, which uploads files into a folder.

use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;

use args::declare::command;
use args::table::{Argument, Command, Flag, Values};
use cluster_client::RestClient;
use cluster_types::byte_text::{from_bytes, printable};
use cluster_types::go::size;
use cluster_types::text::counted;
use cluster_types::{MAX_KEEP, TreeChange, TreeRequest};

use super::add::{parameters, progress_bar, sources};
use super::closing::explain_failure_in_folder;
use super::files::Files;
use crate::folders::path::{self, Place};
use crate::folders::report;
use crate::output::{Failure, Output};
use crate::request::Request;

/// The flags that `put` shares with `add`.
const SHARED_FLAGS: [&str; 16] = [
    "recursive",
    "quieter",
    "hidden",
    "exclude",
    "preserve-mode",
    "preserve-mtime",
    "stdin-name",
    "layout",
    "chunker",
    "raw-leaves",
    "cid-version",
    "hash",
    "replication",
    "replication-min",
    "replication-max",
    "allocations",
];

/// Declares the `put` command.
pub(crate) fn put_command(add: Command) -> Command {
    let mut flags = add.flags;
    flags.retain(|flag| SHARED_FLAGS.contains(&flag.name()));
    flags.push(Flag::int(
        "keep",
        "Versions to keep from now on, or 0 to keep them by age. Default: as before",
        0,
    ));

    command(
        "put",
        "<path>... <folder>[/path]",
        "Upload files into a folder",
        "
Copies files from this machine as cp does, and makes the next version of the folder.
A missing folder or directory is created. If the target is a directory or ends with
a slash, the files go into it. DIRECTORY/. stands for what is in a directory.

  put a.pdf b.pdf papers/2027/
  put -r photos/. albums/summer

In a private cluster, hidden files are copied too. In a public cluster and into a
site, they need a decision: --hidden includes them, and --hidden=false skips them.

A replaced or removed file can be brought back for 30 days: see \"versions\".
",
        flags,
    )
    .taking(&[Argument::Locals, Argument::Target])
}

/// Runs the `put` command.
pub(crate) async fn put(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let flags = request.flags;
    let Some((target, paths @ [_, ..])) = request.args.split_last() else {
        let usage = "usage: put PATH... FOLDER[/PATH], as in: put a.pdf papers/";
        return Err(Failure::new("", usage));
    };
    let goes_to_top = path::is_top(target);
    if let Some(file) = paths
        .iter()
        .find(|it| goes_to_top && Path::new(it).is_file())
    {
        return Err(path::file_at_top(file));
    }
    let target = Place::parse_target(target, paths)?;
    check_paths(paths)?;

    let upload = Request {
        client: request.client.clone(),
        flags,
        args: paths,
    };
    let (params, mut query) = parameters(&upload)?;
    query.set("wrap-with-directory", "false");

    let mut files = sources(&upload, &params).await?;
    files
        .follow_links()
        // A link has become a directory, which other patterns match.
        .and_then(|()| files.exclude(flags.list("exclude")))
        .map_err(|cause| Failure::new("", cause))?;

    if !flags.is_set("hidden") {
        decide_on_hidden(&request.client, target.folder(), &mut files).await?;
    }
    files
        .check_names()
        .map_err(|cause| Failure::new("", cause))?;

    let becomes_folder = goes_to_top || target.is_new_name(&request.client).await?;
    let mut wanted = TreeRequest::new(vec![TreeChange::Put {
        from: part_to_copy(paths, &files, becomes_folder),
        to: target.as_target(paths.len()),
    }]);
    wanted.keep = keep(flags)?;
    wanted.options = params.options;

    let tally = Arc::clone(&files.tally);
    let shows_progress = output.wants_progress() && !flags.bool("quieter");
    let bar = shows_progress.then(|| progress_bar(files.local_bytes()));
    if let Some(bar) = &bar {
        output.show_progress(bar);
        files = files.with_progress(bar.clone());
    }

    let changed = request
        .client
        .change_tree(&wanted, Some((query, Box::new(files))))
        .await;
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
    let changed = changed.map_err(explain_failure_in_folder)?;

    let tally = std::mem::take(&mut *tally.lock());
    for note in tally.notes() {
        output.note(&note);
    }
    if flags.bool("quieter") {
        for folder in &changed.folders {
            output.record(folder, &folder.version.cid.to_string())?;
        }
        return Ok(());
    }

    report::changes(&changed, output)?;
    if output.is_for_person() {
        let files = counted(tally.n_files, "file", "files");
        output.inform(&format!("Stored {files} ({}).", size::bytes(tally.n_bytes)));
    }
    Ok(())
}

/// Includes hidden files if no stranger can read the folder. Otherwise it fails if there are any,
/// because skipping them would lose them, and storing them could publish a secret.
async fn decide_on_hidden(
    client: &RestClient,
    folder: &str,
    files: &mut Files,
) -> Result<(), Failure> {
    let skipped = files.find_skipped();
    let Some(path) = skipped.map_err(|cause| Failure::new("", cause.message))? else {
        return Ok(());
    };

    let is_private = match client.is_private().await {
        // A token that is limited to published names may not ask.
        Err(error) if error.code == 403 => false,
        is_private => is_private?,
    };
    let reason = if !is_private {
        "this cluster may be public".to_owned()
    } else if client.serves_as_site(folder).await? {
        format!("{} is served as a site", printable(folder))
    } else {
        files.include_hidden();
        return Ok(());
    };

    Err(Failure::new(
        "",
        format!(
            "{path:?} is hidden, and {reason}, so nothing was stored. Add --hidden to store hidden \
             files, or --hidden=false to skip them"
        ),
    ))
}

/// Returns whether a path stands for what is in a directory.
fn means_entries(path: &OsString) -> bool {
    let path = path.to_string_lossy();
    let last = path.trim_end_matches('/').rsplit('/').next();
    last == Some(".")
}

fn check_paths(paths: &[OsString]) -> Result<(), Failure> {
    if paths.len() > 1 && paths.iter().any(means_entries) {
        let cause = "DIRECTORY/. must be the only source; run put once for each";
        return Err(Failure::new("reading the arguments", cause));
    }
    Ok(())
}

/// Returns the path in the upload that is copied. As with `cp`, a single directory becomes a target
/// that does not exist yet.
fn part_to_copy(paths: &[OsString], files: &Files, becomes_folder: bool) -> String {
    match (paths, files.local_roots().next()) {
        ([path], Some((local, name)))
            if local.is_dir() && (becomes_folder || means_entries(path)) =>
        {
            format!("{}/.", from_bytes(name))
        }
        _ => String::new(),
    }
}

fn keep(flags: &Values) -> Result<Option<u32>, Failure> {
    if !flags.is_set("keep") {
        return Ok(None);
    }

    let keep = flags.int("keep");
    let cause = format!("--keep must be from 0 to {MAX_KEEP}, not {keep}");
    let keep = u32::try_from(keep).map_err(|_| Failure::new("reading the arguments", cause))?;
    Ok(Some(keep))
}
