//! Tells the embedded node which of its unpinned DAGs can be restored, which of its pins may still
//! turn out to be garbage, and how much the running uploads will bring.

use std::sync::Arc;

use cluster_types::{Cid, PartyKind, PinType};

use super::trash::IsStored;
use super::{TrashedDag, Undo, trim_to_quotas};
use crate::Cluster;

/// Returns a function that lists the removed pins of which the node has the root. It performs
/// blocking I/O, and does not keep the peer alive.
pub fn trash_of(
    cluster: &Cluster,
) -> impl Fn(IsStored<'_>) -> Result<Vec<TrashedDag>, String> + Send + Sync + use<> {
    let undo = Arc::downgrade(&cluster.inner.undo);
    move |is_stored| {
        let undo = undo.upgrade().ok_or("the cluster peer has stopped")?;
        let listed = undo.stored_removals(is_stored);
        let mut dags = listed.map_err(|cause| format!("reading the removed pins: {cause}"))?;

        trim_to_quotas(&mut dags, |guest| undo.quotas.limit_of(guest));
        Ok(dags)
    }
}

/// Returns a function that says whether a pin of the node belongs to an upload that may still fail.
/// It performs blocking I/O, and does not keep the peer alive.
pub fn provisional_pins_of(cluster: &Cluster) -> impl Fn(&Cid) -> bool + Send + Sync + use<> {
    let undo = Arc::downgrade(&cluster.inner.undo);
    move |root| undo.upgrade().is_some_and(|undo| undo.is_provisional(root))
}

/// Returns a function that estimates how many more bytes the running uploads will store, from those
/// that they have stored.
pub fn upload_forecast_of(cluster: &Cluster) -> impl Fn(u64) -> Option<u64> + Send + Sync + use<> {
    let uploads = Arc::clone(&cluster.inner.uploads.announced);
    move |n_stored_bytes| uploads.forecast(n_stored_bytes)
}

impl Undo {
    fn is_provisional(&self, root: &Cid) -> bool {
        // Temporary pins and shards have this codec, so most pins need no lookup.
        if root.codec() != ipld::DAG_CBOR {
            return false;
        }
        if self.ipfs.is_temp_pin(root) {
            return true;
        }

        let Ok(Some(pin)) = self.writer.reader.get_local(root) else {
            return false;
        };
        let mut parties = pin.claims().into_iter().map(|claim| claim.party);
        pin.pin_type == PinType::Shard && parties.any(|party| party.kind() == PartyKind::Upload)
    }
}
