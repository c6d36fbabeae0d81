//! Gossip subscriptions, publishing, and the validation and rate limiting of received messages.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::observe::metrics;
use cluster_types::PeerId;
use cluster_types::go::time::Time;
use libp2p::gossipsub::{self, MessageAcceptance, MessageId, PublishError, TopicHash};
use tokio::sync::mpsc;
use tracing::{debug, error, warn};

use super::{Remote, Worker};
use crate::{MAX_MESSAGES, Message, Quota, Topic, Validator, monitor};

/// Maximum bytes of gossip per second from untrusted signers. Excess messages are neither delivered
/// nor forwarded.
const UNTRUSTED_BYTES: Quota = Quota {
    per_peer: 64 << 10,
    total: 1 << 20,
};

/// Minimum size charged for a message, so that the byte limit also limits the number of messages.
const MIN_MESSAGE_BYTES: usize = 512;

/// A fixed-window rate limiter for the gossip of untrusted signers, with a window of one second.
pub(crate) struct RateLimit {
    started_at: Instant,
    n_bytes: usize,
    by_signer: HashMap<PeerId, usize>,
}

impl RateLimit {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            started_at: now,
            n_bytes: 0,
            by_signer: HashMap::new(),
        }
    }

    /// Returns whether a message is within the rate limits, and charges it if so.
    pub(crate) fn admits(&mut self, signer: PeerId, n_bytes: usize, now: Instant) -> bool {
        if now.duration_since(self.started_at) >= Duration::from_secs(1) {
            *self = Self::new(now);
        }

        let n_bytes = n_bytes.max(MIN_MESSAGE_BYTES);
        let of_signer = self.by_signer.get(&signer).unwrap_or(&0) + n_bytes;
        if of_signer > UNTRUSTED_BYTES.per_peer || self.n_bytes + n_bytes > UNTRUSTED_BYTES.total {
            return false;
        }

        self.by_signer.insert(signer, of_signer);
        self.n_bytes += n_bytes;
        true
    }
}

/// The state of one gossip topic that this peer subscribes to.
pub(super) struct Subscription {
    topic: Arc<Topic>,
    validator: Validator,
    messages: mpsc::Sender<Message>,
    peers: HashSet<PeerId>,
}

impl Worker {
    pub(super) fn on_subscribe(
        &mut self,
        topic: Arc<Topic>,
        validator: Validator,
        messages: mpsc::Sender<Message>,
    ) {
        let hash = topic.ident.hash();
        let Some(gossip) = self.swarm.behaviour_mut().gossip.as_mut() else {
            error!(target: "pubsub", topic = %hash, "cannot subscribe: this swarm has no gossip");
            return;
        };
        if let Err(e) = gossip.subscribe(&topic.ident) {
            error!(target: "pubsub", topic = %hash, "cannot subscribe: {e}");
        }

        for (peer, topics) in gossip.all_peers() {
            for topic in topics.into_iter().filter(|topic| !is_metrics(topic)) {
                self.shared.foreign.note(*peer, topic.as_str());
            }
        }

        let is_subscribed = |topics: &[&TopicHash]| topics.contains(&&hash);
        let peers: HashSet<PeerId> = gossip
            .all_peers()
            .filter(|(_, topics)| is_subscribed(topics))
            .map(|(peer, _)| *peer)
            .collect();

        topic.subscribers.send_replace(peers.len());
        let subscription = Subscription {
            topic,
            validator,
            messages,
            peers,
        };
        self.subscriptions.insert(hash, subscription);
    }

