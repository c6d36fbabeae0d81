//! The `find` command, which searches the names in folders, and the names and metadata of pins.

use std::collections::HashSet;
use std::ffi::OsStr;

use args::declare::command;
use args::table::{Argument, Command, Flag};
use cluster_types::byte_text::{from_bytes, printable};
use cluster_types::{FilePin, FileQuery, PinTypes, spellings};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use glob::Pattern;

use super::labels::is_only_for_folders;
use crate::folders::search;
use crate::output::{Failure, Output};
use crate::pinset::file_info::all_names;
use crate::pinset::query;
use crate::request::Request;

/// Declares the `find` command.
pub(crate) fn declare() -> Command {
    let mut flags = vec![
        Flag::string(
            "glob",
            "only whole names that fit this `PATTERN`, such as '*.pdf'",
            "",
        ),
        Flag::list("metadata", "only pins with this metadata: KEY=VALUE"),
    ];
    flags.extend(search::flags());

    command(
        "find",
        "[TEXT...]",
        "Search the names and the metadata of what is stored",
        "
TEXT is any part of a name or of the metadata, in upper or lower case. It searches all
that is in folders, and the names of pins. --inside looks into pinned directories too.
",
        flags,
    )
    .taking(&[Argument::Cid])
}

/// What a name must contain and fit. Case and Unicode normalisation do not matter.
pub(crate) struct Wanted {
    /// A part of the name. It may be empty, and has the form of [`cluster_types::byte_text`].
    pub(crate) text: String,
    pub(crate) glob: Option<Pattern>,
}

impl Wanted {
    fn of(request: &Request<'_>) -> Result<Self, Failure> {
        let text = request.args.join(OsStr::new(" "));
        let glob = match request.flags.string("glob") {
            "" => None,
            glob => Some(Pattern::new(&comparable(glob)).map_err(|cause| {
                Failure::new("reading --glob", format!("{glob:?}: {}", cause.msg))
            })?),
        };

        if text.is_empty() && glob.is_none() && !request.flags.is_set("metadata") {
            return Err(Failure::new("", "give a part of a name to search for"));
        }
        Ok(Self {
            text: from_bytes(text.as_encoded_bytes()),
            glob,
        })
    }

    /// Returns whether a name fits the pattern, if there is one.
    pub(crate) fn fits_glob(&self, name: &str) -> bool {
        let glob = self.glob.as_ref();
        glob.is_none_or(|glob| glob.matches(&comparable(name)))
    }
}

/// Returns the form in which names are compared.
pub(crate) fn comparable(name: &str) -> String {
    spellings::composed(name).to_lowercase()
}

/// Runs the `find` command.
pub(crate) async fn find(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let wanted = Wanted::of(request)?;
    let is_inside = search::is_requested(request.flags);
    let has_metadata = request.flags.is_set("metadata");

    if is_inside && has_metadata {
        let cause = "only pins have metadata, and not the files inside them";
        return Err(Failure::new("reading the arguments", cause));
    } else if is_inside {
        search::find(request, &wanted, output).await?;
    } else if has_metadata {
        find_pins(request, &wanted, false, output).await?;
    } else {
        // A folder that cannot be read must not hide the pins.
        let searched = search::in_tree(&request.client, &wanted, output).await;
        if matches!(searched, Err(Failure::Gone)) {
            return Err(Failure::Gone);
        }

        let has_tree = !matches!(searched, Ok(false));
        let listed = find_pins(request, &wanted, has_tree, output).await;
        searched.and(listed)?;
    }

    if !output.has_items() && output.is_for_person() {
        output.note(if is_inside {
            "Nothing matches."
        } else {
            "Nothing matches. \"find --inside\" searches in pinned directories too."
        });
    }
    Ok(())
}

/// Prints the pins that match. With `hides_folders`, it leaves out those that only folders need.
async fn find_pins(
    request: &Request<'_>,
    wanted: &Wanted,
    hides_folders: bool,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let mut query = FileQuery::default();
    query.pins.types = PinTypes::parse("pin,meta-pin").unwrap_or_default();
    query.pins.metadata = query::metadata_of(request.flags)?;

    let spellings = spellings::all_of(&printable(&wanted.text));
    let mut seen = (spellings.len() > 1).then(HashSet::new);
    let found = stream::iter(spellings).flat_map(|text| {
        let mut query = query.clone();
        query.pins.text = text;
        request.client.every_file(&query)
    });

    let is_shown = |FilePin { pin, file }: &FilePin| {
        let is_new = seen.as_mut().is_none_or(|seen| seen.insert(pin.cid));
        let names = all_names(pin, Some(file));
        let fits = wanted.glob.is_none() || names.iter().any(|name| wanted.fits_glob(name));
        let is_hidden = hides_folders && is_only_for_folders(pin);
        future::ready(is_new && fits && !is_hidden)
    };
    output.stream(found.try_filter(is_shown)).await
}
