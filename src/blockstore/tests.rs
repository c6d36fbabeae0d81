//! Tests of block storage, pins and the storage limit.

mod conversion;
mod damage;
mod disks;
pub(crate) mod faults;
pub(crate) mod power_cut;

use std::sync::atomic::Ordering::Relaxed;

use super::*;
use crate::testing::{args, block, block_with_codec, open, repo};

fn pin(kind: PinKind, name: &str) -> Pin {
    Pin {
        kind,
        name: name.into(),
    }
}

/// Creates a raw block of pseudo-random bytes.
pub(crate) fn noise(seed: u64, n_bytes: usize) -> Block {
    let mut chance = cluster_types::testing::chance::Chance::new(seed);
    let pattern: Vec<u8> = seed
        .to_be_bytes()
        .into_iter()
        .chain((0..53).map(|_| chance.below(256) as u8))
        .collect();
    block(&pattern.repeat(n_bytes.div_ceil(pattern.len()))[..n_bytes])
}

/// Lists the files below a directory, sorted.
pub(crate) fn files_in(dir: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .map(|file| file.unwrap().path());
    let mut files: Vec<PathBuf> = paths
        .flat_map(|path| {
            if path.is_dir() {
                files_in(&path)
            } else {
                vec![path]
            }
        })
        .collect();
    files.sort();
    files
}

/// Returns the disk space that the files below a directory take.
pub(crate) fn allocated_bytes(dir: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt as _;
    files_in(dir)
        .iter()
        .filter_map(|path| path.metadata().ok())
        .map(|file| file.blocks() * 512)
        .sum()
}

/// Changes one bit of a stored block.
pub(crate) fn corrupt(dir: &Path, block: &Block) {
    use std::os::unix::fs::FileExt as _;
    let find = |path: PathBuf| {
        Some((
            memchr::memmem::find(&std::fs::read(&path).ok()?, &block.data)?,
            path,
        ))
    };
    let (at, path) = files_in(&dir.join("blocks/packs"))
        .into_iter()
        .rev()
        .find_map(find)
        .expect("the block is stored");
    std::fs::File::options()
        .write(true)
        .open(path)
        .unwrap()
        .write_all_at(&[block.data[0] ^ 1], at as u64)
        .unwrap();
}

/// Opens a repository without its maintenance thread, so that all writes come from the calling
/// thread.
fn open_paused(args: &RepoArgs) -> Repo {
    let repo = Repo {
        inner: Arc::new(Inner::open(args, false).unwrap()),
    };
    maintain_once(&repo);
    repo
}

fn maintain_once(repo: &Repo) {
    repo.inner.catalog.maintain().unwrap();
    // The first round may only discover that the index is damaged.
    recovery::maintain(repo.blocks(), true)
        .or_else(|_| recovery::maintain(repo.blocks(), true))
        .unwrap();
}

/// Runs a whole round of the scrub.
fn scrub(repo: &Repo) -> Result<(), Error> {
    repo.scrub_metadata()?;
    let mut cursor = Some(blocks::scrub::Cursor::default());
    while let Some(at) = cursor {
        cursor = blocks::scrub::step(repo.blocks(), at)?.map(|(next, _)| next);
    }
    Ok(())
}

/// Asserts that the counters equal the sum of the listed blocks.
fn assert_counted(repo: &Repo) {
    let listed = lsm::paged(Vec::new(), |after| repo.blocks_after(Some(after)));
    let sum = listed.fold(Stat::default(), |sum, row| {
        sum + Stat {
            n_objects: 1,
            n_bytes: row.unwrap().1,
        }
    });
    assert_eq!(repo.stat(), sum);
}

#[test]
fn duplicate_block_is_stored_and_counted_once() {
    let (_dir, repo) = repo();
    let one = block(b"hello");
    repo.put(&[one.clone(), one.clone()]).unwrap();
    repo.put(std::slice::from_ref(&one)).unwrap();
    // Blocks are keyed by multihash, so the same bytes under another codec are the same block.
    let other = block_with_codec(ipld::DAG_PB, b"hello");
    repo.put(std::slice::from_ref(&other)).unwrap();
    assert_eq!(
        repo.stat(),
        Stat {
            n_objects: 1,
            n_bytes: 5
        }
    );
    assert_eq!(repo.get(&other.cid).unwrap().unwrap(), "hello");
    assert_eq!(repo.size(&one.cid).unwrap(), Some(5));
    repo.remove(&[one.cid, one.cid]).unwrap();
    assert_eq!(repo.stat(), Stat::default());
    assert_eq!(repo.get(&one.cid).unwrap(), None);
}

#[test]
fn only_a_stored_block_or_an_inlined_node_may_be_a_root() {
    let (_dir, repo) = repo();
    let stored = block(b"stored");
    repo.put(std::slice::from_ref(&stored)).unwrap();
    let inlined = |codec| Cid::new_v1(codec, multihash::Multihash::wrap(0, b"tiny").unwrap());

    assert!(repo.may_have_root(&stored.cid));
    assert!(!repo.may_have_root(&block(b"absent").cid));
    assert!(repo.may_have_root(&inlined(ipld::DAG_PB)));
    assert!(!repo.may_have_root(&inlined(ipld::RAW)));
}

