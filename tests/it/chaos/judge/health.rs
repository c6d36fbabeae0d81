//! `healthy` is never untrue for longer than the manual states, and it returns after an incident.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use futures::future::join_all;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::Judge;
use super::losses::{Risk, Survey};
use crate::chaos::cluster::Cluster;
use crate::chaos::ledger::Fate;
use crate::chaos::machine::Machine;
use crate::chaos::operator::restore_mfs_if_asked;
use crate::chaos::plan::Build;
use crate::chaos::requests::{fetch, last_document};

/// The manual's 30 s to notice a failure and 20 s for the age of a report, and 10 s for a busy
/// test machine.
pub(super) const MAX_LAG: Duration = Duration::from_secs(60);

/// Watches an outage that has just begun, until no peer says `healthy` and `duration` has passed.
pub(in crate::chaos) async fn watch_outage(cluster: &Cluster, duration: Duration) {
    let began_at = Instant::now();
    let mut peers = cluster.machines();
    peers.retain(|peer| peer.build() == Build::Tested);

    loop {
        sleep(cluster.plan.poll_every).await;
        let age = began_at.elapsed();
        let summaries = join_all(peers.iter().map(|peer| summary(peer))).await;
        let is_healthy = |it: &Result<Value, _>| it.as_ref().is_ok_and(says_healthy);

        match summaries.iter().position(is_healthy) {
            Some(n) if age > MAX_LAG => {
                let violation = format!("{} is healthy {age:.0?} into an outage", peers[n].name);
                return cluster.journal.violation(violation);
            }
            None if age > duration => return,
            _ => {}
        }
    }
}

/// Waits until the health reports a wrong clock.
pub(in crate::chaos) async fn wait_for_clock_warning(cluster: &Cluster) -> Result<(), String> {
    let check = async || {
        let summary = summary(&cluster.first()).await?;
        if summary.to_string().contains("clock_skew") {
            return Ok(());
        }
        Err(describe(&summary))
    };
    cluster.retry("the health reports the clock", check).await
}

/// Checks that the health reports a pin whose only replica was destroyed.
pub(super) async fn expect_data_unavailable(cluster: &Cluster) {
    let deadline = Instant::now() + 2 * MAX_LAG;
    loop {
        let summary = summary(&cluster.first()).await.unwrap_or_default();
        if summary["state"] == "data_unavailable" {
            return;
        }

        if Instant::now() > deadline {
            let violation = format!("content is destroyed, but {}", describe(&summary));
            return cluster.journal.violation(violation);
        }
        sleep(cluster.plan.poll_every).await;
    }
}

impl Judge<'_> {
    /// Waits until the cluster says that it is healthy, and the daemons bear that out.
    pub(in crate::chaos) async fn wait_for_recovery(&mut self) -> Result<(), String> {
        let cluster = self.cluster;
        let began_at = Instant::now();
        let mut hidden_since = HashMap::new();
        let check = async || self.check_recovery(began_at, &mut hidden_since).await;
        cluster.retry("the cluster recovers", check).await?;

        self.at_risk.clear();
        self.disk_lost_at = None;
        cluster.journal.note(format_args!(
            "healthy after {:.0?}, with {} pins and files",
            began_at.elapsed(),
            cluster.ledger.kept().len()
        ));
        Ok(())
    }

    /// `hidden_since` says since when the health has been hiding each shortfall.
    async fn check_recovery(
        &self,
        began_at: Instant,
        hidden_since: &mut HashMap<String, Instant>,
    ) -> Result<(), String> {
        let cluster = self.cluster;
        let survey = self.check_losses().await?;
        let summary = summary(&cluster.first()).await?;
        if !says_healthy(&summary) {
            hidden_since.clear();
            recover_go_peers(cluster).await;
            restore_mfs_if_asked(cluster, &summary).await;
            return Err(describe(&summary));
        }

        let shortfalls = self.shortfalls(&survey, began_at);
        hidden_since.retain(|cid, _| shortfalls.contains_key(cid));
        for (cid, fact) in &shortfalls {
            let since = *hidden_since.entry(cid.clone()).or_insert(Instant::now());
            if survey.started_at > since + MAX_LAG {
                let fact = format!("{fact}, but the cluster is healthy");
                cluster
                    .journal
                    .violation(cluster.ledger.describe(cid, &fact));
                cluster.ledger.set_fate(cid, Fate::Unknown, "reported");
            }
        }

        match shortfalls.first_key_value() {
            Some((cid, fact)) => Err(cluster.ledger.describe(cid, fact)),
            None => Ok(()),
        }
    }

    /// Describes the pins that lack replicas, apart from those that have changed since `began_at`.
    fn shortfalls(&self, survey: &Survey, began_at: Instant) -> BTreeMap<String, String> {
        let ledger = &self.cluster.ledger;
        let mut shortfalls = BTreeMap::new();
        for cid in ledger.select(|it| it.fate == Fate::Pinned && it.changed_at < began_at) {
            let Some(pin) = survey.pinset.get(&cid) else {
                if self.risk_of(&cid) == Some(Risk::Unconfirmed) {
                    ledger.set_fate(&cid, Fate::Unknown, "lost with the peer that accepted it");
                } else {
                    shortfalls.insert(cid, "is not in the pinset".to_owned());
                }
                continue;
            };

            let min = pin["replication_factor_min"].as_u64();
            let min = min.unwrap_or(survey.daemons.len() as u64);
            let n_replicas = self.count_replicas(&cid, pin, survey);
            if (n_replicas as u64) < min {
                shortfalls.insert(cid, format!("has {n_replicas} replicas of {min}: {pin}"));
            }
        }
        shortfalls
    }

    /// A replica with a changed bit counts, because the manual leaves it to the next scrub.
    fn count_replicas(&self, cid: &str, pin: &Value, survey: &Survey) -> usize {
        let blocks = self.reader.known_blocks(cid).unwrap();
        let daemons = || survey.daemons.iter();
        if pin["type"] == "meta-pin" {
            let count = |block| daemons().filter(|it| it.blocks.contains(block)).count();
            return blocks.iter().map(count).min().unwrap();
        }

        let holders = daemons().filter(|it| it.pins.contains(cid) && it.lists_all(&blocks));
        holders.count()
    }
}

/// A Go peer retries its failed pins only every twelve minutes, unless it is asked to.
async fn recover_go_peers(cluster: &Cluster) {
    for machine in cluster.machines() {
        if machine.build() == Build::Go {
            let result = fetch(machine.rest("POST", "/pins/recover?local=true")).await;
            cluster.journal.count("recover on the Go peer", &result);
        }
    }
}

async fn summary(machine: &Machine) -> Result<Value, String> {
    let ask = || last_document(machine.rest("GET", "/health/summary"));
    let summary = ask().await?;
    if summary["state"] != "unknown" {
        return Ok(summary);
    }

    // The first request does not wait for slow members, so ctl also asks again.
    sleep(Duration::from_secs(3)).await;
    ask().await
}

fn says_healthy(summary: &Value) -> bool {
    summary["state"] == "healthy"
}

pub(in crate::chaos) fn describe(summary: &Value) -> String {
    format!(
        "the health is {}: {} {}",
        summary["state"], summary["notes"], summary["problems"]
    )
}
