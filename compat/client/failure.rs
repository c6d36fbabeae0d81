//! Why a request got no response.
//!
//! [`Error`](crate::Error) has only a status and a message. This is the one place that reads the
//! messages of the transport to make a decision.

use cluster_http::tls::PLAIN_PORT;

/// A failure of the connection that has its own remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum TransportFailure<'a> {
    /// No connection could be established.
    Dial {
        /// The address and the reason: `127.0.0.1:9094: connect: connection refused`.
        cause: &'a str,
    },
    /// The peer could not be reached over libp2p.
    Libp2pDial,
    /// The client speaks TLS, but the port serves plain HTTP.
    PlainPort,
}

impl<'a> TransportFailure<'a> {
    /// Classifies a message of the form `Get "<url>": <cause>`.
    pub fn of(message: &'a str) -> Option<Self> {
        if let Some((request, dialled)) = message.split_once("\": dial ") {
            // A peer that says this of its IPFS daemon has responded.
            if request.contains("/api/v0/") {
                return None;
            }

            let cause = dialled
                .strip_prefix("tcp ")
                .or_else(|| dialled.strip_prefix("unix "))
                .unwrap_or(dialled);
            return Some(Self::Dial { cause });
        }

        if message.contains("failed to dial ") {
            return Some(Self::Libp2pDial);
        }

        message.ends_with(PLAIN_PORT).then_some(Self::PlainPort)
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::parse_multiaddr;

    use super::*;
    use crate::{Options, RestClient};

    #[tokio::test]
    async fn a_missing_socket_is_a_failure_to_dial() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("api.sock");
        let options = Options {
            hosts: vec![parse_multiaddr(&format!("/unix{}", socket.display())).unwrap()],
            ..Options::default()
        };
        let client = RestClient::new(options).await.unwrap();

        let error = client.id().await.unwrap_err();

        let cause = &format!("{}: connect: no such file or directory", socket.display());
        assert_eq!(
            TransportFailure::of(&error.message),
            Some(TransportFailure::Dial { cause })
        );
    }

    #[test]
    fn an_error_of_the_peer_is_no_transport_failure() {
        assert_eq!(TransportFailure::of("dial backoff"), None);
    }
}
