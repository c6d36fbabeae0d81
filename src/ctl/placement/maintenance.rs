//! Commands for planned downtime: `peers maintenance` and `peers safe-to-stop`.

use args::declare::command;
use args::exit;
use args::table::{Argument, Command, Flag};
use cluster_types::go::time::Time;
use cluster_types::text::counted;
use cluster_types::{Maintenance, PinAtRisk};
use futures::{TryStreamExt as _, future};

use super::caveats;
use super::moves::peer;
use crate::answer::{Cell, Rows};
use crate::output::format::{Lines, Text, put_line};
use crate::output::{Failure, Output};
use crate::request::Request;

/// Exit code if a peer is not safe to stop. `audit` uses the same code for missing replicas.
const NOT_SAFE: u8 = 4;

/// Declares the maintenance subcommands of `peers`.
pub(crate) fn commands() -> Vec<Command> {
    vec![
        command(
            "maintenance",
            "on|off [peer]",
            "keep the pins of a peer in place while it is offline",
            "
Use it before a reboot or an upgrade. Without a peer it applies to the contacted one.
\"peers ls\" shows which peers are in maintenance.

Peers can be given by name or id.
",
            vec![],
        )
        .taking(&[Argument::SWITCH, Argument::Peer]),
        command(
            "safe-to-stop",
            "<peer>",
            "list the pins that would fall below their minimum if a peer stopped",
            "
The exit code is 0 if there are none, and 4 if there are some. Replicas on peers that
are offline or in maintenance do not count. A published IPNS key that no other peer
has is listed too.

A pin whose minimum equals its maximum has no spare replica. With --allow-shortfall, a
pin may fall one replica below its minimum, but must keep at least one.

Peers can be given by name or id.
",
            vec![Flag::bool(
                "allow-shortfall",
                "accept that pins lack one replica while the peer is stopped",
            )],
        )
        .taking(&[Argument::Peer]),
    ]
}

/// Runs the `peers maintenance` command.
pub(crate) async fn set(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let is_on = match request.arg(0).as_str() {
        "on" => true,
        "off" => false,
        other => {
            return Err(Failure::new(
                "",
                format!("peers maintenance takes on or off, not {other:?}"),
            ));
        }
    };

    let peer = match request.args.len() {
        1 => {
            let contacted = request.client.id().await?;
            contacted.id.map(|id| id.to_string()).unwrap_or_default()
        }
        _ => peer(request, 1)?,
    };

    output.show(&request.client.set_maintenance(&peer, is_on).await?)
}

/// Runs the `peers safe-to-stop` command.
pub(crate) async fn safe_to_stop(
    request: &Request<'_>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    let peer = peer(request, 0)?;
    let allows_shortfall = request.flags.bool("allow-shortfall");
    let mut n_pins = 0_u64;
    let mut n_keys = 0_u64;
    let mut are_all_tolerable = true;
    let at_risk = request.client.safe_to_stop(&peer).try_filter(|pin| {
        let is_listed = !(allows_shortfall && pin.is_tolerable_shortfall());
        if pin.is_ipns_key() {
            n_keys += 1;
        } else {
            n_pins += u64::from(is_listed);
        }
        are_all_tolerable &= pin.is_tolerable_shortfall();
        future::ready(is_listed)
    });
    output.stream(at_risk).await?;

    if n_keys > 0 {
        output.note(
            "To copy an IPNS key to another member, use \"key export\" and \"key import\" of \
             ipfs-cluster-service, or of ipfs if the peer uses Kubo.",
        );
    }

    let pins = match n_pins {
        0 if n_keys > 0 => format!(
            "it has the only copy of {}",
            counted(n_keys, "published IPNS key", "published IPNS keys")
        ),
        0 => {
            caveats::warn(request, &peer, output).await;
            return output.print_summary(&format!("{peer} is safe to stop"));
        }
        1 => "1 pin would fall below its minimum".to_owned(),
        n => format!("{n} pins would fall below their minimum"),
    };
    if are_all_tolerable {
        output.note(
            "No pin would lack more than one replica or lose its last. --allow-shortfall accepts \
             that.",
        );
    }
    Err(Failure::Line(
        exit::Failure::new(&format!("checking whether {peer} can stop"), pins).with_code(NOT_SAFE),
    ))
}

fn state(maintenance: &Maintenance) -> String {
    if maintenance.on {
        format!(
            "in maintenance since {}",
            maintenance.since.truncate_to_secs()
        )
    } else {
        "not in maintenance".to_owned()
    }
}

/// Formats a peer and its maintenance state as one line.
pub(crate) fn line(maintenance: &Maintenance) -> String {
    format!(
        "{} | {} | {}",
        maintenance.id,
        maintenance.peername,
        state(maintenance)
    )
}

impl Text for Maintenance {
    fn text(&self, _: Time, out: &mut Lines) {
        out.line(line(self));
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let cells = vec![
            Cell::text(&self.peername),
            Cell::Id(self.id),
            Cell::text(state(self)),
        ];
        Some(Rows::one(&["name", "id", "state"], cells))
    }
}

impl Text for PinAtRisk {
    fn text(&self, _: Time, out: &mut Lines) {
        let Self {
            cid,
            name,
            min,
            remaining,
        } = self;
        put_line!(
            out,
            "{cid} | {name} | Minimum: {min} | Remaining: {remaining}"
        );
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let cells = vec![
            Cell::Cid(self.cid),
            Cell::text(&self.name),
            Cell::number(self.min),
            Cell::number(self.remaining),
        ];
        Some(Rows::one(&["cid", "name", "minimum", "remaining"], cells))
    }
}
