//! The disk informer: reports the space in the IPFS daemon's repository.

use std::sync::atomic::{AtomicBool, Ordering};

use base::observe::metrics;
use cluster_config::{self as config, DiskMetric};
use cluster_types::go::time::{Duration, Time};
use cluster_types::{IpfsRepoStat, Metric};
use tracing::{error, info, warn};

/// Reports the free or the used bytes of the IPFS daemon's repository.
#[derive(Debug)]
pub struct Disk {
    metric_ttl: Duration,
    kind: DiskMetric,
    ipfs: kubo::Client,
    /// Whether the log says that the repository is full.
    is_full: AtomicBool,
}

impl Disk {
    /// Creates the disk informer from its configuration section.
    pub fn new(config: &config::Disk, ipfs: kubo::Client) -> Self {
        Self {
            metric_ttl: config.metric_ttl,
            kind: config.metric_type,
            ipfs,
            is_full: AtomicBool::new(false),
        }
    }

    pub(super) fn metric_ttl(&self) -> Duration {
        self.metric_ttl
    }

    pub(super) async fn metric(&self) -> Metric {
        let mut metric = match self.ipfs.repo_usage().await {
            Ok(usage) => {
                let metric = measured(self.kind, usage.without_trash());
                self.log_change(!metric.valid);
                metric
            }
            Err(failure) => {
                error!(target: "diskinfo", routine = true, "{failure}");
                Metric {
                    name: self.kind.name().into(),
                    ..Metric::default()
                }
            }
        };

        if metric.valid {
            metrics::INFORMER_DISK.set(metric.weight);
        }
        metric.set_ttl(Time::now(), self.metric_ttl);
        metric
    }

    fn log_change(&self, is_full: bool) {
        match (self.is_full.swap(is_full, Ordering::Relaxed), is_full) {
            (false, true) => warn!(target: "diskinfo", "this peer is full, and takes no new pins"),
            (true, false) => info!(target: "diskinfo", "this peer has free space again"),
            _ => {}
        }
    }
}

/// Converts repository statistics to a metric. More free space, or a smaller repository, gives a
/// higher weight. The free-space metric of a full repository is invalid.
fn measured(kind: DiskMetric, stat: IpfsRepoStat) -> Metric {
    let (value, weight, valid) = match kind {
        DiskMetric::Freespace => {
            let free = stat.storage_max.saturating_sub(stat.repo_size);
            if free == 0 {
                warn!(target: "diskinfo", routine = true, "reported freespace is 0");
            }
            (free, i64::try_from(free).unwrap_or(i64::MAX), free > 0)
        }
        // The cast and the negation wrap around for sizes that do not fit in an `i64`.
        DiskMetric::Reposize => (stat.repo_size, (stat.repo_size as i64).wrapping_neg(), true),
    };

    Metric {
        name: kind.name().into(),
        value: value.to_string(),
        weight,
        valid,
        ..Metric::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_metrics_match_go() {
        let stat = |repo_size, storage_max| IpfsRepoStat {
            repo_size,
            storage_max,
        };
        let reported = |kind, stat| {
            let metric = measured(kind, stat);
            (
                metric.name,
                metric.value,
                metric.weight,
                metric.valid,
                metric.partitionable,
            )
        };
        for (kind, stat, name, value, weight, valid) in [
            (
                DiskMetric::Freespace,
                stat(10, 100),
                "freespace",
                "90",
                90,
                true,
            ),
            (
                DiskMetric::Freespace,
                stat(100, 100),
                "freespace",
                "0",
                0,
                false,
            ),
            (
                DiskMetric::Freespace,
                stat(200, 100),
                "freespace",
                "0",
                0,
                false,
            ),
            (
                DiskMetric::Freespace,
                stat(0, u64::MAX),
                "freespace",
                "18446744073709551615",
                i64::MAX,
                true,
            ),
            (
                DiskMetric::Reposize,
                stat(10, 100),
                "reposize",
                "10",
                -10,
                true,
            ),
            (DiskMetric::Reposize, stat(0, 0), "reposize", "0", 0, true),
        ] {
            assert_eq!(
                reported(kind, stat),
                (name.into(), value.into(), weight, valid, false),
                "{stat:?}"
            );
        }
    }
}
