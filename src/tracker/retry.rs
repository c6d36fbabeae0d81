//! The retry policy: failure causes, exponential backoff with jitter, and the error messages that
//! users see.

use cluster_types::api::failure::{
    ATTEMPT, BLOCKS_ARE_DAMAGED, DAEMON_IS_LATE, NEXT_AT, NO_BLOCK_SERVED,
};
use cluster_types::backoff::Policy;
use cluster_types::go::time::{Duration, Time};
use wire::replicas::Reason;

/// The backoff after a failure. [`RetryPolicy::max_pause`] limits it.
const BACKOFF: Policy = Policy::new(std::time::Duration::from_mins(1), std::time::Duration::MAX);

/// Fixed backoff if the daemon was unreachable or the queue was full, since those conditions often
/// pass quickly.
pub(super) const NOT_TRIED_BACKOFF: Duration = Duration::from_secs(10);

/// The cause of a failed operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The daemon received no block for `pin_timeout`.
    Stalled,
    /// A request to the daemon timed out.
    Unanswered,
    /// The daemon was unreachable or the queue was full, so the failure says nothing about the pin.
    NotTried,
    /// The configuration forbids the operation, so a retry would fail too.
    Forbidden,
    /// The daemon returned an error.
    Refused,
    /// The background integrity check found missing or corrupt blocks.
    Damaged,
}

impl Cause {
    const ALL: [Self; 6] = [
        Self::Stalled,
        Self::Unanswered,
        Self::NotTried,
        Self::Forbidden,
        Self::Refused,
        Self::Damaged,
    ];

    /// Returns the number that represents this cause in an outbox row.
    pub(super) const fn number(self) -> u8 {
        self as u8
    }

    /// Decodes a stored cause. An unknown number from a newer version maps to the most general
    /// cause, `Refused`.
    pub(super) fn from_number(number: u8) -> Self {
        Self::ALL
            .get(usize::from(number))
            .copied()
            .unwrap_or(Self::Refused)
    }
}

/// The cause and message of a failed attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Failure {
    pub(super) cause: Cause,
    pub(super) reason: Reason,
    /// The error message of the failed attempt.
    pub(super) text: String,
}

impl Failure {
    /// Creates the failure of a pin whose check has ended with this message from the daemon.
    pub(super) fn damaged(text: String) -> Self {
        Self::from_daemon(Cause::Damaged, text)
    }

    /// A daemon that is a lower cluster passes on the messages of its own peers, without a reason.
    fn from_daemon(cause: Cause, text: String) -> Self {
        Self {
            cause,
            reason: Reason::from_message(&text),
            text,
        }
    }
}

impl From<kubo::Error> for Failure {
    fn from(error: kubo::Error) -> Self {
        let cause = match &error {
            // Aborts come first, because one that precedes the response is `Unreachable` too.
            error if error.is_stall() => Cause::Stalled,
            error if error.is_late() => Cause::Unanswered,
            kubo::Error::Unreachable { .. } => Cause::NotTried,
            kubo::Error::UnpinDisabled => Cause::Forbidden,
            _ => Cause::Refused,
        };

        Self::from_daemon(cause, error.to_string())
    }
}

/// The configured parameters of the retry policy.
#[derive(Debug, Clone, Copy)]
pub(super) struct RetryPolicy {
    /// Maximum backoff between two attempts, from `pin_recover_interval`.
    pub(super) max_pause: Duration,
    /// The configured `pin_timeout`, which is quoted in the error message of a stalled pin.
    pub(super) pin_timeout: Duration,
}

impl RetryPolicy {
    /// Returns the time of the retry after `n_failures` consecutive failures, or `None` for no
    /// retry. `jitter`, from 0 to 1, selects a point in the second half of the backoff, which
    /// spreads out operations that failed together.
    pub(super) fn next_at(
        &self,
        cause: Cause,
        n_failures: u64,
        now: Time,
        jitter: f64,
    ) -> Option<Time> {
        let pause = match cause {
            Cause::Forbidden => return None,
            Cause::NotTried => NOT_TRIED_BACKOFF.0,
            Cause::Stalled | Cause::Unanswered | Cause::Refused | Cause::Damaged => {
                let n_earlier = u32::try_from(n_failures.saturating_sub(1)).unwrap_or(u32::MAX);
                i64::try_from(BACKOFF.delay(n_earlier).as_nanos()).unwrap_or(i64::MAX)
            }
        };

        let half = pause.min(self.max_pause.0) / 2;
        Some(now.add(Duration(half + (half as f64 * jitter) as i64)))
    }

    /// Builds the error message of a failed attempt. An error that the daemon returned is passed on
    /// unchanged.
    pub(super) fn message(
        &self,
        failure: Failure,
        n_attempts: u64,
        next_at: Option<Time>,
    ) -> String {
        let what = match failure.cause {
            Cause::Stalled => format!(
                "{NO_BLOCK_SERVED} for {}",
                format_duration(self.pin_timeout)
            ),
            Cause::Unanswered => DAEMON_IS_LATE.to_owned(),
            Cause::Damaged => format!("{BLOCKS_ARE_DAMAGED}: {}", failure.text),
            Cause::NotTried | Cause::Forbidden | Cause::Refused => return failure.text,
        };

        let attempt = if n_attempts > 0 {
            format!("{ATTEMPT}{n_attempts}")
        } else {
            String::new()
        };
        let next = next_at
            .map(|at| format!("{NEXT_AT}{}", format_clock(at)))
            .unwrap_or_default();
        format!("{what}{attempt}{next}")
    }
}

