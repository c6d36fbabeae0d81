//! Replaces a relayed connection with a direct one, by DCUtR. See
//! <https://github.com/libp2p/specs/blob/master/relay/DCUtR.md>.
//!
//! The peer that has accepted the relayed connection begins. Both peers exchange their addresses,
//! and then dial each other at the same moment. libp2p's implementation does not fit: it keeps
//! offering addresses that the peer has left, and offers neither a confirmed address nor a port
//! that the router has changed.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use base::task::Tasks;
use cluster_types::{Multiaddr, PeerId};
use futures::{AsyncWriteExt as _, StreamExt as _};
use libp2p::swarm::ConnectionId;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition, WithPeerIdWithAddresses};
use tokio::time::{sleep, timeout};
use tracing::debug;

use super::{Cmd, Error, Network, Stream, addrs, framing};

/// `streams` offers this protocol only on the relayed connections that this peer has dialled.
pub(super) const PROTOCOL: &str = "/libp2p/dcutr";

/// Types of messages.
const CONNECT: i32 = 100;
const SYNC: i32 = 300;

/// Go's limits: the size of a message, the time for an exchange, and the number of attempts.
const MAX_MESSAGE_BYTES: usize = 4096;
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(60);
const ATTEMPTS: usize = 3;

/// Pause after an attempt. A Go peer gives up its dials after this time.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Time after which the peer is also dialled in the ordinary way, at its known addresses. If it is
/// reachable, that works from behind any NAT.
const REVERSAL_DELAY: Duration = Duration::from_secs(1);

/// Number of addresses that are offered and dialled. A Go peer dials this many at a time.
const MAX_ADDRS: usize = 8;

/// Maximum number of exchanges to which this peer responds at the same time.
const MAX_RESPONSES: usize = 128;

#[derive(prost::Message)]
struct Message {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(bytes = "vec", repeated, tag = "2")]
    addrs: Vec<Vec<u8>>,
}

/// Starts to respond to the peers that this peer has dialled through a relay.
pub(super) fn start(network: &Network, tasks: &Tasks) -> Result<(), Error> {
    let mut streams = network.accept(&[PROTOCOL], MAX_RESPONSES)?;
    let network = network.clone();

    tasks.spawn_until_stopped("hole punching", async move {
        let streams = futures::stream::poll_fn(|cx| streams.poll_recv(cx));
        let serve =
            async |(peer, stream)| run_exchange(peer, respond(&network, peer, stream)).await;
        streams.for_each_concurrent(MAX_RESPONSES, serve).await;
    });
    Ok(())
}

/// Tries to connect directly to a peer whose connection `relayed` has just been accepted.
pub(super) async fn upgrade(network: Network, peer: PeerId, relayed: ConnectionId) {
    let attempts = async {
        for _ in 0..ATTEMPTS {
            run_exchange(peer, initiate(&network, peer, relayed)).await;
            sleep(RETRY_DELAY).await;
        }
    };
    let reversal = async {
        sleep(REVERSAL_DELAY).await;
        run_exchange(peer, reverse(&network, peer)).await;
    };

    tokio::select! {
        () = network.shared.streams.until_replaced(&peer, relayed) => {}
        _ = futures::future::join(attempts, reversal) => {
            debug!(target: "p2p-holepunch", %peer, "no direct connection");
        }
    }
}

async fn run_exchange(peer: PeerId, exchange: impl Future<Output = io::Result<()>>) {
    let outcome = timeout(EXCHANGE_TIMEOUT, exchange).await;
    if let Err(cause) = outcome.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        debug!(target: "p2p-holepunch", %peer, "cannot punch a hole: {cause}");
    }
}

async fn initiate(network: &Network, peer: PeerId, relayed: ConnectionId) -> io::Result<()> {
    let opened = network.shared.streams.open_on(&peer, relayed, PROTOCOL);
    let mut stream = opened.await.ok_or(io::ErrorKind::Unsupported)?;

    let began = Instant::now();
    send(&mut stream, CONNECT, &own_addrs(network)).await?;
    let theirs = receive(&mut stream, CONNECT, &peer).await?;
    let round_trip = began.elapsed();

    send(&mut stream, SYNC, &[]).await?;
    sleep(round_trip / 2).await;
    // Two simultaneous TCP dials become one connection, in whose handshake this side listens.
    dial(network, dial_options(peer, theirs).override_role()).await?;
    stream.close().await
}

async fn respond(network: &Network, peer: PeerId, mut stream: Stream) -> io::Result<()> {
    let theirs = receive(&mut stream, CONNECT, &peer).await?;
    send(&mut stream, CONNECT, &own_addrs(network)).await?;
    receive(&mut stream, SYNC, &peer).await?;

    dial(network, dial_options(peer, theirs)).await?;
    stream.close().await
}

