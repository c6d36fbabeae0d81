//! The server of the status protocol: tells other peers which cluster this peer belongs to.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::task::Tasks;
use cluster_types::PeerId;
use futures::io::AsyncWriteExt as _;
use net::answer::answer_each;
use net::{Admission, Network, Quota, Stream};
use parking_lot::Mutex;
use store::kv;
use tokio::time::timeout;
use tracing::debug;

use super::super::node::RaftNode;
use super::super::{framing, network};
use super::stored::Summary;
use crate::protocol::{ClusterView, Offer, Request, STARTING, STATUS_PROTOCOL, Status};

/// Limits on the number of status requests that are served concurrently.
const STREAMS: Quota = Quota {
    per_peer: 4,
    total: 64,
};

/// How long a client may take to send its request and read the response.
const SERVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout of the probe that detects a second process with the identity of a starting peer.
const DUPLICATE_TIMEOUT: Duration = Duration::from_secs(1);

/// Where this peer's status comes from.
#[derive(Clone)]
pub(super) enum Source {
    /// The peer must not respond, because its state is unusable or has not been examined yet.
    Unknown,
    /// The peer is starting and its database is closed, so it responds from a summary that was read
    /// earlier.
    Stored(Option<Arc<Summary>>),
    /// The peer is starting with the Raft log of a Go peer.
    Offer(Offer),
    Running(Weak<RaftNode>),
}

/// Serves status requests from other peers.
pub(super) struct Responder {
    /// The source of this peer's status. The lock is held only to clone or replace the value.
    pub(super) source: Mutex<Source>,
    /// The status that this peer reports while it has no log.
    pub(super) when_empty: Status,
    pub(super) bootstrap: Vec<PeerId>,
}

impl Responder {
    pub(super) fn serve(
        self: &Arc<Self>,
        network: &Network,
        tasks: &Tasks,
    ) -> Result<(), net::Error> {
        let streams = network.accept(&[STATUS_PROTOCOL], STREAMS.total)?;
        let responder = Arc::clone(self);
        let serve = move |peer: PeerId, stream: Stream| {
            let responder = Arc::clone(&responder);
            async move {
                if let Ok(Err(cause)) =
                    timeout(SERVE_TIMEOUT, responder.respond(peer, stream)).await
                {
                    debug!(target: "raft", %peer, "status request: {cause}");
                }
            }
        };

        let admission = (network.clone(), Admission::new(STREAMS, Quota::each(0)));
        tasks.spawn(
            "raft status",
            answer_each(
                streams,
                "raft status".into(),
                admission,
                tasks.clone(),
                serve,
            ),
        );
        Ok(())
    }

    async fn respond(&self, requester: PeerId, mut stream: Stream) -> io::Result<()> {
        let request = framing::read(&mut stream, STARTING.len())
            .await?
            .unwrap_or_default();

        let source = self.source.lock().clone();
        let from_view = |view: Option<ClusterView>| {
            view.map_or_else(
                || self.when_empty.clone(),
                |view| Status::Member(Box::new(view)),
            )
        };
        let status = match source {
            Source::Unknown => return Ok(()),
            Source::Stored(summary) => {
                from_view(summary.map(|summary| summary.view_for(&requester, &self.bootstrap)))
            }
            Source::Offer(offer) => Status::Offer(offer),
            Source::Running(local) => {
                let Some(local) = local.upgrade() else {
                    return Ok(());
                };
                from_view(live_view(&local, requester, &self.bootstrap, request == STARTING).await?)
            }
        };

        framing::write(&mut stream, &status.encode()).await?;
        stream.close().await
    }
}

async fn live_view(
    local: &RaftNode,
    requester: PeerId,
    bootstrap: &[PeerId],
    is_starting: bool,
) -> io::Result<Option<ClusterView>> {
    let summary = kv::read(local.disk.kv(), Summary::read).map_err(io::Error::other)?;
    let Some(mut view) = summary.map(|summary| summary.view_for(&requester, bootstrap)) else {
        return Ok(None);
    };

    view.leader = local.leader();
    if is_starting && view.members.contains(&requester) {
        // A starting peer serves no Raft requests, so a reply can only come from another process
        // with the same id.
        let probe = network::call(
            &*local.transport,
            requester,
            Request::Probe { last: None },
            DUPLICATE_TIMEOUT,
        );
        view.is_requester_running = probe.await.is_ok();
    }
    Ok(Some(view))
}
