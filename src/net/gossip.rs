//! Gossipsub, configured to work with the Go implementation. Go: `clusterhost.go`, `newPubSub` and
//! `hashMsgID`.

mod single_stream;

use std::time::Duration;

use libp2p::gossipsub::{self, ConfigBuilder, MessageAuthenticity, MessageId, ValidationMode};
use libp2p::identity::Keypair;

pub(super) use self::single_stream::Gossip;
use super::Error;
use super::plan::GossipSettings;

/// Maximum size of a gossip message that Go peers accept.
pub(super) const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// Bytes reserved for the envelope of a gossip message: topic, signature and ids.
pub(super) const FRAME_BYTES: usize = 1024;

/// Maximum number of received gossip bytes that libp2p buffers. It covers several frames, because
/// libp2p applies the limit to its whole read buffer.
const MAX_RECEIVE_BYTES: usize = 4 << 20;

/// Maximum size of a frame's control messages. Go peers announce up to 10,000 ids of 24 bytes in
/// one frame.
const MAX_CONTROL_BYTES: usize = 1 << 20;

/// Maximum number of message ids in one IHAVE announcement.
const MAX_IHAVE: usize = 10_000;

/// Maximum number of messages in one frame. The Go implementation has no limit.
const MAX_MESSAGES_PER_FRAME: usize = 10_000;

/// Maximum number of outgoing gossip messages queued for one slow peer.
const MAX_QUEUED_PER_PEER: usize = 1024;

/// How long message ids are kept for deduplication, regardless of the configuration. Go:
/// `clusterhost.go:279`.
const SEEN_TTL: Duration = Duration::from_secs(30 * 60);

/// Minimum number of neighbours that a peer seeks in the mesh of a topic.
const MIN_MESH: usize = 3;

fn degree(settings: &GossipSettings) -> usize {
    settings.degree_factor.clamp(1, 1000)
}

/// Returns the number of neighbours that a peer accepts in the mesh of a topic. It sends its own
/// messages directly to this many subscribers, even if its mesh is smaller.
pub(super) fn max_mesh(settings: &GossipSettings) -> usize {
    degree(settings) * 16
}

/// Creates the gossipsub behaviour, which signs messages with `keypair`.
pub(super) fn behaviour(keypair: &Keypair, settings: &GossipSettings) -> Result<Gossip, Error> {
    let invalid = |reason: String| Error::GossipSettings { reason };
    let degree = degree(settings);

    // A peer receives and verifies one copy of each message per mesh neighbour. So it seeks a mesh
    // that is a sixth as dense as Go's. A message that the mesh misses is announced at the next
    // heartbeat. The target size applies only to a mesh that has become too small, and to the
    // number of peers that get this peer's own messages directly.
    let min_mesh = (degree * 3 / 4).max(MIN_MESH);

    let mut builder = ConfigBuilder::default();
    builder
        .support_floodsub()
        .validate_messages()
        .validation_mode(ValidationMode::Strict)
        .message_id_fn(message_id)
        .heartbeat_initial_delay(Duration::from_millis(100))
        .heartbeat_interval(settings.heartbeat_every)
        .mesh_n(max_mesh(settings))
        .mesh_n_low(min_mesh)
        .mesh_n_high(max_mesh(settings))
        .retain_scores(degree * 4)
        .mesh_outbound_min(1)
        .gossip_lazy(degree * 6)
        .gossip_factor(0.25)
        .history_length(settings.history_length)
        .history_gossip(settings.history_gossip)
        .gossip_retransimission(3)
        .fanout_ttl(Duration::from_secs(60))
        .prune_peers(16)
        .prune_backoff(Duration::from_secs(60))
        .unsubscribe_backoff(Duration::from_secs(10))
        .flood_publish(settings.floods)
        .graft_flood_threshold(Duration::from_secs(10))
        .opportunistic_graft_ticks(60)
        .opportunistic_graft_peers(2)
        .check_explicit_peers_ticks(300)
        .iwant_followup_time(Duration::from_secs(3))
        .max_ihave_messages_heartbeat(10)
        .max_control_messages_sent(MAX_IHAVE)
        .max_control_message_size(MAX_CONTROL_BYTES)
        .max_publish_messages(MAX_MESSAGES_PER_FRAME)
        .idontwant_message_size_threshold(1024)
        .max_transmit_size(MAX_RECEIVE_BYTES)
        .duplicate_cache_time(SEEN_TTL)
        .connection_handler_queue_len(MAX_QUEUED_PER_PEER);

    if settings.exchanges_peers {
        builder.do_px();
    }

    let config = builder.build().map_err(|e| invalid(e.to_string()))?;
    gossipsub::Behaviour::new(MessageAuthenticity::Signed(keypair.clone()), config)
        .map(Gossip::new)
        .map_err(|e| invalid(e.to_owned()))
}

/// Returns a message's id: the first 16 bytes of the author's peer id, then the message's sequence
/// number. Go: `clusterhost.go:227`.
fn message_id(message: &gossipsub::Message) -> MessageId {
    let mut id = message
        .source
        .map(|peer| peer.to_bytes())
        .unwrap_or_default();
    id.truncate(16);
    id.extend_from_slice(&message.sequence_number.unwrap_or_default().to_be_bytes());
    MessageId(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_ids_match_go_recordings() {
        let file: serde_json::Value =
            serde_json::from_str(include_str!("../../fixtures/wire/metrics.json")).unwrap();
        for item in file["items"].as_array().unwrap() {
            let message = gossipsub::Message {
                source: Some(item["metric"]["peer"].as_str().unwrap().parse().unwrap()),
                data: Vec::new(),
                sequence_number: Some(
                    u64::from_str_radix(item["seqno"].as_str().unwrap(), 16).unwrap(),
                ),
                topic: gossipsub::TopicHash::from_raw("monitor.metrics"),
            };
            assert_eq!(
                hex::encode(message_id(&message).0),
                item["id"].as_str().unwrap()
            );
        }
    }

    #[test]
    fn go_default_settings_are_accepted() {
        let settings = GossipSettings {
            heartbeat_every: Duration::from_secs(10),
            degree_factor: 4,
            history_length: 6,
            history_gossip: 2,
            floods: false,
            exchanges_peers: true,
        };
        assert!(behaviour(&Keypair::generate_ed25519(), &settings).is_ok());
        let error = behaviour(
            &Keypair::generate_ed25519(),
            &GossipSettings {
                history_gossip: 7,
                ..settings
            },
        );
        assert!(matches!(error, Err(Error::GossipSettings { .. })));
    }
}
