//! Why a pin has failed on a peer.
//!
//! The types that carry a pin's status have only a text, as have Go's. So the
//! writers of these texts take their words from here, and [`PinFailure::of`] alone reads them.

use serde::Serialize;

use super::is_no_space;
use super::phrases::is_unreachable;
use crate::model::TrackerStatus;

/// The starts of the tracker's messages. Released peers send them too, so they cannot change.
pub const NO_BLOCK_SERVED: &str = "no peer has served a block";
pub const DAEMON_IS_LATE: &str = "the IPFS daemon has not answered in time";
pub const BLOCKS_ARE_DAMAGED: &str = "blocks are missing or damaged in the IPFS daemon";
pub const QUEUE_FULL: &str = "pin/unpin operation queue is full. Try increasing max_pin_queue_size";

/// The start of the message of a peer that has probed one of its disks in vain.
pub const THE_DISK_OF: &str = "the disk of the ";

/// What the tracker appends to a message, before the number of attempts and the time of the next.
pub const ATTEMPT: &str = ", attempt ";
pub const NEXT_AT: &str = ", next at ";

/// How Go's HTTP client, and ours, begin the error of a request that got no response.
const NO_RESPONSE: [&str; 3] = ["Post \"", "Get \"", "dial "];

/// How they begin an error that the daemon has returned.
const RETURNED: [&str; 2] = ["IPFS error (", "IPFS request failed "];

/// How Go says that it has given up waiting.
const TIMEOUTS: [&str; 2] = ["context canceled", "context deadline exceeded"];

/// A word of this length is a CID or a peer ID.
const MIN_ID_CHARS: usize = 46;

/// The statuses of a pin that has failed, was lost, or whose state is unknown.
pub const FAILED: TrackerStatus = TrackerStatus::ERROR.union(TrackerStatus::UNEXPECTEDLY_UNPINNED);

/// The error of a pin that a lower Go cluster lists, but that does not count. Outbox rows store it,
/// so it must never change.
pub const UNOBSERVED: &str = "the lower Go cluster lists the pin, but the daemon behind its proxy \
    has not pinned all of the content; if you have checked that another daemon there has, set \
    pin_tracker.verify.trust_go_cluster on this peer";

/// The words by which the embedded node's errors say why it cannot reach another daemon. They cross
/// Kubo's API as text, and are matched in lower case.
pub mod dial {
    /// The node has banned the other daemon.
    pub const BANNED: &str = "banned";
    /// The encryption could not be set up.
    pub const HANDSHAKE_FAILED: &str = "handshake failed";
    /// The daemons are probably in different private networks.
    pub const SWARM_KEY: &str = "swarm key";
    /// A stream could not be opened in time.
    pub const NO_ANSWER: &str = "no answer";
    /// The node's configuration forbids the address.
    pub const ADDRESS_FILTERS: &str = "address_filters";
}

/// The cause of a failure. The names of the variants appear in the REST API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PinFailure {
    PeerUnreachable,
    PeerSilent,
    DaemonUnreachable,
    DaemonSlow,
    DiskFailed,
    /// No IPFS node has sent the content.
    NoSource,
    NoSpace,
    QueueFull,
    Damaged,
    /// The daemon no longer has the pin.
    Lost,
    /// The daemon has returned another error.
    Refused,
}

impl PinFailure {
    /// Returns the cause of a failed status. An error that a daemon has returned never means that
    /// it is unreachable, whatever it quotes.
    pub fn of(status: TrackerStatus, error: &str) -> Option<Self> {
        if status.0 & FAILED.0 == 0 {
            return None;
        }

        let has_timed_out = TIMEOUTS.iter().any(|words| error.contains(words));
        let has_no_response = NO_RESPONSE.iter().any(|start| error.starts_with(start));
        let is_returned = RETURNED.iter().any(|start| error.starts_with(start));
        let failure = match status {
            TrackerStatus::UNEXPECTEDLY_UNPINNED => Self::Lost,
            TrackerStatus::CLUSTER_ERROR if is_unreachable(error) => Self::PeerUnreachable,
            _ if has_no_response && !has_timed_out => Self::DaemonUnreachable,
            _ if is_no_space(error) => Self::NoSpace,
            _ if error.starts_with(THE_DISK_OF) => Self::DiskFailed,
            TrackerStatus::CLUSTER_ERROR if is_returned => Self::Refused,
            TrackerStatus::CLUSTER_ERROR => Self::PeerSilent,
            _ if error.starts_with(DAEMON_IS_LATE) => Self::DaemonSlow,
            _ if error.starts_with(BLOCKS_ARE_DAMAGED) => Self::Damaged,
            _ if error.contains(QUEUE_FULL) => Self::QueueFull,
            _ if error.contains(NO_BLOCK_SERVED) || has_timed_out => Self::NoSource,
            _ => Self::Refused,
        };
        Some(failure)
    }
}

