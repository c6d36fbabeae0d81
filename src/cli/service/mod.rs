//! `ipfs-cluster-service`: creates a configuration, runs a peer, and manages the state of a stopped
//! peer.
//!
//! Every command works in one configuration directory (`Context`). Commands that access files of a
//! running peer hold the directory's lock (`daemon::lock`). An error prints one line,
//! `error <operation>: <cause>`, and exits with code 1.

mod adopt;
mod blockstore;
mod config;
mod demo;
mod doctor;
mod domain;
mod help;
mod init;
mod invitation;
mod invite;
mod key;
mod next_steps;
mod node;
mod owner;
mod peer_directories;
mod process_list;
mod prompt;
#[cfg(test)]
mod rewrite_tests;
mod run;
mod shell;
mod state;
mod storage;
mod system;
mod unannounced_mfs;
mod up;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use args::arity;
use base::observe::log::{LogArgs, Program};
use cluster_compat::config::{Config, Env, Error, Identity, Lmdb, make_folder};

use super::exit::{self, Failure, failed};
use super::table::{App, Command, Flag, Parsed, Run, Values};
use super::{complete, paths};
use crate::daemon::lock::{self, Lock};

/// The version of the Go implementation that ipfs-cluster-rs is compatible with. Tools compare this
/// value.
pub const VERSION: &str = "1.1.6";

const NAME: &str = "ipfs-cluster-service";

/// The configuration directory and the environment variables of a command.
pub(super) struct Context {
    folder: PathBuf,
    env: Env,
}

impl Context {
    fn service_json(&self) -> PathBuf {
        self.folder.join("service.json")
    }

    fn identity_json(&self) -> PathBuf {
        self.folder.join("identity.json")
    }

    /// Locks the configuration directory. Also fails if `ipfs-cluster-follow` has locked the
    /// database directory.
    fn lock(&self) -> Result<Lock, Failure> {
        let refused = |folder: &Path, why: lock::Error| {
            let path = folder.join("cluster.lock");
            let cause = format!(
                "{why}. If no other {NAME} process is running, remove {}, or make sure that the \
                 config folder is writable for the user running {NAME}.",
                path.display()
            );
            Failure::new("obtaining execution lock", cause)
        };

        make_folder(&self.folder).map_err(failed("creating the configuration folder"))?;
        let lock = Lock::take(&self.folder).map_err(|why| refused(&self.folder, why))?;
        let database = Lmdb::default().path(&self.folder);
        Lock::check(&database).map_err(|why| refused(&database, why))?;
        Ok(lock)
    }

    async fn load(&self) -> Result<(Config, Identity), Failure> {
        self.with_identity(Config::load(&self.service_json(), &self.env).await)
    }

    /// Loads the configuration and identity for starting the peer. Unlike [`Context::load`], it
    /// uses a cached copy if the remote configuration is unreachable.
    async fn load_to_run(&self) -> Result<(Config, Identity), Failure> {
        let config = Config::load_to_run(&self.service_json(), &self.env).await;
        base::observe::log::set_quiet(config.as_ref().is_ok_and(|config| config.log.quiet));
        self.with_identity(config)
    }

    fn with_identity(&self, config: Result<Config, Error>) -> Result<(Config, Identity), Failure> {
        let operation = "loading configurations";
        let config = config.map_err(failed(operation))?;
        let (identity, is_extracted) =
            Identity::load(&self.identity_json(), &self.service_json(), &self.env)
                .map_err(failed(operation))?;

        if is_extracted {
            exit::print_error(&format!(
                "\nNOTICE: identity information extracted from {} and saved as {}.\n\n",
                self.service_json().display(),
                self.identity_json().display()
            ));
        }
        Ok((config, identity))
    }
}

/// Releases the configuration directory's lock after a command, and combines the errors of the
/// command and the release.
fn release_lock(lock: Lock, result: Result<(), Failure>) -> Result<(), Failure> {
    let release = lock.release();
    match (result, release) {
        (Err(failure), Err(reason)) => {
            let line = format!("{}\nerror releasing execution lock: {reason}", failure.line);
            Err(Failure { line, ..failure })
        }
        (Ok(()), Err(reason)) => Err(Failure::new("releasing execution lock", reason)),
        (result, Ok(())) => result,
    }
}

/// Runs `ipfs-cluster-service` with the arguments of the process.
pub fn main() -> ExitCode {
    super::set_build_commit();
    let env = |name: &str| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
    let app = app(&paths::home(".ipfs-cluster"));
    let args: Vec<OsString> = std::env::args_os().skip(1).collect();
    let run = match app.parse(config::normalize(&app, args.clone()), &env) {
        Parsed::Done(mut done) => {
            if !is_from_go(&app.named_command(&args)) {
                done.move_error_to_stderr();
            }
            return exit::done(&done);
        }
        Parsed::Run(run) => run,
    };
    if let Err(failure) = check_arguments(&app, &run) {
        return exit::finish(Err(failure));
    }

    match complete::answer(&self::app(Path::new("~/.ipfs-cluster")), &run, false) {
        Some(answer) => exit::finish(answer.map(|text| exit::print(&text))),
        None => exit::finish(start(&run, &env)),
    }
}

