//! What the embedded node asks of its peer. The peer's tasks use the node, so the node gets
//! functions that do not keep the peer alive.

use std::sync::Arc;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::{Cid, PeerId, Pin};
use files::IsStored;
use futures::future::BoxFuture;
use peer::TrashedDag;

use crate::Cluster;

fn stopped() -> Error {
    Error::internal("the cluster peer has stopped")
}

impl Cluster {
    /// Has the embedded node serve the reads that the proxy would pass to another member, so that
    /// its denylists apply. Returns the supplier of the members' blocks for those reads, which does
    /// not keep the peer alive. Only the first call has an effect.
    pub fn relay_reads_through(&self, node: kubo::Client) -> ipld::read::NewBlockSource {
        self.peer.content.relay_through(node)
    }

    /// Returns a function that names the IPFS nodes of the other members to which a pin is
    /// allocated. The function does not keep the peer alive.
    pub fn holders(&self) -> impl Fn(&Cid) -> Vec<PeerId> + Send + Sync + use<> {
        let members = Arc::downgrade(&self.peer.members);
        move |cid| {
            members
                .upgrade()
                .map(|members| members.daemons_holding(cid))
                .unwrap_or_default()
        }
    }

    /// Returns a function that lists each other online member with its daemon, and whether it is
    /// trusted. It does not keep the peer alive.
    pub fn daemons_by_member(
        &self,
    ) -> impl Fn() -> Vec<(PeerId, net::Contact, bool)> + Send + Sync + use<> {
        let members = Arc::downgrade(&self.peer.members);
        move || {
            members
                .upgrade()
                .map(|members| members.daemons_by_member())
                .unwrap_or_default()
        }
    }

    /// Returns a function that looks a CID up in the local pinset. It does not keep the peer alive.
    pub fn pin_lookup(&self) -> impl Fn(&Cid) -> Result<Option<Pin>> + Send + Sync + use<> {
        let consensus = Arc::downgrade(&self.peer.consensus);
        move |cid| {
            let consensus = consensus.upgrade().ok_or_else(stopped)?;
            consensus.pinset().get(cid).map_err(Error::internal)
        }
    }

    /// Returns a function that prepares a garbage collection of the embedded node, or says why it
    /// is not safe. Its argument is how long it may wait, and its result the incomplete DAGs that
    /// the node must spare. It does not keep the peer alive.
    pub fn collection_gate(
        &self,
    ) -> impl Fn(Duration) -> BoxFuture<'static, Result<Vec<Cid>>> + Send + Sync + use<> {
        let gate = Arc::downgrade(&self.peer.repos.gate);
        move |timeout| {
            let gate = gate.upgrade();
            Box::pin(async move {
                let gate = gate.ok_or_else(stopped)?;
                gate.pass_for_node(timeout).await
            })
        }
    }

    /// Returns a function that lists the removed pins of which the node has the root. It performs
    /// blocking I/O.
    pub fn trash(&self) -> impl Fn(IsStored<'_>) -> Result<Vec<TrashedDag>> + Send + Sync + use<> {
        let undo = Arc::downgrade(&self.layer.undo);
        move |is_stored| undo.upgrade().ok_or_else(stopped)?.spared(is_stored)
    }

    /// Returns a function that says whether a pin of the node belongs to an upload that may still
    /// fail. It performs blocking I/O.
    pub fn provisional_pins(&self) -> impl Fn(&Cid) -> bool + Send + Sync + use<> {
        let undo = Arc::downgrade(&self.layer.undo);
        move |root| undo.upgrade().is_some_and(|undo| undo.is_provisional(root))
    }

    /// Returns a function that estimates how many more bytes the running uploads will store, from
    /// those that they have stored.
    pub fn upload_forecast(&self) -> impl Fn(u64) -> Option<u64> + Send + Sync + use<> {
        let uploads = Arc::clone(&self.peer.uploads.announced);
        move |n_stored_bytes| uploads.forecast(n_stored_bytes)
    }
}
