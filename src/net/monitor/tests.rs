//! Tests of metric storage, alerts and quotas.

use std::time::Duration as Span;

use cluster_types::testing::samples::peer;

use super::*;

const NOW: Time = Time::from_unix(1_700_000_000, 0);

fn later(secs: i64) -> Time {
    NOW.add(Duration::from_secs(secs))
}

fn metric(name: &str, n: u8, expires: Time) -> Metric {
    Metric {
        name: name.into(),
        peer: Some(peer(n)),
        value: "1".into(),
        expire: expires.unix_nanos(),
        valid: true,
        weight: 1,
        partitionable: false,
        received_at: 0,
    }
}

fn shared(capacity: usize, members: Option<Members>) -> (Shared, mpsc::Receiver<Alert>) {
    let (alerts, alerted) = mpsc::channel(capacity);
    (
        Shared {
            peer: peer(0),
            network: None,
            alerts,
            members,
            outbox: Outbox::default(),
            state: Mutex::default(),
        },
        alerted,
    )
}

/// Runs one check and returns its alerts as pairs of metric name and peer number.
fn check(shared: &Shared, alerted: &mut mpsc::Receiver<Alert>, at: Time) -> Vec<(String, u8)> {
    shared.check(at);
    std::iter::from_fn(|| alerted.try_recv().ok())
        .map(|alert| {
            assert_eq!(alert.triggered_at, at);
            let number = (0..=255)
                .find(|n| alert.metric.peer == Some(peer(*n)))
                .unwrap();
            (alert.metric.name, number)
        })
        .collect()
}

fn alerts(expected: &[(&str, u8)]) -> Vec<(String, u8)> {
    expected
        .iter()
        .map(|(name, n)| ((*name).to_owned(), *n))
        .collect()
}

#[test]
fn metric_alerts_once_per_expiry() {
    let (shared, mut alerted) = shared(256, None);
    shared.store(metric("ping", 1, later(30)), true, NOW);
    shared.store(metric("freespace", 1, later(30)), true, NOW);
    shared.store(metric("ping", 2, later(300)), true, NOW);
    assert_eq!(check(&shared, &mut alerted, later(30)), alerts(&[]));
    assert_eq!(
        check(&shared, &mut alerted, later(31)),
        alerts(&[("freespace", 1), ("ping", 1)])
    );
    assert_eq!(check(&shared, &mut alerted, later(46)), alerts(&[]));
    shared.store(metric("ping", 1, later(60)), true, later(50));
    assert_eq!(
        check(&shared, &mut alerted, later(61)),
        alerts(&[("ping", 1)])
    );
}

#[test]
fn a_lasting_failure_alerts_every_300_checks() {
    let (shared, mut alerted) = shared(256, None);
    shared.store(metric("ping", 1, NOW), true, NOW);
    let rounds = (1..=601).filter(|i| !check(&shared, &mut alerted, later(*i)).is_empty());
    assert_eq!(rounds.collect::<Vec<_>>(), [1, 301, 601]);
}

#[test]
fn under_raft_only_members_alert_and_every_stored_sample_counts() {
    let (shared, mut alerted) = shared(256, Some(Arc::new(|| vec![peer(1)])));
    for _ in 0..30 {
        shared.store(metric("ping", 1, NOW), true, NOW);
    }
    shared.store(metric("ping", 2, NOW), true, NOW);
    let rounds =
        (1..=25).filter(|i| check(&shared, &mut alerted, later(*i)) == alerts(&[("ping", 1)]));
    assert_eq!(rounds.collect::<Vec<_>>(), [1, 13, 25]);
}

#[test]
fn alert_is_retried_if_channel_is_full() {
    let (shared, mut alerted) = shared(1, None);
    shared.store(metric("ping", 1, NOW), true, NOW);
    shared.store(metric("ping", 2, NOW), true, NOW);
    assert_eq!(
        check(&shared, &mut alerted, later(1)),
        alerts(&[("ping", 1)])
    );
    assert_eq!(
        check(&shared, &mut alerted, later(2)),
        alerts(&[("ping", 2)])
    );
    assert_eq!(check(&shared, &mut alerted, later(3)), alerts(&[]));
}

