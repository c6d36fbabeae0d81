//! The tags informer: reports the configured tags, which define the failure domains that replicas
//! are spread over.

use std::collections::BTreeMap;

use cluster_config as config;
use cluster_types::Metric;
use cluster_types::go::time::{Duration, Time};
use tracing::debug;

/// Reports one metric `tag:<name>` per tag. Peers with the same value form one partition in the
/// allocator.
#[derive(Debug)]
pub struct Tags {
    metric_ttl: Duration,
    tags: BTreeMap<String, String>,
}

impl Tags {
    /// Creates the tags informer from its configuration section.
    pub fn new(config: &config::Tags) -> Self {
        Self {
            metric_ttl: config.metric_ttl,
            tags: config.tags.clone(),
        }
    }

    pub(super) fn metric_ttl(&self) -> Duration {
        self.metric_ttl
    }

    /// Returns one metric per tag, or a single invalid metric if there are no tags.
    pub(super) fn metrics(&self, now: Time) -> Vec<Metric> {
        if self.tags.is_empty() {
            debug!(target: "tags", "no tags defined in tags informer");
            let mut metric = self.metric("none", "", now);
            metric.valid = false;
            return vec![metric];
        }

        self.tags
            .iter()
            .map(|(name, value)| self.metric(name, value, now))
            .collect()
    }

    fn metric(&self, name: &str, value: &str, now: Time) -> Metric {
        let mut metric = Metric {
            name: format!("tag:{name}"),
            value: value.to_owned(),
            valid: true,
            partitionable: true,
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
    fn each_tag_yields_a_metric_and_no_tags_yield_an_invalid_one() {
        let now = Time::from_unix(100, 0);
        let metric_ttl = Duration::from_secs(30);
        let tags = BTreeMap::from([("group".into(), "a".into()), ("region".into(), "b".into())]);
        let metrics = Tags { metric_ttl, tags }.metrics(now);
        let sent: Vec<_> = metrics
            .iter()
            .map(|m| (m.name.as_str(), m.value.as_str(), m.valid))
            .collect();
        assert_eq!(sent, [("tag:group", "a", true), ("tag:region", "b", true)]);
        assert!(
            metrics
                .iter()
                .all(|m| m.partitionable && m.weight == 0 && m.expire == 130_000_000_000)
        );
        let metrics = Tags {
            metric_ttl,
            tags: BTreeMap::new(),
        }
        .metrics(now);
        assert_eq!(
            (metrics[0].name.as_str(), metrics[0].valid, metrics.len()),
            ("tag:none", false, 1)
        );
    }
}
