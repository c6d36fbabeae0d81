//! The `config` endpoints, which show the node's settings in the structure of Kubo's configuration.
//!
//! The node is configured in `service.json`. Only `Bootstrap` and `Peering.Peers` can be changed
//! here.

use std::sync::Arc;

use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_config::Embedded;
use cluster_types::go::quote::quote;
use cluster_types::rpc::Failure;
use cluster_types::{Multiaddr, parse_multiaddr};
use libp2p::multiaddr::Protocol;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::peers::{AddrInfo, edit, texts};
use super::swarm::peer_id;
use crate::Core;
use crate::error::Error;
use crate::network::peer_lists::Lists;
use crate::network::peering::contacts;

/// Maximum size of the document that `config/replace` reads.
const MAX_DOCUMENT_BYTES: usize = 1 << 20;

/// The keys of a new Kubo configuration that the node has no setting for, by the JSON value that
/// says so.
const UNSET: [(&str, &str); 6] = [
    (
        "null",
        "Datastore.BlockKeyCacheSize Gateway.AllowCodecConversion Gateway.DeserializedResponses \
         Gateway.DisableHTMLErrors Gateway.ExposeRoutingAPI Import.BatchMaxNodes \
         Import.BatchMaxSize Import.CidVersion Import.FastProvideDAG Import.FastProvideRoot \
         Import.FastProvideWait Import.HashFunction Import.UnixFSChunker Import.UnixFSDAGLayout \
         Import.UnixFSDirectoryMaxLinks Import.UnixFSFileMaxLinks \
         Import.UnixFSHAMTDirectoryMaxFanout Import.UnixFSHAMTDirectorySizeEstimation \
         Import.UnixFSHAMTDirectorySizeThreshold Import.UnixFSRawLeaves Ipns.ResolveCacheSize \
         Mounts.FuseAllowOther Mounts.IPFS Mounts.IPNS Mounts.MFS Mounts.StoreMode \
         Mounts.StoreMtime Plugins.Plugins Swarm.AddrFilters",
    ),
    (
        "{}",
        "API.HTTPHeaders AutoNAT Bitswap Gateway.HTTPHeaders Internal Migration \
         Pinning.RemoteServices Provide.DHT Provider Reprovider Swarm.ConnMgr Swarm.RelayClient \
         Swarm.RelayService Swarm.ResourceMgr Swarm.Transports.Multiplexers \
         Swarm.Transports.Network Swarm.Transports.Security Version",
    ),
    (
        "[]",
        "Addresses.AppendAnnounce Addresses.NoAnnounce Ipns.DelegatedPublishers",
    ),
    (
        "false",
        "AutoConf.Enabled AutoTLS.Enabled Datastore.HashOnRead Experimental.FilestoreEnabled \
         Experimental.Libp2pStreamMounting Experimental.OptimisticProvide \
         Experimental.P2pHttpProxy Experimental.UrlstoreEnabled Pubsub.DisableSigning \
         Swarm.DisableBandwidthMetrics Swarm.DisableNatPortMap",
    ),
    (
        "0",
        "Datastore.BloomFilterSize Experimental.OptimisticProvideJobsPoolSize",
    ),
    (
        "\"\"",
        "Gateway.RootRedirect Ipns.RecordLifetime Ipns.RepublishPeriod Pubsub.Router",
    ),
];

