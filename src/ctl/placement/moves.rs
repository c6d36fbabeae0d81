//! Commands that move replicas: `peers drain`, `peers undrain`, `peers replace`, `pin move`,
//! `rebalance` and `moves`.

use std::fmt::Write as _;

use args::declare::{command, group};
use args::table::{Argument, Command, Flag};
use cluster_types::go::size;
use cluster_types::go::time::Time;
use cluster_types::text::counted;
use cluster_types::{Drain, MoveProgress, PinMove};

use super::caveats;
use crate::answer::{Cell, Rows};
use crate::lookup::labels;
use crate::output::format::{Lines, Text, put_line};
use crate::output::{Failure, Output};
use crate::request::{Request, cid};

/// Declares the `drain`, `undrain` and `replace` subcommands of `peers`.
pub(crate) fn peers_subcommands() -> Vec<Command> {
    vec![
        command(
            "drain",
            "<peer>",
            "move the pins of a peer to other peers, and allocate no new pins to it",
            "
Each pin is copied to another peer before it is removed from the drained peer. Pins
with the replication factor -1 stay. \"peers ls\" shows how many pins are left, and
\"peers undrain\" stops the drain at any time.

Peers can be given by name or ID.
",
            vec![],
        )
        .taking(&[Argument::Peer]),
        command(
            "undrain",
            "<peer>",
            "stop draining a peer, and allocate new pins to it again",
            "\nPins that have already moved are not moved back.\n",
            vec![],
        )
        .taking(&[Argument::Peer]),
        command(
            "replace",
            "<old peer> <new peer>",
            "move the pins of a peer to one other peer",
            "
Works like \"peers drain\", but one peer takes all pins. If the old peer is offline,
the new peer fetches the content from the other peers that have it.
",
            vec![],
        )
        .taking(&[Argument::Peer]),
    ]
}

/// Declares the `move` subcommand of `pin`.
pub(crate) fn pin_subcommands() -> Vec<Command> {
    vec![
        command(
            "move",
            "<CID>",
            "Move a replica of a pin to another peer",
            "
The new peer gets the content first; then the old one releases it. Nothing else about
the pin changes. Peers can be given by name or id.
",
            vec![
                Flag::string("to", "the peer that receives the replica", ""),
                Flag::string(
                    "from",
                    "the peer that releases its replica; required if there are several",
                    "",
                ),
            ],
        )
        .taking(&[Argument::Pin]),
    ]
}

/// Declares the `rebalance` command.
pub(crate) fn rebalance_command() -> Command {
    command(
        "rebalance",
        " ",
        "Move replicas from full peers to empty ones",
        "
Lists the moves that spread replicas over failure domains and make the peers equally
full, and makes them at the rate that is configured for repairs. Pins with the
replication factor -1 stay. \"moves ls\" shows the progress, \"moves cancel\" stops it.
",
        vec![
            Flag::bool("dry-run", "list the moves without making them"),
            Flag::size(
                "max-bytes",
                "maximum size to move, such as 50GB. Default: no limit",
                0,
            ),
        ],
    )
}

/// Declares the `moves` command and its subcommands.
pub(crate) fn moves_command() -> Command {
    let ls = command(
        "ls",
        " ",
        "show the progress of pin moves and of a rebalance",
        "\nFor each member that moves pins, it shows the counts and up to 100 unfinished moves.\n",
        vec![],
    );
    let cancel = command(
        "cancel",
        "[CID]...",
        "cancel the move of a pin, or all moves",
        "\nFinished moves stay as they are. Unfinished ones leave the replica on its old peer.\n",
        vec![],
    )
    .taking(&[Argument::Pin]);

    group(
        "moves",
        "Follow or cancel pin moves and a rebalance",
        vec![ls, cancel],
    )
}

/// Runs the `moves ls` command.
pub(crate) async fn ls(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let members = request.client.moves().await?;
    let n_left: u64 = members.iter().map(|member| member.left).sum();
    for member in &members {
        output.show(member)?;
    }
    output.print_summary(&format!("Moves left: {n_left}"))
}

/// Runs the `moves cancel` command.
pub(crate) async fn cancel(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let cids = request.cids()?;
    let mut members = if cids.is_empty() {
        request.client.cancel_moves(None).await?
    } else {
        Vec::new()
    };
    for cid in cids {
        members.extend(request.client.cancel_moves(Some(cid)).await?);
    }

    let n_cancelled: u64 = members.iter().map(|member| member.cancelled).sum();
    for member in &members {
        output.show(member)?;
    }
    output.print_summary(&format!("Moves cancelled: {n_cancelled}"))
}

/// Runs the `peers drain` command.
pub(crate) async fn drain(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let peer = peer(request, 0)?;
    output.show(&request.client.drain(&peer, None).await?)?;

    caveats::warn(request, &peer, output).await;
    Ok(())
}

/// Runs the `peers undrain` command.
pub(crate) async fn undrain(request: &Request<'_>) -> Result<(), Failure> {
    Ok(request.client.undrain(&peer(request, 0)?).await?)
}

