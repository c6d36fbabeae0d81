//! Finds the keys on which two sets differ, at a cost that follows the number of differences.
//!
//! The keys form a prefix tree with one level for each character. The peers compare the digests of
//! one level at a time, and descend only into the branches that differ.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use cluster_types::PeerId;
use store::{Db, kv};

use super::client::SnapshotClient;
use super::digests::{Digests, digest_of_entry};
use super::response::Response;
use crate::core::{self, snapshot_export};
use crate::protocol::context_pb::{Branch, Frame, KeysDigest, MAX_PREFIXES, Request};
use crate::transfer_error::{BadResponse, TransferError};

/// A branch with at most this many keys is downloaded rather than divided.
const MAX_LEAF_KEYS: u64 = 8;

/// So is a branch with at most this many keys, if the local set lacks half of them.
const MAX_SPARSE_KEYS: u64 = 64 * 1024;

/// Maximum number of levels that are compared.
const MAX_DEPTH: usize = 128;

/// Maximum number of branches of one prefix. The keys of pins have at most 32.
const MAX_BRANCHES: usize = 256;

/// Number of keys that one read transaction visits.
const KEYS_PER_READ: usize = 16 * 1024;

/// The differing prefixes that a comparison has found so far.
#[derive(Debug, Default, PartialEq, Eq)]
struct Differences {
    to_download: Vec<String>,
    to_divide: Vec<String>,
}

impl SnapshotClient {
    /// Returns sorted prefixes that cover all keys whose adds differ from those of `peer`.
    pub(super) async fn differing_prefixes(
        &self,
        peer: PeerId,
    ) -> Result<Vec<String>, TransferError> {
        let mut found = Differences::default();
        found.to_divide.push(String::new());

        for _ in 0..MAX_DEPTH {
            if found.to_divide.is_empty() || found.to_divide.len() > MAX_PREFIXES {
                break;
            }

            let prefixes = std::mem::take(&mut found.to_divide);
            let (local, remote) = tokio::try_join!(
                self.local_branches(prefixes.clone()),
                self.remote_branches(peer, prefixes.clone())
            )?;
            for ((prefix, local), remote) in prefixes.iter().zip(local).zip(remote) {
                found.compare(prefix, &local, &remote);
            }
        }

        let mut prefixes = [found.to_download, found.to_divide].concat();
        prefixes.sort_unstable();
        Ok(prefixes)
    }

    async fn local_branches(
        &self,
        prefixes: Vec<String>,
    ) -> Result<Vec<Vec<Branch>>, TransferError> {
        let db = self.db.clone();
        let digests = Arc::clone(&self.digests);
        Ok(tokio::task::spawn_blocking(move || branches(&prefixes, &digests, &db)).await??)
    }

    async fn remote_branches(
        &self,
        peer: PeerId,
        prefixes: Vec<String>,
    ) -> Result<Vec<Vec<Branch>>, TransferError> {
        let n_prefixes = prefixes.len();
        let request = Request::Branches(prefixes);
        let mut response = Response::of_context(&self.network, peer, &request).await?;

        let mut found = Vec::new();
        while found.len() < n_prefixes {
            match response.next_context().await? {
                Frame::Branches(branches) if branches.len() <= MAX_BRANCHES => found.push(branches),
                _ => return Err(BadResponse::Missing("digests").into()),
            }
        }
        Ok(found)
    }
}

impl Differences {
    fn compare(&mut self, prefix: &str, local: &[Branch], remote: &[Branch]) {
        let mut sides: BTreeMap<Option<char>, [KeysDigest; 2]> = BTreeMap::new();
        for (side, branches) in [local, remote].into_iter().enumerate() {
            for branch in branches {
                sides.entry(branch.next).or_default()[side] = branch.keys;
            }
        }

        // `None` sorts first, so no branch of an undivided prefix is recorded.
        for (next, [local, remote]) in sides {
            let Some(next) = next else {
                return self.to_download.push(prefix.to_owned());
            };
            if local == remote {
                continue;
            }

            let is_sparse = local.n_keys < remote.n_keys / 2 && remote.n_keys <= MAX_SPARSE_KEYS;
            let list = if remote.n_keys <= MAX_LEAF_KEYS || local.n_keys == 0 || is_sparse {
                &mut self.to_download
            } else {
                &mut self.to_divide
            };
            list.push(format!("{prefix}{next}"));
        }
    }
}