/// A failure as the REST API explains it.
#[derive(Debug, Serialize)]
pub struct ExplainedFailure {
    code: PinFailure,
    /// See [`without_details`].
    error: String,
}

impl ExplainedFailure {
    pub fn of(status: TrackerStatus, error: &str) -> Option<Self> {
        Some(Self {
            code: PinFailure::of(status, error)?,
            error: without_details(error),
        })
    }
}

/// Removes CIDs, peer IDs and retry counters from an error, so that the errors of one cause are
/// equal.
pub fn without_details(mut error: &str) -> String {
    for label in [NEXT_AT, ATTEMPT] {
        if let Some((start, value)) = error.rsplit_once(label)
            && value.chars().all(|c| c.is_ascii_digit() || c == ':')
        {
            error = start;
        }
    }

    let mut text = error.to_owned();
    let words = error.split(|c: char| !c.is_ascii_alphanumeric());
    for id in words.filter(|word| word.len() >= MIN_ID_CHARS) {
        text = text.replacen(id, "…", 1);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_without_a_response_makes_the_daemon_unreachable() {
        use PinFailure::{DaemonUnreachable, NoSource, NoSpace, Refused};

        let post = "Post \"http://127.0.0.1:5001/api/v0/pin/add\"";
        let returned = "IPFS error (pin/add). Code: 500. Message:";
        for (start, end, expected) in [
            (
                post,
                "dial tcp: connect: connection refused",
                DaemonUnreachable,
            ),
            (
                post,
                "dial unix /a: connect: no such file or directory",
                DaemonUnreachable,
            ),
            (post, "context canceled", NoSource),
            (
                returned,
                "open /a/blocks/CI: no such file or directory",
                Refused,
            ),
            (returned, "dial tcp: connect: connection refused", Refused),
            (returned, "no peer id in the address", Refused),
            (returned, "write /a: no space left on device", NoSpace),
            (
                "pin",
                "open /a/blocks/CI: no such file or directory",
                Refused,
            ),
        ] {
            let error = format!("{start}: {end}");
            let failure = PinFailure::of(TrackerStatus::PIN_ERROR, &error);
            assert_eq!(failure, Some(expected), "{error}");
        }
        assert_eq!(PinFailure::of(TrackerStatus::PINNING, post), None);
    }

    #[test]
    fn peer_that_has_sent_an_error_is_not_silent() {
        for (error, expected) in [
            (
                "the disk of the database in /a has failed: no",
                PinFailure::DiskFailed,
            ),
            (
                "IPFS request failed (is it running?) (pin/ls). Code 403: no",
                PinFailure::Refused,
            ),
            ("context deadline exceeded", PinFailure::PeerSilent),
        ] {
            let failure = PinFailure::of(TrackerStatus::CLUSTER_ERROR, error);
            assert_eq!(failure, Some(expected), "{error}");
        }
    }

    #[test]
    fn details_of_one_pin_are_removed() {
        let cid = "QmZULkCELmmk5XNfCgTnCyFgAVxBRBXyDHGGMVoLFLiXEN";
        let error = format!("pin/add?arg={cid}: no, attempt 3, next at 13:05");
        assert_eq!(without_details(&error), "pin/add?arg=…: no");
        assert_eq!(without_details("no, attempt x"), "no, attempt x");
    }
}
