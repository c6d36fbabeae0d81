//! Walks the DAG of a pin in the [`Catalog`], without reading any content.

use std::ops::Range;

use cluster_types::{Cid, Pin, PinType};

use crate::Result;
use crate::catalog::{COMPLETE, Catalog, Entry, LOST};
use crate::storage::CAR;
use crate::table::Table;

/// Memory for the visited blocks of one walk. The rest is in a temporary file.
pub(crate) const MAX_SEEN_BYTES: u64 = 1 << 20;

/// Returns whether a run needs the blocks below a pin's root. The root and the cluster DAG of a
/// sharded pin have depth 0, but stand for all of its content.
pub(crate) fn is_recursive(pin: &Pin) -> bool {
    pin.max_depth != 0 || pin.pin_type != PinType::Data
}

/// Visits each block of a DAG once, children first. It takes 32 bytes for each level of the DAG.
pub(crate) struct Walk<'a> {
    catalog: &'a Catalog,
    root: Cid,
    is_recursive: bool,
    /// The flag of the blocks that are left out together with their children.
    skipped: u8,
    has_begun: bool,
    /// For each open block, where its CID is among its parent's links, and its links that are left.
    path: Vec<(Range<u64>, Range<u64>)>,
    seen: Table<0>,
}

impl<'a> Walk<'a> {
    pub(crate) fn new(catalog: &'a Catalog, root: Cid, is_recursive: bool, skipped: u8) -> Self {
        let seen = Table::new(MAX_SEEN_BYTES);
        Self {
            catalog,
            root,
            is_recursive,
            skipped,
            has_begun: false,
            path: Vec::new(),
            seen,
        }
    }

    /// Returns the next block, with its entry if the catalog has one. The links of a lost block are
    /// followed too.
    pub(crate) async fn next(&mut self) -> Result<Option<(Cid, Option<Entry>)>> {
        loop {
            // A long walk must not hold up the heartbeat of the lock.
            tokio::task::coop::consume_budget().await;

            let (cid, place) = match self.path.last_mut() {
                None if std::mem::replace(&mut self.has_begun, true) => return Ok(None),
                None => (self.root, 0..0),
                Some((place, links)) => {
                    let start = links.start;
                    let Some(cid) = self.catalog.next_link(links)? else {
                        let cid = self.catalog.next_link(place)?.unwrap_or(self.root);
                        self.path.pop();
                        return Ok(Some((cid, self.catalog.get(&cid)?)));
                    };
                    (cid, start..links.start)
                }
            };

            match self.catalog.get(&cid)? {
                Some(entry) if entry.has(self.skipped) => {}
                _ if !self.path.is_empty() && !self.seen.insert(&cid, [])? => {}
                Some(entry) if self.is_recursive && !entry.links.is_empty() => {
                    self.path.push((place, entry.links));
                }
                entry => return Ok(Some((cid, entry))),
            }
        }
    }
}

/// Checks that the archive has all blocks of a pin. Otherwise describes the first one that it
/// lacks.
pub(crate) async fn find_gap(catalog: &Catalog, pin: &Pin) -> Result<Option<String>> {
    let mut walk = Walk::new(catalog, pin.cid, is_recursive(pin), COMPLETE);
    let mut gap = None;
    while let Some((cid, entry)) = walk.next().await? {
        match entry {
            Some(entry) if entry.has(LOST) => {
                catalog.on_missed(&entry);
                gap.get_or_insert_with(|| describe_lost(catalog, &cid, &entry));
            }
            // Children come first, so no block below this one is lacking.
            Some(entry) if gap.is_none() && is_recursive(pin) => {
                catalog.set_flags(&cid, &entry, COMPLETE)?;
            }
            Some(_) => {}
            None => {
                gap.get_or_insert_with(|| format!("the archive lacks block {cid}"));
            }
        }
    }
    Ok(gap)
}

pub(crate) fn describe_lost(catalog: &Catalog, cid: &Cid, entry: &Entry) -> String {
    format!(
        "block {cid} cannot be read from {}",
        CAR.file(&catalog.pack(entry.pack).name)
    )
}
