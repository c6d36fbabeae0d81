//! Endpoints for the node's version, identity, shutdown and command list, and for path resolution.

use std::sync::Arc;

use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_api::rpc::signature::{GLOBAL, Opt};
use cluster_types::go::path::from_uri;
use cluster_types::rpc::Failure;
use cluster_types::rpc::encoder::Encoder;
use ipld::read::path;
use serde::Serialize;

use super::KUBO_VERSION;
use super::name::{encode_name, resolve_name};
use super::options::{first_arg, resolver};
use super::swarm::{PeerInfo, id_of, peer_id};
use super::table::ENDPOINTS;
use crate::Core;

/// The Kubo repository version that the node reports to clients.
pub(super) const REPO_VERSION: &str = "18";

/// Stands where Kubo reports its Go version.
pub(super) const RUNTIME_VERSION: &str = concat!("ipfs-cluster-rs/", env!("CARGO_PKG_VERSION"));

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

/// Returns the name that Go has for this machine's architecture.
pub(super) fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// Handles the `version` endpoint.
pub(super) async fn version(_core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let version = Version {
        version: KUBO_VERSION,
        commit: "",
        repo: REPO_VERSION,
        system: format!("{}/{}", architecture(), std::env::consts::OS),
        golang: RUNTIME_VERSION.to_owned(),
    };

    Ok(match call.text("encoding") {
        "text" if call.flag("all") => Reply::Text(
            "text/plain",
            format!(
                "Kubo version: {KUBO_VERSION}\nRepo version: {REPO_VERSION}\nSystem version: \
                 {}\nGolang version: {}\n",
                version.system, version.golang
            ),
        ),
        "text" if call.flag("repo") => Reply::Text("text/plain", format!("{REPO_VERSION}\n")),
        "text" if call.flag("number") => Reply::Text("text/plain", format!("{KUBO_VERSION}\n")),
        "text" => Reply::Text("text/plain", format!("ipfs version {KUBO_VERSION}\n")),
        "xml" => Reply::Text(
            "application/xml",
            format!(
                "<VersionInfo><Version>{}</Version><Commit></Commit><Repo>{}</Repo>\
                 <System>{}</System><Golang>{}</Golang></VersionInfo>",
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
            cluster_types::check_id_length(text)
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
        PeerInfo::new(
            peer,
            &core.addrs(),
            &public_key,
            &format!("kubo/{KUBO_VERSION}"),
            protocols,
        )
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
    let arg = first_arg(&mut call).await?;
    let arg = from_uri(&arg).into_owned();

    let mut parsed = path::parse(&arg)?;
    let mut encoder = call.encoder()?;
    if let Some(name) = arg.strip_prefix("/ipns/") {
        let is_recursive = call.flag("recursive");
        let names = resolver(&core, &call)?;
        let path = resolve_name(&names, name, is_recursive, call.is_offline()).await?;
        if !is_recursive {
            return Ok(Reply::one(&Path { path }));
        }
        parsed = path::parse(&path)?;
    } else if call.text("cid-base").is_empty() {
        // As in Kubo, the result has the encoding of the CID in the argument.
        let root = if arg.starts_with('/') {
            arg.split('/').nth(2)
        } else {
            Some(arg.as_str())
        };
        encoder = Encoder::like(root.unwrap_or_default());
    }

    let resolved = source.resolve(&parsed).await?;
    Ok(Reply::one(&Path {
        path: resolved.to_path(encoder),
    }))
}

/// Handles the `shutdown` endpoint.
pub(super) async fn shutdown(core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    core.request_stop()?;
    Ok(Reply::Text("text/plain", String::new()))
}

#[derive(Serialize, Default)]
struct Command {
    #[serde(rename = "Name")]
    name: &'static str,
    #[serde(rename = "Subcommands")]
    subcommands: Vec<Command>,
    #[serde(rename = "Options")]
    options: Vec<CommandOption>,
}

impl Command {
    /// Returns the subcommand with the given name, which is added if it is missing.
    fn subcommand(&mut self, name: &'static str) -> &mut Self {
        let found = self
            .subcommands
            .binary_search_by_key(&name, |command| command.name);
        let at = found.unwrap_or_else(|at| {
            self.subcommands.insert(
                at,
                Self {
                    name,
                    ..Self::default()
                },
            );
            at
        });
        &mut self.subcommands[at]
    }
}

#[derive(Serialize)]
struct CommandOption {
    #[serde(rename = "Names")]
    names: &'static [&'static str],
}

/// Handles `commands`, which lists the endpoint table as a tree.
pub(super) async fn commands(_core: Arc<Core>, _call: Call) -> Result<Reply, Failure> {
    let options = |options: &[Opt]| -> Vec<CommandOption> {
        options
            .iter()
            .map(|option| CommandOption {
                names: option.names,
            })
            .collect()
    };

    let mut root = Command {
        name: "ipfs",
        subcommands: Vec::new(),
        options: options(GLOBAL),
    };
    for endpoint in ENDPOINTS {
        let command = endpoint
            .signature
            .path
            .split('/')
            .fold(&mut root, Command::subcommand);
        command.options = options(endpoint.signature.options);
    }

    Ok(Reply::one(&root))
}
