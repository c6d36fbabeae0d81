//! Decides when a wait for a member's block is a stall, and when a stall is reported.
//!
//! Each member has at most one wait, for one block that stands for all which it has not sent. This
//! module performs no I/O and reads no clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster_types::backoff::Policy;
use cluster_types::{Cid, PeerId};
use tokio::time::Instant;

use super::search::{Evidence, Holder, Members};
use super::traffic::Flow;

/// How long a connection may be quiet before each renewal.
const STALL_TIMEOUT: Policy = Policy::new(Duration::from_secs(4), Duration::from_mins(1));

/// The minimum timeout if a renewal could interrupt a transfer, or the member may lack the block.
const CAUTIOUS_TIMEOUT: Duration = Duration::from_mins(1);

/// Number of renewals that must have been in vain before a stall is reported.
const RENEWALS_BEFORE_REPORT: u32 = 2;

/// Number of bytes in a row that prove a connection to work. A handshake has fewer.
const PROOF_BYTES: u64 = 64 << 10;

/// How long a wait lasts after its block was last wanted. By default, a failed pin is tried again
/// within 12 minutes.
const FORGET_AFTER: Duration = Duration::from_mins(15);

/// How the attempt to renew a stalled connection has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Renewal {
    Tried,
    /// The block has arrived, or the member cannot show it.
    Needless,
    /// There is no connection to renew, or the block may be coming from a new source.
    Postponed,
}

/// The wait for a block that a member has.
struct Wait {
    holder: Holder,
    block: Cid,
    /// All daemons that have the block. Bitswap asks only one of them to send it.
    sources: Vec<PeerId>,
    /// Whether the block is wanted in the current round.
    is_wanted: bool,
    wanted_at: Instant,
    /// How long the block has been wanted while none of its sources sent anything.
    quiet_for: Duration,
    /// The bytes that the member's daemon has sent since its last pause.
    n_bytes_in_a_row: u64,
    n_renewals: u32,
    is_reported: bool,
}

impl Wait {
    fn new(holder: Holder, block: Cid, now: Instant) -> Self {
        Self {
            holder,
            block,
            sources: Vec::new(),
            is_wanted: true,
            wanted_at: now,
            quiet_for: Duration::ZERO,
            n_bytes_in_a_row: 0,
            n_renewals: 0,
            is_reported: false,
        }
    }

    /// Accounts for a round that took `span`, and returns whether the wait has timed out.
    fn advance(&mut self, flows: &BTreeMap<PeerId, Flow>, span: Duration) -> bool {
        let Some(&flow) = flows.get(&self.holder.daemon) else {
            return false;
        };

        self.n_bytes_in_a_row = match flow {
            Flow::Receiving(n_bytes) => self.n_bytes_in_a_row.saturating_add(n_bytes),
            Flow::Busy | Flow::Quiet => 0,
        };
        if self.n_bytes_in_a_row >= PROOF_BYTES {
            self.n_renewals = 0;
            self.is_reported = false;
        }

        let is_sending = |daemon| matches!(flows.get(daemon), Some(Flow::Receiving(_)));
        if self.sources.iter().any(is_sending) {
            self.quiet_for = Duration::ZERO;
            return false;
        }

        let is_measured = self.sources.iter().all(|daemon| flows.contains_key(daemon));
        if !self.is_wanted || !is_measured {
            return false;
        }
        self.quiet_for += span;

        let mut timeout = STALL_TIMEOUT.delay(self.n_renewals);
        if flow == Flow::Busy || self.holder.evidence != Evidence::Block {
            timeout = timeout.max(CAUTIOUS_TIMEOUT);
        }
        self.quiet_for >= timeout
    }
}

/// The waits for the blocks of all members.
#[derive(Default)]
pub(super) struct Stalls {
    waits: BTreeMap<PeerId, Wait>,
    /// The members whose connections are being renewed.
    renewing: BTreeSet<PeerId>,
}

