//! Mark-and-sweep garbage collection. Pins and the mutable file system (MFS) are the roots.
//!
//! Adding and pinning continue during a collection, and leases protect their blocks (see [`super::lease`]). If a block
//! of a pinned DAG is missing, nothing is removed, because the blocks below it could not be distinguished from garbage.

use std::collections::HashSet;

use cluster_compat::types::Cid;
use multihash::Multihash;
use tracing::warn;

use super::Error;
use super::lease::key;
use super::repo::{PinKind, Repo};
use super::walk::Fingerprint;

/// Number of blocks that the collector marks as live each time it locks the set of marks.
const CHUNK: usize = 64;

/// Removes all unreachable blocks. Calls `removed` for each with a CID of the raw codec, as Kubo reports it. Performs
/// blocking I/O.
pub(super) fn collect(repo: &Repo, mut removed: impl FnMut(Cid)) -> Result<(), Error> {
    let start = repo.leases().start_collection().ok_or(Error::Collecting)?;
    mark(repo, &start.roots)?;
    let mut after: Option<Vec<u8>> = None;
    loop {
        let page = repo.blocks_after(after.as_deref())?;
        let Some((last, _)) = page.last() else { break };
        after = Some(last.clone());
        let garbage: Vec<Vec<u8>> =
            page.into_iter().map(|(key, _)| key).filter(|key| !repo.leases().is_marked(key)).collect();
        if garbage.is_empty() {
            continue;
        }
        for key in repo.sweep(garbage, start.horizon)? {
            if let Some(cid) = raw_cid(&key) {
                removed(cid);
            }
        }
    }
    drop(start.guard);
    // An error from returning disk space to the file system is not fatal. The blocks are removed anyway, and the
    // database reuses their space.
    if let Err(cause) = repo.reclaim_space() {
        warn!(target: "node", "the disk does not get the place of removed blocks: {cause}");
    }
    Ok(())
}

/// Marks the local blocks of a DAG as live if a garbage collection is running, because the DAG is about to become
/// reachable. Performs blocking I/O.
pub(super) fn protect(repo: &Repo, root: Cid) -> Result<(), Error> {
    // If no garbage collection is running, every block counts as marked, so the traversal is skipped.
    match repo.leases().is_marked(&key(&root)) {
        true => Ok(()),
        false => walk(repo, root, &mut HashSet::new(), false),
    }
}

/// Converts a block's storage key to the raw-codec CID that garbage collection and `refs/local` report.
pub(super) fn raw_cid(key: &[u8]) -> Option<Cid> {
    Multihash::from_bytes(key).ok().map(|hash| Cid::new_v1(ipld::RAW, hash))
}

/// Marks all reachable blocks as live. The traversal starts from the pins, the mutable file system (MFS), and `roots`,
/// which are the DAGs that running operations use.
fn mark(repo: &Repo, roots: &[Cid]) -> Result<(), Error> {
    let mut seen = HashSet::new();
    for pin in repo.pins() {
        let (cid, pin) = pin?;
        match pin.kind {
            PinKind::Direct => repo.leases().mark([&cid]),
            PinKind::Recursive => walk(repo, cid, &mut seen, true)?,
        }
    }
    // The mutable file system and the DAGs of running operations may be incomplete, so their missing blocks are
    // ignored. Kubo treats its mutable file system the same way.
    for root in repo.mfs_root()?.iter().chain(roots) {
        walk(repo, *root, &mut seen, false)?;
    }
    Ok(())
}

