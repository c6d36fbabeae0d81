//! The client of the status protocol: asks other peers which cluster they belong to.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use cluster_types::{Multiaddr, PeerId, multiaddr_peer};
use futures::StreamExt as _;
use futures::io::AsyncWriteExt as _;
use futures::stream::FuturesUnordered;
use net::Network;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;

use super::super::framing;
use super::decision::{Facts, Intent, Response, Responses, State};
use crate::protocol::{GO_PROTOCOL, STATUS_PROTOCOL, Status, UNSUPPORTED_PROTOCOL};

/// Maximum size of a status response, which is enough for more than a thousand members.
const MAX_STATUS_BYTES: usize = 64 << 10;

/// Maximum number of peers that are asked for their status at once. Configured peers take
/// precedence over discovered ones.
const MAX_ASKED: usize = 64;

/// How long a peer with a log waits for status responses. An offline member delays the start-up
/// decision by at most this time.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a peer without a log waits for status responses. A missed response could make it found
/// a second cluster.
const EMPTY_SURVEY_TIMEOUT: Duration = Duration::from_secs(5);

/// Collects the inputs of the start-up decision that come from the network.
pub(super) struct Surveyor {
    pub(super) network: Network,
    pub(super) intent: Intent,
    /// The addresses of `--bootstrap`, without this peer's own.
    pub(super) bootstrap: Vec<Multiaddr>,
    pub(super) former_members: Vec<PeerId>,
}

/// The result of asking the other peers for their status once.
pub(super) struct Survey<'a> {
    pub(super) intent: Intent,
    pub(super) state: &'a State,
    pub(super) former_members: &'a [PeerId],
    pub(super) responses: Responses,
}

impl Surveyor {
    /// Requests the status of all configured, remembered and discovered peers.
    pub(super) async fn survey<'a>(&'a self, state: &'a State, request: &[u8]) -> Survey<'a> {
        let (members, limit) = match state {
            State::Log(log) => (log.members.as_slice(), SURVEY_TIMEOUT),
            State::GoLog(log) => (log.offer.members.as_slice(), SURVEY_TIMEOUT),
            _ => ([].as_slice(), EMPTY_SURVEY_TIMEOUT),
        };

        let mut intent = self.intent.clone();
        for addr in &self.bootstrap {
            // An unusable bootstrap address is ignored here, because the later attempt to join
            // reports it.
            if let Ok(Ok(peer)) = timeout(limit, self.network.import_addr(addr)).await
                && peer != intent.peer
            {
                intent.bootstrap.push(peer);
            }
        }

        let mut discovered = self.network.connected_peers();
        discovered.extend(
            self.network
                .known_peers()
                .into_iter()
                .map(|contact| contact.peer),
        );

        let peers = self.peers_to_ask(&intent, members, &discovered);
        let is_enough = |responses: &Responses| has_enough_responses(&intent, responses);
        let responses = query_all(&self.network, &peers, request, limit, is_enough).await;

        Survey {
            intent,
            state,
            former_members: &self.former_members,
            responses,
        }
    }

    /// Returns the other peers to ask for their status, the most relevant first.
    fn peers_to_ask(
        &self,
        intent: &Intent,
        members: &[PeerId],
        discovered: &[PeerId],
    ) -> Vec<PeerId> {
        let lists: [&[PeerId]; 7] = [
            &intent.bootstrap,
            members,
            &self.former_members,
            &intent.cofounders,
            &intent.configured,
            &intent.peerstore,
            discovered,
        ];

        let mut seen = BTreeSet::from([intent.peer]);
        lists
            .into_iter()
            .flatten()
            .copied()
            .filter(|peer| seen.insert(*peer))
            .take(MAX_ASKED)
            .collect()
    }

    /// Returns the addresses through which this peer asks to join the cluster of `via`.
    pub(super) fn entry_points(&self, via: PeerId) -> Vec<Multiaddr> {
        if self
            .bootstrap
            .iter()
            .any(|addr| multiaddr_peer(addr) == Some(via))
        {
            return self.bootstrap.clone();
        }

        let known = self.network.addrs_of(&[via]).into_iter().next();
        vec![
            known.unwrap_or_else(|| Multiaddr::empty().with(libp2p::multiaddr::Protocol::P2p(via))),
        ]
    }
}

impl Survey<'_> {
    pub(super) const fn facts(&self) -> Facts<'_> {
        Facts {
            intent: &self.intent,
            state: self.state,
            former_members: self.former_members,
            responses: &self.responses,
        }
    }
}

/// Whether the leader of a cluster that lists this peer has responded, and so have all bootstrap
/// peers, which may belong to another cluster.
fn has_enough_responses(intent: &Intent, responses: &Responses) -> bool {
    let has_own_leader = responses.iter().any(|(peer, response)| {
        let Response::Status(Status::Member(view)) = response else {
            return false;
        };
        view.leader == Some(*peer) && view.members.contains(&intent.peer)
    });

    has_own_leader
        && intent
            .bootstrap
            .iter()
            .all(|peer| responses.contains_key(peer))
}

/// Queries all `peers` concurrently. Returns when all have responded or failed, when `is_enough`
/// holds, or after `limit`.
async fn query_all(
    network: &Network,
    peers: &[PeerId],
    request: &[u8],
    limit: Duration,
    is_enough: impl Fn(&Responses) -> bool,
) -> Responses {
    let deadline = Instant::now() + limit;
    let mut pending: FuturesUnordered<_> = peers
        .iter()
        .map(|peer| async move { (*peer, query(network, *peer, request).await) })
        .collect();

    let mut responses = Responses::new();
    while !is_enough(&responses)
        && let Ok(Some((peer, response))) = timeout_at(deadline, pending.next()).await
    {
        match response {
            Ok(response) => drop(responses.insert(peer, response)),
            Err(cause) => debug!(target: "raft", %peer, "no status: {cause}"),
        }
    }
    responses
}

async fn query(network: &Network, peer: PeerId, request: &[u8]) -> io::Result<Response> {
    let opened = network
        .open(peer, &[STATUS_PROTOCOL, UNSUPPORTED_PROTOCOL, GO_PROTOCOL])
        .await;
    let (mut stream, protocol) = opened.map_err(io::Error::other)?;

    if protocol == GO_PROTOCOL {
        return Ok(Response::GoPeer);
    }
    if protocol == UNSUPPORTED_PROTOCOL {
        return Ok(Response::Unsupported);
    }

    framing::write(&mut stream, request).await?;
    stream.flush().await?;
    let response = framing::read(&mut stream, MAX_STATUS_BYTES)
        .await?
        .ok_or(io::ErrorKind::UnexpectedEof)?;

    let status = Status::decode(&response).map_err(io::Error::other)?;
    Ok(Response::Status(status))
}
