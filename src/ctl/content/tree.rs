//! Lists a stored directory with all its subdirectories.

use std::collections::HashSet;

use cluster_client::{self as client, Items, RestClient};
use cluster_types::go::query::path_escape_raw;
use cluster_types::{Cid, ContentEntry, ContentPath, FileKind};
use futures::{Stream, TryStreamExt as _, stream};

use super::transfer::Retries;

/// Maximum number of directories that wait to be listed. A small DAG can describe an endless
/// number.
const MAX_WAITING: usize = 1_000_000;

/// Maximum depth of a search. Each listing resolves its path anew, so depth costs quadratic time.
const MAX_SEARCH_DEPTH: usize = 256;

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
    Walk::new(client, root, |_: &ContentEntry| true, usize::MAX).into_stream()
}

/// Like [`walk`], but yields only the wanted entries. A directory without any is listed once,
/// however many paths lead to it.
pub(crate) fn search(
    client: RestClient,
    root: ContentPath,
    is_wanted: impl Fn(&ContentEntry) -> bool + Send,
) -> impl Stream<Item = client::Result<Node>> + Send {
    Walk::new(client, root, is_wanted, MAX_SEARCH_DEPTH).into_stream()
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

enum Step {
    /// List the directory with these names. The root has no known CID.
    Enter(Vec<Vec<u8>>, Option<Cid>),
    /// Everything below this directory has been listed. It was entered after so many results.
    Leave(Cid, u64),
}

struct Walk<F> {
    client: RestClient,
    root: ContentPath,
    is_wanted: F,
    max_depth: usize,
    waiting: Vec<Step>,
    /// Only one listing is open at a time, because each holds memory on the peer.
    open: Option<(Vec<Vec<u8>>, Items<ContentEntry>)>,
    n_results: u64,
    /// Directories that have nothing wanted at any depth.
    without_results: HashSet<Cid>,
}

impl<F: Fn(&ContentEntry) -> bool + Send> Walk<F> {
    fn new(client: RestClient, root: ContentPath, is_wanted: F, max_depth: usize) -> Self {
        Self {
            client,
            root,
            is_wanted,
            max_depth,
            waiting: vec![Step::Enter(Vec::new(), None)],
            open: None,
            n_results: 0,
            without_results: HashSet::new(),
        }
    }

    fn into_stream(self) -> impl Stream<Item = client::Result<Node>> + Send {
        stream::try_unfold(self, |mut walk| async move {
            Ok(walk.next().await?.map(|node| (node, walk)))
        })
    }

    async fn next(&mut self) -> client::Result<Option<Node>> {
        loop {
            if let Some(node) = self.next_of_open().await? {
                if (self.is_wanted)(&node.entry) {
                    self.n_results += 1;
                    return Ok(Some(node));
                }
                continue;
            }

            self.open = None;
            match self.waiting.pop() {
                None => return Ok(None),
                Some(Step::Enter(_, Some(cid))) if self.without_results.contains(&cid) => {}
                Some(Step::Enter(names, cid)) => self.enter(names, cid).await?,
                Some(Step::Leave(cid, n_before)) => {
                    if n_before == self.n_results && self.without_results.len() < MAX_WAITING {
                        self.without_results.insert(cid);
                    }
                }
            }
        }
    }

    /// Returns the next entry of the open listing. If it is a directory, it waits for its turn.
    async fn next_of_open(&mut self) -> client::Result<Option<Node>> {
        let Some((parent, entries)) = &mut self.open else {
            return Ok(None);
        };
        let Some(entry) = entries.try_next().await? else {
            return Ok(None);
        };

        let name = entry.name_bytes();
        let is_entered = entry.kind == FileKind::Directory && is_plain(&name);
        let names = [&parent[..], &[name]].concat();
        if is_entered {
            if self.waiting.len() >= MAX_WAITING {
                return Err(too_large(&format!("more than {MAX_WAITING} directories")));
            }
            let step = Step::Enter(names.clone(), Some(entry.cid));
            self.waiting.push(step);
        }
        Ok(Some(Node { names, entry }))
    }

    async fn enter(&mut self, names: Vec<Vec<u8>>, cid: Option<Cid>) -> client::Result<()> {
        if names.len() > self.max_depth {
            let levels = format!("more than {} levels in {}", self.max_depth, self.root);
            return Err(too_large(&levels));
        }

        let path = path_of(&self.root, &names);
        let mut retries = Retries::default();
        let entries = loop {
            match self.client.content_list(&path).await {
                Ok(entries) => break entries,
                Err(error) => retries.wait(error).await?,
            }
        };

        let leave = cid.map(|cid| Step::Leave(cid, self.n_results));
        self.waiting.extend(leave);
        self.open = Some((names, entries));
        Ok(())
    }
}

fn too_large(excess: &str) -> client::Error {
    client::Error::refusal(400, format!("there are {excess}; choose a subdirectory"))
}
