//! The pins that a source lists, with one entry for each CID.

use std::collections::{BTreeMap, HashMap};

use cluster_types::go::time::Time;
use cluster_types::{Cid, Multiaddr, PinMode, multiaddr_peer, parse_multiaddr};
use serde::{Serialize, Serializer};

use crate::output::format::{Lines, Text, put_line};
use crate::render::view::excerpt;

/// Maximum number of pins, and of unreadable entries, in one import. They are held in memory.
const MAX_ENTRIES: usize = 5_000_000;

/// Maximum number of origins of a pin. A peer connects to no more than these.
const MAX_ORIGINS: usize = 10;

/// The source has more than a [`Listing`] holds.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("one import takes at most {MAX_ENTRIES} pins; split the list into files")]
pub(super) struct TooManyPins;

/// Why a request that a pinning service could not fulfil is skipped.
pub(super) const FAILED: &str = "the request had failed at the source";

/// A pin as the source describes it.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub(super) struct Entry {
    #[serde(serialize_with = "as_text")]
    pub(super) cid: Cid,
    pub(super) name: String,
    pub(super) mode: PinMode,
    pub(super) metadata: BTreeMap<String, String>,
    #[serde(skip)]
    pub(super) origins: Vec<Multiaddr>,
}

fn as_text<S: Serializer>(cid: &Cid, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(cid)
}

impl Entry {
    pub(super) fn missing(&self, reason: impl Into<String>) -> Missing {
        Missing {
            source: self.cid.to_string(),
            name: self.name.clone(),
            reason: reason.into(),
        }
    }
}

impl Text for Entry {
    fn text(&self, _: Time, out: &mut Lines) {
        put_line!(out, "{} | {} | {}", self.cid, self.name, self.mode.as_str());
    }
}

/// Something in the source that is not in the cluster.
#[derive(Debug, Serialize)]
pub(super) struct Missing {
    /// The CID, or the place in the source if it has no readable CID.
    pub(super) source: String,
    pub(super) name: String,
    pub(super) reason: String,
}

impl Text for Missing {
    fn text(&self, _: Time, out: &mut Lines) {
        put_line!(out, "{} | {} | {}", self.source, self.name, self.reason);
    }
}

/// What has been read from a source.
#[derive(Default)]
pub(super) struct Listing {
    entries: Vec<Entry>,
    positions: HashMap<Cid, usize>,
    rejected: Vec<Missing>,
    /// The CIDs that are left out unless the source also lists them as pins, each with whether that
    /// is harmless.
    left_out: Vec<(Cid, Missing, bool)>,
    left_out_at: HashMap<Cid, usize>,
}

/// The result of reading a source.
pub(super) struct Account {
    pub(super) entries: Vec<Entry>,
    /// What should have been imported, but cannot be.
    pub(super) rejected: Vec<Missing>,
    /// What needs no pin.
    pub(super) skipped: Vec<Missing>,
}

impl Listing {
    /// Adds a pin. If the CID is listed again, the first name and the first value of each metadata
    /// key are kept.
    pub(super) fn add(&mut self, entry: Entry) -> Result<(), TooManyPins> {
        if let Some(first) = self
            .positions
            .get(&entry.cid)
            .and_then(|at| self.entries.get_mut(*at))
        {
            if first.name.is_empty() {
                first.name = entry.name;
            }
            if entry.mode == PinMode::Recursive {
                first.mode = entry.mode;
            }
            for (key, value) in entry.metadata {
                first.metadata.entry(key).or_insert(value);
            }
            return Ok(());
        }

        self.check_space()?;
        self.positions.insert(entry.cid, self.entries.len());
        self.entries.push(entry);
        Ok(())
    }

    /// Records a part of the source that cannot be imported.
    pub(super) fn reject(&mut self, place: &str, reason: String) {
        self.rejected.push(Missing {
            source: excerpt(place, 120),
            name: String::new(),
            reason,
        });
    }

    /// Records a CID that needs no pin.
    pub(super) fn skip(&mut self, entry: &Entry, reason: &str) {
        self.leave_out(entry, reason, true);
    }

    /// Records a CID that cannot be pinned.
    pub(super) fn refuse(&mut self, entry: &Entry, reason: &str) {
        self.leave_out(entry, reason, false);
    }

    fn leave_out(&mut self, entry: &Entry, reason: &str, is_harmless: bool) {
        let row = (entry.cid, entry.missing(reason), is_harmless);
        match self
            .left_out_at
            .get(&entry.cid)
            .and_then(|at| self.left_out.get_mut(*at))
        {
            Some(_) if is_harmless => {}
            Some(first) => *first = row,
            None => {
                self.left_out_at.insert(entry.cid, self.left_out.len());
                self.left_out.push(row);
            }
        }
    }

    /// Returns whether a CID has been added, skipped or refused.
    pub(super) fn knows(&self, cid: &Cid) -> bool {
        self.positions.contains_key(cid) || self.left_out_at.contains_key(cid)
    }

    pub(super) fn is_listed(&self, cid: &Cid) -> bool {
        self.positions.contains_key(cid)
    }

    /// Fails if no further entry fits.
    pub(super) fn check_space(&self) -> Result<(), TooManyPins> {
        if self.entries.len() + self.rejected.len() + self.left_out.len() < MAX_ENTRIES {
            Ok(())
        } else {
            Err(TooManyPins)
        }
    }

    pub(super) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub(super) fn into_account(self) -> Account {
        let mut account = Account {
            entries: self.entries,
            rejected: self.rejected,
            skipped: Vec::new(),
        };

        for (cid, missing, is_harmless) in self.left_out {
            if self.positions.contains_key(&cid) {
                continue;
            }
            if is_harmless {
                account.skipped.push(missing);
            } else {
                account.rejected.push(missing);
            }
        }

        account
    }
}

/// Chooses the origins of a pin among addresses. An origin needs a peer ID. The nodes take turns,
/// so that one with many addresses does not displace the others.
pub(super) fn origins<'a>(addresses: impl Iterator<Item = &'a str>) -> Vec<Multiaddr> {
    let mut n_of_peer = HashMap::new();
    let mut ranked: Vec<(usize, Multiaddr)> = Vec::new();
    for address in addresses
        .take(100 * MAX_ORIGINS)
        .filter_map(|text| parse_multiaddr(text).ok())
    {
        if let Some(peer) = multiaddr_peer(&address)
            && ranked.iter().all(|(_, known)| *known != address)
        {
            let rank = n_of_peer.entry(peer).or_insert(0);
            *rank += 1;
            ranked.push((*rank, address));
        }
    }

    ranked.sort_by_key(|(rank, _)| *rank);
    ranked
        .into_iter()
        .take(MAX_ORIGINS)
        .map(|(_, address)| address)
        .collect()
}
