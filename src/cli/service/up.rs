//! The `up` command: writes the recommended configuration if there is none, and runs the peer.
//!
//! Only `--storage` and `--domain` change an existing configuration. `up` refuses to start if
//! another flag or its token contradicts the configuration, and checks a new configuration in the
//! same way before it saves it.

use std::io::Read as _;

use base::observe::log;
use cluster_compat::config::{Config, Consensus, Embedded, Engine, Env, Writes};
use cluster_compat::http::cors::NO_ORIGIN;
use cluster_compat::types::{Multiaddr, PeerId, parse_multiaddr};
use cluster_types::text;
use libp2p::multiaddr::Protocol;
use node::swarm_key;

use super::domain::Domain;
use super::invitation::{self, Invitation, consensus_name, parse_consensus};
use super::invite::is_host_name;
use super::run::check_sections;
use super::storage::{self, LIMIT_VARIABLE, StorageLimit};
use super::{Context, NAME, init, next_steps, peer_directories, release_lock, unannounced_mfs};
use crate::cli::exit::{Failure, failed, print, print_error};
use crate::cli::table::{Run, Values};
use crate::daemon::{self, RunArgs, offline};

const OPERATION: &str = "setting up the peer";

/// Kubo's limit for the headers of a request. Its command line puts all arguments into the URL.
const KUBO_MAX_HEADER_BYTES: i64 = 1 << 20;

/// The environment variable that stands in for `--kubo`.
const KUBO_VARIABLE: &str = "CLUSTER_IPFSHTTP_NODEMULTIADDRESS";

/// What the command line asks for. `None` means that it leaves the choice to the configuration or
/// the defaults.
#[derive(Default)]
struct Request {
    invitation: Option<Invitation>,
    wants_new_cluster: bool,
    consensus: Option<Consensus>,
    kubo: Option<Multiaddr>,
    /// The flag or the variable that gave `kubo`.
    kubo_source: &'static str,
    is_private: Option<bool>,
    /// Whether a new peer is private without being asked to.
    is_private_by_default: bool,
    replication: Option<(i64, i64)>,
    storage: Option<StorageLimit>,
    domain: Option<Domain>,
}

pub(super) async fn run(context: &Context, run: &Run) -> Result<(), Failure> {
    let request = Request::parse(run, &context.env).map_err(failed(OPERATION))?;

    // This precedes the lock, which would create the directory below an empty mount point.
    if request.invitation.is_some() {
        peer_directories::check_mounted(context).map_err(failed(OPERATION))?;
    } else if !request.wants_new_cluster {
        peer_directories::check_unused(context).map_err(failed(OPERATION))?;
    }

    let lock = context.lock()?;
    let result = start(context, &request).await;
    release_lock(lock, result)
}

async fn start(context: &Context, request: &Request) -> Result<(), Failure> {
    let is_new = !context.service_json().exists();
    if is_new {
        let config = prepare(context, request)?;
        unannounced_mfs::check(&config, &context.env)
            .await
            .map_err(failed(OPERATION))?;
        log::set_quiet(config.log.quiet);
        init::save(context, &config, &request.bootstrap(), |_| ())?;
    }

    let loaded = context.load_to_run().await;
    let (mut config, identity) = loaded.map_err(|cause| name_missing_identity(context, cause))?;
    check_sections(&config)?;
    let key = swarm_key::of_peer(&config).map_err(failed(OPERATION))?;
    request.check(&config, key, &conflict_advice(context, request))?;

    if !is_new && let Some(limit) = request.storage {
        let bytes = limit.to_bytes(&config).map_err(failed(OPERATION))?;
        let notice = storage::change(&mut config, &context.service_json(), bytes)
            .map_err(failed(OPERATION))?;
        print(&notice.unwrap_or_default());
    }
    if let Some(domain) = &request.domain {
        let instructions = domain
            .apply(&mut config, &context.service_json(), &context.env)
            .map_err(failed(OPERATION))?;
        print(&instructions);
    }

    if let Err(failure) = peer_directories::record(&context.folder) {
        tracing::warn!(target: "service", "{failure}");
    }

    print(&summary(
        &config,
        identity.id,
        key.is_some(),
        request.invitation.as_ref(),
    ));

    config.cluster.bar_removed_peers.get_or_insert(true);
    let args = RunArgs {
        config,
        identity,
        folder: context.folder.clone(),
        bootstrap: request.bootstrap(),
        leave: false,
        // The invitation's trusted peers are in the configuration, where the user can change them.
        no_trust: true,
        start_empty: false,
        embedded: false,
        follows: false,
    };
    let on_ready = |web_ui: Option<&str>| print(&next_steps::text(context, web_ui));
    let ended = daemon::run_announcing(args, &on_ready).await;
    ended.map(drop).map_err(|cause| Failure {
        line: cause.to_string(),
        code: 1,
    })
}

