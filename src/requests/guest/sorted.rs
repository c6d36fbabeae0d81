//! A token's whole list in any order. No index has the names and times of claims, so each page of a
//! query reads all of the token's pins. This reads and sorts them once.

use base::task::spawn_blocking;
use cluster_api::listing::in_batches;
use cluster_api::{ClusterApi as _, Error, Files as _, Items, Result};
use cluster_types::sort::{Sorted, Sorter};
use cluster_types::{Cid, FilePin, FileQuery, MAX_COUNTED_PINS, MAX_PAGE_EXCESS_BYTES, Pin};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::Guest;

/// Bytes of sort keys that are sorted in memory.
const RUN_BYTES: usize = 2 << 20;

/// A pin as it is sorted.
struct Row {
    key: Vec<u8>,
    /// The excess bytes of the pin, and its CID.
    value: Vec<u8>,
}

impl Guest {
    pub(super) fn sorted_pages(&self, query: FileQuery) -> Items<Vec<FilePin>> {
        let this = self.clone();
        let pages = async move {
            let sorted = this.sort(&query).await?;
            Ok::<_, Error>(stream::try_unfold(sorted, move |sorted| {
                this.clone().next_page(sorted, query.clone())
            }))
        };
        stream::once(pages).try_flatten().boxed()
    }

    async fn sort(&self, query: &FileQuery) -> Result<Sorted> {
        let position = query.pins.position().map_err(Error::bad_request)?;
        let start = position.map(|place| directed(place, query));

        let mut sorter = Sorter::with_runs(&self.0.peer.scratch, RUN_BYTES);
        let mut batches = in_batches(self.allocations(query.pins.types));
        while let Some(pins) = batches.try_next().await? {
            let rows = pins.iter().filter_map(|pin| Row::of(pin, query));
            let rows = rows.filter(|row| Some(&row.key) > start.as_ref());
            let rows: Vec<Row> = rows.collect();
            sorter = blocking(move || push_all(sorter, &rows)).await?;
        }

        blocking(move || sorter.finish().map_err(Error::internal)).await
    }

    async fn next_page(
        self,
        mut sorted: Sorted,
        query: FileQuery,
    ) -> Result<Option<(Vec<FilePin>, Sorted)>> {
        let (cids, sorted) = blocking(move || Ok((next_cids(&mut sorted)?, sorted))).await?;
        if cids.is_empty() {
            return Ok(None);
        }

        let mut page = self.files_of(cids).await?;
        page.retain(|found| query.matches(&found.pin, &found.file));
        Ok(Some((page, sorted)))
    }
}

impl Row {
    /// Returns `None` if the pin lacks the sorted field.
    fn of(pin: &Pin, query: &FileQuery) -> Option<Self> {
        let place = query.pins.order().place(pin)?;
        let n_excess_bytes = pin.excess_bytes() as u64;
        Some(Self {
            key: directed(place, query),
            value: [&n_excess_bytes.to_be_bytes(), &pin.cid.to_bytes()[..]].concat(),
        })
    }
}

/// Turns a sort key into one whose ascending order is that of the query.
fn directed(mut place: Vec<u8>, query: &FileQuery) -> Vec<u8> {
    if query.pins.is_descending {
        for byte in &mut place {
            *byte = !*byte;
        }
    }
    place
}

/// Performs blocking I/O.
fn push_all(mut sorter: Sorter, rows: &[Row]) -> Result<Sorter> {
    for row in rows {
        sorter.push(&row.key, &row.value).map_err(Error::internal)?;
    }
    Ok(sorter)
}

/// Returns the CIDs of the next page. Performs blocking I/O.
fn next_cids(sorted: &mut Sorted) -> Result<Vec<Cid>> {
    let mut cids = Vec::new();
    let mut n_excess_bytes = 0;
    while cids.len() < MAX_COUNTED_PINS
        && n_excess_bytes < MAX_PAGE_EXCESS_BYTES as u64
        && let Some((_, value)) = sorted.next().map_err(Error::internal)?
    {
        let damaged = || Error::internal("the temporary file of a list is damaged");
        let (excess, cid) = value.split_first_chunk().ok_or_else(damaged)?;
        n_excess_bytes += u64::from_be_bytes(*excess);
        cids.push(Cid::try_from(cid).map_err(|_| damaged())?);
    }
    Ok(cids)
}

async fn blocking<R: Send + 'static>(
    job: impl FnOnce() -> Result<R> + Send + 'static,
) -> Result<R> {
    spawn_blocking(job).await.map_err(Error::internal)?
}
