//! Rebalance: finds the moves that spread replicas over failure domains and make the peers equally
//! full.
//!
//! The first pass over the pinset sums the pinned bytes of each peer, and spreads pins whose
//! replicas share a failure domain. The second moves replicas from full peers to empty ones. The
//! size of a repository is not used: it includes replicas that have moved away and have not been
//! collected yet.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use cluster_api::{Error, Items, Result};
use cluster_types::{Cid, FolderHold, PeerId, Pin, PinMove};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use store::move_requests::Move;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::context::Context;
use super::plan::Replication;
use super::rebalance_plan::{Load, RebalancePlan};
use super::sizes::SizeError;
use super::view::ClusterView;

/// Maximum number of concurrent requests for the size of a pin or a repository.
const MAX_REQUESTS: usize = 32;

/// Maximum number of pin sizes that a rebalance caches. The same limit applies to the number of
/// pins that it moves to other failure domains.
const MAX_REMEMBERED: usize = 100_000;

/// One run of the `rebalance` command, which finds replica moves that even out the peers' usage.
pub(super) struct Rebalance {
    context: Arc<Context>,
    view: Arc<ClusterView>,
    /// Cancelled when the operator cancels all moves. `None` in a dry run.
    cancelled: Option<CancellationToken>,
    /// Number of bytes that may still be moved while spreading replicas over failure domains.
    max_bytes: Option<u64>,
    pages: BoxStream<'static, Result<Vec<Pin>, state::Error>>,
    pinned_bytes: HashMap<PeerId, u64>,
    sizes: HashMap<Cid, Option<u64>>,
    spread: HashSet<Cid>,
    /// The last error from querying the size of a pin.
    size_failure: Option<SizeError>,
    /// The plan for evening out disk usage. `None` while replicas are still being spread over
    /// failure domains.
    plan: Option<RebalancePlan>,
}

impl Rebalance {
    /// Streams the planned moves. Unless `is_dry_run` is set, each move starts when it is listed.
    pub(super) fn run(
        context: Arc<Context>,
        is_dry_run: bool,
        max_bytes: Option<u64>,
    ) -> Items<PinMove> {
        let rebalance = Self {
            view: context.fresh_view(),
            cancelled: (!is_dry_run).then(|| context.moves.begin()),
            max_bytes,
            pages: context.consensus.pinset().pages(),
            pinned_bytes: HashMap::new(),
            sizes: HashMap::new(),
            spread: HashSet::new(),
            size_failure: None,
            plan: None,
            context,
        };

        let pages = stream::try_unfold(rebalance, |mut rebalance| async move {
            let moves = rebalance.next_page().await?;
            Ok::<_, Error>(moves.map(|moves| (stream::iter(moves.into_iter().map(Ok)), rebalance)))
        });
        pages.try_flatten().boxed()
    }

    /// Returns the moves for the next page of pins, or `None` when the rebalance is finished.
    async fn next_page(&mut self) -> Result<Option<Vec<PinMove>>> {
        if self.plan.as_ref().is_some_and(RebalancePlan::is_balanced) {
            return Ok(None);
        }

        let Some(page) = self.pages.try_next().await.map_err(Error::internal)? else {
            if self.plan.is_some() {
                return Ok(None);
            }
            self.begin_second_pass().await?;
            return Ok(Some(Vec::new()));
        };

        let mut moves = Vec::new();
        let mut move_requests = Vec::new();
        for (pin, size) in self.with_sizes(page).await {
            let peers = pin.allocations.as_deref().unwrap_or_default();
            let found = match &mut self.plan {
                Some(plan) => size.and_then(|size| plan.place(peers, size)),
                None => self.measure_and_spread(&pin.cid, peers, size),
            };
            let Some((from, to)) = found else { continue };

            move_requests.push(Move {
                cid: pin.cid,
                from,
                to,
                n_peers: u32::try_from(peers.len()).unwrap_or(u32::MAX),
                max: Some(pin.options.replication_factor_max),
            });
            moves.push(PinMove {
                cid: pin.cid,
                name: pin.options.name,
                from,
                to,
                bytes: size,
            });
        }

        // A dry run only lists the moves.
        let Some(cancelled) = &self.cancelled else {
            return Ok(Some(moves));
        };
        if cancelled.is_cancelled() {
            return Err(Error::internal("the rebalance was cancelled"));
        }

        if !move_requests.is_empty() {
            let added = self.context.moves.add(move_requests).await;
            added.map_err(Error::internal)?;
        }
        Ok(Some(moves))
    }

    /// Sets each peer's target from the sizes that the first pass has summed, and starts to read
    /// the pinset again.
    async fn begin_second_pass(&mut self) -> Result<()> {
        if self.pinned_bytes.is_empty()
            && let Some(cause) = &self.size_failure
        {
            return Err(Error::internal(format!(
                "cannot determine the size of any pin: {cause}"
            )));
        }

        self.plan = Some(RebalancePlan::new(&self.loads().await, self.max_bytes));
        self.pages = self.context.consensus.pinset().pages();
        Ok(())
    }

