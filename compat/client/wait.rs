//! Polling until a pin has reached a status on enough peers.

use std::time::Duration;

use cluster_types::go::time::{self, Time};
use cluster_types::{Cid, GlobalPinInfo, Purpose, ReplicaCount, Threshold, TrackerStatus};
use tokio::time::{Instant, MissedTickBehavior};

use super::{Error, RestClient};

/// Number of polls during which an error from before the wait does not end it. A peer reports the
/// failure of an earlier request until the new one has reached it.
const MAX_STALE_POLLS: u32 = 30;

/// How long before a wait its request may have been written, and have failed.
const WRITE_MARGIN: time::Duration = time::Duration::from_millis(250);

/// Parameters of [`RestClient::wait`].
#[derive(Debug, Clone, Copy)]
pub struct Wait {
    /// The CID whose status is polled.
    pub cid: Cid,
    /// The status to wait for.
    pub target: TrackerStatus,
    /// Number of peers that must reach the status. Zero or less means all peers.
    pub limit: i64,
    /// Polling interval. The first poll happens after one interval.
    pub every: Duration,
    /// Maximum time to wait. Zero means no limit.
    pub timeout: Duration,
}

/// The reason why [`RestClient::wait`] ended before the status was reached.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WaitError {
    /// A status request failed.
    #[error(transparent)]
    Call(#[from] Error),
    /// A peer reports an error or an undefined status. Holds the target status. Go:
    /// `api/rest/client/methods.go`.
    #[error("error has occurred while attempting to reach status: {0}")]
    Failed(TrackerStatus),
    /// The timeout expired. The message is that of Go's `context` package.
    #[error("context deadline exceeded")]
    DeadlineExceeded,
}

impl RestClient {
    /// Polls the status of a CID until enough peers have reached the target, and returns the final
    /// status. For `pinned`, the peer's [count of the replicas](RestClient::replica_counts) has the
    /// last word, if it offers one. An error from before the call counts only after 30 polls, or at
    /// the timeout.
    pub async fn wait(&self, wait: Wait) -> Result<GlobalPinInfo, WaitError> {
        let mut stale_failure = None;
        let polling = self.poll_until_reached(wait, &mut stale_failure);
        if wait.timeout.is_zero() {
            return polling.await;
        }

        let polled = tokio::time::timeout(wait.timeout, polling).await;
        polled.map_err(|_| stale_failure.unwrap_or(WaitError::DeadlineExceeded))?
    }

    /// Like [`Self::wait`], without the timeout. `stale_failure` receives the failure that the last
    /// poll has passed over.
    async fn poll_until_reached(
        &self,
        wait: Wait,
        stale_failure: &mut Option<WaitError>,
    ) -> Result<GlobalPinInfo, WaitError> {
        let began_at = Time::now();
        let mut n_stale_polls = 0;
        let mut ticks = tokio::time::interval_at(Instant::now() + wait.every, wait.every);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut counts_replicas = wait.target == TrackerStatus::PINNED;

        loop {
            ticks.tick().await;
            let status = match self.status(wait.cid, false).await {
                // A token with the scope `own` no longer sees a pin that it has removed.
                Err(error) if error.code == 404 && wait.target == TrackerStatus::UNPINNED => {
                    return Ok(GlobalPinInfo {
                        cid: Some(wait.cid),
                        ..GlobalPinInfo::default()
                    });
                }
                status => status?,
            };
            let mut verdict = is_reached(&wait, &status);

            // The statuses of a sharded pin's root say nothing about its shards.
            let is_sharded = status
                .peer_map
                .values()
                .any(|row| row.status == TrackerStatus::SHARDED);
            let may_be_over = is_sharded || verdict != Ok(false);
            if counts_replicas && may_be_over {
                let counts = self.replica_counts(&[wait.cid], Purpose::Report).await?;
                match counts.as_deref() {
                    Some([count]) => verdict = is_stored(&wait, &without_refused(count, &status)),
                    Some(_) => verdict = Ok(false),
                    // The peer cannot count replicas, so the statuses decide.
                    None => counts_replicas = false,
                }
            }

            match verdict {
                Ok(true) => return Ok(status),
                Ok(false) => *stale_failure = None,
                Err(failure)
                    if n_stale_polls < MAX_STALE_POLLS
                        && has_stale_error(&wait, &status, began_at) =>
                {
                    n_stale_polls += 1;
                    *stale_failure = Some(failure);
                }
                Err(failure) => return Err(failure),
            }
        }
    }
}

/// Returns whether a peer reports the failure of an earlier request: one from before the wait, or
/// one of the opposite operation.
fn has_stale_error(wait: &Wait, status: &GlobalPinInfo, began_at: Time) -> bool {
    use TrackerStatus as S;

    status
        .peer_map
        .values()
        .any(|row| match (wait.target, row.status) {
            (S::PINNED, S::UNPIN_ERROR) | (S::UNPINNED, S::PIN_ERROR) => true,
            (_, S::PIN_ERROR | S::UNPIN_ERROR) => {
                !row.timestamp.is_zero() && row.timestamp.add(WRITE_MARGIN) < began_at
            }
            _ => false,
        })
}

