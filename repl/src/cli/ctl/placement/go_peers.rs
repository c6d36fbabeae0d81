//! Warns that the replicas on Go peers may count without a check.

use std::time::Duration;

use cluster_types::api::phrases::UNSUPPORTED_BY_GO_PEER;
use futures::StreamExt as _;

use crate::cli::ctl::output::Output;
use crate::cli::ctl::request::Request;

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
        .filter(|member| member.error.starts_with(UNSUPPORTED_BY_GO_PEER))
        .filter(|member| member.peername != leaving && member.peer.to_string() != leaving)
        .map(|member| format!("{:?}", member.peername))
        .collect();
    if names.is_empty() {
        return;
    }

    output.note(&format!(
        "Warning: replicas on Go peers ({}) count without a check if their IPFS daemons have a \
         swarm key or cannot be dialled. In that case, run \"ipfs repo verify\" and \"ipfs \
         --offline dag stat CID\" there before you erase {leaving} or collect its garbage.",
        names.join(", ")
    ));
}