/// Returns the node's configuration in the JSON structure of Kubo's. It contains no secret.
fn configuration(core: &Core, lists: &Lists) -> Value {
    let one = |addrs: &[Multiaddr]| match addrs {
        [] => json!(""),
        [addr] => json!(addr.to_string()),
        addrs => json!(texts(addrs)),
    };

    let config = &core.config;
    let peering: Vec<AddrInfo> = contacts(&lists.peering)
        .into_iter()
        .map(AddrInfo::from)
        .collect();

    let settings = [
        ("Addresses.API", one(&config.api_listen_multiaddress)),
        (
            "Addresses.Announce",
            json!(texts(&config.announce_multiaddress)),
        ),
        (
            "Addresses.Gateway",
            one(&config.gateway_listen_multiaddress),
        ),
        (
            "Addresses.Swarm",
            json!(texts(&config.swarm_listen_multiaddress)),
        ),
        ("Bootstrap", json!(texts(&lists.bootstrap))),
        (
            "DNS.Resolvers",
            json!(core.names.links().resolvers().services()),
        ),
        ("Datastore.GCPeriod", json!("1h")),
        ("Datastore.Spec", json!({"path": "blocks", "type": "lmdb"})),
        ("Datastore.StorageGCWatermark", json!(90)),
        (
            "Datastore.StorageMax",
            json!(storage_max(config.storage_max_bytes)),
        ),
        ("Discovery.MDNS.Enabled", json!(config.mdns)),
        ("Gateway.NoDNSLink", json!(config.no_dnslink)),
        ("Gateway.NoFetch", json!(config.no_fetch)),
        ("Gateway.PublicGateways", public_gateways(config)),
        (
            "HTTPRetrieval.Enabled",
            json!(core.fetcher.searcher.uses_gateways),
        ),
        (
            "Identity.PeerID",
            json!(core.swarm.local_peer().to_base58()),
        ),
        (
            "Peering.Peers",
            if peering.is_empty() {
                Value::Null
            } else {
                json!(peering)
            },
        ),
        (
            "Provide.Strategy",
            json!(config.provide_strategy.to_string()),
        ),
        (
            "Routing.DelegatedRouters",
            json!(core.fetcher.searcher.router_names()),
        ),
        ("Routing.Type", json!("auto")),
    ];

    let unset = UNSET.into_iter().flat_map(|(text, keys)| {
        keys.split(' ')
            .map(move |key| (key, serde_json::from_str::<Value>(text).unwrap_or_default()))
    });

    let mut all = Value::Null;
    for (key, value) in unset.chain(settings) {
        // Indexing creates the sections. No key in these tables leads through a value that is not a
        // section.
        let slot = key
            .split('.')
            .fold(&mut all, |section, name| &mut section[name]);
        *slot = value;
    }

    for (key, value) in core.import.section.as_object().into_iter().flatten() {
        all["Import"][key] = value.clone();
    }
    all
}

/// Returns the value of `Gateway.PublicGateways`, which is null if none is configured.
fn public_gateways(config: &Embedded) -> Value {
    let mut gateways = Value::Null;
    for (host, gateway) in &config.public_gateways {
        gateways[host.as_str()] = match gateway {
            Some(gateway) => json!({
                "DeserializedResponses": gateway.deserialized_responses,
                "InlineDNSLink": gateway.inline_dnslink,
                "NoDNSLink": gateway.no_dnslink,
                "Paths": gateway.paths,
                "UseSubdomains": gateway.use_subdomains,
            }),
            None => Value::Null,
        };
    }
    gateways
}

/// Formats a size for Kubo's `StorageMax` setting, in the largest decimal unit that divides it
/// exactly.
fn storage_max(bytes: u64) -> String {
    for (unit, size) in [("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1_000)] {
        if bytes >= size && bytes.is_multiple_of(size) {
            return format!("{}{unit}", bytes / size);
        }
    }
    format!("{bytes}B")
}

/// Refuses the keys that lead to secrets in Kubo's configuration.
fn refuse_secret(key: &str) -> Result<(), Failure> {
    let key = key.to_lowercase();
    if key == "identity" || key == "identity.privkey" {
        return Err(Failure::new(
            "cannot show or change private key through API",
        ));
    }

    let pattern = ["pinning", "remoteservices", "*", "api", "key"];
    let may_lead_to_credentials = key
        .split('.')
        .zip(pattern)
        .all(|(name, wanted)| wanted == "*" || name == wanted);
    if may_lead_to_credentials {
        return Err(Failure::new(
            "cannot show or change pinning services credentials",
        ));
    }
    Ok(())
}

/// Finds the value of a dotted key. The errors are those of Kubo's `MapGetKV`.
fn lookup<'a>(all: &'a mut Value, key: &str) -> Result<&'a mut Value, Failure> {
    let failed = |names: &[&str], fault: &str| {
        let cause = format!("{} {fault}", names.join("."));
        Failure::new(format!("failed to get config value: {}", quote(&cause)))
    };

    let names: Vec<&str> = key.split('.').collect();
    let mut value = all;
    for (at, name) in names.iter().enumerate() {
        let section = value
            .as_object_mut()
            .ok_or_else(|| failed(&names[..at], "key is not a map"))?;
        value = section
            .get_mut(*name)
            .ok_or_else(|| failed(&names[..=at], "not found"))?;
    }
    Ok(value)
}