/// Marks all blocks reachable from `root` that are not in `seen`. A missing block is an error if `is_complete` is set.
fn walk(repo: &Repo, root: Cid, seen: &mut HashSet<Fingerprint>, is_complete: bool) -> Result<(), Error> {
    let mut todo = Vec::from_iter(seen.insert(Fingerprint::of(&root)).then_some(root));
    while !todo.is_empty() {
        let mut chunk = todo.split_off(todo.len().saturating_sub(CHUNK));
        repo.leases().mark(&chunk);
        chunk.retain(|cid| cid.codec() != ipld::RAW);
        for cid in &chunk {
            match repo.get(cid)? {
                Some(block) => {
                    let decoded = ipld::each_link(cid, &block, &mut |link| {
                        todo.extend(seen.insert(Fingerprint::of(&link.cid)).then_some(link.cid));
                        Ok(())
                    });
                    // A block that cannot be decoded is treated as a leaf, because its links cannot be followed.
                    if let Err(cause) = decoded {
                        warn!(target: "node", %cid, "a pinned block cannot be read: {cause}");
                    }
                }
                None if is_complete => {
                    return Err(Error::message(format!(
                        "could not walk {root}, which is pinned: ipld: could not find {cid}"
                    )));
                }
                None => {}
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::repo::Pin;
    use super::super::testing::{block, node, repo};
    use super::*;

    fn removed(repo: &Repo) -> Vec<Cid> {
        let mut all = Vec::new();
        collect(repo, |cid| all.push(cid)).unwrap();
        all
    }

    fn recursive() -> Pin {
        Pin { kind: PinKind::Recursive, name: String::new() }
    }

    #[test]
    fn collection_removes_only_unpinned_blocks() {
        let (_dir, repo) = repo();
        let (leaf, lone, direct) = (block(b"leaf"), block(b"lone"), block(b"direct"));
        let root = node(&[leaf.cid]);
        repo.put(&[leaf.clone(), lone.clone(), direct.clone(), root.clone()]).unwrap();
        repo.set_pin(root.cid, recursive()).unwrap();
        repo.set_pin(direct.cid, Pin { kind: PinKind::Direct, name: "x".into() }).unwrap();
        assert_eq!(removed(&repo), [lone.cid]);
        assert_eq!(repo.stat().n_objects, 3);
        repo.remove_pin(root.cid, true).unwrap();
        assert_eq!(removed(&repo).len(), 2);
        assert!(repo.get(&direct.cid).unwrap().is_some() && repo.get(&leaf.cid).unwrap().is_none());
    }

    #[test]
    fn lease_protects_new_and_rewritten_blocks() {
        let (_dir, repo) = repo();
        let (old, new) = (block(b"old"), block(b"new"));
        repo.put(std::slice::from_ref(&old)).unwrap();
        let lease = repo.leases().acquire(None);
        repo.put(&[old.clone(), new.clone()]).unwrap();
        assert_eq!(removed(&repo), []);
        drop(lease);
        assert_eq!(removed(&repo).len(), 2);
    }

    #[test]
    fn lease_protects_the_dag_of_its_root() {
        let (_dir, repo) = repo();
        let leaf = block(b"leaf");
        let root = node(&[leaf.cid]);
        repo.put(&[leaf.clone(), root.clone()]).unwrap();
        let lease = repo.leases().acquire(Some(root.cid));
        assert_eq!(removed(&repo), []);
        drop(lease);
        assert_eq!(removed(&repo).len(), 2);
    }

    #[test]
    fn block_marked_during_a_collection_is_not_swept() {
        let (_dir, repo) = repo();
        let leaf = block(b"leaf");
        repo.put(std::slice::from_ref(&leaf)).unwrap();
        let start = repo.leases().start_collection().unwrap();
        assert!(repo.leases().start_collection().is_none(), "only one collection may run at a time");
        repo.leases().mark([&leaf.cid]);
        let swept = repo.sweep(vec![leaf.cid.hash().to_bytes()], start.horizon).unwrap();
        assert!(swept.is_empty() && repo.get(&leaf.cid).unwrap().is_some());
    }

    #[test]
    fn mfs_blocks_survive_even_if_linked_during_a_collection() {
        let (_dir, repo) = repo();
        let (leaf, other, lone) = (block(b"leaf"), block(b"other"), block(b"lone"));
        let (root, copied) = (node(&[leaf.cid]), node(&[other.cid]));
        repo.put(&[leaf.clone(), other.clone(), lone.clone(), root.clone(), copied.clone()]).unwrap();
        repo.set_mfs_root(root.cid).unwrap();
        let start = repo.leases().start_collection().unwrap();
        mark(&repo, &start.roots).unwrap();
        protect(&repo, copied.cid).unwrap();
        let all = [&leaf, &other, &lone, &root, &copied].map(|block| key(&block.cid)).to_vec();
        assert_eq!(repo.sweep(all, start.horizon).unwrap(), [key(&lone.cid)]);
    }

    #[test]
    fn incomplete_pinned_dag_aborts_the_collection() {
        let (_dir, repo) = repo();
        let (leaf, lone) = (block(b"leaf"), block(b"lone"));
        let inner = node(&[leaf.cid]);
        let root = node(&[inner.cid]);
        repo.put(&[lone.clone(), root.clone()]).unwrap();
        repo.set_pin(root.cid, recursive()).unwrap();
        let refused = collect(&repo, |_| {}).unwrap_err().to_string();
        assert!(refused.contains(&inner.cid.to_string()), "{refused}");
        assert!(repo.get(&lone.cid).unwrap().is_some());
    }
}