impl Stalls {
    pub(super) fn is_reported(&self, member: &PeerId) -> bool {
        self.waits.get(member).is_some_and(|wait| wait.is_reported)
    }

    /// Returns the blocks that are waited for.
    pub(super) fn blocks(&self) -> BTreeSet<Cid> {
        self.waits.values().map(|wait| wait.block).collect()
    }

    /// Returns the daemons whose traffic matters.
    pub(super) fn daemons(&self) -> BTreeSet<PeerId> {
        let sources = self.waits.values().flat_map(|wait| &wait.sources);
        sources.copied().collect()
    }

    /// Ends the old waits, and those for members that are offline or have another daemon.
    pub(super) fn retain_members(&mut self, members: &Members, now: Instant) {
        self.waits.retain(|member, wait| {
            let is_recent = now.duration_since(wait.wanted_at) < FORGET_AFTER;
            is_recent && members.get(member) == Some(&wait.holder.daemon)
        });
    }

    pub(super) fn on_arrival(&mut self, block: &Cid) {
        self.waits.retain(|_, wait| wait.block != *block);
    }

    pub(super) fn on_wantlist(&mut self, wantlist: &BTreeSet<Cid>, now: Instant) {
        for wait in self.waits.values_mut() {
            wait.is_wanted = wantlist.contains(&wait.block);
            if wait.is_wanted {
                wait.wanted_at = now;
            }
        }
    }

    /// Begins to wait for a block. If a holder's earlier block is no longer wanted, this one takes
    /// its place and inherits its time.
    pub(super) fn on_overdue(&mut self, block: Cid, holders: &[Holder], now: Instant) {
        for holder in holders {
            let entry = self.waits.entry(holder.member);
            let wait = entry.or_insert_with(|| Wait::new(*holder, block, now));
            if wait.is_wanted && wait.block != block {
                continue;
            }

            wait.holder = *holder;
            wait.block = block;
            wait.sources = holders.iter().map(|holder| holder.daemon).collect();
            wait.is_wanted = true;
            wait.wanted_at = now;
        }
    }

    /// Accounts for the traffic of a round, and returns the holders and blocks of the new stalls.
    /// The caller must pass the outcome of each to [`Stalls::on_renewal`].
    pub(super) fn on_flows(
        &mut self,
        flows: &BTreeMap<PeerId, Flow>,
        span: Duration,
    ) -> Vec<(Holder, Cid)> {
        let mut stalled = Vec::new();
        for (member, wait) in &mut self.waits {
            if wait.advance(flows, span) && self.renewing.insert(*member) {
                stalled.push((wait.holder, wait.block));
            }
        }
        stalled
    }

    /// Adds holders to the sources of a member's block, and returns whether any is new.
    pub(super) fn add_sources(&mut self, member: &PeerId, holders: &[Holder]) -> bool {
        let Some(wait) = self.waits.get_mut(member) else {
            return false;
        };

        let n_before = wait.sources.len();
        for holder in holders {
            if !wait.sources.contains(&holder.daemon) {
                wait.sources.push(holder.daemon);
            }
        }
        wait.sources.len() > n_before
    }

    /// Returns whether the member's stall is reported from now on.
    pub(super) fn on_renewal(&mut self, member: &PeerId, renewal: Renewal) -> bool {
        self.renewing.remove(member);
        if renewal == Renewal::Needless {
            self.waits.remove(member);
        }
        let Some(wait) = self.waits.get_mut(member) else {
            return false;
        };

        wait.quiet_for = Duration::ZERO;
        if renewal == Renewal::Postponed {
            return false;
        }

        // A member that only lists a pin may have lost its blocks, which is no fault of the
        // connection.
        let is_fault =
            wait.n_renewals >= RENEWALS_BEFORE_REPORT && wait.holder.evidence == Evidence::Block;
        let is_new_fault = is_fault && !wait.is_reported;
        wait.is_reported |= is_fault;
        wait.n_renewals = wait.n_renewals.saturating_add(1);
        is_new_fault
    }
}
