//! Replication audits: which pins have too few or too many replicas.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cluster_api::{Error, Items, Result};
use cluster_config as config;
use cluster_types::go::time::Time;
use cluster_types::{
    AuditRow, GlobalPinInfo, MissingPeer, PeerId, Pin, PinAtRisk, PinType, Purpose, TrackerStatus,
};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use members::{PinsetSync, PinsetUse};
use net::SharedNetwork;
use parking_lot::Mutex;
use placement::Placement;
use state::consensus::Consensus;
use wire::orphan::Wanted;
use wire::replicas::MAX_ASKED;
use wire::statements::fingerprint;

use super::listed_losses::ListedLosses;
use super::status::StatusQueries;
use super::unobserved::Doubts;
use crate::handles::Handles;
use crate::ipfs::orphans::Orphans;
use crate::membership::members::MemberClient;
use crate::pins::reader::PinReader;
use crate::pins::replicas::ReplicaCounter;
use crate::refuse_follower;

/// Maximum number of replicas on unallocated peers that one audit tracks. Each takes 8 bytes.
const MAX_STRAYS: usize = 1_000_000;

/// The state of one running check of the pins' replica counts.
struct Audit {
    auditor: Arc<Auditor>,
    missing: Vec<MissingPeer>,
    doubts: Doubts,
    /// The members that report replicas which this peer has found corrupt.
    with_damage: Vec<PeerId>,
    /// For each peer, the sorted fingerprints of the CIDs that its IPFS daemon pins although they
    /// are allocated to others.
    strays: HashMap<PeerId, Vec<u64>>,
    /// The roots of sharded pins, whose rows come last. The lock is never held across an await.
    sharded: Mutex<Vec<Pin>>,
    /// Pins that have expired by this time need no replicas.
    now: Time,
    /// Why the pinset may lack pins, if it may.
    staleness: Option<Error>,
    /// Whether some row so far has missing replicas.
    has_missing: AtomicBool,
}

impl Audit {
    async fn begin(auditor: Arc<Auditor>) -> Result<Self> {
        let freshness = auditor.sync.require(PinsetUse::Judge).await;

        let mut strays = HashMap::<PeerId, Vec<u64>>::new();
        let mut n_strays = 0;
        // Errors are ignored here, because a member that cannot list its pins also appears as
        // failed in the audit rows.
        let mut orphans = auditor.orphans.orphans_of_members(Wanted::default(), false);
        while let Some(orphan) = orphans.next().await
            && n_strays < MAX_STRAYS
        {
            if let Ok(orphan) = orphan
                && let Some(cid) = orphan.cid
                && matches!(auditor.reader.get_local(&cid), Ok(Some(_)))
            {
                strays
                    .entry(orphan.peer)
                    .or_default()
                    .push(fingerprint(&cid));
                n_strays += 1;
            }
        }
        for cids in strays.values_mut() {
            cids.sort_unstable();
        }

        let mut with_damage = auditor.placement.membership().listed();
        with_damage.retain(|peer| !auditor.placement.damaged_on(*peer).is_empty());

        let doubts = auditor.doubts().await;
        // This comes last, so that the list of statuses leaves out the same members.
        let missing = auditor.silent_members().await?;

        Ok(Self {
            now: auditor.placement.slowest_clock(),
            doubts,
            with_damage,
            auditor,
            missing,
            strays,
            sharded: Mutex::default(),
            staleness: freshness.err(),
            has_missing: AtomicBool::new(false),
        })
    }

    /// Streams one row per pin. The stream ends with an error if the rows would otherwise suggest
    /// that no replica is missing, although the pinset may lack pins.
    fn rows(self: Arc<Self>) -> Items<AuditRow> {
        let audit = Arc::clone(&self);
        let unsharded = self
            .pins()
            .try_filter_map(move |(pin, info)| future::ok(audit.row(pin, info)));

        let audit = Arc::clone(&self);
        let sharded = stream::once(async move {
            let metas = std::mem::take(&mut *audit.sharded.lock());
            stream::iter(metas).then(move |meta| {
                let audit = Arc::clone(&audit);
                async move { Ok(audit.sharded_row(meta).await) }
            })
        });

        let audit = Arc::clone(&self);
        let rows = unsharded.chain(sharded.flatten()).inspect_ok(move |row| {
            audit
                .has_missing
                .fetch_or(row.missing > 0, Ordering::Relaxed);
        });
        let failure = stream::once(async move { stream::iter(self.incompleteness().map(Err)) });
        rows.chain(failure.flatten()).boxed()
    }

    /// Returns the error for an audit that has found no missing replica in an outdated pinset.
    fn incompleteness(&self) -> Option<Error> {
        if self.has_missing.load(Ordering::Relaxed) {
            return None;
        }

        let cause = &self.staleness.as_ref()?.message;
        Some(Error::internal(format!(
            "the audit may have left out pins: {cause}"
        )))
    }

