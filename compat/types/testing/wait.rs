//! Timeouts and polling for tests that wait for asynchronous effects.

use std::time::Duration;

use tokio::time::Instant;

/// Default time that a test waits for a future or a condition. It is long enough for a heavily
/// loaded machine.
pub const LIMIT: Duration = Duration::from_secs(120);

/// Minimum pause between two checks of a polled condition.
const MIN_PAUSE: Duration = Duration::from_millis(20);

/// Maximum pause between two checks of a polled condition.
const MAX_PAUSE: Duration = Duration::from_millis(200);

/// Awaits `future`. If it takes longer than [`LIMIT`], panics with a message that includes `what`.
pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(LIMIT, future)
        .await
        .unwrap_or_else(|_| panic!("not within {LIMIT:?}: {what}"))
}

/// Polls a condition until it is true. After [`LIMIT`], returns an error that includes `what`.
pub async fn eventually(what: &str, holds: impl AsyncFnMut() -> bool) -> Result<(), String> {
    eventually_within(LIMIT, what, holds).await
}

/// Like [`eventually`], but with a custom timeout.
pub async fn eventually_within(
    limit: Duration,
    what: &str,
    mut holds: impl AsyncFnMut() -> bool,
) -> Result<(), String> {
    let deadline = Instant::now() + limit;
    loop {
        let began = Instant::now();
        if holds().await {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(format!("never within {limit:?}: {what}"));
        }
        // A slow check is repeated less often, or it would take the CPU from the work that it waits
        // for.
        tokio::time::sleep((began.elapsed() * 8).clamp(MIN_PAUSE, MAX_PAUSE)).await;
    }
}