/// Runs the `peers replace` command.
pub(crate) async fn replace(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let old = peer(request, 0)?;
    let new = peer(request, 1).map_err(|_| {
        let cause = "the name or ID of a second peer is required, which takes over the copies";
        Failure::new("", cause)
    })?;
    output.show(&request.client.drain(&old, Some(&new)).await?)?;

    caveats::warn(request, &old, output).await;
    Ok(())
}

/// Runs the `pin move` command.
pub(crate) async fn move_pin(
    request: &Request<'_>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let cid = cid(&request.arg(0))?;
    let to = request.flags.string("to");
    if to.is_empty() {
        return Err(Failure::new(
            "",
            "--to is missing: the peer that receives the replica",
        ));
    }
    let from = Some(request.flags.string("from")).filter(|from| !from.is_empty());

    let moved = request.client.move_pin(cid, to, from).await?;
    request.show(moved, output).await
}

/// Runs the `rebalance` command.
pub(crate) async fn rebalance(
    request: &Request<'_>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let max_bytes = Some(request.flags.size("max-bytes")).filter(|limit| *limit > 0);
    let is_dry_run = request.flags.bool("dry-run");
    let moves = request.client.rebalance(is_dry_run, max_bytes);
    let moves = if output.is_data() {
        moves
    } else {
        labels::named(&request.client, moves)
    };

    let mut n_moves = 0_u64;
    let mut n_bytes = 0_u64;
    let moves = futures::StreamExt::inspect(moves, |item| {
        if let Ok(found) = item {
            n_moves += 1;
            n_bytes = n_bytes.saturating_add(found.bytes.unwrap_or_default());
        }
    });
    output.stream(moves).await?;

    let verb = if is_dry_run { "would move" } else { "move" };
    let copies = counted(n_moves, "copy", "copies");
    output.print_summary(&format!("{copies} {verb}, {}", size::bytes(n_bytes)))
}

/// Returns the required peer name or ID at argument index `n`.
pub(crate) fn peer(request: &Request<'_>, n: usize) -> Result<String, Failure> {
    match request.arg(n) {
        text if text.is_empty() => Err(Failure::new("", "the name or ID of a peer is required")),
        text => Ok(text),
    }
}

/// Formats a draining peer and its progress as one line.
pub(crate) fn line(drain: &Drain) -> String {
    format!("{} | {} | {}", drain.id, drain.peername, progress(drain))
}

fn progress(drain: &Drain) -> String {
    let pins = |n: u64| counted(n, "pin", "pins");

    // Scripts, including that of the Helm chart, search this line for "drained".
    let mut text = match drain.left {
        None => "being drained, its pins are being counted".to_owned(),
        Some(0) => "drained, no pin is left to move".to_owned(),
        Some(n) => format!("being drained, {} left to move", pins(n)),
    };

    if let Some(to) = drain.to {
        let _ = write!(text, " to {to}");
    }
    if drain.stuck > 0 {
        let _ = write!(text, ", {} of them stuck", drain.stuck);
    }
    if !drain.reason.is_empty() {
        let _ = write!(text, ": {}", drain.reason);
    }
    if drain.everywhere > 0 {
        let _ = write!(
            text,
            "; {} on every peer (replication factor -1)",
            pins(drain.everywhere)
        );
    }
    text
}

impl Text for Drain {
    fn text(&self, _: Time, out: &mut Lines) {
        out.line(line(self));
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let left = self.left.map_or(Cell::Empty, Cell::number);
        Some(Rows::one(
            &["name", "id", "left", "stuck", "state"],
            vec![
                Cell::text(&self.peername),
                Cell::Id(self.id),
                left,
                Cell::number(self.stuck),
                Cell::text(progress(self)),
            ],
        ))
    }
}

impl Text for PinMove {
    fn text(&self, _: Time, out: &mut Lines) {
        let Self {
            cid,
            name,
            from,
            to,
            bytes,
        } = self;
        let size = bytes
            .map(|bytes| format!(" | {}", size::bytes(bytes)))
            .unwrap_or_default();
        put_line!(out, "{cid} | {name} | from {from} to {to}{size}");
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        Some(Rows::one(
            &["cid", "name", "from", "to", "size"],
            vec![
                Cell::Cid(self.cid),
                Cell::text(&self.name),
                Cell::Peer(self.from),
                Cell::Peer(self.to),
                self.bytes.map_or(Cell::Empty, Cell::Bytes),
            ],
        ))
    }
}

impl Text for MoveProgress {
    fn text(&self, now: Time, out: &mut Lines) {
        let Self {
            peer,
            peername,
            left,
            done,
            failed,
            cancelled,
            reason,
            moves,
        } = self;

        put_line!(
            out,
            "{peer} | {peername} | Left: {left} | Done: {done} | Failed: {failed} | Cancelled: \
             {cancelled}"
        );
        if !reason.is_empty() {
            put_line!(out, "  Last failure: {reason}");
        }
        for unfinished in moves {
            out.push("  > ");
            unfinished.text(now, out);
        }
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let counts = [self.left, self.done, self.failed, self.cancelled].map(Cell::number);
        let cells = [Cell::Peer(self.peer)]
            .into_iter()
            .chain(counts)
            .chain([Cell::error(&self.reason)]);

        Some(Rows::one(
            &[
                "peer",
                "left",
                "done",
                "failed",
                "cancelled",
                "last failure",
            ],
            cells.collect(),
        ))
    }
}
