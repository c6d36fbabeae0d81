//! Sorts the lists of members that can only stream all their statuses, in any order.
//!
//! The lists are read at the members' pace, so a slow client makes none of them time out. Rows that
//! do not fit into memory go to an unlinked temporary file.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::task::spawn_blocking;
use cluster_api::{Error, Result};
use cluster_types::sort::{Sorted, Sorter};
use cluster_types::{PeerId, PinInfo};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use net::rpc;
use wire::status_page::Identity;

use super::merge::Pages;
use super::{RowError, Rows};

/// Bytes of rows that are sorted in memory.
const RUN_BYTES: usize = 4 << 20;

/// Bytes of rows that are written or read in one step.
const STEP_BYTES: usize = 128 << 10;

/// Bytes of rows that all untrusted members together may send for one list.
const MAX_UNTRUSTED_BYTES: usize = 1 << 30;

/// The list of one member.
pub(super) struct List {
    pub(super) peer: PeerId,
    pub(super) is_trusted: bool,
    pub(super) max_rows: usize,
    pub(super) rows: Rows,
}

/// The rows of all lists in the order of the pinset, and the members whose lists have ended early.
pub(super) struct Spooled {
    pub(super) pages: Pages,
    pub(super) failures: Vec<(PeerId, RowError)>,
}

/// A row as it is sorted. The key ends with the number of its list.
struct Entry {
    key: Vec<u8>,
    value: Vec<u8>,
}

/// The member of each list, with the fields that are not stored with its rows.
type Senders = Vec<(PeerId, Option<Identity>)>;

/// Reads all lists to their ends.
pub(super) async fn sort(lists: Vec<List>, scratch: &Path) -> Result<Spooled> {
    let mut senders: Senders = lists.iter().map(|list| (list.peer, None)).collect();
    let n_untrusted_bytes = Arc::new(AtomicUsize::new(0));
    let mut rows = stream::SelectAll::new();
    for (index, list) in lists.into_iter().enumerate() {
        let entries = entries(list, index, Arc::clone(&n_untrusted_bytes));
        rows.push(entries.map(move |entry| (index, entry)));
    }

    let mut sorter = Sorter::with_runs(scratch, RUN_BYTES);
    let mut failures = Vec::new();
    let mut step = Vec::new();
    let mut n_step_bytes = 0;
    while let Some((index, row)) = rows.next().await {
        match row {
            Ok((entry, identity)) => {
                senders[index].1 = Some(identity);
                n_step_bytes += entry.value.len();
                step.push(entry);
            }
            Err(cause) => failures.push((senders[index].0, cause)),
        }

        if n_step_bytes >= STEP_BYTES {
            let entries = std::mem::take(&mut step);
            n_step_bytes = 0;
            sorter = blocking(move || push_all(sorter, &entries)).await?;
        }
    }

    let sorted =
        blocking(move || push_all(sorter, &step)?.finish().map_err(Error::internal)).await?;
    let pages = stream::try_unfold((sorted, senders), |(mut sorted, senders)| {
        blocking(move || {
            let rows = read_step(&mut sorted, &senders)?;
            Ok((!rows.is_empty()).then_some((rows, (sorted, senders))))
        })
    });
    Ok(Spooled {
        pages: pages
            .map_err(|cause| RowError::Failed(cause.message))
            .boxed(),
        failures,
    })
}

/// Encodes the rows of one list, and ends it with an error if it exceeds its limits.
fn entries(
    list: List,
    index: usize,
    n_untrusted_bytes: Arc<AtomicUsize>,
) -> stream::BoxStream<'static, Result<(Entry, Identity), RowError>> {
    let mut n_rows = 0;
    let encode = move |mut row: PinInfo| {
        let identity = Identity::take(&mut row.short);
        let mut key = wire::key::of_cid(&row.cid).into_bytes();
        key.extend((index as u32).to_be_bytes());
        let value = wire::status::encode(&row);

        n_rows += 1;
        if n_rows > list.max_rows {
            return future::err(RowError::failed(rpc::Error::TooMuch("rows", list.max_rows)));
        }
        if !list.is_trusted
            && n_untrusted_bytes.fetch_add(value.len(), Ordering::Relaxed) > MAX_UNTRUSTED_BYTES
        {
            return future::err(RowError::failed(rpc::Error::TooMuch(
                "bytes",
                MAX_UNTRUSTED_BYTES,
            )));
        }
        future::ok((Entry { key, value }, identity))
    };

    let until_error = stream::try_unfold(list.rows.and_then(encode), |mut entries| async move {
        Ok(entries.try_next().await?.map(|entry| (entry, entries)))
    });
    until_error.boxed()
}

fn push_all(mut sorter: Sorter, entries: &[Entry]) -> Result<Sorter> {
    for entry in entries {
        sorter
            .push(&entry.key, &entry.value)
            .map_err(Error::internal)?;
    }
    Ok(sorter)
}

fn read_step(sorted: &mut Sorted, senders: &Senders) -> Result<Vec<PinInfo>> {
    let mut rows = Vec::new();
    let mut n_bytes = 0;
    while n_bytes < STEP_BYTES
        && let Some((key, value)) = sorted.next().map_err(Error::internal)?
    {
        let index = key.last_chunk().map(|index| u32::from_be_bytes(*index));
        let Some((peer, Some(identity))) = index.and_then(|at| senders.get(at as usize)) else {
            return Err(Error::internal("the temporary file of a list is damaged"));
        };

        let mut row = wire::status::decode(value, *peer).map_err(Error::internal)?;
        identity.restore(&mut row.short);
        n_bytes += value.len() + identity.n_bytes();
        rows.push(row);
    }
    Ok(rows)
}

async fn blocking<R: Send + 'static>(
    job: impl FnOnce() -> Result<R> + Send + 'static,
) -> Result<R> {
    spawn_blocking(job).await.map_err(Error::internal)?
}
