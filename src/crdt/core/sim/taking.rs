//! Simulated snapshot transfers, whose steps are interleaved with all other events of a history.

use std::ops::ControlFlow;

use store::kv;

use super::super::share::{self, Page};
use super::super::take::Step;
use super::super::{Error, Event};
use super::World;
use crate::protocol::set_pb::{Entry, Extent};

/// A snapshot transfer in progress.
pub(super) struct Taking {
    from: usize,
    extent: Extent,
    /// The last key that has been transferred.
    after: String,
    /// The remaining parts of a split entry, in reverse order.
    parts: Vec<Entry>,
}

impl World {
    /// Starts a snapshot transfer from replica `from` to replica `at`, if both are able to.
    pub(super) fn begin_taking(&mut self, at: usize, from: usize) {
        if at == from || self.taking.contains_key(&at) || !self.are_together(at, from) {
            return;
        }
        if self.replicas[at].is_original || self.replicas[from].is_original {
            return;
        }
        let (mut nodes, mut deletes) = (Vec::new(), Vec::new());
        let extent = kv::read(&self.replicas[from].kv, |view| {
            share::nodes(view, &mut |node| {
                nodes.push(node.to_vec());
                ControlFlow::Continue(())
            })?;
            share::deletes_ahead(view, &mut |pair| {
                deletes.push(pair.to_vec());
                ControlFlow::Continue(())
            })?;
            share::extent(view)
        });
        let Some(extent) = extent.unwrap() else { return };
        for step in [Step::Begin, Step::Nodes(&nodes), Step::Deletes(&deletes)] {
            self.feed(at, Event::Take(step));
        }
        self.taking.insert(at, Taking { from, extent, after: String::new(), parts: Vec::new() });
    }

    /// Transfers the next part of a snapshot, or completes the transfer. May abort the transfer at random.
    pub(super) fn take_on(&mut self, at: usize) {
        let Some(mut taking) = self.taking.remove(&at) else { return };
        let breaks_off = !self.is_healing && self.chance.one_in(20);
        if !self.are_together(at, taking.from) || breaks_off {
            return self.feed(at, Event::Take(Step::Abort));
        }
        if taking.parts.is_empty() {
            let part_bytes = [1, 200, usize::MAX][self.chance.below(3)];
            let parts = kv::read(&self.replicas[taking.from].kv, |view| {
                Ok::<_, Error>(match share::page(view, "", &taking.after, 1)? {
                    Page::Large(entry) => entry.into_parts(part_bytes).collect(),
                    Page::Entries(entries) => entries,
                })
            });
            taking.parts = parts.unwrap();
            taking.parts.reverse();
        }
        let rows = Vec::from_iter(taking.parts.pop());
        if !taking.parts.is_empty() {
            self.feed(at, Event::Take(Step::Adds(&rows[0])));
            self.taking.insert(at, taking);
            return;
        }
        let to = rows.last().map(|entry| entry.key.clone());
        self.feed(
            at,
            Event::Take(Step::Rows { range: "", after: &taking.after, to: to.as_deref(), rows: &rows }),
        );
        match to {
            Some(last) => {
                taking.after = last;
                self.taking.insert(at, taking);
            }
            None => self.feed(at, Event::Take(Step::End(&taking.extent))),
        }
    }

    /// Runs a snapshot transfer to its end without interleaving other events.
    pub(super) fn take_all(&mut self, at: usize, from: usize) {
        self.begin_taking(at, from);
        while self.taking.contains_key(&at) {
            self.take_on(at);
        }
    }
}