    /// Lists every pin with its statuses, of which `pinned` stands for stored content.
    fn pins(self: &Arc<Self>) -> Items<(Pin, GlobalPinInfo)> {
        let pins = self.auditor.pins_with_statuses();
        if self.doubts.is_empty() {
            return pins;
        }

        let audit = Arc::clone(self);
        let correct = move |(pin, mut info): (Pin, GlobalPinInfo)| {
            let audit = Arc::clone(&audit);
            async move {
                audit
                    .doubts
                    .correct(&audit.auditor.placement, pin.cid, &mut info)
                    .await;
                Ok((pin, info))
            }
        };
        pins.map_ok(correct).try_buffered(MAX_ASKED).boxed()
    }

    /// Builds the audit row of a pin. Returns `None` for the root of a sharded pin, whose row is
    /// built after those of all shards.
    fn row(&self, mut pin: Pin, mut info: GlobalPinInfo) -> Option<AuditRow> {
        let auditor = &self.auditor;
        if pin.pin_type == PinType::Meta {
            self.sharded.lock().push(pin);
            return None;
        }

        self.mark_strays_pinned(&pin, &mut info);
        self.mark_damaged(&pin, &mut info);
        if auditor.config.follower_mode {
            keep_own_replica(&mut pin, auditor.peer);
        }

        let mut row = AuditRow::compose(&pin, &info, &self.missing, self.now);
        if row.held > 0 && !auditor.config.follower_mode {
            self.discount_unconfirmed(&mut row, &pin, &info);
        }
        for peer in row.peers.iter_mut().filter(|peer| peer.peername.is_empty()) {
            peer.peername = auditor.members.last_ping(&peer.peer).peer_name;
        }

        let peers = pin.allocations.as_deref().unwrap_or_default();
        row.shared_zone = peers.len() > 1
            && peers.len() as u64 <= row.max
            && auditor
                .placement
                .view()
                .better_spread(&pin.cid, peers)
                .is_some();
        Some(row)
    }

    /// Shows an error for each replica that is corrupt without its peer's knowledge.
    fn mark_damaged(&self, pin: &Pin, info: &mut GlobalPinInfo) {
        let placement = &self.auditor.placement;
        for peer in &self.with_damage {
            if let Some(reported) = info.peer_map.get(&peer.to_string())
                && let Some(status) = placement.corrected_status(*peer, pin.cid, reported)
            {
                info.add_view(peer, status);
            }
        }
    }

    /// Shows a pin as pinned on the peers whose daemons pin it although it is not allocated to
    /// them, unless they retain it on purpose.
    fn mark_strays_pinned(&self, pin: &Pin, info: &mut GlobalPinInfo) {
        if self.strays.is_empty() {
            return;
        }
        let cid = fingerprint(&pin.cid);
        let holders = self
            .strays
            .iter()
            .filter(|(_, cids)| cids.binary_search(&cid).is_ok());

        // The pin on a daemon that an allocated peer uses too is the replica of that peer.
        let view = self.auditor.placement.view();
        let allocated = pin.allocations.as_deref().unwrap_or_default();
        let is_stray =
            |peer: &&PeerId| pin.is_remote(peer) && !view.has_twin_among(peer, allocated);

        for peer in holders.map(|(peer, _)| peer).filter(is_stray) {
            if let Some(short) = info.peer_map.get(&peer.to_string())
                && short.retained.is_none()
            {
                let mut short = short.clone();
                short.status = TrackerStatus::PINNED;
                info.add_view(peer, short);
            }
        }
    }

    /// Removes from a row the replicas that are reported as pinned but do not count. The statuses
    /// alone would count the word of untrusted peers, and a shared daemon twice.
    fn discount_unconfirmed(&self, row: &mut AuditRow, pin: &Pin, info: &GlobalPinInfo) {
        for peer in self.auditor.placement.count_listed(pin, info).lacking {
            if peer.status == TrackerStatus::PINNED {
                row.held = row.held.saturating_sub(1);
                row.missing = row.max.min(row.missing + 1);
                row.peers.push(peer);
            }
        }
    }

    /// Builds the audit row of a sharded pin, which is only as well replicated as its least
    /// replicated shard.
    async fn sharded_row(&self, meta: Pin) -> AuditRow {
        let row = AuditRow::compose(&meta, &GlobalPinInfo::default(), &[], self.now);
        let count = self.auditor.replicas.count(&meta, Purpose::Report).await;
        let min = if meta.is_pin_everywhere() {
            count.wanted.max(count.minimum)
        } else {
            count.minimum
        };
        let max = u64::try_from(meta.options.replication_factor_max)
            .unwrap_or(0)
            .max(min);
        let missing = count.wanted.max(min).saturating_sub(count.confirmed);

        AuditRow {
            min,
            max,
            held: count.confirmed,
            missing,
            peers: count.lacking,
            ..row
        }
    }
}

