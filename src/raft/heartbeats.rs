//! Keeps the unanswered heartbeats to one member.
//!
//! openraft sends one heartbeat at a time, and counts its lease from the sending. On a link whose
//! round trip takes half of the lease, it would reject writes. So each call ends after one heartbeat
//! interval, and the reply to an earlier call may answer it.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use futures::FutureExt as _;
use tokio::sync::oneshot;

use super::error::LinkError;
use super::network::RpcResult;

/// Maximum number of unanswered heartbeats. The oldest one is dropped first.
const MAX_UNANSWERED: usize = 64;

#[derive(Default)]
pub(super) struct Heartbeats {
    /// The oldest first.
    unanswered: VecDeque<oneshot::Receiver<RpcResult>>,
}

impl Heartbeats {
    /// Waits for the reply to a heartbeat that was just sent, or to an earlier one. Cancel safe.
    pub(super) async fn reply(&mut self, sent: oneshot::Receiver<RpcResult>) -> RpcResult {
        if self.unanswered.len() == MAX_UNANSWERED {
            self.unanswered.pop_front();
        }
        self.unanswered.push_back(sent);

        std::future::poll_fn(|context| self.poll_newest(context)).await
    }

    fn poll_newest(&mut self, context: &mut Context<'_>) -> Poll<RpcResult> {
        for at in (0..self.unanswered.len()).rev() {
            if let Poll::Ready(reply) = self.unanswered[at].poll_unpin(context) {
                self.unanswered.drain(..=at);
                return Poll::Ready(reply.unwrap_or(Err(LinkError::Lost)));
            }
        }
        Poll::Pending
    }
}
