//! Fills the public routing table, and keeps it fresh. Go: go-libp2p-kad-dht `rtrefresh`.
//!
//! A lookup connects to servers, and each of them enters the table once it has identified itself.

use std::time::Duration;

use cluster_types::PeerId;
use libp2p::kad::KBucketKey;
use tokio::time::{sleep, timeout};

use super::{REFRESH_EVERY, REPLICATION, Scope};
use crate::{Error, Network};

/// The shortest pause between two refreshes.
const MIN_PAUSE: Duration = Duration::from_secs(1);

/// Maximum number of buckets that get a lookup. The key for each further one takes twice as long to
/// find. Twelve suffice for 80,000 servers.
const MAX_BUCKETS: u32 = 12;

impl Network {
    /// Refreshes the table periodically, and whenever a table with few servers has gained one.
    pub(crate) async fn keep_routing_table_fresh(self) {
        self.shared.dht.new_server.notified().await;
        loop {
            // It fails if the table is empty, and the next server then causes another refresh.
            let _ = self.refresh().await;
            sleep(MIN_PAUSE).await;
            let _ = timeout(REFRESH_EVERY, self.until_small_table_grows()).await;
        }
    }

    async fn until_small_table_grows(&self) {
        loop {
            self.shared.dht.new_server.notified().await;

            let view = self.local_view(Scope::Wan, &[]).await;
            if view.is_ok_and(|view| view.servers.len() < REPLICATION) {
                return;
            }
        }
    }

    /// Looks up this peer's own ID, and then one key in each bucket that this has not covered.
    async fn refresh(&self) -> Result<(), Error> {
        let own = self.local_peer;
        let closest = self.closest_servers(Scope::Wan, &own.to_bytes()).await?;
        let Some(farthest) = closest.get(REPLICATION - 1) else {
            return Ok(());
        };

        let n_buckets = n_common_bits(own, farthest.peer) + 1;
        for n_bits in 0..n_buckets.min(MAX_BUCKETS) {
            let key = random_key(own, n_bits).to_bytes();
            self.closest_servers(Scope::Wan, &key).await?;
        }
        Ok(())
    }
}

/// Returns a key that has exactly `n_bits` leading bits in common with `own`.
fn random_key(own: PeerId, n_bits: u32) -> PeerId {
    loop {
        let key = PeerId::random();
        if n_common_bits(own, key) == n_bits {
            return key;
        }
    }
}

fn n_common_bits(one: PeerId, other: PeerId) -> u32 {
    let distance = KBucketKey::from(one).distance(&KBucketKey::from(other));
    distance.0.leading_zeros()
}
