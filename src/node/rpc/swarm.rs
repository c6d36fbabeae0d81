//! The `swarm/*` and `ping` endpoints, and `id` for remote peers. Go: Kubo
//! `core/commands/{swarm,ping,id}.go`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::go::quote::quote;
use cluster_types::go::time::Duration as GoDuration;
use cluster_types::rpc::Failure;
use cluster_types::{Multiaddr, PeerId};
use futures::{StreamExt as _, stream};
use libp2p::multiaddr::Protocol;
use net::{Connection, Contact, Identity};
use serde::Serialize;
use tokio::time::Instant;

use super::options::{first_arg, require_online};
use crate::Core;
use crate::network::peering::contacts;
use crate::network::swarm::{Pinger, Swarm};

/// Interval between two pings of one `ping` call.
const PING_EVERY: Duration = Duration::from_secs(1);

/// Maximum number of pings in one call, about an hour's worth. Kubo has no such limit.
const MAX_PINGS: i64 = 3600;

/// Kubo's numeric codes for the direction of a connection.
const INBOUND: u8 = 1;
const OUTBOUND: u8 = 2;

/// A peer's identity as reported by the libp2p identify protocol.
#[derive(Default, Serialize)]
pub(super) struct PeerInfo {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "PublicKey")]
    public_key: String,
    #[serde(rename = "Addresses")]
    addresses: Option<Vec<String>>,
    #[serde(rename = "AgentVersion")]
    agent_version: String,
    #[serde(rename = "Protocols")]
    protocols: Option<Vec<String>>,
}

impl PeerInfo {
    pub(super) fn new(
        peer: PeerId,
        addrs: &[Multiaddr],
        public_key: &[u8],
        agent: &str,
        protocols: Vec<String>,
    ) -> Self {
        let mut addresses: Vec<String> = addrs
            .iter()
            .map(|addr| format!("{addr}/p2p/{peer}"))
            .collect();
        addresses.sort();
        addresses.dedup();

        Self {
            id: peer.to_base58(),
            public_key: base64::engine::general_purpose::STANDARD.encode(public_key),
            addresses: (!addresses.is_empty()).then_some(addresses),
            agent_version: agent.to_owned(),
            protocols: (!protocols.is_empty()).then_some(protocols),
        }
    }

    /// Replaces the text of the peer's ID.
    pub(super) fn with_id(self, id: String) -> Self {
        Self { id, ..self }
    }

    /// Describes a remote peer. `identity` is `None` if the peer has not completed the identify
    /// exchange.
    fn of(peer: PeerId, identity: Option<&Identity>, addrs: &[Multiaddr]) -> Self {
        match identity {
            Some(identity) => Self::new(
                peer,
                addrs,
                &identity.public_key,
                &identity.agent,
                identity.protocols.clone(),
            ),
            None => Self::new(peer, addrs, &[], "", Vec::new()),
        }
    }
}

#[derive(Serialize)]
struct Peer {
    #[serde(rename = "Addr")]
    addr: String,
    #[serde(rename = "Peer")]
    peer: String,
    #[serde(rename = "Latency", skip_serializing_if = "Option::is_none")]
    latency: Option<String>,
    #[serde(rename = "Direction", skip_serializing_if = "Option::is_none")]
    direction: Option<u8>,
    #[serde(rename = "Identify")]
    identify: PeerInfo,
}

#[derive(Serialize)]
struct Peers {
    #[serde(rename = "Peers")]
    peers: Option<Vec<Peer>>,
}

#[derive(Serialize)]
struct Addrs {
    #[serde(rename = "Addrs")]
    addrs: BTreeMap<String, Vec<String>>,
}

#[derive(Serialize)]
struct Strings {
    #[serde(rename = "Strings")]
    strings: Option<Vec<String>>,
}

impl Strings {
    fn sorted(mut strings: Vec<String>) -> Self {
        strings.sort();
        Self {
            strings: (!strings.is_empty()).then_some(strings),
        }
    }
}

