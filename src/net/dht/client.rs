//! Sends requests to DHT servers, and drives lookups with them.
//!
//! libp2p's Kademlia keeps the routing tables and serves other peers, but its lookups do not fit.
//! They wait ten seconds for every dead server, lose addresses that an earlier response has named,
//! and never return a peer that is only a DHT client.

use std::io;
use std::time::{Duration, Instant};

use cluster_types::PeerId;
use futures::stream::FuturesUnordered;
use futures::{AsyncWriteExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{timeout, timeout_at};
use tracing::debug;
use wire::dht_pb::{self, MAX_MESSAGE_BYTES, Request, Response};

use super::Scope;
use super::dead::DeadServers;
use super::lookup::{Goal, Lookup, Step};
use super::queries::Slots;
use crate::{Admission, Cmd, Contact, Error, Network, Quota, Stream, framing};

/// Time for which a request waits for a connection. Go allows as long for the first packet of a
/// server. The dial itself continues, so a slower server is available to the next request.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a response. Go: go-libp2p-kad-dht `dhtReadMessageTimeout`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The concurrent requests to one server. A Rust server resets streams beyond 32, and batches of
/// provider records need the rest.
const REQUESTS_PER_SERVER: Quota = Quota::each(8);

/// The state that all DHT queries of a swarm share.
pub(crate) struct Client {
    /// The lock is held briefly, also by the swarm's event loop.
    pub(crate) dead: Mutex<DeadServers>,
    /// Notified when a server enters the public routing table.
    pub(crate) new_server: Notify,
    pub(super) slots: Slots,
    requests: Admission,
    lookup_timeout: Duration,
}

/// What this peer itself knows about a key.
pub(crate) struct LocalView {
    /// The closest servers in the routing table.
    pub(crate) servers: Vec<Contact>,
    pub(crate) providers: Vec<Contact>,
    pub(crate) value: Option<Vec<u8>>,
}

/// The arguments of a lookup.
#[derive(Clone, Copy)]
pub(super) struct Query<'a> {
    pub(super) scope: Scope,
    pub(super) key: &'a [u8],
    pub(super) request: Request<'a>,
    pub(super) goal: Goal,
}

impl Client {
    pub(crate) fn new(lookup_timeout: Duration) -> Self {
        Self {
            dead: Mutex::default(),
            new_server: Notify::new(),
            slots: Slots::default(),
            requests: Admission::new(REQUESTS_PER_SERVER, REQUESTS_PER_SERVER),
            lookup_timeout,
        }
    }
}

impl From<&dht_pb::Peer> for Contact {
    fn from(named: &dht_pb::Peer) -> Self {
        Self::claiming(named.id, &named.addrs)
    }
}

impl Network {
    /// Returns the providers of a multihash that one server names.
    pub async fn providers_at(
        &self,
        scope: Scope,
        server: &Contact,
        key: &[u8],
    ) -> io::Result<Vec<Contact>> {
        let response = self.ask_server(scope, server, Request::GetProviders, key);
        let providers = response.await?.providers;
        Ok(providers.iter().map(Contact::from).collect())
    }

    /// Returns the peers close to a key that one server names.
    pub async fn closest_at(
        &self,
        scope: Scope,
        server: &Contact,
        key: &[u8],
    ) -> io::Result<Vec<Contact>> {
        let response = self.ask_server(scope, server, Request::FindNode, key);
        let closer = response.await?.closer;
        Ok(closer.iter().map(Contact::from).collect())
    }

    /// Reads the routing table and the record store. Fails if the table is empty.
    pub(super) async fn local_view(&self, scope: Scope, key: &[u8]) -> Result<LocalView, Error> {
        let (respond_to, answer) = oneshot::channel();
        let cmd = Cmd::ReadDht {
            scope,
            key: key.to_vec().into(),
            respond_to,
        };

        let view = self.ask(cmd, answer).await?;
        if view.servers.is_empty() {
            return Err(Error::NoDhtPeers);
        }
        Ok(view)
    }

