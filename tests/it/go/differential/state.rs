//! What one cluster has agreed on, and what its daemons really pin.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

/// Pins by CID, as the REST API lists them, with masked times.
pub(super) type Pinset = BTreeMap<String, Value>;

/// The daemons that pin one CID, by index, each with `recursive` or `direct`.
pub(super) type Holders = BTreeMap<usize, &'static str>;

#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) pinset: Pinset,
    pub(super) daemons: BTreeMap<String, Holders>,
    /// Whether the daemons have not followed the pinset in time.
    pub(super) is_stuck: bool,
}

impl State {
    pub(super) fn to_value(&self) -> Value {
        let describe = |holders: &Holders| {
            Vec::from_iter(holders.iter().map(|(at, mode)| format!("{mode} on {at}")))
        };
        let daemons = self
            .daemons
            .iter()
            .map(|(cid, holders)| (cid, describe(holders)));
        json!({ "is_stuck": self.is_stuck, "pinset": self.pinset, "daemons": BTreeMap::from_iter(daemons) })
    }

    /// Returns the CIDs whose pins or holders differ. Shards go only with their file, so it is
    /// included if any of them differs.
    pub(super) fn differing_cids(&self, other: &Self) -> BTreeSet<String> {
        let differs = |cid: &&String| {
            self.pinset.get(*cid) != other.pinset.get(*cid)
                || self.daemons.get(*cid) != other.daemons.get(*cid)
        };
        let mut cids = BTreeSet::new();
        for state in [self, other] {
            let known = state.pinset.keys().chain(state.daemons.keys());
            cids.extend(known.filter(differs).cloned());
        }

        if self.is_stuck || other.is_stuck {
            cids.extend(self.pinset.keys().chain(self.daemons.keys()).cloned());
        }

        for pins in [&self.pinset, &other.pinset] {
            if cids
                .iter()
                .filter_map(|cid| pins.get(cid))
                .any(is_part_of_sharded_file)
            {
                let files = pins.iter().filter(|(_, pin)| is_sharded_file(pin));
                cids.extend(files.map(|(cid, _)| cid.clone()));
            }
        }
        cids
    }
}

pub(super) fn is_sharded_file(pin: &Value) -> bool {
    pin["type"] == "meta-pin"
}

fn is_part_of_sharded_file(pin: &Value) -> bool {
    pin["type"] == "shard-pin" || pin["type"] == "clusterdag-pin"
}

/// Returns the CIDs that a pinset allocates to a peer.
pub(super) fn allocated_to<'a>(pinset: &'a Pinset, peer: &str) -> BTreeSet<&'a String> {
    let is_allocated = |pin: &Value| {
        let allocations = pin["allocations"].as_array();
        pin["replication_factor_min"] == -1
            || allocations.is_some_and(|ids| ids.contains(&json!(peer)))
    };
    let pins = pinset
        .iter()
        .filter(|(_, pin)| !is_sharded_file(pin) && is_allocated(pin));
    pins.map(|(cid, _)| cid).collect()
}
