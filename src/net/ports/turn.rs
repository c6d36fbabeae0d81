//! Lets the programs of one machine choose their ports one after the other.
//!
//! A port is not reserved between the search for it and the moment at which libp2p binds it. Two
//! peers that start together would therefore choose the same one.

use std::io::{self, ErrorKind};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use cluster_types::Multiaddr;
use tokio::time::{Instant, sleep};

/// Longest wait for another program, which may have been suspended in its turn.
const TIMEOUT: Duration = Duration::from_secs(5);
const POLL_EVERY: Duration = Duration::from_millis(5);

/// While this exists, no other peer or follower chooses ports.
pub struct Turn {
    _socket: Option<UnixDatagram>,
}

impl Turn {
    /// Waits for the turn to choose and bind `addrs`. The system itself chooses a port that is 0.
    pub async fn wait(addrs: &[Multiaddr]) -> Self {
        let has_fixed_port = addrs.iter().filter_map(super::port).any(|port| port != 0);
        if !has_fixed_port {
            return Self { _socket: None };
        }

        let deadline = Instant::now() + TIMEOUT;
        loop {
            let bound = bind();
            let is_taken = matches!(&bound, Err(cause) if cause.kind() == ErrorKind::AddrInUse);
            if !is_taken || Instant::now() >= deadline {
                return Self {
                    _socket: bound.ok(),
                };
            }
            sleep(POLL_EVERY).await;
        }
    }
}

/// Binds an abstract socket. Like a port, it belongs to the network namespace, and ends with its
/// process.
#[cfg(target_os = "linux")]
fn bind() -> io::Result<UnixDatagram> {
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::SocketAddr;

    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name("ipfs-cluster-rs/ports")?)
}

#[cfg(not(target_os = "linux"))]
fn bind() -> io::Result<UnixDatagram> {
    Err(ErrorKind::Unsupported.into())
}
