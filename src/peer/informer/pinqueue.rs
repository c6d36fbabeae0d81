//! The pin queue informer: reports how many pins are queued on this peer.

use std::fmt;
use std::sync::Arc;

use cluster_config as config;
use cluster_types::Metric;
use cluster_types::go::time::{Duration, Time};

/// A function that returns the number of queued pins.
pub type QueueSize = Arc<dyn Fn() -> u64 + Send + Sync>;

/// Reports the length of the pin queue. A shorter queue has a higher weight.
pub struct PinQueue {
    metric_ttl: Duration,
    /// Queue lengths in the same bucket have the same weight. Zero or less disables bucketing.
    weight_bucket_size: i64,
    queue_size: QueueSize,
}

impl fmt::Debug for PinQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PinQueue")
            .field("weight_bucket_size", &self.weight_bucket_size)
            .finish_non_exhaustive()
    }
}

impl PinQueue {
    /// Creates the pin queue informer from its configuration section.
    pub fn new(config: &config::PinQueue, queue_size: QueueSize) -> Self {
        Self {
            metric_ttl: config.metric_ttl,
            weight_bucket_size: config.weight_bucket_size,
            queue_size,
        }
    }

    pub(super) fn metric_ttl(&self) -> Duration {
        self.metric_ttl
    }

    pub(super) fn metric(&self, now: Time) -> Metric {
        let queued = i64::try_from((self.queue_size)()).unwrap_or(i64::MAX);
        let weight = if self.weight_bucket_size > 0 {
            -queued / self.weight_bucket_size
        } else {
            -queued
        };

        let mut metric = Metric {
            name: "pinqueue".into(),
            value: queued.to_string(),
            weight,
            valid: true,
            ..Metric::default()
        };
        metric.set_ttl(now, self.metric_ttl);
        metric
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weight_falls_with_queue_length_in_buckets() {
        for (queued, bucket, weight) in [
            (0, 0, 0),
            (7, 0, -7),
            (99, 100, 0),
            (100, 100, -1),
            (250, 100, -2),
        ] {
            let queue_size: QueueSize = Arc::new(move || queued);
            let config = config::PinQueue {
                weight_bucket_size: bucket,
                ..config::PinQueue::default()
            };
            let metric = PinQueue::new(&config, queue_size).metric(Time::from_unix(100, 0));
            assert_eq!(
                (metric.value, metric.weight, metric.valid),
                (queued.to_string(), weight, true)
            );
            assert_eq!(
                (metric.name.as_str(), metric.expire),
                ("pinqueue", 130_000_000_000)
            );
        }
    }
}
