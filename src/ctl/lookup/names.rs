//! Resolves names, abbreviated CIDs and content paths in the arguments of a command, for ctl and
//! the shell.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use args::table::{Argument, Run};
use cluster_client::{self as client, RestClient, parse_path};
use cluster_types::text::enumerate_first;
use cluster_types::{Cid, Claim, ContentPath, FilePin, PinQuery, cid_begins, parse_cid, spellings};
use futures::{StreamExt as _, TryStreamExt as _, future};

use super::{labels, located};
use crate::escape::quote;
use crate::output::{Failure, Output};

/// Maximum number of pins that are compared to find the newest of an ambiguous name.
pub(crate) const MAX_CANDIDATES: usize = 1000;

/// Maximum number of candidates that are listed for an ambiguous name.
const MAX_LISTED: usize = 10;

pub(super) const ERROR_CONTEXT: &str = "finding the pin";

/// Why a name was not resolved to one pin.
#[derive(Debug)]
pub enum NameError {
    /// The name matches several pins. The failure says how to choose one.
    Ambiguous(Failure),
    /// The lookup failed, or the command does not accept this name.
    Other(Failure),
}

impl From<Failure> for NameError {
    fn from(failure: Failure) -> Self {
        Self::Other(failure)
    }
}

impl From<client::Error> for NameError {
    fn from(error: client::Error) -> Self {
        Self::Other(error.into())
    }
}

/// What an argument may be besides a CID. Each kind includes abbreviated CIDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lookup {
    /// Nothing else.
    Abbreviation,
    /// A published name, or else the name of a pin, or else that of a file. The user must not get
    /// the wrong one of two.
    Pin,
    /// Like `Pin`, but a name with several versions is an error, whoever has added them.
    Content,
    /// Like `Pin`, but a published name is an error, and so is a file with several versions.
    Removal,
}

impl Lookup {
    /// Returns how `text`, the argument at index `n` of a command, is looked up, or `None` if it is
    /// used as it is.
    pub fn of(run: &Run, n: usize, text: &str) -> Option<Self> {
        let command = &run.path[..];
        // An expiry time removes the pin, although later.
        let sets_expiry =
            || command == ["pin", "edit"] && !matches!(run.flags.string("expire-in"), "" | "never");
        let lookup = match Argument::at(run.kinds, n)? {
            Argument::Pin if sets_expiry() => Self::Removal,
            Argument::Pin => Self::Pin,
            Argument::Unpinned if parse_path(text).is_err() => Self::Removal,
            Argument::Cid if text.contains('…') && command == ["pin", "update"] => {
                Self::Abbreviation
            }
            _ => return None,
        };

        parse_cid(text).is_err().then_some(lookup)
    }
}

/// Returns the name by which the argument at index `n` gives a pin that the command removes, now or
/// by an expiry. The other names of that pin are not meant.
pub fn given_name(run: &Run, n: usize) -> Option<String> {
    if let Some(name) = run.flags.given_names.get(n) {
        return name.clone();
    }

    let text = run.args.get(n)?.to_string_lossy();
    let is_name = Lookup::of(run, n, &text) == Some(Lookup::Removal) && !text.contains('…');
    is_name.then(|| text.into_owned())
}

/// Returns the arguments of a command, with names and abbreviated CIDs replaced by full CIDs.
///
/// An argument that matches no pin gets a note. It is left unchanged, so that the command rejects
/// it as the Go implementation does.
pub(crate) async fn resolve_pins(
    client: &RestClient,
    run: &Run,
    output: &mut Output<'_>,
) -> Result<Vec<OsString>, Failure> {
    let mut args = run.args.clone();
    for (n, arg) in args.iter_mut().enumerate() {
        let text = arg.to_string_lossy().into_owned();
        if text.is_empty() {
            continue;
        }
        let Some(lookup) = Lookup::of(run, n, &text) else {
            continue;
        };

        match find_pin(client, &text, lookup, output).await {
            Ok(None) => {
                let cause = if text.contains('…') {
                    format!("no pinned CID matches {text:?}")
                } else {
                    format!("no pin has the name {text:?}")
                };
                if output.view().is_some() || run.flags.is_shortcut {
                    return Err(Failure::new("", cause));
                }
                output.note(&cause);
            }
            Ok(Some(cid)) => {
                output.use_names();
                *arg = cid.to_string().into();
            }
            Err(NameError::Other(Failure::Call(error))) if output.view().is_none() => {
                output.note(&format!("cannot look up a pin named {text:?}: {error}"));
            }
            Err(NameError::Ambiguous(failure) | NameError::Other(failure)) => return Err(failure),
        }
    }
    Ok(args)
}

