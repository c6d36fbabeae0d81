//! Switches the peer's configuration to the embedded node, with Kubo's denylists and its place in
//! the network.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ::node::swarm_key;
use cluster_compat::config::{
    Config, Embedded, display_source, make_folder, read_text, with_connector_value, write_private,
};
use cluster_compat::go::size;
use cluster_compat::http::cors::NO_ORIGIN;
use cluster_compat::types::parse_multiaddr;
use serde_json::{Value, json};

use super::super::Context;
use super::super::storage::LIMIT_VARIABLE;
use super::repository::Repository;
use super::{Leftovers, OPERATION, as_caller, in_file};
use crate::cli::exit::{Failure, failed};
use crate::cli::paths;

/// The directory of the copied denylists, in the configuration directory.
const DENYLISTS: &str = "kubo-denylists";

/// The copy of `service.json` with which a peer can go back to Kubo.
const BACKUP: &str = "service.json.kubo";

/// Settings of Kubo that are named in the report if they are set.
const NOT_CARRIED: [&str; 13] = [
    "/API/Authorizations",
    "/Addresses/API",
    "/Addresses/AppendAnnounce",
    "/Addresses/Gateway",
    "/Addresses/NoAnnounce",
    "/Gateway/PublicGateways",
    "/Peering/Peers",
    "/Pinning/RemoteServices",
    "/Provide/Enabled",
    "/Provide/Strategy",
    "/Reprovider/Strategy",
    "/Routing/Type",
    "/Swarm/AddrFilters",
];

/// Returns the configuration as it would be with the embedded node.
pub(super) async fn load(context: &Context) -> Result<Config, Failure> {
    let mut config = super::super::node::config(context).await?;
    if let Some(source) = config.source.as_deref().map(display_source) {
        let cause = format!(
            "the configuration comes from {source}, so it cannot be switched; use a local \
             service.json"
        );
        return Err(Failure::new(OPERATION, cause));
    }
    if !config.embedded.present {
        config.embedded.present = true;
        config
            .apply_env(&context.env, true)
            .map_err(failed(OPERATION))?;
    }
    Ok(config)
}

/// Copies the lists from the three directories in which Kubo finds them, and checks them. Returns
/// whether there are any.
pub(super) async fn copy_denylists(kubo: &Repository, folder: &Path) -> Result<bool, String> {
    let user =
        std::env::var_os("XDG_CONFIG_HOME").map_or_else(|| paths::home(".config"), PathBuf::from);
    let dirs = [
        ("system", "/etc/ipfs".into()),
        ("user", user.join("ipfs")),
        ("repository", kubo.dir.clone()),
    ];
    let mut lists = Vec::new();
    for (n, (origin, dir)) in dirs.iter().enumerate() {
        as_caller(|| {
            read_denylists(
                &dir.join("denylists"),
                &format!("{n}-{origin}-"),
                &mut lists,
            )
        })?;
    }
    if lists.is_empty() {
        return Ok(false);
    }
    make_folder(&folder.join(DENYLISTS))?;
    lists
        .iter()
        .try_for_each(|(name, text)| write_private(&folder.join(DENYLISTS).join(name), text))?;
    let checked = ::node::check_denylists(folder, &[DENYLISTS.to_owned()]).await;
    checked
        .map(|()| true)
        .map_err(|cause| format!("{cause}; correct Kubo's list"))
}

/// Collects the name of the copy and the text of each list below `dir`. Like Kubo, it follows no
/// links to directories.
fn read_denylists(
    dir: &Path,
    prefix: &str,
    lists: &mut Vec<(String, String)>,
) -> Result<(), String> {
    let files = match fs::read_dir(dir) {
        Err(cause) if cause.kind() == ErrorKind::NotFound => return Ok(()),
        files => files.map_err(in_file(dir))?,
    };
    for file in files {
        let file = file.map_err(in_file(dir))?;
        let name = format!("{prefix}{}", file.file_name().to_string_lossy());
        let path = file.path();
        if file.file_type().map_err(in_file(&path))?.is_dir() {
            read_denylists(&path, &format!("{name}%2F"), lists)?;
        } else if name.ends_with(".deny") {
            lists.push((name, read_text(&path)?));
        }
    }
    Ok(())
}

