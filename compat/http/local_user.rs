//! Finds the user of this machine who has opened a TCP connection.
//!
//! Linux reports the owner of the client's socket. A socket that its process has closed is reported
//! as root's, so it counts as unknown here.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::conn::Handler;

/// The client of a [restricted](super::listen::Listener::restrict_to_local_users) listener. Each of
/// its requests has an `Arc` of it as an extension.
#[derive(Debug)]
pub struct LocalClient {
    /// The ID of the user, or `None` if the system does not know the client's socket.
    pub uid: Option<u32>,
    /// Set by access control, so that it looks the user up once for each connection.
    pub is_admitted: AtomicBool,
}

/// Wraps the handler of one connection to add its [`LocalClient`] to every request. `ends` are the
/// addresses of the server and the client.
pub(super) async fn identify(handler: Handler, ends: Option<(SocketAddr, SocketAddr)>) -> Handler {
    let uid = match ends {
        Some((server, client)) => owner(client, server).await,
        None => None,
    };
    let client = Arc::new(LocalClient {
        uid,
        is_admitted: AtomicBool::new(false),
    });

    Arc::new(move |mut request, peer| {
        request.extensions_mut().insert(Arc::clone(&client));
        handler(request, peer)
    })
}

async fn owner(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    #[cfg(target_os = "linux")]
    if let Some(uid) = sock_diag::owner(client, server) {
        return Some(uid);
    }

    // Small kernels and sandboxes lack sock_diag. Listing all sockets takes milliseconds.
    let listing = tokio::task::spawn_blocking(move || owner_in_proc(client, server));
    listing.await.ok()?
}

/// Searches the kernel's lists of sockets. Performs blocking I/O.
fn owner_in_proc(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let mut lists = vec![("/proc/net/tcp", client.ip(), server.ip())];
    match (client.ip(), server.ip()) {
        // Java connects to IPv4 addresses through IPv6 sockets.
        (IpAddr::V4(from), IpAddr::V4(to)) => lists.push((
            "/proc/net/tcp6",
            from.to_ipv6_mapped().into(),
            to.to_ipv6_mapped().into(),
        )),
        (from, to) => lists = vec![("/proc/net/tcp6", from, to)],
    }

    for (path, from, to) in lists {
        let from = proc_address(from, client.port());
        let to = proc_address(to, server.port());
        let list = std::fs::read_to_string(path).unwrap_or_default();

        for line in list.lines() {
            let fields: Vec<&str> = line.split_whitespace().collect();
            if let [_, local, remote, _, _, _, _, uid, _, inode, ..] = fields[..]
                && local == from
                && remote == to
                && inode != "0"
            {
                return uid.parse().ok();
            }
        }
    }
    None
}

/// Formats an address as `/proc/net/tcp` does: 32-bit words in the machine's byte order.
fn proc_address(ip: IpAddr, port: u16) -> String {
    let octets = octets(ip);
    let (words, _) = octets.as_chunks::<4>();
    let words: Vec<String> = words
        .iter()
        .map(|word| format!("{:08X}", u32::from_ne_bytes(*word)))
        .collect();
    format!("{}:{port:04X}", words.concat())
}

fn octets(ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    }
}

/// Asks the kernel about one socket. The messages are described in sock_diag(7).
#[cfg(target_os = "linux")]
mod sock_diag {
    use std::io::Read as _;
    use std::net::SocketAddr;

    use socket2::{Domain, Protocol, Socket, Type};

    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    const NLM_F_REQUEST: u16 = 1;
    const AF_INET: u8 = 2;
    const AF_INET6: u8 = 10;
    const IPPROTO_TCP: u8 = 6;

    /// The size of `nlmsghdr` and `inet_diag_req_v2`.
    const REQUEST_BYTES: u32 = 72;

    /// Offsets in a reply, which is `nlmsghdr` and `inet_diag_msg`.
    const TYPE_AT: usize = 4;
    const REMOTE_PORT_AT: usize = 22;
    const UID_AT: usize = 80;
    const INODE_AT: usize = 84;

    /// Returns the owner of the open socket that connects `client` to `server`. The kernel replies
    /// while it handles the request, so this does not wait.
    pub(super) fn owner(client: SocketAddr, server: SocketAddr) -> Option<u32> {
        let mut kernel = Socket::new(
            Domain::from(libc::AF_NETLINK),
            Type::DGRAM.nonblocking(),
            Some(Protocol::from(libc::NETLINK_SOCK_DIAG)),
        )
        .ok()?;
        kernel.send(&request(client, server)).ok()?;

        let mut reply = [0; 512];
        let n_bytes = kernel.read(&mut reply).ok()?;
        let reply = &reply[..n_bytes];

        let is_found = u16::from_ne_bytes(field(reply, TYPE_AT)?) == SOCK_DIAG_BY_FAMILY;
        // If there is no such connection, the kernel describes a listener on the client's port.
        let is_connected = u16::from_be_bytes(field(reply, REMOTE_PORT_AT)?) == server.port();
        let is_open = u32::from_ne_bytes(field(reply, INODE_AT)?) != 0;
        if !is_found || !is_connected || !is_open {
            return None;
        }
        field(reply, UID_AT).map(u32::from_ne_bytes)
    }

    fn request(client: SocketAddr, server: SocketAddr) -> Vec<u8> {
        let mut request = Vec::new();
        request.extend(REQUEST_BYTES.to_ne_bytes());
        request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
        request.extend(NLM_F_REQUEST.to_ne_bytes());
        // The sequence number and the sender.
        request.extend([0; 8]);

        let family = if client.is_ipv4() { AF_INET } else { AF_INET6 };
        request.extend([family, IPPROTO_TCP, 0, 0]);
        // Sockets in every state.
        request.extend([0xff; 4]);

        request.extend(client.port().to_be_bytes());
        request.extend(server.port().to_be_bytes());
        for ip in [client.ip(), server.ip()] {
            let mut octets = super::octets(ip);
            octets.resize(16, 0);
            request.extend(octets);
        }

        // Any interface, and no cookie.
        request.extend([0; 4]);
        request.extend([0xff; 8]);
        request
    }

    fn field<const N: usize>(reply: &[u8], at: usize) -> Option<[u8; N]> {
        reply.get(at..)?.first_chunk().copied()
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn owner_is_known_only_while_the_socket_is_open() {
        let own_uid = std::fs::metadata("/proc/self").unwrap().uid();

        for (listen, dial) in [
            ("127.0.0.1", "127.0.0.1"),
            ("127.0.0.1", "::ffff:127.0.0.1"),
            ("::1", "::1"),
        ] {
            let has_ipv6 = TcpListener::bind(("::1", 0)).is_ok();
            if dial.contains(':') && !has_ipv6 {
                continue;
            }

            let listener = TcpListener::bind((listen, 0)).unwrap();
            let server = listener.local_addr().unwrap();
            let stream = TcpStream::connect((dial, server.port())).unwrap();
            let (_accepted, client) = listener.accept().unwrap();
            assert_eq!(sock_diag::owner(client, server), Some(own_uid), "{dial}");
            assert_eq!(owner_in_proc(client, server), Some(own_uid), "{dial}");

            drop(stream);
            assert_eq!(sock_diag::owner(client, server), None, "{dial}");
            assert_eq!(owner_in_proc(client, server), None, "{dial}");
        }
    }

    #[test]
    fn listener_on_the_clients_port_is_not_the_client() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let client = listener.local_addr().unwrap();
        let server = SocketAddr::new(client.ip(), 1);

        assert_eq!(sock_diag::owner(client, server), None);
        assert_eq!(owner_in_proc(client, server), None);
    }
}
