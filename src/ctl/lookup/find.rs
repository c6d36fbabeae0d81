//! The `find` command, which searches the names and the metadata of pins.

use std::collections::HashSet;
use std::ffi::OsStr;

use args::declare::command;
use args::table::{Argument, Command, Flag};
use cluster_types::{FilePin, FileQuery, PinTypes};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use glob::Pattern;

use super::spellings;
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
        "\nTEXT is any part of a name or of the metadata, in upper or lower case.\n",
        flags,
    )
    .taking(&[Argument::Cid])
}

/// What a name must contain and fit. Case and Unicode normalisation do not matter.
pub(crate) struct Wanted {
    /// A part of the name. It may be empty.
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
            text: text.to_string_lossy().into_owned(),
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
    if search::is_requested(request.flags) {
        if request.flags.is_set("metadata") {
            let cause = "only pins have metadata, and not the files inside them";
            return Err(Failure::new("reading the arguments", cause));
        }
        return search::find(request, &wanted, output).await;
    }

    let mut query = FileQuery::default();
    query.pins.types = PinTypes::parse("pin,meta-pin").unwrap_or_default();
    query.pins.metadata = query::metadata_of(request.flags)?;

    let spellings = spellings::all_of(&wanted.text);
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
        future::ready(is_new && fits)
    };
    output.stream(found.try_filter(is_shown)).await?;

    if !output.has_items() && output.is_for_person() {
        output.note("Nothing matches. \"find --inside\" searches in directories too.");
    }
    Ok(())
}