/// Replaces the Go implementation's error for a missing `identity.json`, which does not name it.
fn name_missing_identity(context: &Context, failure: Failure) -> Failure {
    let path = context.identity_json();
    if path.exists() {
        return failure;
    }

    let cause = format!(
        "{} is missing. Restore it from a backup, and in a private cluster swarm.key too. To make \
         a new identity, run `{NAME} --config DIRECTORY init` for an empty directory, and copy the \
         file from there",
        path.display()
    );
    Failure::new(OPERATION, cause)
}

/// Returns what to do if the request contradicts the saved configuration.
fn conflict_advice(context: &Context, request: &Request) -> String {
    let mut advice = format!(
        "Change the command, the CLUSTER_* environment variables or {} (with `{NAME} config \
         set`). For a new peer, choose another directory with --config.",
        context.service_json().display()
    );
    if request.invitation.is_some() {
        advice.push_str(
            "\nIf the secret or the swarm key was changed on purpose, remove or replace the old \
             invitation in --join, --join-file, IPFS_CLUSTER_JOIN or IPFS_CLUSTER_JOIN_FILE. A \
             peer that has joined needs no invitation.",
        );
    }
    advice
}

/// Returns the configuration of a new peer. For a private IPFS network, it writes the swarm key.
fn prepare(context: &Context, request: &Request) -> Result<Config, Failure> {
    let invitation = request.invitation.as_ref();
    let consensus = invitation
        .map(|invitation| invitation.consensus)
        .or(request.consensus);
    let mut config = Config::defaults(
        consensus.unwrap_or(Consensus::Crdt),
        Engine::Pebble,
        &context.folder,
    );
    let hosts = own_hosts(&config);
    recommend(&mut config, &hosts);

    request.apply_to(&mut config);

    config.validate().map_err(failed(OPERATION))?;
    let operation = "applying environment variables to configuration";
    config
        .apply_env(&context.env, true)
        .map_err(failed(operation))?;
    if let Some(limit) = request.storage {
        config.embedded.storage_max_bytes = limit.to_bytes(&config).map_err(failed(OPERATION))?;
    }

    refuse_to_abandon_cluster(context, request, &config)?;

    let existing_key =
        swarm_key::find(&config.embedded, &config.folder).map_err(failed(OPERATION))?;
    let key = match existing_key {
        Some(key) => Some(key),
        None => request.new_swarm_key(&config)?,
    };
    if key.is_some() {
        make_private(&mut config, hosts);
    }

    let advice = "Change the command or the CLUSTER_* environment variables.";
    request.check(&config, key, advice)?;

    // The key is written first, so that a crash cannot leave a configuration that joins the public
    // network.
    if let Some(key) = key {
        if existing_key.is_none() {
            swarm_key::save(&config.folder, &key).map_err(failed("saving the swarm key"))?;
        }
        swarm_key::require(&config.folder).map_err(failed("marking the IPFS node as private"))?;
    }
    Ok(config)
}

/// Fails if the directory has the state of a cluster that a new configuration would leave.
fn refuse_to_abandon_cluster(
    context: &Context,
    request: &Request,
    config: &Config,
) -> Result<(), Failure> {
    let has_raft_state = store::exists(&config.raft.data_path(&config.folder));
    let ignores_state = has_raft_state && config.consensus() != Some(Consensus::Raft);

    let has_new_secret =
        request.invitation.is_none() && context.env.get("CLUSTER_SECRET").is_none();
    let loses_peers =
        has_new_secret && offline::has_database(config) && offline::knows_peers(config);
    if !ignores_state && !loses_peers {
        return Ok(());
    }

    let cause = format!(
        "{} is missing, but the directory has the state of a cluster, which a new configuration \
         would leave. Restore the file, or run `{NAME} up --join` with a new invitation. A Raft \
         peer that ran alone needs --consensus raft. For a new peer, choose another directory \
         with --config",
        context.service_json().display()
    );
    Err(Failure::new(OPERATION, cause))
}

