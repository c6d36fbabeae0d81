//! Compares what the cluster has acknowledged, and what its health says, with what the daemons
//! store.

mod convergence;
mod health;
mod losses;
mod promises;

use std::collections::{BTreeMap, HashMap};

use serde_json::Value;
use tokio::time::Instant;

pub(super) use self::health::{describe, wait_for_clock_warning, watch_outage};
use self::losses::Risk;
pub(super) use self::promises::{Claim, Promise};
use super::cluster::Cluster;
use super::machine::Machine;
use super::requests::documents;
use super::survey::Reader;

/// The pins of one peer, by CID.
type Pinset = BTreeMap<String, Value>;

pub(super) struct Judge<'a> {
    cluster: &'a Cluster,
    reader: Reader,
    /// What the current incident may rightly destroy.
    at_risk: HashMap<String, Risk>,
    /// When the current incident has destroyed a disk.
    disk_lost_at: Option<Instant>,
}

impl<'a> Judge<'a> {
    pub(super) fn new(cluster: &'a Cluster) -> Self {
        Self {
            cluster,
            reader: Reader::default(),
            at_risk: HashMap::new(),
            disk_lost_at: None,
        }
    }

    /// Forgets which of a machine's blocks were intact.
    pub(super) fn distrust(&self, machine: &Machine) {
        self.reader.distrust(machine);
    }
}

pub(super) async fn read_pinset(machine: &Machine) -> Result<Pinset, String> {
    let pins = documents(machine.rest("GET", "/allocations?filter=all")).await?;
    let with_cid = |pin: Value| (pin["cid"].as_str().unwrap().to_owned(), pin);
    Ok(pins.into_iter().map(with_cid).collect())
}
