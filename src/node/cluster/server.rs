//! Responds to the requests of other members' nodes, and keeps this node connected to them.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::PeerId;
use futures::{StreamExt as _, stream};
use tokio::sync::{Semaphore, mpsc};
use tracing::debug;

use super::protocol::{Message, PROTOCOL, TIMEOUT};
use super::{Member, Ownership};
use crate::Core;
use crate::error::Error;

/// Maximum number of requests that are handled concurrently, for trusted and for untrusted members.
const MAX_TRUSTED_REQUESTS: usize = 256;
const MAX_UNTRUSTED_REQUESTS: usize = 32;

/// Interval at which the connections to the members are checked.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// Maximum number of members that are dialled, or sent records, concurrently.
const MAX_CONCURRENT_MEMBERS: usize = 16;

/// Starts the background tasks. A node that serves nothing to the public only responds and shares
/// its records.
pub(crate) fn start(core: &Arc<Core>) -> Result<(), Error> {
    let is_public = core.network.cluster_only_gateway || core.network.routing_api;
    core.content.start(is_public, &core.tasks);
    if core.is_alone {
        return Ok(());
    }

    let streams = core
        .swarm
        .accept(PROTOCOL, MAX_TRUSTED_REQUESTS)
        .map_err(Error::start)?;
    core.tasks.spawn_until_stopped(
        "member requests",
        accept_requests(Arc::clone(core), streams),
    );
    core.tasks
        .spawn_until_stopped("member records", share_records(Arc::clone(core)));
    if is_public {
        core.tasks
            .spawn_until_stopped("member connections", stay_connected(Arc::clone(core)));
    }

    Ok(())
}

/// Serves each stream in a task of its own. A stream is dropped if it does not come from a member,
/// or if too many requests are being handled.
async fn accept_requests(core: Arc<Core>, mut streams: mpsc::Receiver<(PeerId, net::Stream)>) {
    let trusted_slots = Arc::new(Semaphore::new(MAX_TRUSTED_REQUESTS));
    let untrusted_slots = Arc::new(Semaphore::new(MAX_UNTRUSTED_REQUESTS));

    while let Some((node, stream)) = streams.recv().await {
        let member = core
            .cluster
            .members()
            .into_iter()
            .find(|member| member.node.peer == node);
        let Some(Member { is_trusted, .. }) = member else {
            continue;
        };

        let slots = if is_trusted {
            &trusted_slots
        } else {
            &untrusted_slots
        };
        let Ok(permit) = Arc::clone(slots).try_acquire_owned() else {
            continue;
        };

        let this = Arc::clone(&core);
        core.tasks
            .spawn_until_stopped("member request", async move {
                let _permit = permit;
                let served = tokio::time::timeout(TIMEOUT, serve(&this, stream, is_trusted)).await;
                if let Ok(Err(cause)) = served {
                    debug!(target: "node", %node, "a member's request has failed: {cause}");
                }
            });
    }
}

async fn serve(core: &Core, mut stream: net::Stream, is_trusted: bool) -> io::Result<()> {
    let request = Message::read(&mut stream).await?;
    let response = respond(core, request, is_trusted)
        .await
        .map_err(io::Error::other)?;
    response.write(&mut stream).await
}

async fn respond(core: &Core, request: Message, is_trusted: bool) -> Result<Message, Error> {
    Ok(match request {
        Message::FindPin(cid) => match core.content.owner(cid, true).await? {
            Ownership::Dag(pin) => Message::Pin(pin.cid),
            Ownership::Unknown => Message::Indexing,
            Ownership::Block(_) | Ownership::Foreign => Message::Nothing,
        },
        Message::GetRecord(name) => core
            .names
            .record_message(&name)
            .await?
            .unwrap_or(Message::Nothing),
        Message::Record {
            name,
            bytes,
            is_guest,
        } if is_trusted => {
            core.names.store_replica(name, bytes, is_guest).await?;
            Message::Nothing
        }
        _ => return Err(Error::message("the request is not allowed")),
    })
}

/// Dials the nodes of trusted members, because requests are sent only over existing connections.
async fn stay_connected(core: Arc<Core>) {
    loop {
        let mut members = core.cluster.members();
        members.retain(|member| member.is_trusted && !core.swarm.is_connected(&member.node.peer));
        // Without an address, a dial would search the DHTs. The cluster peer connects such nodes.
        members.retain(|member| !member.node.addrs.is_empty());

        let swarm = &core.swarm;
        let dial = |Member { node, .. }| async move {
            if let Err(cause) = swarm.dial(&node).await {
                debug!(target: "node", node = %node.peer, "cannot reach a member's node: {cause}");
            }
        };
        stream::iter(members)
            .for_each_concurrent(MAX_CONCURRENT_MEMBERS, dial)
            .await;

        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// Sends the records of this node's keys to each member that connects, because it may have missed
/// their publication.
async fn share_records(core: Arc<Core>) {
    let mut informed = HashSet::<PeerId>::new();
    loop {
        tokio::time::sleep(CHECK_EVERY).await;

        let mut nodes = core.cluster.responders();
        informed.retain(|node| nodes.contains(node));
        nodes.retain(|node| !informed.contains(node));
        if nodes.is_empty() {
            continue;
        }

        let records = match core.names.own_record_messages().await {
            Ok(records) => records,
            Err(cause) => {
                debug!(target: "namesys", "cannot read the records for the members: {cause}");
                continue;
            }
        };

        let cluster = &core.cluster;
        let records = &records;
        let send = |node| async move {
            for record in records {
                cluster.ask(node, record).await?;
            }
            Some(node)
        };
        let sent: Vec<_> = stream::iter(nodes)
            .map(send)
            .buffer_unordered(MAX_CONCURRENT_MEMBERS)
            .collect()
            .await;
        informed.extend(sent.into_iter().flatten());
    }
}
