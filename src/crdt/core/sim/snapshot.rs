//! Simulated snapshot transfers, whose steps are interleaved with all other events of a history.

use store::kv;

use super::super::snapshot_export::{self, Page};
use super::super::snapshot_merge::Step;
use super::super::{Error, Event};
use super::World;
use crate::protocol::set_pb::{Entry, SnapshotHeader};

/// A snapshot transfer in progress.
pub(super) struct Transfer {
    from: usize,
    header: SnapshotHeader,
    /// The last key that has been transferred.
    after: String,
    /// The unsent parts of a snapshot entry that was too large to send at once, in reverse order.
    parts: Vec<Entry>,
}

impl World {
    /// Starts a snapshot transfer from replica `from` to replica `at`, if the first can serve a
    /// snapshot and the second can merge one.
    pub(super) fn begin_transfer(&mut self, at: usize, from: usize) {
        if at == from || self.transfers.contains_key(&at) || !self.are_connected(at, from) {
            return;
        }
        if self.replicas[at].is_go_peer || self.replicas[from].is_go_peer {
            return;
        }
        if self.followers.contains(&from) {
            return;
        }

        self.feed(at, Event::Take(Step::Begin));
        let header = if !self.is_healing && self.chance.one_in(5) {
            self.transfer_without_heights(at, from)
        } else {
            self.transfer_context(at, from)
        };
        let Some(header) = header else {
            return self.feed(at, Event::Take(Step::Abort));
        };

        self.transfers.insert(
            at,
            Transfer {
                from,
                header,
                after: String::new(),
                parts: Vec::new(),
            },
        );
    }

    /// Transfers the next part of a snapshot, or completes the transfer. May abort the transfer at
    /// random.
    pub(super) fn transfer_step(&mut self, at: usize) {
        let Some(mut transfer) = self.transfers.remove(&at) else {
            return;
        };
        let aborts = !self.is_healing && self.chance.one_in(20);
        if !self.are_connected(at, transfer.from) || aborts {
            return self.feed(at, Event::Take(Step::Abort));
        }
        if transfer.parts.is_empty() {
            let part_bytes = [1, 200, usize::MAX][self.chance.below(3)];
            let parts = kv::read(&self.replicas[transfer.from].kv, |view| {
                Ok::<_, Error>(match snapshot_export::page(view, "", &transfer.after, 1)? {
                    Page::Large(entry) => entry.into_parts(part_bytes).collect(),
                    Page::Entries(entries) => entries,
                })
            });
            transfer.parts = parts.unwrap();
            transfer.parts.reverse();
        }
        let rows = Vec::from_iter(transfer.parts.pop());
        if !transfer.parts.is_empty() {
            self.feed(at, Event::Take(Step::Adds(&rows[0])));
            self.transfers.insert(at, transfer);
            return;
        }
        let to = rows.last().map(|entry| entry.key.clone());
        self.feed(
            at,
            Event::Take(Step::Rows {
                range: "",
                after: &transfer.after,
                to: to.as_deref(),
                rows: &rows,
            }),
        );
        match to {
            Some(last) => {
                transfer.after = last;
                self.transfers.insert(at, transfer);
            }
            None => self.feed(at, Event::Take(Step::End(&transfer.header))),
        }
    }

    /// Runs a snapshot transfer to its end without interleaving other events.
    pub(super) fn transfer_snapshot(&mut self, at: usize, from: usize) {
        self.begin_transfer(at, from);
        while self.transfers.contains_key(&at) {
            self.transfer_step(at);
        }
    }
}
