//! The parts that lists of pins share: counts without statuses, batches, and the status filter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster_types::api::phrases::{HAS_NOT_LISTED, INCOMPLETE_LIST};
use cluster_types::{Cid, GlobalPinInfo, MAX_COUNTED_PINS, Pin, TrackerStatus};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::{ClusterApi, Error, Items, Result};

/// A batch ends early once its pins have this many excess bytes.
const MAX_BATCH_EXCESS_BYTES: usize = 512 << 10;

/// A summary of the pinset, including its version and size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PinsetOutline {
    /// Changes whenever the pinset does.
    pub version: [u64; 2],
    /// The number of pins that are not internal. If it is known, an index sorts the pins by time.
    pub n_pins: Option<u64>,
}

/// The replicas that the members confirm. This is the evidence of the health summary.
#[derive(Debug, Clone)]
pub struct Confirmations {
    /// The pins that some allocated peer does not confirm.
    pub exceptions: BTreeSet<Cid>,
    /// The status that any other unsharded pin has on each member to which it is allocated.
    pub statuses: GlobalPinInfo,
    /// Whether all those other pins are known to have their minimum of replicas.
    pub are_others_pinned: bool,
}

/// Groups pins into the batches whose statuses are requested together.
pub fn in_batches(pins: Items<Pin>) -> Items<Vec<Pin>> {
    let batches = stream::try_unfold(pins.fuse(), |mut pins| async move {
        let mut batch = Vec::new();
        let mut n_excess_bytes = 0;
        while batch.len() < MAX_COUNTED_PINS
            && n_excess_bytes < MAX_BATCH_EXCESS_BYTES
            && let Some(pin) = pins.try_next().await?
        {
            n_excess_bytes += pin.excess_bytes();
            batch.push(pin);
        }
        Ok((!batch.is_empty()).then_some((batch, pins)))
    });
    batches.boxed()
}

/// Keeps the rows that match `filter`, and the pins that have such a row. The list ends with an
/// error if a pin was left out whose status on a member is unknown.
pub fn filter_statuses(
    api: Arc<dyn ClusterApi>,
    infos: Items<GlobalPinInfo>,
    filter: TrackerStatus,
) -> Items<GlobalPinInfo> {
    let start = (api, infos, BTreeMap::new());
    let filtered = stream::try_unfold(start, move |(api, mut infos, mut failures)| async move {
        while let Some(mut info) = infos.try_next().await? {
            if info.peer_map.values().any(|row| row.status.matches(filter)) {
                info.peer_map.retain(|_, row| row.status.matches(filter));
                return Ok(Some((info, (api, infos, failures))));
            }

            for (peer, row) in info.peer_map.iter() {
                if row.status == TrackerStatus::CLUSTER_ERROR {
                    failures.insert(peer.clone(), row.error.clone());
                }
            }
        }
        check_failures(&*api, &failures).await.map(|()| None)
    });
    filtered.boxed()
}

/// Fails if a peer in `failures` is a member. A list of all statuses does not ask the others.
async fn check_failures(api: &dyn ClusterApi, failures: &BTreeMap<String, String>) -> Result<()> {
    if failures.is_empty() {
        return Ok(());
    }

    let pings = api.metrics("ping").await?;
    for member in pings.iter().filter_map(|ping| ping.peer) {
        if let Some(cause) = failures.get(&member.to_string()) {
            return Err(incomplete(&member.to_string(), cause));
        }
    }
    Ok(())
}

/// Returns the error that ends a list to which `member` has not contributed.
pub fn incomplete(member: &str, cause: &str) -> Error {
    Error::internal(format!(
        "{INCOMPLETE_LIST}, because {member}{HAS_NOT_LISTED}{cause}"
    ))
}