/// Edits the configuration. A value that the user has changed is kept, except for a
/// storage limit that is too low for the `stored_bytes`.
pub(super) async fn switch(
    context: &Context,
    kubo: &Repository,
    stored_bytes: u64,
    has_denylists: bool,
    left: &mut Leftovers,
) -> Result<(), Failure> {
    let fail = |cause: String| Failure::new(OPERATION, cause);
    let path = context.service_json();
    let mut text = read_text(&path).map_err(fail)?;
    let config = load(context).await?;
    let is_private = swarm_key::find(&config.embedded, &config.folder)
        .map_err(failed(OPERATION))?
        .is_some();
    let mut changes = network_changes(&kubo.config, &config.embedded, is_private, left);
    if !super::super::node::config(context).await?.embedded.present {
        write_private(&context.folder.join(BACKUP), &text).map_err(fail)?;
        changes.push(("network", "gateway_allowed_origins", json!([NO_ORIGIN])));
    }
    let wanted = kubo.config["Datastore"]["StorageMax"]
        .as_str()
        .and_then(size::parse_bytes)
        .unwrap_or_default();
    let limit = wanted.max(stored_bytes.saturating_add(stored_bytes / 4));
    if limit > config.embedded.storage_max_bytes && config.blockstore.directories.is_empty() {
        changes.push(("embedded", "storage_max_bytes", json!(limit)));
        if context.env.get(LIMIT_VARIABLE).is_some() {
            left.remarks.push(format!(
                "the storage limit of {}, because {LIMIT_VARIABLE} is lower",
                size::bytes(limit)
            ));
        }
    }
    if has_denylists
        && !config
            .network
            .denylists
            .iter()
            .any(|path| path == DENYLISTS)
    {
        changes.push((
            "network",
            "denylists",
            json!([config.network.denylists.clone(), vec![DENYLISTS.to_owned()]].concat()),
        ));
    }
    for (section, key, value) in changes {
        let changed = with_connector_value(&text, section, key, &value.to_string());
        text = changed
            .ok_or_else(|| fail(format!("cannot set {section}.{key} in {}", path.display())))?;
    }
    write_private(&path, &text).map_err(fail)?;

    let is_set = |value: &Value| !value.is_null() && *value != json!([]) && *value != json!({});
    let named = NOT_CARRIED
        .iter()
        .filter(|key| kubo.config.pointer(key).is_some_and(is_set));
    let named: String = named
        .map(|key| format!(", {}", key[1..].replace('/', ".")))
        .collect();
    left.remarks.push(format!(
        "Kubo's other settings{}",
        named.replacen(',', ", among them", 1)
    ));
    Ok(())
}

/// Returns the settings with which the node listens where Kubo did, and joins the same network.
fn network_changes(
    kubo: &Value,
    own: &Embedded,
    is_private: bool,
    left: &mut Leftovers,
) -> Vec<(&'static str, &'static str, Value)> {
    let list = |key: &str| -> Vec<&str> {
        kubo.pointer(key)
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .collect()
    };
    let mut usable = |key: &str, is_usable: &dyn Fn(&str) -> bool| {
        let addrs = list(key).into_iter().filter(|addr| *addr != "auto");
        let (kept, dropped): (Vec<&str>, Vec<&str>) =
            addrs.partition(|addr| parse_multiaddr(addr).is_ok() && is_usable(addr));
        if !dropped.is_empty() {
            left.remarks.push(format!(
                "of {}: {}",
                key[1..].replace('/', "."),
                dropped.join(" ")
            ));
        }
        kept.into_iter().map(str::to_owned).collect::<Vec<_>>()
    };
    // Private networks have no QUIC.
    let is_transport = |addr: &str| match addr.split('/').skip(3).collect::<Vec<_>>()[..] {
        ["tcp", _] => true,
        ["udp", _, "quic-v1"] => !is_private,
        _ => false,
    };
    let defaults = Embedded::default();
    let mut changes = vec![(
        "embedded",
        "mdns",
        json!(own.mdns && kubo["Discovery"]["MDNS"]["Enabled"] != false),
    )];
    let listeners = usable("/Addresses/Swarm", &is_transport);
    // `up` leaves only a part of the default addresses to a private node.
    let listens_by_default = own
        .swarm_listen_multiaddress
        .iter()
        .all(|addr| defaults.swarm_listen_multiaddress.contains(addr));
    if listens_by_default && !listeners.is_empty() {
        changes.push(("embedded", "swarm_listen_multiaddress", json!(listeners)));
    }
    let announced = usable("/Addresses/Announce", &is_transport);
    if own.announce_multiaddress.is_empty() && !announced.is_empty() {
        changes.push(("embedded", "announce_multiaddress", json!(announced)));
    }
    let mut bootstrap = usable("/Bootstrap", &|addr: &str| {
        addr.contains("/p2p/") || addr.contains("/ipfs/")
    });
    if !is_private && list("/Bootstrap").contains(&"auto") {
        bootstrap.extend(defaults.bootstrap.iter().map(ToString::to_string));
    }
    if own.bootstrap == defaults.bootstrap || is_private && own.bootstrap.is_empty() {
        changes.push(("embedded", "bootstrap", json!(bootstrap)));
    }
    changes
}
