//! Judges the connections to the members' daemons by the progress of downloads, and renews those
//! that make none.
//!
//! A connection can pass pings but no blocks. For example, Kubo 0.42 never asks a daemon for blocks
//! that has connected before its Bitswap had started.
//!
//! The watch reads the daemon's wantlist, so it sees every download, whoever has started it. Each
//! round has three steps:
//!
//! 1. `search` finds the members that have a block which has not arrived since the last round.
//! 2. `traffic` measures whether their daemons are sending anything.
//! 3. `stalls` decides which connections to renew, and which to report.
//!
//! A connection is never closed for a block that the member lacks or cannot read, nor while bytes
//! arrive over it.

mod search;
mod stalls;
mod traffic;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{Cid, PeerId};
use futures::future::join_all;
use kubo::Route;
use net::SharedNetwork;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};
use tracker::Tracker;

use self::search::{Holder, Overdue, Sources};
use self::stalls::{Renewal, Stalls};
use self::traffic::Meters;
use super::daemons::Daemons;
use crate::handles::Handles;
use crate::membership::members::MemberClient;

/// The cause that is reported for a stalled connection. Other peers recognise it by these words.
pub(crate) const NO_BLOCKS: &str = "pings pass, but no blocks arrive, even over a new connection";

/// What the operator can do about [`NO_BLOCKS`].
pub(crate) const NO_BLOCKS_REMEDY: &str = "Check that both daemons have Bitswap enabled, and that \
    the network between them passes large packets (MTU). Then restart the daemons.";

/// Pause between two rounds while pins run or blocks are wanted. Kubo updates its traffic counters
/// once a second.
const ROUND_PAUSE: Duration = Duration::from_secs(2);

/// Interval at which an idle peer looks for downloads that are no pins, such as reads.
const IDLE_ROUND_EVERY: Duration = Duration::from_secs(10);

/// Maximum number of connections that are renewed at the same time.
const MAX_CONCURRENT_RENEWALS: usize = 8;

/// How long the daemon is asked for a block during a renewal. It is shorter than the wait for the
/// next renewal, which it therefore cannot cause.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Owns the task that watches the local daemon's downloads.
pub(super) struct DownloadWatch {
    ipfs: kubo::Client,
    tracker: Tracker,
    network: SharedNetwork,
    tasks: Tasks,
    connect_daemons: Arc<Notify>,
    members: Arc<MemberClient>,
    sources: Sources,
    renewal_slots: Semaphore,
    /// Taken by the rounds, the renewals and health reports, and never held across an await.
    stalls: Mutex<Stalls>,
}

/// What one round remembers for the next.
#[derive(Default)]
struct Rounds {
    overdue: Overdue,
    meters: Meters,
    has_wants: bool,
    has_warned: bool,
}