/// Corrects a count for the peers whose lower Go cluster lists the CID, but has not carried out
/// their request to pin it.
fn without_refused(count: &ReplicaCount, status: &GlobalPinInfo) -> ReplicaCount {
    let mut count = count.clone();
    for peer in &mut count.lacking {
        let row = status.peer_map.get(&peer.peer.to_string());
        let has_failed = row.is_some_and(|row| row.status == TrackerStatus::PIN_ERROR);
        if has_failed && peer.status == TrackerStatus::PINNED {
            peer.status = TrackerStatus::PIN_ERROR;
            count.unobserved = count.unobserved.saturating_sub(1);
        }
    }
    count
}

/// Returns whether enough replicas count. Fails if too few peers are still trying.
fn is_stored(wait: &Wait, count: &ReplicaCount) -> Result<bool, WaitError> {
    let n_needed = match u64::try_from(wait.limit) {
        Ok(limit @ 1..) => limit.min(count.wanted),
        _ => count.n_needed(Threshold::All),
    };
    if count.n_pinned() >= n_needed {
        return Ok(true);
    }

    let has_untrusted = count.has_status(TrackerStatus::PINNED);
    let are_enough_trying = count.n_pinned() + count.n_trying() >= n_needed;
    // The replicas of untrusted peers count as soon as a trusted peer has its own.
    let awaits_trusted = has_untrusted && count.n_trying() > 0;
    if are_enough_trying || awaits_trusted || count.is_undecided() {
        return Ok(false);
    }

    if has_untrusted || !count.error.is_empty() {
        let message = format!("{} is not stored; {}", count.cid, count.reason());
        return Err(Error::refusal(500, message).into());
    }
    Err(WaitError::Failed(wait.target))
}

/// Returns whether enough peers have the target status. Fails if any peer reports an error.
fn is_reached(wait: &Wait, status: &GlobalPinInfo) -> Result<bool, WaitError> {
    let errors = [
        TrackerStatus::UNDEFINED,
        TrackerStatus::CLUSTER_ERROR,
        TrackerStatus::PIN_ERROR,
        TrackerStatus::UNPIN_ERROR,
    ];
    let statuses = || status.peer_map.values().map(|info| info.status);
    if statuses().any(|status| errors.contains(&status)) {
        return Err(WaitError::Failed(wait.target));
    }

    let limit = usize::try_from(wait.limit)
        .unwrap_or(0)
        .min(status.peer_map.len());
    if limit > 0 {
        return Ok(statuses().filter(|status| *status == wait.target).count() >= limit);
    }

    let is_pinning = wait.target == TrackerStatus::PINNED;
    Ok(statuses()
        .all(|status| status == wait.target || (is_pinning && status == TrackerStatus::REMOTE)))
}

#[cfg(test)]
mod tests {
    use cluster_types::PinInfoShort;

    use super::*;

    fn reached(
        statuses: &[TrackerStatus],
        target: TrackerStatus,
        limit: i64,
    ) -> Result<bool, WaitError> {
        let wait = Wait {
            cid: Cid::default(),
            target,
            limit,
            every: Duration::ZERO,
            timeout: Duration::ZERO,
        };
        let mut status = GlobalPinInfo::default();
        for (n, one) in statuses.iter().enumerate() {
            let info = PinInfoShort {
                peername: String::new(),
                ipfs_peer_id: None,
                ipfs_peer_addresses: Vec::new(),
                status: *one,
                timestamp: Time::ZERO,
                error: String::new(),
                attempt_count: 0,
                priority_pin: false,
                retained: None,
            };
            status.peer_map.insert(n.to_string(), info);
        }
        is_reached(&wait, &status)
    }

    #[test]
    fn error_is_stale_if_it_precedes_the_wait_or_is_of_the_opposite_operation() {
        let began_at = Time::parse_rfc3339("2026-01-01T00:00:30Z").unwrap();
        let wait = Wait {
            cid: Cid::default(),
            target: TrackerStatus::PINNED,
            limit: 0,
            every: Duration::ZERO,
            timeout: Duration::ZERO,
        };

        for (status, second, is_stale) in [
            ("pin_error", "29", true),
            ("pin_error", "29.9", false),
            ("pin_error", "31", false),
            ("unpin_error", "31", true),
            ("cluster_error", "29", false),
        ] {
            let row = format!(r#""status":"{status}","timestamp":"2026-01-01T00:00:{second}Z""#);
            let info = serde_json::from_str(&format!(r#"{{"peer_map":{{"a":{{{row}}}}}}}"#));
            assert_eq!(
                has_stale_error(&wait, &info.unwrap(), began_at),
                is_stale,
                "{row}"
            );
        }
    }

    #[test]
    fn target_is_reached_on_all_peers_or_limit() {
        use TrackerStatus as S;
        assert_eq!(reached(&[S::PINNED, S::REMOTE], S::PINNED, 0), Ok(true));
        assert_eq!(reached(&[S::PINNED, S::PINNING], S::PINNED, 0), Ok(false));
        assert_eq!(reached(&[S::PINNED, S::PINNING], S::PINNED, 1), Ok(true));
        assert_eq!(reached(&[S::PINNED], S::PINNED, 5), Ok(true));
        assert_eq!(
            reached(&[S::UNPINNED, S::REMOTE], S::UNPINNED, 0),
            Ok(false)
        );
        assert_eq!(
            reached(&[S::PINNED, S::PIN_ERROR], S::PINNED, 1),
            Err(WaitError::Failed(S::PINNED))
        );
        assert_eq!(reached(&[], S::PINNED, 1), Ok(true));
    }
}