/// Refuses or reports the arguments that a command does not take.
fn check_arguments(app: &App, run: &Run) -> Result<(), Failure> {
    match run.path[..] {
        // These name the flag that was meant. `up` must not quote what may be an invitation.
        ["up" | "invite"] => Ok(()),
        _ => arity::check(app, run, is_from_go(&run.path)),
    }
}

/// Returns whether the Go implementation has the command at `path`. An empty path is the program.
fn is_from_go(path: &[&str]) -> bool {
    matches!(path, [] | ["init" | "daemon" | "state" | "version", ..])
}

/// Returns whether `--force` stands before or after the command.
fn is_forced(run: &Run) -> bool {
    run.globals.bool("force") || run.flags.bool("force")
}

fn start(run: &Run, env: &dyn Fn(&str) -> Option<String>) -> Result<(), Failure> {
    process_list::hide_invitation(run)?;

    let levels = match run.globals.string("loglevel") {
        // The demo logs only errors, because log lines would disturb its status table.
        "" if run.path == ["demo"] => "error",
        levels => levels,
    };

    let context = context(run);
    let has_shell = run.path == ["daemon"] && run.flags.bool("shell");
    let log_env = |name: &str| match (env(name), name, &context) {
        // The shell uses the terminal, so the log goes to a file.
        (None, "GOLOG_FILE", Ok(context)) if has_shell => Some(shell::log_file(&context.folder)),
        (value, ..) => value,
    };
    let log = LogArgs {
        program: Program::Service,
        levels,
        debug: run.globals.bool("debug"),
        env: &log_env,
    };
    for line in base::observe::log::init(&log).map_err(failed("setting up logging"))? {
        exit::print(&format!("{line}\n"));
    }

    if run.path == ["version"] {
        exit::print(&version(&run.flags));
        return Ok(());
    }

    let context = context?;
    let runtime = base::runtime::start().map_err(failed("starting the runtime"))?;
    runtime.block_on(dispatch(&context, run))
}

/// Finds the configuration directory, and makes root act as its owner. No other thread may exist
/// yet.
fn context(run: &Run) -> Result<Context, Failure> {
    let folder = paths::absolute(run.globals.string("config"));
    let folder = folder.map_err(failed("finding the configuration folder"))?;
    let (context, is_service) = system::context(folder, run.globals.is_set("config"), &run.path)?;

    if !matches!(run.path[..], ["demo" | "version"]) {
        owner::assume(&context.folder, is_service, &run.path)?;
    }
    Ok(context)
}

async fn dispatch(context: &Context, run: &Run) -> Result<(), Failure> {
    match run.path[..] {
        ["up"] => up::run(context, run).await,
        ["invite"] => invite::run(context, run).await,
        ["doctor"] => doctor::run(context, run).await,
        ["config", "get"] => config::get(context, run).await,
        ["config", "set"] => config::set(context, run),
        ["init"] => init::run(context, run),
        ["daemon"] => run::run(context, run).await,
        ["node"] => node::run(context).await,
        ["adopt"] => adopt::run(context, run).await,
        ["blockstore", "rebuild-index"] => blockstore::rebuild_index(context).await,
        ["key", command] => key::run(context, run, command).await,
        ["demo"] => demo::run(run).await,
        ["state", "export"] => state::export(context, run).await,
        ["state", "import"] => state::import(context, run).await,
        ["state", "cleanup"] => state::cleanup(context, run).await,
        ["state", "crdt", command] => state::crdt(context, run, command).await,
        _ => Err(Failure::new(
            "",
            format!("{} is not known", run.path.join(" ")),
        )),
    }
}

/// Returns the output of the `version` command.
fn version(flags: &Values) -> String {
    if flags.bool("all") {
        format!("{VERSION}\nipfs-cluster-rs/{}\n", env!("CARGO_PKG_VERSION"))
    } else {
        format!("{VERSION}\n")
    }
}

