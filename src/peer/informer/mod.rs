//! Informers measure this peer's metrics, such as free space, which all peers use to allocate pins.
//!
//! An [`Informer`] measures one property. The peer adds the peer id to its metrics and
//! publishes them at intervals of half their TTL. A metric that could not be measured is invalid
//! and is not published. A peer whose IPFS daemon is down or full therefore gets no new pins once
//! its last valid metric has expired.
//!
//! - The set of informers is fixed. Each is enabled if the configuration has its section.
//! - Informers are stateless: they have no timer, task or cached value.

mod disk;
mod pinqueue;
mod tags;

use cluster_config::Config;
use cluster_types::Metric;
use cluster_types::go::time::{Duration, Time};

pub use self::disk::Disk;
pub use self::pinqueue::{PinQueue, QueueSize};
pub use self::tags::Tags;

/// A source of the metrics by which peers are chosen for new pins.
#[derive(Debug)]
pub enum Informer {
    /// Free or used space in the IPFS daemon's repository.
    Disk(Disk),
    /// Reports the peer's configured tags as metrics.
    Tags(Tags),
    /// Reports the length of the peer's pin queue as a metric.
    PinQueue(PinQueue),
}

impl Informer {
    /// Returns the informers that the configuration enables, in the same order as the Go
    /// implementation.
    pub fn configured(config: &Config, ipfs: &kubo::Client, queue_size: &QueueSize) -> Vec<Self> {
        let mut informers = Vec::new();
        if config.disk.present {
            informers.push(Self::Disk(Disk::new(&config.disk, ipfs.clone())));
        }
        if config.tags.present {
            informers.push(Self::Tags(Tags::new(&config.tags)));
        }
        if config.pinqueue.present {
            informers.push(Self::PinQueue(PinQueue::new(
                &config.pinqueue,
                queue_size.clone(),
            )));
        }
        informers
    }

    /// Measures and returns at least one metric. The caller sets the `peer` field.
    pub async fn metrics(&self) -> Vec<Metric> {
        match self {
            Self::Disk(disk) => vec![disk.metric().await],
            Self::Tags(tags) => tags.metrics(Time::now()),
            Self::PinQueue(queue) => vec![queue.metric(Time::now())],
        }
    }

    /// Returns how long this informer's metrics stay valid. They are published again after half of
    /// that time.
    pub fn metric_ttl(&self) -> Duration {
        match self {
            Self::Disk(disk) => disk.metric_ttl(),
            Self::Tags(tags) => tags.metric_ttl(),
            Self::PinQueue(queue) => queue.metric_ttl(),
        }
    }
}
