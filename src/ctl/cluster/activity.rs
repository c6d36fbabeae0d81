//! The `activity` command: what each member's IPFS daemon is fetching, and how many operations are
//! queued.

use cluster_types::go::time::Time;
use cluster_types::values::format_duration;
use cluster_types::{Activity, Waiting};

use crate::answer::{Cell, Rows};
use crate::lookup::peer_names;
use crate::output::format::{Lines, Text, put, put_line};
use crate::output::{Failure, Output};
use crate::request::Request;

const COLUMNS: [&str; 11] = [
    "peer",
    "cid",
    "name",
    "blocks",
    "per second",
    "since",
    "new",
    "retries",
    "unpins",
    "failed",
    "error",
];

/// Runs the `activity` command.
pub(crate) async fn activity(
    request: &Request<'_>,
    output: &mut Output<'_>,
) -> Result<(), Failure> {
    output
        .stream(request.client.activity(&request.arg(0)))
        .await
}

fn name(activity: &Activity) -> String {
    peer_names::label(&activity.peername, activity.peer)
}

/// Returns the seconds from `from` to `to`, or 0 if `to` is earlier.
fn seconds_between(from: Time, to: Time) -> u64 {
    u64::try_from(to.unix().saturating_sub(from.unix())).unwrap_or(0)
}

impl Text for Activity {
    fn text(&self, now: Time, out: &mut Lines) {
        let name = name(self);
        if !self.error.is_empty() {
            put_line!(out, "{name} | ERROR: {}", self.error);
            return;
        }

        let Waiting {
            new,
            retries,
            unpins,
            failed,
        } = self.waiting;
        put!(
            out,
            "{name} | Fetching: {} | Waiting: {new} new, {retries} retries, {unpins} unpins | \
             Failed: {failed}",
            self.fetching.len()
        );

        if let Some(at) = self.next_retry {
            put!(out, " | Next attempt: {}", at.truncate_to_secs());
        }
        out.end_line();

        for pin in &self.fetching {
            put_line!(
                out,
                "  > {} | {} | {} blocks | {:.1} blocks/s | since {} | attempt {}",
                pin.cid,
                pin.name,
                pin.blocks,
                pin.blocks_per_second,
                format_duration(seconds_between(pin.since, now)),
                pin.attempt
            );
        }
    }

    fn rows(&self, _: bool) -> Option<Rows> {
        let Waiting {
            new,
            retries,
            unpins,
            failed,
        } = self.waiting;
        let mut rows = Rows::one(
            &COLUMNS,
            vec![
                Cell::Peer(self.peer),
                Cell::Empty,
                Cell::Empty,
                Cell::Empty,
                Cell::Empty,
                Cell::Empty,
                Cell::number(new),
                Cell::number(retries),
                Cell::number(unpins),
                Cell::number(failed),
                Cell::error(&self.error),
            ],
        );

        for pin in &self.fetching {
            rows.rows.push(vec![
                Cell::Peer(self.peer),
                Cell::Cid(pin.cid),
                Cell::text(&pin.name),
                Cell::number(pin.blocks),
                Cell::text(format!("{:.1}", pin.blocks_per_second)),
                Cell::time(pin.since),
                Cell::Empty,
                Cell::Empty,
                Cell::Empty,
                Cell::Empty,
                Cell::Empty,
            ]);
        }
        Some(rows)
    }
}
