//! Applies the effects of the CRDT core in a write transaction, and collects what must be published
//! after the commit.

use cluster_types::Cid;
use state::consensus::PinsetEvent;
use store::meta::GIVEN_UP_PREFIX;
use store::{KvWrite, Table, outbox};
use tracing::{debug, info};
use wire::key;

use super::core::{self, Change, Effects, Event, Row, State, Write};
use super::events::{reallocated, to_event};

/// The results of a transaction, which are published once the transaction is durable.
#[derive(Default)]
pub struct Committed {
    pub(super) changes: Vec<Change>,
    /// DAG nodes that the transaction created or merged.
    pub(super) stored: Vec<Cid>,
    /// DAG nodes that the transaction created locally.
    pub(super) made: Vec<Cid>,
    /// The reason and the number of items of each batch commit, for logging.
    pub(super) commits: Vec<(&'static str, usize)>,
    /// Keys for which a repair or an edit may conflict with a concurrent write or delete.
    pub(super) unsettled: Vec<String>,
    /// For each compare-and-swap command, which of its items were applied.
    pub(super) replaced: Vec<Vec<bool>>,
    /// Whether the changes come from a snapshot. Such changes are not logged individually, because
    /// there may be millions.
    pub(super) is_from_snapshot: bool,
    /// Keys for which this transaction added or removed a version.
    pub(super) touched: Vec<String>,
    pub(super) maintenance: MaintenanceStats,
}

impl Committed {
    /// Passes an event to the CRDT state machine, applies the resulting writes, and collects what
    /// must be published after the commit. Returns the remaining effects for the caller to handle.
    pub fn handle(
        &mut self,
        state: &mut State,
        event: Event<'_>,
        transaction: &mut dyn KvWrite,
    ) -> Result<Effects, core::Error> {
        let mut effects = state.handle(event, transaction.as_read())?;
        apply_effects(&effects, transaction)?;

        self.touched.extend(effects.touched());
        self.changes.append(&mut effects.changes);
        self.stored
            .extend(effects.merged.into_iter().chain(effects.made));
        self.made.extend(effects.made);
        self.maintenance.add(&effects);
        self.unsettled.append(&mut effects.unsettled);

        Ok(effects)
    }

    /// Returns the events that report the transaction's changes, in order.
    pub fn into_events(self) -> impl Iterator<Item = PinsetEvent> {
        let changes = self.changes.into_iter().flat_map(move |change| {
            let reallocated = reallocated(&change);
            to_event(change, !self.is_from_snapshot)
                .into_iter()
                .chain(reallocated)
        });

        let unsettled = self
            .unsettled
            .into_iter()
            .filter_map(|key| key::to_cid(key.as_bytes()));
        changes.chain(unsettled.map(PinsetEvent::Unsettled))
    }
}

/// Counts the history maintenance done in one transaction, for logging.
#[derive(Default)]
pub(super) struct MaintenanceStats {
    n_compacted: usize,
    n_pruned: usize,
    n_reconciled: usize,
}

impl MaintenanceStats {
    pub(super) fn add(&mut self, effects: &core::Effects) {
        self.n_compacted += effects.n_compacted;
        self.n_pruned += effects.n_pruned;
        self.n_reconciled += effects.n_reconciled;
    }

    pub(super) fn log(&self) {
        let Self {
            n_compacted,
            n_pruned,
            n_reconciled,
        } = *self;
        if n_compacted > 0 {
            debug!(target: "crdt", "removed the blocks of {n_compacted} DAG nodes");
        }
        if n_pruned > 0 {
            info!(target: "crdt", "removed {n_pruned} superseded versions of pins");
        }
        if n_reconciled > 0 {
            info!(
                target: "crdt",
                "corrected {n_reconciled} pins that Go peers may hold from before the compaction"
            );
        }
    }
}

/// Applies the writes of an event and updates the pin search index. Also stores each changed key
/// for the pin tracker, so that the change reaches IPFS even if the peer crashes before the tracker
/// is notified.
pub(super) fn apply_effects(
    effects: &Effects,
    transaction: &mut dyn KvWrite,
) -> Result<(), store::Error> {
    // If the event removes a pin and writes it again, that write must find the unpin pending.
    for change in &effects.changes {
        if matches!(change, Change::Deleted { .. }) {
            outbox::enqueue(transaction, change.key().as_bytes())?;
        }
    }

    for write in &effects.writes {
        match write {
            Write::Put(Table::Values, key, row) => {
                let before = stored_value(transaction, key)?;
                let value = Row::parse(row)?.value;
                state::changed(transaction, key, before.as_deref(), Some(value))?;
                transaction.put(Table::Values, key, row)?;
            }
            Write::Delete(Table::Values, key) => {
                let before = stored_value(transaction, key)?;
                state::changed(transaction, key, before.as_deref(), None)?;
                transaction.delete(Table::Values, key)?;
            }
            Write::Put(Table::Meta, row, value) if row.starts_with(GIVEN_UP_PREFIX) => {
                let key = &row[GIVEN_UP_PREFIX.len()..];
                state::removed::on_superseded_write(transaction, key, value)?;
            }
            Write::Put(table, key, row) => transaction.put(*table, key, row)?,
            Write::Delete(table, key) => _ = transaction.delete(*table, key)?,
        }
    }

    for change in &effects.changes {
        if !matches!(change, Change::Deleted { .. }) {
            outbox::enqueue(transaction, change.key().as_bytes())?;
        }
    }
    Ok(())
}

fn stored_value(view: &dyn KvWrite, key: &[u8]) -> Result<Option<Vec<u8>>, store::Error> {
    view.get(Table::Values, key)?
        .map(|row| Ok(Row::parse(row)?.value.to_vec()))
        .transpose()
}
