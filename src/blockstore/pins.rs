//! The node's pins, the recently removed ones, and Kubo's rules for changing them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cluster_types::Cid;
use tokio::sync::broadcast;

use super::catalog::{Catalog, Transaction};
use super::lsm::{Change, paged};
use crate::Error;
use crate::lease::Leases;

/// Key prefix of pins, followed by the CID. The value is a stamp, the kind and the name.
const PINS: &[u8] = b"p";
/// Key prefix of removed pins, followed by the complement of the stamp, so that the newest is
/// first, and the CID.
const UNPINS: &[u8] = b"u";

/// Number of new pins by which a subscriber may fall behind.
const MAX_UNREAD_PINS: usize = 4096;

/// How much of a DAG a pin protects from garbage collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PinKind {
    /// The pin protects only the root block.
    Direct,
    /// The pin protects the whole DAG.
    Recursive,
}

/// The kind and name of a stored pin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pin {
    pub kind: PinKind,
    pub name: String,
}

/// A pin, with a stamp at which all of its blocks had been written.
pub(crate) struct StampedPin {
    pub(crate) cid: Cid,
    pub(crate) pin: Pin,
    pub(crate) complete_at: u64,
}

pub struct Pins {
    catalog: Arc<Catalog>,
    leases: Leases,
    /// Whether removed pins are remembered, which only automatic collection needs.
    records_unpins: bool,
    n_pins: AtomicU64,
    n_unpins: AtomicU64,
    new_roots: broadcast::Sender<Cid>,
}

impl Pins {
    pub(crate) fn new(catalog: Arc<Catalog>, leases: Leases, records_unpins: bool) -> Self {
        let new_roots = broadcast::Sender::new(MAX_UNREAD_PINS);
        Self {
            catalog,
            leases,
            records_unpins,
            n_pins: AtomicU64::new(0),
            n_unpins: AtomicU64::new(0),
            new_roots,
        }
    }

    /// Subscribes to the CIDs that are pinned recursively from now on.
    pub fn subscribe(&self) -> broadcast::Receiver<Cid> {
        self.new_roots.subscribe()
    }

    /// Returns the direct or recursive pin of a CID. Indirect pins are not considered.
    pub fn get(&self, cid: &Cid) -> Result<Option<Pin>, Error> {
        self.catalog
            .get(&key(cid))?
            .map(|row| Ok(decode(&row)?.1))
            .transpose()
    }

    /// Returns one page of pins, starting after the given CID.
    pub fn after(&self, after: Option<&Cid>) -> Result<Vec<(Cid, Pin)>, Error> {
        let page = self
            .catalog
            .page(PINS, &after.map(Cid::to_bytes).unwrap_or_default())?;
        page.iter()
            .map(|(key, row)| Ok((cid_of(key)?, decode(row)?.1)))
            .collect()
    }

    /// Iterates over all pins, reading one page at a time. The iterator ends after an error.
    pub fn all(&self) -> impl Iterator<Item = Result<(Cid, Pin), Error>> {
        self.stamped().map(|row| row.map(|row| (row.cid, row.pin)))
    }

    /// Like [`Pins::all`], with the stamps.
    pub(crate) fn stamped(&self) -> impl Iterator<Item = Result<StampedPin, Error>> {
        paged(Vec::new(), |after| self.catalog.page(PINS, after)).map(|row| {
            let (key, row) = row?;
            let (complete_at, pin) = decode(&row)?;
            Ok(StampedPin {
                cid: cid_of(&key)?,
                pin,
                complete_at,
            })
        })
    }

    /// Stores the pin of a CID, replacing any previous pin. The caller must have stored the blocks.
    pub fn set(&self, cid: Cid, pin: Pin) -> Result<(), Error> {
        let stamp = self.leases.next_stamp();
        let kind = pin.kind;

        self.catalog.write(move |transaction| {
            if pin.kind == PinKind::Direct && recursive_pin(transaction, &cid)?.is_some() {
                return Err(Error::PinnedRecursively(cid));
            }
            transaction.set(key(&cid), Some(encode(stamp, &pin)));
            Ok(())
        })?;

        self.n_pins.fetch_add(1, Ordering::Relaxed);
        if kind == PinKind::Recursive {
            // Sending fails only if there is no subscriber.
            let _ = self.new_roots.send(cid);
        }
        Ok(())
    }

