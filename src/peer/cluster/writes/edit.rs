//! Edits, which change some options of a pin and keep the rest.
//!
//! An edit is a conditional write. In CRDT mode the condition is checked on one peer only, so edits are forwarded to a
//! coordinator: the reachable Rust peer closest to the CID. Connected peers choose the same coordinator, which
//! serializes their edits.

use std::sync::Arc;
use std::time::Duration;

use cluster_compat::api::{Error, Result};
use cluster_compat::config;
use cluster_compat::types::{Cid, PeerId, Pin, PinEdit, PinType};
use net::rpc::Call;
use net::{SharedNetwork, rpc};
use state::consensus::{Consensus, Replacement};
use tracing::{debug, info};
use wire::edit::{EditRequest, Edited};
use wire::pin_pb;

use super::writer::check_size;
use crate::cluster::handles::Handles;
use crate::cluster::membership::members::{MemberClient, REQUEST_TIMEOUT};
use crate::cluster::pins::allocate::PinAllocator;
use crate::cluster::pins::reader::PinReader;
use crate::cluster::pins::sharded::{ShardedPins, larger_factors};
use crate::cluster::{internal_error, refuse_follower};
use crate::placement::{Placement, n_closer};

/// Maximum number of attempts of an edit that keeps losing to concurrent writes of the same pin.
const MAX_ATTEMPTS: usize = 64;

/// How long a peer waits to receive a version of a pin that another peer already has.
pub(crate) const VERSION_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) const VERSION_POLL_EVERY: Duration = Duration::from_millis(10);

/// Applies edits to pins, or forwards each edit to its coordinator (the reachable Rust peer closest to the CID).
pub(crate) struct PinEditor {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    placement: Placement,
    members: Arc<MemberClient>,
    reader: Arc<PinReader>,
    allocator: Arc<PinAllocator>,
    shards: Arc<ShardedPins>,
}

