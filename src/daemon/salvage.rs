//! Saves the intact pins of a stopped peer whose database has damaged ones.

use std::io::Write;
use std::sync::Arc;

use cluster_compat::config::{Config, Consensus};
use crdt::SetReads;
use raft::offline::UnappliedPins;
use state::Pinset;
use store::pages::Scope;
use store::{Db, Salvage};
use tracing::error;

use super::data;

/// A pinset in which some rows do not match their checksums.
pub(crate) struct DamagedPinset {
    db: Db,
    is_raft: bool,
}

impl DamagedPinset {
    /// Checks the pins of a peer, and returns `None` if all are intact. The caller holds the lock
    /// of the configuration directory.
    pub(crate) fn open(config: &Config) -> Result<Option<Self>, store::Error> {
        if !store::exists(&data::path(config)) {
            return Ok(None);
        }

        let db = data::open_checked(config, Scope::Pins)?;
        match db.verify(Scope::Pins) {
            Ok(()) => Ok(None),
            Err(cause) if cause.is_damage() => Ok(Some(Self {
                db,
                is_raft: config.consensus() == Some(Consensus::Raft),
            })),
            Err(cause) => Err(cause),
        }
    }

    /// Writes the intact pins as JSON lines, and returns their number. Logs what is left out.
    pub(crate) fn export(
        self,
        unapplied: &UnappliedPins,
        out: impl Write,
    ) -> Result<u64, state::Error> {
        if let Err(cause) = crdt::offline::replay(&self.db) {
            error!(target: "service", "the last batch of writes is left out: {cause}");
        }

        let salvage = Salvage::new(self.db.clone());
        let pinset = if self.is_raft {
            Pinset::new(Arc::new(salvage.clone()))
        } else {
            Pinset::new(Arc::new(SetReads(salvage.clone())))
        };
        let mut pins = pinset.snapshot(self.db.folder(), || false)?;

        for key in salvage.take_omitted() {
            let name = match wire::key::to_cid(&key) {
                Some(cid) => cid.to_string(),
                None => key.escape_ascii().to_string(),
            };
            error!(target: "service", "the pin {name} is damaged, and is left out");
        }

        let applied = std::iter::from_fn(|| pins.next_pin().transpose());
        state::export_pins(unapplied.after(applied), out)
    }
}
