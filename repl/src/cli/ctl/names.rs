//! Resolves names, abbreviated CIDs and content paths in the arguments of a command, for ctl and the shell.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt as _;

use cluster_compat::api::ClusterApi;
use cluster_compat::client::{self, RestClient, parse_path};
use cluster_compat::types::{Cid, ContentPath, FileQuery, PinQuery, cid_begins, parse_cid};
use futures::{StreamExt as _, TryStreamExt as _, future};

use super::output::{Failure, Output};
use crate::cli::table::Run;

/// Maximum number of CIDs listed in the error for an ambiguous argument.
pub(crate) const MAX_LISTED: usize = 5;
const ERROR_CONTEXT: &str = "finding the pin";

/// What an argument may be besides a CID. Each kind includes abbreviated CIDs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lookup {
    /// Nothing else.
    Abbreviation,
    /// A published name, or else the name of a pin, or else a file name.
    Pin,
    /// A published name, or else any name of a pin or a file. The user must not get the wrong one of two.
    Content,
    /// Like `Content`, but a published name is an error, and so is a pin that several files share.
    Removal,
}

impl Lookup {
    /// Returns how the argument `text` of a command is looked up, or `None` if it is used as it is.
    pub(crate) fn of(command: &[&str], text: &str) -> Option<Self> {
        let lookup = match command {
            ["why" | "status" | "recover" | "sync" | "repin"]
            | ["pin", "ls" | "edit" | "move"]
            | ["moves", "cancel"] => Self::Pin,
            ["pin", "rm"] if parse_path(text).is_err() => Self::Removal,
            ["pin", "update"] if text.contains('…') => Self::Abbreviation,
            _ => return None,
        };
        parse_cid(text).is_err().then_some(lookup)
    }
}

