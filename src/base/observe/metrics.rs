//! Process-wide counters and gauges for Prometheus. Go: `observations/metrics.go`.
//!
//! Metrics that belong to one peer (its pinset, its swarm) are not kept here. The daemon reads them
//! from the peer when it serves a scrape.
//!
//! Counter names have no `_total` suffix, because existing dashboards use the names without it.

use std::sync::LazyLock;

use prometheus::core::Collector as _;
use prometheus::proto::MetricFamily;
use prometheus::{IntCounter, IntGauge};

/// Declares each metric with its name and its help text, and a function that collects them all.
macro_rules! metrics {
    ($($variable:ident: $kind:ty = $name:literal, $help:literal;)*) => {
        $(
            #[doc = $help]
            pub static $variable: LazyLock<$kind> =
                LazyLock::new(|| valid(<$kind>::new($name, $help)));
        )*

        pub(super) fn collect() -> Vec<MetricFamily> {
            [$($variable.collect()),*].concat()
        }
    };
}

metrics! {
    PIN_ADD: IntCounter = "ipfscluster_pins_pin_add",
        "Total number of IPFS pin requests";
    PIN_ADD_ERRORS: IntCounter = "ipfscluster_pins_pin_add_errors",
        "Total number of failed pin requests";
    BLOCKS_PUT: IntCounter = "ipfscluster_blocks_put",
        "Total number of blocks/put requests";
    BLOCKS_ADDED: IntCounter = "ipfscluster_blocks_added",
        "Total number of blocks added";
    BLOCKS_ADDED_SIZE: IntCounter = "ipfscluster_blocks_added_size",
        "Total size of blocks added in bytes";
    BLOCKS_PUT_ERRORS: IntCounter = "ipfscluster_blocks_put_errors",
        "Total number of block/put errors";
    ADD_FAILED_DESTINATIONS: IntCounter = "ipfscluster_add_failed_destinations",
        "Destinations of adds that failed while another succeeded";
    PINS_REPAIRED: IntCounter = "ipfscluster_pins_repaired",
        "Pins that got new peers because they lacked replicas";
    GOSSIP_RECEIVED: IntCounter = "ipfscluster_gossip_received",
        "Messages of topics taken in";
    GOSSIP_REFUSED: IntCounter = "ipfscluster_gossip_refused",
        "Messages whose signer does not count here";
    GOSSIP_LOST: IntCounter = "ipfscluster_gossip_lost",
        "Messages lost because their reader was too slow";
    GOSSIP_PUBLISHED: IntCounter = "ipfscluster_gossip_published",
        "Messages sent to topics";
    CRDT_NODES_MADE: IntCounter = "ipfscluster_crdt_nodes_made",
        "Nodes of the DAG made here";
    CRDT_NODES_MERGED: IntCounter = "ipfscluster_crdt_nodes_merged",
        "Nodes of other peers merged";
    TRACE_SPANS_SENT: IntCounter = "ipfscluster_trace_spans_sent",
        "Spans that the collector took";
    TRACE_SPANS_DROPPED: IntCounter = "ipfscluster_trace_spans_dropped",
        "Spans dropped because the collector was slow or unreachable";
    IPFS_PINS: IntGauge = "ipfscluster_pins_ipfs_pins",
        "Current number of items pinned on IPFS";
    INFORMER_DISK: IntGauge = "ipfscluster_informer_disk",
        "The metric value weight issued by disk informer";
    PINS_UNDER_REPLICATED: IntGauge = "cluster_pins_under_replicated",
        "Pins with fewer replicas on working peers than their replication_factor_min";
    PINS_TO_REFILL: IntGauge = "cluster_pins_to_refill",
        "Pins with fewer replicas on working peers than their replication_factor_max";
    CRDT_HEADS: IntGauge = "ipfscluster_crdt_heads",
        "Heads of the DAG";
    CRDT_MAX_HEIGHT: IntGauge = "ipfscluster_crdt_max_height",
        "Height of the highest head";
    CRDT_BATCH_ITEMS: IntGauge = "ipfscluster_crdt_batch_items",
        "Items of the pending batch";
    CRDT_UNFINISHED: IntGauge = "ipfscluster_crdt_unfinished_nodes",
        "Nodes that are known and not merged yet";
    CRDT_STALLED: IntGauge = "ipfscluster_crdt_stalled_nodes",
        "Nodes that could not be had and wait for a repair";
}

/// Returns a metric that was just declared.
#[expect(clippy::expect_used, reason = "no input reaches a declaration")]
pub(super) fn valid<M>(metric: prometheus::Result<M>) -> M {
    metric.expect("names, labels and buckets are constants, which a test declares")
}
