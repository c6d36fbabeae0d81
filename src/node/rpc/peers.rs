//! The `bootstrap/*` and `swarm/peering/*` endpoints. Go: Kubo
//! `core/commands/{bootstrap,swarm}.go`.

use std::collections::HashSet;
use std::sync::Arc;

use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_config::Embedded;
use cluster_types::rpc::Failure;
use cluster_types::{Multiaddr, PeerId, parse_multiaddr};
use futures::stream;
use net::{Contact, split_peer};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::swarm::peer_id;
use crate::error::Error;
use crate::network::peer_lists::Lists;
use crate::network::peering::contacts;
use crate::{Core, blocking};

/// A peer and its addresses in the JSON form of libp2p's `peer.AddrInfo`.
#[derive(Serialize, Deserialize)]
pub(super) struct AddrInfo {
    #[serde(rename = "ID")]
    pub(super) id: String,
    #[serde(rename = "Addrs")]
    pub(super) addrs: Option<Vec<String>>,
}

impl From<Contact> for AddrInfo {
    fn from(contact: Contact) -> Self {
        Self {
            id: contact.peer.to_base58(),
            addrs: Some(texts(&contact.addrs)),
        }
    }
}

pub(super) fn texts(addrs: &[Multiaddr]) -> Vec<String> {
    addrs.iter().map(ToString::to_string).collect()
}

/// Edits the node's stored peer lists.
pub(super) async fn edit<R: Send + 'static>(
    core: Arc<Core>,
    change: impl FnOnce(&mut Lists) -> Result<R, Error> + Send + 'static,
) -> Result<R, Failure> {
    Ok(blocking(move || {
        core.peer_lists
            .edit(&core.swarm, &core.fetcher.searcher, change)
    })
    .await?)
}

/// Parses addresses that must end in a peer ID.
fn peer_addrs(args: &[String]) -> Result<Vec<Multiaddr>, Failure> {
    let parse = |text: &String| {
        let addr = parse_multiaddr(text).map_err(|cause| Failure::new(cause.to_string()))?;
        if split_peer(&addr).is_some() {
            Ok(addr)
        } else {
            Err(Failure::new("invalid p2p multiaddr"))
        }
    };
    args.iter().map(parse).collect()
}

fn peers_reply(addrs: &[Multiaddr]) -> Reply {
    Reply::one(&json!({"Peers": texts(addrs)}))
}

fn without_duplicates(addrs: impl IntoIterator<Item = Multiaddr>) -> Vec<Multiaddr> {
    let mut seen = HashSet::new();
    addrs
        .into_iter()
        .filter(|addr| seen.insert(addr.clone()))
        .collect()
}

/// Handles the `bootstrap` and `bootstrap/list` endpoints.
pub(super) async fn bootstrap_list(core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    Ok(peers_reply(&core.peer_lists.get().bootstrap))
}

/// Handles `bootstrap/add`. As in Kubo, the given addresses move to the front of the list.
pub(super) async fn bootstrap_add(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let mut given = Vec::new();
    for text in call.take_args().await? {
        if text == "default" || text == "auto" {
            given.extend(Embedded::default().bootstrap);
            continue;
        }

        let addr = parse_multiaddr(&text).map_err(|cause| Failure::new(cause.to_string()))?;
        match split_peer(&addr) {
            None => return Err(Failure::new(format!("invalid bootstrap address: {text}"))),
            Some((_, transport)) if transport.is_empty() => {
                return Err(Failure::new(format!(
                    "bootstrap address without a transport: {text}"
                )));
            }
            Some(_) => given.push(addr),
        }
    }

    if given.is_empty() {
        return Err(Failure::new("no bootstrap peers to add"));
    }

    let added = edit(core, move |lists| {
        lists.bootstrap = without_duplicates(given.iter().chain(&lists.bootstrap).cloned());
        Ok(without_duplicates(given))
    });
    Ok(peers_reply(&added.await?))
}

/// Handles `bootstrap/rm`. An argument that is only a peer ID removes all addresses of that peer.
pub(super) async fn bootstrap_rm(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    if call.flag("all") {
        return bootstrap_rm_all(core, call).await;
    }

    let given = contacts(&peer_addrs(&call.take_args().await?)?);
    let is_given = move |addr: &Multiaddr| {
        let Some((peer, transport)) = split_peer(addr) else {
            return false;
        };
        given.iter().any(|contact| {
            contact.peer == peer && (contact.addrs.is_empty() || contact.addrs.contains(&transport))
        })
    };

    let removed = edit(core, move |lists| {
        let (removed, kept): (Vec<Multiaddr>, Vec<Multiaddr>) =
            lists.bootstrap.drain(..).partition(is_given);
        lists.bootstrap = kept;
        Ok(removed)
    });
    Ok(peers_reply(&removed.await?))
}

/// Handles the `bootstrap/rm/all` endpoint.
pub(super) async fn bootstrap_rm_all(core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    let removed = edit(core, |lists| Ok(std::mem::take(&mut lists.bootstrap))).await?;
    Ok(peers_reply(&removed))
}

/// Handles the `swarm/peering/ls` endpoint.
pub(super) async fn peering_ls(core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    #[derive(Serialize)]
    struct Peers {
        #[serde(rename = "Peers")]
        peers: Vec<AddrInfo>,
    }

    Ok(Reply::one(&Peers {
        peers: core
            .peering
            .list()
            .into_iter()
            .map(AddrInfo::from)
            .collect(),
    }))
}

/// Handles `swarm/peering/add`. As in Kubo, the change lasts until the node stops.
pub(super) async fn peering_add(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let add = |contact: Contact| {
        let peer = contact.peer;
        core.peering
            .add(contact)
            .map(|()| peer)
            .map_err(Failure::from)
    };
    Ok(statuses(
        contacts(&peer_addrs(&call.args)?).into_iter().map(add),
    ))
}

/// Handles the `swarm/peering/rm` endpoint.
pub(super) async fn peering_rm(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    Ok(statuses(call.args.iter().map(|text| {
        peer_id(text).inspect(|peer| core.peering.remove(peer))
    })))
}

/// Runs changes up to the first failure, and reports each as one row.
fn statuses(changes: impl Iterator<Item = Result<PeerId, Failure>>) -> Reply {
    let mut rows = Vec::new();
    for change in changes {
        let has_failed = change.is_err();
        rows.push(change.map(|peer| json!({"ID": peer.to_base58(), "Status": "success"})));
        if has_failed {
            break;
        }
    }
    Reply::many(stream::iter(rows))
}
