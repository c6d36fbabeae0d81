//! Enlarges the receive buffers of the QUIC sockets.
//!
//! Linux's default of 208 KiB overflows during a download from a distant peer, and the sender takes
//! each lost packet for congestion. libp2p neither sets the size nor exposes its sockets, so they
//! are found among the open descriptors.

use std::os::fd::{BorrowedFd, RawFd};

use socket2::{SockRef, Type};
use tracing::debug;

/// The size that quic-go asks for. Linux silently limits it to `net.core.rmem_max`.
const BUFFER_BYTES: usize = 7 << 20;

/// Raises the receive buffer of every UDP socket that this process has bound to one of `ports`.
pub(super) fn enlarge(ports: &[u16]) {
    let descriptors = std::fs::read_dir("/proc/self/fd").or_else(|_| std::fs::read_dir("/dev/fd"));
    for entry in descriptors.into_iter().flatten().flatten() {
        let Ok(number @ 0..) = entry.file_name().to_string_lossy().parse::<RawFd>() else {
            continue;
        };

        // SAFETY: the number is not -1. Another thread may close or reuse the descriptor meanwhile.
        // The queries below then fail or describe another file, and only a socket that the caller
        // keeps open is changed.
        #[allow(
            unsafe_code,
            reason = "there is no safe way to borrow a descriptor by its number"
        )]
        let descriptor = unsafe { BorrowedFd::borrow_raw(number) };
        let socket = SockRef::from(&descriptor);

        let addr = socket.local_addr().ok().and_then(|addr| addr.as_socket());
        if addr.is_some_and(|addr| ports.contains(&addr.port()))
            && socket.r#type().is_ok_and(|kind| kind == Type::DGRAM)
            && let Err(cause) = socket.set_recv_buffer_size(BUFFER_BYTES)
        {
            debug!(target: "swarm2", "cannot enlarge the receive buffer of a QUIC socket: {cause}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    #[test]
    fn only_sockets_at_the_given_ports_are_enlarged() {
        let [chosen, other] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        for socket in [&chosen, &other] {
            SockRef::from(socket).set_recv_buffer_size(4096).unwrap();
        }
        let size = |socket: &UdpSocket| SockRef::from(socket).recv_buffer_size().unwrap();
        let before = size(&other);
        enlarge(&[chosen.local_addr().unwrap().port()]);
        assert!(size(&chosen) > before);
        assert_eq!(size(&other), before);
    }
}