/// Returns the pin that `text` stands for, if there is one. If there are several, lists them and
/// fails.
pub async fn find_pin(
    client: &RestClient,
    text: &str,
    lookup: Lookup,
    output: &mut Output<'_>,
) -> Result<Option<Cid>, NameError> {
    match matching_pins(client, text, lookup, output).await?[..] {
        [] => Ok(None),
        [cid] => Ok(Some(cid)),
        ref several => {
            let candidates = labels::pins_of(client, several).await?;
            Err(NameError::Ambiguous(ambiguous(text, candidates, output)))
        }
    }
}

/// Resolves a path in a folder, or a CID or a name with an optional path. Also returns what the
/// user called the content: the last part of the argument. A folder wins over the pins whose names
/// begin with its name and a slash.
pub async fn content_path(
    client: &RestClient,
    argument: &OsStr,
    output: &mut Output<'_>,
) -> Result<(ContentPath, Vec<u8>), Failure> {
    let command = |path: &str, _: &[u8]| format!("ls {path}");
    let found = located::locate(client, argument, None, command, output).await?;
    Ok((found.path, found.name))
}

/// Like [`content_path`], for an argument that the tree does not have. If the name has several
/// versions, the error suggests a command line, which `command` builds from the quoted path of the
/// latest version and the content's name.
pub(crate) async fn pinned_path(
    client: &RestClient,
    argument: &OsStr,
    command: impl FnOnce(&str, &[u8]) -> String,
    output: &mut Output<'_>,
) -> Result<(ContentPath, Vec<u8>), Failure> {
    let text = argument.as_bytes();
    let failure = |cause: &str| {
        Failure::new(
            ERROR_CONTEXT,
            format!("{:?} {cause}", argument.to_string_lossy()),
        )
    };

    let decoded: Option<Vec<u8>> = text
        .strip_prefix(b"ipfs://")
        .map(|uri| percent_encoding::percent_decode(uri).collect());
    let explicit = decoded.as_deref().or_else(|| text.strip_prefix(b"/ipfs/"));
    let text = explicit.unwrap_or(text);
    let parts = || text.split(|byte| *byte == b'/');
    if parts().any(|part| part == b"..") {
        return Err(failure("contains \"..\"; give the path without it"));
    }

    let name = last_name(text);
    let first = parts().next().unwrap_or_default();
    match parse_cid(&String::from_utf8_lossy(first)) {
        Ok(root) => return Ok((ContentPath::below(root, &text[first.len()..]), name)),
        Err(cause) if explicit.is_some() => {
            return Err(failure(&format!("does not start with a CID: {cause}")));
        }
        Err(_) => {}
    }

    // A peer of release 0.4.0 has published names, but no tree.
    if let Some(root) = published(client, &String::from_utf8_lossy(first)).await? {
        return Ok((ContentPath::below(root, &text[first.len()..]), name));
    }

    let possible = possible_roots(client, text, output).await?;
    match possible[..] {
        [] if output.is_for_person() => Err(Failure::new(
            "",
            format!("no pin has the name {:?}", String::from_utf8_lossy(first)),
        )),
        [] => Err(failure(
            "starts with neither a CID nor a name; \"ls\" lists what is stored. Go peers \
             know neither file names nor published names",
        )),
        [(root, end)] => Ok((ContentPath::below(root, &text[end..]), name)),
        _ => {
            let roots: Vec<Cid> = possible.iter().map(|(root, _)| *root).collect();
            let mut candidates = labels::pins_of(client, &roots).await?;
            let mut cause = list_candidates(&argument.to_string_lossy(), &mut candidates, output);

            if let Some(first) = candidates.first()
                && let Some((root, end)) = possible.iter().find(|(root, _)| *root == first.pin.cid)
            {
                let path = quote(&format!("{root}{}", String::from_utf8_lossy(&text[*end..])));
                let which = describe_first(&candidates);
                cause.push_str(&format!(". For {which}, run: {}", command(&path, &name)));
            }
            Err(Failure::new(ERROR_CONTEXT, cause))
        }
    }
}

