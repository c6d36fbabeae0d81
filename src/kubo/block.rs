//! Writes a stream of blocks to the daemon.
//!
//! The first blocks go to `block/put`, as in the Go implementation: each block is one multipart
//! part, and confirmations are read while the upload continues. The rest of a large stream goes to
//! `dag/import` as a CAR file without roots, which Kubo stores two to three times as fast because
//! it writes in batches.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::observe::metrics;
use cluster_types::{Block, Cid, parse_cid};
use http::HeaderValue;
use ipld::names::{codec_name, hash_name};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::{debug, error, warn};

use super::json::{self, Documents, Text};
use super::request::Limit;
use super::upload::{Format, Outgoing, Upload, UploadState, form_content_type};
use super::{Client, Error};

/// The request that stores a CAR file without pinning it. Unlike one that pins, it does not need
/// the daemon's GC lock.
const IMPORT_PATH: &str = "dag/import?allow-big-block=true&pin-roots=false&stats=true";

/// A stream changes to `dag/import` after this many bytes or blocks. Below that, the extra requests
/// cost more than they save.
const MAX_PUT_BYTES: usize = 1 << 20;
const MAX_PUT_BLOCKS: usize = 64;

/// Size of the largest block that is sent to `dag/import`. Kubo accepts CAR sections of 8 MiB,
/// including the CID.
const MAX_IMPORTED_BYTES: usize = (8 << 20) - 128;

json::object! {
    /// The totals at the end of a `dag/import` response.
    ImportStats {
        n_blocks: u64 = "BlockCount",
    }
}

json::object! {
    /// One line of a `block/put` or `dag/import` response.
    UploadLine {
        key: Text<'a> = "Key",
        stats: Option<ImportStats<'a>> = "Stats",
        message: Text<'a> = "Message",
    }
}

impl Client {
    /// Stores blocks in the daemon as they arrive. All of them must use the same hash function.
    /// Succeeds once the daemon has confirmed every block. There is no overall deadline, but the
    /// upload fails if the daemon neither reads nor sends anything for `ipfs_request_timeout`.
    pub async fn block_stream(&self, mut blocks: mpsc::Receiver<Vec<Block>>) -> Result<(), Error> {
        let _event = self.event_at_end();

        let first = blocks.recv().await.ok_or(Error::NoBlocks)?;
        let mut n_blocks = first.len();
        let mut n_bytes = size_of_batch(&first);

        let (tx, rx) = mpsc::channel(1);
        let feed = async {
            let tx = tx;
            let mut is_probed = false;
            while let Some(batch) = blocks.recv().await {
                n_blocks += batch.len();
                n_bytes += size_of_batch(&batch);

                let is_large = n_blocks > MAX_PUT_BLOCKS || n_bytes > MAX_PUT_BYTES;
                if is_large && !is_probed {
                    is_probed = true;
                    if self.can_import().await {
                        return Ok(Some(batch));
                    }
                }

                if tx.send(batch).await.is_err() {
                    break;
                }
            }
            Ok(None)
        };

        metrics::BLOCKS_PUT.inc();
        let result = match tokio::try_join!(self.upload(Format::Parts, first, rx), feed) {
            Ok(((), Some(next))) => Box::pin(self.import_rest(next, blocks)).await,
            result => result.map(drop),
        };
        result.inspect_err(|_| metrics::BLOCKS_PUT_ERRORS.inc())
    }

    /// Like [`Self::block_stream`], for blocks that nothing else protects. The embedded node gets
    /// them in one request, because it collects no block of a request that is still running.
    pub async fn unpinned_block_stream(
        &self,
        mut blocks: mpsc::Receiver<Vec<Block>>,
    ) -> Result<(), Error> {
        if !self.is_embedded() {
            return self.block_stream(blocks).await;
        }

        let _event = self.event_at_end();
        let first = blocks.recv().await.ok_or(Error::NoBlocks)?;
        metrics::BLOCKS_PUT.inc();
        let result = Box::pin(self.import_rest(first, blocks)).await;
        result.inspect_err(|_| metrics::BLOCKS_PUT_ERRORS.inc())
    }

    /// Stores blocks that use the same hash function, with one `block/put` request.
    pub async fn put_blocks(&self, blocks: Vec<Block>) -> Result<(), Error> {
        let _event = self.event_at_end();
        let no_more = mpsc::channel(1).1;
        metrics::BLOCKS_PUT.inc();
        self.upload(Format::Parts, blocks, no_more)
            .await
            .inspect_err(|_| metrics::BLOCKS_PUT_ERRORS.inc())
    }

