//! The time of a write lies in its steps. `replicas::gc_races` in `tests/it` counts the requests to
//! the daemon, because the modelled one has no GC lock.

use std::time::Duration;

use tokio::time::sleep;

use crate::harness::{Content, Sim, replicas, secs, simulate};

#[test]
fn pin_takes_one_sync() {
    simulate(0, async {
        let sim = Sim::started(1).await;
        let n_before = sim.disk(0).n_transactions();

        for content in (0..1000).map(Content::new) {
            sim.ipfs.put(0, &content);
            sim.pin(0, &content, replicas(1, 1)).await.unwrap();
            sleep(Duration::from_millis(5)).await;
        }
        sleep(secs(30)).await;

        // Confirmations, events and sizes are written in batches.
        let n_syncs = sim.disk(0).n_transactions() - n_before;
        assert!((1000..1100).contains(&n_syncs), "{n_syncs} syncs");
    });
}