#[test]
fn identity_cid_block_is_not_stored() {
    let (_dir, repo) = repo();
    let cid = Cid::new_v1(ipld::RAW, multihash::Multihash::wrap(0, b"tiny").unwrap());
    assert_eq!(repo.get(&cid).unwrap().unwrap(), "tiny");
    assert_eq!(repo.size(&cid).unwrap(), Some(4));
    repo.put(&[Block {
        cid,
        data: Bytes::from_static(b"tiny"),
        is_spare: false,
    }])
    .unwrap();
    assert_eq!(repo.stat(), Stat::default());
}

#[test]
fn blocks_pins_and_counts_survive_reopening() {
    let dir = tempfile::tempdir().unwrap();
    let one = block(&vec![7; 300_000]);
    let repo = open(&args(dir.path(), 1 << 30));
    repo.put(std::slice::from_ref(&one)).unwrap();
    repo.pins()
        .set(one.cid, pin(PinKind::Recursive, "name"))
        .unwrap();
    let stat = repo.stat();
    drop(repo);
    let repo = open(&args(dir.path(), 1 << 30));
    assert_eq!(repo.stat(), stat);
    assert_eq!(repo.get(&one.cid).unwrap().unwrap(), one.data);
    assert_eq!(
        repo.pins().get(&one.cid).unwrap(),
        Some(pin(PinKind::Recursive, "name"))
    );
    assert_eq!(repo.pins().after(None).unwrap().len(), 1);
    assert!(repo.pins().after(Some(&one.cid)).unwrap().is_empty());
}

#[test]
fn put_over_the_storage_limit_is_rejected_atomically() {
    let dir = tempfile::tempdir().unwrap();
    let repo = open(&args(dir.path(), 100));
    let small = block(&[1; 60]);
    let large = block(&[2; 60]);
    repo.put(std::slice::from_ref(&small)).unwrap();
    let refused = repo.put(&[block(&[3; 30]), large.clone()]).unwrap_err();
    let text = refused.to_string();
    assert!(
        text.starts_with("maximum storage limit exceeded. Try to unpin some files"),
        "{text}"
    );
    assert!(
        text.contains(
            "raise ipfs_connector.embedded.storage_max_bytes (the limit is 100 B, 60 B are used"
        ),
        "{text}"
    );
    assert_eq!(
        repo.stat(),
        Stat {
            n_objects: 1,
            n_bytes: 60
        }
    );
    // Putting an existing block again needs no space and succeeds.
    repo.put(std::slice::from_ref(&small)).unwrap();
    repo.remove(&[small.cid]).unwrap();
    repo.put(&[large]).unwrap();
}

#[test]
fn pins_follow_kubos_rules() {
    let (_dir, repo) = repo();
    let a = block(b"a").cid;
    let b = block(b"b").cid;
    let error_text = |result: Result<(), Error>| result.unwrap_err().to_string();
    assert_eq!(
        error_text(repo.pins().remove(a, true)),
        "not pinned or pinned indirectly"
    );
    repo.pins().set(a, pin(PinKind::Direct, "")).unwrap();
    assert_eq!(
        error_text(repo.pins().update(a, b, true)),
        "'from' cid was not recursively pinned already"
    );
    repo.pins().set(a, pin(PinKind::Recursive, "n")).unwrap();
    assert_eq!(
        error_text(repo.pins().set(a, pin(PinKind::Direct, ""))),
        format!("{a} already pinned recursively")
    );
    assert_eq!(
        error_text(repo.pins().remove(a, false)),
        format!("{a} is pinned recursively")
    );
    repo.pins().update(a, a, true).unwrap();
    repo.pins().update(a, b, false).unwrap();
    assert_eq!(
        repo.pins().get(&b).unwrap(),
        Some(pin(PinKind::Recursive, "n"))
    );
    assert_eq!(
        error_text(repo.pins().update(a, b, true)),
        "'to' cid was already recursively pinned"
    );
    repo.pins().remove(b, true).unwrap();
    repo.pins().update(a, b, true).unwrap();
    assert_eq!(repo.pins().get(&a).unwrap(), None);
}

#[test]
fn concurrent_puts_are_all_stored() {
    let (_dir, repo) = repo();
    std::thread::scope(|scope| {
        for thread in 0..8u8 {
            let repo = repo.clone();
            scope.spawn(move || {
                for n in 0..32u8 {
                    let one = block(&[thread, n]);
                    repo.put(std::slice::from_ref(&one)).unwrap();
                    assert_eq!(repo.get(&one.cid).unwrap().unwrap(), one.data);
                }
            });
        }
    });
    assert_eq!(repo.stat().n_objects, 256);
}
