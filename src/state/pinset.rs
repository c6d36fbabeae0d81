//! Read access to the pinset: point lookups, pages, streams, queries and snapshots.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use cluster_types::go::time::Time;
use cluster_types::sort::{Sorted, Sorter};
use cluster_types::{
    Cid, FileQuery, MAX_PAGE_EXCESS_BYTES, MAX_PAGE_PINS, Page, Pin, PinQuery, PinType, PinTypes,
};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt as _};
use store::kv::{continue_if, read};
use store::{KvRead, Reads, Table};
use tokio_util::sync::CancellationToken;
use tracing::{error, warn};
use wire::{key, pin_pb};

use super::census::Census;
use super::{Error, index};

/// Number of pins per page of a stream. A page takes a few hundred microseconds to read, and a
/// stream buffers two.
const PAGE_PINS: usize = 512;

/// A page of a stream ends early once its pins have this many [excess bytes](Pin::excess_bytes).
const PAGE_EXCESS_BYTES: usize = 512 << 10;

/// Maximum number of scans, each of limited work, that are run to fill one result page. This is
/// enough for a substring search over ten million names.
const MAX_SCANS: usize = 24;

/// If more pins than this have a metadata key, they are found by a scan instead of the index.
const MAX_KEYED_PINS: usize = 16_384;

/// Maximum number of faulty pins that a snapshot or the log names.
const MAX_NAMED_PINS: usize = 20;

/// A cheap handle that always reads the current state of the local pinset.
#[derive(Clone)]
pub struct Pinset {
    source: Arc<dyn Reads>,
}

/// A pin and its stored encoding, which is the expected value in a compare-and-swap.
#[derive(Debug, Clone)]
pub struct Stored {
    /// The decoded pin.
    pub pin: Pin,
    /// The pin's encoding in the database.
    pub bytes: Vec<u8>,
}

/// A copy of the pinset at one point in time.
pub struct Snapshot {
    rows: Sorted,
    n_unreadable: u64,
    /// The first few CIDs of the pins that cannot be read.
    unreadable: Vec<Cid>,
}

impl Snapshot {
    /// The number of stored pins that are left out because they cannot be read.
    pub const fn n_unreadable(&self) -> u64 {
        self.n_unreadable
    }

    /// Returns some of the pins that are left out because they cannot be read.
    pub fn unreadable(&self) -> &[Cid] {
        &self.unreadable
    }

    /// Returns the next pin in key order. Performs blocking I/O.
    pub fn next_pin(&mut self) -> Result<Option<Pin>, Error> {
        let changed = || Error::Aborted("the temporary copy of the pinset is damaged".to_owned());
        self.rows
            .next()?
            .map(|(key, value)| read_pin(key, value).ok_or_else(changed))
            .transpose()
    }
}

/// The position in the pinset at which a page ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor(Vec<u8>);

impl Cursor {
    /// Creates a cursor that resumes after the given pinset key.
    pub fn from_bytes(key: Vec<u8>) -> Self {
        Self(key)
    }

    /// Creates a cursor from the position of a query that is sorted by CID.
    pub fn at_position(position: &[u8]) -> Self {
        Self([b"/", position.get(1..).unwrap_or_default()].concat())
    }

    /// Returns the cursor's pinset key, so that the position can be persisted.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl Pinset {
    /// Creates a handle to the pinset in [`Table::Values`] of `source`.
    pub fn new(source: Arc<dyn Reads>) -> Self {
        Self { source }
    }

    /// Looks up a pin by CID. Takes microseconds.
    pub fn get(&self, cid: &Cid) -> Result<Option<Pin>, Error> {
        self.read(cid, |pin, _| pin)
    }

    /// Like [`Pinset::get`], but also returns the stored bytes that
    /// [`crate::consensus::Consensus::replace`] compares.
    pub fn stored(&self, cid: &Cid) -> Result<Option<Stored>, Error> {
        self.read(cid, |pin, bytes| Stored {
            pin,
            bytes: bytes.to_vec(),
        })
    }

    /// Returns whether the CID is pinned, or is in the log of removed pins.
    pub fn is_known(&self, cid: &Cid) -> Result<bool, Error> {
        if self.contains(cid)? {
            return Ok(true);
        }

        read(&*self.source, |view| {
            Ok(crate::removed::get(view, cid)?.is_some())
        })
    }

