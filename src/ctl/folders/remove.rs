//! `rm` of folders, and of paths in them.

use std::collections::{HashMap, HashSet};
use std::ffi::{OsStr, OsString};

use args::table::{Flag, Run, Values};
use cluster_client::{self as client, RestClient};
use cluster_types::byte_text::printable;
use cluster_types::{PinQuery, TreeChange, TreeRequest};
use futures::TryStreamExt as _;
use serde::Serialize;

use super::path::{KnownFolders, Place};
use super::{report, trash};
use crate::escape::quote;
use crate::lookup::names::Lookup;
use crate::lookup::{labels, ownership};
use crate::output::{Failure, Output};
use crate::pinset::file_info::all_names;
use crate::request::Request;

/// Declares the flags that `rm` has for folders.
pub fn flags() -> Vec<Flag> {
    vec![
        Flag::bool(
            "recursive, r",
            "remove a folder or a directory with all that is in it",
        ),
        Flag::bool(
            "all-versions",
            "delete a path for good, with all its versions, which cannot be undone",
        ),
    ]
}

/// The arguments of `rm`.
#[derive(Default)]
pub struct Targets {
    /// The folders, and the paths in folders.
    pub paths: Vec<OsString>,
    /// The names of the whole folders among `paths`.
    pub folders: Vec<String>,
    /// Everything else, which is for `pin rm`.
    pub pins: Vec<OsString>,
}

impl Targets {
    /// Sorts the arguments. The number of requests depends on that of their folders.
    pub async fn of(client: &RestClient, run: &Run) -> Result<Self, Failure> {
        let mut folders = KnownFolders::default();
        let mut rivals = RivalPins::default();

        let mut targets = Self::default();
        for argument in &run.args {
            let Some(place) = folders.place_of(client, argument).await? else {
                targets.pins.push(argument.clone());
                continue;
            };

            if place.is_folder() {
                check_whole_folder(&place, &run.flags)?;
                targets.folders.push(printable(place.folder()));
            } else if rivals.has_name(client, place.folder(), argument).await? {
                targets.pins.push(argument.clone());
                continue;
            }
            targets.paths.push(argument.clone());
        }

        targets.check_flags(&run.flags)?;
        Ok(targets)
    }

    fn check_flags(&self, flags: &Values) -> Result<(), Failure> {
        if flags.bool("all-versions")
            && let Some(other) = self.pins.first()
        {
            let cause = format!("--all-versions needs a path in a folder, and {other:?} is none");
            return Err(Failure::new("reading the arguments", cause));
        }

        for flag in ["wait", "everyone"] {
            if flags.bool(flag)
                && let Some(path) = self.paths.first()
            {
                let cause = format!("--{flag} is for pins, and {path:?} is a folder or in one");
                return Err(Failure::new("reading the arguments", cause));
            }
        }
        Ok(())
    }
}

/// Fails unless the user means the folder with all that is in it.
fn check_whole_folder(place: &Place, flags: &Values) -> Result<(), Failure> {
    if flags.bool("recursive") && !place.path.contains("/.") {
        return Ok(());
    }

    let path = printable(&place.path);
    let word = quote(&printable(place.folder()));
    let cause = format!("{path:?} is a folder or a site; to remove it, run \"rm -r {word}\"");
    Err(Failure::new("", cause))
}

/// The names of the pins that look like paths, by the folder. Such a pin wins over the path.
#[derive(Default)]
struct RivalPins(HashMap<String, HashSet<String>>);

impl RivalPins {
    /// Returns whether `pin rm` would take an argument in a `folder` for the name of a pin.
    async fn has_name(
        &mut self,
        client: &RestClient,
        folder: &str,
        argument: &OsStr,
    ) -> Result<bool, Failure> {
        let Some(text) = argument.to_str() else {
            return Ok(false);
        };
        if !self.0.contains_key(folder) {
            let names = names_with(client, &format!("{}/", printable(folder))).await?;
            self.0.insert(folder.to_owned(), names);
        }

        for name in [text].into_iter().chain(text.strip_suffix('/')) {
            if self.0.get(folder).is_none_or(|names| !names.contains(name)) {
                continue;
            }
            let pins =
                ownership::pins_named(client, name, Lookup::Removal, &mut Vec::new()).await?;
            if !pins.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns the names of pins and of their files that contain a text.
async fn names_with(client: &RestClient, text: &str) -> client::Result<HashSet<String>> {
    let query = PinQuery {
        text: text.to_owned(),
        ..PinQuery::default()
    };
    let mut pins = labels::pins(client, &query);

    let mut names = HashSet::new();
    loop {
        let found = match pins.try_next().await {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(names),
            // A token that is limited to some names has no pins.
            Err(error) if error.code == 403 => return Ok(names),
            Err(error) => return Err(error),
        };

        let all = all_names(&found.pin, Some(&found.file)).into_iter();
        names.extend(all.filter(|name| name.contains(text)).map(str::to_owned));
    }
}

/// The output for a whole folder, which has no new version.
#[derive(Serialize)]
struct RemovedFolder<'a> {
    name: &'a str,
    removed: bool,
}

/// Removes the arguments, which are folders or paths in them, with one request.
pub(crate) async fn rm(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let recursive = request.flags.bool("recursive");
    let all_versions = request.flags.bool("all-versions");

    let mut folders = Vec::new();
    let mut changes = Vec::new();
    for argument in request.args {
        let place = Place::parse(argument)?;
        if place.is_folder() && !all_versions {
            folders.push(place.folder().to_owned());
        }
        changes.push(TreeChange::Remove {
            path: place.path,
            recursive,
            all_versions,
        });
    }

    let wanted = TreeRequest::new(changes);
    let changed = request.client.change_tree(&wanted, None).await?;
    report::changes(&changed, output)?;

    for name in &folders {
        let line = format!("{} | Removed", printable(name));
        let removed = true;
        output.record(&RemovedFolder { name, removed }, &line)?;
        trash::advise_on_folder(name, output);
    }
    Ok(())
}
