//! The persistent dirty flag, which records that DAG nodes are or may be missing.

use store::{KvRead, Table};

use super::Effects;

/// Key in [`Table::Meta`] that is present while a branch of the DAG is known or suspected to be
/// incomplete.
pub(super) const DIRTY_KEY: &[u8] = store::meta::CRDT_DIRTY;

/// Value of [`DIRTY_KEY`] if [`Table::Unfinished`] lists all missing DAG nodes.
const UNFINISHED: &[u8] = b"unfinished";

/// Whether the local DAG is complete, lacks known nodes, or must be checked in full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum DagDamage {
    /// No DAG nodes are known to be missing.
    #[default]
    None,
    /// DAG nodes are missing, and [`Table::Unfinished`] lists all of them.
    Unfinished,
    /// An operator marked the DAG dirty, so the whole DAG must be checked.
    Marked,
}

impl DagDamage {
    pub(super) fn load(view: &dyn KvRead) -> Result<Self, store::Error> {
        Ok(match view.get(Table::Meta, DIRTY_KEY)? {
            None => Self::None,
            Some(UNFINISHED) => Self::Unfinished,
            Some(_) => Self::Marked,
        })
    }

    pub(super) fn store(self, effects: &mut Effects) {
        match self {
            Self::None => effects.delete(Table::Meta, DIRTY_KEY.to_vec()),
            Self::Unfinished => effects.put(Table::Meta, DIRTY_KEY.to_vec(), UNFINISHED.to_vec()),
            Self::Marked => effects.put(Table::Meta, DIRTY_KEY.to_vec(), Vec::new()),
        }
    }
}
