//! Digests of key ranges, with which two peers find their differences without exchanging the ranges that are equal.
//!
//! A range is the set of keys with a common prefix, which includes the first bits of the pinned hash. Its digest covers
//! the live adds of its keys, so equal digests imply equal pins. A digest is cached in memory until its range changes.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest as _, Sha256};
use store::{Db, KvRead, Table, kv};

use super::core::{self, share};
use crate::protocol::set_pb::Digest;

/// Common prefix of the keys of all version 0 CIDs.
const V0: &str = "/CIQ";

/// Length of the range prefix for version 0 CIDs. Three base32 digits of the hash give up to 2^15 ranges.
const V0_BYTES: usize = 7;

/// Length of the range prefix for other CIDs, in which the version, codec and hash type come before the hash.
const BYTES: usize = 10;

/// Maximum number of cached range digests. Typical pinsets have fewer ranges.
const MAX_RANGES: usize = 128 * 1024;

/// Time after which the computation of digests starts a new read transaction.
const LONGEST_READ: Duration = Duration::from_millis(100);

/// A cache of range digests that is invalidated by commits.
#[derive(Default)]
pub(super) struct Digests {
    /// Locked briefly by readers, and by the worker after a commit; never held across an await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Number of commits that have changed the set. Serves as a logical clock for cache invalidation.
    n_commits: u64,
    by_range: HashMap<String, Known>,
    /// The value of `n_commits` when the cache was last cleared.
    forgotten_at: u64,
}

struct Known {
    /// The value of `n_commits` when the range last changed.
    changed_at: u64,
    digest: Option<[u8; 16]>,
}

/// Returns the prefix that identifies the digest range of a key.
pub(super) fn range_of(key: &str) -> &str {
    let length = if key.starts_with(V0) { V0_BYTES } else { BYTES };
    let length = (0..=length.min(key.len())).rev().find(|at| key.is_char_boundary(*at));
    &key[..length.unwrap_or(0)]
}

impl Digests {
    /// Invalidates the cached digests for `keys`. Call this after the changes to their adds have been committed.
    pub(super) fn on_changed(&self, keys: impl Iterator<Item = String>) {
        let mut state = self.lock();
        state.n_commits += 1;
        let now = state.n_commits;
        for key in keys {
            let range = range_of(&key);
            match state.by_range.get_mut(range) {
                Some(known) => *known = Known { changed_at: now, digest: None },
                None => {
                    if state.by_range.len() >= MAX_RANGES {
                        state.by_range.clear();
                        state.forgotten_at = now;
                    }
                    state.by_range.insert(range.to_owned(), Known { changed_at: now, digest: None });
                }
            }
        }
    }

    /// Returns the digests of all non-empty ranges, in key order. Performs blocking I/O; the first call reads the whole
    /// set.
    pub(super) fn list(&self, db: &Db) -> Result<Vec<Digest>, core::Error> {
        let (mut found, mut after) = (Vec::new(), String::new());
        loop {
            let n_commits = self.lock().n_commits;
            let begun = Instant::now();
            let is_over = kv::read(db, |view| {
                while begun.elapsed() < LONGEST_READ {
                    let Some(range) = next_range(view, &after)? else { return Ok::<_, core::Error>(true) };
                    let known = self.lock().by_range.get(&range).and_then(|known| known.digest);
                    let digest = match known {
                        Some(digest) => digest,
                        None => digest_of(view, &range)?,
                    };
                    self.keep(&range, digest, n_commits);
                    after.clone_from(&range);
                    found.push(Digest { range, digest });
                }
                Ok(false)
            })?;
            if is_over {
                return Ok(found);
            }
        }
    }

