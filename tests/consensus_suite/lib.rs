//! Conformance tests that every [`Consensus`] implementation must pass on a single peer.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "only tests use this crate"
)]

use std::future::Future;
use std::pin::Pin as Pinned;
use std::sync::Arc;
use std::time::Duration;

use cluster_types::{Cid, PeerId, Pin};
use futures::StreamExt;
use state::consensus::{Consensus, PinsetEvent, Replacement};
use tokio::sync::mpsc;
use wire::crdt_pb::node_cid;

/// Timeout for a pinset event that a test expects.
const EVENT_TIMEOUT: Duration = Duration::from_secs(20);

/// A consensus implementation under test. `guard` keeps its resources, such as a temporary
/// directory, alive.
pub struct Subject {
    pub consensus: Arc<dyn Consensus>,
    pub events: mpsc::Receiver<PinsetEvent>,
    pub guard: Box<dyn std::any::Any>,
}

type Check = fn(Subject) -> Pinned<Box<dyn Future<Output = ()>>>;

/// Runs all conformance checks, each on a new peer from `make`.
pub async fn run(make: impl Fn() -> Subject) {
    let checks: [Check; 8] = [
        |subject| Box::pin(acknowledged_pin_is_listed(subject)),
        |subject| Box::pin(later_pin_replaces_earlier_pin(subject)),
        |subject| Box::pin(unpin_removes_the_pin(subject)),
        |subject| Box::pin(replace_changes_only_unmodified_pins(subject)),
        |subject| Box::pin(unpinning_an_unknown_cid_succeeds(subject)),
        |subject| Box::pin(events_follow_the_order_of_writes(subject)),
        |subject| Box::pin(reallocation_event_lists_old_and_new_peers(subject)),
        |subject| Box::pin(writes_fail_after_stop(subject)),
    ];
    for check in checks {
        check(make()).await;
    }
}

/// Returns a distinct CID for each number.
pub fn cid(n: u64) -> Cid {
    node_cid(&n.to_be_bytes())
}

/// Returns a pin of [`cid`]`(n)` with the given name.
pub fn pin(n: u64, name: &str) -> Pin {
    let mut pin = Pin::new(cid(n));
    pin.options.name = name.to_owned();
    pin
}

/// Returns the next pinset event. On a timeout it panics with `missing`, which describes the
/// expected event.
pub async fn next_event(events: &mut mpsc::Receiver<PinsetEvent>, missing: &str) -> PinsetEvent {
    let event = tokio::time::timeout(EVENT_TIMEOUT, events.recv()).await;
    event
        .unwrap_or_else(|_| panic!("no event within {EVENT_TIMEOUT:?}: {missing}"))
        .expect("the event channel must stay open")
}

async fn acknowledged_pin_is_listed(subject: Subject) {
    subject.consensus.log_pin(pin(1, "one")).await.unwrap();
    let pinset = subject.consensus.pinset();
    assert_eq!(pinset.get(&cid(1)).unwrap().unwrap().options.name, "one");
    let listed: Vec<_> = pinset.stream().map(|pin| pin.unwrap().cid).collect().await;
    assert_eq!(listed, [cid(1)]);
}

async fn later_pin_replaces_earlier_pin(subject: Subject) {
    for name in ["z", "a", "m"] {
        subject.consensus.log_pin(pin(1, name)).await.unwrap();
        assert_eq!(
            subject
                .consensus
                .pinset()
                .get(&cid(1))
                .unwrap()
                .unwrap()
                .options
                .name,
            name
        );
    }
}

async fn unpin_removes_the_pin(subject: Subject) {
    subject.consensus.log_pin(pin(1, "one")).await.unwrap();
    subject.consensus.log_pin(pin(1, "again")).await.unwrap();
    subject.consensus.log_unpin(pin(1, "")).await.unwrap();
    assert!(!subject.consensus.pinset().contains(&cid(1)).unwrap());
    subject.consensus.log_pin(pin(1, "back")).await.unwrap();
    assert!(subject.consensus.pinset().contains(&cid(1)).unwrap());
}

async fn replace_changes_only_unmodified_pins(subject: Subject) {
    let consensus = &subject.consensus;
    for n in 1..=3 {
        consensus.log_pin(pin(n, "read")).await.unwrap();
    }
    let pinset = consensus.pinset();
    let replacements = (1..=3).map(|n| {
        let read = pinset.stored(&cid(n)).unwrap().unwrap();
        Replacement {
            read,
            pin: pin(n, "replaced"),
        }
    });
    let replacements: Vec<_> = replacements.collect();
    consensus.log_pin(pin(1, "later")).await.unwrap();
    consensus.log_unpin(pin(2, "")).await.unwrap();
    assert_eq!(
        consensus.replace(replacements.clone()).await.unwrap(),
        [false, false, true]
    );
    let name = |n| pinset.get(&cid(n)).unwrap().map(|pin| pin.options.name);
    assert_eq!(
        [name(1), name(2), name(3)],
        [Some("later".into()), None, Some("replaced".into())]
    );
    assert_eq!(
        consensus.replace(replacements).await.unwrap(),
        [false, false, false]
    );
    consensus.log_unpin(pin(3, "")).await.unwrap();
    assert_eq!(name(3), None);
}

async fn unpinning_an_unknown_cid_succeeds(subject: Subject) {
    subject.consensus.log_unpin(pin(1, "")).await.unwrap();
}

async fn events_follow_the_order_of_writes(mut subject: Subject) {
    for n in 0..50 {
        subject.consensus.log_pin(pin(n, "")).await.unwrap();
    }
    subject.consensus.log_unpin(pin(7, "")).await.unwrap();
    for n in 0..50 {
        match next_event(&mut subject.events, "a pin").await {
            PinsetEvent::Pinned(pin) => assert_eq!(pin.cid, cid(n)),
            other => panic!("expected a pin event, got {other:?}"),
        }
    }
    assert!(
        matches!(next_event(&mut subject.events, "the unpin").await, PinsetEvent::Unpinned(c) if c == cid(7))
    );
}

async fn reallocation_event_lists_old_and_new_peers(mut subject: Subject) {
    let peers = [PeerId::random(), PeerId::random()];
    let to = |peer: PeerId, name| Pin {
        allocations: Some(vec![peer]),
        ..pin(1, name)
    };
    for pin in [
        to(peers[0], "one"),
        to(peers[0], "renamed"),
        to(peers[1], "moved"),
    ] {
        subject.consensus.log_pin(pin).await.unwrap();
    }
    for _ in 0..3 {
        assert!(matches!(
            next_event(&mut subject.events, "a pin").await,
            PinsetEvent::Pinned(_)
        ));
    }
    match next_event(&mut subject.events, "the reallocation").await {
        PinsetEvent::Reallocated {
            cid: moved,
            before,
            now,
        } => {
            assert_eq!(
                (moved, &before[..], &now[..]),
                (cid(1), &peers[..1], &peers[1..])
            );
        }
        other => panic!("expected a reallocation, got {other:?}"),
    }
}

async fn writes_fail_after_stop(subject: Subject) {
    subject.consensus.log_pin(pin(1, "one")).await.unwrap();
    subject.consensus.stop().await.unwrap();
    assert!(subject.consensus.log_pin(pin(2, "two")).await.is_err());
    subject.consensus.stop().await.unwrap();
    drop(subject.guard);
}
