//! The transport stack, which upgrades sockets to authenticated, multiplexed connections.
//!
//! ```text
//!   TCP ─────────────┐
//!   WebSocket on TCP ┼─▶ secret (XSalsa20, if there is one) ─▶ noise or TLS ─▶ yamux ─▶ counted streams
//!   relayed stream ──┘                                                                      ▲
//!   QUIC (open swarm only) ─────────────────────────────────────────────────────────────────┘
//! ```
//!
//! The stack is assembled manually because libp2p's builder cannot apply the pre-shared key.
//! Relayed connections need the key too, because Go peers also encrypt them with it.

mod frames;
#[cfg(test)]
mod tests;

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::api::failure::dial::HANDSHAKE_FAILED;
use futures::future::BoxFuture;
use futures::{AsyncRead, AsyncWrite, FutureExt as _};
use libp2p::core::muxing::StreamMuxerBox;
use libp2p::core::transport::Boxed;
use libp2p::core::transport::map::Map;
use libp2p::core::transport::timeout::TransportTimeout;
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};
use libp2p::core::{ConnectedPoint, Endpoint};
use libp2p::identity::Keypair;
use libp2p::pnet::{PnetConfig, PnetError, PreSharedKey};
use libp2p::tcp::tokio::TcpStream;
use libp2p::{PeerId, Transport, noise, quic, relay, tcp, tls, yamux};
use multistream_select::{
    Negotiated, NegotiationError, Version, dialer_select_proto, listener_select_proto,
};
use parking_lot::Mutex;
use socket2::{SockRef, TcpKeepalive};
use wire::bars::REFUSAL_PROTOCOL;

use self::frames::SplitFrames;
use super::bandwidth::{Counted, Traffic};
use super::dialer::Dialer;
use super::dialled_ip::ReachedIps;
use super::dnsaddr::Expander;
use super::secret_mismatch::{Greeting, GreetingCheck, Mismatch, SecretMismatchLog};
use super::websocket::WebSockets;
use super::{Error, Gate, SwarmOptions};

/// Handshake timeout of an inbound connection of an IPFS node. Go: go-libp2p
/// `defaultAcceptTimeout`.
const ACCEPT_TIMEOUT: Duration = Duration::from_secs(15);

/// The same for the cluster's swarm, unless its dial timeout is longer. A member has given up by
/// then, and the handshake with a peer that has a different secret hangs until this timeout.
const CLUSTER_ACCEPT_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a QUIC connection survives without any packet. The lower value of the two ends counts.
///
/// Go allows 30 s, but a restarted Go node resets its old connections. libp2p ignores their packets
/// instead, so after a crash, other nodes send their blocks into a dead connection for this long.
const QUIC_IDLE_MILLIS: u32 = 10_000;

/// A Go node sends a keep-alive after half the idle timeout. This one comes later, so that only one
/// end sends them.
const QUIC_KEEPALIVE_EVERY: Duration = Duration::from_secs(6);

/// How long a TCP connection may be idle before it is probed, and how long sent data may stay
/// unacknowledged. Go pings after 30 s of silence, and allows 10 s for the response.
const DEAD_AFTER: Duration = Duration::from_secs(30);
const KEEPALIVE_PROBE_EVERY: Duration = Duration::from_secs(3);

/// Maximum number of streams on one yamux connection. yamux closes the connection if the peer opens
/// more.
///
/// Each possible stream reserves 256 KiB of the connection's receive window of 1 GiB. Busy streams
/// grow their windows from the remaining 256 MiB. Without that, a stream could carry only 256 KiB
/// per round trip.
const MAX_STREAMS: usize = 3072;

/// Maximum number of concurrent streams on one QUIC connection. The remote peer waits if it reaches
/// the limit, which is Go's. Each possible stream takes memory, even during a dial.
const MAX_QUIC_STREAMS: u32 = 256;

/// Environment variable that, if set to 1, forbids running without a secret. Go: go-libp2p
/// `core/pnet/env.go`.
const FORCE_PRIVATE: &str = "LIBP2P_FORCE_PNET";

const NOISE: &str = "/noise";

/// Security protocols in the dialer's order of preference. A listener accepts either.
const SECURITY: &[&str] = &[NOISE, "/tls/1.0.0"];

const YAMUX: &str = "/yamux/1.0.0";

