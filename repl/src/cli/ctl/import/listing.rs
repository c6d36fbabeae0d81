//! The pins that a source lists, with one entry for each CID.

use std::collections::{BTreeMap, HashMap};

use cluster_compat::go::time::Time;
use cluster_compat::types::{Cid, Multiaddr, PinMode, multiaddr_peer, parse_multiaddr};
use serde::{Serialize, Serializer};

use crate::cli::ctl::format::{Lines, Text, put_line};
use crate::render::view::excerpt;

/// Maximum number of pins, and of unreadable entries, in one import. They are held in memory.
const MAX_ENTRIES: usize = 5_000_000;

/// Maximum number of origins of a pin. A peer connects to no more than these.
const MAX_ORIGINS: usize = 10;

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
        Missing { source: self.cid.to_string(), name: self.name.clone(), reason: reason.into() }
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
}

impl Listing {
    /// Adds a pin. If the CID is listed again, the first name and the first value of each metadata key are kept.
    pub(super) fn add(&mut self, entry: Entry) -> Result<(), String> {
        if let Some(first) = self.positions.get(&entry.cid).and_then(|at| self.entries.get_mut(*at)) {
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
        self.rejected.push(Missing { source: excerpt(place, 120), name: String::new(), reason });
    }

    /// Fails if no further entry fits.
    pub(super) fn check_space(&self) -> Result<(), String> {
        match self.entries.len() + self.rejected.len() < MAX_ENTRIES {
            true => Ok(()),
            false => Err(format!("one import takes at most {MAX_ENTRIES} pins; split the list into files")),
        }
    }

    pub(super) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub(super) fn into_parts(self) -> (Vec<Entry>, Vec<Missing>) {
        (self.entries, self.rejected)
    }
}

/// Chooses the origins of a pin among addresses. An origin needs a peer ID. The nodes take turns, so that one with many
/// addresses does not displace the others.
pub(super) fn origins<'a>(addresses: impl Iterator<Item = &'a str>) -> Vec<Multiaddr> {
    let mut n_of_peer = HashMap::new();
    let mut ranked: Vec<(usize, Multiaddr)> = Vec::new();
    for address in addresses.take(100 * MAX_ORIGINS).filter_map(|text| parse_multiaddr(text).ok()) {
        if let Some(peer) = multiaddr_peer(&address)
            && ranked.iter().all(|(_, known)| *known != address)
        {
            let rank = n_of_peer.entry(peer).or_insert(0);
            *rank += 1;
            ranked.push((*rank, address));
        }
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().take(MAX_ORIGINS).map(|(_, address)| address).collect()
}
