//! Permanent removal of members. If the consensus has an explicit membership, as Raft does, the
//! member's pins are moved to other peers first.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_api::{Error, Items, Result};
use cluster_config as config;
use cluster_types::text::counted;
use cluster_types::{Cid, PeerId, Pin, PinAtRisk};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use net::SharedNetwork;
use net::monitor::Monitor;
use net::rpc::Call;
use placement::Placement;
use state::consensus::Consensus;
use tokio::sync::oneshot;
use tracing::{debug, info, warn};
use wire::msgpack::Writer;

use super::members::{MAX_CONCURRENT_REQUESTS, MemberClient, REQUEST_TIMEOUT};
use crate::handles::Handles;
use crate::ipfs::block_survey::BlockSurvey;
use crate::ipfs::daemons::Daemons;
use crate::ipfs::partial_dag::PartialWalk;
use crate::refuse_follower;

/// How long a removal waits for the count of last replicas, which then continues in the background.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);

/// What a removal does if a working member has blocks of a pin that no other member has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum LastBlocks {
    Keep,
    GiveUp,
}

/// Removes members from the cluster.
pub struct PeerRemoval {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    monitor: Monitor,
    placement: Placement,
    tasks: Tasks,
    members: Arc<MemberClient>,
    daemons: Arc<Daemons>,
}

impl PeerRemoval {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        daemons: &Arc<Daemons>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            network: handles.network.clone(),
            monitor: handles.monitor.clone(),
            placement: handles.placement.clone(),
            tasks: handles.tasks.clone(),
            members: Arc::clone(members),
            daemons: Arc::clone(daemons),
        })
    }

    /// Removes a member. If the consensus manages membership, as Raft does, the consensus removes
    /// it. Otherwise only an offline member can be removed, and all peers are told to forget it.
    pub async fn peer_rm(&self, peer: PeerId, last_blocks: LastBlocks) -> Result<()> {
        if self.consensus.can_remove() || !self.is_removable_in_crdt(&peer) {
            return self.remove_local(peer, last_blocks).await;
        }

        self.check_last_replicas(peer, last_blocks).await?;
        self.forget_member(&peer).await?;

        // Notify all connected peers, not only the known members, because a member whose ping is
        // late must also forget the removed peer.
        let mut others: std::collections::BTreeSet<PeerId> =
            self.network.connected_peers().into_iter().collect();
        others.extend(self.consensus.peers().await.map_err(Error::internal)?);
        others.remove(&self.peer);
        stream::iter(others)
            .map(|other| self.notify_removal(other, peer))
            .buffer_unordered(MAX_CONCURRENT_REQUESTS)
            .collect::<()>()
            .await;
        Ok(())
    }

    /// Returns whether a peer is offline. One that was removed earlier is removed again, because it
    /// may not be barred.
    fn is_removable_in_crdt(&self, peer: &PeerId) -> bool {
        let membership = self.placement.membership();
        let needs_bar = membership.bars_removed_peers() && membership.is_removed(peer);
        membership.is_absent(peer) || needs_bar && *peer != self.peer
    }

    /// Tells `other` to forget the member `peer`.
    async fn notify_removal(&self, other: PeerId, peer: PeerId) {
        let argument = Writer::one(|out| out.peer(&peer));
        let reply = self
            .members
            .request(other, Call::RmPeer, &argument, Some(REQUEST_TIMEOUT))
            .await;
        if let Err(cause) = reply {
            // Go peers reject the call, but they do not remember offline members anyway.
            debug!(
                target: "cluster",
                "cannot remove {peer} from the member list of {other}: {cause}"
            );
        }
    }

    /// Removes a member like [`Self::peer_rm`], but without notifying other peers. This method also
    /// handles incoming `RmPeer` calls.
    pub(crate) async fn remove_local(&self, peer: PeerId, last_blocks: LastBlocks) -> Result<()> {
        if self.consensus.can_remove() {
            if self.config.disable_repinning {
                warn!(
                    target: "cluster",
                    "repinning is disabled. Will not re-allocate cids from {peer}"
                );
            } else {
                info!(target: "cluster", "re-allocating all CIDs directly associated to {peer}");
                self.placement.peers().evacuate(peer).await;
            }
            self.check_last_replicas(peer, last_blocks).await?;
        } else if self.placement.membership().is_absent(&peer) {
            return self.forget_member(&peer).await;
        }

        self.consensus
            .rm_peer(peer)
            .await
            .map_err(Error::internal)?;
        let barred = self.placement.membership().bar(peer).await;
        self.placement.peers().forget(peer).await;
        barred
    }

    async fn forget_member(&self, peer: &PeerId) -> Result<()> {
        let barred = self.placement.membership().bar(*peer).await;

        let name = self.placement.membership().label_of(peer);
        info!(target: "cluster", "{name} is no longer a member");
        self.monitor.forget_peer(peer);
        self.network.forget(peer);
        self.placement.peers().forget(*peer).await;
        barred
    }

    /// Lists the pins of which the member with this name or id may have the last whole copy, for a
    /// client that is about to remove it.
    pub fn last_replicas(self: &Arc<Self>, peer: String) -> Items<PinAtRisk> {
        let this = Arc::clone(self);
        let pins = async move {
            refuse_follower(&this.config)?;
            let peer = this.placement.peers().known_member(&peer).await?;
            if !this.consensus.can_remove() && !this.placement.membership().is_absent(&peer) {
                return Err(Error::internal(format!(
                    "{peer} is running, so it cannot be removed in CRDT mode"
                )));
            }

            let pins = this.placement.last_whole_replicas(peer);
            if this.placement.is_down(peer).await {
                return Ok(pins);
            }

            let staying = this.survey_without(peer);
            let at_stake = pins.try_filter(move |row| {
                let this = Arc::clone(&this);
                let staying = Arc::clone(&staying);
                let cid = row.cid;
                let is_key = row.is_ipns_key();
                // Unpinned blocks on the other daemons are no replica.
                async move {
                    if is_key || this.daemons.may_have_pin(peer, &cid).await {
                        return true;
                    }
                    let compared = Box::pin(this.is_dispensable(peer, cid, &staying)).await;
                    !compared.unwrap_or(false)
                }
            });
            Ok(at_stake.boxed())
        };
        stream::once(pins).try_flatten().boxed()
    }

    /// Applies the release rule to a member that is about to be removed. A member that works is
    /// refused if it may have the last copy of a block. Any other is removed with a warning,
    /// because that is the operator's way to give it up.
    async fn check_last_replicas(&self, peer: PeerId, last_blocks: LastBlocks) -> Result<()> {
        let membership = self.placement.membership();
        if membership.members() == [peer] {
            return Ok(());
        }

        // Go removes a peer whatever keys it has, so a key refuses nothing.
        let pins = self.placement.last_replicas(peer).try_filter(move |row| {
            if row.is_ipns_key() {
                warn!(target: "cluster", "only {peer} has the published {}; keep its disk", row.name);
            }
            future::ready(!row.is_ipns_key())
        });
        let mut pins = pins.boxed();
        if last_blocks == LastBlocks::GiveUp || self.placement.is_down(peer).await {
            self.warn_about(peer, pins).await;
            return Ok(());
        }

        let refusal = |reason: String| {
            Error::internal(format!(
                "{reason}. To remove the peer anyway, run `ipfs-cluster-ctl peers rm --force {peer}`"
            ))
        };
        let staying = self.survey_without(peer);
        while let Some(pin) = pins
            .try_next()
            .await
            .map_err(|cause| refusal(cause.message))?
        {
            let compared = Box::pin(self.is_dispensable(peer, pin.cid, &staying)).await;
            let is_dispensable = compared.map_err(|cause| {
                refusal(format!(
                    "cannot check whether {peer} has the only replica of {}: {}",
                    pin.cid, cause.message
                ))
            })?;
            if !is_dispensable {
                return Err(refusal(format!(
                    "{peer} still has the only replica of {}; run `ipfs-cluster-ctl peers drain \
                     {peer}` and remove the peer when no pin is left",
                    pin.cid
                )));
            }
        }
        Ok(())
    }

    /// Returns the daemons that can be asked, and that stay if `peer` is removed.
    fn survey_without(&self, peer: PeerId) -> Arc<BlockSurvey> {
        let mut peers = self.daemons.peers();
        peers.retain(|other| *other != peer && !self.placement.is_departing(other));
        Arc::new(BlockSurvey::new(&self.daemons, peers))
    }

    /// Returns whether `peer` has no block of a pin that the others lack.
    async fn is_dispensable(&self, peer: PeerId, cid: Cid, staying: &BlockSurvey) -> Result<bool> {
        // The root of an MFS may be outdated, and is then not in the pinset.
        let Some(pin) = self.consensus.pinset().get(&cid).map_err(Error::internal)? else {
            return Ok(false);
        };
        // The proxy of a lower cluster may show only one of its daemons.
        if pin.options.mfs_owners().next().is_some()
            || self.placement.view().has_lower_cluster(&peer)
        {
            return Ok(false);
        }

        have_all_blocks_of(peer, &pin, staying).await
    }

    /// Logs how many `pins` may have their last replica on `peer`.
    async fn warn_about(&self, peer: PeerId, pins: Items<PinAtRisk>) {
        let last_replicas = pins.try_fold((0_u64, None), |(n_pins, example), pin| {
            future::ok((n_pins + 1, example.or(Some(pin.cid))))
        });

        let (done, finished) = oneshot::channel();
        self.tasks
            .spawn_until_stopped("count last replicas", async move {
                log_last_replicas(peer, last_replicas.await);
                let _ = done.send(());
            });
        let _ = tokio::time::timeout(COUNT_TIMEOUT, finished).await;
    }
}

