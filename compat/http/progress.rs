//! Tells a client that reads slowly from one that has stopped.
//!
//! The socket of a slow reader is blocked nearly all the time, so the bytes that the client
//! acknowledges meanwhile count as progress. Its kernel acknowledges them in bursts, so a client
//! that has shown that it reads may pause for longer than a new one.

use std::os::fd::RawFd;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// The buffers of a client that does not read fill within this time. It is also the interval at
/// which a blocked socket is examined.
const SETTLE_TIME: Duration = Duration::from_millis(400);

/// The interval for a client that is known to read, or has been blocked for this long.
const SLOW_CHECK_EVERY: Duration = Duration::from_secs(3);

/// A client is known to read once it has resumed this often. Its kernel may do so once by itself.
const MIN_RESUMPTIONS: u32 = 2;

/// How long such a client may acknowledge nothing.
const READER_PAUSE: Duration = Duration::from_secs(30);

/// How the client of a connection takes its responses. The lock is never held across an await.
#[derive(Default)]
pub(super) struct Progress {
    state: Mutex<State>,
    blocked: Notify,
}

#[derive(Default)]
struct State {
    /// When the client last took bytes, if writes are blocked.
    idle_since: Option<Instant>,
    /// The bytes that it had not acknowledged at the last check since writes were blocked.
    n_unacknowledged: Option<u64>,
    /// How often it has taken bytes after its buffers were full.
    n_resumptions: u32,
    /// How long it may pause although it is not known to read.
    allowance: Duration,
}

impl Progress {
    /// Records that writes have become blocked, or have resumed.
    pub(super) fn set_blocked(&self, is_blocked: bool) {
        let mut state = self.state.lock();
        if state
            .idle_since
            .is_some_and(|at| at.elapsed() >= SETTLE_TIME)
        {
            state.n_resumptions = state.n_resumptions.saturating_add(1);
        }

        state.n_unacknowledged = None;
        state.idle_since = is_blocked.then(Instant::now);
        if is_blocked {
            self.blocked.notify_one();
        }
    }

    pub(super) fn allow_pauses(&self, allowance: Duration) {
        self.state.lock().allowance = allowance;
    }

    pub(super) fn is_blocked(&self) -> bool {
        self.state.lock().idle_since.is_some()
    }

    /// Returns when the client last took bytes, if it has paused for longer than it may.
    pub(super) fn stalled_since(&self) -> Option<Instant> {
        let state = self.state.lock();
        let allowance = if state.n_resumptions >= MIN_RESUMPTIONS {
            READER_PAUSE.max(state.allowance)
        } else {
            state.allowance
        };
        state.idle_since.filter(|at| at.elapsed() >= allowance)
    }

    /// Follows the acknowledgements while writes are blocked. Never returns.
    pub(super) async fn watch(&self, n_unacknowledged: impl Fn() -> Option<u64>) {
        loop {
            self.blocked.notified().await;
            let mut pause = Some(SETTLE_TIME);
            while let Some(duration) = pause {
                sleep(duration).await;
                pause = n_unacknowledged().and_then(|n_bytes| self.on_check(n_bytes));
            }
        }
    }

    /// Returns the pause before the next check, or `None` if writes are not blocked.
    fn on_check(&self, n_unacknowledged: u64) -> Option<Duration> {
        let mut state = self.state.lock();
        let idle_for = state.idle_since?.elapsed();

        let before = state.n_unacknowledged.replace(n_unacknowledged);
        if before.is_some_and(|before| n_unacknowledged < before) {
            state.idle_since = Some(Instant::now());
            state.n_resumptions = state.n_resumptions.saturating_add(1);
        }

        if state.n_resumptions >= MIN_RESUMPTIONS || idle_for >= SLOW_CHECK_EVERY {
            Some(SLOW_CHECK_EVERY)
        } else {
            Some(SETTLE_TIME)
        }
    }
}

/// Returns how many of the bytes written to a TCP socket its peer has not acknowledged.
#[cfg(target_os = "linux")]
pub(super) fn unacknowledged_bytes(socket: RawFd) -> Option<u64> {
    let mut n_bytes: libc::c_int = 0;

    // SAFETY: this request writes one `c_int` through the pointer, and changes nothing else. It
    // fails for a descriptor that is not open.
    #[allow(unsafe_code, reason = "neither socket2 nor rustix offers SIOCOUTQ")]
    let result = unsafe { libc::ioctl(socket, libc::TIOCOUTQ, &raw mut n_bytes) };
    u64::try_from(n_bytes).ok().filter(|_| result == 0)
}

/// On other systems, only a write that succeeds shows progress.
#[cfg(not(target_os = "linux"))]
pub(super) fn unacknowledged_bytes(_socket: RawFd) -> Option<u64> {
    None
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    /// Returns for how long a client is stalled after `seconds` behind a blocked socket, if it
    /// acknowledges bytes every 8 s until `stops_at`.
    async fn stall_after(seconds: u64, stops_at: u64) -> Option<Duration> {
        let progress = Progress::default();
        let began = Instant::now();
        progress.set_blocked(true);

        let watching = progress.watch(|| Some(1000 - began.elapsed().as_secs().min(stops_at) / 8));
        timeout(Duration::from_secs(seconds), watching)
            .await
            .unwrap_err();
        progress.stalled_since().map(|at| at.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn client_is_stalled_only_if_it_acknowledges_nothing() {
        assert_eq!(stall_after(2, 0).await, Some(Duration::from_secs(2)));
        assert_eq!(stall_after(600, 600).await, None);
        assert_eq!(stall_after(100, 80).await, None);
        assert!(stall_after(120, 80).await >= Some(READER_PAUSE));
    }
}
