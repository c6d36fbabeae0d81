//! Members that go for good: their pins move first, where the consensus removes members.

use cluster_compat::api::Result;
use cluster_compat::types::{PeerId, Pin, PinQuery};
use futures::{StreamExt as _, stream};
use tracing::{debug, info, warn};

use super::members::{ANSWER_LIMIT, MAX_ASKED};
use super::{Cluster, failed};
use crate::consensus::Replacement;
use crate::rpc::Call;
use crate::wire::msgpack::Writer;

impl Cluster {
    /// Removes a member: where the consensus names members, from there; else a member that is away is forgotten by all.
    pub(super) async fn peer_rm(&self, peer: PeerId) -> Result<()> {
        let inner = &self.inner;
        if !inner.consensus.can_remove() && inner.repair.is_missing(&peer) {
            self.forget_member(&peer).await;
            let live = inner.consensus.peers().await.map_err(failed)?;
            let others = live.into_iter().filter(|other| *other != inner.peer);
            let requests = stream::iter(others).map(|other| async move {
                let argument = Writer::one(|out| out.peer(&peer));
                if let Err(cause) = self.ask(other, Call::RmPeer, &argument, Some(ANSWER_LIMIT)).await {
                    // originals remember no members
                    debug!(target: "cluster", "{other} does not forget {peer}: {cause}");
                }
            });
            requests.buffer_unordered(MAX_ASKED).collect::<()>().await;
            return Ok(());
        }
        self.remove_here(peer).await
    }

    /// As [`Cluster::peer_rm`], for a call of another member.
    pub(super) async fn remove_here(&self, peer: PeerId) -> Result<()> {
        let inner = &self.inner;
        if inner.consensus.can_remove() {
            if inner.config.disable_repinning {
                warn!(target: "cluster", "repinning is disabled. Will not re-allocate cids from {peer}");
            } else {
                info!(target: "cluster", "re-allocating all CIDs directly associated to {peer}");
                self.vacate(&peer).await;
            }
        } else if inner.repair.is_missing(&peer) {
            self.forget_member(&peer).await;
            return Ok(());
        }
        inner.consensus.rm_peer(peer).await.map_err(failed)?;
        inner.repair.forget(&peer).await;
        inner.moves.forget(&peer).await;
        Ok(())
    }

    async fn forget_member(&self, peer: &PeerId) {
        info!(target: "cluster", "{peer} is no member any more");
        self.inner.monitor.forget_peer(peer);
        self.inner.repair.forget(peer).await;
        self.inner.moves.forget(peer).await;
    }

    /// Allocates all pins of a peer anew that is about to leave.
    async fn vacate(&self, leaving: &PeerId) {
        let query = PinQuery { peer: Some(*leaving), ..PinQuery::default() };
        let mut pages = self.inner.consensus.pinset().pages_of(query);
        while let Some(page) = pages.next().await {
            match page {
                Ok(pins) => {
                    for pin in &pins {
                        self.move_out(pin, leaving).await;
                    }
                }
                Err(cause) => return warn!(target: "cluster", "repinning: {cause}"),
            }
        }
    }

    /// Where enough others hold it the pin stays where it is; where too few could, it stays too.
    async fn move_out(&self, listed: &Pin, leaving: &PeerId) {
        let cid = listed.cid;
        // what is removed or written by others meanwhile stays so
        let Ok(Some(read)) = self.inner.consensus.pinset().stored(&cid) else { return };
        match self.allocate(&cid, Some(&read.pin), &read.pin.options, &[*leaving], &[]) {
            Ok(peers) if Some(&peers) != read.pin.allocations.as_ref() => {
                let pin = Pin { allocations: Some(peers), ..read.pin.clone() };
                match self.inner.consensus.replace(vec![Replacement { read, pin }]).await {
                    Ok(_) => info!(target: "cluster", "repinned {cid} out of {leaving}"),
                    Err(cause) => warn!(target: "cluster", "{cid} is not repinned out of {leaving}: {cause}"),
                }
            }
            Ok(_) => {}
            Err(cause) => debug!(target: "cluster", "{cid} is not repinned out of {leaving}: {cause}"),
        }
    }
}
