//! Tells the operator what the cluster could not check about a peer that is leaving.

use std::time::Duration;

use cluster_types::api::phrases::UNSUPPORTED_BY_GO_PEER;
use cluster_types::text::one_line;
use futures::StreamExt as _;

use crate::cli::ctl::output::Output;
use crate::cli::ctl::request::Request;

/// How long a silent member may delay a command that has already succeeded.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Prints all caveats about `leaving`, which is a name or an ID.
pub(super) async fn warn(request: &Request<'_>, leaving: &str, output: &mut Output<'_>) {
    let offline = request.client.missing_peers().await.unwrap_or_default();
    let is_offline = offline
        .iter()
        .any(|member| member.peername == leaving || member.id.to_string() == leaving);
    if is_offline {
        note_offline(leaving, output);
    }

    warn_of_go_peers(request, leaving, output).await;
}

/// A CRDT peer accepts writes while it is cut off, and a Raft member stops if the others have lost
/// its writes. Neither can be told from a destroyed machine, which must remain removable.
pub(crate) fn note_offline(leaving: &str, output: &mut Output<'_>) {
    output.note(&format!(
        "{} is offline, so any pins that only it knows were not checked. If its machine still \
         works, reconnect it or save its pins and content before you erase it.",
        one_line(leaving)
    ));
}

/// Names the Go peers among the members other than `leaving`.
async fn warn_of_go_peers(request: &Request<'_>, leaving: &str, output: &mut Output<'_>) {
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