    /// Returns the size that the root block of a CID states, if this peer has learned it.
    #[doc(hidden)]
    pub fn stated_size(&self, cid: &Cid) -> Result<Option<u64>, Error> {
        read(&*self.source, |view| {
            Ok(crate::files::get(view, cid)?.into_info().dag_size)
        })
    }

    fn read<R>(&self, cid: &Cid, make: impl FnOnce(Pin, &[u8]) -> R) -> Result<Option<R>, Error> {
        read(&*self.source, |view| {
            let Some(value) = view.get(Table::Values, key::of_cid(cid).as_bytes())? else {
                return Ok(None);
            };

            match pin_pb::decode_as(*cid, value) {
                Ok(pin) => Ok(Some(make(pin, value))),
                Err(cause) => Err(Error::Pin {
                    cid: Box::new(*cid),
                    cause,
                }),
            }
        })
    }

    /// Returns the stored size of a pin without decoding it, or 0 if the CID is not pinned.
    #[doc(hidden)]
    pub fn stored_len(&self, cid: &Cid) -> Result<usize, Error> {
        read(&*self.source, |view| {
            let value = view.get(Table::Values, key::of_cid(cid).as_bytes())?;
            Ok(value.map_or(0, <[u8]>::len))
        })
    }

    /// Whether a CID is part of the pinset. Takes microseconds.
    pub fn contains(&self, cid: &Cid) -> Result<bool, Error> {
        read(&*self.source, |view| {
            Ok(view.has(Table::Values, key::of_cid(cid).as_bytes())?)
        })
    }

    /// Returns the number of pins, in constant time.
    pub fn len(&self) -> Result<u64, Error> {
        read(&*self.source, |view| Ok(view.len(Table::Values)?))
    }

    /// Whether the pinset has no pins.
    pub fn is_empty(&self) -> Result<bool, Error> {
        Ok(self.len()? == 0)
    }

    /// Returns up to `limit` pins after a cursor, and the next cursor, which is `None` at the end.
    /// A page of large pins is shorter. Performs blocking I/O.
    pub fn page(
        &self,
        after: Option<Cursor>,
        limit: usize,
    ) -> Result<(Vec<Pin>, Option<Cursor>), Error> {
        let mut pins = Vec::with_capacity(limit.min(PAGE_PINS));
        let mut last = None;
        let mut n_excess_bytes = 0;

        read(&*self.source, |view| {
            let after = after.as_ref().map(|cursor| cursor.0.as_slice());
            view.scan(Table::Values, b"", after, &mut |key, value| {
                if let Some(pin) = read_pin(key, value) {
                    n_excess_bytes += pin.excess_bytes();
                    pins.push(pin);
                }

                if pins.len() < limit && n_excess_bytes < PAGE_EXCESS_BYTES {
                    return ControlFlow::Continue(());
                }
                last = Some(Cursor(key.to_vec()));
                ControlFlow::Break(())
            })?;
            Ok::<_, Error>(())
        })?;

        Ok((pins, last))
    }

