//! Commands about the contacted peer and the cluster's members: `id`, `version`, `peers ls`,
//! `peers rm` and `peers admit`.

use std::time::Duration;

use cluster_client::{self as client, RestClient};
use cluster_types::go::time::Time;
use cluster_types::text::counted;
use cluster_types::text::one_line;
use cluster_types::values::PeerError;
use cluster_types::{Cid, MAX_COUNTED_PINS, PeerId, Purpose, Threshold, parse_peer_id};
use futures::TryStreamExt as _;

use crate::lookup::peer_names::{PeerResolver, Unresolved, label};
use crate::omissions;
use crate::output::{Failure, Output};
use crate::placement::{caveats, maintenance, moves};
use crate::request::Request;

/// How long `peers rm` looks for last replicas before it removes the peer.
const LAST_REPLICA_TIMEOUT: Duration = Duration::from_secs(30);

/// Maximum number of last replicas that are looked for again after the removal of a running peer.
const MAX_RECHECKED: usize = 10_000;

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
    let mut offline = request.client.missing_peers().await.unwrap_or_default();
    offline.retain(|missing| !missing.is_long_gone());
    let closing_line = if output.is_for_person() {
        states_line(&request.client).await
    } else {
        None
    };
    for missing in offline.iter().filter(|_| closing_line.is_none()) {
        let since = missing.missing_since.to_string();
        output.note(&format!(
            "{} | {} | missing since {since}",
            missing.id, missing.peername
        ));
    }

    // A peer that has just started has not marked anybody as offline yet.
    let omitted = request.client.omissions();
    if omitted.n_offline > offline.len() {
        omissions::warn_of_offline_members(&omitted, output);
    }

    for drain in request.client.drains().await.unwrap_or_default() {
        output.inform(&moves::line(&drain));
    }
    for maintenance in request.client.maintenance().await.unwrap_or_default() {
        output.inform(&maintenance::line(&maintenance));
    }

    if let Some(line) = closing_line {
        output.note(&line);
    }
    Ok(())
}

/// Says which members are online, unless the peer has no health summary.
async fn states_line(client: &RestClient) -> Option<String> {
    let peers = client.health_summary().await.ok()?.peers;
    let mut sentences = Vec::new();
    for (state, is_online) in [("Online", true), ("Offline", false)] {
        let members = peers.iter().filter(|peer| peer.online == is_online);
        let names: Vec<String> = members.map(|peer| label(&peer.name, peer.id)).collect();
        if !names.is_empty() {
            sentences.push(format!("{state}: {}.", names.join(", ")));
        }
    }
    (!sentences.is_empty()).then(|| sentences.join(" "))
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

    // A peer that removes itself cannot be asked afterwards. Go peers have no tokens to list.
    let tokens = request.client.tokens().await.unwrap_or_default();

    // The removal of a running peer may move its pins first, or be refused.
    let name = one_line(&text);
    let is_offline = is_offline(request, peer).await;
    if is_offline {
        caveats::note_offline(&text, output);
        found.warn(&name, failure.is_some(), output);
    }
    if request.flags.bool("force") {
        request.client.force_peer_rm(peer).await?;
    } else {
        request.client.peer_rm(peer).await?;
    }
    if !is_offline {
        found.forget_replicated(request).await;
        found.warn(&name, failure.is_some(), output);
    }

    if let Some(cause) = failure {
        output.note(&format!(
            "Warning: {name} was removed without a complete check for last replicas: {}. Run \
             \"audit\" before you delete its IPFS repository.",
            one_line(&cause)
        ));
    }

    if tokens.iter().any(|token| token.is_active(Time::now())) {
        output.note(&format!(
            "API tokens that were created through {name} stay valid. If you no longer trust its \
             operator, run \"token ls\", and revoke every token that you did not create."
        ));
    }

    if output.is_for_person() {
        output.note(&format!("Removed {name} from the cluster."));
    }
    Ok(())
}

/// Runs the `peers admit` command.
pub(crate) async fn admit(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    for index in 0..request.args.len().max(1) {
        let peer = moves::peer(request, index)?;
        request.client.admit_peer(&peer).await?;
        output.print_summary(&format!("{} may join again", one_line(&peer)))?;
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
            parse_peer_id(text)
                .err()
                .map(|cause| cause.to_string())
                .unwrap_or_default(),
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

async fn is_offline(request: &Request<'_>, peer: PeerId) -> bool {
    let offline = request.client.missing_peers().await.unwrap_or_default();
    offline.iter().any(|missing| missing.id == peer)
}

/// The pins of which a peer may have the last replica.
#[derive(Default)]
struct LastReplicas {
    n_pins: usize,
    /// The first [`MAX_RECHECKED`] of them, other than the root of the peer's MFS.
    cids: Vec<Cid>,
    /// Stands for the latest writes to MFS, which may be lost although this root has replicas.
    mfs_root: Option<Cid>,
    /// Describes each published IPNS key that only the peer has.
    ipns_keys: Vec<String>,
}

impl LastReplicas {
    async fn count(&mut self, request: &Request<'_>, peer: PeerId) -> client::Result<()> {
        let mut pins = request.client.last_replicas(&peer.to_string());
        loop {
            match pins.try_next().await {
                Ok(Some(key)) if key.is_ipns_key() => self.ipns_keys.push(key.name),
                Ok(Some(pin)) => {
                    self.n_pins += 1;
                    if pin.name.starts_with("mfs/") {
                        self.mfs_root = Some(pin.cid);
                    } else if self.cids.len() < MAX_RECHECKED {
                        self.cids.push(pin.cid);
                    }
                }
                Ok(None) => return Ok(()),
                // The peer is not a member, or a Go peer lacks the route.
                Err(error) if [400, 404, 405].contains(&error.code) => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }

    /// Leaves out the pins that have got a replica on another peer since they were counted.
    async fn forget_replicated(&mut self, request: &Request<'_>) {
        for cids in self.cids.clone().chunks(MAX_COUNTED_PINS) {
            let counts = request.client.replica_counts(cids, Purpose::Release).await;
            let counts = counts.ok().flatten().unwrap_or_default();

            for count in counts.iter().filter(|count| count.has(Threshold::One)) {
                self.cids.retain(|cid| *cid != count.cid);
                self.n_pins = self.n_pins.saturating_sub(1);
            }
        }
    }

    fn warn(&self, name: &str, is_incomplete: bool, output: &mut Output<'_>) {
        for key in &self.ipns_keys {
            output.note(&format!(
                "Warning: only {name} has the published {}. Keep its IPFS repository until you \
                 have copied the key with \"key export\" and \"key import\".",
                one_line(key)
            ));
        }
        if self.n_pins == 0 {
            return;
        }

        let at_least = if is_incomplete { "at least " } else { "" };
        let pins = counted(self.n_pins, "pin", "pins");
        let example = self.cids.first().or(self.mfs_root.as_ref());
        let example = example.map(|cid| format!(", for example {cid}"));
        output.note(&format!(
            "Warning: {name} may have the last replica of {at_least}{pins}{}. Keep its IPFS \
             repository until \"audit\" shows that other peers have the content.",
            example.unwrap_or_default()
        ));
    }
}
