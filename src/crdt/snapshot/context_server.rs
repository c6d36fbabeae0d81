//! Responds to the requests of the context protocol ([`crate::protocol::context_pb`]).

use std::io;
use std::ops::ControlFlow;

use cluster_types::PeerId;
use store::{KvRead, kv};

use super::context::PAGE_NODES;
use super::key_tree;
use super::server::{FrameSink, PAGE_BYTES, SnapshotServer};
use crate::core::deferred::{HistoryReader, HistoryRequest};
use crate::core::negotiation::{self, Decision, Deferral, Proposal};
use crate::core::{self, heights, snapshot_export};
use crate::protocol::context_pb::{Frame, Request};

/// Number of frames in a response with deferred hashes. It bounds the age of a read transaction.
const HISTORY_FRAMES: usize = 8;

/// Why a response ends early.
#[derive(Debug, thiserror::Error)]
enum Interrupted {
    #[error("the client is gone")]
    Gone,
    #[error(transparent)]
    Core(#[from] core::Error),
    #[error(transparent)]
    Store(#[from] store::Error),
}

impl SnapshotServer {
    pub(super) fn on_context_request(
        &self,
        peer: PeerId,
        message: &[u8],
        out: &FrameSink,
    ) -> io::Result<()> {
        let request = Request::decode(message).map_err(io::Error::other)?;

        let sent = match request {
            Request::Offer(wanted) => kv::read(&self.db, |view| {
                send(&Frame::Offer(negotiation::offer(&wanted, view)?), out)
            }),
            Request::Context(proposal) => kv::read(&self.db, |view| {
                self.send_context(peer, &proposal, view, out)
            }),
            Request::History(request) => {
                kv::read(&self.db, |view| send_history(&request, view, out))
            }
            Request::Branches(prefixes) => self.send_branches(&prefixes, out),
        };
        sent.map_err(io::Error::other)
    }

    fn send_context(
        &self,
        peer: PeerId,
        proposal: &Proposal,
        view: &dyn KvRead,
        out: &FrameSink,
    ) -> Result<(), Interrupted> {
        let Some(header) = snapshot_export::header(view)? else {
            return send(&Frame::Refused("its own pinset is not whole".into()), out);
        };
        let terms = match negotiation::decide(proposal, Deferral::default(), view)? {
            Decision::Send(terms) => terms,
            Decision::ProposeLower => return send(&Frame::ProposeLower, out),
            Decision::Impossible => return send(&Frame::Impossible, out),
        };

        let heights = header.heads.iter().map(|(_, height)| *height);
        self.leases.grant(peer, heights.max().unwrap_or(0));

        let named = negotiation::named_nodes(proposal, terms, &header, view)?;
        send(&Frame::Terms(terms, header), out)?;

        let mut next = Some(Vec::new());
        while let Some(position) = next {
            let nodes;
            (nodes, next) = heights::page(terms.scope.part(), &position, PAGE_NODES, view)?;
            send(&Frame::Nodes(nodes), out)?;
        }
        send(&Frame::Nodes(named), out)?;

        send_deletes(view, out)?;
        send(&Frame::End, out)
    }

    fn send_branches(&self, prefixes: &[String], out: &FrameSink) -> Result<(), Interrupted> {
        for branches in key_tree::branches(prefixes, &self.digests, &self.db)? {
            send(&Frame::Branches(branches), out)?;
        }
        Ok(())
    }
}

/// Sends the tombstones for unmerged nodes, in as many frames as they need.
fn send_deletes(view: &dyn KvRead, out: &FrameSink) -> Result<(), Interrupted> {
    let mut pairs = Vec::new();
    let mut n_bytes = 0;
    let mut flow = ControlFlow::Continue(());

    snapshot_export::deletes_ahead(view, &mut |pair| {
        pairs.push(pair.to_vec());
        n_bytes += pair.len();
        if n_bytes >= PAGE_BYTES {
            n_bytes = 0;
            flow = out.send_encoded(&Frame::Deletes(std::mem::take(&mut pairs)).encode());
        }
        flow
    })?;

    if pairs.is_empty() {
        return check(flow);
    }
    send(&Frame::Deletes(pairs), out)
}

fn send_history(
    request: &HistoryRequest,
    view: &dyn KvRead,
    out: &FrameSink,
) -> Result<(), Interrupted> {
    let Some(reader) = HistoryReader::new(request, view)? else {
        let reason = "it lacks old hashes too, or its history differs";
        return send(&Frame::Refused(reason.into()), out);
    };

    let mut position = request.position.clone();
    for _ in 0..HISTORY_FRAMES {
        let page = reader.page(&position, PAGE_NODES, view)?;
        let next = page.next.clone();
        send(&Frame::History(page), out)?;

        let Some(next) = next else { break };
        position = next;
    }
    send(&Frame::End, out)
}

fn send(frame: &Frame, out: &FrameSink) -> Result<(), Interrupted> {
    check(out.send_encoded(&frame.encode()))
}

const fn check(flow: ControlFlow<()>) -> Result<(), Interrupted> {
    match flow {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => Err(Interrupted::Gone),
    }
}
