//! Reads the pins that a stopped member has in its log, but not yet in its pinset.
//!
//! A leader acknowledges a write before its followers learn that it is committed. If the leader is
//! then lost, a follower's log has the only record of that write.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use cluster_types::{Cid, Pin};
use state::consensus::Error;
use state::consensus::import::message;
use store::pages::Scope;
use store::{KvRead, Table, kv, pages};

use super::RaftDirectory;
use crate::protocol::{Change, Payload};
use crate::schema;

/// The latest unapplied version of each pin. Removals are left out, because they may never have
/// been committed.
#[derive(Default)]
pub struct UnappliedPins(BTreeMap<Cid, Pin>);

impl UnappliedPins {
    /// Reads them from a database that is not open. Performs blocking I/O.
    pub fn read(directory: &RaftDirectory) -> Result<Self, Error> {
        pages::check(&directory.path, Scope::All)?;
        let db = RaftDirectory::open(&directory.path, directory.map_size_bytes)?;
        kv::read(&db, Self::scan)
    }

    /// Returns whether the pinset has all pins of the log.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the `applied` pins that the log does not replace, followed by those of the log.
    pub fn after<E>(
        &self,
        applied: impl Iterator<Item = Result<Pin, E>>,
    ) -> impl Iterator<Item = Result<Pin, E>> {
        let kept =
            applied.filter(|pin| !pin.as_ref().is_ok_and(|pin| self.0.contains_key(&pin.cid)));
        kept.chain(self.0.values().cloned().map(Ok))
    }

    fn scan(view: &dyn KvRead) -> Result<Self, Error> {
        let applied = schema::applied(view)?.map(|at| schema::key(at.index));
        let after = applied.as_ref().map(<[u8; 8]>::as_slice);

        let mut pins = Self::default();
        let mut outcome = Ok(());
        view.scan(Table::RaftLog, b"", after, &mut |key, row| {
            outcome = pins.add_entry(key, row);
            match outcome {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        })?;
        outcome.map(|()| pins)
    }

    fn add_entry(&mut self, key: &[u8], row: &[u8]) -> Result<(), Error> {
        let Payload::Normal(batch) = schema::entry(key, row)?.payload else {
            return Ok(());
        };

        let (_, _, changes) = batch.read().map_err(message)?;
        for change in changes {
            if let Change::Pin(pin) = change {
                self.0.insert(pin.cid, *pin);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use store::Mem;

    use super::*;
    use crate::protocol::{BatchWriter, EncodedChange, Entry, Member, log_id};

    fn pin(n: u8, name: &str) -> Pin {
        let mut pin = Pin::new(wire::crdt_pb::node_cid(&[n]));
        pin.options.name = name.to_owned();
        pin
    }

    #[test]
    fn later_entries_add_and_replace_pins_but_remove_none() {
        let at = |index| log_id(1, Member::default(), index);
        let changes = [
            EncodedChange::pin(&pin(0, "applied")),
            EncodedChange::pin(&pin(1, "edited")),
            EncodedChange::unpin(&pin(2, "").cid),
            EncodedChange::pin(&pin(3, "new")),
        ];

        let db = Mem::new();
        kv::write(&db, |t| schema::put_applied(t, &at(0))).unwrap();
        for (index, change) in (0..).zip(&changes) {
            let mut batch = BatchWriter::default();
            batch.push(change);
            let entry = Entry {
                log_id: at(index),
                payload: Payload::Normal(batch.finish(&[0; 16], 0)),
            };
            kv::write(&db, |t| schema::put_entry(t, &entry)).unwrap();
        }

        let unapplied = kv::read(&db, UnappliedPins::scan).unwrap();
        let pinset = [pin(1, "outdated"), pin(2, "kept")].map(Ok::<_, Error>);
        let pins = unapplied.after(pinset.into_iter());
        let mut names: Vec<String> = pins.map(|pin| pin.unwrap().options.name).collect();
        names.sort();
        assert_eq!(names, ["edited", "kept", "new"]);
    }
}
