//! Simulated exchanges of the causal context: at the start of a snapshot, and when deferred hashes
//! are downloaded.

use std::ops::ControlFlow;

use super::super::deferred::{self, HistoryReader};
use super::super::heights::{self, ListedNode, Part};
use super::super::negotiation::{self, Decision, Proposal, Scope, Terms};
use super::super::sender_context::ContextStep;
use super::super::snapshot_merge::Step;
use super::super::walk::Walk;
use super::super::{Error, Event, snapshot_export};
use super::World;
use crate::protocol::set_pb::SnapshotHeader;

/// Number of nodes in a page. It is small, so that most listings have several pages.
const PAGE_NODES: usize = 3;

impl World {
    /// Negotiates a snapshot and transfers its hashes. Returns its header if it can continue.
    pub(super) fn transfer_context(&mut self, at: usize, from: usize) -> Option<SnapshotHeader> {
        let (proposal, terms) = self.negotiate(at, from)?;
        let sender = &self.replicas[from];
        let header = sender.read(snapshot_export::header)?;
        let mut listed = self.list(from, terms.scope.part());
        listed
            .extend(sender.read(|view| negotiation::named_nodes(&proposal, terms, &header, view)));
        let deletes = self.deletes_ahead(from);

        self.write_meanwhile(at);
        if !self.replicas[at].state.accepts(terms) {
            return None;
        }
        self.replicas[at].feed_context(&ContextStep::Agree(terms));

        self.write_meanwhile(at);
        self.replicas[at].feed_context(&ContextStep::Listed(listed));
        self.feed(at, Event::Take(Step::Deletes(&deletes)));

        self.write_meanwhile(at);
        if let Scope::AboveCommon(floor) = terms.scope {
            let local = self.list(at, Part::From(floor.height));
            self.replicas[at].feed_context(&ContextStep::Local(local));
        }
        Some(header)
    }

    fn negotiate(&mut self, at: usize, from: usize) -> Option<(Proposal, Terms)> {
        let wanted = self.replicas[at].state.wanted();
        let deferral = self.deferral;

        for round in 0.. {
            self.write_meanwhile(at);
            let proposal =
                self.replicas[at].read(|view| negotiation::propose(round, &wanted, view));
            match self.replicas[from].read(|view| negotiation::decide(&proposal, deferral, view)) {
                Decision::Send(terms) => return Some((proposal, terms)),
                Decision::ProposeLower => {}
                Decision::Impossible => break,
            }
        }
        None
    }

    fn write_meanwhile(&mut self, at: usize) {
        if !self.is_healing && self.may_write_meanwhile && self.chance.one_in(10) {
            self.write(at);
        }
    }

    /// Transfers all hashes without their heights. The receiver then has rows like those that
    /// releases before 0.4.0 have stored.
    pub(super) fn transfer_without_heights(
        &mut self,
        at: usize,
        from: usize,
    ) -> Option<SnapshotHeader> {
        let sender = &self.replicas[from];
        let header = sender.read(snapshot_export::header)?;
        if sender.state.has_deferred() || self.replicas[at].state.has_deferred() {
            return None;
        }

        let walk = Walk::of_rows(&header.unfinished).unwrap();
        let top = sender.state.heads().max_height().max(walk.max_height());
        let nodes = sender.merged();
        let deletes = self.deletes_ahead(from);

        self.replicas[at].feed_all_nodes(nodes, top + 1);
        self.feed(at, Event::Take(Step::Deletes(&deletes)));
        Some(header)
    }

    /// Downloads up to `max_pages` pages of deferred hashes, if `from` can serve them.
    pub(super) fn download_history(&mut self, at: usize, from: usize, max_pages: usize) {
        if self.followers.contains(&at) || !self.are_connected(at, from) {
            return;
        }

        for _ in 0..max_pages {
            let Some(request) = self.replicas[at].read(deferred::request) else {
                return;
            };
            let page = self.replicas[from].read(|view| {
                let reader = HistoryReader::new(&request, view)?;
                let page = reader.map(|reader| reader.page(&request.position, PAGE_NODES, view));
                page.transpose()
            });
            let Some(page) = page else { return };

            self.replicas[at].feed_context(&ContextStep::History(page));
            self.feed(at, Event::Continue);
        }
    }

    fn list(&self, at: usize, part: Part) -> Vec<ListedNode> {
        let mut listed = Vec::new();
        let mut next = Some(Vec::new());
        while let Some(position) = next {
            let nodes;
            (nodes, next) =
                self.replicas[at].read(|view| heights::page(part, &position, PAGE_NODES, view));
            listed.extend(nodes);
        }
        listed
    }

    fn deletes_ahead(&self, at: usize) -> Vec<Vec<u8>> {
        let mut items = Vec::new();
        self.replicas[at].read(|view| {
            let scanned = snapshot_export::deletes_ahead(view, &mut |item| {
                items.push(item.to_vec());
                ControlFlow::Continue(())
            });
            scanned.map_err(Error::from)
        });
        items
    }
}
