//! Responds to pings. libp2p's own protocol handler stops responding once a peer has refused one of
//! our pings, and js-libp2p, which pings without serving pings, then closes the connection.

use std::time::Duration;

use base::task::Tasks;
use futures::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::{Error, Network, Stream};

pub(super) const PROTOCOL: &str = "/ipfs/ping/1.0.0";

const PAYLOAD_BYTES: usize = 32;

/// Capacity of the queue of streams that wait for a task. The stream quota of each peer bounds the
/// tasks.
const MAX_QUEUED: usize = 64;

/// Time without a ping after which a stream is closed. Rust peers send one every minute on the same
/// stream.
const IDLE_TIMEOUT: Duration = Duration::from_secs(150);

/// Starts to respond to the pings of all peers.
pub(super) fn start(network: &Network, tasks: &Tasks) -> Result<(), Error> {
    let mut streams = network.accept(&[PROTOCOL], MAX_QUEUED)?;
    let responders = tasks.clone();
    tasks.spawn_until_stopped("ping streams", async move {
        while let Some((_, stream)) = streams.recv().await {
            responders.spawn_until_stopped("ping responses", respond(stream));
        }
    });
    Ok(())
}

async fn respond(mut stream: Stream) {
    while matches!(timeout(IDLE_TIMEOUT, echo(&mut stream)).await, Ok(Ok(()))) {}

    // A stream that cannot be closed in order is reset.
    let _ = timeout(IDLE_TIMEOUT, stream.close()).await;
}

async fn echo(stream: &mut Stream) -> std::io::Result<()> {
    let mut payload = [0; PAYLOAD_BYTES];
    stream.read_exact(&mut payload).await?;
    stream.write_all(&payload).await?;
    stream.flush().await
}