/// Formats a duration in the largest unit that divides it, for example `2 min`.
fn format_duration(duration: Duration) -> String {
    let millis = duration.0 / 1_000_000;
    match millis {
        _ if millis >= 3_600_000 && millis % 3_600_000 == 0 => format!("{} h", millis / 3_600_000),
        _ if millis >= 60_000 && millis % 60_000 == 0 => format!("{} min", millis / 60_000),
        _ if millis % 1000 == 0 => format!("{} s", millis / 1000),
        _ => format!("{millis} ms"),
    }
}

/// Formats a time as `HH:MM` in its own time zone.
fn format_clock(at: Time) -> String {
    let minutes = (at.unix() + i64::from(at.offset_secs())).div_euclid(60);
    format!(
        "{:02}:{:02}",
        minutes.div_euclid(60).rem_euclid(24),
        minutes.rem_euclid(60)
    )
}

#[cfg(test)]
mod tests {
    use kubo::NoResponse;

    use super::*;

    /// A fixed time, 2026-01-02T13:04:05Z.
    const NOW: Time = Time::from_unix(1_767_359_045, 0);

    fn retry() -> RetryPolicy {
        RetryPolicy {
            max_pause: Duration::from_mins(12),
            pin_timeout: Duration::from_mins(2),
        }
    }

    #[test]
    fn backoff_doubles_up_to_maximum_with_jitter() {
        let pause = |cause, n_failures, jitter| {
            let next_at = retry().next_at(cause, n_failures, NOW, jitter);
            next_at.map(|at| at.unix() - NOW.unix())
        };
        let backoffs = [1, 2, 3, 4, 5, 6, u64::MAX].map(|n| pause(Cause::Refused, n, 1.0));
        assert_eq!(backoffs, [60, 120, 240, 480, 720, 720, 720].map(Some));
        assert_eq!(pause(Cause::Stalled, 2, 0.0), Some(60));
        assert_eq!(pause(Cause::NotTried, 9, 1.0), Some(10));
        assert_eq!(pause(Cause::Forbidden, 1, 1.0), None);
    }

    #[test]
    fn cause_numbers_round_trip() {
        for cause in Cause::ALL {
            assert_eq!(Cause::from_number(cause.number()), cause);
        }
        assert_eq!(Cause::from_number(200), Cause::Refused);
    }

    #[test]
    fn client_errors_map_to_causes() {
        let cause = |error: kubo::Error| Failure::from(error).cause;
        let unreachable = |cause| kubo::Error::Unreachable {
            method: "Post",
            url: "http://127.0.0.1:5001".into(),
            cause,
        };
        for (canceled, late) in [
            (
                kubo::Error::Limit(kubo::Cause::Canceled),
                kubo::Error::Limit(kubo::Cause::DeadlineExceeded),
            ),
            (
                unreachable(NoResponse::Aborted(kubo::Cause::Canceled)),
                unreachable(NoResponse::Aborted(kubo::Cause::DeadlineExceeded)),
            ),
        ] {
            assert_eq!(
                (cause(canceled), cause(late)),
                (Cause::Stalled, Cause::Unanswered)
            );
        }
        let refused = NoResponse::Connection("connection refused".into());
        assert_eq!(cause(unreachable(refused)), Cause::NotTried);
        assert_eq!(cause(kubo::Error::UnpinDisabled), Cause::Forbidden);
    }

    #[test]
    fn clients_recognise_each_cause_in_its_message() {
        use cluster_types::TrackerStatus;
        use cluster_types::api::failure::PinFailure;

        let words = "connect: no such file or directory";
        let unreachable = kubo::Error::Unreachable {
            method: "Post",
            url: "http://127.0.0.1:5001".into(),
            cause: NoResponse::Connection(words.into()),
        };
        let returned = |status| kubo::Error::Daemon {
            path: "pin/add".into(),
            status,
            message: words.into(),
        };
        let aborted = |cause| Failure::from(kubo::Error::Limit(cause));

        for (failure, expected) in [
            (unreachable.into(), PinFailure::DaemonUnreachable),
            (returned(200).into(), PinFailure::Refused),
            (returned(500).into(), PinFailure::Refused),
            (aborted(kubo::Cause::Canceled), PinFailure::NoSource),
            (
                aborted(kubo::Cause::DeadlineExceeded),
                PinFailure::DaemonSlow,
            ),
            (Failure::damaged(words.into()), PinFailure::Damaged),
        ] {
            let message = retry().message(failure, 2, Some(NOW));
            let found = PinFailure::of(TrackerStatus::PIN_ERROR, &message);
            assert_eq!(found, Some(expected), "{message}");
        }
    }

    #[test]
    fn timeouts_are_explained_and_daemon_errors_are_unchanged() {
        let failure = |cause| Failure {
            cause,
            reason: Reason::Other,
            text: "context canceled".into(),
        };
        let next_at = Some(NOW.add(Duration::from_mins(1)));
        assert_eq!(
            retry().message(failure(Cause::Stalled), 3, next_at),
            "no peer has served a block for 2 min, attempt 3, next at 13:05"
        );
        assert_eq!(
            retry().message(failure(Cause::Unanswered), 1, next_at),
            "the IPFS daemon has not answered in time, attempt 1, next at 13:05"
        );
        assert_eq!(
            retry().message(failure(Cause::Refused), 3, next_at),
            "context canceled"
        );
        let spans = [500, 1500, 2000, 90_000, 120_000, 7_200_000]
            .map(|ms| format_duration(Duration(ms * 1_000_000)));
        assert_eq!(spans, ["500 ms", "1500 ms", "2 s", "90 s", "2 min", "2 h"]);
    }
}