/// Handles the `swarm/peers` endpoint.
pub(super) async fn peers(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let is_verbose = call.flag("verbose");
    let wants = |name| is_verbose || call.flag(name);
    let known: BTreeMap<PeerId, Vec<Multiaddr>> = if wants("identify") {
        core.swarm
            .known_peers()
            .into_iter()
            .map(|known| (known.peer, known.addrs))
            .collect()
    } else {
        BTreeMap::new()
    };

    let peer = |connection: Connection| {
        let peer = connection.peer;
        let addrs = known.get(&peer).map(Vec::as_slice).unwrap_or_default();
        Peer {
            addr: connection.addr.to_string(),
            peer: peer.to_base58(),
            latency: wants("latency").then(|| latency(connection.latency)),
            direction: wants("direction").then_some(if connection.is_outbound {
                OUTBOUND
            } else {
                INBOUND
            }),
            identify: if wants("identify") {
                PeerInfo::of(peer, connection.identity.as_deref(), addrs)
            } else {
                PeerInfo::default()
            },
        }
    };

    let peers: Vec<Peer> = core.swarm.connections().into_iter().map(peer).collect();
    Ok(Reply::one(&Peers {
        peers: (!peers.is_empty()).then_some(peers),
    }))
}

fn latency(latency: Option<Duration>) -> String {
    latency.map_or_else(
        || "n/a".to_owned(),
        |latency| go_duration(latency).to_string(),
    )
}

fn go_duration(span: Duration) -> GoDuration {
    GoDuration(i64::try_from(span.as_nanos()).unwrap_or(i64::MAX))
}

/// Handles the `swarm/addrs` endpoint.
pub(super) async fn addrs(core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    let texts = |addrs: Vec<Multiaddr>| addrs.iter().map(ToString::to_string).collect();
    let local = (
        core.swarm.local_peer().to_base58(),
        texts(core.swarm.addrs()),
    );
    let known = core
        .swarm
        .known_peers()
        .into_iter()
        .filter(|known| !known.addrs.is_empty());
    let known = known.map(|known| (known.peer.to_base58(), texts(known.addrs)));

    Ok(Reply::one(&Addrs {
        addrs: known.chain([local]).collect(),
    }))
}

/// Handles the `swarm/addrs/local` endpoint.
pub(super) async fn addrs_local(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let peer = core.swarm.local_peer();
    let text = |addr: &Multiaddr| {
        if call.flag("id") {
            format!("{addr}/p2p/{peer}")
        } else {
            addr.to_string()
        }
    };
    Ok(Reply::one(&Strings::sorted(
        core.swarm.addrs().iter().map(text).collect(),
    )))
}

/// Handles the `swarm/addrs/listen` endpoint.
pub(super) async fn addrs_listen(core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    Ok(Reply::one(&Strings::sorted(
        core.swarm
            .sockets()
            .iter()
            .map(ToString::to_string)
            .collect(),
    )))
}

/// Maximum length of a multiaddress. The peer IDs in it are in base 58, which takes quadratic time
/// to decode.
const MAX_ADDR_BYTES: usize = 4096;

/// Parses a multiaddress that ends in `/p2p/ID`, and returns the peer ID and the full address.
fn peer_addr(text: &str) -> Result<(PeerId, Multiaddr), Failure> {
    if !text.starts_with('/') {
        let why = if text.is_empty() {
            "empty multiaddr"
        } else {
            "must begin with /"
        };
        return Err(Failure::new(format!(
            "failed to parse multiaddr {}: {why}",
            quote(text)
        )));
    }

    let addr: Multiaddr = text
        .parse()
        .map_err(|e| Failure::new(format!("failed to parse multiaddr {}: {e}", quote(text))))?;
    let last = addr.iter().last();
    match last {
        Some(Protocol::P2p(peer)) => Ok((peer, addr)),
        _ => Err(Failure::new(format!("found no ipfs peers at {addr}"))),
    }
}

/// Parses peer multiaddresses, and expands each `/dnsaddr` address into the peers that it lists.
async fn peer_addrs(texts: &[String]) -> Result<Vec<(PeerId, Multiaddr)>, Failure> {
    let mut found = Vec::new();
    for text in texts {
        if text.len() > MAX_ADDR_BYTES {
            let why = format!(
                "the text has {} bytes, the limit is {MAX_ADDR_BYTES}",
                text.len()
            );
            return Err(Failure::new(format!("failed to parse multiaddr: {why}")));
        }

        match text.parse::<Multiaddr>() {
            Ok(addr) if matches!(addr.iter().next(), Some(Protocol::Dnsaddr(_))) => {
                let resolved = net::resolve(&addr).await;
                let peers: Vec<_> = resolved
                    .iter()
                    .filter_map(|addr| peer_addr(&addr.to_string()).ok())
                    .collect();
                if peers.is_empty() {
                    return Err(Failure::new(format!("found no ipfs peers at {addr}")));
                }
                found.extend(peers);
            }
            _ => found.push(peer_addr(text)?),
        }
    }
    Ok(found)
}

