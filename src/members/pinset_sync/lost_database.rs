//! Whether this peer has lost its database or its write-ahead log, whose pins nobody has brought
//! back.
//!
//! Such a peer accepts requests like a new one, as in Go, so that pins can be restored through it.
//! But it does not vouch for its pinset, and unpins nothing because that pinset lacks it. The
//! doubt ends after a week, unless a member that may have the pins is absent.
//!
//! A new or cleaned peer that finds no better pinset lacks the same pins, so it inherits the loss.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::{LONG_GONE_AFTER, PeerId};
use futures::{StreamExt as _, stream};
use net::rpc;
use store::{Storage, Table, kv, meta, sync_state};
use tokio::time::{Instant, sleep};
use tracing::{error, warn};
use wire::replicas::Position;

use super::{Answer, MAX_CONCURRENT, PinsetSync, Round, name_peers};

/// Pause between two searches for a member that still has the pinset.
const PAUSE: Duration = Duration::from_secs(5);

/// A search may list the pins of the daemon, so a slow one is followed by a longer pause.
const IDLE_FACTOR: u32 = 10;
const MAX_PAUSE: Duration = Duration::from_mins(1);

/// The pin that `ipfs init` makes.
const EMPTY_DIRECTORY: &str = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn";

pub(super) const LOST: &str = "its pinset may lack earlier pins, because a database was missing or \
    incomplete at a start. Put that database back, or restore the pins. Once none is missing, run \
    `ipfs-cluster-ctl health assume-synced`";

/// What a member has contributed to the recovery. The worst comes first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Supply {
    Nothing,
    /// The pinset of a member that may have been offline before the loss.
    MaybeOutdated,
    Current,
}

