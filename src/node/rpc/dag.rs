//! The `dag/get`, `dag/put`, `dag/resolve` and `dag/stat` endpoints.

use std::sync::Arc;
use std::time::Duration;

use blockstore::{Pin, PinKind};
use bytes::Bytes;
use cluster_api::rpc::call::Call;
use cluster_api::rpc::reply::Reply;
use cluster_types::kubo::Link;
use cluster_types::rpc::Failure;
use cluster_types::{Block, Cid, byte_text};
use futures::{StreamExt as _, stream};
use ipld::names;
use ipld::read::walk::{Distinct, Fingerprint, MAX_LINK_BYTES, MAX_VISITED, Visited};
use ipld::read::{self, path};
use serde::Serialize;

use super::block::{HARD_LIMIT, check_size, next_file};
use super::options::first_arg;
use super::reads::{Returns, guarded};
use super::refs::async_rows;
use crate::content::pins::{self, FIRST_WANTS, Leaves, Progress};
use crate::content::source::{Source, compute};
use crate::error::Error;
use crate::{Core, blocking};

/// Reads a multicodec that is given by its code, or by a name that `look_up` knows.
fn multicodec(text: &str, look_up: fn(&str) -> Option<u64>) -> Result<u64, Failure> {
    let code = match text.strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16),
        None => text.parse(),
    };
    code.ok()
        .or_else(|| look_up(text))
        .ok_or_else(|| Failure::new(format!("unknown multicodec: {text:?}")))
}

fn codec(text: &str) -> Result<u64, Failure> {
    multicodec(text, names::codec_code)
}

/// Handles the `dag/get` endpoint.
pub(super) async fn get(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let codec = codec(call.text("output-codec"))?;
    let source = guarded(
        &core,
        &call,
        Returns::Blocks,
        core.source(call.is_offline()),
    );
    let arg = first_arg(&mut call).await?;

    let resolved = source.open(&path::parse_arg(&arg)?).await?;
    let encoded = source.decode(resolved.cid, move |block| {
        let mut value = ipld::value(&resolved.cid, &block)?;
        if resolved.cid.codec() == ipld::DAG_PB && codec != ipld::DAG_PB {
            ipld::pb::add_absent_fields(&mut value);
        }
        ipld::encode(codec, path::value_at(&value, &resolved.remainder)?)
            .map_err(read::Error::Decode)
    });
    let encoded = encoded.await?;

    Ok(Reply::Bytes(
        "text/plain",
        None,
        stream::iter([Ok(Bytes::from(encoded))]).boxed(),
    ))
}

#[derive(Serialize)]
struct Put {
    #[serde(rename = "Cid")]
    cid: Link,
}

/// How `dag/put` turns a document into a block.
#[derive(Clone, Copy)]
struct Conversion {
    /// The codecs of the document and of the block.
    input: u64,
    store: u64,
    hash: u64,
    allows_big: bool,
}

impl Conversion {
    fn apply(self, document: &[u8]) -> Result<Block, Error> {
        let value = decode(self.input, document)?;
        let data = ipld::encode_block(self.store, &value)?;
        check_size(self.allows_big, data.len())?;

        let digest = names::natural_length(self.hash, &data)
            .and_then(|length| ipld::hash::digest(self.hash, length, &data))
            .ok_or_else(|| Error::message(names::no_such_hash(self.hash)))?;
        if !names::is_allowed(self.hash) {
            return Err(Error::message(names::INSECURE_HASH));
        }

        Ok(Block {
            cid: Cid::new_v1(self.store, digest),
            data: data.into(),
            is_spare: false,
        })
    }
}

/// Handles the `dag/put` endpoint.
pub(super) async fn put(core: Arc<Core>, call: Call) -> Result<Reply, Failure> {
    let input = codec(call.text("input-codec"))?;
    let store = codec(call.text("store-codec"))?;
    let hash_name = match call.text("hash") {
        "" => core.import.hash_name(),
        name => name,
    };
    let hash = multicodec(hash_name, names::hash_code)?;
    let conversion = Conversion {
        input,
        store,
        hash,
        allows_big: call.flag("allow-big-block"),
    };
    let pins = call.flag("pin");

    let lease = core.repo.leases().acquire(None);
    let source = core.source(true);
    let mut files = call.files()?;

    let rows = async_rows(move |rows| async move {
        let _lease = lease;
        while let Some(data) = next_file(&mut files, HARD_LIMIT).await? {
            let block = compute(data.len(), move || conversion.apply(&data)).await?;
            let repo = source.repo().clone();
            let cid = block.cid;
            blocking(move || Ok(repo.put(&[block])?)).await?;

            if pins {
                let pin = Pin {
                    kind: PinKind::Recursive,
                    name: String::new(),
                };
                pins::pin(&source, cid, pin, Arc::new(Progress::default())).await?;
            }

            core.stored(&[cid]);

            let row = Put {
                cid: Link {
                    cid: cid.to_string(),
                },
            };
            if rows.send(Ok(row)).await.is_err() {
                break;
            }
        }
        Ok(())
    });
    Ok(Reply::many(rows))
}

fn decode(codec: u64, data: &[u8]) -> Result<ipld::Value, Error> {
    // The decoder uses only the codec of the CID, so the hash can be a placeholder.
    let cid = Cid::new_v1(codec, multihash::Multihash::default());
    ipld::check_codec(codec)
        .and_then(|()| ipld::value(&cid, data))
        .map_err(Error::message)
}

#[derive(Serialize)]
struct Resolved {
    #[serde(rename = "Cid")]
    cid: Link,
    #[serde(rename = "RemPath")]
    rem_path: String,
}