/// Formats a dial error with Kubo's wording.
fn dial_failure(swarm: &Swarm, peer: PeerId, cause: &net::Error) -> String {
    if peer == swarm.local_peer() {
        return "failed to dial: dial to self attempted".to_owned();
    }

    match cause.dial_failure() {
        Some(net::DialFailure::NoAddresses) => "routing: not found".to_owned(),
        _ => format!("failed to dial: {cause}"),
    }
}

/// Handles the `swarm/connect` endpoint.
pub(super) async fn connect(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    require_online(&call)?;
    let named = peer_addrs(&call.take_args().await?).await?;
    let (peers, addrs): (Vec<PeerId>, Vec<Multiaddr>) = named.into_iter().unzip();

    // All addresses of a peer are dialled together, because one that works is enough.
    for contact in contacts(&addrs) {
        let peer = contact.peer;
        if let Err(e) = core.swarm.dial(&contact).await {
            let reason = dial_failure(&core.swarm, peer, &e);
            return Err(Failure::new(format!("connect {peer} failure: {reason}")));
        }
        core.swarm.protect(peer);
    }

    let strings = peers
        .iter()
        .map(|peer| format!("connect {peer} success"))
        .collect();
    Ok(Reply::one(&Strings {
        strings: Some(strings),
    }))
}

/// Handles the `swarm/disconnect` endpoint.
pub(super) async fn disconnect(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let mut strings = Vec::new();
    for (peer, mut addr) in peer_addrs(&call.take_args().await?).await? {
        addr.pop();
        let addr = (!addr.is_empty()).then_some(addr);
        let missing = if addr.is_some() {
            "conn not found"
        } else {
            "not connected"
        };

        let ended = core
            .swarm
            .disconnect(peer, addr)
            .await
            .map_err(|e| Failure::new(e.to_string()))?;
        strings.push(if ended > 0 {
            format!("disconnect {peer} success")
        } else {
            format!("disconnect {peer} failure: {missing}")
        });
    }
    Ok(Reply::one(&Strings {
        strings: Some(strings),
    }))
}

/// Parses a peer ID in base 58 or in CID form.
pub(super) fn peer_id(text: &str) -> Result<PeerId, Failure> {
    let failed = |e: &dyn std::fmt::Display| {
        Failure::new(format!("failed to parse peer ID: invalid cid: {e}"))
    };
    cluster_types::check_id_length(text).map_err(|e| failed(&e))?;

    match text.parse::<PeerId>() {
        Ok(peer) => Ok(peer),
        // A peer ID may also be written as a CID.
        Err(e) => match text.parse::<cluster_types::Cid>() {
            Ok(cid) => PeerId::from_multihash(*cid.hash()).map_err(|_| failed(&e)),
            Err(_) => Err(failed(&e)),
        },
    }
}

#[derive(Serialize)]
struct Pinged {
    #[serde(rename = "Success")]
    is_success: bool,
    #[serde(rename = "Time")]
    nanoseconds: u64,
    #[serde(rename = "Text")]
    text: String,
}

impl Pinged {
    fn note(text: String) -> Self {
        Self {
            is_success: true,
            nanoseconds: 0,
            text,
        }
    }

    fn took(time: Duration) -> Self {
        let nanoseconds = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        Self {
            is_success: true,
            nanoseconds,
            text: String::new(),
        }
    }

    fn failed(reason: &str) -> Self {
        Self {
            is_success: false,
            nanoseconds: 0,
            text: format!("Ping error: {reason}"),
        }
    }
}

/// State of a running `ping` call.
struct Pinging {
    swarm: Swarm,
    peer: PeerId,
    pinger: Option<Pinger>,
    n_left: i64,
    times: Vec<Duration>,
    step: Step,
    due: Instant,
}

enum Step {
    LookUp,
    Begin,
    Ping,
    End,
    Over,
}