/// Creates a peer with the settings of `up`, for an IPFS node that exists and keeps its privacy.
pub(super) fn create_default(context: &Context) -> Result<(), Failure> {
    let config = prepare(context, &Request::default())?;
    init::save(context, &config, &[], print_error)
}

/// Applies the settings in which `up` differs from `init` to a default configuration.
fn recommend(config: &mut Config, hosts: &[String]) {
    config.cluster.bar_removed_peers = Some(true);
    config.log.present = true;
    config.log.quiet = true;
    config.writes.present = true;
    config.writes.value = Writes::with_two_machines();
    "kubo".clone_into(&mut config.ipfsproxy.mode);
    config.ipfsproxy.max_header_bytes = KUBO_MAX_HEADER_BYTES;

    config.local.present = cfg!(target_os = "linux");
    config.local.group_only = cfg!(target_os = "linux");

    config.restapi.allowed_hosts = hosts.to_vec();
    config.pinsvcapi.allowed_hosts = hosts.to_vec();
    config.ipfsproxy.allowed_hosts = hosts.to_vec();

    config.restapi.cors_allowed_origins = vec![NO_ORIGIN.to_owned()];
    config.pinsvcapi.cors_allowed_origins = vec![NO_ORIGIN.to_owned()];
    config.ipfsproxy.cors_allowed_origins = vec![NO_ORIGIN.to_owned()];
}

/// Adapts the settings that still have their defaults to a private IPFS network.
fn make_private(config: &mut Config, hosts: Vec<String>) {
    config.network.private |= config.embedded.present;

    let defaults = Embedded::default();
    if config.embedded.bootstrap == defaults.bootstrap {
        config.embedded.bootstrap.clear();
    }

    // A public gateway serves DNSLink websites under any name, and has nothing to hide from a
    // rebound page.
    if config.network.gateway_allowed_hosts.is_empty() {
        config.network.gateway_allowed_hosts = hosts;
    }

    // Private networks have no QUIC.
    let listeners = &mut config.embedded.swarm_listen_multiaddress;
    if *listeners == defaults.swarm_listen_multiaddress {
        listeners.retain(|addr| addr.iter().all(|part| part != Protocol::QuicV1));
    }
}

/// Returns the names by which clients may address a new peer. IP addresses are always allowed.
fn own_hosts(defaults: &Config) -> Vec<String> {
    // The default peer name is the machine's host name.
    let mut hosts = vec!["localhost".to_owned(), defaults.cluster.peername.clone()];
    hosts.retain(|host| is_host_name(host));
    hosts.dedup();
    hosts
}

impl Request {
    fn parse(run: &Run, env: &Env) -> Result<Self, String> {
        let flags = &run.flags;
        if !run.args.is_empty() {
            // The argument is not quoted, because it may be an invitation.
            return Err("up takes no arguments; put --join before an invitation".to_owned());
        }

        let given = |name: &str| flags.is_set(name).then(|| flags.string(name));
        let consensus = given("consensus").map(|name| {
            parse_consensus(name)
                .ok_or_else(|| format!("--consensus {name:?} is neither crdt nor raft"))
        });

        let (kubo_source, kubo) = match given("kubo") {
            Some(addr) => ("--kubo", Some(addr)),
            None => (
                KUBO_VARIABLE,
                env.get(KUBO_VARIABLE).filter(|addr| !addr.is_empty()),
            ),
        };
        let kubo = kubo
            .map(|addr| parse_multiaddr(addr).map_err(|cause| format!("{kubo_source}: {cause}")));

        let replication = replication_flags(flags)?;

        let storage = given("storage").map(StorageLimit::parse).transpose()?;
        if storage.is_some()
            && let Some(value) = env.get(LIMIT_VARIABLE)
        {
            return Err(format!(
                "both --storage and {LIMIT_VARIABLE}={value} are given; use one of them"
            ));
        }

        let token = read_token(flags, env)?;
        let wants_new_cluster = flags.bool("new-cluster");
        if wants_new_cluster && token.is_some() {
            return Err("both --new-cluster and an invitation are given; use one of them".into());
        }

        let domain = given("domain");
        let is_private_by_default = token.is_none() && kubo.is_none() && domain.is_none();

        Ok(Self {
            invitation: token.as_deref().map(Invitation::parse).transpose()?,
            wants_new_cluster,
            consensus: consensus.transpose()?,
            kubo: kubo.transpose()?,
            kubo_source,
            is_private: privacy_flags(flags)?,
            is_private_by_default,
            replication,
            storage,
            domain: domain.map(Domain::parse).transpose()?,
        })
    }

