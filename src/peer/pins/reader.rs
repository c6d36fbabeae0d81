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
use crate::memory::Memory;
use crate::{LIST_BYTES, internal_error};

/// Page size of the query for expired pins.
const PAGE_PINS: usize = 100;

/// A list holds a large pin this often: in two pages that are read ahead, and in its output.
const N_LISTED_COPIES: u64 = 3;

/// Read access to the pinset.
pub(crate) struct PinReader {
    consensus: Arc<dyn Consensus>,
    list_memory: Memory,
}

impl PinReader {
    pub(crate) fn new(handles: &Handles) -> Arc<Self> {
        Arc::new(Self {
            consensus: Arc::clone(&handles.consensus),
            list_memory: handles.list_memory.clone(),
        })
    }

    /// Waits until this peer's pinset has every acknowledged write. In Raft mode this fails without
    /// a quorum.
    pub(crate) async fn read_barrier(&self) -> Result<()> {
        self.consensus.read_barrier().await.map_err(internal_error)
    }

    /// Reads a pin after waiting for all acknowledged writes. Code that writes must use this
    /// method, or it could act on an outdated pinset.
    pub(crate) async fn get_current(&self, cid: &Cid) -> Result<Option<Stored>> {
        self.read_barrier().await?;
        self.consensus.pinset().stored(cid).map_err(internal_error)
    }

    /// Reads a pin like [`Self::get_current`], after also committing a write of the CID that waits
    /// in a CRDT batch.
    pub(crate) async fn get_fresh(&self, cid: &Cid) -> Result<Option<Pin>> {
        self.consensus
            .refresh_pin(cid)
            .await
            .map_err(internal_error)?;
        self.get_local(cid)
    }

    /// Reads a pin from this peer's copy of the pinset, after committing a write of the CID that
    /// waits in a CRDT batch.
    pub(crate) async fn get_submitted(&self, cid: &Cid) -> Result<Option<Pin>> {
        match self.consensus.kind() {
            "crdt" => self.get_fresh(cid).await,
            _ => self.get_local(cid),
        }
    }

    /// Streams the pins that have a metadata entry.
    pub(crate) fn with_metadata(&self, key: &str, value: &str) -> Items<Pin> {
        let query = PinQuery {
            metadata: [(key.to_owned(), value.to_owned())].into(),
            ..PinQuery::default()
        };

        let pages = self
            .consensus
            .pinset()
            .pages_of(query)
            .map_err(internal_error);
        pages
            .map_ok(|pins| stream::iter(pins.into_iter().map(Ok)))
            .try_flatten()
            .boxed()
    }

    /// Reads a pin like [`Self::get_current`], but fails if the pin does not exist.
    pub(crate) async fn get_existing(&self, cid: &Cid) -> Result<Pin> {
        Ok(self
            .get_current(cid)
            .await?
            .ok_or_else(Error::not_found)?
            .pin)
    }

    /// Reads a pin from this peer's copy of the pinset, which may be outdated.
    pub(crate) fn get_local(&self, cid: &Cid) -> Result<Option<Pin>> {
        self.consensus.pinset().get(cid).map_err(internal_error)
    }

    /// Streams the pins of the given types. Waits first until the memory budget for list responses
    /// allows another one.
    pub(crate) fn allocations(&self, types: PinTypes) -> Items<Pin> {
        let pins = self.consensus.pinset().of_types(types);
        self.within_budget(pins.map_err(internal_error).boxed())
    }

    /// Like [`Self::allocations`], for the pins after a cursor that may have a metadata key.
    pub(crate) fn with_key(&self, key: String, after: Option<state::Cursor>) -> Items<Pin> {
        let pages = self.consensus.pinset().pages_with_key(key, after);
        let pins = pages
            .map_err(internal_error)
            .map_ok(|pins| stream::iter(pins).map(Ok));
        self.within_budget(pins.try_flatten().boxed())
    }

    fn within_budget(&self, pins: Items<Pin>) -> Items<Pin> {
        let memory = self.list_memory.clone();
        let list = async move {
            let share = memory.take(LIST_BYTES).await;
            let mut n_largest = 0;

            pins.inspect_ok(move |pin| {
                if pin.excess_bytes() > n_largest {
                    n_largest = pin.excess_bytes();
                    share.resize(LIST_BYTES + N_LISTED_COPIES * n_largest as u64);
                }
            })
        };
        stream::once(list).flatten().boxed()
    }

    /// Returns one page of a query's results. It uses the index, or scans the whole pinset while
    /// the index is being built.
    pub(crate) async fn find_pins(&self, query: PinQuery) -> Result<Page<Pin>> {
        self.find_files(query.into()).await
    }

    /// Like [`Self::find_pins`], with conditions on the size, kind and file name.
    pub(crate) async fn find_files(&self, query: FileQuery) -> Result<Page<Pin>> {
        let n_bytes = query
            .pins
            .limit
            .unwrap_or(MAX_PAGE_PINS)
            .saturating_mul(USUAL_PIN_BYTES) as u64;
        let _share = self
            .list_memory
            .take(LIST_BYTES.saturating_add(n_bytes))
            .await;

        if let Some(page) = self.indexed(query.clone()).await? {
            return Ok(page);
        }

        let pinset = self.consensus.pinset();
        let mut pages = pinset.pages();
        let mut shortlist = Shortlist::new(&query.pins).map_err(Error::bad_request)?;
        while let Some(mut pins) = pages.try_next().await.map_err(internal_error)? {
            pinset
                .retain_matching(&query, &mut pins)
                .map_err(internal_error)?;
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
                cause => internal_error(cause),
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
