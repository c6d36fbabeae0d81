//! The size of a page in bytes. A pin can be a thousand times larger than usual, so a count does
//! not bound a page.

use std::collections::BTreeMap;

use super::{GlobalPinInfo, Multiaddr, Pin};

/// The bytes of name, metadata and origins that each pin of a page may have without counting as
/// excess.
pub const USUAL_PIN_BYTES: usize = 1024;

/// A page is full once the excess of its pins reaches this many bytes.
pub const MAX_PAGE_EXCESS_BYTES: usize = 2 << 20;

/// The memory of a metadata entry or an origin, apart from its text: two strings with their
/// allocations, and a share of a tree node.
const ENTRY_BYTES: usize = 128;

fn excess_bytes(
    name: &str,
    metadata: Option<&BTreeMap<String, String>>,
    origins: Option<&[Multiaddr]>,
) -> usize {
    let metadata = metadata
        .into_iter()
        .flatten()
        .map(|(key, value)| key.len() + value.len());
    let origins = origins.into_iter().flatten().map(Multiaddr::len);

    let entries: usize = metadata
        .chain(origins)
        .map(|n_bytes| n_bytes + ENTRY_BYTES)
        .sum();
    (name.len() + entries).saturating_sub(USUAL_PIN_BYTES)
}

impl Pin {
    /// Returns the memory that the name, metadata and origins take beyond [`USUAL_PIN_BYTES`].
    pub fn excess_bytes(&self) -> usize {
        excess_bytes(
            &self.options.name,
            self.options.metadata.as_ref(),
            self.options.origins.as_deref(),
        )
    }
}

impl GlobalPinInfo {
    /// Returns the memory that the name, metadata and origins take beyond [`USUAL_PIN_BYTES`].
    pub fn excess_bytes(&self) -> usize {
        excess_bytes(&self.name, self.metadata.as_ref(), self.origins.as_deref())
    }
}

/// Selects the first page of unordered items, bounded in number and in bytes. It holds only that
/// page in memory.
pub struct FirstPage<K, T> {
    limit: usize,
    is_descending: bool,
    /// The selected items, each with its excess.
    items: BTreeMap<K, (T, usize)>,
    n_excess_bytes: usize,
    /// The first key that did not fit. No later key may be selected, or the page would have a gap.
    cutoff: Option<K>,
}

impl<K: Ord, T> FirstPage<K, T> {
    pub const fn new(limit: usize, is_descending: bool) -> Self {
        Self {
            limit,
            is_descending,
            items: BTreeMap::new(),
            n_excess_bytes: 0,
            cutoff: None,
        }
    }

    pub fn push(&mut self, key: K, item: T, n_excess_bytes: usize) {
        let is_past_cutoff = match &self.cutoff {
            Some(cutoff) if self.is_descending => key <= *cutoff,
            Some(cutoff) => key >= *cutoff,
            None => false,
        };
        if is_past_cutoff {
            return;
        }

        self.n_excess_bytes += n_excess_bytes;
        if let Some((_, n_replaced_bytes)) = self.items.insert(key, (item, n_excess_bytes)) {
            self.n_excess_bytes -= n_replaced_bytes;
        }
        self.trim();
    }

    /// Drops items from the end until the page is within its limits. The last item may exceed the
    /// limit in bytes.
    fn trim(&mut self) {
        loop {
            let is_too_long = self.items.len() > self.limit;
            let last = if self.is_descending {
                self.items.first_entry()
            } else {
                self.items.last_entry()
            };
            let Some(last) = last else { return };

            let n_before_last = self.n_excess_bytes - last.get().1;
            if !is_too_long && n_before_last < MAX_PAGE_EXCESS_BYTES {
                return;
            }

            self.n_excess_bytes = n_before_last;
            self.cutoff = Some(last.remove_entry().0);
        }
    }

    /// Returns whether any item was left out.
    pub const fn has_more(&self) -> bool {
        self.cutoff.is_some()
    }

    /// Returns the selected items in page order.
    pub fn into_sorted(self) -> Vec<(K, T)> {
        let mut items: Vec<(K, T)> = self
            .items
            .into_iter()
            .map(|(key, (item, _))| (key, item))
            .collect();

        if self.is_descending {
            items.reverse();
        }
        items
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_that_is_cut_by_bytes_has_no_gap() {
        let mut page = FirstPage::new(10, false);
        for (key, n_excess_bytes) in [(2, MAX_PAGE_EXCESS_BYTES), (3, 0), (4, 0), (1, 0)] {
            page.push(key, (), n_excess_bytes);
        }
        assert!(page.has_more());
        assert_eq!(page.into_sorted(), [(1, ()), (2, ())]);
    }
}
