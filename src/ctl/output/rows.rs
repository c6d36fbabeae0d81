//! Converts API responses to table rows for the shell.

use std::collections::BTreeMap;

use cluster_types::go::time::Time;
use cluster_types::text::counted;
use cluster_types::{
    AddedOutput, Alert, Bandwidth, GlobalPinInfo, GlobalRepoGc, Id, Metric, Multiaddr, Pin,
    PinMode, PinType, RaftHealth, RaftMember, TrackerStatus, parse_peer_id,
};

use super::format::sorted;
use crate::answer::{Cell, Rows};

fn addresses(
    fields: &mut Vec<(&'static str, Cell)>,
    name: &'static str,
    list: Option<&Vec<Multiaddr>>,
) {
    for (n, text) in sorted(list).into_iter().enumerate() {
        fields.push((if n == 0 { name } else { " " }, Cell::text(text)));
    }
}

pub(crate) fn id(id: &Id, is_alone: bool) -> Rows {
    let peer = id.id.map_or(Cell::Empty, Cell::Id);
    let sees = id
        .cluster_peers
        .as_ref()
        .map_or(0, Vec::len)
        .saturating_sub(1);
    let daemon = if !id.error.is_empty() {
        Cell::Empty
    } else if id.ipfs.error.is_empty() {
        Cell::text("up")
    } else {
        Cell::text("down")
    };
    let error = if id.error.is_empty() {
        &id.ipfs.error
    } else {
        &id.error
    };

    if !is_alone {
        let sees = if id.error.is_empty() {
            Cell::number(sees)
        } else {
            Cell::Empty
        };
        return Rows::one(
            &["name", "id", "sees", "daemon", "error"],
            vec![
                Cell::text(&id.peername),
                peer,
                sees,
                daemon,
                Cell::error(error),
            ],
        );
    }

    let mut fields = vec![
        ("name", Cell::text(&id.peername)),
        ("id", peer),
        ("version", Cell::text(&id.version)),
        (
            "sees",
            Cell::text(counted(sees, "other peer", "other peers")),
        ),
    ];

    addresses(&mut fields, "addresses", id.addresses.as_ref());
    fields.push(("daemon", id.ipfs.id.map_or(Cell::Empty, Cell::Id)));
    addresses(&mut fields, "at", id.ipfs.addresses.as_ref());
    fields.push(("error", Cell::error(error)));
    Rows::card(fields)
}

/// Formats the replication factor of a pin, for example `2`, `2 to 3` or `everywhere`.
pub(crate) fn replication_factor(pin: &Pin) -> String {
    factors(pin.options.factors())
}

/// Formats a minimum and a maximum replication factor, like [`replication_factor`].
pub(crate) fn factors((min, max): (i64, i64)) -> String {
    if (min, max) == (-1, -1) {
        "everywhere".into()
    } else if min == max {
        min.to_string()
    } else {
        format!("{min} to {max}")
    }
}

pub(crate) fn pin(pin: &Pin, is_alone: bool) -> Rows {
    let options = &pin.options;
    let allocations = pin.allocations.clone().unwrap_or_default();
    let peers = if pin.is_pin_everywhere() || allocations.is_empty() {
        Cell::Empty
    } else {
        Cell::Peers(allocations)
    };
    let added = Cell::time(pin.timestamp);
    let expires = Cell::time(options.expire_at);

    if !is_alone {
        return Rows::one(
            &["cid", "name", "copies", "peers", "added", "expires"],
            vec![
                Cell::Cid(pin.cid),
                Cell::text(&options.name),
                Cell::text(replication_factor(pin)),
                peers,
                added,
                expires,
            ],
        );
    }

    let mut fields = vec![
        ("cid", Cell::Cid(pin.cid)),
        ("name", Cell::text(&options.name)),
        (
            "type",
            if pin.pin_type == PinType::Data {
                Cell::Empty
            } else {
                Cell::text(pin.pin_type.as_str())
            },
        ),
        (
            "mode",
            if options.mode == PinMode::Direct {
                Cell::text("direct")
            } else {
                Cell::Empty
            },
        ),
        ("copies", Cell::text(replication_factor(pin))),
        ("peers", peers),
        ("added", added),
        ("expires", expires),
        (
            "updated from",
            options.pin_update.map_or(Cell::Empty, Cell::Cid),
        ),
        ("refers to", pin.reference.map_or(Cell::Empty, Cell::Cid)),
    ];

    for (n, (key, value)) in options.metadata.iter().flatten().enumerate() {
        fields.push((
            if n == 0 { "metadata" } else { " " },
            Cell::text(format!("{key}={value}")),
        ));
    }
    addresses(&mut fields, "origins", options.origins.as_ref());
    Rows::card(fields)
}

/// Returns one status row per peer. In a list of pins, `remote` peers (those that the pin is not
/// allocated to) are omitted, unless they still hold a replica or all peers are `remote`.
pub(crate) fn status(info: &GlobalPinInfo, is_alone: bool) -> Rows {
    let is_remote = |status: TrackerStatus| status == TrackerStatus::REMOTE;
    let has_others = info.peer_map.values().any(|short| !is_remote(short.status));
    let shown = info.peer_map.iter().filter(|(_, short)| {
        is_alone || !has_others || !is_remote(short.status) || short.retained.is_some()
    });

    // Sort by name, because the order of peer IDs means nothing to the user.
    let mut shown: Vec<_> = shown.collect();
    shown.sort_by_key(|(_, short)| &short.peername);

    let rows = shown.into_iter().map(|(id, short)| {
        let peer = match (short.peername.as_str(), parse_peer_id(id)) {
            ("", Ok(peer)) => Cell::Peer(peer),
            ("", Err(_)) => Cell::text(id),
            (name, _) => Cell::text(name),
        };

        let mut row = vec![
            info.cid.map_or(Cell::Empty, Cell::Cid),
            Cell::text(&info.name),
            peer,
            Cell::State(short.status),
            Cell::time(short.timestamp),
        ];
        if is_alone {
            row.push(Cell::number(short.attempt_count));
        }

        row.push(match &short.retained {
            Some(retained) => Cell::text(format!(
                "retained: {}",
                retained.describe(|peer| name_in(info, peer))
            )),
            None => Cell::error(&short.error),
        });
        row
    });

    let columns: &[&str] = if is_alone {
        &["cid", "name", "peer", "state", "since", "tries", "error"]
    } else {
        &["cid", "name", "peer", "state", "since", "error"]
    };
    Rows {
        columns,
        rows: rows.collect(),
        n_shared: 2,
    }
}

/// Returns the name that a status response gives for a peer, or else the peer's ID.
pub(crate) fn name_in(info: &GlobalPinInfo, peer: &cluster_types::PeerId) -> String {
    let named = info
        .peer_map
        .get(&peer.to_string())
        .filter(|short| !short.peername.is_empty());
    named.map_or_else(|| peer.to_string(), |short| short.peername.clone())
}

pub(crate) fn added(output: &AddedOutput) -> Rows {
    let cid = output.cid.map_or(Cell::Empty, Cell::Cid);
    Rows::one(
        &["cid", "size", "name"],
        vec![cid, Cell::Bytes(output.size), Cell::text(&output.name)],
    )
}

pub(crate) fn metric(metric: &Metric) -> Rows {
    let value = match u64::try_from(metric.weight) {
        Ok(weight) if weight > 0 && metric.name == "freespace" => Cell::Bytes(weight),
        _ => Cell::text(&metric.value),
    };
    let peer = metric.peer.map_or(Cell::Empty, Cell::Peer);
    let expires = Cell::Time(Time::from_unix_nanos(metric.expire));
    Rows::one(
        &["peer", "metric", "value", "expires"],
        vec![peer, Cell::text(&metric.name), value, expires],
    )
}

pub(crate) fn alert(alert: &Alert) -> Rows {
    let metric = &alert.metric;
    Rows::one(
        &["peer", "lost", "expired", "noticed"],
        vec![
            metric.peer.map_or(Cell::Empty, Cell::Peer),
            Cell::text(&metric.name),
            Cell::Time(Time::from_unix_nanos(metric.expire)),
            Cell::time(alert.triggered_at),
        ],
    )
}

pub(crate) fn bandwidth(stats: &BTreeMap<String, Bandwidth>) -> Rows {
    let bytes = |n: i64| Cell::Bytes(u64::try_from(n).unwrap_or(0));
    // Rates are rounded down to whole bytes per second.
    let rate = |rate: f64| Cell::Bytes(rate.max(0.0) as u64);
    let rows = stats.iter().map(|(protocol, stat)| {
        let protocol = Cell::text(protocol);
        vec![
            protocol,
            bytes(stat.total_in),
            bytes(stat.total_out),
            rate(stat.rate_in),
            rate(stat.rate_out),
        ]
    });
    Rows::new(&["protocol", "in", "out", "in/s", "out/s"], rows.collect())
}

pub(crate) fn raft(health: &RaftHealth) -> Rows {
    let rows = health.members.iter().map(|member| {
        let behind = member.lag.map_or(Cell::Empty, Cell::number);
        let role = Cell::text(role(health, member));
        vec![
            Cell::text(&member.peername),
            Cell::Id(member.peer),
            role,
            behind,
            Cell::number(health.term),
        ]
    });
    Rows::new(&["peer", "id", "role", "behind", "term"], rows.collect())
}

/// The number of removed blocks after which a Rust peer stops listing them (`src/kubo/repo.rs`).
pub(crate) const MAX_LISTED_GC_BLOCKS: usize = 250_000;

pub(crate) fn repo_gc(gc: &GlobalRepoGc) -> Rows {
    let rows = gc.peer_map.iter().map(|(id, item)| {
        let keys = item.keys.as_deref().unwrap_or_default();
        let n_failed = keys.iter().filter(|key| !key.error.is_empty()).count();
        let first = keys
            .iter()
            .map(|key| &key.error)
            .find(|error| !error.is_empty());
        let error = if item.error.is_empty() {
            first.cloned().unwrap_or_default()
        } else {
            item.error.clone()
        };

        vec![
            Cell::text(if item.peername.is_empty() {
                id
            } else {
                &item.peername
            }),
            match keys.len() - n_failed {
                MAX_LISTED_GC_BLOCKS => Cell::text(format!("{MAX_LISTED_GC_BLOCKS} or more")),
                n_removed => Cell::number(n_removed),
            },
            Cell::number(n_failed),
            Cell::error(&error),
        ]
    });
    Rows::new(&["peer", "removed", "failed", "error"], rows.collect())
}

/// Returns the Raft role of a member.
pub(crate) fn role(health: &RaftHealth, member: &RaftMember) -> &'static str {
    if Some(member.peer) == health.leader {
        "leader"
    } else if member.voter {
        "follower"
    } else {
        "catching up"
    }
}