impl Pinging {
    async fn next(&mut self) -> Option<Result<Pinged, Failure>> {
        loop {
            match self.step {
                Step::LookUp => {
                    self.step = Step::Begin;
                    return Some(Ok(Pinged::note(format!("Looking up peer {}", self.peer))));
                }
                Step::Begin => {
                    self.step = Step::Ping;
                    return Some(Ok(Pinged::note(format!("PING {}.", self.peer))));
                }
                Step::Ping if self.n_left == 0 => self.step = Step::End,
                Step::Ping => {
                    self.n_left -= 1;
                    tokio::time::sleep_until(self.due).await;
                    self.due = Instant::now() + PING_EVERY;
                    return Some(Ok(self.ping().await));
                }
                Step::End => {
                    self.step = Step::Over;
                    if self.times.is_empty() {
                        return Some(Err(Failure::new("ping failed")));
                    }
                    let total: Duration = self.times.iter().sum();
                    let average = total.as_secs_f64() * 1000.0 / self.times.len() as f64;
                    return Some(Ok(Pinged::note(format!("Average latency: {average:.2}ms"))));
                }
                Step::Over => return None,
            }
        }
    }

    async fn ping(&mut self) -> Pinged {
        if self.pinger.is_none() {
            match self.swarm.pinger(self.peer).await {
                Ok(pinger) => self.pinger = Some(pinger),
                Err(e) => {
                    // As in Kubo, a failed dial is not retried.
                    self.n_left = 0;
                    return Pinged::failed(&dial_failure(&self.swarm, self.peer, &e));
                }
            }
        }

        let Some(pinger) = &mut self.pinger else {
            return Pinged::failed("stopped");
        };
        match pinger.ping().await {
            Ok(time) => {
                self.times.push(time);
                Pinged::took(time)
            }
            Err(e) => {
                self.n_left = 0;
                Pinged::failed(&e.to_string())
            }
        }
    }
}

/// Handles the `ping` endpoint.
pub(super) async fn ping(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    require_online(&call)?;
    let arg = first_arg(&mut call).await?;
    let failed = |e: &Failure| Failure::new(format!("failed to parse peer address '{arg}': {e}"));
    let (peer, addr) = if arg.starts_with('/') {
        peer_addr(&arg)
            .map(|(peer, addr)| (peer, Some(addr)))
            .map_err(|e| failed(&e))?
    } else {
        (peer_id(&arg).map_err(|e| failed(&e))?, None)
    };

    if peer == core.swarm.local_peer() {
        return Err(Failure::new("error: can't ping self"));
    }
    let n_pings = call.number("count").unwrap_or(10);
    if n_pings <= 0 {
        return Err(Failure::new(format!(
            "ping count must be greater than 0, was {n_pings}"
        )));
    }

    let is_known = core.swarm.is_connected(&peer)
        || core
            .swarm
            .known_peers()
            .iter()
            .any(|known| known.peer == peer && !known.addrs.is_empty());
    let mut step = if is_known { Step::Begin } else { Step::LookUp };
    if let Some(mut addr) = addr
        && addr.pop().is_some()
        && !addr.is_empty()
    {
        // A dial error is ignored here, because the first ping reports it.
        let contact = Contact {
            peer,
            addrs: vec![addr],
        };
        let _ = core.swarm.dial(&contact).await;
        step = Step::Begin;
    }

    let pinging = Pinging {
        swarm: core.swarm.clone(),
        peer,
        pinger: None,
        n_left: n_pings.min(MAX_PINGS),
        times: Vec::new(),
        step,
        due: Instant::now(),
    };
    let steps = stream::unfold(pinging, |mut pinging| async move {
        let step = pinging.next().await?;
        Some((step, pinging))
    });
    Ok(Reply::many(steps.boxed()))
}

/// Describes a remote peer for `id`. Unless `is_offline` is set, connects to the peer if necessary.
pub(super) async fn id_of(
    core: &Core,
    peer: PeerId,
    is_offline: bool,
) -> Result<PeerInfo, Failure> {
    let connection = || {
        let connections = core.swarm.connections();
        connections
            .into_iter()
            .find(|connection| connection.peer == peer)
    };
    if !is_offline && connection().is_none() {
        let addr = Multiaddr::empty().with(Protocol::P2p(peer));
        let dialled = core.swarm.connect(&addr).await;
        dialled.map_err(|e| Failure::new(dial_failure(&core.swarm, peer, &e)))?;
    }

    let addrs = known_addrs(core, peer);
    let identity = connection().and_then(|connection| connection.identity);
    Ok(PeerInfo::of(peer, identity.as_deref(), &addrs))
}

/// Returns the addresses that the node knows for a peer.
pub(super) fn known_addrs(core: &Core, peer: PeerId) -> Vec<Multiaddr> {
    let known = core
        .swarm
        .known_peers()
        .into_iter()
        .find(|known| known.peer == peer);
    known.map(|known| known.addrs).unwrap_or_default()
}