#[test]
fn expired_or_invalid_sample_does_not_reset_failures() {
    let (shared, mut alerted) = shared(256, None);
    shared.store(metric("ping", 1, NOW), true, NOW);
    assert_eq!(
        check(&shared, &mut alerted, later(1)),
        alerts(&[("ping", 1)])
    );
    shared.store(metric("ping", 1, later(1)), true, later(2));
    assert_eq!(check(&shared, &mut alerted, later(3)), alerts(&[]));
    shared.store(
        Metric {
            valid: false,
            ..metric("late", 1, later(90))
        },
        true,
        later(2),
    );
    let state = shared.lock();
    assert!(
        state
            .peers
            .latest_valid("ping", later(3).unix_nanos())
            .is_empty()
    );
    assert!(
        state
            .peers
            .latest_valid("late", later(3).unix_nanos())
            .is_empty()
    );
    assert_eq!(state.peers.names(), ["late", "ping"]);
}

#[test]
fn latest_metrics_are_sorted_by_peer_and_have_arrival_time() {
    let (shared, _alerted) = shared(256, None);
    for n in [3, 1, 2] {
        shared.store(metric("freespace", n, later(30)), true, later(i64::from(n)));
    }
    let latest = shared
        .lock()
        .peers
        .latest_valid("freespace", later(30).unix_nanos());
    let seen: Vec<_> = latest
        .iter()
        .map(|metric| (metric.peer, metric.received_at))
        .collect();
    assert_eq!(
        seen,
        [1, 2, 3].map(|n| (Some(peer(n)), later(i64::from(n)).unix_nanos()))
    );
    assert!(
        shared
            .lock()
            .peers
            .latest_valid("freespace", later(31).unix_nanos())
            .is_empty()
    );
}

fn monitor() -> (Monitor, mpsc::Receiver<Alert>, Tasks) {
    let (alerts, alerted) = mpsc::channel(ALERTS_CAPACITY);
    let tasks = Tasks::new();
    let config = Pubsubmon::default();
    let args = MonitorArgs {
        config,
        peer: peer(1),
        network: None,
        alerts,
        members: None,
        tasks: tasks.clone(),
    };
    (Monitor::start(args).unwrap(), alerted, tasks)
}

#[tokio::test]
async fn publish_stores_only_valid_metrics() {
    let (monitor, _alerted, tasks) = monitor();
    let expires = Time::now().add(Duration::from_secs(30));
    monitor.publish(Metric {
        valid: false,
        ..metric("freespace", 1, expires)
    });
    assert!(monitor.names().is_empty());
    monitor.publish(metric("freespace", 1, expires));
    assert_eq!(monitor.latest_valid("freespace").len(), 1);
    assert_eq!(
        monitor.latest_of("freespace", &peer(1)).unwrap().expire,
        expires.unix_nanos()
    );
    monitor.forget_peer(&peer(1));
    assert!(monitor.latest_of("freespace", &peer(1)).is_none());
    assert_eq!(monitor.names(), ["freespace"]);
    tasks.stop();
}

#[tokio::test]
async fn synthetic_ping_replaces_only_an_expired_one() {
    let (monitor, _alerted, tasks) = monitor();
    for (seconds_left, expected) in [(600, "1"), (-1, "")] {
        let now = Time::now();
        let real = metric(PING, 2, now.add(Duration::from_secs(seconds_left)));
        monitor.shared.store(real, true, now);

        monitor.assume_alive(peer(2), Span::from_secs(600));
        assert_eq!(monitor.latest_valid(PING)[0].value, expected);
    }
    tasks.stop();
}

#[tokio::test]
async fn synthetic_ping_is_valid_but_never_alerts() {
    let (monitor, mut alerted, tasks) = monitor();
    monitor.assume_alive(peer(2), Span::from_secs(30));
    assert_eq!(monitor.latest_valid(PING).len(), 1);
    let gone = Time::now().add(Duration::from_secs(60));
    assert!(check(&monitor.shared, &mut alerted, gone).is_empty());
    monitor
        .shared
        .store(metric(PING, 2, Time::now()), true, Time::now());
    assert_eq!(
        check(&monitor.shared, &mut alerted, gone),
        alerts(&[("ping", 2)])
    );
    tasks.stop();
}

