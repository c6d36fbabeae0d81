//! Periodically logs the numbers of tasks, streams and peers, to help find leaks. Uses the debug
//! level of `service`.

use std::time::Duration;

use base::task::Tasks;
use tracing::{Level, debug, enabled};

use super::Network;

/// Interval between log lines with the numbers of tasks, streams and peers.
const LOG_EVERY: Duration = Duration::from_secs(10);

/// Starts the logging task if the debug level is enabled.
pub fn start(network: &Network, tasks: &Tasks) {
    if !enabled!(target: "service", Level::DEBUG) {
        return;
    }

    let network = network.clone();
    tasks.every("usage", LOG_EVERY, false, move || {
        let n_tasks = tokio::runtime::Handle::current()
            .metrics()
            .num_alive_tasks();
        let (n_inbound, n_outbound) = network.n_streams();
        let n_peers = network.connected_peers().len();
        debug!(
            target: "service",
            "usage: tasks={n_tasks} inbound={n_inbound} outbound={n_outbound} peers={n_peers}"
        );
        std::future::ready(())
    });
}
