//! The `versions` command.

use args::declare::command;
use args::table::{Argument, Command, Flag};
use cluster_types::PathVersion;
use cluster_types::byte_text::printable;
use cluster_types::go::time::Time;
use cluster_types::values::format_size;

use super::path::Place;
use super::report;
use crate::answer::{Cell, Rows};
use crate::output::format::{Lines, Text, put};
use crate::output::{Failure, Output};
use crate::request::Request;

pub(crate) fn versions_command() -> Command {
    command(
        "versions",
        "<folder>[/path]",
        "List the versions of a file, a directory or a folder",
        "
Lists each content of the path, the latest first, even if it has been removed. Give
a version to the flag --at of ls, cat, get or cp. A file that has moved keeps its
versions. Read one from before the move at the path that its line shows.
",
        vec![Flag::bool(
            "drop-older",
            "delete all versions of a folder but the latest, which cannot be undone",
        )],
    )
    .taking(&[Argument::Content])
}

/// Runs the `versions` command.
pub(crate) async fn versions(
    request: &Request<'_>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let [argument] = request.args else {
        return Err(Failure::new("", "usage: versions FOLDER[/PATH]"));
    };

    let place = Place::parse(argument)?;
    if request.flags.bool("drop-older") {
        return drop_older(request, &place, output).await;
    }

    let found = request.client.tree_versions(&place.path).await?;
    output.list(Some(&found))
}

async fn drop_older(
    request: &Request<'_>,
    place: &Place,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let folder = printable(place.folder());
    if !place.is_folder() {
        let path = printable(&place.path);
        let cause = format!("--drop-older takes a whole folder, and {path:?} is inside {folder:?}");
        return Err(Failure::new("reading the arguments", cause));
    }

    let question = format!("Delete the older versions of {folder:?}, which cannot be undone");
    output.confirm(&question, "dropping the versions")?;

    let deleted = request.client.drop_older_versions(place.folder()).await?;
    report::deletion(&deleted, output)
}

impl Text for PathVersion {
    fn text(&self, _: Time, out: &mut Lines) {
        put!(
            out,
            "Version {} | {} | {} | {} | {} | {}",
            self.version,
            self.time.truncate_to_secs(),
            self.state.as_str(),
            self.kind.as_str(),
            format_size(self.size),
            self.cid
        );
        if !self.moved_from.is_empty() {
            put!(out, " | Moved from: {}", printable(&self.moved_from));
        }
        out.end_line();
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let cells = vec![
            Cell::number(self.version),
            Cell::local_time(self.time),
            Cell::text(self.state.as_str()),
            Cell::Bytes(self.size),
            Cell::Cid(self.cid),
            Cell::text(printable(&self.moved_from)),
        ];
        Some(Rows::one(
            &["version", "time", "state", "size", "cid", "from"],
            cells,
        ))
    }
}
