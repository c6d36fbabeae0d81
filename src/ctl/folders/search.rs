//! `find` in folders, which the peer searches, and in the directories of pins, which ctl walks.

use std::ffi::OsStr;

use args::table::{Flag, Values};
use cluster_client::{self as client, Items, RestClient};
use cluster_types::byte_text::printable;
use cluster_types::{
    ContentEntry, ContentPath, FileKind, PartyKind, Pin, PinQuery, PinTypes, TreeItem, TreeQuery,
};
use futures::{Stream, StreamExt as _, TryStreamExt as _, future, stream};
use glob::Pattern;

use super::listing::Listed;
use super::source::{self, Source};
use crate::content::tree;
use crate::lookup::find::{Wanted, comparable};
use crate::lookup::{labels, names};
use crate::output::{Failure, Output};
use crate::request::Request;

/// Declares the flags with which `find` looks inside directories.
pub fn flags() -> Vec<Flag> {
    vec![
        Flag::bool(
            "inside",
            "search the file names in folders and directories, for a part or a pattern such as '*.txt'",
        ),
        Flag::string("in", "like --inside, but only below this `PATH`", ""),
    ]
}

/// Returns whether `find` is to look inside directories.
pub fn is_requested(flags: &Values) -> bool {
    flags.bool("inside") || flags.is_set("in")
}

/// A directory to search, and the name under which the user can reach it.
struct Root {
    label: String,
    path: ContentPath,
}

/// Tests the names of entries. The text is a part of a name, or a pattern for all of it.
struct Matcher<'a> {
    wanted: &'a Wanted,
    text: String,
    pattern: Option<Pattern>,
}

impl<'a> Matcher<'a> {
    fn new(wanted: &'a Wanted) -> Self {
        let text = comparable(&printable(&wanted.text));
        Self {
            wanted,
            pattern: Pattern::new(&text).ok(),
            text,
        }
    }

    fn matches(&self, name: &str) -> bool {
        let name = comparable(name);
        let is_fit = |pattern: &Pattern| pattern.matches(&name);
        let has_text = name.contains(&self.text) || self.pattern.iter().any(is_fit);
        has_text && self.wanted.fits_glob(&name)
    }
}

/// Prints what `find TEXT` finds in all folders. Returns `false` if the peer or the token has none.
pub async fn in_folders(
    client: &RestClient,
    text: &str,
    output: &mut Output<'_>,
) -> Result<bool, Failure> {
    let wanted = Wanted {
        text: text.to_owned(),
        glob: None,
    };
    in_tree(client, &wanted, output).await
}

/// Like [`in_folders`], for any search.
pub(crate) async fn in_tree(
    client: &RestClient,
    wanted: &Wanted,
    output: &mut Output<'_>,
) -> Result<bool, Failure> {
    let Some(items) = source::list_top(client, &query(wanted, output)).await? else {
        return Ok(false);
    };
    show(items, wanted, "", 0, output).await?;
    Ok(true)
}

/// Returns the query of a search. It has one pattern, so [`show`] applies a second one.
fn query(wanted: &Wanted, output: &Output<'_>) -> TreeQuery {
    let pattern = match &wanted.glob {
        Some(glob) if wanted.text.is_empty() => glob.as_str(),
        _ => wanted.text.as_str(),
    };

    let mut query = TreeQuery::default();
    query.is_recursive = true;
    query.has_dates = output.is_for_person();
    pattern.clone_into(&mut query.pattern);
    query
}

/// Prints the hits of the peer. `start` and `depth` are those of [`Listed::new`].
async fn show(
    items: Items<TreeItem>,
    wanted: &Wanted,
    start: &str,
    depth: usize,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let mut includes_until = None;
    let hits = items.try_filter(|item| future::ready(wanted.fits_glob(&item.entry.name)));
    let rows = hits.map_ok(|item| {
        includes_until = includes_until.max(item.includes_until);
        Listed::new(item, start, depth)
    });
    output.stream(rows).await?;

    source::require_exact(includes_until)
}

