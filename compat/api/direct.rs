//! Requests for a direct pin that the Go implementation carries out as recursive ones.

use cluster_types::{Cid, PinMode, PinOptions};

use crate::{ClusterApi, Result};

/// Turns a request for a direct pin into one for a recursive pin, if only the users have pinned
/// `cid`, and recursively. The depth of a shared pin follows from its claims.
pub async fn keep_recursive(
    api: &dyn ClusterApi,
    cid: Cid,
    options: &mut PinOptions,
) -> Result<()> {
    if options.mode != PinMode::Direct {
        return Ok(());
    }

    match api.allocation_for_write(cid).await {
        Ok(existing) if existing.options.has_marks() => {}
        Ok(existing) => options.mode = existing.options.mode,
        Err(cause) if cause.is_not_found() => {}
        Err(cause) => return Err(cause),
    }
    Ok(())
}
