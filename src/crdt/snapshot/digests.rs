//! Digests of key ranges, with which two peers find their differences without exchanging the ranges
//! that are equal.
//!
//! A range is the set of keys with a common prefix, which includes the first bits of the pinned
//! hash. Its digest covers the live adds of its keys, so equal digests imply equal pins. A digest
//! is cached in memory until its range changes.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use sha2::{Digest as _, Sha256};
use store::{Db, KvRead, Table, kv};

use crate::core::{self, snapshot_export};
use crate::protocol::context_pb::KeysDigest;
use crate::protocol::set_pb::Digest;

/// Common prefix of the keys of all version 0 CIDs.
const V0_PREFIX: &str = "/CIQ";

/// Length of the key prefix that defines a digest range for version 0 CIDs. It includes three
/// base32 digits of the hash, which gives up to 2^15 ranges.
const V0_RANGE_BYTES: usize = 7;

/// Length of the key prefix that defines a digest range for CIDs other than version 0, in which the
/// version, codec and hash type come before the hash.
const RANGE_BYTES: usize = 10;

/// Maximum number of cached range digests. Typical pinsets have fewer ranges.
const MAX_RANGES: usize = 128 * 1024;

/// Time after which the computation of digests starts a new read transaction.
const MAX_READ_DURATION: Duration = Duration::from_millis(100);

/// A cache of range digests that is invalidated by commits.
#[derive(Default)]
pub(crate) struct Digests {
    /// Locked briefly to read digests and to invalidate them after a commit; never held across an
    /// await.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Number of commits that have changed the set. Serves as a logical clock for cache
    /// invalidation.
    n_commits: u64,
    by_range: HashMap<String, CachedDigest>,
    /// The value of `n_commits` when the cache was last cleared.
    cleared_at: u64,
}

struct CachedDigest {
    /// The value of `n_commits` when the range last changed.
    changed_at: u64,
    digest: Option<KeysDigest>,
}

/// Returns the prefix that identifies the digest range of a key.
pub(crate) fn range_of(key: &str) -> &str {
    let length = if key.starts_with(V0_PREFIX) {
        V0_RANGE_BYTES
    } else {
        RANGE_BYTES
    };

    let length = (0..=length.min(key.len()))
        .rev()
        .find(|at| key.is_char_boundary(*at));
    &key[..length.unwrap_or(0)]
}

impl Digests {
    /// Invalidates the cached digests for `keys`. Call this after the changes to their adds have
    /// been committed.
    pub(crate) fn on_changed(&self, keys: impl Iterator<Item = String>) {
        let mut state = self.lock();
        state.n_commits += 1;
        let now = state.n_commits;

        for key in keys {
            let range = range_of(&key);
            let invalidated = CachedDigest {
                changed_at: now,
                digest: None,
            };
            if let Some(cached) = state.by_range.get_mut(range) {
                *cached = invalidated;
                continue;
            }

            if state.by_range.len() >= MAX_RANGES {
                state.by_range.clear();
                state.cleared_at = now;
            }
            state.by_range.insert(range.to_owned(), invalidated);
        }
    }

    /// Returns [`Digests::ranges`] in the form of the snapshot protocol.
    pub(crate) fn list(&self, db: &Db) -> Result<Vec<Digest>, core::Error> {
        let to_digest = |(range, keys): (String, KeysDigest)| Digest {
            range,
            digest: keys.sum.to_be_bytes(),
        };
        Ok(self.ranges(db)?.into_iter().map(to_digest).collect())
    }

    /// Returns the digests of all non-empty ranges, in key order. Performs blocking I/O; the first
    /// call reads the whole set.
    pub(super) fn ranges(&self, db: &Db) -> Result<Vec<(String, KeysDigest)>, core::Error> {
        let mut found = Vec::new();
        let mut after = String::new();
        loop {
            let n_commits = self.lock().n_commits;
            let begun = Instant::now();
            let is_complete = kv::read(db, |view| {
                while begun.elapsed() < MAX_READ_DURATION {
                    let Some(range) = next_range(view, &after)? else {
                        return Ok::<_, core::Error>(true);
                    };

                    let digest = match self.cached(&range) {
                        Some(digest) => digest,
                        None => digest_of(view, &range)?,
                    };
                    self.cache(&range, digest, n_commits);

                    after.clone_from(&range);
                    found.push((range, digest));
                }
                Ok(false)
            })?;

            if is_complete {
                return Ok(found);
            }
        }
    }

    fn cached(&self, range: &str) -> Option<KeysDigest> {
        self.lock().by_range.get(range)?.digest
    }

