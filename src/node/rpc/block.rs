//! The `block/*` endpoints, which read, write and remove single blocks.

use std::sync::Arc;

use blockstore::lease::Lease;
use blockstore::{Pin, PinKind};
use bytes::Bytes;
use cluster_api::rpc::call::{Call, Files, content, failed};
use cluster_api::rpc::reply::Reply;
use cluster_api::{EntryKind, Upload as _};
use cluster_types::rpc::Failure;
use cluster_types::rpc::encoder::Encoder;
use cluster_types::{Block, Cid};
use futures::{StreamExt as _, stream};
use ipld::names;
use serde::Serialize;

use super::options::first_arg;
use super::pin::root_of;
use super::reads::{Returns, guarded};
use crate::content::pins::{self, Progress};
use crate::content::source::{Source, compute};
use crate::error::Error;
use crate::{Core, blocking};

/// Length of the longest digest that a CID can hold.
const MAX_DIGEST_BYTES: u8 = 64;
/// Size of the largest block that every Bitswap implementation must exchange. Go: Kubo
/// `cmdutils.SoftBlockLimit`.
const SOFT_LIMIT: usize = 2 << 20;
/// Size of the largest block accepted even with `allow-big-block`. Clients must split larger data
/// into chunks.
pub(super) const HARD_LIMIT: usize = 64 << 20;
/// Error message for a block above [`SOFT_LIMIT`]. Go: Kubo `cmdutils.CheckBlockSize`.
const TOO_BIG: &str = "produced block is over 2MiB: big blocks can't be exchanged with other \
    peers. consider using UnixFS for automatic chunking of bigger files, or pass \
    --allow-big-block to override";
/// Maximum number of blocks that one `block/put` call writes concurrently.
const MAX_WRITING: usize = 4;

#[derive(Serialize)]
struct Stat {
    #[serde(rename = "Key")]
    key: String,
    #[serde(rename = "Size")]
    size: u64,
}

/// Handles the `block/get` endpoint.
pub(super) async fn get(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let source = guarded(
        &core,
        &call,
        Returns::Blocks,
        core.source(call.is_offline()),
    );
    let arg = first_arg(&mut call).await?;

    let cid = source.open(&ipld::read::path::parse_arg(&arg)?).await?.cid;
    let block = source.block(cid).await?;

    Ok(Reply::Bytes(
        "application/vnd.ipld.raw",
        None,
        stream::iter([Ok(block)]).boxed(),
    ))
}

/// Handles the `block/stat` endpoint. Like Kubo, it reads the block, so a corrupt one is noticed.
/// The cluster verifies direct pins with it.
pub(super) async fn stat(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let encoder = call.encoder()?;
    let arg = first_arg(&mut call).await?;

    let cid = root_of(&source, &arg).await?;
    let size = source.block(cid).await?.len() as u64;
    Ok(Reply::one(&Stat {
        key: encoder.text(&cid),
        size,
    }))
}

/// Options of `block/put` that determine the CID of a block.
#[derive(Clone, Copy)]
struct CidOptions {
    /// Whether the deprecated `format=v0` option requested CIDv0.
    is_v0: bool,
    codec: u64,
    hash: u64,
    length: Option<u8>,
}

impl CidOptions {
    fn of(core: &Core, call: &Call) -> Result<Self, Failure> {
        let hash_name = match call.text("mhtype") {
            "" => core.import.hash_name(),
            name => name,
        };
        let hash = names::hash_code(hash_name)
            .ok_or_else(|| Failure::new(format!("unrecognized multihash function: {hash_name}")))?;
        let length = call.number("mhlen").filter(|length| *length >= 0);
        let length = length.map(|length| u8::try_from(length).unwrap_or(u8::MAX));

        let format = call.text("format");
        let codec = call.text("cid-codec");
        if !format.is_empty() && !codec.is_empty() && codec != "raw" {
            return Err(Failure::new(
                "unable to use \"format\" (deprecated) and a custom \"cid-codec\" at the same time",
            ));
        }

        let name = match format {
            "" => codec,
            "v0" => {
                if hash != names::SHA2_256 || length.is_some_and(|length| length != 32) {
                    return Err(Failure::new("only sha2-255-32 is allowed with CIDv0"));
                }
                return Ok(Self {
                    is_v0: true,
                    codec: ipld::DAG_PB,
                    hash,
                    length: None,
                });
            }
            "protobuf" => "dag-pb",
            "cbor" => "dag-cbor",
            other => other,
        };

        let codec = names::codec_code(name)
            .ok_or_else(|| Failure::new(format!("unknown multicodec: {name:?}")))?;
        Ok(Self {
            is_v0: false,
            codec,
            hash,
            length,
        })
    }

    fn cid_of(self, data: &[u8]) -> Result<Cid, Error> {
        let natural = names::natural_length(self.hash, data)
            .ok_or_else(|| Error::message(names::no_such_hash(self.hash)))?;
        let length = self.length.unwrap_or(natural);
        if length > natural && self.hash != names::BLAKE3 {
            return Err(Error::message(
                "invalid cid: requested length was too large for digest",
            ));
        }
        if length > MAX_DIGEST_BYTES {
            return Err(Error::message(format!(
                "mhlen {length} exceeds the limit of {MAX_DIGEST_BYTES} bytes for a digest"
            )));
        }
        if !names::is_allowed(self.hash) {
            return Err(Error::message(names::INSECURE_HASH));
        }
        if length < names::MIN_DIGEST_BYTES && self.hash != names::IDENTITY {
            return Err(Error::message(format!(
                "digest too small: {} digest got {length} bytes, minimum {}",
                names::hash_label(self.hash),
                names::MIN_DIGEST_BYTES
            )));
        }

        let hash = ipld::hash::digest(self.hash, length, data)
            .ok_or_else(|| Error::message(names::no_such_hash(self.hash)))?;

        if self.is_v0 {
            return Cid::new_v0(hash).map_err(Error::message);
        }
        Ok(Cid::new_v1(self.codec, hash))
    }
}