/// Returns the table of commands and flags.
pub(super) fn app(folder: &Path) -> App {
    let ctl_commands = ::ctl::app().commands;
    let mut app = App {
        name: NAME.to_owned(),
        usage: "IPFS Cluster peer".to_owned(),
        version: VERSION.to_owned(),
        description: help::APP,
        flags: vec![
            Flag::string(
                "config, c",
                "path to the configuration and data `FOLDER`",
                folder.to_string_lossy(),
            )
            .env("IPFS_CLUSTER_PATH"),
            Flag::bool(
                "force, f",
                "forcefully proceed with some actions. i.e. overwriting configuration",
            ),
            Flag::bool("debug, d", "enable full debug logging (very verbose)"),
            Flag::string(
                "loglevel, l",
                "set overall and component-wise log levels",
                "",
            )
            .accepting_empty()
            .env("IPFS_CLUSTER_LOG_LEVEL"),
        ],
        commands: vec![
            Command {
                name: "up",
                usage: "Runs a peer with the recommended settings, and creates it if necessary",
                args_usage: " ",
                description: help::UP,
                flags: vec![
                    Flag::string(
                        "join",
                        "join a cluster with an `INVITATION` from \"invite\"",
                        "",
                    ),
                    Flag::string("join-file", "read the invitation from `FILE`", ""),
                    Flag::bool(
                        "new-cluster",
                        "start a new cluster even if the directory has had a peer that is now gone",
                    ),
                    Flag::bool(
                        "public",
                        "join the public IPFS network, where anyone can fetch the content",
                    ),
                    Flag::bool(
                        "private",
                        "keep the embedded IPFS node out of the public IPFS network, as a new \
                         cluster does by default",
                    ),
                    Flag::string(
                        "storage",
                        "storage `LIMIT` of the embedded node, such as 500GB, 2TiB or 80% of the \
                         disk",
                        "",
                    ),
                    Flag::string(
                        "domain",
                        "serve the public under a host `NAME` or address, and print a Caddyfile",
                        "",
                    ),
                    Flag::string(
                        "kubo",
                        "use the IPFS daemon at `MULTIADDR` instead of an embedded node",
                        "",
                    ),
                    Flag::string(
                        "consensus",
                        "consensus of a new cluster: 'crdt' (the default) or 'raft'",
                        "",
                    ),
                    Flag::int(
                        "replication-min",
                        "minimum number of replicas of a pin; -1 means all peers",
                        -1,
                    ),
                    Flag::int(
                        "replication-max",
                        "maximum number of replicas of a pin; -1 means all peers",
                        -1,
                    ),
                ],
                ..Command::default()
            },
            Command {
                name: "invite",
                usage: "Prints the command with which another machine joins this cluster",
                args_usage: " ",
                description: help::INVITE,
                flags: vec![Flag::list(
                    "address",
                    "`HOST`, HOST:PORT or multiaddress at which others reach this peer",
                )],
                ..Command::default()
            },
            Command {
                name: "doctor",
                usage: "Checks this peer and its connections, and suggests fixes",
                args_usage: " ",
                description: help::DOCTOR,
                flags: vec![Flag::string(
                    "cid",
                    "check only whether the public can find `CID` and fetch it from this node",
                    "",
                )],
                ..Command::default()
            },
            config::commands(),
            Command {
                name: "init",
                usage: "Creates a configuration and generates an identity",
                args_usage: "[http-source-url]",
                description: help::INIT,
                accepts_empty: true,
                flags: vec![
                    Flag::string("consensus", "select consensus: 'crdt' or 'raft'", "crdt")
                        .accepting_empty(),
                    Flag::string(
                        "datastore",
                        "select datastore: 'badger', 'badger3', 'leveldb', 'lmdb' or 'pebble'",
                        "pebble",
                    )
                    .accepting_empty(),
                    Flag::bool(
                        "custom-secret, s",
                        "prompt for the cluster secret (when no source specified)",
                    ),
                    Flag::string(
                        "peers",
                        "comma-separated list of multiaddresses to init with (see help)",
                        "",
                    )
                    .accepting_empty(),
                    Flag::bool("force, f", "overwrite configuration without prompting"),
                    Flag::bool(
                        "randomports",
                        "configure random ports to listen on instead of defaults",
                    ),
                    Flag::bool(
                        "embedded",
                        "run an embedded IPFS node instead of using Kubo",
                    ),
                    Flag::bool("convert", "convert a service.json of versions 0.0.x"),
                ],
                ..Command::default()
            },
            Command {
                name: "daemon",
                usage: "Runs the IPFS Cluster peer",
                args_usage: " ",
                flags: vec![
                    Flag::bool(
                        "upgrade, u",
                        "run state migrations before starting (deprecated/unused)",
                    ),
                    Flag::string(
                        "bootstrap, j",
                        "join a cluster providing a comma-separated list of existing peers \
                         multiaddress(es)",
                        "",
                    )
                    .accepting_empty(),
                    Flag::bool(
                        "leave, x",
                        "remove peer from cluster on exit. Overrides \"leave_on_shutdown\"",
                    ),
                    Flag::bool("stats", "enable stats collection"),
                    Flag::bool("tracing", "enable tracing collection"),
                    Flag::bool(
                        "no-trust",
                        "do not trust bootstrap peers (only for \"crdt\" consensus)",
                    ),
                    Flag::bool(
                        "start-empty",
                        "start with an empty pinset although the directory has the data of a Go \
                         peer",
                    ),
                    Flag::bool(
                        "embedded",
                        "run an embedded IPFS node instead of using Kubo",
                    ),
                    Flag::bool("init", "create a configuration first if there is none"),
                    Flag::bool(
                        "shell",
                        "open the cluster> shell on this terminal; the log goes to daemon.log",
                    ),
                ],
                ..Command::default()
            },
            Command {
                name: "node",
                usage: "Runs the embedded IPFS node alone",
                args_usage: " ",
                description: help::NODE,
                ..Command::default()
            },
            Command {
                name: "demo",
                usage: "Runs a cluster of several peers in one process, to try things out",
                args_usage: " ",
                description: help::DEMO,
                flags: vec![
                    Flag::int("peers", "number of peers", 3),
                    Flag::string("consensus", "consensus: 'crdt' or 'raft'", "crdt"),
                ],
                ..Command::default()
            },
            state_commands(),
            adopt::command(),
            blockstore::commands(),
            key::commands(),
            Command {
                name: "version",
                usage: "Prints the ipfs-cluster version",
                args_usage: " ",
                flags: vec![Flag::bool(
                    "all",
                    "also print the version of this implementation",
                )],
                ..Command::default()
            },
        ],
        needs_command: true,
        other_commands: ctl_commands.iter().map(|command| command.name).collect(),
    };

    app.commands.extend(complete::commands());
    app
}