/// Compares the pinset with the replicas that the members report.
pub struct Auditor {
    peer: PeerId,
    config: Arc<config::Cluster>,
    consensus: Arc<dyn Consensus>,
    network: SharedNetwork,
    ipfs: kubo::Client,
    sync: Arc<PinsetSync>,
    placement: Placement,
    members: Arc<MemberClient>,
    reader: Arc<PinReader>,
    replicas: Arc<ReplicaCounter>,
    statuses: Arc<StatusQueries>,
    orphans: Arc<Orphans>,
}

impl Auditor {
    pub(crate) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        reader: &Arc<PinReader>,
        replicas: &Arc<ReplicaCounter>,
        statuses: &Arc<StatusQueries>,
        orphans: &Arc<Orphans>,
    ) -> Arc<Self> {
        Arc::new(Self {
            peer: handles.peer,
            config: Arc::clone(&handles.config),
            consensus: Arc::clone(&handles.consensus),
            network: Arc::clone(&handles.network),
            ipfs: handles.ipfs.clone(),
            sync: Arc::clone(&handles.sync),
            placement: handles.placement.clone(),
            members: Arc::clone(members),
            reader: Arc::clone(reader),
            replicas: Arc::clone(replicas),
            statuses: Arc::clone(statuses),
            orphans: Arc::clone(orphans),
        })
    }

    /// Returns one audit row per pin. Pins that are correctly replicated are left out unless
    /// `includes_healthy` is set.
    pub fn audit(self: &Arc<Self>, includes_healthy: bool) -> Items<AuditRow> {
        if let Err(cause) = self.sync.check(PinsetUse::Read) {
            return stream::iter([Err(cause)]).boxed();
        }

        let audit = stream::once(Audit::begin(Arc::clone(self)));
        let rows = audit.map_ok(|audit| Arc::new(audit).rows());
        rows.try_flatten()
            .try_filter(move |row| future::ready(includes_healthy || !row.is_sound()))
            .boxed()
    }

    /// Returns the members that are marked as offline, and those that are not asked for another
    /// reason.
    async fn silent_members(&self) -> Result<Vec<MissingPeer>> {
        if self.config.follower_mode {
            return Ok(Vec::new());
        }

        let membership = self.placement.membership();
        let mut silent = membership.missing_peers();
        let missed = self.placement.missed_members();
        silent.retain(|member| !membership.is_long_gone(&member.id) || missed.contains(&member.id));
        for peer in self.members.roster().await?.absent {
            if silent.iter().all(|known| known.id != peer) {
                silent.push(membership.as_missing(peer));
            }
        }
        Ok(silent)
    }

    /// Finds the members whose statuses are not enough for an audit.
    async fn doubts(&self) -> Doubts {
        let membership = self.placement.membership();
        let mut others = Vec::new();
        if !self.config.follower_mode {
            others = membership.members();
            others.retain(|peer| *peer != self.peer && membership.is_online(peer));
        }

        let mut doubts = Box::pin(Doubts::among(&self.members, others)).await;
        if self.ipfs.is_go_cluster() {
            doubts.add(self.peer);
        }
        doubts
    }

    /// Lists every pin of the pinset with its status on all members.
    fn pins_with_statuses(self: &Arc<Self>) -> Items<(Pin, GlobalPinInfo)> {
        let auditor = Arc::clone(self);
        let losses = Arc::new(ListedLosses::new(
            &self.network,
            &self.consensus,
            &self.statuses,
        ));
        let with_pin = move |mut info: GlobalPinInfo| {
            let auditor = Arc::clone(&auditor);
            let losses = Arc::clone(&losses);
            async move {
                let Some(cid) = info.cid else { return Ok(None) };
                let Some(pin) = auditor.reader.get_local(&cid)? else {
                    return Ok(None);
                };

                losses.recheck(&pin, &mut info).await;
                Ok(Some((pin, info)))
            }
        };

        let infos = self.statuses.status_of_pinset();
        infos.try_filter_map(with_pin).boxed()
    }

    /// Lists the pins that would have too few replicas if the member with this name or id stopped.
    pub fn safe_to_stop(self: &Arc<Self>, peer: String) -> Items<PinAtRisk> {
        let auditor = Arc::clone(self);
        let pins = async move {
            refuse_follower(&auditor.config)?;
            let peer = auditor.placement.peers().known_member(&peer).await?;
            Ok::<_, Error>(auditor.placement.pins_at_risk(peer))
        };
        stream::once(pins).try_flatten().boxed()
    }
}

/// Restricts a pin's allocations and replication factors to this peer, because a follower sees no
/// other member.
fn keep_own_replica(pin: &mut Pin, own: PeerId) {
    if pin.is_pin_everywhere() {
        return;
    }
    let is_own = !pin.is_remote(&own);
    pin.allocations = Some(if is_own { vec![own] } else { Vec::new() });
    pin.options.replication_factor_min = i64::from(is_own);
    pin.options.replication_factor_max = i64::from(is_own);
}
