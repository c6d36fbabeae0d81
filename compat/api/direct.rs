//! Requests for a direct pin that the Go implementation carries out as recursive ones.

use cluster_types::{Cid, PinMode, PinOptions};

use crate::{ClusterApi, Result};

/// Runs `write` with `options`. If a direct pin is refused and the CID is pinned recursively, runs
/// it again for a recursive pin, which the Go implementation would have made.
pub async fn keeping_recursive<T, F: Future<Output = Result<T>>>(
    api: &dyn ClusterApi,
    cid: Cid,
    options: PinOptions,
    write: impl Fn(PinOptions) -> F,
) -> Result<T> {
    if options.mode != PinMode::Direct {
        return write(options).await;
    }

    let refusal = match write(options.clone()).await {
        Ok(written) => return Ok(written),
        Err(refusal) => refusal,
    };
    let existing = api.allocation_for_write(cid).await;
    if !existing.is_ok_and(|pin| pin.options.mode == PinMode::Recursive) {
        return Err(refusal);
    }

    let recursive = PinOptions {
        mode: PinMode::Recursive,
        ..options
    };
    write(recursive).await
}
