//! Lists a stored directory with all its subdirectories.

use cluster_client::{self as client, Items, RestClient};
use cluster_types::go::query::path_escape_raw;
use cluster_types::{ContentEntry, ContentPath, FileKind};
use futures::{Stream, TryStreamExt as _, stream};

use super::transfer::Retries;

/// Maximum number of directories that wait to be listed. A small DAG can describe an endless
/// number.
const MAX_WAITING: usize = 1_000_000;

/// An entry somewhere below a directory.
pub(crate) struct Node {
    /// The names that lead from the directory to the entry.
    pub(crate) names: Vec<Vec<u8>>,
    pub(crate) entry: ContentEntry,
}

impl Node {
    /// Returns the entry with its path in place of its name.
    pub(crate) fn with_path(self) -> ContentEntry {
        let segments: Vec<String> = self
            .names
            .iter()
            .map(|name| path_escape_raw(name))
            .collect();
        ContentEntry {
            name: String::from_utf8_lossy(&self.names.join(&b'/')).into_owned(),
            segment: segments.join("/"),
            ..self.entry
        }
    }
}

/// Yields every entry below `root`, a directory before its entries. The order depends only on the
/// content.
pub(crate) fn walk(
    client: RestClient,
    root: ContentPath,
) -> impl Stream<Item = client::Result<Node>> + Send {
    let walk = Walk {
        client,
        root,
        waiting: vec![Vec::new()],
        open: None,
    };
    stream::try_unfold(walk, |mut walk| async move {
        Ok(walk.next().await?.map(|node| (node, walk)))
    })
}

/// Returns the path of the entry with these `names` below `root`.
fn path_of(root: &ContentPath, names: &[Vec<u8>]) -> ContentPath {
    ContentPath {
        root: root.root,
        segments: [&root.segments, names].concat(),
    }
}

/// Returns whether a name stands for exactly one entry of a directory, on disk and in a URL.
pub(super) fn is_plain(name: &[u8]) -> bool {
    !matches!(name, b"" | b"." | b"..") && !name.contains(&b'/') && !name.contains(&0)
}

struct Walk {
    client: RestClient,
    root: ContentPath,
    waiting: Vec<Vec<Vec<u8>>>,
    /// Only one listing is open at a time, because each holds memory on the peer.
    open: Option<(Vec<Vec<u8>>, Items<ContentEntry>)>,
}

impl Walk {
    async fn next(&mut self) -> client::Result<Option<Node>> {
        loop {
            if let Some((parent, entries)) = &mut self.open
                && let Some(entry) = entries.try_next().await?
            {
                let name = entry.name_bytes();
                let is_entered = entry.kind == FileKind::Directory && is_plain(&name);
                let names = [&parent[..], &[name]].concat();
                if is_entered {
                    if self.waiting.len() == MAX_WAITING {
                        let message = format!(
                            "there are more than {MAX_WAITING} directories; choose a subdirectory"
                        );
                        return Err(client::Error { code: 400, message });
                    }
                    self.waiting.push(names.clone());
                }
                return Ok(Some(Node { names, entry }));
            }

            self.open = None;
            let Some(names) = self.waiting.pop() else {
                return Ok(None);
            };

            let path = path_of(&self.root, &names);
            let mut retries = Retries::default();
            let entries = loop {
                match self.client.content_list(&path).await {
                    Ok(entries) => break entries,
                    Err(error) => retries.wait(error).await?,
                }
            };
            self.open = Some((names, entries));
        }
    }
}
