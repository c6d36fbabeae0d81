//! Metrics that peers publish about themselves, and alerts about expired metrics.

use serde::{Deserialize, Serialize};

use super::misc::or_default;
use super::{PeerId, as_text};
use crate::go::time::{Duration, Time};

/// One sample of a peer's metric.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Metric {
    /// Name of the metric, such as `ping`, `freespace` or `tag:group`.
    #[serde(deserialize_with = "or_default")]
    pub name: String,
    /// The peer that the metric describes. `None` is the empty string in JSON.
    #[serde(with = "as_text")]
    pub peer: Option<PeerId>,
    /// The metric's value as text.
    #[serde(deserialize_with = "or_default")]
    pub value: String,
    /// Expiry time in Unix nanoseconds, by the sender's clock.
    pub expire: i64,
    /// Whether the sender was able to measure the value.
    pub valid: bool,
    /// The value by which the allocator ranks peers.
    pub weight: i64,
    /// Whether the allocator groups peers with equal values into one partition.
    pub partitionable: bool,
    /// Time at which this peer received the metric, in Unix nanoseconds.
    pub received_at: i64,
}

impl Metric {
    /// Sets the expiry time to `now + ttl`.
    pub fn set_ttl(&mut self, now: Time, ttl: Duration) {
        self.expire = now.add(ttl).unix_nanos();
    }

    /// Returns whether the metric expired before `now`.
    pub fn is_expired_at(&self, now: Time) -> bool {
        now.unix_nanos() > self.expire
    }

    /// Returns whether the metric is invalid or expired, and so must not be used.
    pub fn is_discarded_at(&self, now: Time) -> bool {
        !self.valid || self.is_expired_at(now)
    }
}

/// A notification that a peer's metric expired without being renewed.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Alert {
    /// The last sample of the metric that arrived before it expired.
    #[serde(flatten)]
    pub metric: Metric,
    /// Time at which this peer detected the expiry.
    #[serde(default, deserialize_with = "or_default")]
    pub triggered_at: Time,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::go::json;

    #[test]
    fn go_json_round_trips() {
        let text = r#"{"name":"freespace","peer":"12D3KooWGHTKzeT4KaLGLrbKKyT8zKrBPXAUBRzCAN6ZMDMo4M6M","value":"9876543210","expire":1795230991632766386,"valid":true,"weight":9876543210,"partitionable":false,"received_at":1795230961632766386}"#;
        match serde_json::from_str::<Metric>(text) {
            Ok(metric) => assert_eq!(json::to_string(&metric), text),
            Err(error) => panic!("{error}"),
        }
    }

    #[test]
    fn metric_is_usable_until_it_expires() {
        let now = Time::from_unix(100, 0);
        let mut metric = Metric {
            valid: true,
            ..Metric::default()
        };
        metric.set_ttl(now, Duration::from_secs(5));
        assert!(!metric.is_discarded_at(now.add(Duration::from_secs(5))));
        assert!(metric.is_discarded_at(now.add(Duration(5_000_000_001))));
        metric.valid = false;
        assert!(metric.is_discarded_at(now) && !metric.is_expired_at(now));
    }
}