/// Returns the last name in a path.
pub(super) fn last_name(path: &[u8]) -> Vec<u8> {
    let mut parts = path.split(|byte| *byte == b'/');
    let last = parts.rfind(|part| !matches!(*part, b"" | b"."));
    last.unwrap_or_default().to_vec()
}

/// Calls the first of the sorted candidates the latest, if that is certain.
fn describe_first(candidates: &[FilePin]) -> &'static str {
    let is_tied =
        matches!(candidates, [first, second, ..] if first.pin.timestamp == second.pin.timestamp);
    if is_tied || candidates.len() >= MAX_CANDIDATES {
        "the first"
    } else {
        "the latest to be pinned"
    }
}

/// Returns the pins that `text`, a name with an optional path, may start with, each with the length
/// of its name.
async fn possible_roots(
    client: &RestClient,
    text: &[u8],
    output: &mut Output<'_>,
) -> Result<Vec<(Cid, usize)>, Failure> {
    // A name may contain slashes, so each split of the argument into a name and a path is a
    // possible reading. The longest name comes first.
    let mut readings: Vec<(usize, Vec<Cid>)> = Vec::new();
    let mut warnings = Vec::new();
    for end in (1..=text.len()).rev() {
        let ends_part = text.get(end).is_none_or(|byte| *byte == b'/');
        if ends_part && let Ok(name) = str::from_utf8(&text[..end]) {
            let roots = stored_pins(client, name, Lookup::Content, &mut warnings).await?;
            if !roots.is_empty() {
                readings.push((end, roots));
            }
        }
    }
    for warning in warnings {
        output.note(&warning);
    }

    // Of several readings, those count whose path exists.
    let mut possible = Vec::new();
    if readings.len() > 1 {
        for (end, roots) in &readings {
            if is_in_any(client, roots, &text[*end..]).await {
                possible.extend(roots.iter().map(|root| (*root, *end)));
            }
        }
    }

    if possible.is_empty()
        && let Some((end, roots)) = readings.first()
    {
        possible.extend(roots.iter().map(|root| (*root, *end)));
    }
    Ok(possible)
}

/// Returns whether one of `roots` may contain `path`. Only a clear refusal rules a root out.
async fn is_in_any(client: &RestClient, roots: &[Cid], path: &[u8]) -> bool {
    if path.is_empty() || roots.len() > MAX_LISTED {
        return true;
    }

    for root in roots {
        let found = client.content_stat(&ContentPath::below(*root, path)).await;
        if !matches!(found, Err(error) if matches!(error.code, 400 | 404)) {
            return true;
        }
    }
    false
}

/// Returns the current version of a published name.
pub(crate) async fn published(client: &RestClient, name: &str) -> Result<Option<Cid>, Failure> {
    match client.current_version(name).await {
        // A token with the scope `own` has no published names.
        Err(cause) if matches!(cause.code, 401 | 403) => Ok(None),
        current => current.map_err(|cause| Failure::during(ERROR_CONTEXT, cause)),
    }
}

/// Returns the CIDs that `text` stands for.
async fn matching_pins(
    client: &RestClient,
    text: &str,
    lookup: Lookup,
    output: &mut Output<'_>,
) -> Result<Vec<Cid>, Failure> {
    // This request comes first, because its failure shows that the peer cannot be reached.
    let mut warnings = Vec::new();
    let found = stored_pins(client, text, lookup, &mut warnings).await;
    if lookup == Lookup::Abbreviation || matches!(found, Err(Failure::Call(_))) {
        return found;
    }

    // Shells complete the name of a directory with a slash.
    let bare = text.strip_suffix('/').unwrap_or(text);
    if let Some(current) = published(client, bare).await? {
        if lookup == Lookup::Removal {
            let cause =
                format!("{bare:?} is a published name; remove it with \"names rm\", or give a CID");
            return Err(Failure::new(ERROR_CONTEXT, cause));
        }
        return Ok(vec![current]);
    }

    let mut found = found?;
    if found.is_empty() && bare != text {
        found = stored_pins(client, bare, lookup, &mut warnings).await?;
    }
    for warning in warnings {
        output.note(&warning);
    }
    Ok(found)
}

