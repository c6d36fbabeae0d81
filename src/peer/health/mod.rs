//! The health summary: one model of the cluster's health, which the REST API, the metrics and all
//! clients show.
//!
//! ```text
//!   pinset ────────► census (pins per allocation) ────────────┐
//!   members ───────► reports (daemons, disks, confirmations) ─┼─► replicas ─► assess ─► summary
//!   placement, consensus, monitor (who is online, quorum) ────┘
//! ```
//!
//! `assess` finds diagnoses, and `diagnosis` has all their words. `replicas` and `assess` are pure.
//! Apart from `sources`, nothing is read or requested until somebody asks for the summary.
//! `docs/reference/health.md` and `docs/design/placement.md`
//! describe the rules.

mod adopted;
mod assess;
mod confirmations;
pub(crate) mod diagnosis;
mod facts;
mod go_losses;
mod headlines;
mod problem;
mod replicas;
pub mod reports;
mod sources;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cluster_api::listing::Confirmations;
use cluster_api::{Error, Result};
use cluster_types::go::time::Time;
use cluster_types::internal::RepoUsage;
use cluster_types::{Cid, HealthReport, PeerId, PinAtRisk, Replica};
use members::{PinsetSync, PinsetUse};
use net::monitor::Monitor;
use placement::Placement;
use state::consensus::Consensus;
use store::Storage;

use self::assess::assess;
use self::facts::{Facts, Member};
use self::replicas::{CouldSpread, Replicas};
use self::reports::{GetReport, Outcome, Reports};
use self::sources::SourceWatch;
use super::handles::Handles;
use super::readiness::Readiness;
use crate::ipfs::daemon_connector::DaemonConnector;
use crate::jobs::shard_keeper::ShardKeeper;
use crate::membership::members::MemberClient;

/// How long a request waits for a report if there is no recent one.
const COLD_WAIT: Duration = Duration::from_millis(500);

/// How long a request waits for an update of a recent report.
const WARM_WAIT: Duration = Duration::from_millis(15);

/// Maximum number of untrusted peers that are asked for a report.
const MAX_UNTRUSTED_REPORTS: usize = 32;

/// Computes the health summary.
pub struct Health {
    peer: PeerId,
    is_follower: bool,
    consensus: Arc<dyn Consensus>,
    monitor: Monitor,
    placement: Placement,
    sync: Arc<PinsetSync>,
    readiness: Arc<Readiness>,
    pub reports: Arc<Reports>,
    sources: Arc<SourceWatch>,
    n_changes: AtomicU64,
    pub(super) shard_keeper: Arc<ShardKeeper>,
}

impl Health {
    pub(super) fn new(
        handles: &Handles,
        db: Arc<dyn Storage>,
        members: &Arc<MemberClient>,
        readiness: &Arc<Readiness>,
        daemon_connector: &Arc<DaemonConnector>,
        shard_keeper: &Arc<ShardKeeper>,
    ) -> Arc<Self> {
        let this = Arc::new(Self {
            peer: handles.peer,
            is_follower: handles.config.follower_mode,
            consensus: Arc::clone(&handles.consensus),
            monitor: handles.monitor.clone(),
            placement: handles.placement.clone(),
            sync: Arc::clone(&handles.sync),
            readiness: Arc::clone(readiness),
            reports: Reports::new(handles, db, members, daemon_connector),
            sources: SourceWatch::start(handles),
            n_changes: AtomicU64::new(0),
            shard_keeper: Arc::clone(shard_keeper),
        });

        handles
            .calls
            .serve(&this.reports, |reports, GetReport(heads)| async move {
                Ok(reports.own(&heads).await)
            });
        this
    }