    /// Caches a digest that was computed after commit number `n_commits`, unless its range may have changed since.
    fn keep(&self, range: &str, digest: [u8; 16], n_commits: u64) {
        let mut state = self.lock();
        if state.forgotten_at > n_commits || state.by_range.len() >= MAX_RANGES {
            return;
        }
        let known = state.by_range.entry(range.to_owned()).or_insert(Known { changed_at: 0, digest: None });
        if known.changed_at <= n_commits {
            known.digest = Some(digest);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Returns the first non-empty range after the range `after`.
fn next_range(view: &dyn KvRead, after: &str) -> Result<Option<String>, store::Error> {
    // The byte 0xff never occurs in UTF-8, so this bound sorts after all keys of the range.
    let from = [after.as_bytes(), b"\xff"].concat();
    let mut found = None;
    let from = (!after.is_empty()).then_some(from.as_slice());
    view.scan(Table::Values, b"", from, &mut |key, _| {
        found = std::str::from_utf8(key).ok().map(|key| range_of(key).to_owned());
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Computes the digest of a range as the wrapping sum of the digests of its keys.
fn digest_of(view: &dyn KvRead, range: &str) -> Result<[u8; 16], core::Error> {
    let mut sum = 0_u128;
    share::each_ref(view, range, "", &mut |entry| {
        sum = sum.wrapping_add(digest_of_entry(&entry.key, entry.nodes()));
        ControlFlow::Continue(())
    })?;
    Ok(sum.to_be_bytes())
}

/// Computes the digest of a key from the key and the node hashes of its live adds.
pub(super) fn digest_of_entry<'a>(key: &str, nodes: impl Iterator<Item = &'a [u8]>) -> u128 {
    let mut hash = Sha256::new();
    hash.update(key.as_bytes());
    let mut nodes: Vec<_> = nodes.collect();
    nodes.sort_unstable();
    nodes.iter().for_each(|node| hash.update(node));
    let hash: [u8; 32] = hash.finalize().into();
    hash.first_chunk().map_or(0, |half| u128::from_be_bytes(*half))
}

/// Returns the sorted ranges whose digest differs between two lists or is missing from one list.
pub(super) fn differing(ours: &[Digest], theirs: &[Digest]) -> Vec<String> {
    let known: HashMap<&str, [u8; 16]> = ours.iter().map(|one| (one.range.as_str(), one.digest)).collect();
    let named: HashMap<&str, [u8; 16]> = theirs.iter().map(|one| (one.range.as_str(), one.digest)).collect();
    let all = ours.iter().chain(theirs).map(|one| one.range.as_str());
    let mut ranges: Vec<String> =
        all.filter(|range| known.get(range) != named.get(range)).map(str::to_owned).collect();
    ranges.sort_unstable();
    ranges.dedup();
    ranges
}

#[cfg(test)]
mod tests {
    use consensus_suite::cid;
    use wire::key;

    use super::super::core::{Event, State as Core};
    use super::*;

    struct Lab {
        _folder: tempfile::TempDir,
        db: Db,
        digests: Digests,
    }

    fn lab() -> Lab {
        let folder = tempfile::tempdir().unwrap();
        let db = Db::open(folder.path(), 1 << 30).unwrap();
        Lab { _folder: folder, db, digests: Digests::default() }
    }

    impl Lab {
        fn put(&self, n: u64, value: &[u8]) {
            let key = key::of_cid(&cid(n));
            kv::write(&self.db, |t| {
                let effects =
                    Core::load(t.as_read())?.handle(Event::Put { key: &key, value }, t.as_read())?;
                effects.apply(t)?;
                Ok::<_, core::Error>(())
            })
            .unwrap();
            self.digests.on_changed([key].into_iter());
        }
    }

    #[test]
    fn ranges_differ_where_keys_do() {
        let [one, other] = [lab(), lab()];
        for n in 0..200 {
            one.put(n, b"v");
            other.put(n, b"v");
        }
        let list = |lab: &Lab| lab.digests.list(&lab.db).unwrap();
        assert!(list(&one).len() > 100);
        assert!(differing(&list(&one), &list(&other)).is_empty());
        one.put(7, b"other");
        other.put(1000, b"v");
        let mut expected: Vec<_> =
            [7, 1000].map(|n| range_of(&key::of_cid(&cid(n))).to_owned()).into_iter().collect();
        expected.sort_unstable();
        assert_eq!(differing(&list(&one), &list(&other)), expected);
        // Cached digests must equal freshly computed digests.
        assert_eq!(list(&one), Digests::default().list(&one.db).unwrap());
    }

    #[test]
    fn a_digest_that_was_read_before_a_change_is_not_kept() {
        let digests = Digests::default();
        let key = key::of_cid(&cid(1));
        digests.on_changed([key.clone()].into_iter());
        digests.keep(range_of(&key), [1; 16], 0);
        assert!(digests.lock().by_range[range_of(&key)].digest.is_none());
        digests.keep(range_of(&key), [1; 16], 1);
        assert!(digests.lock().by_range[range_of(&key)].digest.is_some());
    }
}
