//! The sending end of a stream of batches.

use std::io;
use std::time::Duration;

use cluster_types::PeerId;
use tokio::time::timeout;
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt as _};
use wire::hub::{self, Batch, PROTOCOL, Reply};

use super::Context;
use crate::framing;
use crate::rpc::RpcStream;

/// Maximum size of a reply, which leaves space for further keys.
const MAX_REPLY_BYTES: usize = 1024;

/// Why a batch was not accepted.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("{0}")]
    Open(#[from] crate::Error),
    #[error("the stream failed: {0}")]
    Broken(#[from] io::Error),
    #[error("unreadable reply: {0}")]
    Unreadable(#[from] wire::Error),
    #[error("no reply within {0:?}")]
    Timeout(Duration),
    #[error("the peer has declined them")]
    Declined,
}

/// A stream to one peer. It is opened for the first batch and then stays open, because a new stream
/// costs more bytes than a batch. It must be dropped after a failure.
pub(super) struct Link {
    pub(super) peer: PeerId,
    stream: Option<Compat<Box<dyn RpcStream>>>,
}

impl Link {
    pub(super) const fn new(peer: PeerId) -> Self {
        Self { peer, stream: None }
    }

    /// Sends a batch, and succeeds if the peer accepts it within `limit`.
    pub(super) async fn send(
        &mut self,
        context: &Context,
        batch: &Batch,
        limit: Duration,
    ) -> Result<Reply, Failure> {
        match timeout(limit, self.exchange(context, batch)).await {
            Ok(Ok(reply)) if !reply.is_accepted => Err(Failure::Declined),
            Ok(result) => result,
            Err(_elapsed) => Err(Failure::Timeout(limit)),
        }
    }

    async fn exchange(&mut self, context: &Context, batch: &Batch) -> Result<Reply, Failure> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            unopened => {
                let opened = context.network.open_stream(self.peer, PROTOCOL).await?;
                unopened.insert(opened.compat())
            }
        };

        framing::write_bytes(stream, &hub::encode_batch(batch)).await?;
        let reply = framing::read_bytes(stream, MAX_REPLY_BYTES).await?;
        Ok(hub::decode_reply(&reply)?)
    }
}
