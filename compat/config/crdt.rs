//! The `consensus.crdt` section.

use std::path::Path;

use cluster_types::go::time::Duration;
use cluster_types::{PeerId, parse_peer_id};

use super::Error;
use super::declare::{Codec, KeyLocation, NonEmpty, Subsection, TableMapping, section};
use super::section::{
    Component, require, require_valid, set_duration, set_number, set_text, table,
};
use super::value::Nested;

const MAX_QUEUE_SIZE: i64 = 50_000;
const REBROADCAST_INTERVAL: Duration = Duration::from_mins(1);
const PEERSET_METRIC: &str = "ping";
const NAMESPACE: &str = "/c";

/// Configuration of CRDT consensus.
#[derive(Debug, Clone, PartialEq)]
pub struct Crdt {
    /// Name of the cluster, from which the gossip topic is derived. Default `ipfs-cluster`.
    pub cluster_name: String,
    /// Whether every peer may change the pinset (`*` in `trusted_peers`). Default true, but false
    /// if the section omits that key.
    pub trust_all: bool,
    /// Other peers that may change the pinset. Ignored if `trust_all` is set.
    pub trusted_peers: Vec<PeerId>,
    /// Settings for committing many pins in one CRDT update.
    pub batching: Batching,
    /// Interval between attempts to repair the CRDT's DAG of updates while it is marked dirty (not
    /// fully processed). Default 1 h. Zero disables repairs.
    pub repair_interval: Duration,
    /// Interval between broadcasts of the current DAG heads. Default 1 min. Must be positive.
    pub rebroadcast_interval: Duration,
    /// Name of the metric whose senders count as the cluster's members. Default `ping`.
    pub peerset_metric: String,
    /// Prefix of the CRDT's datastore keys. Default `/c`.
    pub datastore_namespace: String,
    /// Settings for history compaction. Omitted from the file if all are at their defaults.
    pub compaction: Compaction,
}

section! {
    /// Settings that decide when the CRDT history is compacted.
    Compaction, CompactionTable = "crdt.compactionConfigJSON" {
        /// Interval between compaction rounds. Default 30 s. Must be positive.
        pub check_interval: Duration = Duration::from_secs(30) => "CheckInterval" NonEmpty unless_default;
        /// How long all members must have been Rust peers before compaction starts. Default 5 min.
        /// Must not be negative.
        pub delay: Duration = Duration::from_mins(5) => "Delay" NonEmpty unless_default;
        /// Size in bytes below which the history is not compacted. Default 64 MiB.
        pub min_history_bytes: u64 = 64 << 20 => "MinHistoryBytes" NonEmpty unless_default;
        /// The history is compacted only if it exceeds this multiple of the pinset's size.
        /// Default 4.
        pub history_ratio: u64 = 4 => "HistoryRatio" NonEmpty unless_default;
    }
}

/// Settings for committing many pins in one CRDT update.
#[derive(Debug, Clone, PartialEq)]
pub struct Batching {
    /// Number of pins at which a batch is committed. Default 0. Zero or less disables batching.
    pub max_batch_size: i64,
    /// Age of the oldest queued pin at which a batch is committed. Default 0. Zero or less disables
    /// batching.
    pub max_batch_age: Duration,
    /// Maximum number of queued pins, beyond which new ones are refused. Default 50000. Must be
    /// positive.
    pub max_queue_size: i64,
}

impl Batching {
    /// Returns whether batching is on, which requires a positive `max_batch_size` and a positive
    /// `max_batch_age`.
    pub fn is_enabled(&self) -> bool {
        self.max_batch_size > 0 && self.max_batch_age > Duration::ZERO
    }
}

impl Default for Crdt {
    fn default() -> Self {
        Self {
            cluster_name: "ipfs-cluster".to_owned(),
            trust_all: true,
            trusted_peers: Vec::new(),
            batching: Batching {
                max_batch_size: 0,
                max_batch_age: Duration::ZERO,
                max_queue_size: MAX_QUEUE_SIZE,
            },
            repair_interval: Duration::from_hours(1),
            rebroadcast_interval: REBROADCAST_INTERVAL,
            peerset_metric: PEERSET_METRIC.to_owned(),
            datastore_namespace: NAMESPACE.to_owned(),
            compaction: Compaction::default(),
        }
    }
}

table! {
    CrdtTable = "crdt.jsonConfig" {
        cluster_name: String = "ClusterName",
        trusted_peers: Vec<String> = "TrustedPeers",
        batching: Nested<BatchingTable> = "Batching",
        repair_interval: String = "RepairInterval",
        rebroadcast_interval: String = "RebroadcastInterval" omit_empty,
        peerset_metric: String = "PeersetMetric" omit_empty,
        datastore_namespace: String = "DatastoreNamespace" omit_empty,
        compaction: Option<Nested<CompactionTable>> = "Compaction" omit_empty,
    }
}

