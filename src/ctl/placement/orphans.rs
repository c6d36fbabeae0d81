//! The `orphans` commands: list and remove pins that an IPFS daemon holds although the pinset does
//! not assign them.

use args::declare::command;
use args::exit;
use args::table::{Argument, Command, Flag};
use cluster_client::Items;
use cluster_types::api::phrases::UNSUPPORTED_BY_GO_PEER;
use cluster_types::go::time::Time;
use cluster_types::{Cid, Orphan};
use futures::{StreamExt as _, stream};

use crate::answer::{Cell, Rows};
use crate::app::local;
use crate::lookup::peer_names;
use crate::output::format::{Lines, Text, put};
use crate::output::{Failure, Output};
use crate::request::Request;

/// The exit code if a peer has kept a pin, or could not be asked.
const INCOMPLETE: u8 = 2;

/// Declares the subcommands of `orphans`.
pub(crate) fn commands() -> Vec<Command> {
    vec![
        command(
            "ls",
            " ",
            "List pins that the cluster has left behind",
            "
Lists the pins that an IPFS daemon still has although the pinset does not allocate
them to its peer. An import, a state cleanup or a pending unpin can leave them behind.
With --all it also lists pins that the cluster did not create and never removes.
",
            vec![
                Flag::bool("all", "also list pins that the cluster did not create"),
                local(),
            ],
        ),
        command(
            "rm",
            "[CID1] [CID2]...",
            "Remove pins that the cluster has left behind",
            "
Unpins the given CIDs, or everything that \"orphans ls\" lists, on all members. Pins
that the cluster did not create are kept. The exit code is 2 if a row has an error.
",
            vec![local()],
        )
        .taking(&[Argument::Cid]),
    ]
}

/// Runs the `orphans ls` command.
pub(crate) async fn ls(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let mut orphans = request.client.orphans(request.local());
    if !request.flags.bool("all") {
        orphans = orphans
            .filter(|row| {
                let is_shown = row
                    .as_ref()
                    .map_or(true, |orphan| orphan.from_cluster || orphan.cid.is_none());
                std::future::ready(is_shown)
            })
            .boxed();
    }

    // A Go peer can never be asked, which its row says.
    let is_failure = |error: &str| !error.starts_with(UNSUPPORTED_BY_GO_PEER);
    let n_errors = print_rows(orphans, is_failure, output).await?;
    if n_errors == 0 {
        return Ok(());
    }

    let cause = format!("the list is incomplete; the errors are in {n_errors} of the rows above");
    Err(Failure::Line(
        exit::Failure::new("listing orphans", cause).with_code(INCOMPLETE),
    ))
}

/// Prints the rows, and returns how many of them have an error that counts.
async fn print_rows(
    rows: Items<Orphan>,
    counts: fn(&str) -> bool,
    output: &mut Output<'_>,
) -> Result<u64, Failure> {
    let mut n_errors = 0;
    let counted = rows.inspect(|row| {
        let error = row.as_ref().map_or("", |orphan| &orphan.error);
        n_errors += u64::from(!error.is_empty() && counts(error));
    });

    output.stream(counted.boxed()).await?;
    Ok(n_errors)
}

/// Runs the `orphans rm` command.
pub(crate) async fn rm(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let cids = request.cids()?;
    let local = request.local();
    let client = request.client.clone();
    let selected: Vec<Option<Cid>> = if cids.is_empty() {
        vec![None]
    } else {
        cids.into_iter().map(Some).collect()
    };

    let rows = stream::iter(selected).flat_map(move |cid| client.remove_orphans(cid, local));

    let n_errors = print_rows(rows.boxed(), |_| true, output).await?;
    if n_errors == 0 {
        return Ok(());
    }
    let cause = format!("some pins may remain; the errors are in {n_errors} of the rows above");
    Err(Failure::Line(
        exit::Failure::new("removing orphans", cause).with_code(INCOMPLETE),
    ))
}

impl Text for Orphan {
    fn text(&self, _: Time, out: &mut Lines) {
        let peer = peer_names::label(&self.peername, self.peer);
        match &self.cid {
            Some(cid) => {
                let origin = if self.from_cluster {
                    "cluster"
                } else {
                    "others"
                };
                put!(
                    out,
                    "{cid} | {} | Peer: {peer} | Pinned by: {origin}",
                    self.name
                );
            }
            None => out.push(peer),
        }

        if !self.error.is_empty() {
            put!(out, " | ERROR: {}", self.error);
        }
        out.end_line();
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        Some(Rows::one(
            &["cid", "name", "peer", "pinned by", "error"],
            vec![
                self.cid.map_or(Cell::Empty, Cell::Cid),
                Cell::text(&self.name),
                Cell::Peer(self.peer),
                Cell::text(match self.cid {
                    None => "",
                    Some(_) if self.from_cluster => "cluster",
                    Some(_) => "others",
                }),
                Cell::error(&self.error),
            ],
        ))
    }
}
