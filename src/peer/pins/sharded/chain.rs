//! Recovers the list of shards of a cluster DAG whose leaves are lost. Go peers do not pin the
//! leaves, so a garbage collection deletes them.
//!
//! The pin of each shard references the shard before it. Such a chain is accepted only if it yields
//! the CID of the cluster DAG.

use std::collections::{HashMap, HashSet};

use cluster_types::Cid;
use ipld::adder::{MAX_INDEX_LINKS, index_nodes};

/// The reference of each pinned shard.
pub(super) type Previous = HashMap<Cid, Option<Cid>>;

/// Returns the shards of the cluster DAG `index`, if their chain is intact.
pub(super) fn find(previous: &Previous, index: Cid, n_leaves: usize) -> Option<Vec<Cid>> {
    let referenced: HashSet<&Cid> = previous.values().flatten().collect();
    let max_shards = previous.len().min(n_leaves * MAX_INDEX_LINKS);

    previous
        .keys()
        .filter(|shard| !referenced.contains(shard))
        .map(|last| chain_to(*last, previous, max_shards))
        .filter(|shards| shards.len() / MAX_INDEX_LINKS + 1 == n_leaves)
        .find(|shards| index_nodes(shards).0 == index)
}

/// Returns the chain that ends with `last`. It needs a limit, because references can form a cycle.
fn chain_to(last: Cid, previous: &Previous, max_shards: usize) -> Vec<Cid> {
    let backwards = std::iter::successors(Some(last), |shard| *previous.get(shard)?);
    let mut shards: Vec<Cid> = backwards
        .take_while(|shard| previous.contains_key(shard))
        .take(max_shards)
        .collect();
    shards.reverse();
    shards
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_exact_list_of_shards_is_recovered() {
        let shard = |n: usize| wire::crdt_pb::node_cid(&n.to_be_bytes());
        let shards: Vec<Cid> = (0..MAX_INDEX_LINKS + 9).map(shard).collect();
        let (index, _) = index_nodes(&shards);
        let mut previous: Previous = (0..shards.len())
            .map(|n| (shards[n], n.checked_sub(1).map(shard)))
            .collect();

        // Another file has the same beginning.
        previous.insert(shard(usize::MAX), Some(shards[MAX_INDEX_LINKS]));
        assert_eq!(find(&previous, index, 2).as_ref(), Some(&shards));

        for wrong in [None, Some(shards[0]), Some(shards[5])] {
            previous.insert(shards[2], wrong);
            assert_eq!(find(&previous, index, 2), None);
        }
    }
}
