//! Commands about the contacted peer and the cluster's members: `id`, `version`, `peers ls` and
//! `peers rm`.

use std::time::Duration;

use cluster_client as client;
use cluster_types::text::one_line;
use cluster_types::values::PeerError;
use cluster_types::{Cid, PeerId, parse_peer_id};
use futures::TryStreamExt as _;

use crate::cli::ctl::lookup::peer_names::{PeerResolver, Unresolved};
use crate::cli::ctl::output::{Failure, Output};
use crate::cli::ctl::placement::{maintenance, moves};
use crate::cli::ctl::request::Request;

/// How long `peers rm` looks for last replicas before it removes the peer.
const LAST_REPLICA_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs the `id` command.
pub(crate) async fn id(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    output.show(&request.client.id().await?)
}

/// Runs the `version` command.
pub(crate) async fn version(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    output.show(&request.client.version().await?)
}

/// Runs the `peers ls` command.
pub(crate) async fn ls(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    output.stream(request.client.peers()).await?;

    // Ignore errors when fetching the lists of missing and drained peers, because a Go peer does
    // not have those endpoints.
    for missing in request.client.missing_peers().await.unwrap_or_default() {
        let since = missing.missing_since.to_string();
        output.note(&format!(
            "{} | {} | missing since {since}",
            missing.id, missing.peername
        ));
    }
    for drain in request.client.drains().await.unwrap_or_default() {
        output.note(&moves::line(&drain));
    }
    for maintenance in request.client.maintenance().await.unwrap_or_default() {
        output.note(&maintenance::line(&maintenance));
    }

    Ok(())
}

/// Runs the `peers rm` command.
pub(crate) async fn rm(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let text = request.arg(0);
    let peer = find_peer(request, &text, output).await?;

    let mut found = LastReplicas::default();
    let check = tokio::time::timeout(LAST_REPLICA_TIMEOUT, found.count(request, peer)).await;
    let failure = match check {
        Ok(Ok(())) => None,
        Ok(Err(error)) => Some(error.message),
        Err(_elapsed) => Some(format!(
            "the check did not finish within {LAST_REPLICA_TIMEOUT:?}"
        )),
    };

    let name = one_line(&text);
    if let Some(example) = found.example {
        let at_least = if failure.is_some() { "at least " } else { "" };
        let pins = if found.n_pins == 1 { "pin" } else { "pins" };
        output.note(&format!(
            "Warning: {name} may have the last replica of {at_least}{} {pins}, for example \
             {example}. Keep its IPFS repository until \"audit\" shows that other peers have the \
             content.",
            found.n_pins
        ));
    }

    request.client.peer_rm(peer).await?;
    if let Some(cause) = failure {
        output.note(&format!(
            "Warning: {name} was removed without a complete check for last replicas: {}. Run \
             \"audit\" before you delete its IPFS repository.",
            one_line(&cause)
        ));
    }
    Ok(())
}

/// Resolves the argument of `peers rm`. An unknown name gets a note, and then the error that the Go
/// implementation has for an invalid peer ID.
async fn find_peer(
    request: &Request<'_>,
    text: &str,
    output: &mut Output<'_>,
) -> Result<PeerId, Failure> {
    let invalid_id = || {
        Failure::new(
            "parsing peer ID",
            parse_peer_id(text).err().unwrap_or_default(),
        )
    };
    if text.is_empty() {
        return Err(invalid_id());
    }

    match PeerResolver::new(&request.client).find(text).await {
        Ok(peer) => Ok(peer),
        Err(Unresolved::Name(unknown @ PeerError::Unknown { .. })) => {
            output.note(&unknown.to_string());
            Err(invalid_id())
        }
        Err(other) => Err(other.into()),
    }
}

/// The pins of an offline peer that no other peer holds.
#[derive(Default)]
struct LastReplicas {
    n_pins: u64,
    example: Option<Cid>,
}

impl LastReplicas {
    /// Counts the pins if `peer` is offline. A running peer is removed only in Raft mode, which can
    /// move its pins first.
    async fn count(&mut self, request: &Request<'_>, peer: PeerId) -> client::Result<()> {
        let offline = match request.client.missing_peers().await {
            // A Go peer lacks the route.
            Err(error) if [404, 405].contains(&error.code) => return Ok(()),
            offline => offline?,
        };
        if !offline.iter().any(|missing| missing.id == peer) {
            return Ok(());
        }

        let mut pins = request.client.safe_to_stop(&peer.to_string());
        while let Some(pin) = pins.try_next().await? {
            if pin.remaining == 0 {
                self.n_pins += 1;
                self.example.get_or_insert(pin.cid);
            }
        }
        Ok(())
    }
}