    pub(super) fn on_publish(&mut self, topic: &Topic, mut data: Vec<u8>) {
        self.note_senders();
        if is_metrics(&topic.ident.hash()) {
            if let Some(lifetime) = ping_lifetime(&data) {
                self.direct_delivery.set_ping_lifetime(lifetime);
            }
            self.direct_delivery.append_trailer(&mut data);
        } else {
            data = self.direct_delivery.mark_heads(data);
        }

        let Some(gossip) = self.swarm.behaviour_mut().gossip.as_mut() else {
            return;
        };
        match gossip.publish(topic.ident.hash(), data) {
            Ok(_) => metrics::GOSSIP_PUBLISHED.inc(),
            Err(PublishError::NoPeersSubscribedToTopic) => {}
            Err(e) => warn!(target: "pubsub", topic = %topic.ident, "message not published: {e}"),
        }
    }

    pub(super) fn on_gossip(&mut self, event: gossipsub::Event) {
        match event {
            gossipsub::Event::Message {
                propagation_source,
                message_id,
                message,
            } => self.on_message(propagation_source, &message_id, message),
            gossipsub::Event::Subscribed { peer_id, topic } => {
                if is_metrics(&topic) {
                    self.direct_delivery
                        .on_joined(peer_id, tokio::time::Instant::now());
                } else {
                    self.shared.foreign.note(peer_id, topic.as_str());
                }
                if let Some(subscription) = self.subscriptions.get_mut(&topic) {
                    subscription.joined(peer_id);
                }
            }
            gossipsub::Event::Unsubscribed { peer_id, topic } => {
                if is_metrics(&topic) {
                    self.direct_delivery.on_left(&peer_id);
                }
                if let Some(subscription) = self.subscriptions.get_mut(&topic) {
                    subscription.left(&peer_id);
                }
            }
            gossipsub::Event::GossipsubNotSupported { peer_id } => {
                self.update_gossip_support(peer_id, |remote| remote.has_refused_gossip = true);
            }
            gossipsub::Event::SlowPeer {
                peer_id,
                failed_messages,
            } => {
                debug!(
                    target: "pubsub",
                    peer = %peer_id,
                    ?failed_messages,
                    "peer is too slow for its messages"
                );
            }
        }
    }

    /// Delivers a message that `from` has passed on, and tells gossipsub whether to relay it.
    fn on_message(&mut self, from: PeerId, id: &MessageId, mut message: gossipsub::Message) {
        let needs_relay = match message.source {
            Some(source) if is_metrics(&message.topic) => {
                self.direct_delivery
                    .on_metric(source, from, &mut message.data)
            }
            Some(source) => self
                .direct_delivery
                .heads_need_relay(source, from, &message.data),
            None => true,
        };

        let acceptance = match self.deliver(from, message) {
            MessageAcceptance::Accept if !needs_relay => MessageAcceptance::Ignore,
            acceptance => acceptance,
        };
        if let Some(gossip) = self.swarm.behaviour_mut().gossip.as_mut() {
            gossip.report_message_validation_result(id, &from, acceptance);
        }
    }

    /// Records what is known about a peer's gossip, and disconnects a peer that has refused it and
    /// also announces it.
    ///
    /// A Go peer listens before it starts gossipsub. After one refusal, libp2p disables gossip on
    /// that connection in both directions, so only a new connection helps. The periodic bootstrap
    /// of either peer opens it.
    pub(super) fn update_gossip_support(&mut self, peer: PeerId, change: impl Fn(&mut Remote)) {
        let mut is_stuck = false;
        for remote in self.seen.values_mut().filter(|remote| remote.peer == peer) {
            change(remote);
            is_stuck |= remote.has_refused_gossip && remote.announces_gossip;
        }

        if is_stuck && self.swarm.disconnect_peer_id(peer).is_ok() {
            debug!(
                target: "pubsub",
                %peer,
                "disconnecting a peer that refused gossip while it started"
            );
        }
    }

    /// Has this peer's metrics and heads published again, because a subscriber that has become
    /// silent may lack them too.
    pub(super) fn on_silent_subscriber(&mut self) {
        self.note_senders();
        let now = tokio::time::Instant::now();
        let Some(peer) = self.direct_delivery.take_overdue(now) else {
            return;
        };
        for subscription in self.subscriptions.values() {
            subscription.on_missed(&peer);
        }
    }