/// Rejects a new block above [`SOFT_LIMIT`], unless the call allows big blocks.
pub(super) fn check_size(call_allows: bool, size: usize) -> Result<(), Error> {
    if !call_allows && size > SOFT_LIMIT {
        Err(Error::message(TOO_BIG))
    } else {
        Ok(())
    }
}

/// Handles `block/put`. Each block is acknowledged once it is durable, and concurrent writes share
/// a disk sync.
pub(super) async fn put(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let pins = call.flag("pin");
    // If the call pins its blocks, they are written one at a time, because pinning a block requires
    // that the blocks it links to are already stored.
    let n_writing = if pins { 1 } else { MAX_WRITING };
    let put = Arc::new(Put {
        cid_options: CidOptions::of(&core, &call)?,
        encoder: call.encoder()?,
        pins,
        _lease: core.repo.leases().acquire(None),
        source: core.source(true),
        core: Arc::clone(&core),
    });

    let limit = if call.flag("allow-big-block") {
        HARD_LIMIT
    } else {
        SOFT_LIMIT
    };
    let blocks = stream::try_unfold(call.files()?, move |mut files| async move {
        let data = next_file(&mut files, limit).await?;
        Ok::<_, Failure>(data.map(|data| (data, files)))
    });

    let written = blocks.map(move |data| {
        let put = Arc::clone(&put);
        async move { put.write(data?).await }
    });
    Ok(Reply::many(written.buffered(n_writing)))
}

struct Put {
    core: Arc<Core>,
    source: Source,
    cid_options: CidOptions,
    encoder: Encoder,
    pins: bool,
    _lease: Lease,
}

impl Put {
    async fn write(&self, data: Bytes) -> Result<Stat, Failure> {
        let cid_options = self.cid_options;
        let hashed = data.clone();
        let cid = compute(data.len(), move || cid_options.cid_of(&hashed)).await?;
        let size = data.len() as u64;

        let repo = self.source.repo().clone();
        let block = Block {
            cid,
            data,
            is_spare: false,
        };
        blocking(move || Ok(repo.put(&[block])?)).await?;

        if self.pins {
            let pin = Pin {
                kind: PinKind::Recursive,
                name: String::new(),
            };
            pins::pin(&self.source, cid, pin, Arc::new(Progress::default())).await?;
        }

        self.core.stored(&[cid]);
        Ok(Stat {
            key: self.encoder.text(&cid),
            size,
        })
    }
}

/// Reads the next file of a multipart body into memory.
pub(super) async fn next_file(files: &mut Files, limit: usize) -> Result<Option<Bytes>, Failure> {
    let Some(entry) = files.next_entry().await.map_err(failed)? else {
        return Ok(None);
    };
    if entry.kind != EntryKind::File {
        return Err(Failure::new("expected a file"));
    }

    let error_message = || {
        if limit == SOFT_LIMIT {
            TOO_BIG.to_owned()
        } else {
            format!("block has more than {limit} bytes")
        }
    };
    content(files, limit, error_message).await.map(Some)
}

#[derive(Serialize)]
struct Removed {
    #[serde(rename = "Hash")]
    hash: String,
    #[serde(rename = "Error", skip_serializing_if = "String::is_empty")]
    error: String,
}

/// Handles the `block/rm` endpoint.
pub(super) async fn rm(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let encoder = call.encoder()?;
    let force = call.flag("force");
    let quiet = call.flag("quiet");
    let args = call.args;

    let rows = stream::iter(args).then(move |arg| {
        let source = source.clone();
        async move {
            let cid = root_of(&source, &arg).await?;
            let error = match remove(source, cid, force).await {
                Ok(()) => String::new(),
                Err(cause) => cause.to_string(),
            };
            if quiet && error.is_empty() {
                return Ok::<_, Failure>(None);
            }

            Ok(Some(Removed {
                hash: encoder.text(&cid),
                error,
            }))
        }
    });
    Ok(Reply::many(
        rows.filter_map(|row| futures::future::ready(row.transpose())),
    ))
}

/// Removes a block, unless it is pinned directly, recursively or indirectly.
async fn remove(source: Source, cid: Cid, force: bool) -> Result<(), Error> {
    let repo = source.repo().clone();
    if let Some(pin) = blocking(move || Ok(repo.pins().get(&cid)?)).await? {
        let kind = match pin.kind {
            PinKind::Recursive => "recursive",
            PinKind::Direct => "direct",
        };
        return Err(Error::message(format!("pinned: {kind}")));
    }

    let roots = pins::IndirectPins::new(&source).find(&[cid].into()).await?;
    if let Some(root) = roots.get(&cid) {
        return Err(Error::message(format!("pinned via {root}")));
    }

    let repo = source.repo().clone();
    blocking(move || {
        if repo.size(&cid)?.is_none() && !force {
            return Err(Error::message(format!("ipld: could not find {cid}")));
        }
        Ok(repo.remove(&[cid])?)
    })
    .await
}
