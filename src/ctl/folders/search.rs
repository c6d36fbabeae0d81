//! `find --inside`, which walks the stored directories and prints each hit at once.

use std::ffi::OsStr;

use args::table::{Flag, Values};
use cluster_client::{self as client, RestClient};
use cluster_types::{ContentEntry, ContentPath, FileKind, Pin, PinQuery, PinTypes};
use futures::{Stream, StreamExt as _, TryStreamExt as _, future, stream};
use glob::Pattern;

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
        let text = comparable(&wanted.text);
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

/// Runs `find --inside`.
pub(crate) async fn find(
    request: &Request<'_>,
    wanted: &Wanted,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let client = &request.client;
    let wanted = Matcher::new(wanted);

    let roots = if request.flags.is_set("in") {
        let given = request.flags.string("in");
        let (path, _) = names::content_path(client, OsStr::new(given), output).await?;
        let label = given.trim_end_matches('/').to_owned();
        stream::iter([Ok(Root { label, path })]).boxed()
    } else {
        let published = published_roots(client).await?;
        let published = stream::iter(published).map(Ok);
        published.chain(pinned_roots(client)).boxed()
    };

    // A directory that cannot be read must not hide the hits in the others.
    let mut unread = Vec::new();
    let searches = roots.map_ok(|root| hits(client, root, &wanted));
    let found = searches.try_flatten().filter_map(|hit| {
        let hit = hit.map_err(|error| unread.extend(unread.is_empty().then_some(error)));
        future::ready(hit.ok().map(Ok))
    });
    output.stream(Box::pin(found)).await?;

    if let Some(error) = unread.pop() {
        return Err(Failure::during("searching every directory", error));
    }
    if !output.has_items() && output.is_for_person() {
        output.note("Nothing matches.");
    }
    Ok(())
}

/// Returns the latest version of each published directory.
async fn published_roots(client: &RestClient) -> Result<Vec<Root>, Failure> {
    if client.sees_only_own_pins().await? {
        return Ok(Vec::new());
    }

    let mut roots = Vec::new();
    for published in client.published_names().await? {
        let Some(version) = published.latest.or(published.current) else {
            continue;
        };

        let path = ContentPath::from(version.cid);
        let entry = client.content_stat(&path).await;
        if !entry.is_ok_and(|entry| entry.kind != FileKind::Directory) {
            let label = published.name;
            roots.push(Root { label, path });
        }
    }
    Ok(roots)
}

/// Yields the directories that are pinned in their own right.
fn pinned_roots(client: &RestClient) -> impl Stream<Item = client::Result<Root>> + Send + use<> {
    let query = PinQuery {
        types: PinTypes::parse("pin,meta-pin").unwrap_or_default(),
        ..PinQuery::default()
    };

    labels::pins(client, &query).try_filter_map(|found| {
        let is_wanted = found.file.kind == Some(FileKind::Directory) && has_own_claim(&found.pin);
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
        let is_version = cluster_types::VersionClaim::of(&claim.party, &pin.cid).is_some();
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
