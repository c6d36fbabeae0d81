//! The shell's `peers` table, which has a row for every member, including those that are offline or
//! drained.

use std::collections::BTreeSet;

use cluster_compat::types::{Id, PeerId};
use futures::StreamExt as _;

use crate::answer::{Answer, Cell, Rows, Sink as _};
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
        let is_online = member.error.is_empty();
        let mut state = if is_online { "online" } else { "offline" }.to_owned();
        if let Some(drain) = drains.iter().find(|drain| Some(drain.id) == member.id) {
            // CSV is read by scripts, which know only "drained".
            let is_unfinished = drain.left != Some(0) && pipe.format() == Format::Table;
            state.push_str(if is_unfinished {
                ",draining"
            } else {
                ",drained"
            });
            if let Some(left @ 1..) = drain.left {
                state.push_str(&format!("({left} left)"));
            }
        }
        if maintenance
            .iter()
            .any(|peer| peer.on && Some(peer.id) == member.id)
        {
            state.push_str(",maintenance");
        }
        let name = details
            .filter(|_| member.peername.is_empty())
            .map_or(&member.peername, |peer| &peer.name);
        let mut row = vec![Cell::text(name), member.id.map_or(Cell::Empty, Cell::Id)];
        row.extend(if is_online {
            let n_others = member
                .cluster_peers
                .as_ref()
                .map_or(0, Vec::len)
                .saturating_sub(1);
            [
                Cell::number(n_others),
                Cell::text(if member.ipfs.error.is_empty() {
                    "up"
                } else {
                    "down"
                }),
            ]
        } else {
            [Cell::Empty, Cell::Empty]
        });
        if !is_plain_csv {
            let version = details
                .and_then(|peer| peer.build.as_ref())
                .unwrap_or(&member.version);
            row.extend([Cell::text(state), Cell::text(version)]);
        }
        row.push(Cell::error(if is_online {
            &member.ipfs.error
        } else {
            &member.error
        }));
        let rows = if is_plain_csv {
            Rows::one(&CSV_COLUMNS, row)
        } else {
            Rows::one(&COLUMNS, row)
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
            crate::escape::clean(&drain.reason)
        ));
    }
    Ok(())
}