/// Arguments of [`build`].
pub(super) struct Args<'a> {
    pub(super) keypair: &'a Keypair,
    pub(super) secret: Option<[u8; 32]>,
    /// Whether the swarm is that of an IPFS node, whose secret users know as the swarm key.
    pub(super) is_ipfs_node: bool,
    /// Timeout for connecting, and again for the handshake.
    pub(super) dial_timeout: Duration,
    /// Whether to enable QUIC, which does not support a pre-shared key.
    pub(super) has_quic: bool,
    pub(super) traffic: Arc<Traffic>,
    pub(super) relayed: Boxed<relay::client::Connection>,
    pub(super) reached: ReachedIps,
    pub(super) options: &'a SwarmOptions,
}

/// A transport that yields authenticated, multiplexed connections.
type Connected = Boxed<(PeerId, StreamMuxerBox)>;

/// Builds the transport. If there is a secret, only peers that have it reach the security
/// handshake.
pub(super) fn build(args: Args<'_>) -> Result<Connected, Error> {
    let Args {
        keypair,
        secret,
        is_ipfs_node,
        dial_timeout,
        has_quic,
        traffic,
        relayed,
        reached,
        options,
    } = args;
    if secret.is_none() && std::env::var_os(FORCE_PRIVATE).is_some_and(|value| value == "1") {
        return Err(Error::NotPrivate);
    }

    let invalid = |reason: String| Error::Keypair { reason };
    let mut muxer = yamux::Config::default();
    muxer.set_max_num_streams(MAX_STREAMS);
    let accept_timeout = if is_ipfs_node {
        ACCEPT_TIMEOUT
    } else {
        CLUSTER_ACCEPT_TIMEOUT.max(dial_timeout)
    };
    let handshake = Handshake {
        secret: secret.map(|bytes| PnetConfig::new(PreSharedKey::new(bytes))),
        noise: noise::Config::new(keypair).map_err(|e| invalid(e.to_string()))?,
        tls: tls::Config::new(keypair).map_err(|e| invalid(e.to_string()))?,
        muxer,
        dial_timeout,
        accept_timeout,
        traffic,
        mismatch: Mismatch {
            has_secret: secret.is_some(),
            is_ipfs_node,
        },
        gate: options.gate.clone(),
        mismatch_log: (!has_quic).then(Arc::default),
    };

    // DNS is resolved beneath the WebSockets, because the HTTP upgrade and TLS need the host name.
    let web_sockets = WebSockets::new(
        Dialer::new(sockets(), options.filter.clone()),
        options.certificate.clone(),
    );
    let unresolved = relayed
        .map(|socket, _| erased(socket))
        .or_transport(web_sockets.map(|socket, _| erased(socket)));
    let unresolved = handshake
        .clone()
        .over(unresolved.map(|socket, _| socket.into_inner()).boxed());

    let traffic = Arc::clone(&handshake.traffic);
    let mut direct = handshake.over(sockets().map(|socket, _| erased(socket)).boxed());
    if has_quic {
        let on_udp = quic::tokio::Transport::new(quic_config(keypair, dial_timeout));
        let gate = options.gate.clone();
        let on_udp = on_udp.and_then(move |(peer, muxer), _| async move {
            if gate.refuses(&peer) {
                return Err(HandshakeError::Refused);
            }
            Ok((peer, StreamMuxerBox::new(Counted::new(muxer, traffic))))
        });
        direct = on_udp
            .or_transport(direct)
            .map(|connected, _| connected.into_inner())
            .boxed();
    }

    // The dialer must come last, because it claims every address.
    let direct = Dialer::new(direct, options.filter.clone());
    let direct = TransportTimeout::with_outgoing_timeout(direct, 2 * dial_timeout);
    let all = unresolved
        .or_transport(direct)
        .map(|connected, _| connected.into_inner());
    Ok(Expander::new(all.boxed(), reached).boxed())
}

fn quic_config(keypair: &Keypair, dial_timeout: Duration) -> quic::Config {
    let mut config = quic::Config::new(keypair);
    config.handshake_timeout = dial_timeout;
    config.max_idle_timeout = QUIC_IDLE_MILLIS;
    config.keep_alive_interval = QUIC_KEEPALIVE_EVERY;
    config.max_concurrent_stream_limit = MAX_QUIC_STREAMS;
    config
}

/// A type-erased TCP, WebSocket or relayed socket.
type Socket = Box<dyn Duplex>;

trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

fn erased(socket: impl Duplex + 'static) -> Socket {
    Box::new(socket)
}

