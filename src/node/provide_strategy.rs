//! Selects the blocks that the node announces to the DHTs. Go: Kubo `config/provide.go`, `Provide.Strategy`.

use std::collections::HashSet;

use cluster_compat::config::ProvideStrategy;
use cluster_compat::types::Cid;
use ipld::unixfs::Kind;
use tracing::warn;

use super::lease::key;
use super::repo::{PinKind, Repo};
use super::walk::Fingerprint;
use super::{Error, gc, unixfs};

/// Number of CIDs that the traversal of DAGs to announce yields at a time.
const PAGE: usize = 1024;

/// Lists, page by page, all CIDs to announce to the DHTs under the configured strategy. Performs blocking I/O.
pub(super) fn all(repo: &Repo, strategy: ProvideStrategy) -> Box<dyn Iterator<Item = Vec<Cid>> + Send> {
    let pins = Pins { repo: repo.clone(), after: None };
    let files = || strategy.has_files.then(|| repo.mfs_root().ok().flatten()).flatten();
    if strategy.has_all {
        // Pin roots are announced first, because other nodes usually search for roots.
        let roots = pins.map(|page| page.into_iter().map(|(root, _)| root).collect());
        return Box::new(roots.chain(Blocks { repo: repo.clone(), after: None }));
    }
    let (repo, has_pinned) = (repo.clone(), strategy.has_pinned);
    let mut walk = Walk::new(repo, files(), strategy.is_by_entity);
    if !has_pinned {
        let has_roots = strategy.has_roots;
        let roots = pins.map(|page| page.into_iter().map(|(root, _)| root).collect());
        return Box::new(roots.take_while(move |_| has_roots).chain(walk));
    }
    let mut pins = pins;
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

/// Returns pages of the CIDs to announce for a newly added DAG, in addition to its root. Performs blocking I/O.
pub(super) fn descendants(
    repo: &Repo,
    strategy: ProvideStrategy,
    root: Cid,
) -> Box<dyn Iterator<Item = Vec<Cid>> + Send> {
    let has_more = (strategy.has_all || strategy.has_pinned) && root.codec() != ipld::RAW;
    Box::new(Walk::new(repo.clone(), has_more.then_some(root), strategy.is_by_entity))
}

/// Iterator over pages of the repository's pins.
struct Pins {
    repo: Repo,
    after: Option<Cid>,
}

impl Iterator for Pins {
    type Item = Vec<(Cid, PinKind)>;

    fn next(&mut self) -> Option<Self::Item> {
        let page = readable(self.repo.pins_after(self.after.as_ref()));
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

fn readable<T>(page: Result<Vec<T>, Error>) -> Vec<T> {
    page.unwrap_or_else(|cause| {
        warn!(target: "provider", "cannot read what is to be announced: {cause}");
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
    fn new(repo: Repo, root: Option<Cid>, is_by_entity: bool) -> Self {
        let todo = root.into_iter().collect();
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
            if self.is_new(&cid) {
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
    use super::super::repo::Pin;
    use super::super::testing::{block, node, repo};
    use super::*;

    #[test]
    fn each_strategy_announces_the_same_blocks_as_kubo() {
        let (_dir, repo) = repo();
        let (leaf, lone, direct) = (block(b"leaf"), block(b"lone"), block(b"direct"));
        let inner = node(&[leaf.cid]);
        let root = node(&[inner.cid]);
        let blocks = [&leaf, &lone, &direct, &inner, &root];
        repo.put(&blocks.map(Clone::clone)).unwrap();
        let pin = |kind| Pin { kind, name: String::new() };
        repo.set_pin(root.cid, pin(PinKind::Recursive)).unwrap();
        repo.set_pin(direct.cid, pin(PinKind::Direct)).unwrap();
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
            assert_eq!(hashes(&mut *all(&repo, strategy_of)), expected, "{strategy}");
            let is_complete = !matches!(strategy, "roots" | "mfs");
            let n_new = hashes(&mut descendants(&repo, strategy_of, root.cid)).len();
            assert_eq!(n_new, if is_complete { 3 } else { 0 }, "{strategy}");
        }
    }
}