    /// Copies all pins in one read transaction, spilling to an unlinked file in the directory
    /// `scratch` if necessary. Performs blocking I/O.
    pub fn snapshot(
        &self,
        scratch: &Path,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Snapshot, Error> {
        let mut rows = Sorter::new(scratch);
        let mut n_unreadable = 0;
        let mut unreadable = Vec::new();
        let mut outcome = Ok(());

        read(&*self.source, |view| {
            view.scan(Table::Values, b"", None, &mut |key, value| {
                if is_cancelled() {
                    outcome = Err(Error::Aborted("the client has left".to_owned()));
                } else if read_pin(key, value).is_some() {
                    outcome = rows.push(key, value).map_err(Error::from);
                } else {
                    n_unreadable += 1;
                    unreadable.extend(key::to_cid(key));
                    unreadable.truncate(MAX_NAMED_PINS);
                }

                continue_if(outcome.is_ok())
            })
        })?;

        outcome?;
        Ok(Snapshot {
            rows: rows.finish()?,
            n_unreadable,
            unreadable,
        })
    }

    /// Returns one page of a query, or `None` if the query needs the index and the index is not
    /// ready. Performs blocking I/O.
    pub fn find(&self, query: &PinQuery) -> Result<Option<Page<Pin>>, Error> {
        self.find_files(query.clone().into())
    }

    /// Like [`Pinset::find`], with conditions on the size, kind and file name.
    pub fn find_files(&self, query: FileQuery) -> Result<Option<Page<Pin>>, Error> {
        self.find_files_until(query, &CancellationToken::new())
    }

    /// Like [`Pinset::find_files`], but starts no further scan once `stop` is cancelled. The page
    /// is then short, and has a cursor.
    pub fn find_files_until(
        &self,
        mut query: FileQuery,
        stop: &CancellationToken,
    ) -> Result<Option<Page<Pin>>, Error> {
        let limit = query.pins.limit.unwrap_or(MAX_PAGE_PINS);
        let mut items = Vec::new();

        for n_scans in 1..=MAX_SCANS {
            query.pins.limit = Some(limit - items.len());
            // If the first scan did not fill the page, matches are probably rare enough to sort in
            // memory.
            let expects_few = n_scans == 2;
            let Some(page) = self.scan_once(&query, expects_few)? else {
                return Ok(None);
            };

            items.extend(page.items);
            let n_excess_bytes: usize = items.iter().map(Pin::excess_bytes).sum();
            let has_space = items.len() < limit && n_excess_bytes < MAX_PAGE_EXCESS_BYTES;
            let may_go_on = n_scans < MAX_SCANS && !stop.is_cancelled();
            match page.next {
                Some(next) if has_space && may_go_on => query.pins.cursor = next,
                next => return Ok(Some(Page { items, next })),
            }
        }
        Ok(None)
    }

    /// Runs one bounded scan for a query. With `expects_few`, it first tries to sort all matches of
    /// a name substring in memory.
    fn scan_once(&self, query: &FileQuery, expects_few: bool) -> Result<Option<Page<Pin>>, Error> {
        read(&*self.source, |view| {
            let criteria = index::Criteria { view, query };
            if expects_few && let Some(page) = index::by_name_substring(view, &criteria)? {
                return Ok(Some(page));
            }

            index::find(view, &criteria)
        })
    }

    /// Returns all pins with a metadata key that starts with `prefix`, from one snapshot. Returns
    /// `None` if the index is not ready. Performs blocking I/O.
    pub fn with_key_prefix(&self, prefix: &str) -> Result<Option<Vec<Pin>>, Error> {
        read(&*self.source, |view| index::by_key_prefix(view, prefix))
    }

    /// Streams pages in key order that include all pins after a cursor with a metadata key. They
    /// may have other pins too.
    pub fn pages_with_key(
        &self,
        key: String,
        after: Option<Cursor>,
    ) -> BoxStream<'static, Result<Vec<Pin>, Error>> {
        let pinset = self.clone();
        let start = after.clone().map(|cursor| cursor.0).unwrap_or_default();

        let pages = async move {
            let found = pinset.in_snapshot(move |view| {
                index::KeyedPins::find(view, &key, &start, MAX_KEYED_PINS)
            });
            let Some(keyed) = found.await? else {
                return Ok::<_, Error>(pinset.pages_after(after));
            };

            let next_page = move |keyed| pinset.in_snapshot(|view| load_page(view, keyed));
            Ok(stream::try_unfold(keyed, next_page).boxed())
        };
        stream::once(pages).try_flatten().boxed()
    }

    /// Counts the pins that are not [internal](Pin::is_internal), without reading them. Returns
    /// `None` if the index is not ready.
    pub async fn count_user_pins(&self) -> Result<Option<u64>, Error> {
        self.in_snapshot(index::count_user_pins).await
    }

    /// Returns the number of pins of each allocation that need replicas at `now`. Performs blocking
    /// I/O.
    pub fn census(&self, now: Time) -> Result<Census, Error> {
        read(&*self.source, |view| Census::read(view, now))
    }