/// Builds the TCP transport, whose sockets notice a peer that has vanished.
fn sockets() -> Map<tcp::tokio::Transport, fn(TcpStream, ConnectedPoint) -> TcpStream> {
    tcp::tokio::Transport::new(tcp::Config::default().nodelay(true)).map(|stream: TcpStream, _| {
        // Errors are ignored, because libp2p's pings also find a dead connection, only later.
        let socket = SockRef::from(&stream.0);
        let probes = TcpKeepalive::new()
            .with_time(DEAD_AFTER)
            .with_interval(KEEPALIVE_PROBE_EVERY);
        let _ = socket.set_tcp_keepalive(&probes);
        #[cfg(target_os = "linux")]
        let _ = socket.set_tcp_user_timeout(Some(DEAD_AFTER));
        stream
    })
}

/// The upgrade from a socket to an authenticated, multiplexed connection. It is cloned for each
/// connection.
#[derive(Clone)]
struct Handshake {
    secret: Option<PnetConfig>,
    noise: noise::Config,
    tls: tls::Config,
    muxer: yamux::Config,
    dial_timeout: Duration,
    accept_timeout: Duration,
    traffic: Arc<Traffic>,
    gate: Gate,
    mismatch: Mismatch,
    /// Warns about secret mismatches. `None` on the public IPFS network, where incompatible peers
    /// are normal.
    mismatch_log: Option<Arc<SecretMismatchLog>>,
}

/// The reason why a connection handshake failed.
#[derive(Debug, thiserror::Error)]
enum HandshakeError {
    #[error("the handshake of the private network failed: {0}")]
    Secret(PnetError),
    /// The security negotiation failed in a way that suggests a different secret.
    #[error("{0}")]
    SecretMismatch(Mismatch),
    #[error("the connection was interrupted during the handshake")]
    Interrupted,
    #[error(
        "no security protocol in common, or the connection was closed, as it is if the secrets \
         differ"
    )]
    NoSecurity,
    #[error("the {protocol} {HANDSHAKE_FAILED}: {reason}")]
    Security {
        protocol: &'static str,
        reason: String,
    },
    #[error("no stream multiplexer in common")]
    NoMuxer,
    #[error("one of the two peers was removed from the cluster, and is refused")]
    Refused,
    #[error("the handshake took too long")]
    TooSlow,
}

impl Handshake {
    /// Applies the handshake and its timeouts to every socket of a transport.
    fn over(self, sockets: Boxed<Socket>) -> Connected {
        let sockets = TransportTimeout::with_outgoing_timeout(sockets, self.dial_timeout);
        let sockets = TransportTimeout::with_ingoing_timeout(sockets, self.accept_timeout);
        sockets
            .and_then(move |socket, endpoint| self.clone().run(socket, endpoint))
            .boxed()
    }

    async fn run(
        self,
        socket: Socket,
        endpoint: ConnectedPoint,
    ) -> Result<(PeerId, StreamMuxerBox), HandshakeError> {
        let limit = if endpoint.is_dialer() {
            self.dial_timeout
        } else {
            self.accept_timeout
        };
        let deadline = tokio::time::Instant::now() + limit;

        let mismatch_log = self.mismatch_log.clone();
        let result = self.run_until(deadline, socket, endpoint.clone()).await;
        if let Err(HandshakeError::SecretMismatch(mismatch)) = &result
            && let Some(mismatch_log) = mismatch_log
        {
            mismatch_log.log(&endpoint, *mismatch);
        }

        result
    }

    async fn run_until(
        self,
        deadline: tokio::time::Instant,
        socket: Socket,
        endpoint: ConnectedPoint,
    ) -> Result<(PeerId, StreamMuxerBox), HandshakeError> {
        let has_secret = self.secret.is_some();
        let socket = match self.secret {
            // A remote that sends nothing is probably a port scanner, so it is not reported as a
            // secret mismatch.
            Some(secret) => within(deadline, secret.handshake(socket).boxed())
                .await?
                .map(erased)
                .map_err(HandshakeError::Secret)?,
            None => socket,
        };

        let role = role(&endpoint);
        let (security, socket) =
            negotiate_security(deadline, role, socket, has_secret, self.mismatch).await?;

        let secured = if security == NOISE {
            secure(role, self.noise, socket, security)
        } else {
            secure(role, self.tls, socket, security)
        };
        let (peer, socket) = within(deadline, secured).await??;

        let offered: &[&str] = match (self.gate.refuses(&peer), self.gate.has_notices()) {
            (false, false) => &[YAMUX],
            (false, true) => &[YAMUX, REFUSAL_PROTOCOL],
            (true, true) => &[REFUSAL_PROTOCOL],
            (true, false) => return Err(HandshakeError::Refused),
        };
        // A choice of protocols costs the dialer a round trip, which a slow link must have time for.
        let deadline = deadline + self.dial_timeout;
        let (protocol, socket) = within(deadline, negotiate(role, socket, offered))
            .await?
            .map_err(|_| HandshakeError::NoMuxer)?;
        if protocol == REFUSAL_PROTOCOL {
            // The connection is refused whether or not the notices get through.
            let _ = within(deadline, self.gate.exchange_notices(peer, socket).boxed()).await;
            return Err(HandshakeError::Refused);
        }

        let socket = SplitFrames::new(socket);
        let muxer = match role {
            Endpoint::Dialer => self.muxer.upgrade_outbound(socket, protocol).await,
            Endpoint::Listener => self.muxer.upgrade_inbound(socket, protocol).await,
        };
        let muxer = muxer.map_err(|_| HandshakeError::NoMuxer)?;

        self.traffic.counts.upgraded(&endpoint, security);
        Ok((peer, StreamMuxerBox::new(Counted::new(muxer, self.traffic))))
    }
}

