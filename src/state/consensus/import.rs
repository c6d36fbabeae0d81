//! What every import does to pins before they are written.

use std::path::Path;

use cluster_compat::types::{PeerId, Pin};
use wire::{key, pin_pb};

use super::Error;
use crate::{Sorted, Sorter};

/// Bytes of keys and values written in one transaction of an import: LMDB keeps what a transaction writes in memory.
pub const MAX_WRITE_BYTES: usize = 8 << 20;

/// What an import changes of each pin; zeros and empty lists change nothing.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    /// Fewest copies, if above zero.
    pub replication_factor_min: i64,
    /// Most copies, if above zero.
    pub replication_factor_max: i64,
    /// Allocations, if any.
    pub allocations: Vec<PeerId>,
}

impl Overrides {
    fn apply(&self, pin: &mut Pin) {
        if self.replication_factor_max > 0 {
            pin.options.replication_factor_max = self.replication_factor_max;
        }
        if self.replication_factor_min > 0 {
            pin.options.replication_factor_min = self.replication_factor_min;
        }
        if !self.allocations.is_empty() {
            pin.allocations = Some(self.allocations.clone());
        }
    }
}

/// The rows of pins in the order of their keys, and how many pins were read. What does not fit into memory goes into
/// `scratch`.
pub fn sorted<E: std::fmt::Display>(
    pins: impl IntoIterator<Item = Result<Pin, E>>,
    overrides: &Overrides,
    scratch: &Path,
) -> Result<(Sorted, u64), Error> {
    let mut sorter = Sorter::new(scratch);
    let mut n_pins = 0;
    for pin in pins {
        let mut pin = pin.map_err(message)?;
        overrides.apply(&mut pin);
        sorter.push(key::of_cid(&pin.cid).as_bytes(), &pin_pb::encode(&pin)).map_err(message)?;
        n_pins += 1;
    }
    Ok((sorter.finish().map_err(message)?, n_pins))
}

pub fn message(cause: impl std::fmt::Display) -> Error {
    Error::Message(cause.to_string())
}