    /// Runs a read transaction on a blocking thread.
    fn in_snapshot<R: Send + 'static>(
        &self,
        job: impl FnOnce(&dyn KvRead) -> Result<R, Error> + Send + 'static,
    ) -> BoxFuture<'static, Result<R, Error>> {
        let source = Arc::clone(&self.source);
        let reading = base::task::spawn_blocking(move || read(&*source, job));
        Box::pin(async {
            reading
                .await
                .map_err(|cause| Error::Aborted(cause.to_string()))?
        })
    }

    /// Keeps the pins that match a query. It needs no index. Performs blocking I/O.
    pub fn retain_matching(&self, query: &FileQuery, pins: &mut Vec<Pin>) -> Result<(), Error> {
        read(&*self.source, |view| {
            let criteria = index::Criteria { view, query };
            pins.retain(|pin| criteria.matches(pin));
            Ok(())
        })
    }

    /// Streams all pins in key order.
    pub fn stream(&self) -> BoxStream<'static, Result<Pin, Error>> {
        self.of_types(PinTypes::ALL)
    }

    /// Streams the pins of the given types in key order. Uses the index if ordinary data pins are
    /// not requested.
    pub fn of_types(&self, types: PinTypes) -> BoxStream<'static, Result<Pin, Error>> {
        let query = PinQuery {
            types,
            ..PinQuery::default()
        };
        let pages = if types.matches(PinType::Data) {
            self.scan_for(query)
        } else {
            self.pages_of(query)
        };

        let pages = pages.flat_map(|page| match page {
            Ok(pins) => stream::iter(pins).map(Ok).left_stream(),
            Err(cause) => stream::iter([Err(cause)]).right_stream(),
        });
        pages.boxed()
    }

    /// Streams all pins in key order, in pages. The next page is prefetched on a blocking thread.
    pub fn pages(&self) -> BoxStream<'static, Result<Vec<Pin>, Error>> {
        self.pages_after(None)
    }

    fn pages_after(&self, after: Option<Cursor>) -> BoxStream<'static, Result<Vec<Pin>, Error>> {
        // The state has the read of the next page, once the stream is polled. It is `None` at the
        // end.
        let start = Some((self.clone(), after, None::<base::task::Blocking<PageRead>>));

        let pages = stream::unfold(start, |reading| async move {
            let (pinset, after, ahead) = reading?;
            let ahead = ahead.unwrap_or_else(|| pinset.read_ahead(after));
            let (pins, cursor) = match ahead.await {
                Ok(Ok(page)) => page,
                Ok(Err(cause)) => return Some((Err(cause), None)),
                Err(cause) => return Some((Err(Error::Aborted(cause.to_string())), None)),
            };

            let next = cursor.map(|cursor| {
                let ahead = pinset.read_ahead(Some(cursor));
                (pinset, None, Some(ahead))
            });
            Some((Ok(pins), next))
        });
        pages.boxed()
    }

    /// Streams the pins that match a query, in pages, tolerating concurrent writes. Falls back to a
    /// full scan of the pinset if the index is not ready.
    pub fn pages_of(&self, query: PinQuery) -> BoxStream<'static, Result<Vec<Pin>, Error>> {
        let pinset = self.clone();
        let first = PinQuery {
            limit: Some(PAGE_PINS),
            ..query
        };

        let pages = stream::try_unfold(Some(first), move |query| {
            let pinset = pinset.clone();
            async move {
                let Some(query) = query else { return Ok(None) };
                let page_query = query.clone();
                let finder = pinset.clone();
                let found = base::task::spawn_blocking(move || finder.find(&page_query)).await;
                let Some(page) = found.map_err(|cause| Error::Aborted(cause.to_string()))?? else {
                    return Ok(Some((pinset.scan_for(query), None)));
                };

                let next = page.next.map(|cursor| PinQuery { cursor, ..query });
                Ok::<_, Error>(Some((stream::iter([Ok(page.items)]).boxed(), next)))
            }
        });
        pages.try_flatten().boxed()
    }

    /// Streams the pins that match a query by scanning the whole pinset.
    fn scan_for(&self, query: PinQuery) -> BoxStream<'static, Result<Vec<Pin>, Error>> {
        let matching = move |mut pins: Vec<Pin>| {
            pins.retain(|pin| query.matches(pin));
            pins
        };
        self.pages().map_ok(matching).boxed()
    }

    fn read_ahead(&self, after: Option<Cursor>) -> base::task::Blocking<PageRead> {
        let pinset = self.clone();
        base::task::spawn_blocking(move || pinset.page(after, PAGE_PINS))
    }
}

type PageRead = Result<(Vec<Pin>, Option<Cursor>), Error>;

/// Loads the next page of `keyed`, and returns it with the rest. Returns `None` at the end.
fn load_page(
    view: &dyn KvRead,
    mut keyed: index::KeyedPins,
) -> Result<Option<(Vec<Pin>, index::KeyedPins)>, Error> {
    let mut page = Vec::new();
    let mut n_excess_bytes = 0;
    while page.len() < PAGE_PINS
        && n_excess_bytes < PAGE_EXCESS_BYTES
        && let Some(pins) = keyed.load_next(view)?
    {
        n_excess_bytes += pins.iter().map(Pin::excess_bytes).sum::<usize>();
        page.extend(pins);
    }

    Ok((!page.is_empty()).then_some((page, keyed)))
}