#[test]
fn metric_signed_by_another_peer_is_dropped() {
    let (shared, _alerted) = shared(256, None);
    let expires = Time::now().add(Duration::from_secs(30));
    let data = wire::metric::encode(&metric("ping", 1, expires));
    publish::on_message(
        &shared,
        &crate::Message {
            source: peer(2),
            from: peer(2),
            data: data.clone(),
        },
    );
    assert!(shared.lock().peers.names().is_empty());
    publish::on_message(
        &shared,
        &crate::Message {
            source: peer(1),
            from: peer(1),
            data: b"garbage".to_vec(),
        },
    );
    publish::on_message(
        &shared,
        &crate::Message {
            source: peer(1),
            from: peer(1),
            data,
        },
    );
    assert_eq!(
        shared
            .lock()
            .peers
            .latest_valid("ping", Time::now().unix_nanos())
            .len(),
        1
    );
}

#[test]
fn metrics_of_invented_names_are_bounded() {
    let mut peers = Peers::default();
    let mut n_stored = 0;
    for i in 0..100_000 {
        n_stored += usize::from(peers.add(metric(&format!("m{i}"), 1, NOW), true).is_ok());
    }
    assert_eq!(n_stored, 32_768, "a name counts as much as its one window");
    assert!(
        peers.add(metric("m1", 1, NOW), true).is_ok(),
        "existing metrics can still be updated"
    );
    assert!(peers.add(metric(&"n".repeat(2000), 1, NOW), true).is_err());
    assert!(
        peers
            .add(
                Metric {
                    value: "v".repeat(70_000),
                    ..metric("m1", 1, NOW)
                },
                true
            )
            .is_err()
    );
}

fn metric_of(peer: PeerId, name: &str, at: Time) -> Metric {
    let expires = at.add(Duration::from_secs(30));
    Metric {
        peer: Some(peer),
        received_at: at.unix_nanos(),
        ..metric(name, 0, expires)
    }
}

#[test]
fn untrusted_quota_reserves_ping_and_evicts_expired_metrics() {
    let mut peers = Peers::default();
    let mut add = |name: &str, at| {
        peers
            .add_untrusted(metric_of(peer(1), name, at), true)
            .is_ok()
    };
    assert_eq!(
        (0..1000).filter(|n| add(&format!("old{n}"), NOW)).count(),
        47
    );
    assert!(add(PING, NOW) && add("old0", NOW) && !add("new", NOW));
    assert!(add("new", later(31)));
    assert_eq!(peers.names(), ["new"]);
}

#[test]
fn untrusted_peers_are_bounded_and_evicted_when_silent() {
    for (n_bytes, n_expected) in [(0, MAX_UNTRUSTED_PEERS), (60_000, 274)] {
        let mut peers = Peers::default();
        let ping = |at| Metric {
            value: "v".repeat(n_bytes),
            ..metric_of(PeerId::random(), PING, at)
        };
        assert_eq!(
            (0..1100)
                .filter(|_| peers.add_untrusted(ping(NOW), true).is_ok())
                .count(),
            n_expected
        );
        assert_eq!(peers.add(ping(NOW), true), Ok(()));
        assert_eq!(peers.add_untrusted(ping(later(120)), true), Ok(()));
        assert_eq!(peers.windows().count(), n_expected + 1);
    }
}

#[test]
fn alerts_about_trusted_peers_come_first_and_those_about_untrusted_ones_are_limited() {
    let (shared, mut alerted) = shared(256, None);
    for _ in 0..300 {
        shared
            .lock()
            .peers
            .add_untrusted(metric_of(PeerId::random(), "a", NOW), true)
            .unwrap();
    }
    shared.store(metric(PING, 1, NOW), true, NOW);
    shared.check(later(60));
    assert_eq!(alerted.len(), 33);
    assert_eq!(alerted.try_recv().unwrap().metric.peer, Some(peer(1)));
}