/// Dials a peer at its known addresses. The listening port is left to the hole punch.
async fn reverse(network: &Network, peer: PeerId) -> io::Result<()> {
    let known = network.shared.peerstore().addrs(&peer, Instant::now());
    dial(network, dial_options(peer, known).allocate_new_port()).await
}

fn dial_options(peer: PeerId, mut addrs: Vec<Multiaddr>) -> WithPeerIdWithAddresses {
    addrs.retain(|addr| addrs::is_direct(addr) && addrs::is_dialable(addr));
    debug!(target: "p2p-holepunch", %peer, ?addrs, "dialling");
    DialOpts::peer_id(peer)
        .condition(PeerCondition::Always)
        .addresses(addrs::most_useful(addrs, MAX_ADDRS))
}

async fn dial(network: &Network, options: WithPeerIdWithAddresses) -> io::Result<()> {
    let sent = network.commands.send(Cmd::Punch(options.build())).await;
    sent.map_err(|_| io::Error::other(Error::Stopped))
}

async fn send(stream: &mut Stream, kind: i32, addrs: &[Multiaddr]) -> io::Result<()> {
    let addrs = addrs.iter().map(Multiaddr::to_vec).collect();
    framing::write(stream, &Message { kind, addrs }).await
}

/// Reads a message of the given type, and returns its addresses.
async fn receive(stream: &mut Stream, kind: i32, peer: &PeerId) -> io::Result<Vec<Multiaddr>> {
    let message: Message = framing::read(stream, MAX_MESSAGE_BYTES).await?;
    if message.kind != kind {
        let reason = format!("a message of type {} instead of {kind}", message.kind);
        return Err(io::Error::other(reason));
    }

    let parsed = message.addrs.into_iter().flat_map(Multiaddr::try_from);
    Ok(parsed
        .filter_map(|addr| addrs::claimed_by(peer, &addr))
        .collect())
}

fn own_addrs(network: &Network) -> Vec<Multiaddr> {
    let observed = network.shared.contacts.observed();
    offer(&observed, &network.sockets(), &network.listen_addrs())
}

/// Selects the addresses at which the other peer should dial this one. `observed` has one address
/// for each open connection, the newest first.
fn offer(
    observed: &[Multiaddr],
    listening: &[Multiaddr],
    announced: &[Multiaddr],
) -> Vec<Multiaddr> {
    let has_public = observed.iter().any(addrs::is_public);
    let is_useful = |addr: &&Multiaddr| {
        let is_socket = addrs::is_plain_socket(addr) && !addrs::is_websocket(addr);
        is_socket && (addrs::is_public(addr) || !has_public)
    };

    let mut by_transport: BTreeMap<Vec<&str>, Vec<&Multiaddr>> = BTreeMap::new();
    for addr in observed.iter().filter(is_useful) {
        let stack = addr.protocol_stack().collect();
        by_transport.entry(stack).or_default().push(addr);
    }

    // The newest observation is right after a move, and the most frequent one if a peer errs. Most
    // routers keep the port, which gives an address for a transport that nobody has observed.
    let mut offered = Vec::new();
    let mut guessed = Vec::new();
    for seen in by_transport.into_values() {
        let newest = seen[0];
        offered.push(newest.clone());
        offered.extend(addrs::by_frequency(seen.into_iter()).next().cloned());
        if let Some(ip) = addrs::ip(newest) {
            guessed.extend(addrs::listeners_at(ip, listening));
        }
    }

    let all = offered.iter().chain(announced).chain(&guessed);
    addrs::most_useful(all.filter(is_useful).cloned(), MAX_ADDRS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Multiaddr {
        text.parse().unwrap()
    }

    #[test]
    fn the_newest_address_is_offered_after_any_number_of_moves() {
        let listening = ["/ip4/10.0.0.2/tcp/1", "/ip4/10.0.0.2/udp/1/quic-v1"].map(parse);
        let mut observed = Vec::new();

        for n in 0..200 {
            let with_changed_port = parse(&format!("/ip4/11.{n}.0.1/tcp/5000"));
            let never_observed = parse(&format!("/ip4/11.{n}.0.1/udp/1/quic-v1"));
            observed.insert(0, with_changed_port.clone());

            let offered = offer(&observed, &listening, &listening);

            assert!(offered.contains(&with_changed_port), "{offered:?}");
            assert!(offered.contains(&never_observed), "{offered:?}");
            assert!(offered.iter().all(addrs::is_public), "{offered:?}");
        }
    }
}
