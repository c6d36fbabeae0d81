//! Peers in the flags and arguments of commands: looks up their names, and replaces them with IDs.

use std::collections::HashMap;
use std::fmt::Display;
use std::time::Duration;

use args::table::Run;
use cluster_client::{self as client, RestClient};
use cluster_types::values::{PeerError, find_peer, names_in_pings};
use cluster_types::{Metric, PeerId, parse_peer_id};

use crate::escape::clean;
use crate::output::{Failure, Output};

/// Timeout for each request of [`member_names`].
const MEMBERS_TIMEOUT: Duration = Duration::from_secs(2);

/// The flags that take a comma-separated list of peers, in any command.
const LIST_FLAGS: [&str; 2] = ["allocations", "peer"];

/// The reason why a peer could not be resolved.
#[derive(Debug)]
pub enum Unresolved {
    Name(PeerError),
    Lookup(client::Error),
}

impl From<Unresolved> for Failure {
    fn from(error: Unresolved) -> Self {
        match error {
            Unresolved::Name(error) => Self::new("finding the peer", error),
            Unresolved::Lookup(mut error) => {
                if error.code == 403 {
                    error.message += "; it cannot look up the names of peers, so give their IDs";
                }
                error.into()
            }
        }
    }
}

/// Resolves the peers of one command. It fetches the names once, and only if some text is not a
/// peer ID.
pub struct PeerResolver<'a> {
    client: &'a RestClient,
    names: Option<HashMap<PeerId, String>>,
}

impl<'a> PeerResolver<'a> {
    pub fn new(client: &'a RestClient) -> Self {
        Self {
            client,
            names: None,
        }
    }

    /// Returns the peer with this ID, abbreviated ID or name.
    pub async fn find(&mut self, text: &str) -> Result<PeerId, Unresolved> {
        if let Ok(peer) = parse_peer_id(text) {
            return Ok(peer);
        }

        let names = match &mut self.names {
            Some(names) => names,
            none => {
                let fetched = Box::pin(all_names(self.client)).await;
                none.insert(fetched.map_err(Unresolved::Lookup)?)
            }
        };
        match find_peer(text, names) {
            Err(PeerError::Ambiguous { text, ids }) => {
                let ids = Box::pin(with_states(self.client, ids)).await;
                Err(Unresolved::Name(PeerError::Ambiguous { text, ids }))
            }
            found => found.map_err(Unresolved::Name),
        }
    }

    /// Returns the command with IDs in place of the peers in its flags and arguments. Commands that
    /// take single peers accept names themselves, so only their abbreviations are expanded. With
    /// `is_eager`, the names in removals, drains and moves are resolved too, so that a confirmation
    /// or a dry run can show the peer.
    pub async fn resolve(&mut self, run: &Run, is_eager: bool) -> Result<Run, Unresolved> {
        let mut run = run.clone();

        for flag in LIST_FLAGS {
            let mut ids = Vec::new();
            for text in entries(run.flags.string(flag)) {
                ids.push(self.find(text).await?.to_string());
            }
            if !ids.is_empty() {
                run.flags.put(flag, ids.join(","));
            }
        }

        let needs_lookup = |text: &str, resolves_names: bool| {
            !text.is_empty() && (resolves_names || text.contains('…'))
        };
        let resolves_names = match run.path[..] {
            ["peers", "rm" | "drain" | "undrain" | "replace"] => is_eager,
            ["peers", "maintenance" | "safe-to-stop"] | ["activity"] => false,
            ["pin", "move"] => {
                for flag in ["to", "from"] {
                    if needs_lookup(run.flags.string(flag), is_eager) {
                        let peer = self.find(run.flags.string(flag)).await?;
                        run.flags.put(flag, peer.to_string());
                    }
                }
                return Ok(run);
            }
            _ => return Ok(run),
        };

        for arg in &mut run.args {
            let text = arg.to_string_lossy().into_owned();
            if needs_lookup(&text, resolves_names) {
                *arg = self.find(&text).await?.to_string().into();
            }
        }
        Ok(run)
    }
}

/// Resolves the peers of a ctl command. If Go refuses the same command, its error follows the
/// explanation.
pub(crate) async fn resolve_peers(
    client: &RestClient,
    run: &Run,
    output: &mut Output<'_>,
) -> Result<Run, Failure> {
    match PeerResolver::new(client).resolve(run, false).await {
        Err(Unresolved::Name(unknown @ PeerError::Unknown { .. }))
            if run.path == ["pin", "add"] =>
        {
            output.note(&unknown.to_string());
            Err(undecodable_allocations())
        }
        other => Ok(other?),
    }
}

