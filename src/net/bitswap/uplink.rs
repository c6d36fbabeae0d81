//! Gives the blocks for members precedence on the uplink.
//!
//! Connections share a full line about equally, so twenty readers would leave a member a twentieth.
//! While blocks go to a member, all other peers therefore take turns, and count as one connection.

use std::pin::pin;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout, timeout_at};

/// A write ends when its bytes are buffered. They are assumed to leave at this rate, but within
/// [`MAX_DRAIN_TIME`].
const DRAIN_BYTES_PER_SECOND: f64 = 256.0 * 1024.0;
const MAX_DRAIN_TIME: Duration = Duration::from_secs(5);

/// A turn ends after this time, so that a slow reader cannot hold up the others.
const MAX_TURN: Duration = Duration::from_secs(2);

/// A message up to this size needs no turn.
const SMALL_BYTES: usize = 16 << 10;

pub(super) struct Uplink {
    /// Until when blocks are on their way to a member. The lock is held only briefly.
    reserved_until: Mutex<Instant>,
    turn: Semaphore,
}

impl Uplink {
    pub(super) fn new() -> Self {
        Self {
            reserved_until: Mutex::new(Instant::now()),
            turn: Semaphore::new(1),
        }
    }

    /// Runs `write`, which sends blocks of this size.
    pub(super) async fn send<T>(
        &self,
        is_for_member: bool,
        n_bytes: usize,
        write: impl Future<Output = T>,
    ) -> T {
        let mut write = pin!(write);
        if is_for_member {
            self.reserve(n_bytes);
        } else if n_bytes > SMALL_BYTES
            && let Some(_turn) = self.wait_for_turn().await
            && let Ok(written) = timeout(MAX_TURN, &mut write).await
        {
            return written;
        }
        write.await
    }

    fn reserve(&self, n_bytes: usize) {
        let now = Instant::now();
        let drain_time = Duration::from_secs_f64(n_bytes as f64 / DRAIN_BYTES_PER_SECOND);

        let mut until = self.reserved_until.lock();
        *until = (now.max(*until) + drain_time).min(now + MAX_DRAIN_TIME);
    }

    /// Returns `None` as soon as no member needs the uplink.
    async fn wait_for_turn(&self) -> Option<SemaphorePermit<'_>> {
        let mut turn = pin!(self.turn.acquire());
        loop {
            let until = *self.reserved_until.lock();
            if until <= Instant::now() {
                return None;
            }
            if let Ok(turn) = timeout_at(until, &mut turn).await {
                return turn.ok();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// Returns after how many seconds each of four concurrent writes has started.
    async fn starts(uplink: &Uplink, is_for_member: bool, write_seconds: u64) -> Vec<u64> {
        let began_at = Instant::now();
        let write = async || {
            let waited = began_at.elapsed();
            sleep(Duration::from_secs(write_seconds)).await;
            waited.as_secs()
        };
        join_all((0..4).map(|_| uplink.send(is_for_member, 1 << 20, write()))).await
    }

    #[tokio::test(start_paused = true)]
    async fn strangers_take_turns_only_while_a_member_is_served() {
        let uplink = Uplink::new();
        assert_eq!(starts(&uplink, false, 1).await, [0, 0, 0, 0]);

        assert_eq!(starts(&uplink, true, 1).await, [0, 0, 0, 0]);
        assert_eq!(starts(&uplink, false, 1).await, [0, 1, 2, 3]);

        starts(&uplink, true, 0).await;
        assert_eq!(starts(&uplink, false, 100).await, [0, 2, 4, 5]);
    }
}