    /// Returns the pins of a pinset page that the current phase of the rebalance may move, with
    /// their sizes. The largest come first, which minimises the number of moves.
    async fn with_sizes(&mut self, mut page: Vec<Pin>) -> Vec<(Pin, Option<u64>)> {
        page.retain(|pin| {
            let Some(Replication { max, peers, .. }) = Replication::of(pin) else {
                return false;
            };
            let may_move = |plan: &RebalancePlan| {
                plan.could_move(peers) && peers.len() <= max && !is_of_folder(pin)
            };
            self.plan.as_ref().is_none_or(may_move) && !self.spread.contains(&pin.cid)
        });

        let context = &self.context;
        let sizes = &self.sizes;
        let sized = stream::iter(page).map(|pin| async move {
            let size = match sizes.get(&pin.cid) {
                Some(size) => Ok(*size),
                None => context.size_of(&pin).await.map(Some),
            };
            (pin, size)
        });
        let sized: Vec<_> = sized.buffer_unordered(MAX_REQUESTS).collect().await;

        let mut pins = Vec::with_capacity(sized.len());
        for (pin, size) in sized {
            let size = size.unwrap_or_else(|cause| {
                self.size_failure = Some(cause);
                None
            });
            if self.sizes.len() < MAX_REMEMBERED {
                self.sizes.insert(pin.cid, size);
            }
            pins.push((pin, size));
        }

        pins.sort_by_key(|(pin, size)| (std::cmp::Reverse(*size), pin.cid));
        pins
    }

    /// First pass: returns a move that spreads a pin over more failure domains, if there is one,
    /// and adds the pin's size to the peers that will hold it.
    fn measure_and_spread(
        &mut self,
        cid: &Cid,
        peers: &[PeerId],
        size: Option<u64>,
    ) -> Option<(PeerId, PeerId)> {
        let n_bytes = size.unwrap_or_default();
        let fits =
            self.spread.len() < MAX_REMEMBERED && self.max_bytes.is_none_or(|max| n_bytes <= max);
        let found = self
            .view
            .better_spread(cid, peers)
            .filter(|_| fits)
            .map(|(from, to)| (from, self.emptiest_like(to, peers)));

        if found.is_some() {
            self.spread.insert(*cid);
            self.max_bytes = self.max_bytes.map(|max| max - n_bytes);
        }

        if size.is_some() {
            for peer in peers {
                let holder = match found {
                    Some((from, to)) if from == *peer => to,
                    _ => *peer,
                };
                let sum = self.pinned_bytes.entry(holder).or_default();
                *sum = sum.saturating_add(n_bytes);
            }
        }

        found
    }

    /// Among the candidates with the same failure domain and trust as `target`, returns the one
    /// with the fewest pinned bytes counted so far.
    fn emptiest_like(&self, target: PeerId, allocations: &[PeerId]) -> PeerId {
        let kind = |peer: &PeerId| (&self.view.peer(peer).zone, self.view.is_trusted(peer));
        let equals = self
            .view
            .candidates(&Cid::default(), allocations, &[])
            .into_iter()
            .filter(|peer| kind(peer) == kind(&target));
        equals
            .min_by_key(|peer| self.pinned_bytes.get(peer))
            .unwrap_or(target)
    }

    /// Returns the load of each trusted member that is online and neither drained nor in
    /// maintenance.
    async fn loads(&mut self) -> Vec<Load> {
        let context = &self.context;
        let view = &self.view;
        let mut peers = context.membership.members();
        peers.retain(|peer| {
            let peer = view.peer(peer);
            peer.is_online() && !peer.is_leaving && !peer.in_maintenance
        });

        let stats =
            stream::iter(peers).map(|peer| async move { (peer, context.repo_stat(peer).await) });
        let stats: Vec<_> = stats.buffer_unordered(MAX_REQUESTS).collect().await;

        let candidates = view.candidates(&Cid::default(), &[], &[]);
        let mut loads = Vec::new();
        for (peer, stat) in stats {
            match stat {
                Ok(stat) => loads.push(Load {
                    peer,
                    used: self.pinned_bytes.get(&peer).copied().unwrap_or_default(),
                    capacity: stat.storage_max,
                    zone: view.peer(&peer).zone.clone(),
                    can_take: candidates.contains(&peer),
                }),
                Err(cause) => warn!(target: "cluster", "rebalancing without {peer}: {cause}"),
            }
        }
        loads
    }
}

/// Returns whether a pin is a version or the history of a folder, which may be in the trash. Those
/// share most of their blocks, so moving one of them would free nothing.
fn is_of_folder(pin: &Pin) -> bool {
    pin.claims().into_iter().any(|claim| {
        let removed = claim.party.as_removed_folder();
        let party = removed.map_or(claim.party, |(party, _)| party);
        FolderHold::of(&party).is_some()
    })
}
