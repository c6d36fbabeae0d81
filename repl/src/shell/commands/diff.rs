//! The `diff` command: lists the pins whose status differs between two peers.

use cluster_types::text::counted;
use cluster_types::text::one_line;
use cluster_types::{GlobalPinInfo, PeerId, TrackerStatus, parse_peer_id};
use ctl::answer::{Answer, Cell, Rows, Sink as _};
use ctl::lookup::peer_names::PeerResolver;
use ctl::output::format::Text as _;
use ctl::render::view::Names;
use futures::StreamExt as _;

use crate::shell::error::{CommandError, CommandResult};
use crate::shell::host::Host;
use crate::shell::pipe::Pipe;

/// Runs the `diff` command.
pub(crate) async fn run(host: &mut Host, args: &[&str], pipe: &mut Pipe) -> CommandResult {
    let names = pipe.view().names.clone();
    let client = host.client.clone();
    let contacted = host.track(client.id().await)?.id;

    let mut peers = PeerResolver::new(&client);
    let (first, second) = match args {
        [one, other] => (Some(peers.find(one).await?), peers.find(other).await?),
        [other] => (contacted, peers.find(other).await?),
        _ => return Err(CommandError::Usage("usage: diff PEER [PEER]".into())),
    };
    if first == Some(second) {
        return Err(CommandError::Usage("diff needs two different peers".into()));
    }

    let mut others: Vec<PeerId> = first.into_iter().chain([second]).collect();
    others.retain(|peer| Some(*peer) != contacted);
    require_responses(host, others, &names).await?;

    // The contacted peer can compare itself with another peer, which avoids downloading the status
    // of every pin.
    let mut items = if first == contacted {
        client.differing(second)
    } else if contacted == Some(second) {
        client.differing(first.unwrap_or(second))
    } else {
        client.status_all("", false)
    };

    let first = first.map(|id| id.to_string()).unwrap_or_default();
    let second = second.to_string();
    let mut n_differing = 0;
    while let Some(item) = items.next().await {
        let info = host.track(item)?;
        let Some(rows) = difference(&info, &first, &second, &names) else {
            continue;
        };
        n_differing += 1;
        if info.has_silent_member() {
            pipe.note_silent_member();
        }

        let text = rows.rows.iter().map(|row| {
            let cells: Vec<String> = row.iter().map(Cell::plain).collect();
            format!("{}\n", one_line(&cells.join(" | ")))
        });
        let text = text.collect();
        let json = cluster_types::go::json::to_string(&info);
        if !pipe.take(Answer {
            rows: Some(rows),
            text,
            json,
        }) {
            return Err(CommandError::OutputClosed);
        }
    }

    host.report_omissions(pipe)?;
    pipe.note(&match n_differing {
        0 => "the peers agree on all pins".to_owned(),
        n => format!("the peers disagree on {}", counted(n, "pin", "pins")),
    });
    Ok(())
}

/// Fails unless all `peers` respond. Two silent peers would seem to agree.
async fn require_responses(
    host: &mut Host,
    mut peers: Vec<PeerId>,
    names: &Names,
) -> CommandResult {
    let mut members = host.client.peers();
    while let Some(awaited) = peers.first() {
        let Some(member) = members.next().await else {
            let name = names.get(awaited).cloned();
            let name = name.unwrap_or_else(|| awaited.to_string());
            return Err(CommandError::Message(format!(
                "cannot compare the pins, because {name} is offline or is not a member"
            )));
        };

        // A peer whose daemon is offline responds with an error too.
        let member = host.track(member)?;
        if member.error.is_empty() || !member.version.is_empty() {
            peers.retain(|peer| Some(*peer) != member.id);
        }
    }
    Ok(())
}

/// Returns one row for each of the two peers if they report different statuses for a pin. It does
/// not count as a difference if the pin is allocated to only one of them.
fn difference(info: &GlobalPinInfo, first: &str, second: &str, names: &Names) -> Option<Rows> {
    let of = |peer: &str| info.peer_map.get(peer);
    let has_failed =
        |peer: &str| of(peer).is_some_and(|short| short.status == TrackerStatus::CLUSTER_ERROR);
    if info.agree(first, second) && !(has_failed(first) && has_failed(second)) {
        return None;
    }

    let row = |peer: &str| {
        let name = parse_peer_id(peer)
            .ok()
            .and_then(|peer| names.get(&peer))
            .map_or(peer, String::as_str);
        let (state, error) = match of(peer) {
            Some(short) => (Cell::State(short.status), Cell::error(&short.error)),
            None => (
                Cell::text("unknown"),
                Cell::text("the peer has not received this pin yet"),
            ),
        };

        vec![
            info.cid.map_or(Cell::Empty, Cell::Cid),
            Cell::text(&info.name),
            Cell::text(name),
            state,
            error,
        ]
    };

    let columns = &["cid", "name", "peer", "state", "error"];
    Some(Rows {
        columns,
        rows: vec![row(first), row(second)],
        n_shared: 2,
    })
}
