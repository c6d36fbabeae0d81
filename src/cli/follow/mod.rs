//! `ipfs-cluster-follow`: runs read-only peers that follow clusters operated by others.
//!
//! ```text
//!   arguments ─ app ─ Request ─┬─ info: clusters │ info │ list
//!                              ├─ init: identity and a configuration that points to a URL
//!                              └─ run:  wait for IPFS ─ load ─ apply follower settings ─ daemon::run
//! ```
//!
//! - Each cluster has its own directory under `--config`. A cluster is initialized if that
//!   directory exists.
//! - A follower runs the same peer as `ipfs-cluster-service`, with some settings that the remote
//!   configuration (the template) cannot override. See `run::apply_follower_settings`.
//! - Unlike the service, a follower keeps no `cluster.lock` in its configuration directory. A lock
//!   in the database directory prevents two peers from sharing it.
//! - An error prints its cause and then the failed operation, on separate lines. The exit code
//!   is 1.

pub(super) mod app;
mod info;
mod init;
mod pages;
mod run;

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use args::arity;
use base::observe::log;
use base::observe::log::{LogArgs, Program};
use cluster_compat::client::{Options, RestClient};
use cluster_compat::config::{Config, Env, Error, Identity};
use cluster_compat::types::{Multiaddr, parse_multiaddr};

use self::app::{Action, NAME, Request};
use super::exit::{self, Failure, failed, print};
use super::paths;
use super::table::{Run, Values};

/// Environment variable that overrides the address of the peer's REST API. Go: `getClient`.
const API_VARIABLE: &str = "CLUSTER_RESTAPI_HTTPLISTENMULTIADDRESS";

/// File name of the REST API's Unix socket in the cluster's directory.
const SOCKET: &str = "api-socket";

/// The name, directory and environment of one followed cluster.
struct Follower {
    name: String,
    folder: PathBuf,
    env: Env,
}

impl Follower {
    fn service_json(&self) -> PathBuf {
        self.folder.join("service.json")
    }

    fn identity_json(&self) -> PathBuf {
        self.folder.join("identity.json")
    }

    fn socket(&self) -> PathBuf {
        self.folder.join(SOCKET)
    }

    /// Prints a hint and fails if the cluster's directory does not exist.
    fn check_initialized(&self) -> Result<(), Failure> {
        if self.folder.exists() {
            return Ok(());
        }

        print(&format!(
            "\nThis cluster peer has not been initialized.\n\nTry running \"{NAME} {} init \
             <config-url>\" first.\n",
            self.name
        ));
        Err(silent_failure())
    }

    async fn load(&self) -> Result<(Config, Identity), Error> {
        let config = Config::load(&self.service_json(), &self.env).await?;
        let (identity, _) = Identity::load(&self.identity_json(), &self.service_json(), &self.env)?;
        Ok((config, identity))
    }

    /// Loads the configuration and identity for starting the peer. Unlike [`Follower::load`], it
    /// uses a cached copy if the remote configuration is unreachable.
    async fn load_to_run(&self) -> Result<(Config, Identity), Error> {
        let config = Config::load_to_run(&self.service_json(), &self.env).await?;
        let (identity, _) = Identity::load(&self.identity_json(), &self.service_json(), &self.env)?;
        Ok((config, identity))
    }

    /// Converts an error of [`Follower::load`] to the failure that the user sees.
    fn load_failure(&self, cause: &Error) -> Failure {
        failure(
            cause,
            &format!("reading the configurations in {}", self.folder.display()),
        )
    }

    /// Returns the multiaddress of the REST API's Unix socket.
    fn socket_address(&self) -> Result<Multiaddr, Failure> {
        let text = format!("/unix{}", self.socket().display());
        parse_multiaddr(&text)
            .map_err(|cause| failure(cause, &format!("error parsing socket: {text}")))
    }

    /// Creates a client for the REST API of the running peer.
    async fn client(&self) -> Result<RestClient, Failure> {
        let operation = "error creating client";
        let addr = match self.env.get(API_VARIABLE).filter(|value| !value.is_empty()) {
            // The variable may list several API addresses. The peer listens on all of them, and the
            // client uses the first.
            Some(list) => {
                let first = list.split(',').next().unwrap_or_default();
                parse_multiaddr(first).map_err(|cause| {
                    failure(
                        cause,
                        &format!("error parsing the value of {API_VARIABLE}: {list}\n{operation}"),
                    )
                })?
            }
            None => self.socket_address()?,
        };

        let options = Options {
            hosts: vec![addr],
            ..Options::default()
        };
        RestClient::new(options)
            .await
            .map_err(|cause| failure(cause, operation))
    }
}

/// Builds a two-line failure: the cause, then the operation that failed.
fn failure(cause: impl Display, operation: &str) -> Failure {
    Failure {
        line: format!("{cause}\n{operation}"),
        code: 1,
    }
}

/// Builds a failure without a message, for errors that have already been printed.
fn silent_failure() -> Failure {
    Failure {
        line: String::new(),
        code: 1,
    }
}

/// Runs `ipfs-cluster-follow` with the arguments of the process.
pub fn main() -> ExitCode {
    super::set_build_commit();
    let env = |name: &str| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
    let home = paths::home(".ipfs-cluster-follow");

    match app::parse(&home, std::env::args_os().skip(1).collect(), &env) {
        Err(done) => exit::done(&done),
        Ok(request) => exit::finish(start(request, &env)),
    }
}

fn start(request: Request, env: &dyn Fn(&str) -> Option<String>) -> Result<(), Failure> {
    let parent =
        paths::absolute(&request.folder).map_err(failed("finding the configuration folder"))?;
    let (name, command, flags, args) = match request.action {
        Action::Clusters => return info::clusters(&parent),
        Action::Cluster {
            name,
            command,
            flags,
            args,
        } => (name, command, flags, args),
    };

    let run = Run {
        path: vec![command],
        globals: Values::default(),
        flags,
        args,
        kinds: &[],
    };
    arity::check(&app::cluster(&name), &run, true)?;

    // A name that is an absolute path would replace `parent`.
    let directory = Path::new(&name);
    let directory = directory.strip_prefix("/").unwrap_or(directory);
    let folder = paths::clean(&parent.join(directory));
    let follower = Follower {
        name,
        folder,
        env: Env::process(),
    };

    if command == "init" {
        let url = run
            .args
            .first()
            .map(|url| url.to_string_lossy().into_owned())
            .unwrap_or_default();
        return init::init(&follower, &run.flags, &url);
    }

    let runtime = base::runtime::start().map_err(failed("starting the runtime"))?;
    let result = runtime.block_on(dispatch(&follower, command, &run.flags, env));
    // A DNS lookup or a read may still be blocking a thread. The program exits without waiting for
    // it.
    runtime.shutdown_background();
    result
}

async fn dispatch(
    follower: &Follower,
    command: &str,
    flags: &Values,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<(), Failure> {
    match command {
        "run" => run::run(follower, flags, env).await,
        "list" => {
            start_log(Program::Client, "", env)?;
            info::list(follower).await
        }
        _ => {
            start_log(Program::Client, "", env)?;
            info::info(follower).await
        }
    }
}

fn start_log(
    program: Program,
    levels: &str,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<(), Failure> {
    let args = LogArgs {
        program,
        levels,
        debug: false,
        env,
    };
    log::init(&args)
        .map(drop)
        .map_err(failed("setting up logging"))
}
