//! Asks the peer on this machine which pins have failed, on which peers, and why.
//!
//! ```sh
//! cargo run --example failed_pins
//! ```

use std::error::Error;

use cluster_compat::client::{Options, RestClient};
use cluster_compat::types::{TrackerStatus, parse_multiaddr};
use futures::TryStreamExt as _;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let options = Options {
        hosts: vec![parse_multiaddr("/ip4/127.0.0.1/tcp/9094")?],
        ..Options::default()
    };
    let client = RestClient::new(options).await?;

    // The list is a stream. If it is incomplete, it ends with an error.
    let only_this_peer = false;
    let mut pins = client.status_all("pin_error", only_this_peer);
    while let Some(pin) = pins.try_next().await? {
        let cid = pin.cid.ok_or("the peer reported a pin without a CID")?;

        for replica in pin.peer_map.values() {
            if replica.status == TrackerStatus::PIN_ERROR {
                // Other peers choose these texts, and `{:?}` escapes their control characters.
                println!("{cid} on {:?}: {:?}", replica.peername, replica.error);
            }
        }
    }
    Ok(())
}
