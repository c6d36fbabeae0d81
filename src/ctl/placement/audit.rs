//! The `audit` command: lists pins that have too few or too many replicas.

use args::exit;
use cluster_types::go::time::Time;
use cluster_types::text::counted;
use cluster_types::{AuditPeer, AuditRow, PeerId, TrackerStatus};
use futures::TryStreamExt as _;

use crate::answer::{Cell, Rows};
use crate::lookup::labels;
use crate::lookup::namesakes::Namesakes;
use crate::lookup::peer_names::label;
use crate::output::format::{Lines, Text, put_line};
use crate::output::{Failure, Output};
use crate::request::Request;

/// Exit code of `audit` if any replica is missing.
const COPIES_ARE_MISSING: u8 = 4;

/// Note shown for a pin whose replicas `rebalance` would spread over more failure domains.
const SHARED_ZONE: &str = "Replicas share a failure domain";

/// Counts over all audited pins, for the summary line of the `audit` command.
#[derive(Default)]
struct Totals {
    n_pins: u64,
    n_unhealthy: u64,
    n_shared_zone: u64,
    missing: u64,
    surplus: u64,
}

impl Totals {
    fn add(&mut self, row: &AuditRow) {
        self.n_pins += 1;
        self.n_unhealthy += u64::from(row.missing > 0 || row.surplus > 0);
        self.n_shared_zone += u64::from(row.shared_zone);
        self.missing = self.missing.saturating_add(row.missing);
        self.surplus = self.surplus.saturating_add(row.surplus);
    }

    /// Formats the summary line. It includes the total number of pins only if all pins were listed.
    fn line(&self, lists_all: bool) -> String {
        let all = if lists_all {
            format!(" of {}", self.n_pins)
        } else {
            String::new()
        };
        let zones = match self.n_shared_zone {
            0 => String::new(),
            n => {
                format!(" | Pins with replicas in one failure domain: {n} (rebalance spreads them)")
            }
        };

        let Self {
            n_unhealthy,
            missing,
            surplus,
            ..
        } = self;
        format!(
            "Pins with missing or surplus copies: {n_unhealthy}{all} | Missing: {missing} | \
             Surplus: {surplus}{zones}"
        )
    }
}

/// Runs the `audit` command.
pub(crate) async fn audit(request: &Request<'_>, output: &mut Output<'_>) -> Result<(), Failure> {
    let lists_all = request.flags.bool("all");
    let mut totals = Totals::default();
    let namesakes = if output.is_data() {
        Namesakes::default()
    } else {
        Namesakes::fetch(&request.client).await
    };

    let mut rows = request.client.audit(lists_all);
    if output.is_for_person() {
        rows = labels::named(&request.client, rows);
    }
    let rows = rows.map_ok(|mut row| {
        totals.add(&row);
        for peer in &mut row.peers {
            namesakes.tell_apart(&peer.peer, &mut peer.peername);
        }
        row
    });
    output.stream(rows).await?;
    if !output.is_for_person() {
        output.print_summary(&totals.line(lists_all))?;
    } else if output.view().is_some() || totals.missing == 0 {
        output.print_summary(&match totals.missing {
            0 => "No copy is missing.".to_owned(),
            n => format!("{} missing.", counted(n, "copy is", "copies are")),
        })?;
    }

    match totals.missing {
        0 => Ok(()),
        _ if output.view().is_some() => Err(Failure::Line(exit::Failure {
            line: String::new(),
            code: COPIES_ARE_MISSING,
        })),
        n => {
            let replicas = counted(n, "replica is", "replicas are");
            let failure = exit::Failure::new("auditing the pins", format!("{replicas} missing"));
            Err(Failure::Line(failure.with_code(COPIES_ARE_MISSING)))
        }
    }
}

/// Formats the replication factor, for example `2` or `2 to 3`.
fn replication_factor(row: &AuditRow) -> String {
    if row.min == row.max {
        row.min.to_string()
    } else {
        format!("{} to {}", row.min, row.max)
    }
}

/// Formats the peers of an audit row, each with the problem found on that peer.
fn peers(row: &AuditRow) -> String {
    let name_of = |id: &PeerId| {
        let named = row
            .peers
            .iter()
            .find(|peer| peer.peer == *id && !peer.peername.is_empty());
        named.map_or_else(|| id.to_string(), |peer| peer.peername.clone())
    };

    let peer = |peer: &AuditPeer| {
        let name = name_of(&peer.peer);
        match (peer.missing_since, &peer.retained) {
            (Some(since), _) => format!("{name} (offline since {since})"),
            (None, Some(retained)) => format!("{name} (retained: {})", retained.describe(name_of)),
            (None, None) => format!("{name} ({})", peer.status),
        }
    };
    row.peers.iter().map(peer).collect::<Vec<_>>().join(", ")
}

impl Text for AuditRow {
    fn has_silent_member(&self) -> bool {
        self.peers
            .iter()
            .any(|peer| peer.missing_since.is_some() || peer.status == TrackerStatus::CLUSTER_ERROR)
    }

    fn text(&self, _: Time, out: &mut Lines) {
        let Self {
            cid,
            name,
            held,
            missing,
            surplus,
            ..
        } = self;

        put_line!(
            out,
            "{cid} | {name} | Wanted: {} | Held: {held} | Missing: {missing} | Surplus: \
             {surplus} | Peers: [{}]{}",
            replication_factor(self),
            peers(self),
            if self.shared_zone {
                format!(" | {SHARED_ZONE}")
            } else {
                String::new()
            }
        );
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        Some(Rows::one(
            &[
                "cid", "name", "wanted", "held", "missing", "surplus", "peers",
            ],
            vec![
                Cell::Cid(self.cid),
                Cell::text(&self.name),
                Cell::text(replication_factor(self)),
                Cell::number(self.held),
                Cell::number(self.missing),
                Cell::number(self.surplus),
                Cell::text(if self.shared_zone {
                    format!("{} {SHARED_ZONE}", peers(self)).trim().to_owned()
                } else {
                    peers(self)
                }),
            ],
        ))
    }

    fn table(&self, _: bool) -> Option<Rows> {
        let mut problems = Vec::new();
        for peer in &self.peers {
            let name = label(&peer.peername, peer.peer);
            if peer.missing_since.is_some() {
                problems.push(format!("{name} is offline"));
            } else if peer.retained.is_some() {
                problems.push(format!("{name} keeps a copy"));
            } else if peer.status != TrackerStatus::PINNED {
                problems.push(format!("{name}: {}", peer.status));
            }
        }
        if self.shared_zone {
            problems.push("in one failure domain".to_owned());
        }

        let wanted = (self.held + self.missing).saturating_sub(self.surplus);
        let row = vec![
            Cell::text(&self.name),
            Cell::text(format!("{} of {wanted}", self.held)),
            Cell::text(problems.join(", ")),
            Cell::Cid(self.cid),
        ];
        Some(Rows::one(&["name", "copies", "problem", "cid"], row))
    }
}
