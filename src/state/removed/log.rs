//! Stores the records of removed pins. Each record has one row by CID, and one by time.

use std::ops::ControlFlow;

use cluster_types::go::time::Time;
use cluster_types::{Cid, Party, RemovedPin};
use store::meta::{
    GUEST_REMOVED_PIN_PREFIX, GUEST_REMOVED_TIME_PREFIX, REMOVED_PIN_PREFIX, REMOVED_TIME_PREFIX,
};
use store::{Error, Kv, KvRead, KvWrite, Table, kv};
use wire::{key, pin_pb};

/// Size of a time in a key or a value.
const TIME_BYTES: usize = size_of::<i64>();

/// The first byte of the name of a guest's log. Her party follows.
const GUEST_TAG: u8 = b'g';
const REFUSED_TAG: u8 = b'r';

/// Number of records that are copied in one transaction.
const RECORDS_PER_WRITE: usize = 1024;

/// One list of removed pins. It has at most one record for each CID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Log {
    /// What the cluster's users can restore.
    Cluster,
    /// What a guest has removed herself. Only she can restore it.
    Guest(Party),
    /// The pins of a guest that have turned out to exceed her quota.
    Refused(Party),
}

/// The position of a record in the order of removal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Position(Vec<u8>);

impl Position {
    /// Returns the time of the removal.
    pub fn time(&self) -> Time {
        time_of(&self.0)
    }

    /// Returns the CID of the removed pin.
    pub fn cid(&self) -> Option<Cid> {
        key::to_cid(self.key())
    }

    fn key(&self) -> &[u8] {
        self.0.get(TIME_BYTES..).unwrap_or_default()
    }
}

fn time_of(bytes: &[u8]) -> Time {
    Time::from_unix_nanos(bytes.first_chunk().copied().map_or(0, i64::from_be_bytes))
}

impl Log {
    /// Returns the cluster's log, and those of the guests that have records.
    pub fn all(view: &dyn KvRead) -> Result<Vec<Self>, Error> {
        let mut logs = vec![Self::Cluster];
        let mut after: Option<Vec<u8>> = None;
        loop {
            let mut name = None;
            let prefix = GUEST_REMOVED_TIME_PREFIX;
            view.scan(Table::Meta, prefix, after.as_deref(), &mut |row, _| {
                let first = row[prefix.len()..].split(|byte| *byte == 0).next();
                name = first.map(<[u8]>::to_vec);
                ControlFlow::Break(())
            })?;

            let Some(name) = name else { return Ok(logs) };
            logs.extend(Self::named(&name));
            // In the rows of this log, a zero byte follows the name.
            after = Some([prefix, &name, &[1]].concat());
        }
    }

    /// Returns the logs of guests that have a record for a pinset key.
    pub(crate) fn of_guests_with(view: &dyn KvRead, key: &[u8]) -> Result<Vec<Self>, Error> {
        let prefix = [GUEST_REMOVED_PIN_PREFIX, key, &[0]].concat();
        let mut logs = Vec::new();
        view.scan(Table::Meta, &prefix, None, &mut |row, _| {
            logs.extend(Self::named(&row[prefix.len()..]));
            ControlFlow::Continue(())
        })?;
        Ok(logs)
    }

    /// Returns the guest to whom the log belongs.
    pub const fn guest(&self) -> Option<&Party> {
        match self {
            Self::Cluster => None,
            Self::Guest(party) | Self::Refused(party) => Some(party),
        }
    }

    fn name(&self) -> Option<Vec<u8>> {
        let (tag, party) = match self {
            Self::Cluster => return None,
            Self::Guest(party) => (GUEST_TAG, party),
            Self::Refused(party) => (REFUSED_TAG, party),
        };
        Some([&[tag], party.to_string().as_bytes()].concat())
    }

    fn named(name: &[u8]) -> Option<Self> {
        let (tag, party) = name.split_first()?;
        let party = Party::from(String::from_utf8(party.to_vec()).ok()?);
        match *tag {
            GUEST_TAG => Some(Self::Guest(party)),
            REFUSED_TAG => Some(Self::Refused(party)),
            _ => None,
        }
    }

    fn pin_row(&self, key: &[u8]) -> Vec<u8> {
        match self.name() {
            Some(name) => [GUEST_REMOVED_PIN_PREFIX, key, &[0], &name].concat(),
            None => [REMOVED_PIN_PREFIX, key].concat(),
        }
    }

    fn time_prefix(&self) -> Vec<u8> {
        match self.name() {
            Some(name) => [GUEST_REMOVED_TIME_PREFIX, &name, &[0]].concat(),
            None => REMOVED_TIME_PREFIX.to_vec(),
        }
    }