/// Decodes a row of the pinset. Logs the error and returns `None` if the row is invalid.
pub(super) fn read_pin(key: &[u8], value: &[u8]) -> Option<Pin> {
    let Some(cid) = key::to_cid(key) else {
        warn!(
            target: "dsstate",
            "bad key (ignoring). key: {} error: not the base32 of a CID",
            key.escape_ascii()
        );
        return None;
    };

    match pin_pb::decode_as(cid, value) {
        Ok(pin) => {
            report_time_out_of_range(&pin);
            Some(pin)
        }
        Err(cause) => {
            error!(target: "dsstate", "error deserializing pin ({cid}): {cause}");
            None
        }
    }
}

/// Names a pin in the log, once, if lists and backups cannot show one of its times.
fn report_time_out_of_range(pin: &Pin) {
    static REPORTED: Mutex<Vec<Cid>> = Mutex::new(Vec::new());
    let times = [pin.options.expire_at, pin.timestamp];
    let Some(time) = times.into_iter().find(|time| !time.fits_json()) else {
        return;
    };

    let mut reported = REPORTED.lock().unwrap_or_else(PoisonError::into_inner);
    if reported.len() < MAX_NAMED_PINS && !reported.contains(&pin.cid) {
        reported.push(pin.cid);
        warn!(
            target: "dsstate",
            "the pin of {} has the time {time}, so lists and backups show the nearest one in the \
             years 0 to 9999; pin it again to correct that",
            pin.cid
        );
    }
}

#[cfg(test)]
mod tests {
    use store::{Error as StoreError, Mem, kv};

    use super::*;

    fn cid(n: u64) -> Cid {
        wire::crdt_pb::node_cid(&n.to_be_bytes())
    }

    fn pinset(n_pins: u64) -> (Arc<Mem>, Pinset) {
        let store = Arc::new(Mem::new());
        kv::write(&*store, |t| {
            for n in 0..n_pins {
                let value = [0x32, 0];
                t.put(Table::Values, key::of_cid(&cid(n)).as_bytes(), &value)?;
            }
            t.put(Table::Values, b"/NOTACID", b"")?;
            t.put(Table::Values, key::of_cid(&cid(n_pins)).as_bytes(), b"\xff")?;
            Ok::<_, StoreError>(())
        })
        .unwrap();
        (Arc::clone(&store), Pinset::new(store))
    }

    #[tokio::test]
    async fn a_stream_lists_every_readable_pin_once_in_store_order() {
        let (_, pinset) = pinset(2000);
        let listed: Vec<_> = pinset
            .stream()
            .map(|pin| key::of_cid(&pin.unwrap().cid))
            .collect()
            .await;
        let mut expected: Vec<_> = (0..2000).map(|n| key::of_cid(&cid(n))).collect();
        expected.sort();
        assert_eq!(listed, expected);
    }

    #[test]
    fn a_snapshot_ignores_later_writes_and_counts_unreadable_pins() {
        let (store, pinset) = pinset(10);
        let scratch = tempfile::tempdir().unwrap();
        assert!(pinset.snapshot(scratch.path(), || true).is_err());
        let mut snapshot = pinset.snapshot(scratch.path(), || false).unwrap();
        kv::write(&*store, |t| t.clear(Table::Values)).unwrap();
        assert_eq!(snapshot.n_unreadable(), 2);
        assert_eq!(
            std::iter::from_fn(|| snapshot.next_pin().unwrap()).count(),
            10
        );
    }

    #[test]
    fn pagination_skips_no_pin() {
        let (_, pinset) = pinset(10);
        let mut cids = Vec::new();
        let mut cursor = None;
        loop {
            let (pins, next) = pinset.page(cursor, 3).unwrap();
            cids.extend(pins.into_iter().map(|pin| pin.cid));
            cursor = next;
            if cursor.is_none() {
                break;
            }
        }
        assert_eq!(cids.len(), 10);
    }

    #[test]
    fn lookup_of_undecodable_pin_fails() {
        let (_, pinset) = pinset(1);
        assert!(pinset.get(&cid(0)).unwrap().is_some());
        assert!(pinset.contains(&cid(1)).unwrap());
        assert!(matches!(pinset.get(&cid(1)), Err(Error::Pin { .. })));
        assert!(pinset.get(&cid(2)).unwrap().is_none());
    }
}
