//! Keeps the heartbeats to one member whose calls openraft has cancelled. If a round trip takes
//! longer than the heartbeat interval, each call is answered by the reply to an earlier one.
//!
//! A read barrier never gets such a reply, because openraft makes new clients for each.

use std::collections::VecDeque;
use std::task::{Context, Poll};

use futures::FutureExt as _;
use tokio::sync::oneshot;

use super::error::LinkError;
use super::network::RpcResult;
use crate::protocol::{LogId, Vote};

/// Maximum number of unanswered heartbeats, which is about one heartbeat timeout's worth.
const MAX_UNANSWERED: usize = 10;

#[derive(Default)]
pub(super) struct Heartbeats {
    /// The vote and the previous entry, on which the reply depends.
    question: Option<(Vote, Option<LogId>)>,
    /// The oldest first.
    unanswered: VecDeque<oneshot::Receiver<RpcResult>>,
}

impl Heartbeats {
    /// Waits for the reply to a heartbeat that was just sent, or to an equal one. Cancel safe.
    pub(super) async fn reply(
        &mut self,
        question: (Vote, Option<LogId>),
        sent: oneshot::Receiver<RpcResult>,
    ) -> RpcResult {
        if self.question.replace(question) != Some(question) {
            self.clear();
        }
        if self.unanswered.len() == MAX_UNANSWERED {
            self.unanswered.pop_front();
        }
        self.unanswered.push_back(sent);

        std::future::poll_fn(|context| self.poll_newest(context)).await
    }

    /// Forgets the unanswered heartbeats, whose replies may be outdated.
    pub(super) fn clear(&mut self) {
        self.unanswered.clear();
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
