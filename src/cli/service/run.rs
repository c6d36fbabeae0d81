//! The `daemon` command: runs the peer until a signal stops it.

use cluster_compat::config::{Config, Consensus};
use cluster_compat::types::{Multiaddr, parse_multiaddr};

use super::{Context, init, peer_directories, release_lock, shell};
use crate::cli::exit::{Failure, failed};
use crate::cli::table::Run;
use crate::daemon::{self, RunArgs};

pub(super) async fn run(context: &Context, run: &Run) -> Result<(), Failure> {
    tracing::info!(
        target: "service",
        "Initializing. For verbose output run with \"-l debug\". Please wait..."
    );
    let bootstrap = bootstrap(run.flags.string("bootstrap"))?;

    let lock = context.lock()?;
    let result = run_peer(context, run, bootstrap).await;
    release_lock(lock, result)
}

async fn run_peer(context: &Context, run: &Run, bootstrap: Vec<Multiaddr>) -> Result<(), Failure> {
    if run.flags.bool("init") && !context.service_json().exists() {
        init::write_defaults(context, run.flags.bool("embedded"))?;
    }

    let (mut config, identity) = context.load_to_run().await?;
    check_sections(&config)?;
    config.metrics.enable_stats |= run.flags.bool("stats");
    config.tracing.enable_tracing |= run.flags.bool("tracing");

    // Only `up` reads the record, so its lack is no reason to warn the users of `daemon`.
    if let Err(failure) = peer_directories::record(&context.folder) {
        tracing::debug!(target: "service", "{failure}");
    }

    let args = RunArgs {
        config,
        identity,
        folder: context.folder.clone(),
        bootstrap,
        leave: run.flags.bool("leave"),
        no_trust: run.flags.bool("no-trust"),
        start_empty: run.flags.bool("start-empty"),
        embedded: run.flags.bool("embedded"),
        follows: false,
    };

    let ended = if run.flags.bool("shell") {
        shell::run(args).await
    } else {
        daemon::run(args).await
    };
    ended.map(drop).map_err(|cause| Failure {
        line: cause.to_string(),
        code: 1,
    })
}

/// Parses the comma-separated addresses of `--bootstrap`, ignoring whitespace around each.
fn bootstrap(list: &str) -> Result<Vec<Multiaddr>, Failure> {
    if list.is_empty() {
        return Ok(Vec::new());
    }

    let mut addrs = Vec::new();
    for item in list.split(',') {
        let operation = format!("error parsing bootstrap multiaddress ({item})");
        addrs.push(parse_multiaddr(item.trim()).map_err(failed(&operation))?);
    }
    Ok(addrs)
}

/// Checks that the configuration selects a consensus and, for CRDT, a datastore. Go:
/// `cmdutils/state.go`, `daemon.go`.
pub(super) fn check_sections(config: &Config) -> Result<(), Failure> {
    match config.consensus() {
        None => Err(Failure::new(
            "creating state manager",
            "could not determine the consensus component",
        )),
        Some(Consensus::Crdt) => config
            .datastore
            .chosen()
            .map(drop)
            .map_err(failed("creating datastore")),
        Some(Consensus::Raft) => Ok(()),
    }
}
