//! `ipfs-cluster-ctl`: sends requests to a peer over HTTP and prints the answers.
//!
//! ```text
//! arguments ─ app (table) ─ Request ─ commands ─ RestClient ─ Output ─ exit code
//! ```
//!
//! - Answers go to standard output, also when the peer refuses; what ctl itself cannot do goes to standard error.
//! - Exit codes: 0, 1 (ctl could not ask), 2 (the peer refused), 3 (no such command), 4 (`audit`: copies are missing),
//!   62 (waited too long).
//! - Everything typed is read before anything is sent.

mod activity;
mod add;
mod app;
mod audit;
mod backup;
mod events;
mod files;
pub(crate) mod format;
mod graph;
mod health;
mod maintenance;
mod moves;
mod orphans;
pub mod output;
mod peers;
mod pin;
mod query;
pub(crate) mod rows;
mod silence;
mod status;
#[cfg(test)]
mod tests;
mod tokens;
mod wait;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;
use std::time::Duration;

use cluster_compat::client::{Dialer, Options, RestClient};
use cluster_compat::go::system::error_text;
use cluster_compat::http::tls;
use cluster_compat::types::{Cid, Multiaddr, multiaddr_peer, parse_cid, parse_multiaddr};

pub use self::app::app;
use self::output::{Failure, Output};
use crate::cli::table::{Command, Run, Values};
use crate::why::Explained;

/// What commands work with.
struct Request<'a> {
    client: RestClient,
    flags: &'a Values,
    args: &'a [OsString],
}

impl Request<'_> {
    /// The n-th argument; `""` if there is none.
    fn arg(&self, n: usize) -> String {
        self.args.get(n).map(|arg| arg.to_string_lossy().into_owned()).unwrap_or_default()
    }

    /// All arguments as CIDs.
    fn cids(&self) -> Result<Vec<Cid>, Failure> {
        (0..self.args.len()).map(|n| cid(&self.arg(n))).collect()
    }

    /// `--local`
    fn local(&self) -> bool {
        self.flags.bool("local")
    }
}

/// `key=value` pairs.
fn metadata(pairs: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let split = |pair: &String| {
        pair.split_once('=')
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .ok_or_else(|| Failure::new("parsing metadata", "metadata were not in the format key=value"))
    };
    pairs.iter().map(split).collect()
}

/// A CID argument.
fn cid(text: &str) -> Result<Cid, Failure> {
    parse_cid(text).map_err(|error| Failure::new("parsing cid", error))
}

/// Runs a command with `client`.
pub async fn run_command(client: RestClient, run: &Run, output: &mut Output<'_>) -> Result<(), Failure> {
    let request = Request { client, flags: &run.flags, args: &run.args };
    match run.path[..] {
        ["id"] => peers::id(&request, output).await,
        ["peers" | "member", "ls"] => peers::ls(&request, output).await,
        ["peers", "rm"] => peers::rm(&request).await,
        ["version"] => peers::version(&request, output).await,
        ["add"] => add::add(&request, output).await,
        ["pin", "add"] => pin::add(&request, output).await,
        ["pin", "rm"] => pin::rm(&request, output).await,
        ["pin", "update"] => pin::update(&request, output).await,
        ["pin", "ls"] => pin::ls(&request, output).await,
        ["pin", "edit"] => pin::edit(&request, output).await,
        ["status"] => status::status(&request, output).await,
        ["recover"] => status::recover(&request, output).await,
        ["sync"] => status::sync(&request, output).await,
        ["health", "graph"] => health::graph(&request, output).await,
        ["health", "metrics"] => health::metrics(&request, output).await,
        ["health", "alerts"] => health::alerts(&request, output).await,
        ["health", "bandwidth"] => health::bandwidth(&request, output).await,
        ["health", "raft"] => health::raft(&request, output).await,
        ["ipfs", "gc"] => health::gc(&request, output).await,
        ["audit"] => audit::audit(&request, output).await,
        ["activity"] => activity::activity(&request, output).await,
        ["orphans", "ls"] => orphans::ls(&request, output).await,
        ["orphans", "rm"] => orphans::rm(&request, output).await,
        ["peers", "drain"] => moves::drain(&request, output).await,
        ["peers", "undrain"] => moves::undrain(&request).await,
        ["peers", "replace"] => moves::replace(&request, output).await,
        ["pin", "move"] => moves::move_pin(&request, output).await,
        ["rebalance"] => moves::rebalance(&request, output).await,
        ["moves", "ls"] => moves::progress_of_moves(&request, output).await,
        ["moves", "cancel"] => moves::cancel(&request, output).await,
        ["peers", "maintenance"] => maintenance::set(&request, output).await,
        ["peers", "safe-to-stop"] => maintenance::safe_to_stop(&request, output).await,
        ["token", "create"] => tokens::create(&request, output).await,
        ["token", "ls"] => tokens::ls(&request, output).await,
        ["token", "revoke"] => tokens::revoke(&request, output).await,
        ["backup"] => backup::backup(&request, output).await,
        ["events"] => events::events(&request, output).await,
        ["why"] => {
            let cid = cid(&request.arg(0))?;
            let why = cluster_compat::api::ClusterApi::why(&request.client, cid).await;
            let why = why.map_err(|error| Failure::new("", error))?;
            output.show(&Explained { why, view: None })
        }
        ["commands"] => output.raw(&commands()),
        _ => Err(Failure::new("", format!("{} does nothing yet", run.path.join(" ")))),
    }
}

