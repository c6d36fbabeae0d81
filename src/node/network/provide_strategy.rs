//! Selects the blocks that the node announces to the DHTs. Go: Kubo `config/provide.go`,
//! `Provide.Strategy`.

use std::cell::RefCell;
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;

use blockstore::lease::key;
use blockstore::local_walk::{Found, LocalWalk};
use blockstore::{PinKind, Repo, gc};
use cluster_config::ProvideStrategy;
use cluster_types::{Cid, PeerId};
use ipld::read::unixfs;
use ipld::unixfs::Kind;
use tracing::warn;

use super::providers::{Content, Listing};

/// Iterator over pages of CIDs. It performs blocking I/O.
type Pages = Box<dyn Iterator<Item = Vec<Cid>>>;

/// Returns the content that the node with the ID `peer` provides under a strategy.
pub(crate) fn content(repo: &Repo, strategy: ProvideStrategy, peer: PeerId) -> Content {
    let dir = repo.dir().to_owned();
    let repo = repo.clone();
    let list = move |listing: Listing| -> Box<dyn Iterator<Item = Cid>> {
        let pages = match listing {
            Listing::Roots => roots(&repo, strategy),
            Listing::Blocks => blocks(&repo, strategy),
            Listing::Below(roots) => descendants(&repo, strategy, roots),
        };
        Box::new(pages.flatten())
    };

    Content {
        list: Arc::new(list),
        dir,
        settings: format!("{peer} {strategy}"),
    }
}

/// Lists the roots to announce. Other nodes usually search for roots, so these are announced first.
fn roots(repo: &Repo, strategy: ProvideStrategy) -> Pages {
    let has_pins = strategy.has_all || strategy.has_pinned || strategy.has_roots;
    let pins = Pins {
        repo: repo.clone(),
        after: None,
    }
    .take_while(move |_| has_pins);
    let pins = pins.map(|page| page.into_iter().map(|(root, _)| root).collect::<Vec<Cid>>());
    Box::new(pins.chain(files_root(repo, strategy).map(|root| vec![root])))
}

/// Returns the root of the mutable file system, if it is provided.
fn files_root(repo: &Repo, strategy: ProvideStrategy) -> Option<Cid> {
    if !strategy.has_all && !strategy.has_files {
        return None;
    }
    repo.mfs_root().ok().flatten()
}

/// Lists the blocks to announce after the roots.
fn blocks(repo: &Repo, strategy: ProvideStrategy) -> Pages {
    if strategy.has_all {
        return Box::new(Blocks {
            repo: repo.clone(),
            after: None,
        });
    }

    let files = files_root(repo, strategy).map(|root| vec![(root, PinKind::Recursive)]);
    let pins = Pins {
        repo: repo.clone(),
        after: None,
    }
    .take_while(move |_| strategy.has_pinned);
    stored_below(repo, strategy, files.into_iter().chain(pins))
}

/// Lists the blocks to announce for newly added DAGs, without their roots.
fn descendants(repo: &Repo, strategy: ProvideStrategy, roots: Vec<Cid>) -> Pages {
    if !strategy.has_all && !strategy.has_pinned {
        return Box::new(std::iter::empty());
    }

    let announced: HashSet<Cid> = roots.iter().copied().collect();
    let roots = roots
        .into_iter()
        .map(|root| (root, PinKind::Recursive))
        .collect();

    let pages = stored_below(repo, strategy, [roots].into_iter());
    Box::new(pages.map(move |mut page| {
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
        Some(
            page.into_iter()
                .map(|(root, pin)| (root, pin.kind))
                .collect(),
        )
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
        Some(
            page.iter()
                .filter_map(|(key, _)| gc::raw_cid(key))
                .collect(),
        )
    }
}

fn readable<T: Default>(page: Result<T, blockstore::Error>) -> T {
    page.unwrap_or_else(|cause| {
        warn!(target: "node", "cannot read what is to be announced: {cause}");
        T::default()
    })
}

/// Lists the distinct stored blocks of some pins. By entity, it leaves out the chunks of files.
fn stored_below(
    repo: &Repo,
    strategy: ProvideStrategy,
    mut pins: impl Iterator<Item = Vec<(Cid, PinKind)>> + 'static,
) -> Pages {
    let page = Rc::new(RefCell::new(Vec::new()));
    let found = Rc::clone(&page);
    // These are the 64-bit suffixes of multihashes. A collision skips an announcement.
    let mut seen = HashSet::new();
    let visit = move |cid: &Cid, (): &(), state| {
        // The blocks in the mutable file system may be missing.
        if state != Found::Present {
            return;
        }

        let suffix = key(cid).last_chunk::<8>().copied().unwrap_or_default();
        if seen.insert(suffix) {
            found.borrow_mut().push(*cid);
        }
    };

    let mut walk = LocalWalk::new(repo, true, visit);
    if strategy.is_by_entity {
        walk = walk.following(|cid, block, ()| {
            (cid.codec() != ipld::DAG_PB || !is_file(block)).then_some(())
        });
    }

    let mut next_page = move || {
        if !walk.step()? {
            let Some(roots) = pins.next() else {
                return Ok(None);
            };
            for (root, kind) in roots {
                match kind {
                    PinKind::Recursive => walk.add(root, ())?,
                    PinKind::Direct => page.borrow_mut().push(root),
                }
            }
        }
        Ok(Some(page.take()))
    };

    Box::new(std::iter::from_fn(move || readable(next_page())))
}

fn is_file(block: &[u8]) -> bool {
    unixfs::decode(block).is_ok_and(|unixfs| matches!(unixfs.kind, Kind::File | Kind::Raw))
}

#[cfg(test)]
mod tests {
    use blockstore::Pin;

    use super::*;
    use crate::testing::{block, node, repo};

    #[test]
    fn each_strategy_announces_the_same_blocks_as_kubo() {
        let (_dir, repo) = repo();
        let leaf = block(b"leaf");
        let lone = block(b"lone");
        let direct = block(b"direct");
        let inner = node(&[leaf.cid]);
        let root = node(&[inner.cid]);
        let blocks = [&leaf, &lone, &direct, &inner, &root];
        repo.put(&blocks.map(Clone::clone)).unwrap();
        let pin = |kind| Pin {
            kind,
            name: String::new(),
        };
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
        let stored = block(b"stored");
        let missing = block(b"missing");
        let root = node(&[stored.cid, missing.cid]);
        repo.put(&[root.clone(), stored.clone()]).unwrap();
        let listed: Vec<Cid> = descendants(&repo, "all".parse().unwrap(), vec![root.cid])
            .flatten()
            .collect();
        assert_eq!(listed, [stored.cid]);
    }
}