    /// Returns whether the daemon imports an empty CAR file. An old Kubo, or a reverse proxy in
    /// front of it, may not.
    async fn can_import(&self) -> bool {
        if self.is_cluster() {
            return false;
        }

        let no_blocks = mpsc::channel(1).1;
        let probed = Box::pin(self.upload(Format::Car, Vec::new(), no_blocks)).await;
        probed
            .inspect_err(|cause| debug!(target: "ipfshttp", "all blocks go to block/put: {cause}"))
            .is_ok()
    }

    /// Stores `first` and the remaining blocks with `dag/import`, except those that are too large
    /// for it.
    async fn import_rest(
        &self,
        first: Vec<Block>,
        mut rest: mpsc::Receiver<Vec<Block>>,
    ) -> Result<(), Error> {
        let (tx, rx) = mpsc::channel(1);

        let feed = async move {
            let mut next = Some(first);
            while let Some(batch) = next {
                let has_large_block = batch
                    .iter()
                    .any(|block| block.data.len() > MAX_IMPORTED_BYTES);
                if has_large_block {
                    let no_more = mpsc::channel(1).1;
                    self.upload(Format::Parts, batch, no_more).await?;
                } else if tx.send(batch).await.is_err() {
                    break;
                }
                next = rest.recv().await;
            }
            Ok(())
        };

        tokio::try_join!(self.upload(Format::Car, Vec::new(), rx), feed).map(drop)
    }

    /// Sends `first` and every batch from `rest` in one request.
    async fn upload(
        &self,
        format: Format,
        first: Vec<Block>,
        rest: mpsc::Receiver<Vec<Block>>,
    ) -> Result<(), Error> {
        // The embedded node makes no new CID with SHAKE-128, but takes back what it has stored.
        let is_legacy = |block: &Block| block.cid.hash().code() == ipld::names::SHAKE_128;
        let format = if self.is_embedded() && first.first().is_some_and(is_legacy) {
            Format::Car
        } else {
            format
        };

        let timeout = self.inner.options.ipfs_request_timeout;
        let result = self.upload_within(timeout, format, first, rest).await;
        if result.is_err() {
            self.inner.n_failed_uploads.fetch_add(1, Ordering::Relaxed);
        }
        result
    }

    /// Like [`Self::upload`]. The daemon may take nothing for `timeout`, or for ever if that is
    /// zero.
    pub(super) async fn upload_within(
        &self,
        timeout: Duration,
        format: Format,
        first: Vec<Block>,
        rest: mpsc::Receiver<Vec<Block>>,
    ) -> Result<(), Error> {
        let path = match format {
            Format::Parts => put_path(&first.first().ok_or(Error::NoBlocks)?.cid)?,
            Format::Car => IMPORT_PATH.to_owned(),
        };

        let upload = Upload::new(format, rest, first);
        let content_type = form_content_type(&upload.boundary)?;
        let sent = Arc::clone(&upload.sent);
        let body = Outgoing::Blocks(Box::new(upload));

        tokio::select! {
            biased;
            result = self.put(&path, content_type, body, &sent) => result,
            () = stalled(&sent, timeout) => Err(Error::Reply(format!(
                "{}: the daemon took nothing for {} seconds",
                format.command(),
                timeout.as_secs_f64()
            ))),
        }
    }

    async fn put(
        &self,
        path: &str,
        content_type: HeaderValue,
        body: Outgoing,
        sent: &Mutex<UploadState>,
    ) -> Result<(), Error> {
        let mut reply = self
            .inner
            .daemon
            .post(path, Some(content_type), body, Limit::NONE)
            .await?;

        let mut documents = Documents::default();
        let mut unexpected_cid = None;
        while let Some(chunk) = reply.chunk().await? {
            sent.lock().active_at = Instant::now();

            let mut failure = None;
            let read = documents.feed(&chunk, |lines| {
                while let Some(line) = lines.next::<UploadLine<'_>>()? {
                    if !line.message.0.is_empty() {
                        failure = Some(line.message.0.into_owned());
                        break;
                    }
                    if let Some(stats) = line.stats {
                        sent.lock().confirm_total(stats.n_blocks);
                        continue;
                    }

                    let key = parse_cid(&line.key.0).map_err(Error::reply)?;
                    if let Err(cause) = confirm_block(sent, &key) {
                        unexpected_cid = Some(cause);
                    }
                }
                Ok(())
            });

            read.inspect_err(|cause| error!(target: "ipfshttp", "{cause}"))?;
            if let Some(message) = failure {
                return Err(reply.failure(message));
            }
        }

