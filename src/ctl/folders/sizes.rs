//! `du` of a path.

use std::cmp::Reverse;
use std::ffi::OsStr;

use cluster_types::{ContentEntry, FileKind};
use futures::{StreamExt as _, TryStreamExt as _};

use super::source;
use crate::content::tree::Node;
use crate::lookup::located;
use crate::output::{Failure, Output};
use crate::request::Request;

/// Maximum number of entries that are sorted. A small DAG can describe an endless number.
const MAX_ENTRIES: usize = 2_000_000;

/// Prints the entries of a directory, the largest first, and then the size of the whole.
pub(crate) async fn du(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let argument = request.args.first().map_or(OsStr::new(""), |it| it);
    for flag in ["replication", "parts"] {
        if request.flags.is_set(flag) {
            let cause = format!("--{flag} is about the whole cluster, and not about {argument:?}");
            return Err(Failure::new("reading the arguments", cause));
        }
    }

    let client = &request.client;
    let command = |path: &str, _: &[u8]| format!("du {path}");
    let found = located::locate(client, argument, None, command, output).await?;
    let whole = client.content_stat(&found.path).await?;

    let mut entries: Vec<ContentEntry> = Vec::new();
    if whole.kind == FileKind::Directory {
        let listed = client.content_list(&found.path).await?;
        entries = listed.take(MAX_ENTRIES + 1).try_collect().await?;
    }
    if entries.len() > MAX_ENTRIES {
        let cause = format!("{argument:?} has more than {MAX_ENTRIES} entries; \"ls\" lists them");
        return Err(Failure::new("", cause));
    }
    entries.sort_by_key(|entry| Reverse(entry.size));

    let typed = argument.as_encoded_bytes();
    let typed = typed.strip_suffix(b"/").unwrap_or(typed);
    let top: Vec<Vec<u8>> = typed.split(|byte| *byte == b'/').map(Vec::from).collect();

    for entry in entries {
        let mut names = top.clone();
        names.push(entry.name_bytes());
        output.show(&Node { names, entry }.with_path())?;
    }
    let total = Node {
        names: top,
        entry: whole,
    };
    output.show(&total.with_path())?;

    source::require_exact(found.includes_until)
}