/// Returns the arguments of a command, with names and abbreviated CIDs replaced by full CIDs.
///
/// An argument that matches no pin gets a note. It is left unchanged, so that the command rejects it as the Go
/// implementation does.
pub(super) async fn resolve_pins(
    client: &RestClient,
    run: &Run,
    output: &mut Output<'_>,
) -> Result<Vec<OsString>, Failure> {
    let mut args = run.args.clone();
    for arg in &mut args {
        let text = arg.to_string_lossy().into_owned();
        let Some(lookup) = Lookup::of(&run.path, &text).filter(|_| !text.is_empty()) else { continue };
        match matching_pins(client, &text, lookup).await {
            Ok(found) => match found[..] {
                [] if text.contains('…') => output.note(&format!("no pinned CID matches {text:?}")),
                [] => output.note(&format!("no pin has the name {text:?}")),
                [cid] => *arg = cid.to_string().into(),
                _ => return Err(Failure::new(ERROR_CONTEXT, ambiguous(&text, &found))),
            },
            Err(Failure::Call(error)) => {
                output.note(&format!("cannot look up a pin named {text:?}: {error}"))
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(args)
}

/// Resolves a CID or a name with an optional path. Also returns what the user called the content: the last part of the
/// argument. A name may contain slashes, so the longest one that matches is used.
pub(super) async fn content_path(
    client: &RestClient,
    argument: &OsStr,
) -> Result<(ContentPath, Vec<u8>), Failure> {
    let text = argument.as_bytes();
    let failure =
        |cause: &str| Failure::new(ERROR_CONTEXT, format!("{:?} {cause}", argument.to_string_lossy()));
    let decoded: Option<Vec<u8>> =
        text.strip_prefix(b"ipfs://").map(|uri| percent_encoding::percent_decode(uri).collect());
    let explicit = decoded.as_deref().or_else(|| text.strip_prefix(b"/ipfs/"));
    let text = explicit.unwrap_or(text);
    let parts = || text.split(|byte| *byte == b'/');
    if parts().any(|part| part == b"..") {
        return Err(failure("contains \"..\"; give the path without it"));
    }
    let name = parts().rfind(|part| !matches!(*part, b"" | b".")).unwrap_or_default().to_vec();
    let first = parts().next().unwrap_or_default();
    match parse_cid(&String::from_utf8_lossy(first)) {
        Ok(root) => return Ok((ContentPath::below(root, &text[first.len()..]), name)),
        Err(cause) if explicit.is_some() => {
            return Err(failure(&format!("does not start with a CID: {cause}")));
        }
        Err(_) => {}
    }
    let ends = (1..=text.len()).rev().filter(|end| text.get(*end).is_none_or(|byte| *byte == b'/'));
    for end in ends {
        let Ok(prefix) = str::from_utf8(&text[..end]) else { continue };
        match matching_pins(client, prefix, Lookup::Content).await?[..] {
            [] => {}
            [root] => return Ok((ContentPath::below(root, &text[end..]), name)),
            ref several => return Err(Failure::new(ERROR_CONTEXT, ambiguous(prefix, several))),
        }
    }
    Err(failure(
        "starts with neither a CID nor a name; \"pin ls --text TEXT\" searches for a part of a name. Go peers and \
         older Rust peers know neither file names nor published names",
    ))
}

/// Returns the CIDs that `text` stands for. The search stops when there are more matches than an error lists.
pub(crate) async fn matching_pins(
    client: &RestClient,
    text: &str,
    lookup: Lookup,
) -> Result<Vec<Cid>, Failure> {
    if text.contains('…') {
        let query = PinQuery { text: text.to_owned(), ..PinQuery::default() };
        let cids = client.every_pin(&query).map_ok(|pin| pin.cid);
        let found = first_matches(cids.try_filter(|cid| future::ready(cid_begins(cid, text)))).await?;
        if !found.is_empty() {
            return Ok(found);
        }
    }
    if lookup == Lookup::Abbreviation || text.is_empty() {
        return Ok(Vec::new());
    }
    let pins = client.every_pin(&PinQuery { name: text.to_owned(), ..PinQuery::default() });
    let named = pins.try_filter(|pin| future::ready(pin.options.name == text));
    let mut found = first_matches(named.map_ok(|pin| pin.cid)).await?;
    let published = match ClusterApi::names(client) {
        Ok(names) => match names.current(text).await {
            // A token with the scope `own` has no published names.
            Err(cause) if cause.kind == cluster_compat::api::ErrorKind::Unauthorized => None,
            current => current.map_err(|cause| Failure::new(ERROR_CONTEXT, cause))?,
        },
        Err(_) => None,
    };
    match (published, lookup) {
        (Some(_), Lookup::Removal) => {
            let cause = format!("{text:?} is a published name; remove it with \"names rm\", or give a CID");
            return Err(Failure::new(ERROR_CONTEXT, cause));
        }
        (Some(current), _) => return Ok(vec![current]),
        (None, Lookup::Pin) if !found.is_empty() => return Ok(found),
        (None, _) => {}
    }
    let files = client.every_file(&FileQuery { file_name: text.to_owned(), ..FileQuery::default() });
    match first_matches(files.map_ok(|file| file.pin.cid)).await {
        Err(error) if error.is_files_unsupported() => {}
        cids => {
            let others: Vec<Cid> = cids?.into_iter().filter(|cid| !found.contains(cid)).collect();
            found.extend(others);
            if let ([cid], Lookup::Removal) = (&found[..], lookup) {
                refuse_shared(client, *cid).await?;
            }
        }
    }
    match text.strip_suffix('/').filter(|_| found.is_empty()) {
        // Shells complete the name of a directory with a slash.
        Some(name) if !name.ends_with('/') => Box::pin(matching_pins(client, name, lookup)).await,
        _ => Ok(found),
    }
}

/// Fails if several files share a pin, because a user who names one of them may not know of the others.
async fn refuse_shared(client: &RestClient, cid: Cid) -> Result<(), Failure> {
    let file = client.file(cid).await?.file;
    if file.other_names.is_empty() {
        return Ok(());
    }
    let names = file.names().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(" and ");
    let cause =
        format!("{names} have the same content and share one pin; to remove them all, give its CID: {cid}");
    Err(Failure::new(ERROR_CONTEXT, cause))
}

async fn first_matches(cids: impl futures::Stream<Item = client::Result<Cid>>) -> client::Result<Vec<Cid>> {
    cids.take(MAX_LISTED + 1).try_collect().await
}

/// Formats the error for an argument that matches several pins.
pub(super) fn ambiguous(text: &str, found: &[Cid]) -> String {
    let cids: Vec<String> = found.iter().take(MAX_LISTED).map(Cid::to_string).collect();
    let more = if found.len() > MAX_LISTED { " and more" } else { "" };
    format!("{text:?} matches several pins; give one of their CIDs: {}{more}", cids.join(", "))
}
