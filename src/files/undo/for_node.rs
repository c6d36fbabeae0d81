//! Tells the embedded node which of its unpinned DAGs can be restored, and which of its pins may
//! still turn out to be garbage.

use cluster_api::{Error, Result};
use cluster_types::{Cid, PartyKind, PinType};
use peer::{TrashedDag, trim_to_quotas};

use super::{IsStored, Undo};

impl Undo {
    /// Lists the stored removals that the quotas of their guests leave. Performs blocking I/O.
    pub fn spared(&self, is_stored: IsStored<'_>) -> Result<Vec<TrashedDag>> {
        let listed = self.stored_removals(is_stored);
        let mut dags = listed
            .map_err(|cause| Error::internal(format!("reading the removed pins: {cause}")))?;

        trim_to_quotas(&mut dags, |guest| self.quotas.limit_of(guest));
        Ok(dags)
    }

    /// Returns whether a pin belongs to an upload that may still fail. Performs blocking I/O.
    pub fn is_provisional(&self, root: &Cid) -> bool {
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