    /// Caches a digest that was computed after commit number `n_commits`, unless its range may have
    /// changed since.
    fn cache(&self, range: &str, digest: KeysDigest, n_commits: u64) {
        let mut state = self.lock();
        if state.cleared_at > n_commits || state.by_range.len() >= MAX_RANGES {
            return;
        }

        let cached = state
            .by_range
            .entry(range.to_owned())
            .or_insert(CachedDigest {
                changed_at: 0,
                digest: None,
            });
        if cached.changed_at <= n_commits {
            cached.digest = Some(digest);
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
        found = std::str::from_utf8(key)
            .ok()
            .map(|key| range_of(key).to_owned());
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Computes the digest of a range as the wrapping sum of the digests of its keys.
fn digest_of(view: &dyn KvRead, range: &str) -> Result<KeysDigest, core::Error> {
    let mut digest = KeysDigest::default();
    snapshot_export::each(view, range, "", &mut |entry| {
        let sum = digest_of_entry(&entry.key, entry.nodes());
        digest += KeysDigest { n_keys: 1, sum };
        ControlFlow::Continue(())
    })?;
    Ok(digest)
}

/// Computes the digest of a key from the key and the hashes of the DAG nodes that wrote its
/// undeleted versions.
pub(crate) fn digest_of_entry<'a>(key: &str, nodes: impl Iterator<Item = &'a [u8]>) -> u128 {
    let mut nodes: Vec<_> = nodes.collect();
    nodes.sort_unstable();

    let mut hash = Sha256::new();
    hash.update(key.as_bytes());
    for node in nodes {
        hash.update(node);
    }

    let hash: [u8; 32] = hash.finalize().into();
    hash.first_chunk()
        .map_or(0, |half| u128::from_be_bytes(*half))
}

/// Returns the sorted ranges whose digest differs between two lists or is missing from one list.
pub(crate) fn differing_ranges(local: &[Digest], remote: &[Digest]) -> Vec<String> {
    let local_by_range: HashMap<&str, [u8; 16]> = local
        .iter()
        .map(|one| (one.range.as_str(), one.digest))
        .collect();
    let remote_by_range: HashMap<&str, [u8; 16]> = remote
        .iter()
        .map(|one| (one.range.as_str(), one.digest))
        .collect();

    let all = local.iter().chain(remote).map(|one| one.range.as_str());
    let mut ranges: Vec<String> = all
        .filter(|range| local_by_range.get(range) != remote_by_range.get(range))
        .map(str::to_owned)
        .collect();

    ranges.sort_unstable();
    ranges.dedup();
    ranges
}

#[cfg(test)]
mod tests {
    use consensus_suite::cid;
    use wire::key;

    use super::*;
    use crate::core::{Event, State as Core};

    struct Fixture {
        _dir: tempfile::TempDir,
        db: Db,
        digests: Digests,
    }

    fn fixture() -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path(), 1 << 30).unwrap();
        Fixture {
            _dir: dir,
            db,
            digests: Digests::default(),
        }
    }

    impl Fixture {
        fn put(&self, n: u64, value: &[u8]) {
            let key = key::of_cid(&cid(n));
            kv::write(&self.db, |t| {
                let effects = Core::load(t.as_read())?
                    .handle(Event::Put { key: &key, value }, t.as_read())?;
                effects.apply(t)?;
                Ok::<_, core::Error>(())
            })
            .unwrap();
            self.digests.on_changed([key].into_iter());
        }
    }

    #[test]
    fn digests_differ_only_for_ranges_with_differing_keys() {
        let [one, other] = [fixture(), fixture()];
        for n in 0..200 {
            one.put(n, b"v");
            other.put(n, b"v");
        }
        let list = |fixture: &Fixture| fixture.digests.list(&fixture.db).unwrap();
        assert!(list(&one).len() > 100);
        assert!(differing_ranges(&list(&one), &list(&other)).is_empty());
        one.put(7, b"other");
        other.put(1000, b"v");
        let mut expected: Vec<_> = [7, 1000]
            .map(|n| range_of(&key::of_cid(&cid(n))).to_owned())
            .into_iter()
            .collect();
        expected.sort_unstable();
        assert_eq!(differing_ranges(&list(&one), &list(&other)), expected);
        // Cached digests must equal freshly computed digests.
        assert_eq!(list(&one), Digests::default().list(&one.db).unwrap());
    }

    #[test]
    fn stale_digest_is_not_cached() {
        let digests = Digests::default();
        let key = key::of_cid(&cid(1));
        digests.on_changed([key.clone()].into_iter());
        digests.cache(range_of(&key), KeysDigest::default(), 0);
        assert!(digests.lock().by_range[range_of(&key)].digest.is_none());
        digests.cache(range_of(&key), KeysDigest::default(), 1);
        assert!(digests.lock().by_range[range_of(&key)].digest.is_some());
    }
}
