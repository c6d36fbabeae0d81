//! The commands of `ipfs-cluster-ctl`, which send requests to a peer's REST API and print the
//! responses.
//!
//! ```text
//! arguments ─ app (table) ─ Request ─ commands ─ RestClient ─ Output ─ exit code
//! ```
//!
//! - Responses go to standard output, and errors to standard error. Only the commands of the Go
//!   implementation print error responses and usage errors on standard output, as Go does.
//! - Exit codes: 0 (success), 1 (local or connection error), 2 (error response), 3 (unknown
//!   command), 4 (`audit` found missing replicas, or a peer is not safe to stop), 62 (`--wait`
//!   timed out).
//!   `health summary` exits with 4 if data is unavailable, 5 if the cluster is degraded and 6 if
//!   its health is unknown. `pin restore` exits with 4 if content is missing and 5 if a pin could
//!   not be restored. So does `trash restore`. An incomplete earlier version and a deletion that
//!   has not reached a member exit with 4 too.
//! - All arguments are parsed before the first request is sent, except for the lookup of pin and
//!   peer names.
//! - This crate does not import the shell. The shell runs them with an [`Output`] that writes to
//!   its pipeline.
//!
//! | module | contents |
//! | --- | --- |
//! | `app` | the table of commands and flags |
//! | `request`, `lookup` | the inputs of a command; the names of pins and peers, and `find` |
//! | [`output`] | text, JSON and table rows; failures and exit codes |
//! | [`answer`], [`render`] | the items that the shell's pipeline takes; tables and CSV |
//! | [`escape`] | the escaping of untrusted text |
//! | `omissions` | the warnings about offline members and an unknown pinset |
//! | `cluster` | commands for members, health and tokens |
//! | `pinset` | commands for pins and their status |
//! | `placement` | commands that check and move replicas |
//! | `upload`, `content` | commands that write and read content |
//! | `folders` | commands for folders, their history and the trash |
//! | `import`, `archive` | `pin import` and the `archive` commands |
//! | `shortcuts` | `rm`, `du` and `gc` |
//! | `web` | the check of responses from outside web servers |

pub mod answer;
mod app;
mod archive;
pub mod cluster;
mod content;
pub mod escape;
pub mod folders;
mod import;
pub mod lookup;
pub mod omissions;
pub mod output;
pub mod pinset;
mod placement;
pub mod render;
mod request;
pub mod shortcuts;
#[cfg(test)]
mod tests;
mod upload;
mod web;

use std::ffi::OsString;
use std::io::IsTerminal as _;
use std::sync::Arc;
use std::time::Duration;

use args::arity::Surplus;
use args::exit;
use args::table::{Run, Values};
use cluster_api::Code;
use cluster_client::{
    self as client, ApiUrl, Dialer, ErrorKind, Host, Options, RestClient, TransportFailure,
};
use cluster_http::tls;
use cluster_types::api::phrases::ON_ONE_MACHINE;
use cluster_types::{Multiaddr, multiaddr_peer, parse_multiaddr, token_id_of};
use futures::future::LocalBoxFuture;
use tokio::time::timeout;

pub use self::app::app;
pub use self::app::script_flags;
pub use self::archive::interrupt::until_interrupted;
pub use self::archive::run::run_archive;
pub use self::cluster::tokens::{TokenError, from_env as token_from_env};
use self::cluster::{activity, events, health, mfs, peers, space, summary, tokens};
use self::folders::remove::Targets;
use self::folders::{change, history, remove, sizes, trash};
use self::lookup::{find, names, peer_names};
use self::output::{Failure, Output};
pub use self::pinset::unpin::tokens_question;
use self::pinset::{backup, hand_over, owners, pin, removed, status, unpin, why};
use self::placement::{audit, maintenance, moves, orphans};
use self::request::Request;
use self::upload::{add, publish, put};
use crate::escape::quote;

/// What Go says that it was doing if it cannot create its client.
pub const CONNECTING: &str = "creating configs";

/// How long a peer may take to show that the address in `CLUSTER_HOST` is its own.
const HOST_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a local peer may take to show that it has no TLS. A busy one needs seconds.
const TLS_CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a parsed ctl command against the peer that `client` connects to.
pub async fn run_command(
    client: RestClient,
    run: &Run,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let run = &mut without_surplus(run, output)?;
    if run.path == ["rm"] {
        let Targets { paths, pins, .. } = Box::pin(Targets::of(&client, run)).await?;
        if !paths.is_empty() {
            run.args = paths;
            run_one(client.clone(), run, output).await?;
            if pins.is_empty() {
                return Ok(());
            }
        }
        run.args = pins;
    }

    let Some(runs) = shortcuts::expand(run)? else {
        return run_one(client, run, output).await;
    };

    for (at, one) in runs.iter().enumerate() {
        let result = run_one(client.clone(), one, output).await;
        if result.is_err() && runs.len() > 1 {
            note_progress(&run.args, at, output);
        }
        result?;
    }
    Ok(())
}