fn state_commands() -> Command {
    let force = |usage| Flag::bool("force, f", usage);
    Command {
        name: "state",
        usage: "Manages the peer's persistent state (pinset)",
        commands: vec![
            crdt_commands(),
            Command {
                name: "export",
                usage: "save the state to a JSON file",
                args_usage: " ",
                description: help::EXPORT,
                flags: vec![
                    Flag::string("file, f", "writes to an output file", ""),
                    Flag::bool(
                        "allow-empty",
                        "keeps no copy of the replaced file if the pinset is empty",
                    ),
                    Flag::bool("force", "never keeps a copy of the replaced file"),
                ],
                ..Command::default()
            },
            Command {
                name: "import",
                usage: "load the state from a file produced by 'export'",
                args_usage: "[file]",
                description: help::IMPORT,
                flags: vec![
                    force("skips confirmation prompt"),
                    Flag::int(
                        "replication-min, rmin",
                        "Overwrite replication-factor-min for all pins on import",
                        0,
                    ),
                    Flag::int(
                        "replication-max, rmax",
                        "Overwrite replication-factor-max for all pins on import",
                        0,
                    ),
                    Flag::string(
                        "allocations, allocs",
                        "Overwrite allocations for all pins on import. Comma-separated list of \
                         peer IDs",
                        "",
                    )
                    .accepting_empty(),
                ],
                ..Command::default()
            },
            Command {
                name: "cleanup",
                usage: "remove persistent data",
                args_usage: " ",
                description: help::CLEANUP,
                flags: vec![force("skip confirmation prompt")],
                ..Command::default()
            },
        ],
        ..Command::default()
    }
}

fn crdt_commands() -> Command {
    let plain = |name, usage| Command {
        name,
        usage,
        args_usage: " ",
        ..Command::default()
    };
    Command {
        name: "crdt",
        usage: "CRDT-state commands",
        commands: vec![
            plain("info", "Print information about the CRDT store"),
            Command {
                name: "dot",
                usage: "Write the CRDT-DAG as DOT file",
                args_usage: " ",
                flags: vec![
                    Flag::string("file, f", "writes to file instead of stdout", "")
                        .accepting_empty(),
                    Flag::bool("force", "not needed: the file is always replaced"),
                ],
                ..Command::default()
            },
            plain("mark-dirty", "Marks the CRDT-store as dirty"),
            plain("mark-clean", "Marks the CRDT-store as clean"),
        ],
        ..Command::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_prints_the_go_version_and_with_all_the_rust_version() {
        let run = |args: &[&str]| {
            let args = args.iter().map(OsString::from).collect();
            match app(Path::new("/x")).parse(args, &|_| None) {
                Parsed::Run(run) => version(&run.flags),
                Parsed::Done(done) => done.stdout,
            }
        };
        assert_eq!(run(&["version"]), "1.1.6\n");
        assert_eq!(run(&["--version"]), "ipfs-cluster-service version 1.1.6\n");
        assert!(run(&["version", "--all"]).starts_with("1.1.6\nipfs-cluster-rs/"));
    }
}
