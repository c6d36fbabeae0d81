//! Downloads the first part of a snapshot, which tells what the sender has merged
//! ([`crate::core::negotiation`]).

use cluster_types::{Cid, PeerId};

use super::client::{Failure, SnapshotClient};
use super::install::InstallStep;
use super::progress::Progress;
use super::response::Response;
use crate::core::context_digest;
use crate::core::heights::{self, Part};
use crate::core::negotiation::{self, Scope, Terms};
use crate::core::sender_context::ContextStep;
use crate::protocol::context_pb::{Frame, Request};
use crate::protocol::set_pb::SnapshotHeader;
use crate::transfer_error::{BadResponse, TransferError};

/// Number of DAG nodes in one frame, and in one transaction of the worker.
pub(super) const PAGE_NODES: usize = 4096;

/// A snapshot is worthwhile if at least 1/N of its DAG nodes are new to this replica.
const MIN_NEW_DIVISOR: u64 = 4;

/// It is also worthwhile if the local set lacks at least this many keys, and 1/N of the server's.
const MIN_MISSING_KEYS: u64 = 1000;
const MISSING_DIVISOR: u64 = 4;

/// Maximum number of missing nodes about which an offer is requested.
const MAX_OFFER_NODES: usize = 32;

/// What the log calls the listed nodes.
const HASHES: &str = "hashes of changes";

impl SnapshotClient {
    /// Fails unless a snapshot of `peer` is better than fetching the `wanted` nodes one by one.
    pub(super) async fn check_offer(
        &self,
        peer: PeerId,
        mut wanted: Vec<Cid>,
        is_overdue: bool,
    ) -> Result<(), Failure> {
        wanted.truncate(MAX_OFFER_NODES);
        let request = Request::Offer(wanted);
        let mut response = Response::of_context(&self.network, peer, &request).await?;
        let Frame::Offer(offer) = response.next_context().await? else {
            return Err(BadResponse::Missing("an offer").into());
        };

        let n_own_nodes = self.read(context_digest::estimate_len).await?;
        let n_new_nodes = offer.n_nodes.saturating_sub(n_own_nodes);
        let is_faster = is_overdue
            || offer.lacks_block
            || n_new_nodes >= offer.n_nodes / MIN_NEW_DIVISOR
            || self.lacks_many_keys(offer.n_keys)?;

        if offer.has_wanted && is_faster {
            Ok(())
        } else {
            Err(Failure::Unwanted)
        }
    }

    /// A few missing DAG nodes may hold most of the pins, for example after an import.
    fn lacks_many_keys(&self, n_remote_keys: u64) -> Result<bool, TransferError> {
        let n_missing = n_remote_keys.saturating_sub(self.n_keys()?);
        Ok(n_missing >= MIN_MISSING_KEYS.max(n_remote_keys / MISSING_DIVISOR))
    }

    /// Agrees on the terms of a snapshot, and installs the nodes that they cover.
    pub(super) async fn download_context(&self, peer: PeerId) -> Result<SnapshotHeader, Failure> {
        let (terms, header, mut response) = self.negotiate(peer).await?;
        self.submit_context(ContextStep::Agree(terms)).await?;

        let mut progress = Progress::new(peer, HASHES, None);
        loop {
            match response.next_context().await? {
                Frame::Nodes(nodes) => {
                    progress.add(nodes.len());
                    self.submit_context(ContextStep::Listed(nodes)).await?;
                }
                Frame::Deletes(pairs) => self.installer.submit(InstallStep::Deletes(pairs)).await?,
                Frame::End => break,
                _ => return Err(BadResponse::Missing("hashes").into()),
            }
        }

        if let Scope::AboveCommon(floor) = terms.scope {
            self.submit_local_nodes(Part::From(floor.height)).await?;
        }
        Ok(header)
    }

    async fn negotiate(&self, peer: PeerId) -> Result<(Terms, SnapshotHeader, Response), Failure> {
        let wanted = self.installer.missing().await?.nodes;

        let mut round = 0;
        loop {
            let wanted = wanted.clone();
            let propose = self.read(move |view| negotiation::propose(round, &wanted, view));
            let proposal = propose.await?;
            let has_lower_floors = proposal.has_lower_floors;

            let request = Request::Context(proposal);
            let mut response = Response::of_context(&self.network, peer, &request).await?;
            match response.next_context().await? {
                Frame::Terms(terms, header) => return Ok((terms, header, response)),
                Frame::ProposeLower if has_lower_floors => round += 1,
                Frame::Impossible => return Err(Failure::LacksHistory),
                _ => return Err(BadResponse::Missing("terms").into()),
            }
        }
    }

    async fn submit_local_nodes(&self, part: Part) -> Result<(), Failure> {
        let mut next = Some(Vec::new());
        while let Some(position) = next {
            let read = self.read(move |view| heights::page(part, &position, PAGE_NODES, view));
            let nodes;
            (nodes, next) = read.await?;
            self.submit_context(ContextStep::Local(nodes)).await?;
        }
        Ok(())
    }

    pub(super) async fn submit_context(&self, step: ContextStep) -> Result<(), Failure> {
        Ok(self.installer.submit(InstallStep::Context(step)).await?)
    }
}