    pub(crate) fn has(&self, view: &dyn KvRead, key: &[u8]) -> Result<bool, Error> {
        view.has(Table::Meta, &self.pin_row(key))
    }

    /// Returns the record of a CID, with its size and file names.
    pub fn get(&self, view: &dyn KvRead, cid: &Cid) -> Result<Option<RemovedPin>, Error> {
        let row = view.get(Table::Meta, &self.pin_row(key::of_cid(cid).as_bytes()))?;
        let Some(row) = row else { return Ok(None) };

        let encoded = row.get(TIME_BYTES..).unwrap_or_default();
        let pin = pin_pb::decode_as(*cid, encoded).map_err(|cause| Error::Damaged {
            table: Table::Meta.name(),
            message: format!("the removed pin {cid}: {cause}"),
        })?;

        let mut record = RemovedPin::new(pin, time_of(row));
        record.file = Some(crate::files::get(view, cid)?.into_info());
        Ok(Some(record))
    }

    /// Returns up to `limit` records that precede `before`, the most recent first.
    pub fn page(
        &self,
        view: &dyn KvRead,
        before: Option<&Position>,
        limit: usize,
    ) -> Result<Vec<Position>, Error> {
        let prefix = self.time_prefix();
        let before = before.map(|position| [&prefix[..], &position.0].concat());

        let mut page = Vec::new();
        view.scan_back(Table::Meta, &prefix, before.as_deref(), &mut |row, _| {
            page.push(Position(row[prefix.len()..].to_vec()));
            kv::continue_if(page.len() < limit)
        })?;
        Ok(page)
    }

    /// Copies the records into another database. Damaged ones are left out. Performs blocking I/O.
    pub fn copy(&self, from: &dyn KvRead, to: &dyn Kv) -> Result<(), Error> {
        let mut before = None;
        loop {
            let mut page = self.page(from, before.as_ref(), RECORDS_PER_WRITE)?;
            if page.is_empty() {
                return Ok(());
            }

            kv::write(to, |t| {
                page.iter()
                    .try_for_each(|position| self.copy_record(from, t, position))
            })?;
            before = page.pop();
        }
    }

    fn copy_record(
        &self,
        from: &dyn KvRead,
        t: &mut dyn KvWrite,
        position: &Position,
    ) -> Result<(), Error> {
        let row = match from.get(Table::Meta, &self.pin_row(position.key())) {
            Err(cause) if cause.is_damage() => None,
            row => row?,
        };
        match row.and_then(|row| row.get(TIME_BYTES..)) {
            Some(pin) => self.put(t, position.key(), pin, position.time()),
            None => Ok(()),
        }
    }

    /// Writes the record of an encoded pin, in place of an earlier one.
    pub(super) fn put(
        &self,
        t: &mut dyn KvWrite,
        key: &[u8],
        pin: &[u8],
        removed_at: Time,
    ) -> Result<(), Error> {
        self.delete(t, key)?;

        let time = removed_at.unix_nanos().to_be_bytes();
        let time_row = [&self.time_prefix()[..], &time, key].concat();
        t.put(Table::Meta, &self.pin_row(key), &[&time, pin].concat())?;
        t.put(Table::Meta, &time_row, b"")
    }

    /// Deletes the record for a pinset key.
    pub(super) fn delete(&self, t: &mut dyn KvWrite, key: &[u8]) -> Result<(), Error> {
        let row = t.get(Table::Meta, &self.pin_row(key))?;
        let Some(time) = row.and_then(|row| row.get(..TIME_BYTES)) else {
            return Ok(());
        };

        let position = Position([time, key].concat());
        self.delete_at(t, &position)
    }

    fn delete_at(&self, t: &mut dyn KvWrite, position: &Position) -> Result<(), Error> {
        let time_row = [&self.time_prefix()[..], &position.0].concat();
        if t.delete(Table::Meta, &time_row)? {
            t.delete(Table::Meta, &self.pin_row(position.key()))?;
        }
        Ok(())
    }

    /// Deletes the record of a CID, and its file names unless they are still needed.
    pub fn forget(&self, t: &mut dyn KvWrite, cid: &Cid) -> Result<(), Error> {
        self.delete(t, key::of_cid(cid).as_bytes())?;
        crate::files::remove_unneeded(t, cid)
    }

    /// Like [`Self::forget`], unless the pin has been removed again since.
    pub fn forget_at(&self, t: &mut dyn KvWrite, position: &Position) -> Result<(), Error> {
        self.delete_at(t, position)?;
        match position.cid() {
            Some(cid) => crate::files::remove_unneeded(t, &cid),
            None => Ok(()),
        }
    }
}
