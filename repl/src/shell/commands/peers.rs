//! The shell's `peers` table, which has a row for every member, including those that are offline or
//! drained.

use std::collections::BTreeSet;

use cluster_types::{Drain, HealthPeer, Id, PeerId};
use ctl::answer::{Answer, Cell, Rows, Sink as _};
use futures::StreamExt as _;

use crate::shell::error::{CommandError, CommandResult};
use crate::shell::health;
use crate::shell::host::Host;
use crate::shell::pipe::{Format, Pipe};

const COLUMNS: [&str; 7] = ["name", "id", "sees", "daemon", "state", "version", "error"];

/// The default columns in CSV, which scripts rely on.
const CSV_COLUMNS: [&str; 5] = ["name", "id", "sees", "daemon", "error"];

/// Runs the `peers ls` command for the table and CSV formats.
pub(crate) async fn run(host: &mut Host, pipe: &mut Pipe) -> CommandResult {
    let client = host.client.clone();
    // A Go peer has none of these routes except the first, so their errors are ignored.
    let (listed, summary, missing, drains, maintenance) = tokio::join!(
        client.peers().collect::<Vec<_>>(),
        health::fetch(&client),
        client.missing_peers(),
        client.drains(),
        client.maintenance()
    );

    let mut members = listed
        .into_iter()
        .map(|id| host.track(id))
        .collect::<Result<Vec<Id>, _>>()?;
    let known = summary.map(|summary| summary.peers).unwrap_or_default();
    let drains = drains.unwrap_or_default();
    let maintenance = maintenance.unwrap_or_default();

    let missing = missing.unwrap_or_default().into_iter().map(|peer| {
        (
            peer.id,
            peer.peername,
            format!("offline since {}", peer.missing_since.truncate_to_secs()),
        )
    });
    let offline = known
        .iter()
        .filter(|peer| !peer.online)
        .map(|peer| (peer.id, peer.name.clone(), "offline".to_owned()));

    let mut seen: BTreeSet<PeerId> = members.iter().filter_map(|member| member.id).collect();
    for (id, peername, error) in missing.chain(offline) {
        if seen.insert(id) {
            members.push(Id {
                id: Some(id),
                peername,
                error,
                ..Id::default()
            });
        }
    }

    let is_plain_csv = pipe.format() == Format::Csv && !pipe.has_columns();
    for member in &members {
        let details = known.iter().find(|peer| Some(peer.id) == member.id);
        let drain = drains.iter().find(|drain| Some(drain.id) == member.id);
        let is_in_maintenance = maintenance
            .iter()
            .any(|peer| peer.on && Some(peer.id) == member.id);

        let rows = if is_plain_csv {
            Rows::one(&CSV_COLUMNS, row(member, details, None))
        } else {
            let state = state(member, drain, is_in_maintenance, pipe.format());
            Rows::one(&COLUMNS, row(member, details, Some(state)))
        };
        if !pipe.take(Answer {
            rows: Some(rows),
            ..Answer::default()
        }) {
            return Err(CommandError::OutputClosed);
        }
    }

    for drain in drains.iter().filter(|drain| drain.stuck > 0) {
        let name = pipe.view().peer(&drain.id);
        pipe.warn(&format!(
            "The drain of {name} cannot move {} of its pins: {}",
            drain.stuck,
            ctl::escape::clean(&drain.reason)
        ));
    }
    Ok(())
}

/// Formats the state of a member, such as `online,draining(3 left)`.
fn state(member: &Id, drain: Option<&Drain>, is_in_maintenance: bool, format: Format) -> String {
    let is_online = member.error.is_empty();
    let mut state = if is_online { "online" } else { "offline" }.to_owned();

    if let Some(drain) = drain {
        // CSV is read by scripts, which know only "drained".
        let is_unfinished = drain.left != Some(0) && format == Format::Table;
        state.push_str(if is_unfinished {
            ",draining"
        } else {
            ",drained"
        });
        if let Some(left @ 1..) = drain.left {
            state.push_str(&format!("({left} left)"));
        }
    }

    if is_in_maintenance {
        state.push_str(",maintenance");
    }
    state
}

/// Returns the cells of a member: those of [`COLUMNS`] if a `state` is given, and otherwise those
/// of [`CSV_COLUMNS`].
fn row(member: &Id, details: Option<&HealthPeer>, state: Option<String>) -> Vec<Cell> {
    let name = match details {
        Some(details) if member.peername.is_empty() => &details.name,
        _ => &member.peername,
    };
    let mut row = vec![Cell::text(name), member.id.map_or(Cell::Empty, Cell::Id)];

    let is_online = member.error.is_empty();
    if is_online {
        let n_members = member.cluster_peers.as_ref().map_or(0, Vec::len);
        let daemon = if member.ipfs.error.is_empty() {
            "up"
        } else {
            "down"
        };
        row.extend([
            Cell::number(n_members.saturating_sub(1)),
            Cell::text(daemon),
        ]);
    } else {
        row.extend([Cell::Empty, Cell::Empty]);
    }

    if let Some(state) = state {
        let build = details.and_then(|peer| peer.build.as_ref());
        row.extend([
            Cell::text(state),
            Cell::text(build.unwrap_or(&member.version)),
        ]);
    }

    let error = if is_online {
        &member.ipfs.error
    } else {
        &member.error
    };
    row.push(Cell::error(error));
    row
}
