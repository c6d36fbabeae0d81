//! Gives the blocks for members precedence on the uplink.
//!
//! Connections share a full line about equally, so four readers would leave a member a fifth. While
//! blocks go to a member, every other peer therefore pauses after each slow write. A fast write shows
//! that the line has enough for the member too.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// A write ends when its bytes are buffered. Those for a member are assumed to leave at this rate,
/// but within [`MAX_DRAIN_TIME`], which suffices for a full QUIC window.
const DRAIN_BYTES_PER_SECOND: f64 = 512.0 * 1024.0;
const MAX_DRAIN_TIME: Duration = Duration::from_secs(20);

/// A write is slow below this rate.
const FAST_BYTES_PER_SECOND: f64 = 2048.0 * 1024.0;

/// A pause is this many times as long as its write, up to [`MAX_PAUSE`].
const PAUSE_FACTOR: u32 = 8;
const MAX_PAUSE: Duration = Duration::from_secs(20);

/// A message up to this size causes no pause.
const SMALL_BYTES: usize = 16 << 10;

pub(super) struct Uplink {
    /// Until when blocks are on their way to a member. The lock is held only briefly.
    reserved_until: Mutex<Instant>,
}

impl Uplink {
    pub(super) fn new() -> Self {
        Self {
            reserved_until: Mutex::new(Instant::now()),
        }
    }

    /// Notes that blocks of this size are about to be written to a member.
    pub(super) fn reserve(&self, n_bytes: usize) {
        let now = Instant::now();
        let drain_time = duration_at(DRAIN_BYTES_PER_SECOND, n_bytes);

        let mut until = self.reserved_until.lock();
        *until = (now.max(*until) + drain_time).min(now + MAX_DRAIN_TIME);
    }

    /// Pauses after a write to a stranger, if it was slow, while the uplink is reserved.
    pub(super) async fn make_way(&self, n_bytes: usize, write_time: Duration) {
        if n_bytes <= SMALL_BYTES || write_time < duration_at(FAST_BYTES_PER_SECOND, n_bytes) {
            return;
        }

        let ends_at = Instant::now() + MAX_PAUSE.min(write_time * PAUSE_FACTOR);
        loop {
            let until = ends_at.min(*self.reserved_until.lock());
            if until <= Instant::now() {
                return;
            }
            sleep_until(until).await;
        }
    }
}

fn duration_at(bytes_per_second: f64, n_bytes: usize) -> Duration {
    Duration::from_secs_f64(n_bytes as f64 / bytes_per_second)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test(start_paused = true)]
    async fn slow_stranger_pauses_only_while_a_member_is_served() {
        for (n_member_bytes, n_bytes, write_millis, pause_seconds) in [
            (0, MIB, 1000, 0),
            (MIB, MIB, 1000, 2),
            (100 * MIB, MIB, 1000, 8),
            (100 * MIB, MIB, 60_000, 20),
            (100 * MIB, MIB, 400, 0),
            (100 * MIB, 100, 1000, 0),
        ] {
            let uplink = Uplink::new();
            let began_at = Instant::now();

            uplink.reserve(n_member_bytes);
            uplink
                .make_way(n_bytes, Duration::from_millis(write_millis))
                .await;

            assert_eq!(began_at.elapsed().as_secs(), pause_seconds);
        }
    }
}