/// Handles the `dag/resolve` endpoint.
pub(super) async fn resolve(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let source = core.source(call.is_offline());
    let arg = first_arg(&mut call).await?;

    let resolved = source.resolve(&path::parse_arg(&arg)?).await?;
    let rem_path = resolved
        .remainder
        .iter()
        .map(|segment| format!("/{}", byte_text::printable(segment)))
        .collect();
    Ok(Reply::one(&Resolved {
        cid: Link {
            cid: resolved.cid_text(),
        },
        rem_path,
    }))
}

#[derive(Serialize, Clone, Default)]
struct DagStat {
    #[serde(rename = "Cid")]
    cid: String,
    #[serde(rename = "Size")]
    size: u64,
    #[serde(rename = "NumBlocks")]
    num_blocks: u64,
}

#[derive(Serialize, Clone, Default)]
struct Summary {
    #[serde(rename = "UniqueBlocks", skip_serializing_if = "is_zero")]
    unique_blocks: u64,
    #[serde(rename = "TotalSize", skip_serializing_if = "is_zero")]
    total_size: u64,
    #[serde(rename = "SharedSize", skip_serializing_if = "is_zero")]
    shared_size: u64,
    #[serde(
        rename = "Ratio",
        skip_serializing_if = "is_none",
        serialize_with = "write_ratio"
    )]
    ratio: f32,
    #[serde(rename = "DagStats", skip_serializing_if = "Vec::is_empty")]
    dags: Vec<DagStat>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

fn is_none(number: &f32) -> bool {
    *number == 0.0
}

/// Serializes a whole number without a decimal point, as Go does.
fn write_ratio<S: serde::Serializer>(ratio: &f32, out: S) -> Result<S::Ok, S::Error> {
    if ratio.fract() == 0.0 {
        out.serialize_u64(*ratio as u64)
    } else {
        out.serialize_f32(*ratio)
    }
}

/// Maximum number of blocks and of bytes between two progress lines of `dag/stat`. A line per small
/// block would cost more than the traversal.
const PROGRESS_BLOCKS: u64 = 256;
const PROGRESS_BYTES: u64 = 256 << 10;

/// Interval at which the progress of a fetch is looked at.
const PROGRESS_PAUSE: Duration = Duration::from_millis(50);

/// Fetches the missing blocks of a DAG as a pin does, because counting takes one block at a time.
/// Passes the bytes so far to `report`, and stops if that returns false. An error is left to the
/// count, in which it recurs.
async fn fetch_ahead<F: Future<Output = bool>>(
    source: &Source,
    root: Cid,
    report: impl Fn(u64) -> F,
) -> bool {
    let progress = Progress::default();
    let walk = pins::walk(source, root, Leaves::Trust, FIRST_WANTS, &progress);
    let mut walk = std::pin::pin!(walk);
    let mut reported = (0, 0);

    while tokio::time::timeout(PROGRESS_PAUSE, &mut walk)
        .await
        .is_err()
    {
        let (n_blocks, n_bytes) = progress.get();
        if n_blocks < reported.0 + PROGRESS_BLOCKS && n_bytes < reported.1 + PROGRESS_BYTES {
            continue;
        }

        reported = (n_blocks, n_bytes);
        if !report(n_bytes).await {
            return false;
        }
    }
    true
}

/// Handles the `dag/stat` endpoint.
pub(super) async fn stat(core: Arc<Core>, mut call: Call) -> Result<Reply, Failure> {
    let is_offline = call.is_offline();
    let source = core.source(is_offline);
    let encoder = call.encoder()?;
    let shows_progress = call.flag("progress");
    let args = call.take_args().await?;

    let rows = async_rows(move |rows| async move {
        let mut summary = Summary::default();
        // Unlike the summary's total, this counts a block once for each DAG that has it.
        let mut size_with_repeats = 0u64;
        let mut all = Visited::with_limit(MAX_VISITED);
        for arg in &args {
            let resolved = source.resolve(&path::parse_arg(arg)?).await?;
            if !resolved.remainder.is_empty() {
                let message = "cannot return size for anything other than a DAG with a root CID";
                return Err(Failure::new(message));
            }
            let root = resolved.cid;
            summary.dags.push(DagStat {
                cid: encoder.text(&root),
                ..DagStat::default()
            });

            let report = |n_fetched: u64| {
                let mut line = summary.clone();
                line.total_size += n_fetched;
                let rows = &rows;
                async move { !shows_progress || rows.send(Ok(line)).await.is_ok() }
            };
            if !is_offline && !fetch_ahead(&source, root, report).await {
                return Ok(());
            }

            let mut walk = Distinct::new(source.reader(), MAX_LINK_BYTES);
            let mut next = Some(root);
            let mut n_blocks = 0;
            while let Some(cid) = next {
                let size = walk.descend(cid).await?;
                n_blocks += 1;
                if let Some(dag) = summary.dags.last_mut() {
                    dag.size += size;
                    dag.num_blocks += 1;
                }
                size_with_repeats += size;
                if all.insert(Fingerprint::of(&cid), ())? {
                    summary.total_size += size;
                }

                let has_passed_mark = size_with_repeats % PROGRESS_BYTES < size;
                let is_due = n_blocks % PROGRESS_BLOCKS == 1 || has_passed_mark;
                if shows_progress && is_due && rows.send(Ok(summary.clone())).await.is_err() {
                    return Ok(());
                }
                next = walk.next().await?.map(|link| link.cid);
            }
        }

        summary.unique_blocks = all.n_blocks() as u64;
        summary.shared_size = size_with_repeats - summary.total_size;
        summary.ratio = if summary.total_size == 0 {
            0.0
        } else {
            size_with_repeats as f32 / summary.total_size as f32
        };
        let _ = rows.send(Ok(summary)).await;
        Ok(())
    });
    Ok(Reply::many(rows))
}
