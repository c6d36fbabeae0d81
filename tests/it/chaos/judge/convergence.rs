//! Once the work has ended, every peer has the acknowledged pins, and its daemon has its share.

use std::slice;

use super::{Judge, Pinset, read_pinset};
use crate::chaos::ledger::Fate;
use crate::chaos::plan::Build;
use crate::chaos::survey::Inventory;

/// The share of removed pins that may remain in a Go peer's pinset. Go keeps a pin if two of its
/// workers merge the addition and the removal at once, as they can during its first sync.
const GO_LEFTOVERS_PERCENT: usize = 1;

impl Judge<'_> {
    pub(in crate::chaos) async fn wait_for_convergence(&self) -> Result<(), String> {
        let cluster = self.cluster;
        let check = async || {
            for machine in cluster.machines() {
                machine.collect_garbage(cluster.plan.timeout).await?;
                let pinset = read_pinset(&machine).await?;
                let daemon = Inventory::of(machine).await?;
                self.check_pinned(&pinset, &daemon).await?;
                self.check_unpinned(&pinset, &daemon)?;
            }
            Ok(())
        };
        cluster.retry("the cluster converges", check).await
    }

    async fn check_pinned(&self, pinset: &Pinset, daemon: &Inventory) -> Result<(), String> {
        let ledger = &self.cluster.ledger;
        let machine = &daemon.machine;
        let mut replicas = Vec::new();
        for cid in ledger.select(|entry| entry.fate == Fate::Pinned) {
            let fail =
                |fact: &str| Err(ledger.describe(&cid, &format!("on {} {fact}", machine.name)));
            let Some(pin) = pinset.get(&cid) else {
                return fail("is not in the pinset");
            };
            if pin["type"] == "meta-pin" {
                continue;
            }

            let peers = pin["allocations"].as_array().map_or(&[][..], Vec::as_slice);
            let min = pin["replication_factor_min"].as_u64().unwrap_or(0);
            let max = pin["replication_factor_max"].as_u64().unwrap_or(0);
            if !(min..=max).contains(&(peers.len() as u64)) {
                return fail(&format!("has the wrong number of peers: {pin}"));
            }

            let is_allocated = peers.is_empty() || peers.iter().any(|peer| *peer == *machine.id);
            let is_pinned = daemon.pins.contains(&cid);
            if is_allocated && !is_pinned {
                return fail(&format!("is not pinned: {pin}"));
            }
            if !is_allocated && is_pinned && finishes_unpins(daemon) {
                return fail(&format!("is a surplus replica: {pin}"));
            }

            let awaits_scrub = machine.has_kubo() && ledger.get(&cid).unwrap().has_changed_bit;
            if is_allocated && !awaits_scrub {
                replicas.push(cid);
            }
        }

        let damaged = self.reader.incomplete(replicas, slice::from_ref(daemon));
        match damaged.await.first() {
            Some(cid) => Err(ledger.describe(cid, &format!("is not intact on {}", machine.name))),
            None => Ok(()),
        }
    }

    fn check_unpinned(&self, pinset: &Pinset, daemon: &Inventory) -> Result<(), String> {
        let ledger = &self.cluster.ledger;

        // The temporary pin of an interrupted upload can protect other blocks for ten minutes.
        let has_other_pins = daemon.pins.iter().any(|cid| !pinset.contains_key(cid));

        let mut removed = ledger.select(|entry| entry.fate == Fate::Unpinned);
        let n_left = removed
            .iter()
            .filter(|cid| pinset.contains_key(*cid))
            .count();
        let are_few_left = n_left <= removed.len() * GO_LEFTOVERS_PERCENT / 100;
        if daemon.machine.build() == Build::Go && are_few_left {
            removed.retain(|cid| !pinset.contains_key(cid));
        }

        for cid in removed {
            let blocks = self.reader.known_blocks(&cid);
            let place = if pinset.contains_key(&cid) {
                "pinset"
            } else if daemon.pins.contains(&cid) && finishes_unpins(daemon) {
                "daemon's pins"
            } else if !has_other_pins && blocks.is_some_and(|blocks| daemon.lists_all(&blocks)) {
                "daemon's blocks"
            } else {
                continue;
            };

            let fact = format!("remains in the {place} of {}", daemon.machine.name);
            return Err(ledger.describe(&cid, &fact));
        }
        Ok(())
    }
}

/// A Go peer forgets its pending unpins when it stops.
fn finishes_unpins(daemon: &Inventory) -> bool {
    daemon.machine.build() != Build::Go
}
