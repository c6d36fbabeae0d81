//! A k-way merge of sorted status rows into one `GlobalPinInfo` per CID. Go: `cluster.go`,
//! `globalPinInfoStream`.
//!
//! Memory holds one page of each source.

use std::collections::VecDeque;

use cluster_types::{GlobalPinInfo, PeerId, PinInfo};
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::BoxStream;

use super::RowError;

/// Status rows in the order of the pinset's keys. A page may be empty.
pub(super) type Pages = BoxStream<'static, Result<Vec<PinInfo>, RowError>>;

/// The rows of one member, or of several that were sorted together.
pub(super) struct Source {
    peers: Vec<PeerId>,
    /// `None` once the pages have ended.
    pages: Option<Pages>,
    /// The rest of the current page, with the key of each row.
    rows: VecDeque<(String, PinInfo)>,
}

pub(super) struct Merge {
    /// The member from whose row the fields of a pin are taken, if it has one.
    pub(super) own: PeerId,
    pub(super) sources: Vec<Source>,
    /// The members whose rows have ended early.
    pub(super) failures: Vec<(PeerId, RowError)>,
}

impl Source {
    pub(super) fn new(peers: Vec<PeerId>, pages: Pages) -> Self {
        Self {
            peers,
            pages: Some(pages),
            rows: VecDeque::new(),
        }
    }

    fn needs_page(&self) -> bool {
        self.rows.is_empty() && self.pages.is_some()
    }

    /// Reads the next page. Returns the failure of each member if there is none.
    async fn read_page(&mut self) -> Vec<(PeerId, RowError)> {
        let Some(mut pages) = self.pages.take() else {
            return Vec::new();
        };

        match pages.next().await {
            Some(Ok(rows)) => {
                let keyed = rows
                    .into_iter()
                    .map(|row| (wire::key::of_cid(&row.cid), row));
                self.rows.extend(keyed);
                self.pages = Some(pages);
                Vec::new()
            }
            Some(Err(cause)) => self
                .peers
                .iter()
                .map(|peer| (*peer, cause.clone()))
                .collect(),
            None => Vec::new(),
        }
    }
}

impl Merge {
    /// Returns all rows of the next CID, or `None` at the end.
    pub(super) async fn next(&mut self) -> Option<GlobalPinInfo> {
        self.refill().await;
        let heads = self.sources.iter().filter_map(|source| source.rows.front());
        let cid = heads.min_by_key(|(key, _)| key)?.1.cid;

        let mut info = GlobalPinInfo::default();
        let mut has_own = false;
        loop {
            for source in &mut self.sources {
                while let Some((_, row)) = source.rows.pop_front_if(|(_, row)| row.cid == cid) {
                    if has_own {
                        info.add_view(&row.peer, row.short);
                    } else {
                        has_own = row.peer == self.own;
                        info.add(row);
                    }
                }
            }

            // The rows of one CID may continue on the next page.
            if !self.sources.iter().any(Source::needs_page) {
                return Some(info);
            }
            self.refill().await;
        }
    }

    /// Reads pages concurrently, until each source has a row or has ended.
    async fn refill(&mut self) {
        while self.sources.iter().any(Source::needs_page) {
            let empty = self.sources.iter_mut().filter(|source| source.needs_page());
            let reads: Vec<_> = empty.map(Source::read_page).collect();
            self.failures
                .extend(join_all(reads).await.into_iter().flatten());
        }
    }
}
