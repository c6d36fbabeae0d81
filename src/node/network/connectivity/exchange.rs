//! The protocol by which a member's node asks another for its saved DHT servers.
//!
//! Kademlia cannot do this, because a node behind a NAT is a DHT client and takes no queries. The
//! request is the opening of a stream. The response is text with one address on each line. Kubo
//! declines the protocol.

use std::io;
use std::time::Duration;

use base::task::Tasks;
use cluster_types::{Multiaddr, parse_multiaddr};
use futures::{AsyncReadExt as _, AsyncWriteExt as _, StreamExt as _, stream};
use net::Contact;
use tokio::time::timeout;
use tracing::{debug, warn};

use super::super::swarm::Swarm;
use super::saved::public_contacts;
use super::status::ConnectivityMonitor;

const PROTOCOL: &str = "/ipfs-cluster-rs/dht-servers/1.0.0";

/// Maximum number of bytes that are read from a response.
const MAX_RESPONSE_BYTES: u64 = 64 << 10;

/// Maximum number of requests that are served concurrently, and of those that wait.
const MAX_REQUESTS: usize = 8;

/// Timeout of an exchange, including the dial.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Starts to serve requests. Only members get a response, because the list tells whom the node
/// trusts after a restart.
pub(super) fn serve(swarm: &Swarm, monitor: ConnectivityMonitor, tasks: &Tasks) {
    let mut requests = match swarm.network().accept(&[PROTOCOL], MAX_REQUESTS) {
        Ok(requests) => requests,
        Err(cause) => {
            return warn!(target: "node", "cannot share DHT servers with the members: {cause}");
        }
    };

    let swarm = swarm.clone();
    let requests = stream::poll_fn(move |context| requests.poll_recv(context));
    let serving = requests.for_each_concurrent(MAX_REQUESTS, move |(peer, mut stream)| {
        let is_member = swarm.members().iter().any(|member| member.peer == peer);
        let saved = if is_member {
            monitor.status().saved
        } else {
            Vec::new()
        };

        async move {
            let lines: Vec<String> = saved.iter().map(ToString::to_string).collect();
            let sent = timeout(TIMEOUT, async {
                stream.write_all(lines.join("\n").as_bytes()).await?;
                stream.close().await
            });
            if !matches!(sent.await, Ok(Ok(()))) {
                debug!(target: "node", %peer, "the DHT servers were not delivered");
            }
        }
    });

    tasks.spawn_until_stopped("dht servers", serving);
}

/// Asks a member's node for its servers.
pub(super) async fn ask(swarm: &Swarm, member: &Contact) -> io::Result<Vec<Contact>> {
    let exchange = async {
        swarm.dial(member).await.map_err(io::Error::other)?;
        let (stream, _) = swarm
            .network()
            .open(member.peer, &[PROTOCOL])
            .await
            .map_err(io::Error::other)?;

        let mut text = String::new();
        stream
            .take(MAX_RESPONSE_BYTES)
            .read_to_string(&mut text)
            .await?;

        // A newer node may know transports that this one cannot parse.
        let addrs: Vec<Multiaddr> = text
            .lines()
            .filter_map(|line| parse_multiaddr(line).ok())
            .collect();
        Ok(public_contacts(&addrs))
    };

    timeout(TIMEOUT, exchange).await?
}