/// Says which arguments `rm` has removed and left, once the one at `failed_at` has failed.
fn note_progress(args: &[OsString], failed_at: usize, output: &mut Output<'_>) {
    let list = |args: &[OsString]| {
        let quoted: Vec<String> = args
            .iter()
            .map(|arg| quote(&arg.to_string_lossy()))
            .collect();
        quoted.join(", ")
    };

    if failed_at > 0 && !output.is_for_person() {
        output.note(&format!("Removed: {}", list(&args[..failed_at])));
    }
    output.note(&format!("Not removed: {}", list(&args[failed_at..])));
}

async fn run_one(client: RestClient, run: &Run, output: &mut Output<'_>) -> Result<(), Failure> {
    let client = client.without_earlier_writes().without_earlier_omissions();
    let result = boxed_dispatch(client.clone(), run, output).await;

    if client.has_untrusted_writes() {
        output.note(
            "Warning: no connected member trusts this peer, so they ignore its changes. Use a \
             trusted peer, or add this one's ID to consensus.crdt.trusted_peers on the others. \
             They will then apply its earlier changes too.",
        );
    } else if client.has_unconfirmed_writes() {
        output.note(&format!(
            "Warning: {ON_ONE_MACHINE}. `health summary` shows the state of the others."
        ));
    }

    let has_arguments = !run.args.is_empty();
    let completeness = omissions::report(&run.path, has_arguments, &client.omissions(), output);
    result.and(completeness)
}

/// Erases the type of the future, or every crate that runs a command would compile them all again.
fn boxed_dispatch<'a>(
    client: RestClient,
    run: &'a Run,
    output: &'a mut Output<'_>,
) -> LocalBoxFuture<'a, Result<(), Failure>> {
    Box::pin(dispatch(client, run, output))
}

