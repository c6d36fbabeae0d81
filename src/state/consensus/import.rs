//! Import steps that both consensus implementations share: applying overrides to the pins and
//! sorting them.

use std::path::Path;

use cluster_types::go::time::Time;
use cluster_types::sort::{Sorted, Sorter};
use cluster_types::{PeerId, Pin, PinType};
use wire::{key, pin_pb};

use super::Error;

/// Maximum bytes of keys and values per import transaction. LMDB keeps uncommitted writes in
/// memory.
pub const MAX_WRITE_BYTES: usize = 8 << 20;

/// Maximum number of expired pins that the log names.
const MAX_NAMED_PINS: usize = 20;

/// Settings that an import overrides in every pin. Zero and empty values override nothing.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    /// If positive, replaces the minimum replication factor of every imported pin.
    pub replication_factor_min: i64,
    /// If positive, replaces the maximum replication factor of every imported pin.
    pub replication_factor_max: i64,
    /// The peers to allocate every pin to, applied if not empty.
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

/// Encodes the pins and sorts them by key, spilling to the directory `scratch` if necessary. Also
/// returns the number of pins read.
pub fn sort_pins<E: std::fmt::Display>(
    pins: impl IntoIterator<Item = Result<Pin, E>>,
    overrides: &Overrides,
    scratch: &Path,
) -> Result<(Sorted, u64), Error> {
    let mut sorter = Sorter::new(scratch);
    let mut n_pins = 0;
    let mut n_incomplete = 0_u64;
    let mut example = None;
    let mut expired = ExpiredPins::default();
    let now = Time::now();

    for pin in pins {
        let mut pin = pin.map_err(message)?;
        overrides.apply(&mut pin);
        let (min, max) = pin.options.factors();
        if i32::try_from(min).is_err() || i32::try_from(max).is_err() {
            let cid = pin.cid;
            return Err(message(format!(
                "the replication factors {min} and {max} of {cid} cannot be stored"
            )));
        }
        if is_incomplete(&pin) {
            n_incomplete += 1;
            example = example.or(Some(pin.cid));
        }
        if pin.is_expired_at(now) {
            expired.add(&pin);
        }

        sorter
            .push(key::of_cid(&pin.cid).as_bytes(), &pin_pb::encode(&pin))
            .map_err(message)?;
        n_pins += 1;
    }

    if let Some(cid) = example {
        tracing::warn!(
            target: "service",
            "{n_incomplete} of {n_pins} pins, such as {cid}, have no type or are allocated to no \
             peer, so their content may not be kept; set their type, mode and replication \
             factors as in an export, and import again"
        );
    }
    expired.warn();

    Ok((sorter.finish().map_err(message)?, n_pins))
}

/// The imported pins whose expiry has passed. It may have been lifted after the file was written.
#[derive(Default)]
struct ExpiredPins {
    n_pins: u64,
    first_cids: Vec<String>,
}

impl ExpiredPins {
    fn add(&mut self, pin: &Pin) {
        self.n_pins += 1;
        if self.first_cids.len() < MAX_NAMED_PINS {
            self.first_cids.push(pin.cid.to_string());
        }
    }

    fn warn(&self) {
        if self.n_pins == 0 {
            return;
        }

        tracing::warn!(
            target: "service",
            "the expiry time of {} of the pins has passed, so the cluster will unpin them, for \
             example {}. To keep the content of one, import the file again without its line \
             before you start a peer, and then run `ipfs-cluster-ctl pin add CID`",
            self.n_pins,
            self.first_cids.join(", ")
        );
    }
}

/// Returns whether a pin lacks its type or its peers, as in a file that lists only CIDs.
fn is_incomplete(pin: &Pin) -> bool {
    let has_peers = pin.is_pin_everywhere() || pin.allocations.iter().flatten().next().is_some();
    pin.pin_type == PinType::Bad || (pin.pin_type == PinType::Data && !has_peers)
}

pub fn message(cause: impl std::fmt::Display) -> Error {
    Error::Message(cause.to_string())
}
