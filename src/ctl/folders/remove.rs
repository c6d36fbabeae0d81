//! `rm` of paths in folders.

use std::ffi::{OsStr, OsString};

use args::table::{Flag, Run};
use cluster_client::RestClient;
use cluster_types::FolderChange;

use super::change::Batches;
use super::path::Place;
use super::report;
use crate::lookup::names::{self, Lookup};
use crate::lookup::ownership;
use crate::output::{Failure, Output};
use crate::request::Request;

/// Declares the flags that `rm` has for folders.
pub fn flags() -> Vec<Flag> {
    vec![
        Flag::bool("recursive, r", "remove a directory with all that is in it"),
        Flag::bool(
            "all-versions",
            "remove a path from the folder's history too, which cannot be undone",
        ),
    ]
}

/// The arguments of `rm`.
#[derive(Default)]
pub struct Targets {
    /// The paths in folders.
    pub paths: Vec<OsString>,
    /// Everything else, which is for `pin rm`.
    pub pins: Vec<OsString>,
}

impl Targets {
    pub async fn of(client: &RestClient, run: &Run) -> Result<Self, Failure> {
        let mut targets = Self::default();
        for argument in &run.args {
            if is_in_folder(client, argument).await {
                targets.paths.push(argument.clone());
            } else {
                targets.pins.push(argument.clone());
            }
        }

        if run.flags.bool("all-versions")
            && let Some(other) = targets.pins.first()
        {
            let cause = format!("--all-versions needs a path in a folder, and {other:?} is none");
            return Err(Failure::new("reading the arguments", cause));
        }
        if run.flags.bool("wait")
            && let Some(path) = targets.paths.first()
        {
            let cause = format!("--wait is for pins, and {path:?} stays in its folder's history");
            return Err(Failure::new("reading the arguments", cause));
        }
        if run.flags.bool("everyone")
            && let Some(path) = targets.paths.first()
        {
            let cause = format!("--everyone is for pins, and {path:?} is a path in a folder");
            return Err(Failure::new("reading the arguments", cause));
        }
        Ok(targets)
    }
}

/// Returns whether an argument is a path in a folder. A pin with exactly that name wins. If the peer
/// cannot tell, `pin rm` gets the argument and reports the failure.
async fn is_in_folder(client: &RestClient, argument: &OsStr) -> bool {
    let Ok(place) = Place::parse(argument) else {
        return false;
    };

    let text = argument.to_string_lossy();
    if place.is_top() || text.starts_with('/') {
        return false;
    }
    if !matches!(names::published(client, &place.folder).await, Ok(Some(_))) {
        return false;
    }

    let bare = text.strip_suffix('/');
    for name in [&*text].into_iter().chain(bare) {
        let pins = ownership::pins_named(client, name, Lookup::Removal, &mut Vec::new()).await;
        if !pins.is_ok_and(|pins| pins.is_empty()) {
            return false;
        }
    }
    true
}

/// Removes the arguments, which are paths in folders.
pub(crate) async fn rm(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let recursive = request.flags.bool("recursive");

    let mut batches = Batches::default();
    for argument in request.args {
        let Place { folder, path, .. } = Place::parse(argument)?;
        if request.flags.bool("all-versions") {
            let client = &request.client;
            let changed = client.purge_from_history(&folder, &path, recursive).await?;
            report(&changed, output)?;
            continue;
        }

        let removal = FolderChange::Remove {
            path,
            recursive,
            expect: String::new(),
        };
        batches.push(&folder, removal);
    }
    batches.send(request, output).await
}