/// Agrees on a security protocol. This is the first exchange after the secret is applied, so it is
/// where different secrets show.
async fn negotiate_security(
    deadline: tokio::time::Instant,
    role: Endpoint,
    socket: Socket,
    has_secret: bool,
    mismatch: Mismatch,
) -> Result<(&'static str, Negotiated<Socket>), HandshakeError> {
    let greeting = Arc::new(Mutex::new(Greeting::Nothing));
    let socket = erased(GreetingCheck::new(socket, Arc::clone(&greeting)));
    let failure = match within(deadline, negotiate(role, socket, SECURITY)).await {
        Ok(Ok(agreed)) => return Ok(agreed),
        Ok(Err(NegotiationError::Failed)) => return Err(HandshakeError::NoSecurity),
        // A member that abandons a parallel dial, stops or is overloaded also ends up here.
        Ok(Err(_)) => HandshakeError::Interrupted,
        Err(too_slow) => too_slow,
    };

    let is_mismatch = match *greeting.lock() {
        Greeting::Garbage => true,
        Greeting::Readable => false,
        // A Rust listener sends its nonce, but does not respond to a greeting that it cannot read.
        Greeting::Nothing => has_secret && role == Endpoint::Dialer,
    };
    if is_mismatch {
        Err(HandshakeError::SecretMismatch(mismatch))
    } else {
        Err(failure)
    }
}

/// Returns our role in the handshake. During hole punching, a dialer may take the listener's role.
const fn role(endpoint: &ConnectedPoint) -> Endpoint {
    match endpoint {
        ConnectedPoint::Dialer { role_override, .. } => *role_override,
        ConnectedPoint::Listener { .. } => Endpoint::Listener,
    }
}

/// Negotiates one of `protocols`. A dialer proposes them in order, and does not wait for the
/// listener to confirm the last proposal.
fn negotiate(
    role: Endpoint,
    socket: Socket,
    protocols: &[&'static str],
) -> BoxFuture<'static, Result<(&'static str, Negotiated<Socket>), NegotiationError>> {
    let protocols = protocols.to_vec();
    match role {
        Endpoint::Dialer => dialer_select_proto(socket, protocols, Version::V1Lazy).boxed(),
        Endpoint::Listener => listener_select_proto(socket, protocols).boxed(),
    }
}

fn secure<U, C, E>(
    role: Endpoint,
    upgrade: U,
    socket: Negotiated<Socket>,
    protocol: &'static str,
) -> BoxFuture<'static, Result<(PeerId, Socket), HandshakeError>>
where
    U: InboundConnectionUpgrade<
            Negotiated<Socket>,
            Output = (PeerId, C),
            Error = E,
            Info = &'static str,
        > + OutboundConnectionUpgrade<Negotiated<Socket>, Output = (PeerId, C), Error = E>,
    <U as InboundConnectionUpgrade<Negotiated<Socket>>>::Future: Send + 'static,
    <U as OutboundConnectionUpgrade<Negotiated<Socket>>>::Future: Send + 'static,
    C: Duplex + 'static,
    E: std::error::Error + 'static,
{
    let done = move |secured: Result<(PeerId, C), E>| match secured {
        Ok((peer, socket)) => Ok((peer, erased(socket))),
        Err(e) => Err(HandshakeError::Security {
            protocol,
            reason: e.to_string(),
        }),
    };

    match role {
        Endpoint::Dialer => upgrade.upgrade_outbound(socket, protocol).map(done).boxed(),
        Endpoint::Listener => upgrade.upgrade_inbound(socket, protocol).map(done).boxed(),
    }
}

async fn within<T>(
    deadline: tokio::time::Instant,
    work: impl Future<Output = T>,
) -> Result<T, HandshakeError> {
    tokio::time::timeout_at(deadline, work)
        .await
        .map_err(|_| HandshakeError::TooSlow)
}