    /// Runs a lookup from the servers `first`. Returns the closest servers that have responded.
    pub(super) async fn look_up(
        &self,
        query: Query<'_>,
        first: Vec<Contact>,
        on_response: &(dyn Fn(&Response) + Sync),
    ) -> Vec<Contact> {
        let deadline = Instant::now() + self.shared.dht.lookup_timeout;
        let mut lookup = Lookup::new(query.key, query.goal);
        let mut requests = FuturesUnordered::new();
        for server in first {
            self.add_candidate(&mut lookup, query.scope, server);
        }

        while Instant::now() < deadline {
            let step = lookup.next(Instant::now());
            self.presume_dead(lookup.take_silent());
            let wake_at = match step {
                Step::Done => break,
                Step::Wait(until) => until.unwrap_or(deadline),
                Step::Ask(server) => {
                    requests.push(self.timed_request(query, server));
                    continue;
                }
            };

            match timeout_at(wake_at.into(), requests.next()).await {
                Ok(Some((server, took, Ok(mut response)))) => {
                    for named in response.closer.iter_mut().chain(&mut response.providers) {
                        named.addrs.retain(|addr| query.scope.may_name(addr));
                    }

                    lookup.on_response(server, took);
                    on_response(&response);
                    for closer in &response.closer {
                        self.add_candidate(&mut lookup, query.scope, closer.into());
                    }
                }
                Ok(Some((server, _, Err(cause)))) => {
                    debug!(target: "dht", %server, "no response: {cause}");
                    lookup.on_failure(server);
                }
                Ok(None) => break,
                Err(_elapsed) => {}
            }
        }

        lookup.into_closest()
    }

    fn add_candidate(&self, lookup: &mut Lookup, scope: Scope, server: Contact) {
        if server.peer == self.local_peer {
            return;
        }

        let dead = self.shared.dht.dead.lock();
        let is_presumed_dead = dead.contains(&server.peer);
        if scope == Scope::Lan || dead.may_dial(&server.peer, Instant::now()) {
            lookup.add(server, is_presumed_dead);
        }
    }

    fn presume_dead(&self, silent: Vec<PeerId>) {
        for server in silent {
            if !self.shared.streams.is_connected(&server) {
                self.shared.dht.dead.lock().insert(server, Instant::now());
            }
        }
    }

    async fn timed_request(
        &self,
        query: Query<'_>,
        server: Contact,
    ) -> (PeerId, Duration, io::Result<Response>) {
        let began = Instant::now();
        let response = self
            .ask_server(query.scope, &server, query.request, query.key)
            .await;
        (server.peer, began.elapsed(), response)
    }

    /// Sends one request. An old connection may turn out to be broken, so a request on one is tried
    /// twice.
    pub(super) async fn ask_server(
        &self,
        scope: Scope,
        server: &Contact,
        request: Request<'_>,
        key: &[u8],
    ) -> io::Result<Response> {
        let mut message = Vec::new();
        request.encode(key, &mut message);

        let was_connected = self.shared.streams.is_connected(&server.peer);
        match self.exchange(scope, server, &message).await {
            Err(cause) if was_connected && cause.kind() != io::ErrorKind::TimedOut => {
                self.exchange(scope, server, &message).await
            }
            outcome => outcome,
        }
    }

    async fn exchange(
        &self,
        scope: Scope,
        server: &Contact,
        message: &[u8],
    ) -> io::Result<Response> {
        self.connect_to_server(server).await?;
        let _turn = self.shared.dht.requests.admit(server.peer, true, 1).await;
        let mut stream = self.open_to_server(scope, server.peer).await?;

        let response = timeout(RESPONSE_TIMEOUT, async {
            stream.write_all(message).await?;
            stream.flush().await?;
            let response = framing::read_bytes(&mut stream, MAX_MESSAGE_BYTES).await?;

            // The response is complete, whether or not the stream closes in order.
            let _ = stream.close().await;
            io::Result::Ok(response)
        });
        Response::decode(&response.await??).map_err(io::Error::other)
    }

    pub(super) async fn connect_to_server(&self, server: &Contact) -> io::Result<()> {
        let dialled = timeout(CONNECT_TIMEOUT, self.dial_without_search(server.clone())).await?;
        dialled.map_err(io::Error::other)
    }

    pub(super) async fn open_to_server(&self, scope: Scope, server: PeerId) -> io::Result<Stream> {
        if scope == Scope::Wan {
            let activity = self.shared.streams.activity(&server);
            activity.record_lookup(Instant::now());
        }

        match self.open_connected(server, &[scope.protocol_name()]).await {
            Ok((stream, _)) => Ok(stream),
            Err(cause @ Error::OpenTimeout { .. }) => {
                Err(io::Error::new(io::ErrorKind::TimedOut, cause))
            }
            Err(cause) => Err(io::Error::other(cause)),
        }
    }
}