impl PinsetSync {
    /// Says why the pinset may lack the pins of a lost database, if it may. An unreadable record
    /// is no evidence against that.
    pub fn database_loss(&self) -> Option<&'static str> {
        let has_loss = kv::read(&*self.db, sync_state::has_loss).unwrap_or(true);
        has_loss.then_some(LOST)
    }

    /// Fails if another peer has reported a lost database, whose pins its daemon may still hold.
    pub(super) async fn require_no_loss_on(&self, peer: PeerId) -> Result<()> {
        let has_reported = self.peers_with_loss.lock().contains(&peer);
        if has_reported && self.position_of(peer).await.is_ok_and(|now| now.has_loss) {
            return Err(Error::internal(format!(
                "{peer} cannot be relied on: {LOST}"
            )));
        }
        Ok(())
    }

    pub(super) fn note_loss(&self, peer: PeerId, position: &Position) {
        if position.has_loss && self.consensus.is_trusted(&peer) {
            self.peers_with_loss.lock().insert(peer);
        } else {
            self.peers_with_loss.lock().remove(&peer);
        }
    }

    /// Finds out whether anybody vouches for the log that a new Raft member has received.
    pub(super) async fn ask_raft_members(&self) -> Round {
        // A member that has kept its database knows that the pinset is empty.
        let has_synced_before = kv::read(&*self.db, |view| {
            view.has(Table::Meta, meta::TRACKER_HISTORY_START)
        });
        if has_synced_before.unwrap_or(false) {
            return Round::Received;
        }

        let mut peers = Vec::new();
        if let Some(raft) = self.consensus.health(false).await {
            peers.extend(raft.members.iter().map(|member| member.peer));
        }
        peers.retain(|peer| *peer != self.peer && self.rpc.is_connected(peer));

        let mut positions = stream::iter(peers)
            .map(|peer| self.position_of(peer))
            .buffer_unordered(MAX_CONCURRENT);
        let mut round = Round::Exhausted;
        while let Some(position) = positions.next().await {
            match position {
                Ok(position) if position.is_synced => return Round::Received,
                Ok(_) | Err(rpc::Error::Server(_) | rpc::Error::Authorization(_)) => {}
                Err(_) => round = Round::Open,
            }
        }
        round
    }

    /// Makes the loss of the peers that have supplied the pinset this peer's own.
    pub(super) async fn inherit_loss(&self) -> Result<()> {
        let sources = self.peers_with_loss.lock().clone();
        // The operator may have declared the pinset complete during the round.
        if sources.is_empty() || self.is_synced() || self.database_loss().is_some() {
            return Ok(());
        }

        warn!(
            target: "cluster",
            "the pinset of {} may lack the pins of a lost database, and no member has a better one",
            name_peers(&sources)
        );
        let suppliers = &sources | &self.membership.named;
        self.suppliers.lock().clone_from(&suppliers);
        self.write(move |t| sync_state::put_loss(t, &suppliers))
            .await
    }

    /// Asks the other members until one has supplied the pins of a lost database, or the loss is
    /// long past.
    pub async fn recover_from_loss(&self, daemon: &kubo::Client) {
        let mut lost_at = None;
        let mut pause = PAUSE;
        while self.database_loss().is_some() {
            // A failed write is repeated in the next round.
            if lost_at.is_none() {
                lost_at = kv::write_async(&self.db, sync_state::date_loss).await.ok();
            }
            let is_given_up = lost_at.is_some_and(is_long_past) && !self.misses_supplier();
            if is_given_up && self.forget_loss().await.is_ok() {
                warn!(target: "cluster", "the pins of the lost database are given up after a week");
                return;
            }
            sleep(pause).await;

            let began = Instant::now();
            self.try_to_recover(Some(daemon)).await;
            pause = (began.elapsed() * IDLE_FACTOR).clamp(PAUSE, MAX_PAUSE);
        }
    }

    /// Returns whether a member that may have the pins of the lost database cannot be asked.
    fn misses_supplier(&self) -> bool {
        let mut absent = self.membership.possible_writers();
        absent.extend(self.membership.isolated_from());
        absent.retain(|peer| !self.rpc.is_connected(peer));

        let suppliers = self.suppliers.lock();
        absent.iter().any(|peer| suppliers.contains(peer))
    }

    /// Asks the connected members once for the pins of a lost database. A pinset that may be
    /// outdated is accepted only if it has all pins of the `daemon`.
    pub(super) async fn try_to_recover(&self, daemon: Option<&kubo::Client>) {
        if !self.may_recover() {
            return;
        }

        match self.best_supply().await {
            Supply::Nothing => return,
            // The doubt stays, because such members can later confirm each other.
            Supply::MaybeOutdated => self.has_outdated_source.store(true, Ordering::SeqCst),
            Supply::Current => {}
        }

        let is_recovered = match daemon {
            _ if !self.has_outdated_source.load(Ordering::SeqCst) => true,
            Some(daemon) => self.has_all_pins_of(daemon).await,
            None => false,
        };
        if is_recovered && let Err(cause) = self.forget_loss().await {
            error!(target: "cluster", "recording that the pinset is back: {}", cause.message);
        }
    }

    async fn best_supply(&self) -> Supply {
        let mut peers = self.trusted_neighbours();
        peers.retain(|peer| self.suppliers.lock().contains(peer));

        let mut supplies = stream::iter(peers)
            .map(|peer| self.supply_of(peer))
            .buffer_unordered(MAX_CONCURRENT);
        let mut best = Supply::Nothing;
        while best != Supply::Current
            && let Some(supply) = supplies.next().await
        {
            best = best.max(supply);
        }
        best
    }

    async fn has_all_pins_of(&self, daemon: &kubo::Client) -> bool {
        let pinset = self.consensus.pinset();
        let mut pins = daemon.pin_ls(&["recursive", "direct"]);
        while let Some(pin) = pins.next().await {
            let Ok((cid, _)) = pin else { return false };
            let is_explained = matches!(pinset.is_known(&cid), Ok(true))
                || daemon.is_temp_pin(&cid)
                || cid.to_string() == EMPTY_DIRECTORY;
            if !is_explained {
                return false;
            }
        }
        true
    }

    fn may_recover(&self) -> bool {
        let has_suppliers = !self.suppliers.lock().is_empty();
        has_suppliers && self.database_loss().is_some()
    }

    /// Fetches the pinset of a member, if that member vouches for it.
    async fn supply_of(&self, peer: PeerId) -> Supply {
        let position = self.position_of(peer).await;
        if self.is_raft() {
            return match position {
                Ok(position) if position.is_synced => Supply::Current,
                _ => Supply::Nothing,
            };
        }

        let supply = match position {
            Ok(position) if position.may_be_outdated => Supply::MaybeOutdated,
            Ok(_) | Err(rpc::Error::Server(_)) => Supply::Current,
            Err(_) => return Supply::Nothing,
        };
        match self.ask(peer).await {
            Answer::Synced | Answer::Partial => supply,
            Answer::Exhausted(_) | Answer::Open => Supply::Nothing,
        }
    }

    pub(super) async fn forget_loss(&self) -> Result<()> {
        if self.database_loss().is_none() {
            return Ok(());
        }

        self.write(sync_state::forget_loss).await
    }
}

fn is_long_past(unix_seconds: i64) -> bool {
    let age = u64::try_from(Time::now().unix().saturating_sub(unix_seconds));
    age.is_ok_and(|seconds| seconds >= LONG_GONE_AFTER.as_secs())
}

/// Performs blocking I/O. After a failure, no member can end the loss.
pub(super) fn peers_before_loss(db: &dyn Storage, known: &BTreeSet<PeerId>) -> BTreeSet<PeerId> {
    sync_state::peers_before_loss(db, known).unwrap_or_else(|cause| {
        error!(target: "cluster", "recording who has the pins of the lost database: {cause}");
        BTreeSet::new()
    })
}