/// Returns whether the `staying` daemons have an intact copy of each block that `peer` has of a pin.
async fn have_all_blocks_of(peer: PeerId, pin: &Pin, staying: &BlockSurvey) -> Result<bool> {
    let mut walk = PartialWalk::new(peer, staying, pin);
    while let Some(blocks) = walk.next_blocks().await? {
        let copies = future::join_all(blocks.iter().map(|block| staying.read(&block.cid))).await;
        if copies.iter().all(Option::is_some) {
            continue;
        }

        if staying.have_all_responded() {
            return Ok(false);
        }
        return Err(Error::internal(
            "another member or its IPFS daemon does not respond",
        ));
    }
    Ok(walk.unreadable_node().is_none())
}

/// Logs how many pins may have their last replica on a removed peer. `last_replicas` has their
/// number and one example.
fn log_last_replicas(peer: PeerId, last_replicas: Result<(u64, Option<Cid>)>) {
    match last_replicas {
        Ok((_, None)) => {}
        Ok((n_pins, Some(example))) => warn!(
            target: "cluster",
            "the removed peer {peer} may have the last replica of {}, for example \
             {example}; keep its IPFS repository",
            counted(n_pins, "pin", "pins")
        ),
        Err(cause) => warn!(
            target: "cluster",
            "cannot check whether the removed peer {peer} has the last replica of a pin: {cause}"
        ),
    }
}