/// Handles `config`, which shows a value, or sets it if it has a second argument.
pub(super) async fn config(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let key = call.args[0].clone();
    refuse_secret(&key)?;

    if let Some(text) = call.args.get(1) {
        let value: Value = if call.flag("json") {
            serde_json::from_str(text)
                .map_err(|cause| Failure::new(format!("failed to unmarshal json. {cause}")))?
        } else if call.flag("bool") {
            Value::Bool(text == "true")
        } else {
            Value::String(text.clone())
        };

        let key = key.clone();
        let set = update(Arc::clone(&core), move |all| {
            *lookup(all, &key).map_err(|_| read_only(&key))? = value;
            Ok(())
        });
        set.await?;
    }

    let mut all = configuration(&core, &core.peer_lists.get());
    let value = lookup(&mut all, &key)?.take();
    Ok(Reply::one(&json!({"Key": key, "Value": value})))
}

/// Handles the `config/show` endpoint.
pub(super) async fn show(core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    Ok(Reply::one(&configuration(&core, &core.peer_lists.get())))
}

/// Handles the `config/replace` endpoint.
pub(super) async fn replace(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let document = call.file("the configuration", MAX_DOCUMENT_BYTES).await?;
    let wanted = serde_json::from_slice::<Value>(&document)
        .ok()
        .filter(Value::is_object);
    let wanted = wanted.ok_or_else(|| Failure::new("failed to decode file as config"))?;

    let replaced = update(core, move |all| {
        *all = wanted;
        Ok(())
    });
    replaced.await?;
    Ok(Reply::Many(Box::pin(futures::stream::empty())))
}

/// Applies a change to the configuration. If it touches a key that is read-only, nothing changes.
async fn update(
    core: Arc<Core>,
    change: impl FnOnce(&mut Value) -> Result<(), Error> + Send + 'static,
) -> Result<(), Failure> {
    let changed = edit(Arc::clone(&core), move |lists| {
        let mut current = configuration(&core, lists);
        let mut wanted = current.clone();
        change(&mut wanted)?;

        lists.bootstrap = take::<String>(&mut wanted, "Bootstrap")?
            .iter()
            .map(|text| parse_multiaddr(text).map_err(Error::message))
            .collect::<Result<_, _>>()?;
        lists.peering = peering_addrs(take(&mut wanted, "Peering.Peers")?)?;

        // Apart from these two lists, nothing may differ.
        current["Bootstrap"] = Value::Null;
        current["Peering"]["Peers"] = Value::Null;
        match first_difference(&current, &wanted) {
            Some(names) => Err(read_only(&names.join("."))),
            None => Ok(()),
        }
    });
    changed.await
}

/// Decodes the list at `key`, and leaves null in its place. A list that is null or absent is empty.
fn take<T: DeserializeOwned>(all: &mut Value, key: &str) -> Result<Vec<T>, Error> {
    let value = lookup(all, key).map(Value::take).unwrap_or_default();
    let list: Option<Vec<T>> = serde_json::from_value(value).map_err(|cause| {
        Error::message(format!(
            "failed to set config value: {key}: {cause} (maybe use --json?)"
        ))
    })?;
    Ok(list.unwrap_or_default())
}

/// Converts the entries of `Peering.Peers` to addresses that end in a peer ID.
fn peering_addrs(peers: Vec<AddrInfo>) -> Result<Vec<Multiaddr>, Error> {
    let mut all = Vec::new();
    for AddrInfo { id, addrs } in peers {
        let peer = peer_id(&id)
            .map_err(|cause| Error::message(format!("Peering.Peers: {id:?}: {cause}")))?;

        let addrs = addrs.unwrap_or_default();
        if addrs.is_empty() {
            all.push(Multiaddr::from(Protocol::P2p(peer)));
        }
        for text in addrs {
            let addr = parse_multiaddr(&text).map_err(Error::message)?;
            all.push(addr.with(Protocol::P2p(peer)));
        }
    }
    Ok(all)
}

/// Returns the path to the first value that differs. An absent key counts as null.
fn first_difference<'a>(current: &'a Value, wanted: &'a Value) -> Option<Vec<&'a str>> {
    let (Value::Object(own), Value::Object(other)) = (current, wanted) else {
        return (current != wanted).then(Vec::new);
    };

    own.keys().chain(other.keys()).find_map(|name| {
        let mut names = first_difference(&current[name.as_str()], &wanted[name.as_str()])?;
        names.insert(0, name.as_str());
        Some(names)
    })
}

fn read_only(key: &str) -> Error {
    Error::message(format!(
        "cannot change {}: this node is configured in service.json, section \
         ipfs_connector.embedded; only Bootstrap and Peering.Peers can be changed through its API",
        quote(key)
    ))
}
