//! Selects the blocks that the node announces to the DHTs. Go: Kubo `config/provide.go`, `Provide.Strategy`.

use std::collections::HashSet;
use std::sync::Arc;

use blockstore::lease::key;
use blockstore::{PinKind, Repo, gc};
use cluster_compat::config::ProvideStrategy;
use cluster_compat::types::{Cid, PeerId};
use ipld::read::unixfs;
use ipld::read::walk::Fingerprint;
use ipld::unixfs::Kind;
use tracing::warn;

use super::providers::{Content, Listing};

/// Number of CIDs that the traversal of DAGs to announce yields at a time.
const PAGE: usize = 1024;

/// Iterator over pages of CIDs. It performs blocking I/O.
type Pages = Box<dyn Iterator<Item = Vec<Cid>>>;

/// Returns the content that the node with the ID `peer` provides under a strategy.
pub(crate) fn content(repo: &Repo, strategy: ProvideStrategy, peer: PeerId) -> Content {
    let (dir, repo) = (repo.dir().to_owned(), repo.clone());
    let list = move |listing: Listing| -> Box<dyn Iterator<Item = Cid>> {
        let pages = match listing {
            Listing::Roots => roots(&repo, strategy),
            Listing::Blocks => blocks(&repo, strategy),
            Listing::Below(roots) => descendants(&repo, strategy, roots),
        };
        Box::new(pages.flatten())
    };
    Content { list: Arc::new(list), dir, settings: format!("{peer} {strategy}") }
}

/// Lists the roots to announce. Other nodes usually search for roots, so these are announced first.
fn roots(repo: &Repo, strategy: ProvideStrategy) -> Pages {
    let has_pins = strategy.has_all || strategy.has_pinned || strategy.has_roots;
    let pins = Pins { repo: repo.clone(), after: None }.take_while(move |_| has_pins);
    let pins = pins.map(|page| page.into_iter().map(|(root, _)| root).collect::<Vec<Cid>>());
    Box::new(pins.chain(files_root(repo, strategy).map(|root| vec![root])))
}

/// Returns the root of the mutable file system, if it is provided.
fn files_root(repo: &Repo, strategy: ProvideStrategy) -> Option<Cid> {
    (strategy.has_all || strategy.has_files).then(|| repo.mfs_root().ok().flatten()).flatten()
}

/// Lists the blocks to announce after the roots.
fn blocks(repo: &Repo, strategy: ProvideStrategy) -> Pages {
    if strategy.has_all {
        return Box::new(Blocks { repo: repo.clone(), after: None });
    }
    let files = files_root(repo, strategy).into_iter().collect();
    let mut walk = Walk::new(repo.clone(), files, strategy.is_by_entity);
    if !strategy.has_pinned {
        return Box::new(walk);
    }
    let mut pins = Pins { repo: repo.clone(), after: None };
    Box::new(std::iter::from_fn(move || {
        loop {
            if let Some(page) = walk.next() {
                return Some(page);
            }
            for (root, kind) in pins.next()? {
                match kind {
                    PinKind::Recursive => walk.todo.push(root),
                    PinKind::Direct => walk.direct_pins.push(root),
                }
            }
        }
    }))
}

/// Lists the blocks to announce for newly added DAGs, without their roots.
fn descendants(repo: &Repo, strategy: ProvideStrategy, roots: Vec<Cid>) -> Pages {
    if !strategy.has_all && !strategy.has_pinned {
        return Box::new(std::iter::empty());
    }
    let announced: HashSet<Cid> = roots.iter().copied().collect();
    Box::new(Walk::new(repo.clone(), roots, strategy.is_by_entity).map(move |mut page| {
        page.retain(|cid| !announced.contains(cid));
        page
    }))
}

/// Iterator over pages of the repository's pins.
struct Pins {
    repo: Repo,
    after: Option<Cid>,
}

impl Iterator for Pins {
    type Item = Vec<(Cid, PinKind)>;

    fn next(&mut self) -> Option<Self::Item> {
        let page = readable(self.repo.pins().after(self.after.as_ref()));
        self.after = Some(page.last()?.0);
        Some(page.into_iter().map(|(root, pin)| (root, pin.kind)).collect())
    }
}

/// Iterator over pages of the CIDs of all stored blocks.
struct Blocks {
    repo: Repo,
    after: Option<Vec<u8>>,
}

impl Iterator for Blocks {
    type Item = Vec<Cid>;

    fn next(&mut self) -> Option<Self::Item> {
        let page = readable(self.repo.blocks_after(self.after.as_deref()));
        self.after = Some(page.last()?.0.clone());
        Some(page.iter().filter_map(|(key, _)| gc::raw_cid(key)).collect())
    }
}

fn readable<T>(page: Result<Vec<T>, blockstore::Error>) -> Vec<T> {
    page.unwrap_or_else(|cause| {
        warn!(target: "node", "cannot read what is to be announced: {cause}");
        Vec::new()
    })
}

