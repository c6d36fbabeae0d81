//! Warns that the replicas on Go peers count without a check.

use std::time::Duration;

use futures::StreamExt as _;

use crate::cli::ctl::output::Output;
use crate::cli::ctl::request::Request;

/// How the activity of a Go peer is reported. No other response tells the implementations apart.
const GO_PEER: &str = "it is a Go peer";
/// How long a silent member may delay a command that has already succeeded.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Names the Go peers among the members other than `leaving`, which is a name or an ID.
pub(super) async fn warn(request: &Request<'_>, leaving: &str, output: &mut Output<'_>) {
    let deadline = tokio::time::sleep(TIMEOUT);
    let members: Vec<_> = request
        .client
        .activity("")
        .take_until(deadline)
        .collect()
        .await;

    let names: Vec<String> = members
        .iter()
        .flatten()
        .filter(|member| member.error.starts_with(GO_PEER))
        .filter(|member| member.peername != leaving && member.peer.to_string() != leaving)
        .map(|member| format!("{:?}", member.peername))
        .collect();
    if names.is_empty() {
        return;
    }

    output.note(&format!(
        "Warning: replicas on Go peers ({}) count although the cluster cannot read them. Before \
         you erase {leaving} or collect its garbage, run \"ipfs repo verify\" and \"ipfs --offline \
         dag stat CID\" on their daemons.",
        names.join(", ")
    ));
}