async fn dispatch(client: RestClient, run: &Run, output: &mut Output<'_>) -> Result<(), Failure> {
    let lists_peers = matches!(
        run.path[..],
        ["activity" | "rebalance" | "moves" | "orphans", ..]
    );
    if lists_peers && output.view().is_some() {
        // Without the names, the tables show the IDs.
        let peers = client.health_summary().await.unwrap_or_default().peers;
        let named = peers.into_iter().filter(|peer| !peer.name.is_empty());
        output.name_peers(Arc::new(named.map(|peer| (peer.id, peer.name)).collect()));
    }

    let run = &peer_names::resolve_peers(&client, run, output).await?;
    let args = match run.path[..] {
        // Only its folders and its paths in folders get here.
        ["rm"] => run.args.clone(),
        _ => Box::pin(names::resolve_pins(&client, run, output)).await?,
    };
    let request = Request {
        client,
        flags: &run.flags,
        args: &args,
    };

    match run.path[..] {
        ["id"] => peers::id(&request, output).await,
        ["peers" | "member", "ls"] => peers::ls(&request, output).await,
        ["peers", "rm"] => peers::rm(&request, output).await,
        ["version"] => peers::version(&request, output).await,
        ["add"] => add::add(&request, output).await,
        ["put"] => Box::pin(put::put(&request, output)).await,
        ["mkdir"] => Box::pin(change::mkdir(&request, output)).await,
        ["cp"] => Box::pin(change::cp(&request, output)).await,
        ["mv"] => Box::pin(change::mv(&request, output)).await,
        ["rm"] => Box::pin(remove::rm(&request, output)).await,
        ["versions"] => Box::pin(history::versions(&request, output)).await,
        ["trash", "ls"] => Box::pin(trash::ls(&request, output)).await,
        ["trash", "restore"] => Box::pin(trash::restore(&request, output)).await,
        ["trash", "empty"] => Box::pin(trash::empty(&request, output)).await,
        ["du"] => Box::pin(sizes::du(&request, output)).await,
        ["find"] => Box::pin(find::find(&request, output)).await,
        ["ls"] => Box::pin(content::ls(&request, output)).await,
        ["cat"] => Box::pin(content::cat(&request, output)).await,
        ["get"] => Box::pin(content::get(&request, output)).await,
        ["share"] => Box::pin(content::share(&request, output)).await,
        ["pin", "add"] => pin::add(&request, output).await,
        ["pin", "rm"] => unpin::rm(&request, names::given_name(run, 0), output).await,
        ["pin", "update"] => pin::update(&request, output).await,
        ["pin", "ls"] => pin::ls(&request, output).await,
        ["pin", "edit"] => pin::edit(&request, names::given_name(run, 0), output).await,
        ["pin", "import"] => Box::pin(import::import(&request, output)).await,
        ["pin", "removed"] => removed::ls(&request, output).await,
        ["pin", "restore"] => removed::restore(&request, output).await,
        ["pin", "forget"] => removed::forget(&request, output).await,
        ["pin", "hand-over"] => hand_over::run(&request, output).await,
        ["pin", "release"] => owners::release(&request, output).await,
        ["status"] => status::status(&request, output).await,
        ["recover"] => status::recover(&request, output).await,
        ["sync"] => status::sync(&request, output).await,
        ["health", "graph"] => health::graph(&request, output).await,
        ["health", "metrics"] => health::metrics(&request, output).await,
        ["health", "alerts"] => health::alerts(&request, output).await,
        ["health", "bandwidth"] => health::bandwidth(&request, output).await,
        ["health", "summary"] => summary::summary(&request, output).await,
        ["health", "capacity"] => space::capacity(&request, output).await,
        ["health", "raft"] => health::raft(&request, output).await,
        ["health", "assume-synced"] => health::assume_synced(&request, output).await,
        ["ipfs", "gc"] => health::gc(&request, output).await,
        ["ipfs", "restore-mfs"] => mfs::restore(&request, output).await,
        ["audit"] => audit::audit(&request, output).await,
        ["activity"] => activity::activity(&request, output).await,
        ["orphans", "ls"] => orphans::ls(&request, output).await,
        ["orphans", "rm"] => orphans::rm(&request, output).await,
        ["peers", "admit"] => peers::admit(&request, output).await,
        ["peers", "drain"] => moves::drain(&request, output).await,
        ["peers", "undrain"] => moves::undrain(&request).await,
        ["peers", "replace"] => moves::replace(&request, output).await,
        ["pin", "move"] => moves::move_pin(&request, output).await,
        ["rebalance"] => moves::rebalance(&request, output).await,
        ["moves", "ls"] => moves::ls(&request, output).await,
        ["moves", "cancel"] => moves::cancel(&request, output).await,
        ["peers", "maintenance"] => maintenance::set(&request, output).await,
        ["peers", "safe-to-stop"] => maintenance::safe_to_stop(&request, output).await,
        ["publish"] => publish::publish(&request, output).await,
        ["names", "ls"] => publish::ls(&request, output).await,
        ["names", "rollback"] => publish::rollback(&request, output).await,
        ["names", "rm"] => publish::rm(&request, output).await,
        ["token", "create"] => tokens::create(&request, output).await,
        ["token", "ls"] => tokens::ls(&request, output).await,
        ["token", "quota"] => tokens::quota(&request, output).await,
        ["token", "revoke"] => tokens::revoke(&request, output).await,
        ["backup"] => backup::backup(&request, output).await,
        // A listing holds no lock, so it can be dropped at any point.
        ["archive", "ls"] => {
            archive::run::execute(Some(&request.client), run, Default::default(), output).await
        }
        ["archive", _] => {
            let command =
                async |stop| archive::run::execute(Some(&request.client), run, stop, output).await;
            Box::pin(archive::interrupt::stoppable(command)).await
        }
        ["events"] => events::events(&request, output).await,
        ["why"] => why::why(&request, output).await,
        ["commands"] => output.raw(&commands()),
        _ => Err(Failure::new(
            "",
            format!("{} does nothing yet", run.path.join(" ")),
        )),
    }
}

/// Returns the command with the arguments that it takes. A command of the Go implementation warns
/// of further ones, and any other refuses them.
fn without_surplus(run: &Run, output: &mut Output<'_>) -> Result<Run, Failure> {
    let mut args = run.args.clone();
    if let Some(surplus) = Surplus::of(&app(), run) {
        match run.path[..] {
            ["pin", "rm"] => {
                output.note("pin rm removes only its first argument. The others are still pinned.");
            }
            // A collection cannot be undone, and whoever types a name expects it to be limited.
            ["ipfs", "gc"] if std::io::stdin().is_terminal() && std::io::stdout().is_terminal() => {
                return Err(Failure::new("reading the arguments", surplus.refusal()));
            }
            _ if is_from_go(&run.path) => output.note(&surplus.warning()),
            _ => return Err(Failure::new("reading the arguments", surplus.refusal())),
        }
        args.truncate(surplus.n_taken);
    }

    Ok(Run {
        path: run.path.clone(),
        globals: run.globals.clone(),
        flags: run.flags.clone(),
        args,
        kinds: run.kinds,
    })
}