/// How addresses that name a peer are reached, by a holder of the secret if there is one.
pub type DialerOf<'a> = &'a (dyn Fn(Option<[u8; 32]>) -> Dialer + Sync);

/// A client for the endpoints of the global flags, which are checked in the order of the reference.
pub async fn connect(globals: &Values, dialer: DialerOf<'_>) -> Result<RestClient, Failure> {
    let secret =
        hex_secret(globals.string("secret")).map_err(|error| Failure::new("parsing secret", error))?;
    let (username, password) = match globals.string("basic-auth").split_once(':') {
        Some((username, password)) => (username, password),
        None => (globals.string("basic-auth"), ""),
    };
    let token = globals.string("token");
    let has_credentials = !username.is_empty() || !token.is_empty();
    let implies_https = has_credentials && !globals.bool("force-http");
    let https = globals.bool("https") || implies_https;
    if !matches!(globals.string("encoding"), "text" | "json") {
        return Err(Failure::new("", "unsupported encoding"));
    }
    let mut hosts = Vec::new();
    for text in globals.string("host").split(',') {
        hosts.push(parse_multiaddr(text).map_err(|error| Failure::new("parsing host multiaddress", error))?);
    }
    for host in &hosts {
        if let Some(cause) = libp2p_fault(host, secret.len()) {
            return Err(Failure::new("creating API client", cause));
        }
    }
    let tls = match (https, globals.bool("no-check-certificate")) {
        (false, _) => None,
        (true, false) => Some(tls::Client::checking()),
        (true, true) => Some(tls::Client::unchecking()),
    };
    let tls = tls.transpose().map_err(|error| Failure::new("creating API client", error))?;
    let timeout = u64::try_from(globals.int("timeout")).unwrap_or(0);
    let options = Options {
        hosts,
        username: username.into(),
        password: password.into(),
        tls,
        dialer: Some(dialer(<[u8; 32]>::try_from(&secret[..]).ok())),
        timeout: (timeout > 0).then(|| Duration::from_secs(timeout)),
    };
    let client = RestClient::new(options).await.map_err(|error| Failure::new("creating configs", error))?;
    match token {
        "" => Ok(client),
        token => client.with_token(token).map_err(|error| Failure::new("reading the token", error)),
    }
}

/// Why a libp2p endpoint cannot be used; `None` for the others.
fn libp2p_fault(host: &Multiaddr, secret_len: usize) -> Option<String> {
    let text = host.to_string();
    if multiaddr_peer(host).is_none() && !text.starts_with("/dnsaddr/") {
        return None;
    }
    if multiaddr_peer(host).is_none() {
        Some(format!("{host}: a /dnsaddr has to end in /p2p/ and a peer id"))
    } else if text.matches('/').count() == 2 {
        Some("APIAddr only includes a Peer ID".into())
    } else if secret_len != 0 && secret_len != 32 {
        Some("length of ProtectorKey should be 32".into())
    } else {
        None
    }
}

/// A secret in hexadecimal; the error is that of Go's `encoding/hex`.
fn hex_secret(text: &str) -> Result<Vec<u8>, String> {
    if let Some(bad) = text.chars().find(|c| !c.is_ascii_hexdigit()) {
        return Err(format!("encoding/hex: invalid byte: U+{:04X} '{bad}'", u32::from(bad)));
    }
    hex::decode(text).map_err(|_| "encoding/hex: odd length hex string".into())
}

/// The paths of all commands of the reference, a line each.
fn commands() -> String {
    fn walk(parent: &str, commands: &[Command], out: &mut String) {
        let is_ours = |name| {
            let session = ["sync", "member", "completion", "man", "why", "shell", "events", "token"];
            let repair = ["raft", "audit", "edit", "activity", "orphans", "backup"];
            session.contains(&name) || repair.contains(&name) || moves::NAMES.contains(&name)
        };
        for command in commands.iter().filter(|command| !is_ours(command.name)) {
            let path = format!("{parent} {}", command.name);
            out.push_str(&path);
            out.push('\n');
            walk(&path, &command.commands, out);
        }
    }
    let app = app::app();
    let mut out = String::new();
    walk(&app.name, &app.commands, &mut out);
    out.push_str(&app.name);
    out.push_str(" help\n");
    out
}

/// Writes a file, created or truncated.
fn write_file(path: &str, content: &[u8]) -> Result<(), Failure> {
    std::fs::File::create(path)
        .and_then(|mut file| file.write_all(content))
        .map_err(|error| Failure::new("creating output file", format!("open {path}: {}", error_text(&error))))
}
