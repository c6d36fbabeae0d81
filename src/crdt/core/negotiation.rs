//! Decides how much of its causal context the sender of a snapshot must list.
//!
//! The receiver proposes floors, each twice as far below its heads as the one before. The sender
//! picks the first case that applies:
//!
//! | case | the sender lists | the other nodes |
//! | --- | --- | --- |
//! | It has all that the receiver has, and much more | its newest nodes | are [deferred](super::deferred) |
//! | They have a floor in common | the nodes from that floor up | are the same on both |
//! | Otherwise | all nodes | |
//!
//! A replica that has deferred nodes cannot tell whether a node below them is new. So without a
//! common floor it takes part only in the first case. It never lets a receiver defer that may have
//! those nodes, so some replica always has all hashes.

use std::ops::Range;

use cluster_types::Cid;
use store::{KvRead, Table, blocks};

use super::context_digest::{self, Floor, Summary};
use super::damage::DagDamage;
use super::deferred::DeferredHistory;
use super::heights::{ListedNode, Part};
use super::walk::Walk;
use super::{Error, Heads, causal_context, checkpoint, prune};
use crate::protocol::set_pb::SnapshotHeader;

/// The floors of each round of proposals, as the binary logarithms of their distance from the top.
/// Either side reads all nodes above a round's lowest floor, so the distance grows in steps.
const ROUNDS: [Range<u32>; 4] = [0..11, 11..17, 17..23, 23..65];

/// When a sender lets the receiver defer old history.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deferral {
    /// The receiver must lack more nodes than this.
    pub(crate) min_nodes: u64,
    /// Number of heights that are listed nevertheless. A concurrent write that is lower than these
    /// costs the receiver another snapshot.
    pub(crate) n_listed_heights: u64,
}

impl Default for Deferral {
    fn default() -> Self {
        Self {
            min_nodes: 16 * 1024,
            n_listed_heights: 4096,
        }
    }
}

/// What the receiver of a snapshot says about its causal context.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Proposal {
    /// The merged nodes from which all others can be reached. `None` if that is not known.
    pub(crate) tops: Option<Vec<Cid>>,
    /// The nodes that the receiver is waiting for.
    pub(crate) wanted: Vec<Cid>,
    /// In descending order.
    pub(crate) floors: Vec<Floor>,
    /// Whether the receiver can propose lower floors.
    pub(crate) has_lower_floors: bool,
    pub(crate) n_nodes: u64,
    pub(crate) has_deferred: bool,
}

/// Which nodes a snapshot lists.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Scope {
    #[default]
    All,
    /// The nodes from a floor up. Both replicas have the same nodes below it.
    AboveCommon(Floor),
    /// The nodes from a floor up. The sender has all nodes of the receiver.
    AboveDeferred(Floor),
}

impl Scope {
    pub(crate) const fn part(self) -> Part {
        match self {
            Self::All => Part::All,
            Self::AboveCommon(floor) | Self::AboveDeferred(floor) => Part::From(floor.height),
        }
    }
}

/// The terms of a snapshot.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Terms {
    pub(crate) scope: Scope,
    /// The nodes that the sender lists without a height are below this height.
    pub(crate) unknown_below: u64,
}

/// The sender's response to a [`Proposal`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    Send(Terms),
    ProposeLower,
    /// One of the replicas lacks the hashes that a join needs.
    Impossible,
}

/// Returns this replica's floors for a round of proposals, and whether there are lower ones.
pub(super) fn own_floors(round: usize, view: &dyn KvRead) -> Result<(Vec<Floor>, bool), Error> {
    // The next local node has this height, so it changes no floor.
    let top = Heads::load(view)?.max_height().saturating_add(1);
    let bottom = DeferredHistory::load(view)?.map_or(0, |deferred| deferred.floor);
    let exponents = ROUNDS.get(round).cloned().unwrap_or_default();

    let distance = |exponent| 1_u64.checked_shl(exponent).map_or(u64::MAX, |n| n - 1);
    let mut heights: Vec<u64> = exponents
        .map(|exponent| top.saturating_sub(distance(exponent)).max(bottom))
        .collect();
    heights.dedup();

    let has_lower = heights.last().is_some_and(|lowest| *lowest > bottom);
    let floors = context_digest::floors(&heights, view, |_| false)?;
    Ok((floors, has_lower))
}

