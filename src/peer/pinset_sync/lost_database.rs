//! Whether this peer's database replaces a lost one, whose pins nobody has brought back.
//!
//! Such a peer works like a new one, as in Go. But it must not report that all is well.

use std::sync::Arc;

use cluster_api::{Error, Result};
use store::{kv, sync_state};

use super::PinsetSync;

impl PinsetSync {
    /// Returns whether the pinset may lack the pins of a lost database. An unreadable record is no
    /// evidence against that.
    pub(crate) fn has_lost_database(&self) -> bool {
        kv::read(&*self.db, sync_state::has_loss).unwrap_or(true)
    }

    /// Ends the report of a lost database, because another member or the operator has supplied
    /// the pinset.
    pub(crate) async fn forget_lost_database(&self) -> Result<()> {
        if !self.has_lost_database() {
            return Ok(());
        }

        let db = Arc::clone(&self.db);
        let written =
            base::task::spawn_blocking(move || kv::write(&*db, sync_state::forget_loss)).await;
        let written = written.map_err(|cause| Error::internal(cause.to_string()))?;
        written.map_err(|cause| Error::internal(cause.to_string()))
    }
}
