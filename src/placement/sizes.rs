//! Learns the size of a pin from a peer that holds it, so that no content is copied.
//!
//! The size is in the root block, which for a small file is the whole content. This peer's daemon
//! downloads that block only as a last resort: if a holder is online but cannot be asked, as a Go
//! peer cannot.

use std::time::Duration;

use cluster_types::{Cid, PeerId, Pin, PinType, parse_cid};
use net::rpc::{Encoding, Method, Registry, Request};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use wire::encoding::to_json;

use super::context::Context;
use super::queries::{Failure, daemon_failure};

/// Timeout for one holder to report a size.
const HOLDER_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a peer to read a whole replica.
const READ_TIMEOUT: Duration = Duration::from_mins(5);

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

/// Asks a peer for the size of a DAG whose root block its daemon has. This is the only form of
/// `files/stat` that is allowed, because others could read the daemon's MFS.
struct SizeOf(Cid);

#[derive(Serialize, Deserialize)]
struct Size {
    #[serde(rename = "CumulativeSize")]
    n_bytes: u64,
}

impl Request for SizeOf {
    type Reply = Size;
    const METHOD: Method = Method::command("files/stat");
    const ENCODING: Encoding<Self> = Encoding::<Self> {
        write_reply: |size| [to_json(&size), vec![b'\n']].concat(),
        ..Encoding::<Self>::command(
            |request| format!("?arg=/ipfs/{}&offline=true", request.0).into_bytes(),
            |options| Ok(Self::parse(options)),
        )
    };
}

impl SizeOf {
    fn parse(options: &[u8]) -> Option<Self> {
        let path = str::from_utf8(options).ok()?.strip_prefix("?arg=/ipfs/")?;
        parse_cid(path.strip_suffix("&offline=true")?)
            .ok()
            .map(Self)
    }
}

/// A command of Kubo with its options, which the peer passes on to its daemon.
struct KuboCommand(String);

impl Request for KuboCommand {
    type Reply = serde_json::Value;
    const METHOD: Method = Method::command("");
    const ENCODING: Encoding<Self> =
        Encoding::<Self>::command(|request| request.0.clone().into_bytes(), |_| Ok(None));
}

pub(super) fn serve(calls: &Registry, context: &Context) {
    calls.serve(&context.ipfs, |ipfs, SizeOf(cid)| async move {
        let n_bytes = ipfs.stored_size_of(&cid).await.map_err(daemon_failure)?;
        Ok(Size { n_bytes })
    });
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
        let response = timeout(READ_TIMEOUT, context.query(peer, KuboCommand(command)));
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

    Ok(context.query(holder, SizeOf(*cid)).await?.n_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_query_admits_no_other_path_or_option() {
        let cid = wire::crdt_pb::node_cid(b"a");
        let options = (SizeOf::ENCODING.write)(&SizeOf(cid));
        assert_eq!(SizeOf::parse(&options).map(|query| query.0), Some(cid));

        for options in [
            "?arg=/&offline=true".to_owned(),
            format!("?arg=/ipfs/{cid}"),
            format!("?arg=/ipfs/{cid}&with-local=true&offline=true"),
        ] {
            assert!(SizeOf::parse(options.as_bytes()).is_none(), "{options}");
        }
    }
}
