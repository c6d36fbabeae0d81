//! The reasons why one daemon cannot reach another, as read from the errors of dials and pings.

use cluster_types::api::failure::dial::{
    ADDRESS_FILTERS, BANNED, HANDSHAKE_FAILED, NO_ANSWER, SWARM_KEY,
};

/// Maximum number of characters that are kept of an unknown error.
const MAX_ERROR_CHARS: usize = 200;

/// The words of Kubo and of the embedded node for each fault, in lower case. A dial fails in its
/// own way at each address, so the faults that say most come first.
const WORDS: [(ConnectionFault, &[&str]); 9] = [
    (ConnectionFault::Banned, &[BANNED]),
    (ConnectionFault::Offline, &["online mode"]),
    (
        ConnectionFault::Handshake,
        &["security protocol", HANDSHAKE_FAILED, SWARM_KEY],
    ),
    (
        ConnectionFault::NoResponse,
        &["keepalive timeout", NO_ANSWER],
    ),
    (
        ConnectionFault::Closed,
        &[
            "reset",
            "closed",
            "broken pipe",
            "end of file",
            "connection lost",
            "connection failed",
        ],
    ),
    (ConnectionFault::Refused, &["connection refused"]),
    (
        ConnectionFault::NoResponse,
        &[
            "timeout",
            "timed out",
            "deadline",
            "no route",
            "unreachable",
        ],
    ),
    (
        ConnectionFault::Filtered,
        &["gater disallows", ADDRESS_FILTERS],
    ),
    (
        ConnectionFault::NoAddress,
        &["no addresses", "no good addresses", "routing: not found"],
    ),
];

/// Marks the lines of an error about addresses that lead to the wrong machine.
const WRONG_MACHINE: [&str; 3] = ["/ip4/127.", "/ip6/::1/", "peer id mismatch"];

/// Why a daemon cannot exchange content with another. It only chooses the words for the operator.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionFault {
    /// The embedded node has banned the other daemon.
    #[error("the daemon has banned the other one")]
    Banned,
    /// The daemon runs without a network.
    #[error("the daemon runs in offline mode")]
    Offline,
    /// The daemons do not agree on encryption.
    #[error("the handshake fails, which suggests different swarm keys or an address filter")]
    Handshake,
    /// The other side accepts a connection, and then closes it.
    #[error("the connection is closed at once")]
    Closed,
    /// A firewall rejects the connection, or nothing listens at the address.
    #[error("the connection is refused")]
    Refused,
    /// Packets are lost.
    #[error("there is no response")]
    NoResponse,
    /// The daemon's own configuration forbids the dial.
    #[error("the daemon's address filters forbid the connection")]
    Filtered,
    /// There is nothing to dial.
    #[error("the other daemon has no usable address")]
    NoAddress,
    /// A relay carries pings, but limits a connection to 128 KiB by default.
    #[error("they are connected only through a relay, which suggests that both are behind NAT")]
    OnlyRelayed,
    /// Any other error, in the daemon's words.
    #[error("{0}")]
    Other(String),
}

impl ConnectionFault {
    /// Classifies a daemon's error, which has a line for each address that was dialled.
    pub(super) fn from_message(message: &str) -> Self {
        let lower = message.to_lowercase();
        let (wrong, right): (Vec<&str>, Vec<&str>) = lower
            .lines()
            .partition(|line| WRONG_MACHINE.iter().any(|mark| line.contains(mark)));

        // Loopback addresses matter if there are no others.
        for text in [right.join("\n"), wrong.join("\n")] {
            for (fault, words) in WORDS {
                if words.iter().any(|word| text.contains(word)) {
                    return fault;
                }
            }
        }

        let line = right.last().or(wrong.last()).unwrap_or(&"unknown error");
        let line = line.trim_start_matches([' ', '*']);
        Self::Other(line.chars().take(MAX_ERROR_CHARS).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_classified_by_the_address_that_says_most() {
        let loopback = "all dials failed\n  * [/ip4/127.0.0.1/tcp/4001] connection refused";
        assert_eq!(
            ConnectionFault::from_message(loopback),
            ConnectionFault::Refused
        );

        for (error, fault) in [
            (
                "gater disallows connection to peer",
                ConnectionFault::Filtered,
            ),
            (
                "Handshake with the remote timed out.",
                ConnectionFault::NoResponse,
            ),
            (
                "connection closed: keepalive timeout",
                ConnectionFault::NoResponse,
            ),
            (
                "failed to negotiate security protocol: context deadline exceeded",
                ConnectionFault::Handshake,
            ),
            (
                "that IPFS node probably has another swarm key, or none",
                ConnectionFault::Handshake,
            ),
        ] {
            let message = format!("{loopback}\n  * [/ip4/10.0.0.1/tcp/4001] {error}");
            assert_eq!(ConnectionFault::from_message(&message), fault, "{error}");
        }
    }
}
