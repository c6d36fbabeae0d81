//! An HTTP/1.1 server and client that behave like Go's net/http. All HTTP APIs of a peer use them.
//!
//! ```text
//!  listen ── tls ── conn ── wire ─────── hyper ─── conn ──── log ─ access ─ cors ── mux ──── an API's handler
//!  sockets          tasks   validation,  framing   header    middleware             routes   responses: `respond`
//!                           timeouts               order                                     uploads: `multipart`
//! ```
//!
//! - hyper handles framing and keep-alive. `wire` and `conn` correct its differences from Go's
//!   server: unrequested trailers, timeouts, error responses and header order.
//! - Each API supplies its own routes. `cluster_api::server` assembles the middleware from the
//!   configuration section that the REST API and the pinning service have in common.
//! - Memory per connection is bounded: headers have a size limit, and bodies are streamed with
//!   backpressure.
//! - Dropping a response body, for example because the client disconnected, cancels the work that
//!   produces it.

pub mod admission;
pub mod attentive;
pub mod client;
pub mod collected;
pub mod conn;
pub mod cors;
pub mod dial;
pub mod file_type;
pub mod html;
pub mod inflate;
pub mod listen;
pub mod local_user;
pub mod log;
pub mod long_query;
pub mod multipart;
pub mod mux;
pub mod range;
pub mod respond;
#[cfg(feature = "testing")]
pub mod testing;
pub mod tls;

mod client_error;
mod conn_limit;
pub mod cutoff;
mod exchange;
mod head;
mod media_type;
mod options;
mod paced;
mod pool;
mod progress;
pub mod redact;
pub mod relay;
mod stream;
mod tls_hello;
mod upstream;
mod wire;

use std::io;

use cluster_types::go::system::error_text;
use multiaddr::{Multiaddr, Protocol};

pub use self::cutoff::Cutoff;

/// An invalid socket address, or a failure to listen on one.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The address is neither a TCP address nor a Unix socket.
    #[error("{}", not_listenable(.0))]
    NotListenable(Multiaddr),
    /// The host name has no address of the requested family.
    #[error("listen {}: the name has no such address", go_address(.0))]
    NoAddress(Multiaddr),
    /// Resolving or binding the address failed.
    #[error("listen {}: bind: {}", go_address(address), error_text(source))]
    Bind {
        /// The address on which the server tried to listen.
        address: Multiaddr,
        /// The operating system's error.
        source: io::Error,
    },
}

/// Formats an address as Go's `net` package does: `tcp4 127.0.0.1:9094`, `unix /run/api`.
fn go_address(address: &Multiaddr) -> String {
    let mut parts = address.iter();
    let (version, host) = match parts.next() {
        Some(Protocol::Ip4(ip)) => ("4", ip.to_string()),
        Some(Protocol::Ip6(ip)) => ("6", format!("[{ip}]")),
        Some(Protocol::Dns(name)) => ("", name.into_owned()),
        Some(Protocol::Dns4(name)) => ("4", name.into_owned()),
        Some(Protocol::Dns6(name)) => ("6", name.into_owned()),
        Some(Protocol::Unix(path)) => return format!("unix /{}", path.trim_start_matches('/')),
        _ => return address.to_string(),
    };

    match parts.next() {
        Some(Protocol::Tcp(port)) => format!("tcp{version} {host}:{port}"),
        Some(Protocol::Udp(port)) => format!("udp{version} {host}:{port}"),
        _ => address.to_string(),
    }
}

fn not_listenable(address: &Multiaddr) -> String {
    let go_address = go_address(address);
    match go_address.split_once(' ') {
        Some((network, socket)) if network.starts_with("udp") => {
            format!("listen {go_address}: address {socket}: unexpected address type")
        }
        _ => format!("cannot listen on {address}: neither a TCP nor a unix address"),
    }
}
