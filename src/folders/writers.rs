//! Chooses the name under which this peer adds a change to a version vector.
//!
//! A change claims to contain all earlier ones of its writer. So another name is needed if one of
//! those is out of reach, or is missing from the pinset for a moment. That happens when two peers
//! write the same pin at once, for folders with equal content.

use std::collections::HashMap;
use std::sync::Arc;

use cluster_types::VersionVector;
use parking_lot::Mutex;

use crate::Job;
use crate::folder::Folder;

/// How long a change is remembered, in microseconds. The peers repair a pin within seconds.
const MEMORY: u64 = 3600 * 1_000_000;

/// The stamp of this peer's last change, by the ID of the folder and the name of the writer. The lock
/// is never held across an await.
#[derive(Clone, Default)]
pub(crate) struct LastChanges(Arc<Mutex<HashMap<(String, String), u64>>>);

impl Job<'_> {
    /// Adds the change with a stamp to the vector of its parent.
    pub(crate) fn advance(&self, folder: &Folder, seen: &mut VersionVector, stamp: u64) {
        let own = self.host.writer();
        let mut last_changes = self.last_changes.0.lock();
        last_changes.retain(|_, last| stamp.saturating_sub(*last) < MEMORY);

        let mut key = (self.id.to_owned(), own.clone());
        for n in 1_u64.. {
            let stored = folder.versions.iter().map(|it| it.seen.get(&key.1));
            let last = stored.chain(last_changes.get(&key).copied()).max();
            if last.unwrap_or(0) <= seen.get(&key.1) {
                break;
            }
            key.1 = format!("{own}x{n}");
        }

        seen.advance(&key.1, stamp);
        last_changes.insert(key, stamp);
    }
}
