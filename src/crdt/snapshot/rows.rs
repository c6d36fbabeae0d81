//! Downloads the entries of a snapshot. If the connection breaks, the transfer resumes after the
//! last key.

use std::collections::VecDeque;

use cluster_types::PeerId;
use tokio::time::sleep;
use tracing::warn;

use super::client::{Failure, INITIAL_BACKOFF, SnapshotClient};
use super::install::InstallStep;
use super::progress::Progress;
use super::response::Response;
use crate::protocol::set_pb::{Entry, Frame, Request};
use crate::transfer_error::{BadResponse, TransferError};

/// The whole set is downloaded if the local one has fewer keys than this, or than 1/N of the
/// server's.
const MIN_KEYS: u64 = 1000;
const FEW_KEYS_DIVISOR: u64 = 64;

/// Maximum number of key ranges in one request.
pub(super) const MAX_RANGES: usize = 4096;

/// Maximum number of consecutive retries without progress when the transfer of entries fails.
const MAX_FAILURES: u32 = 5;

impl SnapshotClient {
    /// Returns the key ranges that differ from those of `peer`. If few keys are stored locally,
    /// returns one range that covers all keys.
    async fn differing_ranges(
        &self,
        peer: PeerId,
        n_remote_keys: u64,
    ) -> Result<Vec<String>, TransferError> {
        let n_keys = self.n_keys()?;
        let has_few = n_keys < MIN_KEYS.max(n_remote_keys / FEW_KEYS_DIVISOR);
        if has_few && n_keys <= n_remote_keys / 2 {
            return Ok(vec![String::new()]);
        }
        self.differing_prefixes(peer).await
    }

    /// Transfers the entries of all differing ranges, and resumes after connection failures.
    pub(super) async fn transfer_rows(
        &self,
        peer: PeerId,
        n_remote_keys: u64,
    ) -> Result<(), Failure> {
        let ranges = self.differing_ranges(peer, n_remote_keys).await?;
        let n_expected = (ranges == [""]).then_some(n_remote_keys);
        let mut progress = Progress::new(peer, "pins", n_expected);
        let mut rest = RemainingRanges {
            ranges: ranges.into(),
            after: String::new(),
        };

        let mut n_failures = 0;
        loop {
            let before = rest.clone();
            match self.request_rows(peer, &mut rest, &mut progress).await {
                Ok(()) => return Ok(()),
                Err(Failure::Transfer(cause))
                    if n_failures < MAX_FAILURES && self.trust.is_trusted(&peer) =>
                {
                    n_failures = if rest == before { n_failures + 1 } else { 1 };
                    warn!(
                        target: "crdt",
                        "the snapshot transfer from {peer} was interrupted and will resume: {cause}"
                    );
                    sleep(INITIAL_BACKOFF * n_failures).await;
                }
                Err(failure) => return Err(failure),
            }
        }
    }

    async fn request_rows(
        &self,
        peer: PeerId,
        rest: &mut RemainingRanges,
        progress: &mut Progress,
    ) -> Result<(), Failure> {
        while !rest.ranges.is_empty() {
            let ranges = rest.ranges.iter().take(MAX_RANGES).cloned().collect();
            let request = Request::Rows {
                ranges,
                after: rest.after.clone(),
            };
            let mut response = Response::of(&self.network, peer, &request).await?;

            let mut frame = response.next().await;
            loop {
                let (rows, is_partial) = match frame? {
                    (Frame::Rows(rows), is_partial) => (rows, is_partial),
                    (Frame::End, _) => break,
                    (other, _) => return Err(BadResponse::unexpected(other, "rows").into()),
                };

                if !is_partial {
                    progress.add(rows.len());
                }

                // The next snapshot message is downloaded while the current one is written to the
                // database.
                let next = async { Ok(response.next().await) };
                ((), frame) = tokio::try_join!(self.submit_page(rows, is_partial, rest), next)?;
            }
        }
        Ok(())
    }

    /// Validates one snapshot message with entries and has it written to the database. An empty
    /// message ends the current key range. If `is_partial` is set, the message holds only some
    /// versions of a key, and the others follow.
    async fn submit_page(
        &self,
        rows: Vec<Entry>,
        is_partial: bool,
        rest: &mut RemainingRanges,
    ) -> Result<(), Failure> {
        let Some(range) = rest.ranges.front().cloned() else {
            return Err(BadResponse::TooManyRanges.into());
        };
        let is_in_order = rows.is_sorted_by(|a, b| a.key < b.key);
        let is_of_range = rows
            .iter()
            .all(|row| row.key.starts_with(&range) && row.key > rest.after);
        if !is_in_order || !is_of_range {
            let after = rest.after.clone();
            return Err(BadResponse::WrongKeys { range, after }.into());
        }

        if is_partial {
            for entry in rows {
                self.installer.submit(InstallStep::Adds(entry)).await?;
            }
            return Ok(());
        }

        let to = rows.last().map(|last| last.key.clone());
        let after = rest.after.clone();
        self.installer
            .submit(InstallStep::Rows {
                range,
                after,
                to: to.clone(),
                rows,
            })
            .await?;

        match to {
            Some(last) => rest.after = last,
            None => {
                rest.ranges.pop_front();
                rest.after.clear();
            }
        }
        Ok(())
    }
}

/// The key ranges that have not been transferred completely.
#[derive(Debug, Clone, PartialEq, Eq)]
struct RemainingRanges {
    ranges: VecDeque<String>,
    /// The last installed key in the first remaining range. An interrupted transfer resumes after
    /// this key.
    after: String,
}
