//! Timeouts and polling for tests that wait for asynchronous effects.

use std::time::Duration;

use tokio::time::Instant;

/// Default time that a test waits for a future or a condition. It is long enough for a heavily loaded machine.
pub const LIMIT: Duration = Duration::from_secs(120);

/// Interval between two checks of a polled condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Awaits `future`. If it takes longer than [`LIMIT`], panics with a message that includes `what`.
pub async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(LIMIT, future).await.unwrap_or_else(|_| panic!("not within {LIMIT:?}: {what}"))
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
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    while !holds().await {
        if Instant::now() > deadline {
            return Err(format!("never within {limit:?}: {what}"));
        }
        ticks.tick().await;
    }
    Ok(())
}
