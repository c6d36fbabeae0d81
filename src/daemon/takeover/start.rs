//! Runs the takeover when a peer starts, and reports its progress to the log and to systemd.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use cluster_compat::config::{Config, Consensus};
use store::backups;
use tracing::{info, warn};

use super::super::{RunArgs, data, notify, offline};
use super::{Error, GoDatastore};

/// Interval at which a long takeover logs its progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(3);

/// How much longer systemd is asked to wait each time.
const EXTENSION: Duration = Duration::from_secs(60);

/// Prepares the data of a Go peer for the start, if the directory has any.
pub(in crate::daemon) async fn run(args: &RunArgs) -> Result<(), Error> {
    let config = args.config.clone();
    let start_empty = args.start_empty;
    let knows_peers = args.knows_peers();
    let percent = Arc::new(AtomicU8::new(0));
    let reported = Arc::clone(&percent);
    let progress = move |done: f64| reported.store((done * 100.0) as u8, Ordering::Relaxed);

    // The runtime would wait for a blocking task at exit. The takeover is atomic, so a signal need
    // not wait for it.
    let (done_tx, mut done) = tokio::sync::oneshot::channel();
    let job = move || drop(done_tx.send(prepare(&config, start_empty, knows_peers, &progress)));
    let spawned = std::thread::Builder::new()
        .name("takeover".into())
        .spawn(job);
    spawned.map_err(|cause| Error::Other(cause.to_string()))?;

    loop {
        if let Ok(result) = tokio::time::timeout(PROGRESS_EVERY, &mut done).await {
            return result
                .map_err(|_| Error::Other("the takeover panicked. Please report this".into()))?;
        }

        let status = format!(
            "reading the pins of the Go peer: {}%",
            percent.load(Ordering::Relaxed)
        );
        info!(target: "service", "{status}");
        if let Err(cause) = notify::extend_timeout(&status, EXTENSION) {
            warn!(target: "service", "notifying systemd: {cause}");
        }
    }
}

fn prepare(
    config: &Config,
    start_empty: bool,
    knows_peers: bool,
    progress: &dyn Fn(f64),
) -> Result<(), Error> {
    if start_empty
        && config.consensus() == Some(Consensus::Raft)
        && backups::is_go_state(&data::path(config))
    {
        warn!(
            target: "service",
            "the Raft log of the Go peer is moved to a backup, because of --start-empty"
        );
        return Ok(offline::clean(config)?);
    }

    let Some(found) = GoDatastore::find(config)? else {
        return Ok(());
    };
    if !start_empty {
        return found.take_over(knows_peers, progress);
    }

    if !offline::has_database(config) || found.recorded_outcome().is_none() {
        warn!(
            target: "service",
            "the pins of the Go peer in {} are ignored, because of --start-empty",
            found.path()
        );
        found.ignore()?;
    }
    Ok(())
}
