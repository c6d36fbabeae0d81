//! Tells the operator what the cluster could not check about a peer that is leaving.

use cluster_types::text::one_line;

use crate::output::Output;
use crate::request::Request;

/// Prints a note if `leaving`, which is a name or an ID, is offline.
pub(super) async fn warn(request: &Request<'_>, leaving: &str, output: &mut Output<'_>) {
    let offline = request.client.missing_peers().await.unwrap_or_default();
    let is_offline = offline
        .iter()
        .any(|member| member.peername == leaving || member.id.to_string() == leaving);
    if is_offline {
        note_offline(leaving, output);
    }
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
