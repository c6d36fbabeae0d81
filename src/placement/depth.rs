//! Finds out whether the holders of a recursive pin can turn it into a direct one.

use cluster_types::{Cid, PeerId};
use tokio::time::timeout;

use super::context::Context;
use super::probe::BATCH_TIMEOUT;
use super::queries::{Failure, PossessionOf};

/// Whether a pin may become direct.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DepthChange {
    Possible,
    /// Some holder does not respond.
    Unknown,
    /// Some holder is a Go peer, which would report a failed pin for ever.
    Impossible,
}

/// Asks each of the `holders` a question that only peers understand which can lower a pin.
pub(super) async fn ask(context: &Context, cid: Cid, holders: &[PeerId]) -> DepthChange {
    let mut change = DepthChange::Possible;

    for peer in holders.iter().filter(|peer| **peer != context.peer) {
        if context.membership.is_missing(peer) {
            change = DepthChange::Unknown;
            continue;
        }

        let response = context.query(*peer, PossessionOf(vec![cid]));
        match timeout(BATCH_TIMEOUT, response).await {
            Ok(Ok(_)) => {}
            Ok(Err(Failure::Unsupported)) => return DepthChange::Impossible,
            _ => change = DepthChange::Unknown,
        }
    }
    change
}
