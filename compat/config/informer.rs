//! The `informer.disk`, `informer.tags` and `informer.pinqueue` sections.

use std::collections::BTreeMap;

use cluster_types::go::time::Duration;

use super::Error;
use super::declare::{Codec, KeyLocation, NonEmpty, OrZero, Plain, section};
use super::section::{Component, require_valid};

/// Default time to live of an informer's metrics.
const METRIC_TTL: Duration = Duration::from_secs(30);

section! {
    /// Configuration of the disk informer, which reports the IPFS daemon's disk usage.
    Disk, DiskTable = "disk.jsonConfig" {
        /// Time to live of the disk metric. Default 30 s. Must be positive, and is required if the
        /// section is present.
        pub metric_ttl: Duration = METRIC_TTL => "MetricTTL" OrZero;
        /// Which disk metric to report. Default `freespace`. Required if the section is present.
        pub metric_type: DiskMetric = DiskMetric::Freespace => "MetricType" Name;
    }
}

/// The metric that the disk informer reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskMetric {
    /// Free bytes in the IPFS daemon's repository.
    Freespace,
    /// Used bytes in the IPFS daemon's repository.
    Reposize,
}

impl DiskMetric {
    /// Returns the metric's name: `freespace` or `reposize`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Freespace => "freespace",
            Self::Reposize => "reposize",
        }
    }
}

/// The codec of `metric_type`, which the file holds as the metric's name.
pub(super) struct Name;

impl Codec<DiskMetric> for Name {
    type Stored = String;

    fn store(&self, value: &DiskMetric, _include_defaults: bool) -> String {
        value.name().to_owned()
    }

    fn apply(
        &self,
        stored: String,
        value: &mut DiskMetric,
        _at: KeyLocation<'_>,
    ) -> Result<(), Error> {
        *value = match stored.as_str() {
            "freespace" => DiskMetric::Freespace,
            "reposize" => DiskMetric::Reposize,
            _ => return Err(Error::invalid("disk.metric_type", "is invalid")),
        };
        Ok(())
    }
}

section! {
    /// Configuration of the tags informer, which publishes this peer's tags as metrics.
    Tags, TagsTable = "tags.jsonConfig" {
        /// Time to live of the tag metrics. Default 30 s. Must be positive.
        pub metric_ttl: Duration = METRIC_TTL => "MetricTTL" NonEmpty;
        /// Tags, each published as the metric `tag:<name>`. Default `group`: `default`, but empty
        /// if the section omits the key.
        pub tags: BTreeMap<String, String> = BTreeMap::from([("group".to_owned(), "default".to_owned())])
            => "Tags" Plain;
    }
}

section! {
    /// Configuration of the pin queue informer, which reports how many pins are queued on this
    /// peer.
    PinQueue, PinQueueTable = "pinqueue.jsonConfig" {
        /// Time to live of the queue metric. Default 30 s. Must be positive, and is required if the
        /// section is present.
        pub metric_ttl: Duration = METRIC_TTL => "MetricTTL" OrZero;
        /// Divisor that turns the queue length into the metric's weight. Zero disables the
        /// division. Default 100000.
        pub weight_bucket_size: i64 = 100_000 => "WeightBucketSize" Plain;
    }
}

impl Component for Disk {
    fn key(&self) -> &'static str {
        "disk"
    }

    fn validate(&self) -> Result<(), Error> {
        require_valid(self.metric_ttl > Duration::ZERO, "disk.metric_ttl")
    }
}

impl Component for Tags {
    fn key(&self) -> &'static str {
        "tags"
    }

    fn validate(&self) -> Result<(), Error> {
        require_valid(self.metric_ttl > Duration::ZERO, "tags.metric_ttl")
    }
}

impl Component for PinQueue {
    fn key(&self) -> &'static str {
        "pinqueue"
    }

    fn validate(&self) -> Result<(), Error> {
        require_valid(self.metric_ttl > Duration::ZERO, "pinqueue.metric_ttl")?;
        require_valid(self.weight_bucket_size >= 0, "pinqueue.WeightBucketSize")
    }
}