    /// Writes the choice of IPFS daemon, the invitation and the replication factors into a new
    /// configuration.
    fn apply_to(&self, config: &mut Config) {
        match &self.kubo {
            Some(addr) => {
                config.ipfshttp.node_multiaddress = addr.clone();
                config.ipfsproxy.node_multiaddress = addr.clone();
            }
            None => {
                init::embed(config);
                config.blockstore.present = true;
                config.blockstore.auto_gc = true;
                config.network.present = true;
                config.network.gateway_allowed_origins = vec![NO_ORIGIN.to_owned()];
            }
        }

        if let Some(invitation) = &self.invitation {
            invitation.apply_to(config);
        }
        if let Some((min, max)) = self.replication {
            config.cluster.replication_factor_min = min;
            config.cluster.replication_factor_max = max;
        }
    }

    /// Returns the swarm key for a peer that has none yet, or `None` if its node is public.
    fn new_swarm_key(&self, config: &Config) -> Result<Option<[u8; 32]>, Failure> {
        if let Some(invitation) = &self.invitation {
            if invitation.swarm_key.is_some() {
                return Ok(invitation.swarm_key);
            }

            let has_chosen = self.kubo.is_some() || self.is_private == Some(false);
            if invitation.is_privacy_unknown && !has_chosen {
                let cause = format!("nothing was set up.\n{}", invitation::CHOOSE_DAEMON);
                return Err(Failure::new(OPERATION, cause));
            }
        }

        // A peer that has only lost its configuration keeps its privacy.
        let by_default = self.is_private_by_default && !offline::has_database(config);
        if !self.is_private.unwrap_or(by_default) {
            return Ok(None);
        }

        let Some(secret) = &config.cluster.secret else {
            let cause = "a private cluster needs a secret, but CLUSTER_SECRET is empty; unset it, \
                         or use --public";
            return Err(Failure::new(OPERATION, cause));
        };
        Ok(Some(swarm_key::derive(secret)))
    }

    fn bootstrap(&self) -> Vec<Multiaddr> {
        self.invitation
            .as_ref()
            .map(Invitation::bootstrap)
            .unwrap_or_default()
    }

    /// Fails with a list of all contradictions between this request and a configuration with its
    /// swarm key.
    fn check(&self, config: &Config, key: Option<[u8; 32]>, advice: &str) -> Result<(), Failure> {
        let mut conflicts = self.flag_conflicts(config, key.is_some());
        if let Some(invitation) = &self.invitation {
            conflicts.extend(token_conflicts(invitation, config, key));
        }

        if conflicts.is_empty() {
            return Ok(());
        }
        let list = conflicts.join("\n  - ");
        Err(Failure::new(
            OPERATION,
            format!("the settings contradict each other:\n  - {list}\n{advice}"),
        ))
    }

