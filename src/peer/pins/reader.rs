//! Reads the pinset: single pins with or without a read barrier, lists, queries and expired pins.

use std::sync::Arc;

use cluster_api::{Error, Items, Result};
use cluster_types::go::time::Time;
use cluster_types::{
    Cid, FileQuery, MAX_PAGE_PINS, Page, Pin, PinQuery, PinSort, PinTypes, Shortlist,
    USUAL_PIN_BYTES,
};
use futures::{StreamExt as _, TryStreamExt as _, future, stream};
use state::Stored;
use state::consensus::Consensus;
use tokio_util::sync::CancellationToken;

use crate::handles::Handles;
use crate::memory::{Memory, charging_large_pins, hold_large_pin};
use crate::{LIST_BYTES, with_memory};

/// Page size of the query for expired pins.
const PAGE_PINS: usize = 100;

/// The memory of the lookups for one pin in a request, apart from the pin itself.
const LOOKUP_BYTES: u64 = 64 << 10;

/// A request holds a pin up to this multiple of its stored size: decoded, in the rows of a status,
/// and in the response.
const N_LOOKUP_COPIES: u64 = 16;

/// A request about pins needs no share below this size, so that ordinary ones never wait.
const FREE_LOOKUP_BYTES: u64 = 256 << 10;

/// Read access to the pinset.
pub struct PinReader {
    consensus: Arc<dyn Consensus>,
    list_memory: Memory,
    memory: Memory,
}

