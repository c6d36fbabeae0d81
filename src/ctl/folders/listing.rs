//! The rows that `ls` has for folders, and for what is in them.

use std::collections::HashMap;
use std::ffi::OsStr;

use cluster_client::{self as client, Items, RestClient};
use cluster_types::byte_text::{printable, to_bytes};
use cluster_types::go::time::Time;
use cluster_types::{Cid, FileInfo, FileKind, FilePin, PartyKind, Pin, TreeItem, TreeQuery};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use serde::Serialize;

use super::moment;
use super::path::names;
use super::source::{self, Source};
use crate::answer::Rows;
use crate::content;
use crate::content::tree::Node;
use crate::lookup::labels::is_only_for_folders;
use crate::output::format::{Lines, Text};
use crate::output::{Failure, Output};
use crate::request::Request;

/// An item whose name is the path by which the user reaches it.
#[derive(Serialize)]
#[serde(transparent)]
pub(super) struct Listed(TreeItem);

impl Listed {
    /// Names an item after its path, with `start` in place of the first `depth` names. An item
    /// without further names keeps its own.
    pub(super) fn new(mut item: TreeItem, start: &str, depth: usize) -> Self {
        let shown = names(start).chain(names(&item.path).skip(depth));
        let names: Vec<Vec<u8>> = shown.map(to_bytes).collect();
        if !names.is_empty() {
            let entry = item.entry;
            item.entry = Node { names, entry }.with_path();
        }
        Self(item)
    }
}

impl Text for Listed {
    fn text(&self, now: Time, out: &mut Lines) {
        self.0.entry.text(now, out);
    }

    fn rows(&self, is_alone: bool) -> Option<Rows> {
        self.0.entry.rows(is_alone)
    }

    fn table(&self, _: bool) -> Option<Rows> {
        Some(content::table(&self.0.entry, self.0.changed_at))
    }
}

/// Runs `ls` for an argument in the tree. Returns `false` if it is in no folder.
pub(crate) async fn ls(
    request: &Request<'_>,
    argument: &OsStr,
    output: &mut Output<'_>,
) -> Result<bool, Failure> {
    let Some(source) = Source::parse(argument, moment::of(request.flags)?)? else {
        return Ok(false);
    };

    let mut query = TreeQuery::default();
    query.is_recursive = request.flags.bool("recursive");
    query.has_dates = output.is_for_person();
    let Some(items) = source.list(&request.client, query).await? else {
        return Ok(false);
    };

    let depth = source.depth();
    let mut includes_until = None;
    let rows = items.map_ok(|item| {
        includes_until = includes_until.max(item.includes_until);
        Listed::new(item, "", depth)
    });
    output.stream(rows).await?;

    source::require_exact(includes_until)?;
    Ok(true)
}

/// Where the rows of the folders go in the list of pins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FolderOrder {
    /// Before all pins.
    First,
    /// In the place of the pin of their latest version, and with its options.
    WithPins,
}

/// Gives each folder or site one row in place of its many pins.
pub(crate) async fn with_folders(
    client: &RestClient,
    pins: Items<FilePin>,
    order: FolderOrder,
) -> client::Result<Items<FilePin>> {
    let Some(folders) = source::list_top(client, &TreeQuery::default()).await? else {
        return Ok(pins);
    };
    let folders: Vec<TreeItem> = folders.try_collect().await?;

    if order == FolderOrder::First {
        let rows = stream::iter(folders).map(|folder| Ok(row(&folder, None)));
        let own = pins.try_filter(|found| future::ready(!is_only_for_folders(&found.pin)));
        return Ok(rows.chain(own).boxed());
    }

    let mut waiting: HashMap<Cid, Vec<TreeItem>> = HashMap::new();
    for folder in folders {
        waiting.entry(folder.entry.cid).or_default().push(folder);
    }

    let ended = pins.map(Some).chain(stream::iter([None]));
    let rows = ended.flat_map(move |next| {
        let rows: Vec<client::Result<FilePin>> = match next {
            Some(Ok(found)) => rows_of(found, &mut waiting).into_iter().map(Ok).collect(),
            Some(Err(error)) => vec![Err(error)],
            // These folders have changed since they were listed.
            None => {
                let left = waiting.values().flatten();
                left.map(|folder| Ok(row(folder, None))).collect()
            }
        };
        stream::iter(rows)
    });
    Ok(rows.boxed())
}

/// Returns the rows of the `waiting` folders that have the content of a pin, and that of the pin
/// if somebody else needs it too.
fn rows_of(found: FilePin, waiting: &mut HashMap<Cid, Vec<TreeItem>>) -> Vec<FilePin> {
    let folders = waiting.remove(&found.pin.cid).unwrap_or_default();
    let mut rows: Vec<FilePin> = folders
        .iter()
        .map(|folder| row(folder, Some(&found)))
        .collect();

    if !is_only_for_folders(&found.pin) {
        rows.push(found);
    }
    rows
}

/// Returns the row of a folder, whose latest version has the pin `stored` if that is known.
fn row(folder: &TreeItem, stored: Option<&FilePin>) -> FilePin {
    let mut pin = match stored {
        Some(FilePin { pin, .. }) => {
            let mut claims = pin.claims();
            claims.retain(|claim| claim.party.kind() == PartyKind::Name);
            pin.with_only(claims)
        }
        None => Pin::new(folder.entry.cid),
    };
    pin.options.name = printable(&folder.path);
    pin.options.clear_listed_names();
    pin.timestamp = match stored {
        Some(found) => found.pin.timestamp,
        None => folder.changed_at.unwrap_or_default(),
    };

    let mut file = FileInfo::default();
    if let Some(found) = stored {
        file.kind = found.file.kind;
        file.size = found.file.size;
        file.dag_size = found.file.dag_size;
    }
    if folder.entry.kind != FileKind::Unknown {
        file.kind = Some(folder.entry.kind);
        file.size = Some(folder.entry.size);
    }
    FilePin { pin, file }
}

#[cfg(test)]
mod tests {
    use cluster_types::byte_text::from_bytes;
    use cluster_types::{ContentEntry, parse_cid};

    use super::*;

    #[test]
    fn item_is_named_from_the_listed_directory_on() {
        let cid = parse_cid("bafkqaaa").unwrap();
        let entry = ContentEntry::new(b"caf\xe9", cid, FileKind::File, 0);
        let path = from_bytes(b"papers/old/caf\xe9");
        let item = TreeItem::new(path, entry, cid.to_string(), 1);

        for (start, depth, expected) in [
            ("", 0, "papers/old/caf%E9"),
            ("", 1, "old/caf%E9"),
            ("", 3, "caf%E9"),
            ("papers@1/", 1, "papers@1/old/caf%E9"),
        ] {
            let Listed(listed) = Listed::new(item.clone(), start, depth);
            assert_eq!(listed.entry.segment, expected);
        }
    }
}
