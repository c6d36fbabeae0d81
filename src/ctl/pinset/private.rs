//! Tells the user that a pin waits because the cluster is private.

use std::time::Duration;

use cluster_client::RestClient;
use cluster_types::api::failure::PinFailure;
use cluster_types::{Cid, TrackerStatus};

/// How long a command waits for the first block before it looks for this cause.
pub(crate) const EXPLAIN_AFTER: Duration = Duration::from_secs(3);

pub const ADVICE: &str = "This cluster is private, so it cannot fetch from the public IPFS \
    network. To copy public content, list its CID in a file and run \"pin import --gateway URL \
    FILE\".";

/// Returns whether the cluster is private, and none of its peers has a block of a pin. It only
/// decides about advice, so a failed request means `false`.
pub async fn is_out_of_reach(client: &RestClient, cid: Cid) -> bool {
    if client.is_private().await != Ok(true) {
        return false;
    }

    let (status, fetches) = tokio::join!(client.status(cid, false), client.fetch_percentages(cid));
    let (Ok(status), Ok(fetches)) = (status, fetches) else {
        return false;
    };

    let mut is_searched = false;
    for info in status.peer_map.values() {
        let has_no_source = PinFailure::of(info.status, &info.error) == Some(PinFailure::NoSource);
        match info.status {
            TrackerStatus::PINNING => is_searched = true,
            TrackerStatus::PIN_ERROR if has_no_source => is_searched = true,
            TrackerStatus::REMOTE | TrackerStatus::PIN_QUEUED => {}
            _ => return false,
        }
    }
    is_searched && fetches.iter().all(|fetch| fetch.blocks == 0)
}
