//! Nothing acknowledged is lost, unless a fault has destroyed every copy.

use tokio::time::Instant;

use super::health::{MAX_LAG, expect_data_unavailable};
use super::{Judge, Pinset, read_pinset};
use crate::chaos::ledger::{Entry, Fate};
use crate::chaos::machine::Machine;
use crate::chaos::requests::fetch;
use crate::chaos::survey::Inventory;

/// The daemons are not listed at the same instant, so one search can miss content that is moving.
const N_SEARCHES: usize = 3;

/// Why the destruction of one disk may lose a pin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Risk {
    /// One replica was enough for its owner, and the disk had it.
    OnlyReplica,
    /// One replica was enough for its owner, and it may just have arrived on the disk.
    NewOnlyReplica,
    /// The other replica may have a changed bit, which nobody has noticed yet.
    DamagedReplica,
    /// The pin is new. Its response did not promise a second machine, or warned of another fault.
    Unconfirmed,
}

/// The first peer's pinset, and what the daemons listed after it was read.
pub(in crate::chaos) struct Survey {
    pub(super) started_at: Instant,
    pub(super) pinset: Pinset,
    pub(super) daemons: Vec<Inventory>,
}

impl Judge<'_> {
    /// Kills a machine whose disk is about to be lost, and notes what may be lost with it.
    /// `survey` is from shortly before.
    pub(in crate::chaos) async fn kill_with_data(&mut self, victim: &Machine, survey: &Survey) {
        let cluster = self.cluster;
        victim.kill().await;
        self.distrust(victim);
        self.disk_lost_at = Some(Instant::now());

        // Once the clients have let go of the machine, the ledger has all that it acknowledged.
        drop(victim.takes_requests.write().await);
        let is_recent = |at: Instant| at + MAX_LAG > survey.started_at;
        let is_unconfirmed = |entry: &Entry| entry.unconfirmed_at.is_some_and(is_recent);
        let ledger = &cluster.ledger;
        for cid in ledger.select(|entry| entry.fate == Fate::Unpinned && is_unconfirmed(entry)) {
            ledger.set_fate(&cid, Fate::Unknown, "the unpin may be lost");
        }

        let disk = survey.daemons.iter().find(|it| it.machine.id == victim.id);
        for cid in ledger.kept() {
            let entry = ledger.get(&cid).unwrap();
            let has_replica = disk.unwrap().pins.contains(&cid);
            if is_unconfirmed(&entry) {
                self.at_risk.insert(cid, Risk::Unconfirmed);
            } else if is_recent(entry.changed_at) && entry.allows_one_replica {
                self.at_risk.insert(cid, Risk::NewOnlyReplica);
            } else if has_replica && entry.has_changed_bit {
                self.at_risk.insert(cid, Risk::DamagedReplica);
            } else if has_replica && entry.allows_one_replica {
                self.at_risk.insert(cid, Risk::OnlyReplica);
            }
        }
    }

    /// Returns why the current incident may rightly lose a pin.
    pub(super) fn risk_of(&self, cid: &str) -> Option<Risk> {
        if let Some(risk) = self.at_risk.get(cid) {
            return Some(*risk);
        }

        // Another machine may have been waiting for the lost one, and have responded with a warning.
        let lost_at = self.disk_lost_at?;
        let responded_at = self.cluster.ledger.get(cid)?.unconfirmed_at?;
        let was_in_flight = (lost_at..lost_at + MAX_LAG).contains(&responded_at);
        was_in_flight.then_some(Risk::Unconfirmed)
    }

    /// Reads and hashes all acknowledged content anew.
    pub(in crate::chaos) async fn read_everything(&self) -> Result<(), String> {
        for machine in self.cluster.machines() {
            self.distrust(&machine);
            let collect = async || machine.collect_garbage(self.cluster.plan.timeout).await;
            self.cluster.retry("garbage is collected", collect).await?;
        }
        self.check_losses().await?;

        let n_kept = self.cluster.ledger.kept().len();
        let journal = &self.cluster.journal;
        journal.note(format_args!("{n_kept} pins and files were read whole"));
        Ok(())
    }

    /// Judges every loss. Then removes the pins without content, as an operator would.
    pub(in crate::chaos) async fn remove_lost_pins(&self) -> Result<(), String> {
        self.check_losses().await.map(drop)
    }

    pub(in crate::chaos) async fn check_losses(&self) -> Result<Survey, String> {
        let cluster = self.cluster;
        let search = async || self.find_missing().await;
        let (survey, missing) = cluster.retry("all daemons respond", search).await?;

        let mut must_be_reported = false;
        for cid in missing.iter().filter(|cid| cluster.ledger.is_kept(cid)) {
            match self.risk_of(cid) {
                Some(risk) => {
                    must_be_reported |= risk == Risk::OnlyReplica;
                    let kind = format!("pin destroyed by a fault: {risk:?}");
                    cluster.journal.count(&kind, &Ok(()));
                }
                None => {
                    let peers = survey.pinset.get(cid).map(|pin| pin["allocations"].clone());
                    let fact = format!("is LOST, and allocated to {}", peers.unwrap_or_default());
                    cluster
                        .journal
                        .violation(cluster.ledger.describe(cid, &fact));
                }
            }
            cluster.ledger.set_fate(cid, Fate::Unknown, "lost");
        }
        if must_be_reported {
            expect_data_unavailable(cluster).await;
        }

        for cid in missing
            .iter()
            .filter(|cid| survey.pinset.contains_key(*cid))
        {
            let takedown = format!("/pins/{cid}?everyone=true");
            let result = fetch(cluster.first().rest("DELETE", &takedown)).await;
            cluster
                .journal
                .count("removal of a pin without content", &result);
        }
        Ok(survey)
    }

    /// Returns the content that is not whole: acknowledged content, and that of failed requests.
    async fn find_missing(&self) -> Result<(Survey, Vec<String>), String> {
        let mut missing = self.cluster.ledger.kept();
        let mut survey = Survey {
            started_at: Instant::now(),
            pinset: read_pinset(&self.cluster.first()).await?,
            daemons: Vec::new(),
        };
        for (cid, pin) in &survey.pinset {
            if pin["type"] == "pin" || pin["type"] == "meta-pin" {
                missing.push(cid.clone());
            }
        }
        missing.sort_unstable();
        missing.dedup();

        for _ in 0..N_SEARCHES {
            survey.daemons = Inventory::of_all(self.cluster.machines()).await?;
            missing = self.reader.incomplete(missing, &survey.daemons).await;
            if missing.is_empty() {
                break;
            }
        }
        Ok((survey, missing))
    }
}