        documents.finish()?;
        if let Some(cause) = unexpected_cid {
            return Err(cause);
        }
        sent.lock().check_complete()
    }
}

/// Records the daemon's confirmation of one block. Fails if no such block was sent.
fn confirm_block(sent: &Mutex<UploadState>, key: &Cid) -> Result<(), Error> {
    debug!(target: "ipfshttp", "response block: {key}");
    if sent.lock().confirm(key) {
        return Ok(());
    }

    let text =
        format!("blockPut response CID ({key}) does not match the multihash of any blocks sent");
    warn!(target: "ipfshttp", "{text}");
    Err(Error::Reply(text))
}

fn size_of_batch(batch: &[Block]) -> usize {
    batch.iter().map(|block| block.data.len()).sum()
}

/// Resolves when the upload has waited for the daemon for `timeout`. Time spent waiting for the
/// caller's next block does not count. A zero timeout never expires.
async fn stalled(sent: &Mutex<UploadState>, timeout: Duration) {
    if timeout.is_zero() {
        return std::future::pending().await;
    }

    loop {
        let ends_at = {
            let mut sent = sent.lock();
            if sent.is_starved {
                sent.active_at = Instant::now();
            }
            sent.active_at.checked_add(timeout)
        };
        let Some(ends_at) = ends_at else {
            return std::future::pending().await;
        };

        if ends_at <= Instant::now() {
            return;
        }
        tokio::time::sleep_until(ends_at).await;
    }
}

/// Returns the path of a `block/put` request. It sets the codec, hash function and digest length
/// for all blocks that the request uploads.
fn put_path(cid: &Cid) -> Result<String, Error> {
    let hash = cid.hash();
    // An unknown codec is formatted as Go prints it, and the daemon then rejects the request.
    let codec =
        codec_name(cid.codec()).map_or_else(|| format!("Code%28{}%29", cid.codec()), str::to_owned);
    let kind = hash_name(hash.code()).ok_or_else(|| {
        Error::Argument(format!(
            "cannot find name for the blocks' Multihash type: {:x}",
            hash.code()
        ))
    })?;
    let length = hash.size();

    Ok(format!(
        "block/put?allow-big-block=true&cid-codec={codec}&mhlen={length}&mhtype={kind}&pin=false"
    ))
}

#[cfg(test)]
mod tests {
    use multihash::Multihash;

    use super::*;

    #[test]
    fn put_path_uses_codec_and_hash_of_first_block() {
        for (cid, expected) in [
            (
                "QmV4STRyo1dygxGhZcr877TQ1M9AZuXhfm6HrXjxW1TYNP",
                "cid-codec=dag-pb&mhlen=32&mhtype=sha2-256",
            ),
            (
                "bafkreic5vdzd33hts6yt6t2vw35yuymtmi4l7yeo3hmqcezjoty35tgelq",
                "cid-codec=raw&mhlen=32&mhtype=sha2-256",
            ),
        ] {
            let path = put_path(&cid.parse().unwrap()).unwrap();
            assert_eq!(
                path,
                format!("block/put?allow-big-block=true&{expected}&pin=false")
            );
        }
        let blake = Multihash::<64>::wrap(0xb220, &[7; 32]).unwrap();
        assert!(
            put_path(&Cid::new_v1(0x71, blake))
                .unwrap()
                .contains("cid-codec=dag-cbor&mhlen=32&mhtype=blake2b-256")
        );
        let unknown = Multihash::<64>::wrap(0x7777, &[7; 32]).unwrap();
        let failure = put_path(&Cid::new_v1(0x71, unknown)).unwrap_err();
        assert_eq!(
            failure.to_string(),
            "cannot find name for the blocks' Multihash type: 7777"
        );
        let unnamed = put_path(&Cid::new_v1(0x3f_ffff, blake)).unwrap();
        assert!(
            unnamed.contains("cid-codec=Code%284194303%29&"),
            "{unnamed}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn upload_times_out_only_while_waiting_for_daemon() {
        let timeout = Duration::from_secs(20);
        let sent = Mutex::new(UploadState::new(Format::Parts));
        let began = Instant::now();
        sent.lock().is_starved = true;
        let waits_for_blocks = tokio::time::timeout(10 * timeout, stalled(&sent, timeout)).await;
        assert!(
            waits_for_blocks.is_err(),
            "waiting for the source must not count as a stall"
        );
        sent.lock().is_starved = false;
        stalled(&sent, timeout).await;
        assert!(began.elapsed() <= 11 * timeout);
    }
}
