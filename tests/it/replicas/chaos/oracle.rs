//! The chaos test's oracle: records acknowledged pins and unpins, and checks them against the
//! blocks on the IPFS daemons.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::machines::{Endpoint, Machines, connect_daemons, documents, succeeded};

/// How long the cluster may take to converge after the last fault, on a busy machine.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(240);

/// Number of times that all daemons are searched before content counts as lost. The daemons are
/// queried one after another, so a single search can miss content that is moving between them.
const N_SEARCHES: usize = 3;

/// Whether a CID is expected to be pinned or unpinned at the end of the chaos test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Pinned,
    Unpinned,
    /// Either state is acceptable, because an unpin request for the CID may or may not have taken
    /// effect.
    Unknown,
}

#[derive(Debug, Clone)]
struct Entry {
    fate: Fate,
    /// Whether the CID was pinned again. In CRDT mode, such a pin wins over a concurrent unpin on
    /// another peer.
    was_repinned: bool,
    history: Vec<String>,
}

/// The expected state and request history of every CID whose pin the cluster has acknowledged.
#[derive(Default)]
pub(super) struct Ledger(RefCell<BTreeMap<String, Entry>>);

impl Ledger {
    pub(super) fn record(&self, cid: &str, fate: Fate, event: String) {
        let mut entries = self.0.borrow_mut();
        let entry = entries.entry(cid.to_owned()).or_insert(Entry {
            fate,
            was_repinned: false,
            history: Vec::new(),
        });
        entry.fate = if fate == Fate::Unpinned && entry.was_repinned {
            Fate::Unknown
        } else {
            fate
        };
        entry.history.push(event);
    }

    pub(super) fn note(&self, cid: &str, is_repin: bool, event: String) {
        self.0
            .borrow_mut()
            .entry(cid.to_owned())
            .and_modify(|entry| {
                entry.was_repinned |= is_repin;
                entry.history.push(event);
            });
    }

    pub(super) fn n_acknowledged(&self) -> usize {
        self.0.borrow().len()
    }

    pub(super) fn summary(&self) -> String {
        let [pinned, unpinned, unknown] =
            [Fate::Pinned, Fate::Unpinned, Fate::Unknown].map(|fate| self.with(fate).len());
        format!("{pinned} pinned, {unpinned} unpinned, {unknown} unknown")
    }

    fn with(&self, fate: Fate) -> Vec<String> {
        self.0
            .borrow()
            .iter()
            .filter(|(_, entry)| entry.fate == fate)
            .map(|(cid, _)| cid.clone())
            .collect()
    }

    fn violation(&self, cid: &str, what: &str) -> String {
        format!(
            "{cid} {what}; history: {:#?}",
            self.0.borrow().get(cid).map(|entry| &entry.history)
        )
    }

    /// Checks safety: for every pinned CID, at least one daemon has all blocks. No content is
    /// uploaded twice, so a loss is permanent and any later check detects it. The check is skipped
    /// while a daemon is down.
    pub(super) async fn check_nothing_is_lost(&self, endpoints: &[Endpoint]) -> Result<(), String> {
        let mut unseen = self.with(Fate::Pinned);
        for endpoint in endpoints.iter().cycle().take(endpoints.len() * N_SEARCHES) {
            if succeeded(endpoint.daemon("id")).await.is_none() {
                return Ok(());
            }
            let mut still_unseen = Vec::new();
            for cid in unseen {
                if !endpoint.has_all_blocks(&cid).await {
                    still_unseen.push(cid);
                }
            }
            unseen = still_unseen;
        }
        let pinned = self.with(Fate::Pinned);
        unseen.retain(|cid| pinned.contains(cid));
        let what = format!("is LOST, as are {} others", unseen.len().saturating_sub(1));
        unseen
            .first()
            .map_or(Ok(()), |cid| Err(self.violation(cid, &what)))
    }

    /// Checks liveness: once the faults stop, every pin must reach its replication factor and all
    /// unpinned content must disappear.
    pub(super) async fn wait_for_convergence(
        &self,
        machines: &mut Machines,
        endpoints: &[Endpoint],
    ) -> Result<(), String> {
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        loop {
            machines.restart_stopped_peers();
            connect_daemons(endpoints).await;
            for endpoint in endpoints {
                succeeded(endpoint.rest("DELETE", &format!("/peers/{}/drain", endpoint.id))).await;
                endpoint.collect_garbage().await;
            }
            self.check_nothing_is_lost(endpoints).await?;
            match self.check_converged(endpoints).await {
                Err(_) if Instant::now() < deadline => sleep(Duration::from_secs(1)).await,
                result => return result,
            }
        }
    }

    async fn check_converged(&self, endpoints: &[Endpoint]) -> Result<(), String> {
        for endpoint in endpoints {
            let silent = || format!("{} does not respond", endpoint.id);
            let pinset = documents(
                &succeeded(endpoint.rest("GET", "/allocations"))
                    .await
                    .ok_or_else(silent)?,
            );
            let pinset: BTreeMap<&str, &Value> = pinset
                .iter()
                .map(|pin| (pin["cid"].as_str().unwrap(), pin))
                .collect();
            let listed = documents(
                &succeeded(endpoint.daemon("pin/ls?type=recursive&stream=true"))
                    .await
                    .ok_or_else(silent)?,
            );
            let daemon_pins: BTreeSet<&str> = listed
                .iter()
                .filter_map(|pin| pin["Cid"].as_str())
                .collect();
            for cid in self.with(Fate::Pinned) {
                let pin = pinset
                    .get(&*cid)
                    .ok_or_else(|| self.violation(&cid, "is not in the pinset"))?;
                let peers = pin["allocations"].as_array().map_or(&[][..], Vec::as_slice);
                let n_peers = if peers.is_empty() {
                    -1
                } else {
                    i64::try_from(peers.len()).unwrap()
                };
                let factor = |name: &str| pin[name].as_i64().unwrap();
                let is_allocated =
                    peers.is_empty() || peers.iter().any(|peer| *peer == *endpoint.id);
                if !(factor("replication_factor_min")..=factor("replication_factor_max"))
                    .contains(&n_peers)
                    || is_allocated != daemon_pins.contains(&*cid)
                    || is_allocated && !endpoint.has_all_blocks(&cid).await
                {
                    return Err(self.violation(
                        &cid,
                        &format!("has the wrong replicas, seen at {}: {pin}", endpoint.id),
                    ));
                }
            }
            // If a peer was killed during an upload, the upload's temporary pin can protect blocks
            // from garbage collection for ten minutes.
            let has_temporary_pins = daemon_pins
                .iter()
                .any(|cid| !pinset.contains_key(cid) && !self.0.borrow().contains_key(*cid));
            for cid in self.with(Fate::Unpinned) {
                if pinset.contains_key(&*cid)
                    || daemon_pins.contains(&*cid)
                    || !has_temporary_pins && endpoint.has_all_blocks(&cid).await
                {
                    return Err(self.violation(
                        &cid,
                        &format!(
                            "was unpinned and remains on {} (pinned: {})",
                            endpoint.id,
                            daemon_pins.contains(&*cid)
                        ),
                    ));
                }
            }
        }
        Ok(())
    }
}
