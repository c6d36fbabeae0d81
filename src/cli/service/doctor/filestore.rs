//! Checks whether Kubo may keep references to outside files in place of blocks.

use std::time::Duration;

use cluster_compat::config::IpfsHttp;
use serde_json::Value;
use tokio::time::timeout;

use super::Finding;

/// Timeout for the daemon to show its settings.
const TIMEOUT: Duration = Duration::from_secs(15);

const SWITCHES: [&str; 2] = ["FilestoreEnabled", "UrlstoreEnabled"];

/// Warns if the filestore or the urlstore is on.
pub(super) async fn check(settings: &IpfsHttp) -> Option<Finding> {
    let client = kubo::Client::new(settings).ok()?;
    let response = timeout(TIMEOUT, client.call::<Value>("config?arg=Experimental")).await;
    let switch = enabled_switch(&response.ok()?.ok()?)?;

    Some(Finding::warning(
        "daemon",
        format!(
            "Kubo has Experimental.{switch} turned on\n\
             It stores no copy of a file that it knows from `ipfs add --nocopy`, even if the \
             cluster uploads or pins that file. The replica is lost if the original changes."
        ),
        "Keep the files that `ipfs filestore ls` names, or give the peer a Kubo without a \
         filestore.",
    ))
}

fn enabled_switch(response: &Value) -> Option<&'static str> {
    SWITCHES
        .into_iter()
        .find(|switch| response["Value"][*switch].as_bool() == Some(true))
}