    /// Pins `to` with the same pin name as `from`, which must be pinned recursively. If `unpins` is
    /// set, then unpins `from`.
    pub fn update(&self, from: Cid, to: Cid, unpins: bool) -> Result<(), Error> {
        let stamp = self.leases.next_stamp();
        let removal = if unpins {
            self.removal(&from)
        } else {
            Vec::new()
        };

        self.catalog.write(move |transaction| {
            let pin = recursive_pin(transaction, &from)?.ok_or(Error::UpdateFrom)?;
            if from == to {
                return Ok(());
            }
            if recursive_pin(transaction, &to)?.is_some() {
                return Err(Error::UpdateTo);
            }

            transaction.set(key(&to), Some(encode(stamp, &pin)));
            for (key, value) in removal {
                transaction.set(key, value);
            }
            Ok(())
        })?;

        self.n_pins.fetch_add(1, Ordering::Relaxed);
        self.n_unpins.fetch_add(unpins.into(), Ordering::Relaxed);
        let _ = self.new_roots.send(to);
        Ok(())
    }

    /// Removes a pin. Removing a recursive pin requires `recursive`.
    pub fn remove(&self, cid: Cid, recursive: bool) -> Result<(), Error> {
        let removal = self.removal(&cid);
        self.catalog.write(move |transaction| {
            let row = transaction.get(&key(&cid))?.ok_or(Error::NotPinned)?;
            let (_, pin) = decode(&row)?;
            if pin.kind == PinKind::Recursive && !recursive {
                return Err(Error::IsPinnedRecursively(cid));
            }

            for (key, value) in removal {
                transaction.set(key, value);
            }
            Ok(())
        })?;

        self.n_unpins.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the changes of the catalog that remove a pin.
    fn removal(&self, cid: &Cid) -> Vec<Change> {
        let stamp = self.leases.next_stamp();
        let deletion = (key(cid), None);
        if !self.records_unpins {
            return vec![deletion];
        }

        let unpin = [UNPINS, &(!stamp).to_be_bytes(), &cid.to_bytes()].concat();
        vec![(unpin, Some(Vec::new())), deletion]
    }

    /// Returns the number of pins that were written since the start.
    pub(crate) fn n_pins(&self) -> u64 {
        self.n_pins.load(Ordering::Relaxed)
    }

    /// Returns the number of pins that were removed since the start.
    pub fn n_unpins(&self) -> u64 {
        self.n_unpins.load(Ordering::Relaxed)
    }

    /// Iterates over the remembered removals and their stamps, newest first.
    pub(crate) fn unpins(&self) -> impl Iterator<Item = Result<(Cid, u64), Error>> {
        paged(Vec::new(), |after| self.catalog.page(UNPINS, after)).map(|row| {
            let key = row?.0;
            let (stamp, cid) = key.split_first_chunk().ok_or_else(damaged)?;
            Ok((cid_of(cid)?, !u64::from_be_bytes(*stamp)))
        })
    }

    /// Forgets the removals up to a stamp.
    pub(crate) fn forget_unpins(&self, up_to: u64) -> Result<(), Error> {
        loop {
            let page = self.catalog.page(UNPINS, &(!up_to).to_be_bytes())?;
            if page.is_empty() {
                return Ok(());
            }

            let deletions = page
                .into_iter()
                .map(|(key, _)| ([UNPINS, &key].concat(), None));
            self.catalog.set(deletions.collect())?;
        }
    }
}

/// Converts a row of the table of pins of an earlier release, or returns `None` if it is damaged.
pub(crate) fn import(cid: &[u8], row: &[u8], stamp: u64) -> Option<Change> {
    let row = [&stamp.to_be_bytes(), row].concat();
    decode(&row).ok()?;
    Some((key(&cid_of(cid).ok()?), Some(row)))
}

/// Returns the pin of a CID if it is recursive.
fn recursive_pin(transaction: &Transaction<'_>, cid: &Cid) -> Result<Option<Pin>, Error> {
    let Some(row) = transaction.get(&key(cid))? else {
        return Ok(None);
    };

    let (_, pin) = decode(&row)?;
    Ok((pin.kind == PinKind::Recursive).then_some(pin))
}

fn key(cid: &Cid) -> Vec<u8> {
    [PINS, &cid.to_bytes()].concat()
}

fn cid_of(bytes: &[u8]) -> Result<Cid, Error> {
    Cid::try_from(bytes).map_err(|_| damaged())
}

fn encode(stamp: u64, pin: &Pin) -> Vec<u8> {
    [
        &stamp.to_be_bytes()[..],
        &[u8::from(pin.kind == PinKind::Recursive)],
        pin.name.as_bytes(),
    ]
    .concat()
}

fn decode(row: &[u8]) -> Result<(u64, Pin), Error> {
    let (stamp, kind, name) = match row.split_first_chunk() {
        Some((stamp, [0, name @ ..])) => (stamp, PinKind::Direct, name),
        Some((stamp, [1, name @ ..])) => (stamp, PinKind::Recursive, name),
        _ => return Err(damaged()),
    };

    let name = String::from_utf8_lossy(name).into_owned();
    Ok((u64::from_be_bytes(*stamp), Pin { kind, name }))
}

fn damaged() -> Error {
    Error::message("a pin in the node's catalog cannot be decoded")
}