table! {
    BatchingTable = "crdt.batchingConfigJSON" {
        max_batch_size: i64 = "MaxBatchSize",
        max_batch_age: String = "MaxBatchAge",
        max_queue_size: i64 = "MaxQueueSize" omit_empty,
    }
}

impl TableMapping for Crdt {
    type Table = CrdtTable;

    fn to_table(&self, include_defaults: bool) -> CrdtTable {
        let trusted_peers = if self.trust_all {
            vec!["*".to_owned()]
        } else {
            self.trusted_peers
                .iter()
                .map(|peer| peer.to_base58())
                .collect()
        };

        let unless_default = |text: String, default: &str| {
            if text == default && !include_defaults {
                String::new()
            } else {
                text
            }
        };
        let max_queue_size = self.batching.max_queue_size;
        let is_queue_left_out = max_queue_size == MAX_QUEUE_SIZE && !include_defaults;
        let has_compaction = include_defaults || self.compaction != Compaction::default();

        CrdtTable {
            cluster_name: self.cluster_name.clone(),
            trusted_peers,
            batching: Nested(BatchingTable {
                max_batch_size: self.batching.max_batch_size,
                max_batch_age: self.batching.max_batch_age.to_string(),
                max_queue_size: if is_queue_left_out { 0 } else { max_queue_size },
            }),
            repair_interval: self.repair_interval.to_string(),
            rebroadcast_interval: unless_default(
                self.rebroadcast_interval.to_string(),
                &REBROADCAST_INTERVAL.to_string(),
            ),
            peerset_metric: unless_default(self.peerset_metric.clone(), PEERSET_METRIC),
            datastore_namespace: unless_default(self.datastore_namespace.clone(), NAMESPACE),
            compaction: has_compaction.then(|| Nested(self.compaction.to_table(include_defaults))),
        }
    }

    fn apply(&mut self, table: CrdtTable, path: &str, config_dir: &Path) -> Result<(), Error> {
        let at = KeyLocation {
            path,
            key: "compaction",
            config_dir,
        };
        Subsection.apply(table.compaction, &mut self.compaction, at)?;
        set_text(table.cluster_name, &mut self.cluster_name);

        self.trust_all = false;
        self.trusted_peers.clear();
        for peer in &table.trusted_peers {
            if peer == "*" {
                self.trust_all = true;
                self.trusted_peers.clear();
                break;
            }
            let peer = parse_peer_id(peer)
                .map_err(|reason| Error::within("error parsing trusted peers", reason))?;
            self.trusted_peers.push(peer);
        }

        self.batching.max_batch_size = table.batching.0.max_batch_size;
        set_number(
            table.batching.0.max_queue_size,
            &mut self.batching.max_queue_size,
        );
        set_text(table.peerset_metric, &mut self.peerset_metric);
        set_text(table.datastore_namespace, &mut self.datastore_namespace);

        // As in the Go implementation, an invalid duration is not an error: that key and the
        // duration keys after it keep their defaults.
        for (key, text, slot) in [
            (
                "rebroadcast_interval",
                &table.rebroadcast_interval,
                &mut self.rebroadcast_interval,
            ),
            (
                "max_batch_age",
                &table.batching.0.max_batch_age,
                &mut self.batching.max_batch_age,
            ),
            (
                "repair_interval",
                &table.repair_interval,
                &mut self.repair_interval,
            ),
        ] {
            if let Err(reason) = set_duration(&format_args!("crdt.{key}"), text, slot) {
                tracing::warn!(target: "config", "{reason}. It is ignored");
                break;
            }
        }
        Ok(())
    }
}

impl Component for Crdt {
    fn key(&self) -> &'static str {
        "crdt"
    }

    fn mismatch(&self, _error: Error) -> Error {
        Error::CrdtMismatch
    }

    fn validate(&self) -> Result<(), Error> {
        require(
            !self.cluster_name.is_empty(),
            "crdt.cluster_name",
            "cannot be empty",
        )?;
        require(
            !self.peerset_metric.is_empty(),
            "crdt.peerset_metric",
            "needs a name",
        )?;
        require_valid(
            self.rebroadcast_interval > Duration::ZERO,
            "crdt.rebroadcast_interval",
        )?;
        require_valid(
            self.batching.max_queue_size > 0,
            "crdt.batching.max_queue_size",
        )?;

        let interval = self.compaction.check_interval;
        let rule = format!("must be above 0s, not {interval}");
        require(
            interval > Duration::ZERO,
            "crdt.compaction.check_interval",
            &rule,
        )?;

        let delay = self.compaction.delay;
        let rule = format!("must be 0s or more, not {delay}");
        require(delay >= Duration::ZERO, "crdt.compaction.delay", &rule)?;

        require_valid(
            self.repair_interval >= Duration::ZERO,
            "crdt.repair_interval",
        )
    }
}
