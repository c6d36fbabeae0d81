//! Endpoints for the node's version, identity, configuration, shutdown and command list, and for path resolution.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_compat::go::quote::quote;
use cluster_compat::rpc::call::Call;
use cluster_compat::rpc::encoder::Encoder;
use cluster_compat::rpc::reply::{Failure, Reply};
use cluster_compat::rpc::signature::{GLOBAL, Opt};
use serde::Serialize;
use serde_json::{Value, json};

use super::super::{Core, path};
use super::KUBO_VERSION;
use super::name::{encode_name, resolve_name};
use super::options::resolver;
use super::swarm::{PeerInfo, id_of, peer_id};
use super::table::ENDPOINTS;

/// The Kubo repository version that the node reports to clients.
pub(super) const REPO_VERSION: &str = "18";

#[derive(Serialize)]
struct Version {
    #[serde(rename = "Version")]
    version: &'static str,
    #[serde(rename = "Commit")]
    commit: &'static str,
    #[serde(rename = "Repo")]
    repo: &'static str,
    #[serde(rename = "System")]
    system: String,
    #[serde(rename = "Golang")]
    golang: String,
}

/// Handles the `version` endpoint.
pub(super) async fn version(_core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let arch = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let version = Version {
        version: KUBO_VERSION,
        commit: "",
        repo: REPO_VERSION,
        system: format!("{arch}/{}", std::env::consts::OS),
        // Kubo reports its Go version in this field.
        golang: format!("ipfs-cluster-rs/{}", env!("CARGO_PKG_VERSION")),
    };
    Ok(match call.text("encoding") {
        "text" if call.flag("all") => Reply::Text(
            "text/plain",
            format!(
                "Kubo version: {KUBO_VERSION}\nRepo version: {REPO_VERSION}\nSystem version: {}\nGolang version: {}\n",
                version.system, version.golang
            ),
        ),
        "text" if call.flag("repo") => Reply::Text("text/plain", format!("{REPO_VERSION}\n")),
        "text" if call.flag("number") => Reply::Text("text/plain", format!("{KUBO_VERSION}\n")),
        "text" => Reply::Text("text/plain", format!("ipfs version {KUBO_VERSION}\n")),
        "xml" => Reply::Text(
            "application/xml",
            format!(
                "<VersionInfo><Version>{}</Version><Commit></Commit><Repo>{}</Repo><System>{}</System><Golang>{}\
                 </Golang></VersionInfo>",
                version.version, version.repo, version.system, version.golang
            ),
        ),
        _ => call.require_json().map(|()| Reply::one(&version))?,
    })
}

/// Handles the `id` endpoint.
pub(super) async fn id(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let own = core.keypair.public().to_peer_id();
    let peer = match call.args.first() {
        Some(text) => {
            cluster_compat::types::check_id_length(text)
                .map_err(|e| Failure::new(format!("invalid peer id: {e}")))?;
            peer_id(text).map_err(|_| Failure::new("invalid peer id"))?
        }
        None => own,
    };
    let id = match call.text("peerid-base") {
        "" => peer.to_base58(),
        base => encode_name(base, &peer)?,
    };
    let info = if peer == own {
        let mut protocols = core.protocols();
        protocols.sort();
        let public_key = core.keypair.public().encode_protobuf();
        PeerInfo::new(peer, &core.addrs(), &public_key, &format!("kubo/{KUBO_VERSION}"), protocols)
    } else {
        id_of(&core, peer, call.is_offline()).await?
    };
    Ok(Reply::one(&info.with_id(id)))
}

#[derive(Serialize)]
struct Path {
    #[serde(rename = "Path")]
    path: String,
}

/// Handles the `resolve` endpoint.
pub(super) async fn resolve(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let arg = call.take_args().await?.into_iter().next().unwrap_or_default();
    let (mut parsed, mut encoder) = (path::parse(&arg)?, call.encoder()?);
    if let Some(name) = arg.strip_prefix("/ipns/") {
        let is_recursive = call.flag("recursive");
        let path = resolve_name(&resolver(&core, &call)?, name, is_recursive, call.is_offline()).await?;
        if !is_recursive {
            return Ok(Reply::one(&Path { path }));
        }
        parsed = path::parse(&path)?;
    } else if call.text("cid-base").is_empty() {
        // As in Kubo, the result has the encoding of the CID in the argument.
        let root = if arg.starts_with('/') { arg.split('/').nth(2) } else { Some(arg.as_str()) };
        encoder = Encoder::like(root.unwrap_or_default());
    }
    let resolved = path::resolve(&source, &parsed).await?;
    Ok(Reply::one(&Path { path: resolved.to_path(encoder) }))
}

