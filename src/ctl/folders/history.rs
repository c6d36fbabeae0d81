//! The `versions` command and the flag `--at`.

use std::ffi::OsStr;

use args::declare::command;
use args::table::{Argument, Command, Flag};
use cluster_types::go::time::Time;
use cluster_types::values::format_size;
use cluster_types::{ContentPath, FolderMoment, PathVersion};
use percent_encoding::percent_decode_str;

use super::path::Place;
use crate::answer::{Cell, Rows};
use crate::output::format::{Lines, Text, put_line};
use crate::output::{Failure, Output};
use crate::request::{Request, cid};

pub(crate) fn versions_command() -> Command {
    command(
        "versions",
        "<folder>[/path]",
        "List what a path in a folder has had",
        "
Lists each content of the path, the latest first, even if it has been removed. Give
a version to the flag --at of ls, cat, get or cp.
",
        vec![],
    )
    .taking(&[Argument::Content])
}

/// Declares the flag `--at`.
pub(crate) fn at_flag() -> Flag {
    Flag::string(
        "at",
        "read a folder as it was: a version such as 12, an age such as 2d, or a date in UTC",
        "",
    )
}

/// Runs the `versions` command.
pub(crate) async fn versions(
    request: &Request<'_>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let [argument] = request.args else {
        return Err(Failure::new("", "usage: versions FOLDER[/PATH]"));
    };

    let Place { folder, path, .. } = Place::parse(argument)?;
    let found = request.client.folder_history(&folder, &path, None).await?;
    output.list(Some(&found))
}

/// Returns where the content is that a path had at the moment of `--at`, and its name.
pub(crate) async fn locate(
    request: &Request<'_>,
    argument: &OsStr,
    output: &mut Output<'_>,
) -> Result<(ContentPath, Vec<u8>), Failure> {
    let moment = FolderMoment::parse(request.flags.string("at"), Time::now())
        .map_err(|cause| Failure::new("reading --at", cause))?;
    let Place { folder, path, .. } = Place::parse(argument)?;

    let client = &request.client;
    let found = client.folder_history(&folder, &path, Some(moment)).await?;
    let Some(version) = found.first() else {
        let cause = format!("{argument:?} did not exist at {moment}");
        return Err(Failure::new("", cause));
    };

    if let Some(until) = version.includes_until {
        output.inform(&format!(
            "This has every file of that moment, and may have those that were added until {until}."
        ));
    }

    let mut parts = version.source.split('/');
    let source = ContentPath {
        root: cid(parts.next().unwrap_or_default())?,
        segments: parts
            .map(|name| percent_decode_str(name).collect())
            .collect(),
    };
    let name = path.split('/').rfind(|name| !matches!(*name, "" | "."));
    Ok((source, name.unwrap_or(&folder).into()))
}

impl Text for PathVersion {
    fn text(&self, _: Time, out: &mut Lines) {
        put_line!(
            out,
            "Version {} | {} | {} | {} | {} | {}",
            self.version,
            self.time.truncate_to_secs(),
            self.state.as_str(),
            self.kind.as_str(),
            format_size(self.size),
            self.cid
        );
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let cells = vec![
            Cell::number(self.version),
            Cell::time(self.time),
            Cell::text(self.state.as_str()),
            Cell::Bytes(self.size),
            Cell::Cid(self.cid),
        ];
        Some(Rows::one(
            &["version", "time", "state", "size", "cid"],
            cells,
        ))
    }
}