/// Returns the pins whose CID `text` abbreviates, or else those with that name or file name.
async fn stored_pins(
    client: &RestClient,
    text: &str,
    lookup: Lookup,
    warnings: &mut Vec<String>,
) -> Result<Vec<Cid>, Failure> {
    if text.contains('…') {
        let query = PinQuery {
            text: text.to_owned(),
            ..PinQuery::default()
        };
        let cids = client.every_pin(&query).map_ok(|pin| pin.cid);
        let found =
            first_matches(cids.try_filter(|cid| future::ready(cid_begins(cid, text)))).await?;
        if !found.is_empty() {
            return Ok(found);
        }
    }

    if lookup == Lookup::Abbreviation || text.is_empty() {
        return Ok(Vec::new());
    }

    let mut found = Vec::new();
    for name in spellings::all_of(text) {
        if found.is_empty() {
            found = super::ownership::pins_named(client, &name, lookup, warnings).await?;
        }
    }
    Ok(found)
}

/// Returns the names under which a pin is stored.
pub(crate) async fn names_of(client: &RestClient, cid: Cid) -> client::Result<BTreeSet<String>> {
    let found = labels::pins_of(client, &[cid]).await?.pop();
    Ok(found
        .map(|found| found.pin.names(&found.file))
        .unwrap_or_default())
}

/// Returns the one of a pin's `names` that the user has typed as `text`, or else `text`.
pub(crate) fn stored_spelling(names: &BTreeSet<String>, text: &str) -> String {
    let bare = text.strip_suffix('/').unwrap_or(text);
    let mut spellings = [text, bare].into_iter().flat_map(spellings::all_of);
    spellings
        .find(|spelling| names.contains(spelling))
        .unwrap_or_else(|| text.to_owned())
}

/// Quotes the names of a pin for a sentence.
pub(crate) fn describe_names(names: &BTreeSet<String>) -> String {
    let describe = |name: &String| match name.as_str() {
        "" => "a pin without a name".to_owned(),
        name => format!("{name:?}"),
    };
    let named: Vec<String> = names.iter().take(MAX_LISTED).map(describe).collect();

    match &named[..] {
        [one, other] => format!("{one} and {other}"),
        _ => enumerate_first(&named, names.len()),
    }
}

/// Fails if a pin has several names, because a user who gives one of them may not know of the
/// others.
pub(crate) async fn refuse_shared(client: &RestClient, cid: Cid) -> Result<(), Failure> {
    let names = names_of(client, cid).await?;
    if names.len() < 2 {
        return Ok(());
    }

    let cause = format!(
        "{} have the same content and share one pin; to remove them all, give its CID: {cid}",
        describe_names(&names)
    );
    Err(Failure::new(ERROR_CONTEXT, cause))
}

async fn first_matches(
    cids: impl futures::Stream<Item = client::Result<Cid>>,
) -> client::Result<Vec<Cid>> {
    cids.take(MAX_CANDIDATES).try_collect().await
}

/// Lists the pins that an argument matches, and returns the error that says how to choose one.
///
/// A restore renews the time of a pin, so the first in the list need not be the newest version.
pub(crate) fn ambiguous(text: &str, mut found: Vec<FilePin>, output: &mut Output<'_>) -> Failure {
    Failure::new(ERROR_CONTEXT, list_candidates(text, &mut found, output))
}

/// Sorts and prints the pins that `text` matches. Returns the cause of the error that follows them.
fn list_candidates(text: &str, found: &mut [FilePin], output: &mut Output<'_>) -> String {
    found.sort_by_key(|found| std::cmp::Reverse(found.pin.timestamp.unix_nanos()));
    if output.view().is_some() {
        // A terminal fails only if it was closed. The error follows in any case.
        let _ = output.list(Some(&found[..found.len().min(MAX_LISTED)]));
        return format!("{text:?} matches {} pins, so give a CID", found.len());
    }

    for found in found.iter().take(MAX_LISTED) {
        let size = found
            .file
            .size
            .map_or_else(|| "unknown size".to_owned(), |size| output.size(size));
        let owners: Vec<String> = found.pin.claims().iter().map(Claim::describe).collect();
        let cid = found.pin.cid;
        let at = found.pin.timestamp.truncate_to_secs();
        output.note(&format!(
            "{cid} | {at} | {size} | {} | for {}",
            found.label(),
            owners.join(", ")
        ));
    }

    let listed = if found.len() > MAX_LISTED {
        format!("{MAX_LISTED} of which are listed above")
    } else {
        "listed above".to_owned()
    };
    format!(
        "{text:?} matches several pins, {listed} with the time when each was last pinned or \
         restored; give the CID of one in place of its name"
    )
}
