//! Lists the pins that only an untrusted peer has, because the members ignore its writes.

use std::time::Duration;

use cluster_api::{Error, Result};
use cluster_types::{PeerId, PinAtRisk, Replica, TrackerStatus};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use members::Heads;
use net::rpc::Call;
use tokio::time::timeout;

use crate::context::{COMMAND_TIMEOUT, Context};

/// Timeout for the peer to list all its pins.
const LISTING_TIMEOUT: Duration = Duration::from_mins(10);
/// Maximum number of pins that are returned.
const MAX_LISTED: usize = 1000;

/// Returns the first pins of `peer` that this peer's pinset lacks. A peer that is offline has
/// stopped already, and is not asked.
pub(super) async fn of(context: &Context, peer: PeerId) -> Result<Vec<PinAtRisk>> {
    let is_trusted = peer == context.peer || context.consensus.is_trusted(&peer);
    if is_trusted || !context.membership.is_online(&peer) || has_changes_of(context, peer).await {
        return Ok(Vec::new());
    }

    let listed = timeout(LISTING_TIMEOUT, list_unknown(context, peer)).await;
    listed.map_err(Error::internal).flatten().map_err(|cause| {
        Error::internal(format!(
            "cannot tell whether the untrusted peer {peer} has pins of its own; compare `pin ls` \
             there and here: {}",
            cause.message
        ))
    })
}

/// Returns whether this peer is known to have all changes of `peer`. A Go peer does not tell.
async fn has_changes_of(context: &Context, peer: PeerId) -> bool {
    let position = context.rpc.send(peer, &Heads, Some(COMMAND_TIMEOUT)).await;
    position.is_ok_and(|position| context.consensus.has_merged(&position.heads))
}

async fn list_unknown(context: &Context, peer: PeerId) -> Result<Vec<PinAtRisk>> {
    let pinset = context.consensus.pinset();
    let filter = wire::status::encode_filter(TrackerStatus::UNDEFINED);
    let arguments = stream::iter([filter.into()]).boxed();
    let mut replies = context.rpc.stream(peer, Call::StatusAll, arguments);

    let mut unknown = Vec::new();
    while unknown.len() < MAX_LISTED
        && let Some(reply) = replies.try_next().await.map_err(Error::internal)?
    {
        let row = wire::status::decode(&reply, peer).map_err(Error::internal)?;
        let is_unpin = Replica::of(&row.short) == Replica::Retained && row.short.retained.is_none();
        if !is_unpin && !pinset.contains(&row.cid).map_err(Error::internal)? {
            unknown.push(PinAtRisk {
                cid: row.cid,
                name: "only in the pinset of this untrusted peer".to_owned(),
                min: 1,
                remaining: 0,
            });
        }
    }
    Ok(unknown)
}