    /// Records that pins were written or removed.
    pub fn on_change(&self) {
        self.reports.on_change();
        self.sources.on_change();
        self.n_changes.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns how many changes of the pinset have been recorded.
    pub fn n_changes(&self) -> u64 {
        self.n_changes.load(Ordering::Relaxed)
    }

    /// Returns what the members confirm, or `None` if the report of a working member is incomplete.
    pub async fn confirmations(self: &Arc<Self>) -> Result<Option<Confirmations>> {
        let asked = self.peers_to_ask();
        self.reports.wait_for(&asked).await;

        let this = Arc::clone(self);
        let evaluate = move || this.evaluate(&asked, false, |facts, _| confirmations::of(facts));
        base::task::spawn_blocking(evaluate)
            .await
            .map_err(Error::internal)?
    }

    pub fn watch_adopted_pins(&self, list: std::path::PathBuf) {
        self.reports.adopted.watch(list);
    }

    /// Lists the first pins that a member has adopted from a Kubo, and that are not in the pinset.
    /// Only a member that responds can tell.
    pub async fn adopted_by(&self, peer: PeerId) -> Vec<PinAtRisk> {
        if !self.peers_to_ask().contains(&peer) {
            return Vec::new();
        }

        let at_risk = |cid| PinAtRisk {
            cid,
            name: "adopted from Kubo, but not in the pinset".to_owned(),
            min: 1,
            remaining: 0,
        };
        let adopted = self.reports.adopted_by(peer).await;
        adopted.examples.into_iter().map(at_risk).collect()
    }

    /// Returns the cluster's health. Waits at most `COLD_WAIT` for other members.
    pub async fn diagnose(self: &Arc<Self>) -> Result<HealthReport> {
        self.placement.membership().refresh().await;
        let asked = self.peers_to_ask();
        let ((), raft) = tokio::join!(self.reports.refresh(&asked), self.consensus.health(false));
        let lacks_leader = raft.is_some_and(|raft| raft.leader.is_none());

        let this = Arc::clone(self);
        let summary =
            base::task::spawn_blocking(move || this.evaluate(&asked, lacks_leader, assess));
        summary.await.map_err(Error::internal)?
    }

    /// Returns the pins whose content has not arrived on any peer yet. An archive run leaves them
    /// out, so every member that may have content must respond now. Otherwise the list is empty.
    pub(super) async fn never_stored(self: &Arc<Self>) -> Result<Vec<Cid>> {
        let asked = self.peers_to_ask();
        let this = Arc::clone(self);
        self.reports.renew(&asked).await;

        let list = |facts: &Facts, spread: CouldSpread<'_>| {
            let is_isolated = !facts.isolated_from.is_empty();
            if is_isolated || facts.members.iter().any(Member::is_unaccounted_for) {
                return Vec::new();
            }
            Replicas::of(facts, spread).first_downloads
        };
        base::task::spawn_blocking(move || this.evaluate(&asked, false, list))
            .await
            .map_err(Error::internal)?
    }

    /// Asks the trusted members for the sizes of their repositories now.
    pub async fn repo_usages(&self) -> Vec<RepoUsage> {
        self.placement.membership().refresh().await;
        let asked = self.peers_to_ask();
        self.reports.renew(&asked).await;

        let mut usages = Vec::new();
        for peer in &asked {
            if let Ok(reported) = self.reports.latest(peer)
                && reported.report.daemon_error.is_empty()
                && (*peer == self.peer || self.consensus.is_trusted(peer))
            {
                let mut stat = reported.report.repo;
                let trash_bytes = reported.report.trash_bytes;
                stat.repo_size = stat.repo_size.saturating_add(trash_bytes);
                usages.push(RepoUsage { stat, trash_bytes });
            }
        }
        usages
    }

    /// Returns the online peers whose reports are wanted. A follower asks only itself, because the
    /// others refuse it.
    fn peers_to_ask(&self) -> BTreeSet<PeerId> {
        let mut peers = BTreeSet::from([self.peer]);
        if self.is_follower {
            return peers;
        }

        let membership = self.placement.membership();
        let online = self
            .placement
            .conditions()
            .peers
            .into_iter()
            .filter(|peer| !membership.is_missing(peer));
        let (trusted, untrusted): (Vec<PeerId>, Vec<PeerId>) =
            online.partition(|peer| self.consensus.is_trusted(peer));

        peers.extend(trusted);
        peers.extend(untrusted.into_iter().take(MAX_UNTRUSTED_REPORTS));
        peers
    }