/// Describes this replica to the sender of a snapshot. Call this between `Step::Begin` and the
/// first listed node.
pub(crate) fn propose(round: usize, wanted: &[Cid], view: &dyn KvRead) -> Result<Proposal, Error> {
    let (floors, has_lower_floors) = own_floors(round, view)?;

    let mut tops = Heads::load(view)?.list();
    tops.extend(Walk::load(view)?.tips().into_iter().map(|(tip, ..)| tip));
    let is_marked_dirty = DagDamage::load(view)? == DagDamage::Marked;

    Ok(Proposal {
        tops: (!is_marked_dirty).then_some(tops),
        wanted: wanted.to_vec(),
        floors,
        has_lower_floors,
        n_nodes: context_digest::estimate_len(view)?,
        has_deferred: DeferredHistory::load(view)?.is_some(),
    })
}

/// Decides on a proposal. The header and the listing must be read from the same view.
pub(crate) fn decide(
    proposal: &Proposal,
    deferral: Deferral,
    view: &dyn KvRead,
) -> Result<Decision, Error> {
    let own_deferred = DeferredHistory::load(view)?;
    let is_any_deferred = proposal.has_deferred || own_deferred.is_some();
    let unknown_below = Summary::load(view)?.unknown_below;
    let send = |scope| {
        Decision::Send(Terms {
            scope,
            unknown_below,
        })
    };

    let has_all = match &proposal.tops {
        Some(tops) => prune::complete_heads(tops, view)?.is_some(),
        None => false,
    };
    let n_missed = context_digest::estimate_len(view)?.saturating_sub(proposal.n_nodes);
    let may_defer = has_all
        && own_deferred.as_ref().is_none_or(|deferred| {
            proposal.has_deferred || proposal.n_nodes < deferred.missing.n_nodes
        });

    // While the blocks exist, the receiver backfills them, and needs their hashes for that.
    let has_lost_blocks = own_deferred.is_some() || checkpoint::is_needed(view)?;
    let is_worth_deferring = may_defer && has_lost_blocks && n_missed > deferral.min_nodes;

    if !is_worth_deferring
        && let Some(floor) = context_digest::common_floor(&proposal.floors, view)?
    {
        return Ok(send(Scope::AboveCommon(floor)));
    }

    if is_worth_deferring || may_defer && is_any_deferred {
        let top = Heads::load(view)?.max_height().saturating_add(1);
        let height = top
            .saturating_sub(deferral.n_listed_heights)
            .max(unknown_below)
            .max(own_deferred.map_or(0, |deferred| deferred.floor));
        let floor = context_digest::floor_at(height, view)?;
        return Ok(send(Scope::AboveDeferred(floor)));
    }

    Ok(if proposal.has_lower_floors {
        Decision::ProposeLower
    } else if is_any_deferred {
        Decision::Impossible
    } else {
        send(Scope::All)
    })
}

/// Returns the merged nodes that a snapshot lists whatever their height: those that the receiver is
/// waiting for, and the heads that it will adopt.
pub(crate) fn named_nodes(
    proposal: &Proposal,
    terms: Terms,
    header: &SnapshotHeader,
    view: &dyn KvRead,
) -> Result<Vec<ListedNode>, Error> {
    let mut candidates = match terms.scope {
        Scope::All => return Ok(Vec::new()),
        Scope::AboveCommon(_) => Vec::new(),
        Scope::AboveDeferred(_) => header.heads.iter().map(|(head, _)| *head).collect(),
    };
    candidates.extend(&proposal.wanted);

    let mut nodes = Vec::new();
    for cid in candidates {
        let hash = blocks::key(&cid);
        if causal_context::is_merged(&hash, view)? {
            nodes.push(ListedNode { hash, height: None });
        }
    }
    Ok(nodes)
}

/// What a replica has of the nodes that another one is waiting for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Offer {
    /// Whether it has merged any of them.
    pub(crate) has_wanted: bool,
    /// Whether it has merged one whose block it cannot serve.
    pub(crate) lacks_block: bool,
    pub(crate) n_nodes: u64,
    pub(crate) n_keys: u64,
}

/// Tells what a snapshot of this replica would bring to one that is waiting for `wanted`.
pub(crate) fn offer(wanted: &[Cid], view: &dyn KvRead) -> Result<Offer, Error> {
    let mut offer = Offer {
        n_nodes: context_digest::estimate_len(view)?,
        n_keys: view.len(Table::Values)?,
        ..Offer::default()
    };

    for cid in wanted {
        let node = blocks::key(cid);
        if causal_context::is_merged(&node, view)? {
            offer.has_wanted = true;
            offer.lacks_block |= !view.has(Table::Blocks, &node)?;
        }
    }
    Ok(offer)
}
