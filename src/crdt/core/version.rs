//! Describes what this replica has seen of a key, so that another replica can wait until it has
//! seen the same.
//!
//! A DAG height cannot do that, because concurrent writes can have any heights and a delete leaves
//! none.

use std::cmp::Reverse;

use store::KvRead;
use wire::crdt_pb;
use wire::edit::PinVersion;

use super::{Error, Heads, adds};

/// Maximum number of adds in a version. The lowest ones are left out, because later writes have
/// replaced them.
const MAX_ADDS: usize = 16;

/// Returns the DAG nodes of a key's live adds. For an absent key it returns the heads, because any
/// delete is below them.
pub fn version(key: &str, view: &dyn KvRead) -> Result<PinVersion, Error> {
    let mut adds = adds::live(key, view)?;
    adds.sort_by_key(|add| Reverse(add.rank()));
    let Some(best) = adds.first() else {
        return Ok(PinVersion {
            height: 0,
            nodes: Heads::load(view)?.list(),
        });
    };

    let nodes = adds
        .iter()
        .take(MAX_ADDS)
        .filter_map(|add| crdt_pb::cid_of_multihash(&add.node));
    Ok(PinVersion {
        height: best.priority,
        nodes: nodes.collect(),
    })
}