    /// Gathers the facts and assesses them. Performs blocking I/O.
    fn evaluate<T>(
        &self,
        asked: &BTreeSet<PeerId>,
        lacks_leader: bool,
        assess: impl FnOnce(&Facts, CouldSpread<'_>) -> T,
    ) -> Result<T> {
        let membership = self.placement.membership();
        let conditions = self.placement.conditions();
        let view = self.placement.view();
        let drains = self.placement.peers().drains();
        let missed = self.placement.missed_members();
        let now = Time::now();
        let pinset = self.consensus.pinset();
        let counts = pinset.census(now).map_err(Error::internal)?;

        let allocated = counts.allocated_peers();
        let mut unmet = BTreeSet::new();
        if conditions.has_waited_for_pings {
            unmet = membership.note_allocated(allocated.clone());
        }

        let member = |id: PeerId| {
            let report = self.report_of(&id, asked);
            let mut name = membership.name_of(&id);
            let mut label = membership.label_of(&id);
            if name.is_empty()
                && let Ok(reported) = &report
                && !reported.report.name.is_empty()
            {
                name.clone_from(&reported.report.name);
                label.clone_from(&name);
            }

            let last_contact = membership.silent_since(&id);
            let is_unmet = unmet.contains(&id);
            let is_offline = is_unmet || membership.is_missing(&id);

            Member {
                id,
                name,
                label,
                gone_since: last_contact.filter(|_| membership.is_long_gone(&id)),
                is_missed: missed.contains(&id),
                is_in_quorum: self.consensus.can_remove() && !is_unmet,
                is_trusted: id == self.peer || self.consensus.is_trusted(&id),
                is_online: id == self.peer || !is_offline,
                is_unmet,
                has_failed_daemon_check: !membership.is_online(&id) && !is_offline,
                has_failed_disk: membership.has_failed_disk(&id),
                is_in_maintenance: conditions.is_in_maintenance(&id),
                is_too_old: membership.is_too_old(&id),
                is_exposed: self.placement.privacy().is_exposed(&id),
                is_isolated: self.placement.privacy().is_isolated(&id),
                drain: drains.iter().find(|drain| drain.id == id).cloned(),
                daemon: view.daemon_of(&id),
                has_lower_cluster: view.has_lower_cluster(&id),
                clock_skew: self.monitor.clock_skew(&id),
                report,
            }
        };

        // Followers come and go, so one that is offline matters only while pins are allocated to it.
        let is_blind_to_followers = self.monitor.uses_hub();
        let is_missed = |id: &PeerId| allocated.contains(id) && !is_blind_to_followers;
        let mut ids = conditions.peers.clone();
        ids.retain(|id| {
            self.consensus.is_trusted(id) || !membership.is_missing(id) || is_missed(id)
        });
        ids.extend(&unmet);
        if !ids.contains(&self.peer) {
            ids.push(self.peer);
        }

        let members: Vec<Member> = ids.into_iter().map(member).collect();
        let facts = Facts {
            now,
            n_pins: pinset.len().map_err(Error::internal)?,
            counts,
            maybe_forgotten: self.maybe_forgotten(&members)?,
            members,
            has_waited_for_pings: conditions.has_waited_for_pings,
            is_blind_to_followers,
            not_ready: self.readiness.check_startup().err(),
            never_synced: self
                .sync
                .check(PinsetUse::Read)
                .err()
                .map(|cause| cause.message),
            isolated_from: membership.isolated_from(),
            lacks_leader,
            foreign: membership.foreign_neighbours(),
            has_foreign_bootstrap: membership.has_foreign_bootstrap(),
            counts_untrusted: conditions.counts_untrusted,
            broken_roots: self.shard_keeper.broken_roots(),
            repair: conditions.repair,
            n_moves: conditions.n_moves,
        };

        Ok(assess(&facts, &|peers| conditions.could_spread(peers)))
    }

    /// Returns [`Facts::maybe_forgotten`]. Performs blocking I/O.
    fn maybe_forgotten(&self, members: &[Member]) -> Result<HashSet<Cid>> {
        let membership = self.placement.membership();
        let gone_at = membership.long_gone_until().map(|at| at.unix());
        let Some(lost_at) = membership.database_lost_at().max(gone_at) else {
            return Ok(HashSet::new());
        };

        let pending: HashSet<Cid> = members
            .iter()
            .filter_map(|member| member.report.as_ref().ok())
            .flat_map(|report| &report.unconfirmed)
            .filter(|(pin, _)| pin.replica == Replica::Pending)
            .map(|(pin, _)| pin.cid)
            .collect();

        let pinset = self.consensus.pinset();
        let mut older = HashSet::new();
        for cid in pending {
            let pin = pinset.get(&cid).map_err(Error::internal)?;
            if pin.is_some_and(|pin| pin.timestamp.unix() <= lost_at) {
                older.insert(cid);
            }
        }
        Ok(older)
    }

    /// Returns the recent report of a member, or the reason why there is none.
    fn report_of(&self, peer: &PeerId, asked: &BTreeSet<PeerId>) -> Outcome {
        if asked.contains(peer) {
            self.reports.latest(peer)
        } else if self.is_follower {
            Err(Error::internal("a follower does not ask other peers"))
        } else {
            Err(Error::internal("it was not asked"))
        }
    }
}
