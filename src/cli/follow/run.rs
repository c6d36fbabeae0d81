//! The follower's `run` command: runs the peer until a signal stops it.

use std::time::Duration;

use base::observe::log::Program;
use cluster_compat::config::{Config, HttpApi, IpfsHttp, Metrics, Section, Tracing};
use cluster_compat::text::one_line;

use super::init::init_if_missing;
use super::{Follower, failure, silent_failure, start_log};
use crate::cli::exit::{Failure, failed, print, print_error};
use crate::cli::table::Values;
use crate::daemon::lock::Lock;
use crate::daemon::signals::Signals;
use crate::daemon::{self, Ended, RunArgs};

/// Maximum time to wait for the IPFS daemon to start. Go: `runCmd`.
const DAEMON_TIMEOUT: Duration = Duration::from_secs(120);

/// Interval between attempts to reach the IPFS daemon.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// Number of attempts to reach the IPFS daemon per progress message.
const POLLS_PER_MESSAGE: u32 = 10;

/// Log levels of a follower: `info` everywhere, including libraries, except for the REST request
/// log, which every `list` command would write to. Go: `setLogLevels`.
const LEVELS: &str = "info,restapilog:error,p2p-gorpc:info,swarm2:info,libp2p-raft:info,\
                      raftlib:info,badger:info,badger3:info,pebble:info";

