//! The Tokio runtime of a peer.

use std::io;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

/// How long a blocking thread waits for its next job before it ends.
///
/// Idle threads take turns, so the pool keeps as many as there are jobs in this time. With Tokio's
/// default of ten seconds, a peer under light load keeps every thread of its largest burst.
const MAX_THREAD_IDLE: Duration = Duration::from_millis(100);

/// Starts a runtime with one worker for each core, whose blocking threads end soon after a burst.
pub fn start() -> io::Result<Runtime> {
    Builder::new_multi_thread()
        .thread_keep_alive(MAX_THREAD_IDLE)
        .enable_all()
        .build()
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::sync::{Arc, Barrier};
    use std::thread;

    use futures::future::join_all;
    use tokio::task::spawn_blocking;
    use tokio::time::{MissedTickBehavior, interval};

    use super::*;

    const N_IN_BURST: usize = 40;
    const LIGHT_LOAD_EVERY: Duration = Duration::from_millis(20);

    async fn burst() {
        let barrier = Arc::new(Barrier::new(N_IN_BURST));
        let jobs = (0..N_IN_BURST).map(|_| {
            let barrier = Arc::clone(&barrier);
            spawn_blocking(move || barrier.wait())
        });
        join_all(jobs).await;
    }

    /// Runs as many jobs as a burst has, one at a time, and counts the threads that they run on.
    async fn threads_under_light_load() -> usize {
        let mut ticks = interval(LIGHT_LOAD_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        let mut threads = HashSet::new();
        for _ in 0..N_IN_BURST {
            ticks.tick().await;
            threads.insert(spawn_blocking(|| thread::current().id()).await.unwrap());
        }
        threads.len()
    }

    #[test]
    fn light_load_does_not_keep_the_threads_of_a_burst() {
        start().unwrap().block_on(async {
            burst().await;
            threads_under_light_load().await;

            // An overloaded machine ends threads between the jobs, and so uses many new ones.
            for _ in 0..20 {
                if threads_under_light_load().await < N_IN_BURST / 2 {
                    return;
                }
            }
            panic!("the threads of the burst still take turns");
        });
    }
}
