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

    let copies = folder.join(DENYLISTS);
    make_folder(&copies)?;
    for (name, text) in &lists {
        write_private(&copies.join(name), text)?;
    }

    ::node::check_denylists(folder, &[DENYLISTS.to_owned()])
        .await
        .map_err(|cause| format!("{cause}; correct Kubo's list"))?;
    Ok(true)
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

    let denylists = &config.network.denylists;
    if has_denylists && !denylists.iter().any(|path| path == DENYLISTS) {
        let mut denylists = denylists.clone();
        denylists.push(DENYLISTS.to_owned());
        changes.push(("network", "denylists", json!(denylists)));
    }

    for (section, key, value) in changes {
        let changed = with_connector_value(&text, section, key, &value.to_string());
        text = changed
            .ok_or_else(|| fail(format!("cannot set {section}.{key} in {}", path.display())))?;
    }
    write_private(&path, &text).map_err(fail)?;

    left.remarks.push(other_settings_remark(&kubo.config));
    Ok(())
}

/// Returns the remark about the settings that are not taken over. It names those that are set.
fn other_settings_remark(kubo: &Value) -> String {
    let is_set = |value: &Value| !value.is_null() && *value != json!([]) && *value != json!({});
    let names: Vec<String> = NOT_CARRIED
        .into_iter()
        .filter(|pointer| kubo.pointer(pointer).is_some_and(is_set))
        .map(setting_name)
        .collect();

    if names.is_empty() {
        "Kubo's other settings".to_owned()
    } else {
        format!("Kubo's other settings, among them {}", names.join(", "))
    }
}

/// Converts a JSON pointer such as `/Addresses/API` to the name `Addresses.API`.
fn setting_name(pointer: &str) -> String {
    pointer[1..].replace('/', ".")
}

/// Returns the settings with which the node listens where Kubo did, and joins the same network.
fn network_changes(
    kubo: &Value,
    own: &Embedded,
    is_private: bool,
    left: &mut Leftovers,
) -> Vec<(&'static str, &'static str, Value)> {
    let defaults = Embedded::default();
    let mdns = own.mdns && kubo["Discovery"]["MDNS"]["Enabled"] != false;
    let mut changes = vec![("embedded", "mdns", json!(mdns))];

    let is_supported = |addr: &str| has_supported_transport(addr, is_private);
    let listeners = usable_addrs(kubo, "/Addresses/Swarm", &is_supported, left);
    // `up` leaves only a part of the default addresses to a private node.
    let listens_by_default = own
        .swarm_listen_multiaddress
        .iter()
        .all(|addr| defaults.swarm_listen_multiaddress.contains(addr));
    if listens_by_default && !listeners.is_empty() {
        changes.push(("embedded", "swarm_listen_multiaddress", json!(listeners)));
    }

    let announced = usable_addrs(kubo, "/Addresses/Announce", &is_supported, left);
    if own.announce_multiaddress.is_empty() && !announced.is_empty() {
        changes.push(("embedded", "announce_multiaddress", json!(announced)));
    }

    let names_peer = |addr: &str| addr.contains("/p2p/") || addr.contains("/ipfs/");
    let mut bootstrap = usable_addrs(kubo, "/Bootstrap", &names_peer, left);
    if !is_private && strings(kubo, "/Bootstrap").contains(&"auto") {
        bootstrap.extend(defaults.bootstrap.iter().map(ToString::to_string));
    }
    let bootstraps_by_default =
        own.bootstrap == defaults.bootstrap || (is_private && own.bootstrap.is_empty());
    if bootstraps_by_default {
        changes.push(("embedded", "bootstrap", json!(bootstrap)));
    }

    changes
}

/// Returns the usable addresses of one of Kubo's lists, and adds a remark about the others.
fn usable_addrs(
    kubo: &Value,
    pointer: &str,
    is_usable: &dyn Fn(&str) -> bool,
    left: &mut Leftovers,
) -> Vec<String> {
    let (kept, dropped): (Vec<&str>, Vec<&str>) = strings(kubo, pointer)
        .into_iter()
        .filter(|addr| *addr != "auto")
        .partition(|addr| parse_multiaddr(addr).is_ok() && is_usable(addr));

    if !dropped.is_empty() {
        let remark = format!("of {}: {}", setting_name(pointer), dropped.join(" "));
        left.remarks.push(remark);
    }
    kept.into_iter().map(str::to_owned).collect()
}

/// Returns the strings of the list at `pointer`.
fn strings<'a>(kubo: &'a Value, pointer: &str) -> Vec<&'a str> {
    let list = kubo.pointer(pointer).and_then(Value::as_array);
    list.into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect()
}

fn has_supported_transport(addr: &str, is_private: bool) -> bool {
    let transport: Vec<_> = addr.split('/').skip(3).collect();
    match transport[..] {
        ["tcp", _] => true,
        // Private networks have no QUIC.
        ["udp", _, "quic-v1"] => !is_private,
        _ => false,
    }
}
