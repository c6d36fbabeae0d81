//! The time of a write lies in its steps, so these scenarios count them.

use std::time::Duration;

use tokio::time::sleep;

use crate::harness::{Content, Sim, replicas, secs, simulate};

const N_PINS: usize = 1000;

/// What the peers have done so far.
struct Steps {
    n_syncs: usize,
    n_daemon_requests: usize,
}

impl Steps {
    fn of(sim: &Sim) -> Self {
        Self {
            n_syncs: sim.disk(0).n_transactions(),
            n_daemon_requests: sim.ipfs.n_requests(),
        }
    }
}

/// The three requests are `pin/ls` and `pin/add`, as in Go, and a later one for the size.
#[test]
fn pin_takes_one_sync_and_three_requests_to_the_daemon() {
    simulate(0, async {
        let sim = Sim::started(1).await;
        let before = Steps::of(&sim);

        for content in (0..N_PINS).map(Content::new) {
            sim.ipfs.put(0, &content);
            sim.pin(0, &content, replicas(1, 1)).await.unwrap();
            sleep(Duration::from_millis(5)).await;
        }
        sleep(secs(30)).await;

        // The timers of the peer add a little.
        let after = Steps::of(&sim);
        let n_syncs = after.n_syncs - before.n_syncs;
        let n_requests = after.n_daemon_requests - before.n_daemon_requests;
        assert!((1000..1100).contains(&n_syncs), "{n_syncs} syncs");
        assert!((2000..3100).contains(&n_requests), "{n_requests} requests");
    });
}