/// Runs `find --inside` or `find --in`.
pub(crate) async fn find(
    request: &Request<'_>,
    wanted: &Wanted,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let client = &request.client;
    if request.flags.is_set("in") {
        return below(client, request.flags.string("in"), wanted, output).await;
    }

    // A folder that cannot be read must not hide the hits in the pins.
    let searched = in_tree(client, wanted, output).await;
    if matches!(searched, Err(Failure::Gone)) {
        return Err(Failure::Gone);
    }

    let takes_versions = matches!(searched, Ok(false));
    let roots = pinned_roots(client, takes_versions).boxed();
    let walked = walk(client, roots, wanted, output).await;
    searched.and(walked)
}

/// Searches below one path, which is in a folder or in a pin.
async fn below(
    client: &RestClient,
    given: &str,
    wanted: &Wanted,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    if let Some(source) = Source::parse(OsStr::new(given), None)?
        && let Some(items) = source.list(client, query(wanted, output)).await?
    {
        return show(items, wanted, given, source.depth(), output).await;
    }

    let command = |path: &str, _: &[u8]| format!("find --in {path} TEXT");
    let (path, _) = names::pinned_path(client, OsStr::new(given), command, output).await?;
    let label = given.trim_end_matches('/').to_owned();
    let roots = stream::iter([Ok(Root { label, path })]).boxed();
    walk(client, roots, wanted, output).await
}

/// Walks directories, and prints each hit at once.
async fn walk(
    client: &RestClient,
    roots: Items<Root>,
    wanted: &Wanted,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let wanted = Matcher::new(wanted);

    // A directory that cannot be read must not hide the hits in the others.
    let mut unread = Vec::new();
    let searches = roots.map_ok(|root| hits(client, root, &wanted));
    let found = searches.try_flatten().filter_map(|hit| {
        let hit = hit.map_err(|error| unread.extend(unread.is_empty().then_some(error)));
        future::ready(hit.ok().map(Ok))
    });
    output.stream(Box::pin(found)).await?;

    match unread.pop() {
        Some(error) => Err(Failure::during("searching every directory", error)),
        None => Ok(()),
    }
}

/// Yields the directories that are pinned in their own right. With `takes_versions`, the versions
/// of folders count too, because the peer cannot search those.
fn pinned_roots(
    client: &RestClient,
    takes_versions: bool,
) -> impl Stream<Item = client::Result<Root>> + Send + use<> {
    let query = PinQuery {
        types: PinTypes::parse("pin,meta-pin").unwrap_or_default(),
        ..PinQuery::default()
    };

    labels::pins(client, &query).try_filter_map(move |found| {
        let is_root = has_own_claim(&found.pin) || takes_versions && found.pin.has_versions();
        let is_wanted = is_root && found.file.kind == Some(FileKind::Directory);
        let label = match found.label() {
            "" => found.pin.cid.to_string(),
            label => label.to_owned(),
        };
        let path = ContentPath::from(found.pin.cid);
        future::ok(is_wanted.then_some(Root { label, path }))
    })
}

/// Returns whether a pin is more than a version of a name, or something that the cluster holds.
fn has_own_claim(pin: &Pin) -> bool {
    pin.claims().iter().any(|claim| {
        let is_version = claim.party.kind() == PartyKind::Name;
        !is_version && !claim.is_given_up() && !claim.party.is_internal()
    })
}

/// Yields the entries below `root` whose names are wanted.
fn hits<'a>(
    client: &RestClient,
    root: Root,
    wanted: &'a Matcher<'a>,
) -> impl Stream<Item = client::Result<ContentEntry>> + use<'a> {
    let Root { label, path } = root;
    let is_hit = move |entry: &ContentEntry| wanted.matches(&entry.name);

    let found = tree::search(client.clone(), path, is_hit);
    found.map_ok(move |mut node| {
        let top = label.split('/').map(|name| name.as_bytes().to_vec());
        node.names.splice(..0, top);
        node.with_path()
    })
}