impl PinEditor {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        reader: &Arc<PinReader>,
        allocator: &Arc<PinAllocator>,
        shards: &Arc<ShardedPins>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            network: handles.network.clone(),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
            reader: Arc::clone(reader),
            allocator: Arc::clone(allocator),
            shards: Arc::clone(shards),
        })
    }

    /// Changes options of a pin and returns the updated pin.
    pub(crate) async fn edit(&self, cid: Cid, edit: &PinEdit) -> Result<Pin> {
        refuse_follower(&self.config)?;
        let Some(version) = self.consensus.version_of(&cid) else { return self.edit_local(cid, edit).await };
        // Validate the edit before forwarding it, because a refusal by the peer that applies it would reach the client
        // as a server error.
        if let Some(before) = self.reader.get_local(&cid)? {
            apply(&before, edit)?;
        }
        let request = wire::edit::encode_request(&EditRequest { cid, edit: edit.clone(), version });
        for coordinator in self.other_coordinators(&cid) {
            let response = async {
                let reply =
                    self.members.request(coordinator, Call::Edit, &request, Some(REQUEST_TIMEOUT)).await?;
                Ok::<_, rpc::Error>(wire::edit::decode_response(&reply)?)
            };
            match response.await {
                Ok(Some((pin, version))) => {
                    // Wait for the new version so that the client's next read through this peer shows the edit.
                    self.wait_for_version(&cid, version).await;
                    return Ok(pin);
                }
                Err(rpc::Error::Method(cause)) => return Err(internal_error(cause)),
                Ok(None) => {
                    debug!(target: "cluster", "{coordinator} declines to coordinate an edit of {cid}")
                }
                // The failed peer may have applied the edit anyway. Trying the next peer is still safe, because edits
                // are idempotent.
                Err(cause) => {
                    debug!(target: "cluster", "{coordinator} does not coordinate an edit of {cid}: {cause}")
                }
            }
        }
        self.edit_local(cid, edit).await
    }

    /// Returns the reachable members that are closer to a CID than this peer, the closest first.
    pub(crate) fn other_coordinators(&self, cid: &Cid) -> Vec<PeerId> {
        let (mut members, connected) =
            (self.placement.membership().live_members(), self.network.connected_peers());
        members.retain(|peer| *peer == self.peer || connected.contains(peer));
        let all = members.clone();
        members.sort_by_cached_key(|peer| n_closer(cid, peer, &all));
        members.into_iter().take_while(|peer| *peer != self.peer).collect()
    }

    /// Applies an edit that another member has forwarded. Returns `None` if this peer is a follower or does not receive
    /// that member's version of the pin in time.
    pub(crate) async fn coordinate_edit(&self, request: EditRequest) -> Result<Option<Edited>> {
        let EditRequest { cid, edit, version } = request;
        if self.config.follower_mode || !self.wait_for_version(&cid, version).await {
            return Ok(None);
        }
        let pin = self.edit_local(cid, &edit).await?;
        Ok(Some((pin, self.consensus.version_of(&cid).unwrap_or(0))))
    }

    /// Waits until this peer has at least this version of a pin. Returns `false` on timeout.
    pub(crate) async fn wait_for_version(&self, cid: &Cid, version: u64) -> bool {
        let caught_up = async {
            while self.consensus.version_of(cid).is_some_and(|own| own < version) {
                tokio::time::sleep(VERSION_POLL_EVERY).await;
            }
        };
        tokio::time::timeout(VERSION_TIMEOUT, caught_up).await.is_ok()
    }

    async fn edit_local(&self, cid: Cid, edit: &PinEdit) -> Result<Pin> {
        let pin = self.reader.get_existing(&cid).await?;
        match pin.pin_type {
            PinType::Data => {}
            PinType::Meta => self.edit_parts(&pin, edit).await?,
            _ => return Err(Error::internal(format!("{cid} is a part of a sharded pin"))),
        }
        self.write_edit(cid, edit).await
    }

    /// Applies the edit of a sharded pin to its shards and its cluster DAG (the index of the shards). The edit can be
    /// repeated after a partial failure.
    async fn edit_parts(&self, meta: &Pin, edit: &PinEdit) -> Result<()> {
        let edited = self.edited(meta, edit).await?.options;
        let parts = tokio::time::timeout(REQUEST_TIMEOUT, self.shards.sharded_parts(meta)).await;
        let parts = parts
            .map_err(|_| internal_error(format!("the cluster DAG of {} cannot be read", meta.cid)))??;
        let shared = self.shards.shards_of_others(meta, None).await?;
        let changes_factors = edit.replication_factor_min.is_some() || edit.replication_factor_max.is_some();
        for cid in parts {
            let Some(part) = self
                .reader
                .get_local(&cid)?
                .filter(|part| matches!(part.pin_type, PinType::Shard | PinType::ClusterDag))
            else {
                continue;
            };
            let suffix = part.options.name.strip_prefix(&meta.options.name);
            let name = edit.name.as_ref().zip(suffix).map(|(name, suffix)| format!("{name}{suffix}"));
            let mut factors = (edited.replication_factor_min, edited.replication_factor_max);
            let mut of_part = PinEdit { name, ..edit.clone() };
            if shared.contains(&cid) {
                // Another sharded pin uses this shard too, so the edit may only raise its replication factors.
                (factors, of_part) = (larger_factors(&edited, &part.options), PinEdit::default());
            }
            // The cluster DAG keeps its replication factors, because it is pinned on every peer.
            let factors = (changes_factors && part.pin_type == PinType::Shard).then_some(factors);
            (of_part.replication_factor_min, of_part.replication_factor_max) = factors.unzip();
            self.write_edit(cid, &of_part).await?;
        }
        Ok(())
    }

    /// Applies an edit with a compare-and-swap loop. The caller must first wait until the local pinset has all
    /// acknowledged writes. A rejected swap waits for them too, so every attempt reads an up-to-date pin.
    async fn write_edit(&self, cid: Cid, edit: &PinEdit) -> Result<Pin> {
        let pinset = self.consensus.pinset();
        for _ in 0..MAX_ATTEMPTS {
            let read = pinset.stored(&cid).map_err(internal_error)?.ok_or_else(Error::not_found)?;
            let pin = self.edited(&read.pin, edit).await?;
            if pin_pb::encode(&pin) == pin_pb::encode(&read.pin) {
                return Ok(pin);
            }
            if self.consensus.edit(Replacement { read, pin: pin.clone() }).await.map_err(internal_error)? {
                info!(target: "cluster", "edited the pin of {cid}: {}", edit.to_query().encode());
                self.placement.finish_handover(&pin);
                return Ok(pin);
            }
        }
        Err(Error::internal(format!("the pin of {cid} kept changing during the edit; try again")))
    }

    /// Returns the pin with the edit applied, and with new allocations if its replication factors changed. An edit
    /// that only repeats the current factors also reallocates the pin, which replaces offline peers.
    async fn edited(&self, before: &Pin, edit: &PinEdit) -> Result<Pin> {
        let mut pin = apply(before, edit)?;
        let factors = |pin: &Pin| (pin.options.replication_factor_min, pin.options.replication_factor_max);
        if edit.expire_at.is_some() {
            pin.options.check_expiry().map_err(internal_error)?;
        }
        if edit.replication_factor_min.is_some() || edit.replication_factor_max.is_some() {
            self.allocator.apply_default_factors(&mut pin);
            pin.options.check_factors().map_err(internal_error)?;
            let has_replicas = pin.pin_type != PinType::Meta && pin.options.replication_factor_max > 0;
            let others =
                PinEdit { replication_factor_min: None, replication_factor_max: None, ..edit.clone() };
            if has_replicas && (factors(&pin) != factors(before) || others.is_empty()) {
                pin.allocations =
                    Some(self.allocator.reallocate(&pin.cid, Some(before), &pin.options).await?);
            }
        }
        Ok(pin)
    }
}

/// Returns the pin with the edit's options. A pin that already exceeds the size limit may be edited, but must not grow.
fn apply(before: &Pin, edit: &PinEdit) -> Result<Pin> {
    let mut pin = before.clone();
    edit.apply(&mut pin.options);
    let text_bytes = |pin: &Pin| {
        let entries = pin.options.metadata.iter().flatten();
        pin.options.name.len() + entries.map(|(key, value)| key.len() + value.len()).sum::<usize>()
    };
    if text_bytes(&pin) > text_bytes(before) {
        check_size(&pin)?;
    }
    Ok(pin)
}
