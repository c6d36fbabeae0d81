//! Reads the blocks of a pin from this peer's daemon or from another peer's, without fetching any.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use cluster_types::{Block, Cid, PeerId, Pin};
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _, TryFutureExt as _, TryStreamExt as _, future};
use ipld::car::{self, Sections};
use net::rpc::{self, Call};

use super::Fault;
use crate::placement::sizes::Failure;

/// Parts of the messages with which Kubo reports a block whose bytes have changed.
const MISMATCH_ERRORS: [&str; 2] = ["hash mismatch", "different hash"];
/// Part of Kubo's message for a codec that it does not know.
const NO_DECODER: &str = "no decoder registered";

type Chunks = BoxStream<'static, Result<Bytes, Fault>>;
pub(super) type Blocks = BoxStream<'static, Result<Block, Fault>>;

/// Streams the blocks of a pin from this peer's daemon.
pub(super) fn own(ipfs: kubo::Client, pin: &Pin) -> Blocks {
    let command = command_for(pin);
    let body = async move { ipfs.run(&command).await.map(|output| output.body) };

    let chunks = body.try_flatten_stream().map_err(|cause| match cause {
        kubo::Error::Daemon { message, .. } if !kubo::means_overload(&message) => {
            Fault::NoExport(message)
        }
        cause if cause.is_unverifiable() => Fault::NoExport(cause.to_string()),
        cause => Fault::interrupted(cause),
    });
    blocks_in(chunks.boxed(), pin)
}

/// Streams the blocks of a pin from the daemon of another Rust peer.
pub(super) fn remote(rpc: &rpc::Client, peer: PeerId, pin: &Pin) -> Blocks {
    let argument = wire::daemon::encode_bytes(command_for(pin).as_bytes());
    let mut replies = rpc.stream(peer, Call::Query, stream::iter([argument.into()]).boxed());

    let chunks = async move {
        let head = match replies.try_next().await.map_err(Failure::from) {
            Ok(head) => head.unwrap_or_default(),
            Err(refusal @ Failure::Unsupported) => {
                return Err(Fault::NoExport(refusal.to_string()));
            }
            Err(cause) => return Err(Fault::interrupted(cause)),
        };
        let head = wire::daemon::decode_head(&head).map_err(Fault::interrupted)?;
        head.map_err(classify)?;

        Ok(replies.map(|reply| match reply {
            Ok(reply) => wire::daemon::decode_bytes(&reply)
                .map(Bytes::from)
                .map_err(Fault::interrupted),
            Err(rpc::Error::Method(message)) => Err(classify(message)),
            Err(cause) => Err(Fault::interrupted(cause)),
        }))
    };
    blocks_in(chunks.try_flatten_stream().boxed(), pin)
}

/// Classifies the message of another peer's daemon. That peer has just found all blocks, so one
/// that is absent is denied, or is on another daemon of its lower cluster.
fn classify(message: String) -> Fault {
    if MISMATCH_ERRORS.iter().any(|text| message.contains(text)) {
        Fault::Damaged(message)
    } else if kubo::means_absence(&message) || message.contains(NO_DECODER) {
        Fault::NoExport(message)
    } else {
        Fault::Interrupted(message)
    }
}

fn command_for(pin: &Pin) -> String {
    match pin.max_depth {
        0 => format!("block/get?arg={}&offline=true", pin.cid),
        _ => format!("dag/export?arg={}&progress=false&offline=true", pin.cid),
    }
}

fn blocks_in(chunks: Chunks, pin: &Pin) -> Blocks {
    match pin.max_depth {
        0 => single_block(chunks, pin.cid).into_stream().boxed(),
        _ => car_blocks(chunks),
    }
}

async fn single_block(mut chunks: Chunks, cid: Cid) -> Result<Block, Fault> {
    let mut data = Vec::new();
    while let Some(chunk) = chunks.try_next().await? {
        data.extend_from_slice(&chunk);
        if data.len() as u64 > car::MAX_SECTION_BYTES {
            return Err(Fault::NoExport(format!("block {cid} is too large")));
        }
    }

    Ok(Block {
        cid,
        data: data.into(),
        is_spare: false,
    })
}

fn car_blocks(chunks: Chunks) -> Blocks {
    // The CAR reader has an error type of its own, so a fault of its input is passed around it.
    let input_fault = Arc::new(OnceLock::new());
    let noted = Arc::clone(&input_fault);
    let input = chunks.map_err(move |fault| crate::placement::failed(noted.get_or_init(|| fault)));
    let mut sections = Sections::new(input.fuse().boxed(), car::MAX_SECTION_BYTES);

    let after_header = async move {
        sections.roots().await?;
        Ok::<_, car::Error>(stream::try_unfold(sections, next_section))
    };
    after_header
        .try_flatten_stream()
        .try_filter_map(|section| future::ready(car::split(&section)))
        .map_err(move |cause| match input_fault.get() {
            Some(fault) => fault.clone(),
            None => Fault::NoExport(cause.to_string()),
        })
        .boxed()
}

async fn next_section(
    mut sections: Sections<'_>,
) -> Result<Option<(Bytes, Sections<'_>)>, car::Error> {
    Ok(sections.next().await?.map(|section| (section, sections)))
}