/// Returns the branches of each prefix. Performs blocking I/O; the first call reads the whole set.
pub(super) fn branches(
    prefixes: &[String],
    digests: &Digests,
    db: &Db,
) -> Result<Vec<Vec<Branch>>, core::Error> {
    let ranges = digests.ranges(db)?;

    let of_prefix = |prefix: &String| {
        let mut branches = Branches::default();
        let first = ranges.partition_point(|(range, _)| range < prefix);
        let below = ranges[first..].iter();
        for (range, keys) in below.take_while(|(range, _)| range.starts_with(prefix)) {
            branches.add(&range[prefix.len()..], *keys);
        }

        // The cache has no digests for the parts of a range.
        if branches.0.is_empty() || branches.0.contains_key(&None) {
            branches = read_branches(prefix, db)?;
        }
        Ok(branches.into_list())
    };
    prefixes.iter().map(of_prefix).collect()
}

fn read_branches(prefix: &str, db: &Db) -> Result<Branches, core::Error> {
    let mut branches = Branches::default();
    let mut next = Some(String::new());

    while let Some(after) = next.take() {
        let mut n_read = 0;
        kv::read(db, |view| {
            snapshot_export::each(view, prefix, &after, &mut |entry| {
                let sum = digest_of_entry(&entry.key, entry.nodes());
                branches.add(&entry.key[prefix.len()..], KeysDigest { n_keys: 1, sum });

                n_read += 1;
                if n_read < KEYS_PER_READ {
                    return ControlFlow::Continue(());
                }
                next = Some(entry.key);
                ControlFlow::Break(())
            })
        })?;
    }
    Ok(branches)
}

/// The digests of the keys with one prefix, by the character that follows it.
#[derive(Default)]
struct Branches(BTreeMap<Option<char>, KeysDigest>);

impl Branches {
    fn add(&mut self, suffix: &str, keys: KeysDigest) {
        *self.0.entry(suffix.chars().next()).or_default() += keys;
    }

    fn into_list(self) -> Vec<Branch> {
        if self.0.contains_key(&None) || self.0.len() > MAX_BRANCHES {
            let mut keys = KeysDigest::default();
            for part in self.0.into_values() {
                keys += part;
            }
            return vec![Branch { next: None, keys }];
        }

        let branches = self.0.into_iter();
        branches.map(|(next, keys)| Branch { next, keys }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn branch(next: char, n_keys: u64, sum: u128) -> Branch {
        Branch {
            next: Some(next),
            keys: KeysDigest { n_keys, sum },
        }
    }

    #[test]
    fn only_large_branches_that_both_peers_have_are_divided() {
        let local = [
            branch('A', 99, 1),
            branch('B', 99, 1),
            branch('C', 2, 1),
            branch('D', 99, 1),
        ];
        let remote = [
            branch('A', 99, 1),
            branch('B', 99, 2),
            branch('C', 2, 2),
            branch('E', 99, 1),
        ];
        let mut found = Differences::default();

        found.compare("/", &local, &remote);

        assert_eq!(found.to_divide, ["/B"]);
        assert_eq!(found.to_download, ["/C", "/D", "/E"]);
    }

    #[test]
    fn prefix_that_is_a_key_is_downloaded_whole() {
        let mut branches = Branches::default();
        branches.add("", KeysDigest { n_keys: 1, sum: 1 });
        branches.add("A", KeysDigest { n_keys: 99, sum: 1 });
        let mut found = Differences::default();

        found.compare("/K", &[branch('B', 99, 1)], &branches.into_list());

        assert_eq!(found.to_download, ["/K"]);
        assert!(found.to_divide.is_empty());
    }
}
