//! Tests of what a hub accepts from whom. The simulation tests whole clusters.

use cluster_config::Pubsubmon;
use cluster_types::testing::samples::peer;
use tokio::sync::mpsc;
use wire::hub::{self, Batch, PROTOCOL, Reply};

use super::*;
use crate::framing;
use crate::monitor::MonitorArgs;
use crate::testing::{TestPeer, within};

/// A hub, and a peer that sends it batches.
struct Pair {
    hub: TestPeer,
    monitor: Monitor,
    sender: TestPeer,
}

impl Pair {
    async fn start(is_sender_trusted: bool, n_other_followers: usize) -> Self {
        let hub = TestPeer::start().await;
        let sender = TestPeer::start().await;
        sender.knows(&hub);

        let monitor = Monitor::start(MonitorArgs {
            config: Pubsubmon::default(),
            peer: hub.id(),
            network: Some(std::sync::Arc::new(hub.network.clone())),
            alerts: mpsc::channel(1).0,
            members: None,
            tasks: hub.tasks.clone(),
        })
        .unwrap();
        for _ in 0..n_other_followers {
            monitor
                .shared
                .store(ping_of(PeerId::random()), true, Time::now());
        }

        let sender_id = sender.id();
        let args = HubArgs {
            ping_every: Duration::from_secs(15),
            is_trusted: Arc::new(move |peer| is_sender_trusted && *peer == sender_id),
            is_listed: true,
            tasks: hub.tasks.clone(),
        };
        monitor.start_hub(args).unwrap();
        Self {
            hub,
            monitor,
            sender,
        }
    }

    /// Returns the reply, or `None` if the hub has ended the stream.
    async fn send(&self, batch: &Batch) -> Option<Reply> {
        let network = &self.sender.network;
        let (mut stream, _) = network.open(self.hub.id(), &[PROTOCOL]).await.unwrap();
        framing::write_bytes(&mut stream, &hub::encode_batch(batch))
            .await
            .ok()?;

        let reply = within("the reply", framing::read_bytes(&mut stream, 1024)).await;
        Some(hub::decode_reply(&reply.ok()?).unwrap())
    }

    async fn accepts(&self, batch: &Batch) -> bool {
        self.send(batch).await.unwrap().is_accepted
    }
}

fn ping_of(peer: PeerId) -> Metric {
    Metric {
        name: PING.into(),
        peer: Some(peer),
        value: "{}".into(),
        expire: i64::MAX,
        valid: true,
        ..Metric::default()
    }
}

fn batch_of(metric: Metric, is_forwarded: bool) -> Batch {
    Batch {
        metrics: vec![metric],
        is_forwarded,
        trusted: Vec::new(),
    }
}

#[tokio::test]
async fn hub_accepts_a_batch_only_with_many_followers() {
    for n_others in [MAX_GOSSIPING_FOLLOWERS - 1, MAX_GOSSIPING_FOLLOWERS] {
        let pair = Pair::start(false, n_others).await;
        let batch = batch_of(ping_of(pair.sender.id()), false);
        assert_eq!(
            pair.accepts(&batch).await,
            n_others == MAX_GOSSIPING_FOLLOWERS
        );
    }
}

#[tokio::test]
async fn follower_cannot_send_the_metrics_of_another_peer() {
    for is_forwarded in [false, true] {
        let pair = Pair::start(false, 2 * MAX_GOSSIPING_FOLLOWERS).await;
        assert!(
            !pair
                .accepts(&batch_of(ping_of(peer(1)), is_forwarded))
                .await
        );
        assert_eq!(pair.monitor.latest_of(PING, &peer(1)), None);
    }
}

#[tokio::test]
async fn hub_declines_a_follower_that_trusts_further_peers() {
    let pair = Pair::start(false, 2 * MAX_GOSSIPING_FOLLOWERS).await;
    let batch = Batch {
        trusted: vec![peer(1)],
        ..Batch::default()
    };
    assert!(!pair.accepts(&batch).await);
}

#[tokio::test]
async fn oversized_batch_of_a_follower_ends_its_stream() {
    let pair = Pair::start(false, 2 * MAX_GOSSIPING_FOLLOWERS).await;
    let metric = Metric {
        value: "v".repeat(20_000),
        ..ping_of(pair.sender.id())
    };
    assert_eq!(pair.send(&batch_of(metric, false)).await, None);
}

#[tokio::test]
async fn ping_that_is_forwarded_again_is_no_new_sign_of_life() {
    let pair = Pair::start(true, 0).await;
    let batch = batch_of(ping_of(peer(1)), true);
    assert!(pair.accepts(&batch).await);
    let first = pair.monitor.latest_of(PING, &peer(1)).unwrap();

    assert!(pair.accepts(&batch).await);
    assert_eq!(pair.monitor.latest_of(PING, &peer(1)), Some(first));
}