    fn flag_conflicts(&self, config: &Config, has_key: bool) -> Vec<String> {
        let mut conflicts = Vec::new();
        if let Some(wanted) = self.consensus
            && config.consensus() != Some(wanted)
        {
            let wanted = consensus_name(wanted);
            let actual = mode(config);
            conflicts.push(format!(
                "--consensus is {wanted}, but the peer is in {actual} mode"
            ));
        }

        let source = self.kubo_source;
        let daemon = &config.ipfshttp.node_multiaddress;
        match &self.kubo {
            Some(addr) if config.embedded.present => {
                conflicts.push(format!(
                    "{source} is {addr}, but the peer has an embedded IPFS node"
                ));
            }
            Some(addr) if addr != daemon => {
                conflicts.push(format!(
                    "{source} is {addr}, but the peer uses the daemon at {daemon}"
                ));
            }
            _ => {}
        }

        let privacy = match self.is_private {
            Some(true) if !config.embedded.present => Some(
                "--private needs the embedded node; a Kubo daemon is private only with its own \
                 swarm.key",
            ),
            Some(true) if !has_key => {
                Some("--private is given, but the IPFS node is public: it has no swarm.key")
            }
            Some(false) if has_key => Some(
                "--public or --private=false is given, but the IPFS node is private: it has a \
                 swarm.key",
            ),
            _ => None,
        };
        conflicts.extend(privacy.map(str::to_owned));

        if self.storage.is_some() && !config.embedded.present {
            conflicts.push(
                "--storage needs the embedded node; the limit of a Kubo daemon is its own \
                 Datastore.StorageMax"
                    .to_owned(),
            );
        }
        if self.domain.is_some() && (has_key || !config.embedded.present) {
            conflicts.push(
                "--domain needs an embedded node that is on the public IPFS network".to_owned(),
            );
        }

        let (own_min, own_max) = factors(config);
        if let Some((min, max)) = self.replication
            && (min, max) != (own_min, own_max)
        {
            conflicts.push(format!(
                "--replication-min and --replication-max are {min} and {max}, but the peer has \
                 {own_min} and {own_max}"
            ));
        }
        conflicts
    }
}

/// Returns whether `--private` or `--public` asks for a private node, if either is given.
fn privacy_flags(flags: &Values) -> Result<Option<bool>, String> {
    let given = |name: &str| flags.is_set(name).then(|| flags.bool(name));
    match (given("private"), given("public")) {
        (Some(is_private), Some(is_public)) if is_private == is_public => {
            Err("--private and --public contradict each other; use one of them".to_owned())
        }
        (_, Some(is_public)) => Ok(Some(!is_public)),
        (is_private, None) => Ok(is_private),
    }
}

/// Returns the values of `--replication-min` and `--replication-max`, which only work together.
fn replication_flags(flags: &Values) -> Result<Option<(i64, i64)>, String> {
    let has_min = flags.is_set("replication-min");
    if has_min != flags.is_set("replication-max") {
        return Err("give --replication-min and --replication-max together".to_owned());
    }

    Ok(has_min.then(|| (flags.int("replication-min"), flags.int("replication-max"))))
}

/// Lists the differences that would keep the peer, or its IPFS node, out of the invitation's
/// cluster.
fn token_conflicts(invitation: &Invitation, config: &Config, key: Option<[u8; 32]>) -> Vec<String> {
    let mut conflicts = Vec::new();
    if invitation.secret != config.cluster.secret {
        conflicts.push("the invitation has another cluster secret than the peer".to_owned());
    }

    if config.consensus() != Some(invitation.consensus) {
        let wanted = consensus_name(invitation.consensus);
        let actual = mode(config);
        conflicts.push(format!(
            "the invitation is for {wanted} mode, but the peer is in {actual} mode"
        ));
    } else if invitation.consensus == Consensus::Crdt
        && invitation.cluster_name != config.crdt.cluster_name
    {
        let wanted = &invitation.cluster_name;
        let actual = &config.crdt.cluster_name;
        conflicts.push(format!(
            "the invitation's cluster_name is {wanted:?}, but the peer's is {actual:?}"
        ));
    }

    let privacy = match (invitation.swarm_key, key) {
        (Some(_), _) if !config.embedded.present => Some(
            "the invitation is for a private IPFS network, which needs the embedded node instead \
             of Kubo",
        ),
        (Some(_), None) => {
            Some("the invitation is for a private IPFS network, but the peer has no swarm.key")
        }
        (None, Some(_)) if !invitation.is_privacy_unknown => {
            Some("the invitation is for the public IPFS network, but the peer's node is private")
        }
        (Some(wanted), Some(actual)) if wanted != actual => {
            Some("the invitation has another swarm key than the peer's swarm.key")
        }
        _ => None,
    };
    conflicts.extend(privacy.map(str::to_owned));
    conflicts
}

