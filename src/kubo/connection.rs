//! Tests and renews the daemon's connection to another daemon.
//!
//! Neither `swarm/connect` nor `swarm/peers` proves that. The first succeeds even if the other side
//! closes the connection at once, and the second lists a dead connection until it times out. So the
//! proof is a `ping` over a direct connection.

use std::time::Duration;

use cluster_types::go::query::escape;
use cluster_types::{Cid, Multiaddr, PeerId};
use futures::future::join_all;
use tracing::debug;

use super::json::{self, Documents, Text};
use super::request::Limit;
use super::{Client, ConnectionFault, Error, Route};

/// Time after which the daemon gives up a dial. It is go-libp2p's timeout for one address.
const DIAL_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout for the response to a ping, as in Kubo.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// The status with which a daemon reports a failed command. Any other means that it did not run it.
const COMMAND_FAILED: u16 = 500;

/// How Kubo and the embedded node print the code with which go-libp2p refuses a stream above its
/// limits. It accepts only two ping streams from a peer, and keep-alive pings can occupy both.
const STREAM_LIMIT: [&str; 2] = ["code: 0x1002", "error 4098"];

json::object! {
    /// One line of a `ping` response. A successful one without text is a round trip.
    PingLine {
        is_success: bool = "Success",
        text: Text<'a> = "Text",
    }
}

/// The result of a test of the connection to another daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectionState {
    /// The other daemon responds.
    Works,
    /// The daemon has tried to reach the other one, and has failed.
    Broken(ConnectionFault),
    /// A ping has timed out, but its connection is still open. Either the ping waits behind blocks,
    /// or the connection is dead and the daemon will soon close it.
    Stalled,
    /// The daemon has not made the test, for example because it is down.
    Unknown,
}

impl Client {
    /// Tests the connection to `daemon`. Dials its `addresses` if there is no direct connection.
    pub async fn test_connection(
        &self,
        daemon: &PeerId,
        addresses: &[Multiaddr],
    ) -> ConnectionState {
        if self.route_to(daemon).await == Some(Route::Direct) {
            let state = self.ping(daemon).await;
            let is_stalled = state == ConnectionState::Broken(ConnectionFault::NoResponse)
                && self.route_to(daemon).await == Some(Route::Direct);
            return if is_stalled {
                ConnectionState::Stalled
            } else {
                state
            };
        }

        // If the dial fails, the other daemon may still have connected in the meantime.
        let dialled = self.dial(daemon, addresses).await;
        match self.route_to(daemon).await {
            Some(Route::Relayed) => ConnectionState::Broken(ConnectionFault::OnlyRelayed),
            None if dialled != ConnectionState::Works => dialled,
            Some(Route::Direct) | None => self.ping(daemon).await,
        }
    }

    /// Closes the connections to `daemon`, and dials its `addresses`. Fails if they stay open. A
    /// dial that fails is left for [`Client::test_connection`] to find.
    pub async fn renew_connection(
        &self,
        daemon: &PeerId,
        addresses: &[Multiaddr],
    ) -> Result<(), Error> {
        let path = format!("swarm/disconnect?arg=%2Fp2p%2F{daemon}");
        self.request(&path).await?;

        self.dial(daemon, addresses).await;
        Ok(())
    }

    /// Asks the daemon to fetch a block. It gives up after `timeout`.
    pub async fn fetch_block(&self, block: &Cid, timeout: Duration) -> Result<(), Error> {
        let path = format!("block/stat?arg={block}&timeout={}ms", timeout.as_millis());
        self.request(&path).await?;
        Ok(())
    }

    /// Sends one ping to a daemon that seems to be connected. If the credentials do not permit
    /// `ping`, the connection is taken to work.
    pub async fn ping(&self, daemon: &PeerId) -> ConnectionState {
        // The state outlives an error, because a ping that times out has already written a line.
        let mut state = ConnectionState::Unknown;
        if let Err(cause) = self.read_ping(daemon, &mut state).await {
            debug!(target: "ipfshttp", "pinging the daemon {daemon}: {cause}");
            if let Error::Daemon { status, .. } | Error::Refused { status, .. } = cause
                && matches!(status, 403 | 404)
            {
                return ConnectionState::Works;
            }
        }
        state
    }

    /// Runs `ping`, and updates `state` with each line of the response.
    async fn read_ping(&self, daemon: &PeerId, state: &mut ConnectionState) -> Result<(), Error> {
        let path = format!("ping?arg={daemon}&count=1");
        let mut reply = self.open_reply(&path, self.request_limit()).await?;
        reply.limit = Limit::after(PING_TIMEOUT);

        let mut documents = Documents::default();
        while let Some(chunk) = reply.chunk().await? {
            documents.feed(&chunk, |reader| {
                while let Some(line) = reader.next::<PingLine<'_>>()? {
                    line.update(state);
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Returns how the daemon is connected to another one, if it says that it is.
    pub async fn route_to(&self, daemon: &PeerId) -> Option<Route> {
        self.swarm_routes().await.ok()?.remove(daemon)
    }

    /// Dials all addresses at once, because some of them may never respond.
    async fn dial(&self, daemon: &PeerId, addresses: &[Multiaddr]) -> ConnectionState {
        let mut targets: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        if targets.is_empty() {
            targets.push(format!("/p2p/{daemon}"));
        }

        // The daemon enforces the timeout, because the rate limiter counts an aborted request as a
        // failure of the daemon.
        let seconds = DIAL_TIMEOUT.as_secs();
        let dials = targets.into_iter().map(|target| async move {
            let path = format!("swarm/connect?arg={}&timeout={seconds}s", escape(&target));
            self.request(&path).await
        });

        let mut errors = Vec::new();
        for outcome in join_all(dials).await {
            let Err(cause) = outcome else {
                return ConnectionState::Works;
            };

            debug!(target: "ipfshttp", "connecting to the daemon {daemon}: {cause}");
            if let Error::Daemon {
                status: COMMAND_FAILED,
                message,
                ..
            } = cause
            {
                errors.push(message);
            }
        }

        if errors.is_empty() {
            return ConnectionState::Unknown;
        }
        ConnectionState::Broken(ConnectionFault::from_message(&errors.join("\n")))
    }
}

impl PingLine<'_> {
    /// Sets `state` to what is known after this line.
    fn update(&self, state: &mut ConnectionState) {
        let text = &*self.text.0;
        if text.starts_with("PING ") {
            // The ping is on its way. If it times out, no further line follows.
            *state = ConnectionState::Broken(ConnectionFault::NoResponse);
        } else if STREAM_LIMIT.iter().any(|code| text.contains(code)) {
            *state = ConnectionState::Unknown;
        } else if let Some(error) = text.strip_prefix("Ping error: ") {
            debug!(target: "ipfshttp", "pinging another daemon: {error}");
            *state = ConnectionState::Broken(ConnectionFault::from_message(error));
        } else if self.is_success && text.is_empty() {
            *state = ConnectionState::Works;
        }
    }
}
