//! Learns the size of a pin from a peer that holds it, so that no content is copied.
//!
//! The size is in the root block, which for a small file is the whole content. This peer's daemon
//! downloads that block only as a last resort: if a holder is online but cannot be asked, as a Go
//! peer cannot.

use std::time::Duration;

use cluster_types::{Cid, PeerId, Pin, PinType};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use net::rpc::{self, Call};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use super::context::Context;

/// Timeout for one holder to report a size.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a peer to read a whole replica.
const READ_TIMEOUT: Duration = Duration::from_mins(5);

/// Maximum length of a response. The longest is a page of failures, with a few hundred CIDs.
const MAX_RESPONSE_BYTES: usize = 128 << 10;

/// Why the size of a pin is unknown.
#[derive(Debug, thiserror::Error)]
pub(super) enum SizeError {
    #[error("{0} is not a UnixFS file or directory")]
    NotUnixFs(Cid),
    #[error("none of its peers is online")]
    NoHolderOnline,
    #[error("peer {holder}: {cause}")]
    Holder { holder: PeerId, cause: Box<Failure> },
    #[error("peer {0} did not report its size within {HOLDER_TIMEOUT:?}")]
    HolderTimeout(PeerId),
    /// This peer's daemon could not download the root block.
    #[error("{0}")]
    Download(kubo::Error),
    #[error("the IPFS daemon did not report its size within {0:?}")]
    DownloadTimeout(Duration),
}

/// The reason why a query of a holder's daemon failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The holder does not offer the query to this peer. Its daemon may still send the block.
    #[error("the peer does not offer the query")]
    Unsupported,
    #[error("{0}")]
    Unreachable(rpc::Error),
    /// The holder is this peer, and its daemon failed.
    #[error("{0}")]
    OwnDaemon(kubo::Error),
    /// The daemon of another peer responded with this message.
    #[error("{0}")]
    Daemon(String),
    #[error("cannot read the response to {command}: {cause}")]
    Unreadable {
        command: String,
        cause: serde_json::Error,
    },
    #[error("the response to {command} has no {key}")]
    MissingKey { command: String, key: &'static str },
}

impl From<rpc::Error> for Failure {
    fn from(cause: rpc::Error) -> Self {
        match cause {
            rpc::Error::Dial(_) | rpc::Error::Unknown | rpc::Error::Open(_) => {
                Self::Unreachable(cause)
            }
            // Followers do not authorize the command, and 0.4.0 refuses new ones. A Go peer lacks
            // the call, and may close the stream before its error has arrived.
            _ => Self::Unsupported,
        }
    }
}

/// Returns the size of a pin's content in bytes. The root block is downloaded only if there is a
/// `download_timeout`.
pub(super) async fn size_of(
    context: &Context,
    pin: &Pin,
    download_timeout: Option<Duration>,
) -> Result<u64, SizeError> {
    if pin.pin_type == PinType::Shard {
        return Ok(pin.options.shard_size);
    }
    if ![ipld::RAW, ipld::DAG_PB].contains(&pin.cid.codec()) {
        return Err(SizeError::NotUnixFs(pin.cid));
    }

    let mut holders = if pin.is_pin_everywhere() {
        context.membership.members()
    } else {
        pin.allocations.clone().unwrap_or_default()
    };
    holders.retain(|peer| *peer == context.peer || context.membership.is_online(peer));
    holders.sort_by_key(|peer| *peer != context.peer);

    let mut needs_download = false;
    let mut last_error = SizeError::NoHolderOnline;
    for holder in holders {
        let is_batched = holder != context.peer && context.consensus.is_trusted(&holder);
        if is_batched && let Some(size) = context.batches.size(holder, pin.cid).await {
            return Ok(size);
        }

        let query = async { timeout(HOLDER_TIMEOUT, ask(context, holder, pin)).await };
        match context.batches.alone(holder, Box::pin(query)).await {
            Ok(Ok(size)) => return Ok(size),
            Ok(Err(Failure::Unsupported)) => needs_download = true,
            Ok(Err(cause)) => {
                last_error = SizeError::Holder {
                    holder,
                    cause: Box::new(cause),
                }
            }
            Err(_) => last_error = SizeError::HolderTimeout(holder),
        }
    }
    let Some(download_timeout) = download_timeout.filter(|_| needs_download) else {
        return Err(last_error);
    };

    match timeout(download_timeout, context.ipfs.size_of(&pin.cid)).await {
        Ok(size) => size.map_err(SizeError::Download),
        Err(_) => Err(SizeError::DownloadTimeout(download_timeout)),
    }
}

/// Has a peer's daemon read its copy of a pin, and returns the size of all its blocks. Returns
/// `None` if some are missing, or the peer cannot be asked.
pub(super) async fn stored_bytes(context: &Context, peer: PeerId, pin: &Pin) -> Option<u64> {
    let name = if pin.max_depth == 0 {
        "block/stat?"
    } else {
        "dag/stat?progress=false&"
    };
    let command = format!("{name}arg={}&offline=true", pin.cid);

    let stat: serde_json::Value = if peer == context.peer {
        context.ipfs.call(&command).await.ok()?
    } else {
        let response = timeout(READ_TIMEOUT, query_json(context, peer, &command));
        response.await.ok()?.ok()?
    };
    stat.get("TotalSize").or(stat.get("Size"))?.as_u64()
}

async fn ask(context: &Context, holder: PeerId, pin: &Pin) -> Result<u64, Failure> {
    let cid = &pin.cid;
    if holder == context.peer {
        return context
            .ipfs
            .stored_size_of(cid)
            .await
            .map_err(Failure::OwnDaemon);
    }

    // An untrusted peer could stall all repairs with a false size, if the bytes per second are
    // limited.
    if !context.consensus.is_trusted(&holder) {
        return Err(Failure::Unsupported);
    }

    let command = wire::daemon::size_query(cid);
    let stat: serde_json::Value = query_json(context, holder, &command).await?;
    let key = "CumulativeSize";
    let size = stat.get(key).and_then(serde_json::Value::as_u64);
    size.ok_or(Failure::MissingKey { command, key })
}

/// Runs a command on the daemon of `holder`, and returns its short response.
pub(super) async fn query_json<T: DeserializeOwned>(
    context: &Context,
    holder: PeerId,
    command: &str,
) -> Result<T, Failure> {
    let body = query_bytes(&context.rpc, holder, command, MAX_RESPONSE_BYTES).await?;
    serde_json::from_slice(&body).map_err(|cause| Failure::Unreadable {
        command: command.to_owned(),
        cause,
    })
}

/// Runs a command on another peer. Stops reading once the output exceeds `max_bytes`.
pub(super) async fn query_bytes(
    client: &rpc::Client,
    holder: PeerId,
    command: &str,
    max_bytes: usize,
) -> Result<Vec<u8>, Failure> {
    let argument = wire::daemon::encode_bytes(command.as_bytes());
    let mut replies = client.stream(holder, Call::Query, stream::iter([argument.into()]).boxed());

    let head = replies.try_next().await?.ok_or(Failure::Unsupported)?;
    wire::daemon::decode_head(&head)
        .map_err(rpc::Error::from)?
        .map_err(Failure::Daemon)?;

    let mut body = Vec::new();
    while body.len() <= max_bytes
        && let Some(reply) = replies.try_next().await?
    {
        body.extend(wire::daemon::decode_bytes(&reply).map_err(rpc::Error::from)?);
    }
    Ok(body)
}
