//! Learns the size of a pin from a peer that holds it, so that no content is copied.
//!
//! The size is in the root block, which for a small file is the whole content. This peer's daemon
//! downloads that block only as a last resort: if a holder is online but cannot be asked, as a Go
//! peer cannot.

use std::time::Duration;

use cluster_compat::types::{PeerId, Pin};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use net::rpc::{self, Call};
use tokio::time::timeout;

use super::context::Context;

/// Timeout for one holder to report a size.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum length of a daemon's response, which normally has about 200 bytes.
const MAX_RESPONSE_BYTES: usize = 4096;

/// The reason why a query of a holder's daemon failed.
pub(super) enum Failure {
    /// The holder does not offer the query to this peer. Its daemon may still send the block.
    Unsupported,
    Unreachable(String),
    Other(String),
}

impl From<rpc::Error> for Failure {
    fn from(cause: rpc::Error) -> Self {
        match cause {
            rpc::Error::Dial(_) | rpc::Error::Unknown | rpc::Error::Open(_) => {
                Self::Unreachable(cause.to_string())
            }
            // Older Rust peers refuse the command, and followers do not authorize it. A Go peer
            // lacks the call, and may close the stream before its error has arrived.
            _ => Self::Unsupported,
        }
    }
}

/// Returns the size of a pin's content in bytes. `download_timeout` limits the download of the root
/// block.
pub(super) async fn size_of(
    context: &Context,
    pin: &Pin,
    download_timeout: Duration,
) -> Result<u64, String> {
    if ![ipld::RAW, ipld::DAG_PB].contains(&pin.cid.codec()) {
        return Err(format!("{} is not a UnixFS file or directory", pin.cid));
    }
    let mut holders = if pin.is_pin_everywhere() {
        context.membership.members()
    } else {
        pin.allocations.clone().unwrap_or_default()
    };
    holders.retain(|peer| *peer == context.peer || context.membership.is_online(peer));
    holders.sort_by_key(|peer| *peer != context.peer);
    let mut needs_download = false;
    let mut reason = "none of its peers is online".to_owned();
    for holder in holders {
        match timeout(HOLDER_TIMEOUT, ask(context, holder, pin)).await {
            Ok(Ok(size)) => return Ok(size),
            Ok(Err(Failure::Unsupported)) => needs_download = true,
            Ok(Err(Failure::Unreachable(cause) | Failure::Other(cause))) => {
                reason = format!("peer {holder}: {cause}");
            }
            Err(_) => {
                reason = format!("peer {holder} did not report its size within {HOLDER_TIMEOUT:?}")
            }
        }
    }
    if !needs_download {
        return Err(reason);
    }
    match timeout(download_timeout, context.ipfs.size_of(&pin.cid)).await {
        Ok(size) => size.map_err(|cause| cause.to_string()),
        Err(_) => Err(format!(
            "the IPFS daemon did not report its size within {download_timeout:?}"
        )),
    }
}

async fn ask(context: &Context, holder: PeerId, pin: &Pin) -> Result<u64, Failure> {
    let cid = &pin.cid;
    if holder == context.peer {
        return context
            .ipfs
            .stored_size_of(cid)
            .await
            .map_err(|cause| Failure::Other(cause.to_string()));
    }
    // An untrusted peer could stall all repairs with a false size, if the bytes per second are
    // limited.
    if !context.consensus.is_trusted(&holder) {
        return Err(Failure::Unsupported);
    }
    match query(
        context,
        holder,
        &wire::daemon::size_query(cid),
        "CumulativeSize",
    )
    .await
    {
        // Older Rust peers allow `block/stat`, and a raw block has no children.
        Err(Failure::Unsupported) if cid.codec() == ipld::RAW => {
            let command = format!("block/stat?arg={cid}&offline=true");
            query(context, holder, &command, "Size")
                .await
                .map_err(|_| Failure::Unsupported)
        }
        size => size,
    }
}

/// Runs a command on the daemon of `holder`, and returns the number under `key` in its response.
async fn query(
    context: &Context,
    holder: PeerId,
    command: &str,
    key: &str,
) -> Result<u64, Failure> {
    let size = query_json(context, holder, command)
        .await?
        .get(key)
        .and_then(serde_json::Value::as_u64);
    size.ok_or_else(|| Failure::Other(format!("the response to {command} has no {key}")))
}

/// Runs a command on the daemon of `holder`, and returns its short response.
pub(super) async fn query_json(
    context: &Context,
    holder: PeerId,
    command: &str,
) -> Result<serde_json::Value, Failure> {
    let argument = wire::daemon::encode_bytes(command.as_bytes());
    let mut replies =
        context
            .rpc
            .stream(holder, Call::Query, stream::iter([argument.into()]).boxed());
    let head = replies.try_next().await?.ok_or(Failure::Unsupported)?;
    wire::daemon::decode_head(&head)
        .map_err(rpc::Error::from)?
        .map_err(Failure::Other)?;
    let mut body = Vec::new();
    while body.len() <= MAX_RESPONSE_BYTES
        && let Some(reply) = replies.try_next().await?
    {
        body.extend(wire::daemon::decode_bytes(&reply).map_err(rpc::Error::from)?);
    }
    serde_json::from_slice(&body)
        .map_err(|cause| Failure::Other(format!("cannot read the response to {command}: {cause}")))
}