/// Adds to each ID whether its peer is online. A Go peer cannot tell.
async fn with_states(client: &RestClient, ids: Vec<String>) -> Vec<String> {
    let Ok(offline) = client.missing_peers().await else {
        return ids;
    };

    let with_state = |id: String| {
        let is_offline = offline.iter().any(|peer| peer.id.to_string() == id);
        format!("{id} ({})", if is_offline { "offline" } else { "online" })
    };
    ids.into_iter().map(with_state).collect()
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|text| !text.is_empty())
}

fn undecodable_allocations() -> Failure {
    Failure::new("decoding allocations", "some peer IDs could not be decoded")
}

/// Parses the resolved value of `--allocations`. Returns `None` if the flag is empty.
pub(crate) fn ids(list: &str) -> Result<Option<Vec<PeerId>>, Failure> {
    if list.is_empty() {
        return Ok(None);
    }

    let ids: Result<Vec<PeerId>, _> = list.split(',').map(parse_peer_id).collect();
    ids.map(Some).map_err(|_| undecodable_allocations())
}

/// Warns if a pin did not get all the peers of `--allocations`. An empty `allocated` means every
/// peer.
pub(crate) fn warn_unallocated(
    wanted: Option<&[PeerId]>,
    allocated: &[PeerId],
    output: &mut Output<'_>,
) {
    let missing = wanted
        .into_iter()
        .flatten()
        .filter(|peer| !allocated.contains(peer));
    let missing: Vec<String> = missing.map(PeerId::to_string).collect();
    if !allocated.is_empty() && !missing.is_empty() {
        output.note(&format!(
            "Warning: not allocated to {}. A peer of --allocations is chosen only if it is an \
             online member that takes pins, and if the replication factor has room for it. \"pin \
             move\" moves a replica.",
            missing.join(", ")
        ));
    }
}

/// Formats a peer by its escaped name, or by its ID if it has no name.
pub(crate) fn label(name: &str, id: impl Display) -> String {
    if name.is_empty() {
        id.to_string()
    } else {
        clean(name).into_owned()
    }
}

/// Extracts the escaped peer names from ping metrics.
pub fn ping_names(pings: &[Metric]) -> HashMap<PeerId, String> {
    names_in_pings(pings)
        .map(|(id, name)| (id, clean(&name).into_owned()))
        .collect()
}

/// Returns the escaped names of the peers whose ping metric has expired.
pub async fn expired_names(client: &RestClient) -> HashMap<PeerId, String> {
    let alerts = client.alerts().await.ok().flatten().unwrap_or_default();
    let mut metrics: Vec<Metric> = alerts.into_iter().map(|alert| alert.metric).collect();
    metrics.retain(|metric| metric.name == "ping");
    ping_names(&metrics)
}

/// Returns the escaped names of all members, including offline ones. The result is empty for a Go
/// peer.
pub async fn member_names(client: &RestClient) -> HashMap<PeerId, String> {
    let (summary, missing) = tokio::join!(
        tokio::time::timeout(MEMBERS_TIMEOUT, client.health_summary()),
        tokio::time::timeout(MEMBERS_TIMEOUT, client.missing_peers())
    );

    let mut members: Vec<(PeerId, String)> = Vec::new();
    if let Ok(Ok(missing)) = missing {
        members.extend(missing.into_iter().map(|peer| (peer.id, peer.peername)));
    }
    if let Ok(Ok(summary)) = summary {
        members.extend(summary.peers.into_iter().map(|peer| (peer.id, peer.name)));
    }

    let named = members.into_iter().filter(|(_, name)| !name.is_empty());
    named
        .map(|(id, name)| (id, clean(&name).into_owned()))
        .collect()
}

/// Returns the names that a user may type. A member's name is not made ambiguous by a peer that is
/// no member, such as the one that it replaced.
async fn all_names(client: &RestClient) -> client::Result<HashMap<PeerId, String>> {
    let (mut names, pings, expired) = tokio::join!(
        member_names(client),
        client.metrics("ping"),
        expired_names(client)
    );

    for mut others in [ping_names(&pings?.unwrap_or_default()), expired] {
        others.retain(|id, name| {
            !names.contains_key(id) && !names.values().any(|known| known == name)
        });
        names.extend(others);
    }
    Ok(names)
}

#[cfg(test)]
mod tests;