    fn note_senders(&mut self) {
        if let Some(gossip) = self.swarm.behaviour_mut().gossip.as_mut() {
            for (peer, at) in gossip.take_senders() {
                self.direct_delivery.on_frame(&peer, at);
            }
        }
    }

    fn deliver(&mut self, from: PeerId, message: gossipsub::Message) -> MessageAcceptance {
        let (Some(source), Some(subscription)) =
            (message.source, self.subscriptions.get(&message.topic))
        else {
            return MessageAcceptance::Ignore;
        };

        // A member that has not heard of the refusal may still relay the peer's messages.
        if self.config.options.gate.refuses(&source) {
            return MessageAcceptance::Ignore;
        }

        // Half of the topic's message queue is reserved for messages that trusted peers have
        // signed.
        let is_admitted = if self.shared.streams.has_trusted_quota(&source) {
            true
        } else {
            let has_space = subscription.messages.capacity() > MAX_MESSAGES / 2;
            has_space
                && self
                    .untrusted_gossip
                    .admits(source, message.data.len(), Instant::now())
        };
        if !is_admitted {
            metrics::GOSSIP_REFUSED.inc();
            return MessageAcceptance::Ignore;
        }

        if !(subscription.validator)(&source, &message.data) {
            metrics::GOSSIP_REFUSED.inc();
            return MessageAcceptance::Reject;
        }

        let accepted = Message {
            source,
            from,
            data: message.data,
        };
        match subscription.messages.try_send(accepted) {
            Ok(()) => metrics::GOSSIP_RECEIVED.inc(),
            Err(mpsc::error::TrySendError::Closed(_)) => {}
            Err(mpsc::error::TrySendError::Full(_)) => {
                metrics::GOSSIP_LOST.inc();
                warn!(
                    target: "pubsub",
                    topic = %message.topic,
                    "subscriber too slow: message lost"
                );
            }
        }
        MessageAcceptance::Accept
    }
}

fn is_metrics(topic: &TopicHash) -> bool {
    topic.as_str() == monitor::TOPIC
}

/// Returns how long an encoded metric remains valid, if it is a ping.
fn ping_lifetime(data: &[u8]) -> Option<Duration> {
    let metric = wire::metric::decode(data).ok()?;
    if metric.name != monitor::PING {
        return None;
    }

    let nanos = metric.expire.saturating_sub(Time::now().unix_nanos());
    Some(Duration::from_nanos(u64::try_from(nanos).unwrap_or(0)))
}

impl Subscription {
    pub(super) fn joined(&mut self, peer: PeerId) {
        if self.peers.insert(peer) {
            self.topic.subscribers.send_replace(self.peers.len());
        }
    }

    /// Tells the local publishers that a subscriber may have missed their messages.
    pub(super) fn on_missed(&self, peer: &PeerId) {
        if self.peers.contains(peer) {
            self.topic.subscribers.send_replace(self.peers.len());
        }
    }

    pub(super) fn left(&mut self, peer: &PeerId) {
        if self.peers.remove(peer) {
            self.topic.subscribers.send_replace(self.peers.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_gossip_is_limited_for_each_signer_and_for_all_together() {
        let now = Instant::now();
        let mut limit = RateLimit::new(now);
        let greedy = PeerId::random();
        assert_eq!(
            (0..1000).filter(|_| limit.admits(greedy, 1, now)).count(),
            128
        );
        assert_eq!(
            (0..5000)
                .filter(|_| limit.admits(PeerId::random(), 1, now))
                .count(),
            2048 - 128
        );
        let later = now + Duration::from_secs(1);
        assert!(!limit.admits(greedy, UNTRUSTED_BYTES.per_peer + 1, later));
        assert!(limit.admits(greedy, UNTRUSTED_BYTES.per_peer, later));
    }
}
