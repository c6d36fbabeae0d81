//! The `health` commands (connectivity graph, metrics, alerts, bandwidth, Raft state,
//! `assume-synced`) and `ipfs gc`.

use std::collections::BTreeMap;
use std::io::Write as _;

use cluster_types::api::phrases::is_unreachable;
use cluster_types::go::system::error_text;
use cluster_types::go::time::Time;
use cluster_types::{GlobalRepoGc, KeptBlocks};
use serde::Serialize;

use super::graph::dot;
use crate::answer::{Cell, Rows};
use crate::output::format::{Lines, Text};
use crate::output::rows::MAX_LISTED_GC_BLOCKS;
use crate::output::{Failure, Output};
use crate::request::Request;

/// Runs the `health graph` command.
pub(crate) async fn graph(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let graph = request.client.connect_graph().await?;
    let text = dot(&graph, request.flags.bool("all-ipfs-peers"));
    match request.flags.string("file") {
        "" => output.raw(&text),
        path => write_graph(path, text.as_bytes()),
    }
}

/// Runs the `health metrics` command.
pub(crate) async fn metrics(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    match request.arg(0).as_str() {
        "" => output.list(request.client.metric_names().await?.as_deref()),
        name => output.list(request.client.metrics(name).await?.as_deref()),
    }
}

/// Runs the `health alerts` command.
pub(crate) async fn alerts(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    output.list(request.client.alerts().await?.as_deref())
}

/// Runs the `health bandwidth` command.
pub(crate) async fn bandwidth(
    request: &Request<'_>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    output.show(&request.client.bandwidth().await?)
}

/// Runs the `health raft` command.
pub(crate) async fn raft(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    output.show(&request.client.raft_health().await?)
}

/// Runs the `health assume-synced` command.
pub(crate) async fn assume_synced(
    request: &Request<'_>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    match request.client.assume_synced().await {
        Ok(()) => output.print_summary("The peer treats its pinset as complete"),
        Err(error) if error.code == 404 => Err(Failure::new(
            "",
            "this peer runs the Go implementation, which lacks assume-synced",
        )),
        Err(error) => Err(error.into()),
    }
}

/// The result of `ipfs gc`. Its JSON also says what was kept and freed.
#[derive(Serialize)]
struct Collected {
    #[serde(flatten)]
    gc: GlobalRepoGc,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    kept: BTreeMap<String, KeptBlocks>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    freed: BTreeMap<String, u64>,
}

impl Text for Collected {
    fn text(&self, now: Time, out: &mut Lines) {
        self.gc.text(now, out);
    }

    fn rows(&self, is_alone: bool) -> Option<Rows> {
        self.gc.rows(is_alone)
    }

    fn table(&self, is_alone: bool) -> Option<Rows> {
        let mut table = self.rows(is_alone)?;
        table.columns = &["peer", "freed", "removed blocks", "failed", "error"];
        for (row, id) in table.rows.iter_mut().zip(self.gc.peer_map.keys()) {
            if row[2] == Cell::Number(0) {
                row[2] = Cell::Empty;
            }
            let freed = self.freed.get(id).copied();
            row.insert(1, freed.map_or(Cell::Empty, Cell::Bytes));
        }
        Some(table)
    }
}

/// Runs the `ipfs gc` command.
pub(crate) async fn gc(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    // Only the shortcut ends removed folders. Go's command ends no pin.
    let client = &request.client;
    let mut report = if request.flags.is_shortcut {
        client.empty_trash(request.local()).await?
    } else {
        client.collect_garbage(request.local()).await?
    };

    // The text for scripts keeps its output. Cron would mail a new note.
    if !output.is_for_person() && !output.is_json() {
        report.freed.clear();
    }

    let collected = Collected {
        kept: std::mem::take(&mut report.kept),
        freed: std::mem::take(&mut report.freed),
        gc: report.into(),
    };
    output.show(&collected)?;

    for (id, kept) in &collected.kept {
        let peername = collected.gc.peer_map.get(id).map(|row| &row.peername);
        let name = peername.filter(|name| !name.is_empty()).unwrap_or(id);
        output.print_summary(&format!("{name} has kept {kept}."))?;
    }
    if output.is_for_person() && output.view().is_none() && !output.is_shell() {
        output.note(&gc_total(&collected.gc));
    }
    if !collected.freed.is_empty() && !output.is_json() {
        let freed = collected.freed.values().copied();
        let total = output.size(freed.fold(0, u64::saturating_add));
        output.inform(&format!("Freed {total}."));
    }
    check_gc(&collected.gc)
}

/// Returns the line that closes Go's list of removed blocks.
fn gc_total(gc: &GlobalRepoGc) -> String {
    let mut n_blocks = 0;
    let mut at_least = "";
    for peer in gc.peer_map.values() {
        let keys = peer.keys.iter().flatten();
        let n_removed = keys.filter(|key| key.error.is_empty()).count();
        n_blocks += n_removed;
        if n_removed == MAX_LISTED_GC_BLOCKS {
            at_least = "at least ";
        }
    }

    match n_blocks {
        1 => "Removed 1 block.".to_owned(),
        n => format!("Removed {at_least}{n} blocks in total."),
    }
}

/// Fails if the garbage collection failed on a peer, entirely or for some blocks. A member that is
/// offline has its row, and is no failure.
fn check_gc(gc: &GlobalRepoGc) -> Result<(), Failure> {
    let is_failure = |error: &str| !error.is_empty() && !is_unreachable(error);
    let failed = gc.peer_map.values().filter(|peer| {
        is_failure(&peer.error) || peer.keys.iter().flatten().any(|key| !key.error.is_empty())
    });
    match failed.count() {
        0 => Ok(()),
        n => Err(Failure::new(
            "collecting garbage",
            format!("{n} of {} peers reported errors", gc.peer_map.len()),
        )),
    }
}

fn write_graph(path: &str, content: &[u8]) -> Result<(), Failure> {
    std::fs::File::create(path)
        .and_then(|mut file| file.write_all(content))
        .map_err(|error| {
            Failure::new(
                "creating output file",
                format!("open {path}: {}", error_text(&error)),
            )
        })
}