/// Depth-first traversal of locally stored DAGs that yields pages of distinct CIDs.
struct Walk {
    repo: Repo,
    todo: Vec<Cid>,
    /// Directly pinned CIDs, which are announced without following their links.
    direct_pins: Vec<Cid>,
    /// 64-bit multihash suffixes of visited blocks. A collision skips an announcement.
    seen: HashSet<u64>,
    /// Whether to announce only files and directories, and not the chunks of files.
    is_by_entity: bool,
}

impl Walk {
    fn new(repo: Repo, todo: Vec<Cid>, is_by_entity: bool) -> Self {
        Self { repo, todo, direct_pins: Vec::new(), seen: HashSet::new(), is_by_entity }
    }

    fn is_new(&mut self, cid: &Cid) -> bool {
        let mark = key(cid).last_chunk::<8>().map_or(0, |bytes| u64::from_le_bytes(*bytes));
        self.seen.insert(mark)
    }

    fn links(&self, cid: &Cid) -> Vec<Cid> {
        if cid.codec() == ipld::RAW {
            return Vec::new();
        }
        let Ok(Some(block)) = self.repo.get(cid) else { return Vec::new() };
        if self.is_by_entity && cid.codec() == ipld::DAG_PB && is_file(&block) {
            return Vec::new();
        }
        let (mut links, mut distinct) = (Vec::new(), HashSet::new());
        let decoded = ipld::each_link(cid, &block, &mut |link| {
            links.extend(distinct.insert(Fingerprint::of(&link.cid)).then_some(link.cid));
            Ok(())
        });
        decoded.map(|()| links).unwrap_or_default()
    }
}

fn is_file(block: &[u8]) -> bool {
    unixfs::decode(block).is_ok_and(|unixfs| matches!(unixfs.kind, Kind::File | Kind::Raw))
}

impl Iterator for Walk {
    type Item = Vec<Cid>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut page = std::mem::take(&mut self.direct_pins);
        while page.len() < PAGE {
            let Some(cid) = self.todo.pop() else { break };
            // The blocks below a direct pin or in the mutable file system may be missing.
            if self.is_new(&cid) && matches!(self.repo.size(&cid), Ok(Some(_))) {
                let links = self.links(&cid);
                self.todo.extend(links.into_iter().rev());
                page.push(cid);
            }
        }
        (!page.is_empty()).then_some(page)
    }
}

#[cfg(test)]
mod tests {
    use blockstore::Pin;

    use super::*;
    use crate::testing::{block, node, repo};

    #[test]
    fn each_strategy_announces_the_same_blocks_as_kubo() {
        let (_dir, repo) = repo();
        let (leaf, lone, direct) = (block(b"leaf"), block(b"lone"), block(b"direct"));
        let inner = node(&[leaf.cid]);
        let root = node(&[inner.cid]);
        let blocks = [&leaf, &lone, &direct, &inner, &root];
        repo.put(&blocks.map(Clone::clone)).unwrap();
        let pin = |kind| Pin { kind, name: String::new() };
        repo.pins().set(root.cid, pin(PinKind::Recursive)).unwrap();
        repo.pins().set(direct.cid, pin(PinKind::Direct)).unwrap();
        repo.set_mfs_root(lone.cid).unwrap();
        let hashes = |pages: &mut dyn Iterator<Item = Vec<Cid>>| {
            let mut found: Vec<Vec<u8>> = pages.flatten().map(|cid| key(&cid)).collect();
            found.sort();
            found.dedup();
            found
        };
        for (strategy, expected) in [
            ("all", &blocks[..]),
            ("pinned", &[&root, &inner, &leaf, &direct]),
            ("roots", &[&root, &direct]),
            ("mfs", &[&lone]),
            ("pinned+mfs", &blocks),
        ] {
            let strategy_of: ProvideStrategy = strategy.parse().unwrap();
            let mut expected: Vec<Vec<u8>> = expected.iter().map(|block| key(&block.cid)).collect();
            expected.sort();
            let mut all = roots(&repo, strategy_of).chain(super::blocks(&repo, strategy_of));
            assert_eq!(hashes(&mut all), expected, "{strategy}");
            let is_complete = !matches!(strategy, "roots" | "mfs");
            let n_new = hashes(&mut descendants(&repo, strategy_of, vec![root.cid])).len();
            assert_eq!(n_new, if is_complete { 2 } else { 0 }, "{strategy}");
        }
    }

    #[test]
    fn missing_blocks_are_not_announced() {
        let (_dir, repo) = repo();
        let (stored, missing) = (block(b"stored"), block(b"missing"));
        let root = node(&[stored.cid, missing.cid]);
        repo.put(&[root.clone(), stored.clone()]).unwrap();
        let listed: Vec<Cid> = descendants(&repo, "all".parse().unwrap(), vec![root.cid]).flatten().collect();
        assert_eq!(listed, [stored.cid]);
    }
}