impl DownloadWatch {
    pub(super) fn new(
        handles: &Handles,
        members: &Arc<MemberClient>,
        daemons: &Arc<Daemons>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ipfs: handles.ipfs.clone(),
            tracker: handles.tracker.clone(),
            network: handles.network.clone(),
            tasks: handles.tasks.clone(),
            connect_daemons: Arc::clone(&handles.connect_daemons),
            members: Arc::clone(members),
            sources: Sources::new(handles, members, daemons),
            renewal_slots: Semaphore::new(MAX_CONCURRENT_RENEWALS),
            stalls: Mutex::default(),
        })
    }

    pub(super) fn start(self: &Arc<Self>) {
        self.tasks
            .spawn_until_stopped("download watch", Arc::clone(self).run());
    }

    /// Returns whether new connections have not made a member's daemon send its blocks.
    pub(super) fn is_stalled(&self, member: &PeerId) -> bool {
        self.stalls.lock().is_reported(member)
    }

    async fn run(self: Arc<Self>) {
        let mut rounds = Rounds::default();
        let mut last_round_at = Instant::now();
        loop {
            sleep(ROUND_PAUSE).await;

            let pins = self.tracker.running_pins();
            let is_idle = pins.is_empty() && !rounds.has_wants;
            if is_idle && last_round_at.elapsed() < IDLE_ROUND_EVERY {
                continue;
            }

            last_round_at = Instant::now();
            Box::pin(self.run_round(&mut rounds, &pins)).await;
        }
    }

    /// Runs one round. `pins` are the running pins.
    async fn run_round(self: &Arc<Self>, rounds: &mut Rounds, pins: &[Cid]) {
        let members = self.sources.members();
        self.stalls.lock().retain_members(&members, Instant::now());
        rounds.has_wants = false;
        if members.is_empty() {
            return;
        }

        let Some(downloads) = self.read_downloads(rounds).await else {
            return;
        };
        let wantlist: BTreeSet<Cid> = downloads.wantlist.into_iter().collect();
        rounds.has_wants = !wantlist.is_empty();

        self.end_satisfied_waits(&wantlist).await;
        let blocks = rounds.overdue.select(&wantlist, pins, members.len());
        let searches = blocks
            .iter()
            .map(|block| self.sources.holders_of(block, &members, pins));
        let holders = join_all(searches).await;

        let daemons = {
            let mut stalls = self.stalls.lock();
            stalls.on_wantlist(&wantlist, Instant::now());
            for (block, holders) in blocks.iter().zip(&holders) {
                stalls.on_overdue(*block, holders, Instant::now());
            }
            stalls.daemons()
        };

        let n_blocks = downloads.n_blocks_received;
        let flows = rounds.meters.read(&self.ipfs, daemons, n_blocks).await;
        let stalled = self.stalls.lock().on_flows(&flows, ROUND_PAUSE);
        for (holder, block) in stalled {
            let renewal = Arc::clone(self).on_stall(holder, block);
            self.tasks.spawn_until_stopped("link renewal", renewal);
        }
    }

    async fn read_downloads(&self, rounds: &mut Rounds) -> Option<kubo::Downloads> {
        let cause = match self.ipfs.downloads().await {
            Ok(downloads) => return Some(downloads),
            Err(cause) => cause,
        };

        // A daemon that is down is reported elsewhere.
        let is_refusal = matches!(
            cause,
            kubo::Error::Daemon { .. } | kubo::Error::Refused { .. }
        );
        if is_refusal && !std::mem::replace(&mut rounds.has_warned, true) {
            warn!(target: "ipfshttp", "stalled downloads cannot be detected: {cause}");
        }
        None
    }

    /// Ends the waits for the blocks that have arrived.
    async fn end_satisfied_waits(&self, wantlist: &BTreeSet<Cid>) {
        let blocks = self.stalls.lock().blocks();
        for block in blocks.difference(wantlist) {
            if !self.sources.is_missing_here(block).await {
                self.stalls.lock().on_arrival(block);
            }
        }
    }

    async fn on_stall(self: Arc<Self>, holder: Holder, block: Cid) {
        // The semaphore is never closed.
        let _slot = self.renewal_slots.acquire().await;
        let renewal = Box::pin(self.renew(&holder, &block)).await;

        let member = holder.member;
        let is_new_fault = self.stalls.lock().on_renewal(&member, renewal);
        if is_new_fault {
            warn!(
                target: "ipfshttp",
                "the IPFS daemon cannot download from that of member {member}: {NO_BLOCKS}. \
                 {NO_BLOCKS_REMEDY}"
            );
        }

        // If the connection is missing now, the test of the connection dials it or finds the cause.
        if renewal != Renewal::Needless {
            self.connect_daemons.notify_one();
        }
    }

    /// Renews the connection to a holder's daemon, unless something else explains the stall.
    async fn renew(&self, holder: &Holder, block: &Cid) -> Renewal {
        let Holder { member, daemon, .. } = holder;
        if self.ipfs.route_to(daemon).await != Some(Route::Direct) {
            return Renewal::Postponed;
        }

        let pins = self.tracker.running_pins();
        let members = self.sources.members();
        let holders = self.sources.holders_of(block, &members, &pins).await;
        if self.stalls.lock().add_sources(member, &holders) {
            return Renewal::Postponed;
        }

        let Some(id) = self.members.id_of(*member).await else {
            return Renewal::Needless;
        };
        if !self.sources.could_send(holder, block, &pins).await
            || !self.sources.is_missing_here(block).await
        {
            return Renewal::Needless;
        }

        let mut addresses = id.ipfs.addresses.unwrap_or_default();
        let ips = self.network.ips_of(member);
        addresses.extend(net::guessed_addresses(&addresses, ips.into_iter()));

        info!(
            target: "ipfshttp",
            "renewing the connection to the IPFS daemon of member {member}, which has not sent \
             the block {block}"
        );
        self.request_block(*block);
        if let Err(cause) = self.ipfs.renew_connection(daemon, &addresses).await {
            warn!(target: "ipfshttp", "cannot close the connection to {daemon}: {cause}");
        }
        Renewal::Tried
    }

    /// Makes sure that a request waits for the block. Kubo sometimes keeps the wants of a cancelled
    /// request, but does not store their blocks, which looks like a stall.
    fn request_block(&self, block: Cid) {
        let ipfs = self.ipfs.clone();
        self.tasks.spawn_until_stopped("block request", async move {
            if let Err(cause) = ipfs.fetch_block(&block, REQUEST_TIMEOUT).await {
                debug!(target: "ipfshttp", "the block {block} has not arrived: {cause}");
            }
        });
    }
}