/// Returns the invitation from the flags or, if they name none, from the environment. An empty
/// environment variable counts as unset, but an empty flag or file does not: the peer would start a
/// cluster of its own by mistake.
fn read_token(flags: &Values, env: &Env) -> Result<Option<String>, String> {
    let flag = |name: &str| flags.is_set(name).then(|| flags.string(name));
    let variable = |name: &str| env.get(name).filter(|value| !value.is_empty());
    let sources = match (flag("join"), flag("join-file")) {
        (None, None) => (
            variable("IPFS_CLUSTER_JOIN"),
            variable("IPFS_CLUSTER_JOIN_FILE"),
        ),
        given => given,
    };

    match sources {
        (Some(_), Some(_)) => {
            Err("both an invitation and an invitation file are given; use one of them".to_owned())
        }
        (token, None) => Ok(token.map(str::to_owned)),
        (None, Some(path)) => read_token_file(path).map(Some),
    }
}

fn read_token_file(path: &str) -> Result<String, String> {
    // The limit leaves space for the rest of the line that `invite` prints.
    let limit = 2 * invitation::MAX_BYTES as u64;
    let mut bytes = Vec::new();
    let file = super::owner::as_caller(|| std::fs::File::open(path));

    match file.and_then(|file| file.take(limit).read_to_end(&mut bytes)) {
        Ok(_) => {
            let bytes = text::to_utf8(bytes);
            text::check_start(&bytes)
                .map_err(|cause| format!("the invitation file {path:?}: {cause}"))?;
            Ok(String::from_utf8_lossy_owned(bytes))
        }
        Err(_) if path.contains(invitation::PREFIX) => Err(
            "an invitation was given in place of a file name; use --join or IPFS_CLUSTER_JOIN"
                .into(),
        ),
        Err(cause) => Err(format!("cannot read the invitation file {path:?}: {cause}")),
    }
}

fn mode(config: &Config) -> &'static str {
    config.consensus().map_or("no", consensus_name)
}

fn factors(config: &Config) -> (i64, i64) {
    (
        config.cluster.replication_factor_min,
        config.cluster.replication_factor_max,
    )
}

/// Describes the peer that is about to start.
fn summary(
    config: &Config,
    peer: PeerId,
    has_key: bool,
    invitation: Option<&Invitation>,
) -> String {
    let mut lines = vec![format!("Starting peer {peer} in {} mode.", mode(config))];
    lines.push(describe_network(config, has_key));
    if config.embedded.present {
        lines.push(storage::describe(config));
    }

    lines.push(match factors(config) {
        (-1, _) => "Every peer stores every pin.".to_owned(),
        (min, max) => format!("Each pin is stored on at least {min} and at most {max} peers."),
    });

    if config.cluster.disable_repinning {
        lines.push(format!(
            "Repair is off. To turn it on, run `{NAME} config set cluster.disable_repinning false`."
        ));
    }

    let is_restricted = config.consensus() == Some(Consensus::Crdt) && !config.crdt.trust_all;
    if let Some(invitation) = invitation {
        // These settings may change after the join, so a difference must not prevent a restart.
        if invitation.replication != factors(config) {
            lines.push(
                "The invitation has other replication factors. The peer keeps its own.".to_owned(),
            );
        }
        let own_trusted = is_restricted.then_some(&config.crdt.trusted_peers);
        if invitation.trusted_peers.as_ref() != own_trusted {
            lines.push(
                "Warning: the invitation has other trusted_peers. The peer keeps its own."
                    .to_owned(),
            );
        }
    }

    if is_restricted {
        lines.push(
            "Other members accept this peer's pins only if their trusted_peers list it.".to_owned(),
        );
    }

    lines.push(format!(
        "If the peer does not become ready, run `{NAME} doctor`.\n"
    ));
    lines.join("\n")
}

/// States whether the peer's IPFS daemon joins the public network.
fn describe_network(config: &Config, has_key: bool) -> String {
    if !config.embedded.present {
        format!(
            "The peer uses the IPFS daemon at {}, whose own settings decide whether it joins the \
             public IPFS network.",
            config.ipfshttp.node_multiaddress
        )
    } else if has_key {
        "The IPFS node is private: it does not join the public IPFS network.".to_owned()
    } else {
        "The IPFS node joins the public IPFS network: anyone can fetch what you add.".to_owned()
    }
}