impl PinReader {
    pub(crate) fn new(handles: &Handles) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(&handles.consensus),
            list_memory: handles.list_memory.clone(),
            memory: handles.memory.clone(),
        })
    }

    /// Waits until the current request may hold some of these pins, and returns how many at a time.
    pub async fn admit(&self, cids: &[Cid]) -> usize {
        if !self.memory.is_limited() {
            return cids.len().max(1);
        }

        // The request itself reports a pin that cannot be read.
        let pinset = self.consensus.pinset();
        let sizes = cids.iter().filter_map(|cid| pinset.stored_len(cid).ok());
        let largest = LOOKUP_BYTES + N_LOOKUP_COPIES * sizes.max().unwrap_or(0) as u64;

        let n_at_a_time = (LIST_BYTES / largest).min(cids.len() as u64).max(1);
        let n_bytes = n_at_a_time * largest;
        if n_bytes > FREE_LOOKUP_BYTES {
            let _kept_by_the_request = self.memory.take(n_bytes).await;
        }
        n_at_a_time as usize
    }

    /// Waits until this peer's pinset has every acknowledged write. In Raft mode this fails without
    /// a quorum.
    pub async fn read_barrier(&self) -> Result<()> {
        self.consensus.read_barrier().await.map_err(Error::internal)
    }

    /// Reads a pin after waiting for all acknowledged writes. Code that writes must use this
    /// method, or it could act on an outdated pinset.
    pub(crate) async fn get_current(&self, cid: &Cid) -> Result<Option<Stored>> {
        self.read_barrier().await?;
        self.consensus.pinset().stored(cid).map_err(Error::internal)
    }

    /// Reads a pin like `get_current`, after also committing a write of the CID that waits
    /// in a CRDT batch.
    pub async fn get_fresh(&self, cid: &Cid) -> Result<Option<Pin>> {
        self.consensus
            .refresh_pin(cid)
            .await
            .map_err(Error::internal)?;
        self.get_local(cid)
    }

    /// Reads a pin from this peer's copy of the pinset, after committing a write of the CID that
    /// waits in a CRDT batch.
    pub async fn get_submitted(&self, cid: &Cid) -> Result<Option<Pin>> {
        match self.consensus.kind() {
            "crdt" => self.get_fresh(cid).await,
            _ => self.get_local(cid),
        }
    }

    /// Streams the pins that have a metadata entry.
    pub fn with_metadata(&self, key: &str, value: &str) -> Items<Pin> {
        let query = PinQuery {
            metadata: [(key.to_owned(), value.to_owned())].into(),
            ..PinQuery::default()
        };

        let pages = self
            .consensus
            .pinset()
            .pages_of(query)
            .map_err(Error::internal);
        pages
            .map_ok(|pins| stream::iter(pins.into_iter().map(Ok)))
            .try_flatten()
            .boxed()
    }

    /// Reads a pin like `get_current`, but fails if the pin does not exist.
    pub async fn get_existing(&self, cid: &Cid) -> Result<Pin> {
        Ok(self
            .get_current(cid)
            .await?
            .ok_or_else(Error::not_found)?
            .pin)
    }

    /// Reads a pin from this peer's copy of the pinset, which may be outdated.
    pub fn get_local(&self, cid: &Cid) -> Result<Option<Pin>> {
        self.consensus.pinset().get(cid).map_err(Error::internal)
    }

    /// Streams the pins of the given types. Waits first until the memory budget for list responses
    /// allows another one.
    pub fn allocations(&self, types: PinTypes) -> Items<Pin> {
        let pins = self.consensus.pinset().of_types(types);
        self.within_budget(pins.map_err(Error::internal).boxed())
    }

    /// Like [`Self::allocations`], for the pins after a cursor that may have a metadata key.
    pub fn with_key(&self, key: String, after: Option<state::Cursor>) -> Items<Pin> {
        let pages = self.consensus.pinset().pages_with_key(key, after);
        let pins = pages
            .map_err(Error::internal)
            .map_ok(|pins| stream::iter(pins).map(Ok));
        self.within_budget(pins.try_flatten().boxed())
    }

    fn within_budget(&self, pins: Items<Pin>) -> Items<Pin> {
        with_memory(&self.list_memory, LIST_BYTES, || {
            charging_large_pins(pins, Pin::excess_bytes)
        })
    }

    /// Returns one page of a query's results. It uses the index, or scans the whole pinset while
    /// the index is being built.
    pub async fn find_pins(&self, query: PinQuery) -> Result<Page<Pin>> {
        self.find_files(query.into()).await
    }

    /// Like [`Self::find_pins`], with conditions on the size, kind and file name.
    pub async fn find_files(&self, query: FileQuery) -> Result<Page<Pin>> {
        let n_bytes = query
            .pins
            .limit
            .unwrap_or(MAX_PAGE_PINS)
            .saturating_mul(USUAL_PIN_BYTES) as u64;
        let _share = self
            .list_memory
            .take(LIST_BYTES.saturating_add(n_bytes))
            .await;

        let page = match self.indexed(query.clone()).await? {
            Some(page) => page,
            None => self.scanned(query).await?,
        };
        hold_large_pin(page.items.iter().map(Pin::excess_bytes).max().unwrap_or(0)).await;
        Ok(page)
    }

    async fn scanned(&self, query: FileQuery) -> Result<Page<Pin>> {
        let pinset = self.consensus.pinset();
        let mut pages = pinset.pages();
        let mut shortlist = Shortlist::new(&query.pins).map_err(Error::bad_request)?;
        while let Some(mut pins) = pages.try_next().await.map_err(Error::internal)? {
            pinset
                .retain_matching(&query, &mut pins)
                .map_err(Error::internal)?;
            for pin in pins {
                shortlist.push_matching(pin);
            }
        }
        Ok(shortlist.finish())
    }

    /// Returns one page of a query's results from the index, or `None` if the index is not
    /// available yet.
    async fn indexed(&self, query: FileQuery) -> Result<Option<Page<Pin>>> {
        let pinset = self.consensus.pinset();
        // The blocking job outlives this future if the client leaves.
        let stop = CancellationToken::new();
        let _guard = stop.clone().drop_guard();

        let found = base::task::spawn_blocking(move || pinset.find_files_until(query, &stop)).await;
        found
            .map_err(|cause| Error::internal(cause.to_string()))?
            .map_err(|cause| match cause {
                state::Error::Query(cause) => Error::bad_request(cause),
                cause => Error::internal(cause),
            })
    }

    /// Lists the pins that expired before `now`: the earliest first, or in pinset order while the
    /// index is not available.
    pub(crate) fn expired(self: &Arc<Self>, now: Time) -> Items<Pin> {
        let this = Arc::clone(self);
        let first = PinQuery {
            sort: Some(PinSort::Expires),
            limit: Some(PAGE_PINS),
            ..PinQuery::default()
        };

        let pages = stream::try_unfold(Some(first), move |query| {
            let this = Arc::clone(&this);
            async move {
                let Some(query) = query else { return Ok(None) };
                let Some(page) = this.indexed(query.clone().into()).await? else {
                    return Ok(Some((this.allocations(PinTypes::ALL), None)));
                };

                let is_over = page.items.last().is_some_and(|pin| !pin.is_expired_at(now));
                let next = match page.next {
                    Some(cursor) if !is_over => Some(PinQuery { cursor, ..query }),
                    _ => None,
                };
                let pins: Items<Pin> = stream::iter(page.items.into_iter().map(Ok)).boxed();
                Ok::<_, Error>(Some((pins, next)))
            }
        });

        pages
            .try_flatten()
            .try_filter(move |pin| future::ready(pin.is_expired_at(now)))
            .boxed()
    }
}