/// Creates the dialer for libp2p API addresses from the optional cluster secret.
pub type DialerOf<'a> = &'a (dyn Fn(Option<[u8; 32]>) -> Dialer + Sync);

/// Creates an API client from the global flags. The flags are validated in the same order as in the
/// Go implementation.
pub async fn connect(globals: &Values, dialer: DialerOf<'_>) -> Result<RestClient, Failure> {
    let client = connect_with(globals, dialer, globals.bool("force-http")).await?;
    if !may_skip_tls(globals) {
        return Ok(client);
    }

    // A local API that has TLS is still reached with it.
    let probe = timeout(TLS_CHECK_TIMEOUT, client.version()).await;
    let is_plain =
        |error: client::Error| error.kind == ErrorKind::Transport(TransportFailure::PlainPort);
    if probe.is_ok_and(|response| response.is_err_and(is_plain)) {
        return connect_with(globals, dialer, true).await;
    }
    Ok(client)
}

/// Returns whether the only reason for TLS is a scoped token that does not leave this machine.
fn may_skip_tls(globals: &Values) -> bool {
    let has_flag = globals.bool("https") || globals.bool("force-http");
    let has_scoped_token = tokens::given(globals).is_ok_and(|it| token_id_of(&it).is_some());
    if has_flag || !has_scoped_token || !globals.string("basic-auth").is_empty() {
        return false;
    }

    let hosts = hosts(globals, false);
    hosts.is_ok_and(|hosts| hosts.iter().all(Host::is_loopback_without_scheme))
}

/// Like [`connect`]. With `allows_http`, credentials do not imply TLS.
async fn connect_with(
    globals: &Values,
    dialer: DialerOf<'_>,
    allows_http: bool,
) -> Result<RestClient, Failure> {
    let secret = hex_secret(globals.string("secret"))
        .map_err(|error| Failure::new("parsing secret", error))?;
    let (username, password) = match globals.string("basic-auth").split_once(':') {
        Some((username, password)) => (username, password),
        None => (globals.string("basic-auth"), ""),
    };
    let token = tokens::given(globals).map_err(|error| Failure::new("reading the token", error))?;

    let has_credentials = !username.is_empty() || !token.is_empty();
    let implies_https = has_credentials && !allows_http;
    let https = globals.bool("https") || implies_https;

    if !matches!(globals.string("encoding"), "text" | "json") {
        return Err(Failure::new("", "unsupported encoding"));
    }

    let hosts = hosts(globals, https)?;
    let mut has_multiaddr = false;
    for host in &hosts {
        let Host::Multiaddr(address) = host else {
            continue;
        };
        has_multiaddr = true;
        if let Some(cause) = libp2p_endpoint_error(address, secret.len()) {
            return Err(Failure::new("creating API client", cause));
        }
    }
    let tls = tls_client(globals, https && has_multiaddr)?;

    let n_seconds = u64::try_from(globals.int("timeout")).unwrap_or(0);
    let options = Options {
        hosts: Vec::new(),
        username: username.into(),
        password: password.into(),
        tls,
        dialer: Some(dialer(<[u8; 32]>::try_from(&secret[..]).ok())),
        timeout: (n_seconds > 0).then(|| Duration::from_secs(n_seconds)),
    };
    let client = RestClient::with_hosts(options, hosts)
        .await
        .map_err(|error| Failure::new(CONNECTING, error))?;

    match token.as_str() {
        "" => Ok(client),
        token => client
            .with_token(token)
            .map_err(|error| Failure::new("reading the token", error)),
    }
}

/// Follows a failed command. Names the environment variable from which the address has come, unless
/// a peer responds there. Other programs use that variable too.
pub async fn blame_host_variable(globals: &Values, dialer: DialerOf<'_>) {
    if globals.is_argument("host") || !globals.is_set("host") || globals.string("host").is_empty() {
        return;
    }

    let has_peer = async {
        let Ok(client) = connect(globals, dialer).await else {
            return false;
        };
        // Only a peer says what is wrong with one of its tokens.
        let is_of_peer =
            |error: client::Error| error.is(Code::TokenEnded) || error.is(Code::Forbidden);
        client.version().await.map_or_else(is_of_peer, |_| true)
    };
    if timeout(HOST_CHECK_TIMEOUT, has_peer).await != Ok(true) {
        exit::print_error(
            "The address of the peer comes from the environment variable CLUSTER_HOST. If that is \
             meant for another program, unset it or pass --host.\n",
        );
    }
}

