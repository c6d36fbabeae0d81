//! Moves out of full peers into empty ones: a page of the pinset at a time, until they are even.

use std::collections::VecDeque;
use std::time::Duration;

use cluster_compat::api::{Error, Items, Result};
use cluster_compat::types::{Cid, IpfsRepoStat, PeerId, Pin, PinMove, PinType};
use futures::stream::BoxStream;
use futures::{StreamExt as _, stream};
use tracing::{debug, warn};

use super::super::members::MAX_ASKED;
use super::super::{Cluster, failed};
use super::level::{Level, Load};
use super::lock;
use crate::ipfs;
use crate::store::orders::Move;

/// Pins whose sizes are requested at the same time.
const MAX_SIZED: usize = 32;

/// Longest wait for the root of a pin, which has its size.
const SIZE_LIMIT: Duration = Duration::from_secs(10);

/// A rebalance that is being planned.
struct Planning {
    cluster: Cluster,
    is_dry_run: bool,
    level: Level,
    pages: BoxStream<'static, Result<Vec<Pin>, crate::state::Error>>,
    ready: VecDeque<PinMove>,
    /// Pins whose size is known, and why that of another is not.
    n_sized: u64,
    unsized_for: Option<String>,
}

impl Cluster {
    /// The moves that make the peers equally full; they begin as they are listed, unless it is a dry run.
    pub(in super::super) fn rebalance(&self, is_dry_run: bool, max_bytes: Option<u64>) -> Items<PinMove> {
        let cluster = self.clone();
        let planned = async move {
            match cluster.plan_level(is_dry_run, max_bytes).await {
                Ok(planning) => stream::unfold(Some(planning), Planning::next).boxed(),
                Err(error) => stream::iter([Err(error)]).boxed(),
            }
        };
        stream::once(planned).flatten().boxed()
    }

    async fn plan_level(&self, is_dry_run: bool, max_bytes: Option<u64>) -> Result<Planning> {
        self.refuse_follower()?;
        let moves = &self.inner.moves;
        let n_others = lock(&moves.reports).n_moves();
        let n_moves = moves.n_moves.load(std::sync::atomic::Ordering::Relaxed).saturating_add(n_others);
        if n_moves > 0 && !is_dry_run {
            return Err(Error::internal(format!("{n_moves} pins are still moving: wait until they have")));
        }
        self.read_pings().await;
        let loads = self.loads().await;
        debug!(target: "cluster", ?loads, "rebalancing");
        Ok(Planning {
            cluster: self.clone(),
            is_dry_run,
            level: Level::new(&loads, max_bytes),
            pages: self.inner.consensus.pinset().pages(),
            ready: VecDeque::new(),
            n_sized: 0,
            unsized_for: None,
        })
    }

    /// How full the members are that work and are not drained.
    async fn loads(&self) -> Vec<Load> {
        let inner = &self.inner;
        let metrics = self.metrics_now();
        let works = |peer: &PeerId| inner.repair.works(peer) && !inner.moves.is_drained(peer);
        let peers: Vec<PeerId> = inner.repair.members().into_iter().filter(works).collect();
        let loads = stream::iter(peers).map(|peer| async move {
            let stat = self.stat_of(peer).await;
            (peer, stat.inspect_err(|cause| warn!(target: "cluster", "rebalancing without {peer}: {cause}")))
        });
        let stats: Vec<_> = loads.buffer_unordered(MAX_ASKED).collect().await;
        let load = |(peer, stat): (PeerId, Result<IpfsRepoStat, String>)| {
            let stat = stat.ok()?;
            let of_peer =
                || metrics.iter().filter_map(|(_, of)| of.iter().find(|one| one.peer == Some(peer)));
            let zone = of_peer().filter(|metric| metric.partitionable).map(|metric| metric.value.clone());
            let can_take = of_peer().count() == metrics.len() && self.may_hold(&peer);
            Some(Load {
                peer,
                used: stat.repo_size,
                capacity: stat.storage_max,
                zone: zone.collect(),
                can_take,
            })
        };
        stats.into_iter().filter_map(load).collect()
    }

    /// Bytes of a pin, from its root.
    pub(super) async fn size_of(&self, cid: &Cid) -> Result<u64, String> {
        match tokio::time::timeout(SIZE_LIMIT, self.inner.ipfs.size_of(cid)).await {
            Ok(size) => size.map_err(|cause: ipfs::Error| cause.to_string()),
            Err(_) => Err(format!("the IPFS daemon has not said how large it is within {SIZE_LIMIT:?}")),
        }
    }
}

impl Planning {
    /// The next move; after the last one the reason, where no size was known.
    async fn next(planning: Option<Self>) -> Option<(Result<PinMove>, Option<Self>)> {
        let mut planning = planning?;
        loop {
            if let Some(found) = planning.ready.pop_front() {
                return Some((Ok(found), Some(planning)));
            }
            let page = if planning.level.is_even() { None } else { planning.pages.next().await };
            let planned = match page {
                None => {
                    let cause = planning.unsized_for.filter(|_| planning.n_sized == 0)?;
                    let text = format!("the size of no pin is known: {cause}");
                    return Some((Err(Error::internal(text)), None));
                }
                Some(Ok(page)) => planning.look_at(page).await,
                Some(Err(cause)) => Err(failed(cause)),
            };
            if let Err(error) = planned {
                return Some((Err(error), None));
            }
        }
    }

    /// Finds the moves of a page, the largest pins first: they take the fewest moves.
    async fn look_at(&mut self, page: Vec<Pin>) -> Result<()> {
        let level = &self.level;
        let is_wanted = |pin: &Pin| {
            pin.pin_type == PinType::Data
                && !pin.is_pin_everywhere()
                && pin.allocations.as_ref().is_some_and(|peers| level.could_move(peers))
        };
        let wanted: Vec<Pin> = page.into_iter().filter(is_wanted).collect();
        let cluster = &self.cluster;
        let sizes = stream::iter(wanted).map(|pin| async move { (cluster.size_of(&pin.cid).await, pin) });
        let sizes: Vec<_> = sizes.buffer_unordered(MAX_SIZED).collect().await;
        let mut sized = Vec::with_capacity(sizes.len());
        for (size, pin) in sizes {
            match size {
                Ok(size) => sized.push((size, pin)),
                Err(cause) => self.unsized_for = Some(cause),
            }
        }
        self.n_sized += sized.len() as u64;
        sized.sort_by_key(|(size, pin)| (std::cmp::Reverse(*size), pin.cid));
        let (mut found, mut orders) = (Vec::new(), Vec::new());
        for (size, pin) in sized {
            let peers = pin.allocations.as_deref().unwrap_or_default();
            if let Some((from, to)) = self.level.place(peers, size) {
                let n_peers = u32::try_from(peers.len()).unwrap_or(u32::MAX);
                let max = Some(pin.options.replication_factor_max);
                orders.push(Move { cid: pin.cid, from, to, n_peers, max });
                found.push(PinMove { cid: pin.cid, name: pin.options.name, from, to, bytes: Some(size) });
            }
        }
        if !self.is_dry_run && !found.is_empty() {
            self.cluster.inner.moves.begin_moves(orders).await.map_err(failed)?;
        }
        self.ready.extend(found);
        Ok(())
    }
}
