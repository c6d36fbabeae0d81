//! Checks whether Kubo's blocks survive a power cut.

use std::time::Duration;

use cluster_compat::config::Config;
use tokio::time::timeout;

use super::Finding;

/// Timeout for the daemon to show its settings.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Warns if neither Kubo nor the peer can sync the blocks. Another check reports a daemon that does
/// not respond.
pub(super) async fn check(config: &Config) -> Option<Finding> {
    let client = kubo::Client::new(&config.ipfshttp).ok()?;
    let response = timeout(TIMEOUT, client.is_disk_out_of_reach(&config.folder)).await;
    if !matches!(response, Ok(Ok(true))) {
        return None;
    }

    Some(Finding::warning(
        "daemon",
        "Kubo does not sync its blocks, and its disk is on another machine\n\
         A power cut there can empty the blocks of the last half minute. The peer finds that when \
         Kubo is back, and needs another replica to repair it.",
        "Set \"sync\": true for the flatfs mount in Datastore.Spec of Kubo's config, and restart \
         Kubo. Writes become slower. Or keep a second replica on another power supply.",
    ))
}