/// Returns the comma-separated hosts of `--host`.
pub fn host_list(globals: &Values) -> &str {
    match globals.string("host") {
        // An empty environment variable counts as unset.
        "" if !globals.is_argument("host") => app::DEFAULT_HOST,
        list => list,
    }
}

/// Parses `--host`. `https` says whether the flags ask for TLS.
fn hosts(globals: &Values, https: bool) -> Result<Vec<Host>, Failure> {
    let list = host_list(globals);

    // A comma in a password splits the URL, and an error about one of the pieces would quote the
    // password.
    let may_split_password = list
        .split_once(',')
        .is_some_and(|(_, rest)| rest.contains('@'));
    let invalid = |failure: Failure| {
        let cause =
            "one of the hosts is invalid; percent-encode the password, for example a comma as %2C";
        if may_split_password {
            Failure::new("parsing host", cause)
        } else {
            failure
        }
    };

    let mut hosts = Vec::new();
    for text in list.split(',') {
        // Text that is neither a URL nor host:port gets the error of the Go implementation.
        if text.trim_start().starts_with('/') || !text.contains(':') {
            let address = parse_multiaddr(text).map_err(|error| {
                let cause = format!("{error}{}", port_hint(text));
                invalid(Failure::new("parsing host multiaddress", cause))
            })?;
            hosts.push(Host::Multiaddr(address));
        } else {
            let url = ApiUrl::parse(text)
                .map_err(|error| invalid(Failure::new("parsing host", error)))?;
            let by_flags = https || (url.has_credentials() && !globals.bool("force-http"));
            let tls = tls_client(globals, url.is_https().unwrap_or(by_flags))?;
            hosts.push(Host::Url(Box::new(url), tls));
        }
    }

    Ok(hosts)
}

/// Returns advice for a host name without a port. Such a name is not accepted, because other
/// programs put one in `CLUSTER_HOST`, and that host would get the credentials.
fn port_hint(text: &str) -> String {
    let is_name_character = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if text.is_empty() || !text.chars().all(is_name_character) {
        return String::new();
    }
    format!("; for a host name, write --host http://{text}:9094")
}

/// Creates the TLS client for a host, or returns `None` if the host is not reached with HTTPS.
fn tls_client(globals: &Values, https: bool) -> Result<Option<tls::Client>, Failure> {
    if !https {
        return Ok(None);
    }

    let client = if globals.bool("no-check-certificate") {
        tls::Client::unchecking()
    } else {
        tls::Client::checking()
    };
    client
        .map(Some)
        .map_err(|error| Failure::new("creating API client", error))
}

/// Returns the reason why a libp2p endpoint is unusable, or `None` if it is usable or is not a
/// libp2p endpoint.
fn libp2p_endpoint_error(host: &Multiaddr, secret_len: usize) -> Option<String> {
    let text = host.to_string();
    if multiaddr_peer(host).is_none() && !text.starts_with("/dnsaddr/") {
        return None;
    }

    if matches!(text.split('/').collect::<Vec<_>>()[..], ["", "p2p", _]) {
        Some("APIAddr only includes a Peer ID".into())
    } else if secret_len != 0 && secret_len != 32 {
        Some("length of ProtectorKey should be 32".into())
    } else {
        None
    }
}

/// Decodes a hexadecimal secret. Error messages match Go's `encoding/hex`.
fn hex_secret(text: &str) -> Result<Vec<u8>, String> {
    if let Some(bad) = text.chars().find(|c| !c.is_ascii_hexdigit()) {
        return Err(format!(
            "encoding/hex: invalid byte: U+{:04X} '{bad}'",
            u32::from(bad)
        ));
    }
    hex::decode(text).map_err(|_| "encoding/hex: odd length hex string".into())
}

/// The commands and groups that the Go implementation has, in its order.
const GO_COMMANDS: [&str; 21] = [
    "id",
    "peers",
    "peers ls",
    "peers rm",
    "add",
    "pin",
    "pin add",
    "pin rm",
    "pin update",
    "pin ls",
    "status",
    "recover",
    "version",
    "health",
    "health graph",
    "health metrics",
    "health alerts",
    "health bandwidth",
    "ipfs",
    "ipfs gc",
    "commands",
];

/// Returns whether the Go implementation has the command or group at `path`.
pub fn is_from_go(path: &[&str]) -> bool {
    GO_COMMANDS.contains(&path.join(" ").as_str())
}

/// Lists the full name of every command that the Go implementation has, one per line.
fn commands() -> String {
    let program = app().name;
    let names = GO_COMMANDS.iter().chain(&["help"]);
    names.map(|name| format!("{program} {name}\n")).collect()
}