pub(super) async fn run(
    follower: &Follower,
    flags: &Values,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<(), Failure> {
    let url = flags.string("init");
    if !url.is_empty() {
        init_if_missing(follower, flags, url)?;
    }
    follower.check_initialized()?;

    print(&format!(
        "Starting the IPFS Cluster follower peer for \"{}\".\nCTRL-C to stop it.\n",
        follower.name
    ));

    let mut signals = Signals::listen().map_err(failed("listening for signals"))?;
    let args = tokio::select! {
        biased;
        () = signals.first() => return Err(silent_failure()),
        prepared = prepare(follower, flags.bool("embedded"), env) => prepared?,
    };
    let args = RunArgs {
        start_empty: flags.bool("start-empty"),
        ..args
    };

    let lock = lock(&args.config)?;
    let ended = daemon::run_until(args, signals).await;
    if let Err(cause) = lock.release() {
        print_error(&format!("{cause}\nerror releasing execution lock\n"));
    }

    match ended {
        Ok(Ended::Stopped) => Ok(()),
        Ok(Ended::BeforeStart) => Err(silent_failure()),
        Err(daemon::Error::Step { step, cause }) => Err(failure(cause, step)),
        Err(cause) => Err(Failure {
            line: cause.to_string(),
            code: 1,
        }),
    }
}

/// Waits for the IPFS daemon, loads the remote configuration, and applies the fixed settings of a
/// follower over it.
async fn prepare(
    follower: &Follower,
    is_embedded: bool,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<RunArgs, Failure> {
    if !is_embedded {
        wait_for_daemon(follower).await?;
    }

    start_log(Program::Service, LEVELS, env)?;
    let (mut config, identity) = follower
        .load_to_run()
        .await
        .map_err(|cause| follower.load_failure(&cause))?;
    apply_follower_settings(follower, &mut config)?;

    Ok(RunArgs {
        config,
        identity,
        folder: follower.folder.clone(),
        bootstrap: Vec::new(),
        leave: false,
        no_trust: false,
        start_empty: false,
        embedded: is_embedded,
        follows: true,
    })
}

/// Waits until the IPFS daemon responds, because its gateway may serve the remote configuration.
/// Returns early if that configuration is available without the daemon and enables the embedded
/// IPFS node.
async fn wait_for_daemon(follower: &Follower) -> Result<(), Failure> {
    print("Checking if IPFS is online (will wait for 2 minutes)...\n");
    let config = IpfsHttp::from_env(&follower.env).unwrap_or_default();
    let client = kubo::Client::new(&config).map_err(|cause| {
        failure(
            cause,
            "error creating an ipfshttp instance to wait for IPFS",
        )
    })?;

    let waiting = async {
        let mut n_polls = 0;
        loop {
            if n_polls % POLLS_PER_MESSAGE == 0 {
                let address = config.node_multiaddress.to_string();
                print(&format!(
                    "waiting for IPFS to become available on {}...\n",
                    one_line(&address)
                ));
            }

            if client.id().await.is_ok() {
                return;
            }
            if n_polls == 0 && enables_embedded_node(follower).await {
                return;
            }

            n_polls += 1;
            tokio::time::sleep(POLL_EVERY).await;
        }
    };

    tokio::time::timeout(DAEMON_TIMEOUT, waiting)
        .await
        .map_err(|_elapsed| Failure {
            line: "timed out waiting for IPFS to be available".to_owned(),
            code: 1,
        })
}

/// Returns whether the configuration can be loaded now, and enables the embedded IPFS node.
async fn enables_embedded_node(follower: &Follower) -> bool {
    let loaded = follower.load_to_run().await;
    loaded.is_ok_and(|(config, _)| config.embedded.present)
}

/// Applies the settings that every follower has, regardless of its remote configuration: no writes,
/// no metrics, no tracing, and no API except the REST API on its Unix socket. Only
/// `CLUSTER_RESTAPI_*` environment variables can change that API's settings. Go: `runCmd`.
fn apply_follower_settings(follower: &Follower, config: &mut Config) -> Result<(), Failure> {
    config.crdt.present = true;
    config.raft.present = false;
    config
        .datastore
        .chosen()
        .map_err(|cause| failure(cause, "creating datastore"))?;
    config.cluster.follower_mode = true;

    let mut api = HttpApi::rest();
    api.http_listen_multiaddress = vec![follower.socket_address()?];
    let operation = "error applying environmental variables to restapi configuration";
    let api = api
        .with_env(&follower.env, &follower.folder)
        .map_err(|cause| failure(cause, operation))?;
    config.restapi = Section {
        present: true,
        value: api,
    };

    config.remote = Section::default();
    config.pinsvcapi.present = false;
    config.ipfsproxy.present = false;
    config.metrics.value = Metrics {
        enable_stats: false,
        ..Metrics::default()
    };
    config.tracing.value = Tracing {
        enable_tracing: false,
        ..Tracing::default()
    };
    Ok(())
}

/// Takes the lock that excludes a second follower and the commands of `ipfs-cluster-service`. The
/// lock file is in the database directory, because a follower keeps none in its configuration
/// directory.
fn lock(config: &Config) -> Result<Lock, Failure> {
    let directory = config.datastore.lmdb.path(&config.folder);
    let lock = Lock::check(&config.folder).and_then(|()| Lock::take(&directory));
    lock.map_err(|cause| failure(cause, "creating datastore"))
}

#[cfg(test)]
mod tests {
    use cluster_compat::config::{Consensus, Engine, Env};

    use super::*;

    fn follower(folder: &std::path::Path, env: &[(&str, &str)]) -> Follower {
        let env: Env = env
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        Follower {
            name: "one".to_owned(),
            folder: folder.to_owned(),
            env,
        }
    }

    #[test]
    fn template_cannot_override_follower_settings() {
        let folder = tempfile::tempdir().unwrap();
        let mut config = Config::defaults(Consensus::Raft, Engine::Pebble, folder.path());
        config.datastore.pebble.present = true;
        config.metrics.enable_stats = true;
        config.tracing.enable_tracing = true;
        config.restapi.http_listen_multiaddress = vec!["/ip4/0.0.0.0/tcp/9094".parse().unwrap()];
        config.remote.listen_multiaddress = config.restapi.http_listen_multiaddress.clone();
        let one = follower(folder.path(), &[]);
        apply_follower_settings(&one, &mut config).unwrap();
        assert!(config.cluster.follower_mode && config.consensus() == Some(Consensus::Crdt));
        assert!(config.restapi.present && !config.pinsvcapi.present && !config.ipfsproxy.present);
        assert!(config.remote.listen_multiaddress.is_empty());
        assert!(!config.metrics.enable_stats && !config.tracing.enable_tracing);
        assert_eq!(
            config.restapi.http_listen_multiaddress,
            [one.socket_address().unwrap()]
        );
    }

    #[test]
    fn environment_overrides_the_api_address() {
        let folder = tempfile::tempdir().unwrap();
        let mut config = Config::defaults(Consensus::Crdt, Engine::Lmdb, folder.path());
        let addr = "/ip4/127.0.0.1/tcp/1234";
        apply_follower_settings(
            &follower(folder.path(), &[(super::super::API_VARIABLE, addr)]),
            &mut config,
        )
        .unwrap();
        assert_eq!(
            config.restapi.http_listen_multiaddress,
            [addr.parse().unwrap()]
        );
    }
}
