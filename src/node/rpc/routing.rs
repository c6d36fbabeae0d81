//! The `routing/*` endpoints for providers, peer addresses and IPNS records. Go: Kubo
//! `core/commands/routing.go`.

use std::collections::HashSet;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::rpc::Failure;
use cluster_types::{Cid, Multiaddr, PeerId, parse_cid};
use futures::{StreamExt as _, stream};
use ipld::read::path::{self, Path};
use libp2p::multiaddr::Protocol;
use net::Contact;
use serde::Serialize;

use super::options::{first_arg, require_online};
use super::swarm::{known_addrs, peer_id};
use crate::names::{Search, ipns, parse_ipns_name};
use crate::{Core, blocking};

/// Default number of providers that `routing/findprovs` searches for.
const N_PROVIDERS: i64 = 20;

/// Type codes of DHT query events. Go: `go-libp2p/core/routing/query.go`.
const FINAL_PEER: u8 = 2;
const PROVIDER: u8 = 4;
const VALUE: u8 = 5;

#[derive(Serialize)]
struct Response {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Addrs")]
    addrs: Vec<String>,
}

#[derive(Serialize)]
struct Event {
    #[serde(rename = "Extra")]
    extra: &'static str,
    #[serde(rename = "ID")]
    id: &'static str,
    #[serde(rename = "Responses")]
    responses: Vec<Response>,
    #[serde(rename = "Type")]
    kind: u8,
}

impl Event {
    fn new(kind: u8, peer: PeerId, addrs: &[Multiaddr]) -> Self {
        let addrs = addrs.iter().map(ToString::to_string).collect();
        Self {
            extra: "",
            id: "",
            responses: vec![Response {
                id: peer.to_base58(),
                addrs,
            }],
            kind,
        }
    }
}

/// Output of `routing/get` and `routing/put`. Its JSON keys follow the field order of the Go
/// struct, unlike those of the other DHT query events.
#[derive(Serialize)]
struct Value {
    #[serde(rename = "ID")]
    id: String,
    #[serde(rename = "Type")]
    kind: u8,
    #[serde(rename = "Responses")]
    responses: Option<()>,
    #[serde(rename = "Extra")]
    extra: String,
}

/// Parses a CID, or a content path or URI that consists of only a CID.
fn parse(text: &str) -> Result<Cid, Failure> {
    if text.contains(['/', ':']) && parse_cid(text).is_err() {
        return match path::parse_arg(text)? {
            Path::Immutable { root, segments, .. } if segments.is_empty() => Ok(root),
            _ => Err(Failure::new(format!(
                "{text:?} is not a single CID; resolve it first"
            ))),
        };
    }

    cluster_types::check_id_length(text).map_err(|e| Failure::new(format!("invalid cid: {e}")))?;
    text.parse()
        .map_err(|e| Failure::new(format!("invalid cid: {e}")))
}

/// Handles the `routing/findprovs` endpoint.
pub(super) async fn find_providers(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    require_online(&call)?;
    let n_providers = call.number("num-providers").unwrap_or(N_PROVIDERS);
    if n_providers < 1 {
        return Err(Failure::new("number of providers must be greater than 0"));
    }

    let cid = parse(&first_arg(&mut call).await?)?;

    let local_peer = core.swarm.local_peer();
    let local_addrs = core.swarm.addrs();
    let mut seen = HashSet::new();
    let events = core.fetcher.searcher.find(cid).map(|found| found.contact);
    let events = events.filter(move |contact| std::future::ready(seen.insert(contact.peer)));
    let events = events
        .take(usize::try_from(n_providers).unwrap_or(usize::MAX))
        .map(move |contact: Contact| {
            let addrs = if contact.peer == local_peer {
                &local_addrs
            } else {
                &contact.addrs
            };
            Ok(Event::new(PROVIDER, contact.peer, addrs))
        });
    Ok(Reply::many(events))
}

/// Handles the `routing/findpeer` endpoint.
pub(super) async fn find_peer(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    require_online(&call)?;
    let peer = peer_id(&first_arg(&mut call).await?)?;

    if !core.swarm.is_connected(&peer) {
        // A failed dial is ignored, because the DHT lookup may have found the peer's addresses
        // anyway.
        let addr = Multiaddr::empty().with(Protocol::P2p(peer));
        let _ = core.swarm.connect(&addr).await;
    }

    let addrs = known_addrs(&core, peer);
    if addrs.is_empty() {
        return Err(Failure::new("routing: not found"));
    }

    let event = Event::new(FINAL_PEER, peer, &addrs);
    Ok(Reply::many(stream::iter([Ok(event)])))
}

/// Handles the `routing/provide` endpoint.
pub(super) async fn provide(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    require_online(&call)?;
    if core.swarm.connections().is_empty() {
        return Err(Failure::new("cannot provide, no connected peers"));
    }

    let cids: Vec<Cid> = call
        .take_args()
        .await?
        .iter()
        .map(|text| parse(text))
        .collect::<Result<_, _>>()?;

    for cid in &cids {
        let repo = core.repo.clone();
        let wanted = *cid;
        if blocking(move || Ok(repo.size(&wanted)?)).await?.is_none() {
            return Err(Failure::new(format!(
                "block {cid} not found locally, cannot provide"
            )));
        }
    }

    for cid in &cids {
        let provided = core.swarm.provide_now(cid).await;
        provided.map_err(|e| Failure::new(format!("error providing cid: {e}")))?;
    }
    Ok(Reply::many(stream::empty::<Result<Event, Failure>>()))
}

/// Handles the `routing/reprovide` endpoint.
pub(super) async fn reprovide(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    require_online(&call)?;
    core.swarm.reprovide();
    Ok(Reply::many(stream::empty::<Result<Event, Failure>>()))
}

/// Parses a DHT key of the form `/ipns/NAME`, the only kind of record that the node supports.
pub(super) fn name_of(key: &str) -> Result<PeerId, Failure> {
    let name = key.strip_prefix("/ipns/").unwrap_or(key);
    let none = || {
        Failure::new(format!(
            "{key:?} is no name with a record: /ipns/KEY is expected"
        ))
    };
    parse_ipns_name(name).ok_or_else(none)
}

/// Looks up the newest record of a name, without the cache.
pub(super) async fn latest_record(
    core: &Core,
    name: &PeerId,
    is_offline: bool,
) -> Result<ipns::SignedRecord, Failure> {
    let names = core.names.with_search(Search {
        skips_cache: true,
        ..Search::default()
    });
    Ok(names.record(name, is_offline).await?)
}

/// Handles the `routing/get` endpoint.
pub(super) async fn get_value(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let name = name_of(&call.args[0])?;
    let found = latest_record(&core, &name, call.is_offline()).await?;

    let value = Value {
        id: String::new(),
        kind: VALUE,
        responses: None,
        extra: STANDARD.encode(found.bytes),
    };
    Ok(Reply::many(stream::iter([Ok(value)])))
}

/// Handles the `routing/put` endpoint.
pub(super) async fn put_value(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let name = name_of(&call.args[0])?;
    let allow_offline = call.flag("allow-offline");
    let is_offline = call.is_offline();
    let bytes = call.file("a record", ipns::MAX_BYTES).await?;

    core.names
        .put_record(&name, bytes.into(), allow_offline, is_offline)
        .await?;

    let value = Value {
        id: name.to_base58(),
        kind: VALUE,
        responses: None,
        extra: String::new(),
    };
    Ok(Reply::many(stream::iter([Ok(value)])))
}