/// Returns the node's configuration in the JSON structure of Kubo's configuration.
fn configuration(core: &Core) -> Value {
    let texts = |addrs: &[cluster_compat::types::Multiaddr]| -> Vec<String> {
        addrs.iter().map(ToString::to_string).collect()
    };
    let one = |addrs: &[cluster_compat::types::Multiaddr]| match addrs {
        [] => json!(""),
        [addr] => json!(addr.to_string()),
        addrs => json!(texts(addrs)),
    };
    let config = &core.config;
    json!({
        "API": {"HTTPHeaders": {}},
        "Addresses": {
            "API": one(&config.api_listen_multiaddress),
            "Announce": texts(&config.announce_multiaddress),
            "AppendAnnounce": [],
            "Gateway": one(&config.gateway_listen_multiaddress),
            "NoAnnounce": [],
            "Swarm": texts(&config.swarm_listen_multiaddress),
        },
        "Bootstrap": texts(&config.bootstrap),
        "Datastore": {
            "GCPeriod": "1h",
            "HashOnRead": false,
            "Spec": {"path": "blocks", "type": "lmdb"},
            "StorageGCWatermark": 90,
            "StorageMax": storage_max(config.storage_max_bytes),
        },
        "Discovery": {"MDNS": {"Enabled": config.mdns}},
        "Experimental": {},
        "Gateway": {"NoFetch": config.no_fetch, "RootRedirect": ""},
        "Identity": {"PeerID": core.keypair.public().to_peer_id().to_base58()},
        "Pinning": {"RemoteServices": {}},
        "Provide": {"Strategy": config.provide_strategy.to_string()},
        "Routing": {"Type": "auto"},
        "Swarm": {},
    })
}

/// Formats a size for Kubo's `StorageMax` setting, in the largest decimal unit that divides it exactly.
fn storage_max(bytes: u64) -> String {
    for (unit, size) in [("GB", 1_000_000_000), ("MB", 1_000_000), ("kB", 1_000)] {
        if bytes >= size && bytes.is_multiple_of(size) {
            return format!("{}{unit}", bytes / size);
        }
    }
    format!("{bytes}B")
}

/// Handles `config`, which is read-only because the node is configured in `service.json`.
pub(super) async fn config(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let key = &call.args[0];
    if ["identity", "identity.privkey"].contains(&key.to_lowercase().as_str()) {
        return Err(Failure::new("cannot show or change private key through API"));
    }
    if call.args.len() > 1 {
        return Err(Failure::new(
            "this node is configured in service.json, section ipfs_connector.embedded; it is not changed through its API",
        ));
    }
    let all = configuration(&core);
    let mut value = &all;
    for part in key.split('.') {
        value = value.get(part).ok_or_else(|| {
            Failure::new(format!("failed to get config value: {}", quote(&format!("{key} not found"))))
        })?;
    }
    Ok(Reply::one(&json!({"Key": key, "Value": value})))
}

/// Handles the `config/show` endpoint.
pub(super) async fn config_show(core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    Ok(Reply::one(&configuration(&core)))
}

/// Handles the `shutdown` endpoint.
pub(super) async fn shutdown(core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    core.request_stop()?;
    Ok(Reply::Text("text/plain", String::new()))
}

#[derive(Serialize, Default)]
struct Command {
    #[serde(rename = "Name")]
    name: String,
    #[serde(rename = "Subcommands")]
    subcommands: Option<Vec<Command>>,
    #[serde(rename = "Options")]
    options: Option<Vec<CommandOption>>,
}

#[derive(Serialize)]
struct CommandOption {
    #[serde(rename = "Names")]
    names: Vec<&'static str>,
}

/// Handles `commands`, which lists the endpoint table.
pub(super) async fn commands(_core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let shows_options = call.flag("flags");
    let options = |options: &'static [Opt]| {
        let list = options.iter().map(|option| CommandOption { names: option.names.to_vec() });
        shows_options.then(|| list.collect::<Vec<_>>())
    };
    let mut groups: BTreeMap<&str, Command> = BTreeMap::new();
    for endpoint in ENDPOINTS {
        let (group, name) = endpoint.signature.path.split_once('/').unwrap_or((endpoint.signature.path, ""));
        let command =
            groups.entry(group).or_insert_with(|| Command { name: group.to_owned(), ..Command::default() });
        if name.is_empty() {
            command.options = options(endpoint.signature.options);
        } else {
            command.subcommands.get_or_insert_default().push(Command {
                name: name.to_owned(),
                options: options(endpoint.signature.options),
                ..Command::default()
            });
        }
    }
    let root = Command {
        name: "ipfs".into(),
        subcommands: Some(groups.into_values().collect()),
        options: options(GLOBAL),
    };
    Ok(Reply::one(&root))
}
