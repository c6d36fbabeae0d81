//! Tests that reported statuses match the daemon: scrubbing, reconciliation and nested clusters.

use std::collections::BTreeMap;

use cluster_http::testing::kubo::Rule;

use super::*;

#[tokio::test]
async fn scrub_finds_damage_and_repair_survives_restart() {
    let mut verify = Verify::default();
    verify.interval = Duration::from_millis(5);
    verify.daily_budget = Duration::from_hours(24);
    let mut lab = lab_with(Settings {
        verify: Some(verify),
        ..Settings::default()
    })
    .await;
    lab.add(pin(1)).await;
    lab.add(pin(2)).await;
    lab.reaches(1, TrackerStatus::PINNED).await;
    lab.reaches(2, TrackerStatus::PINNED).await;
    // The damage is stored only if the outbox row of the finished pin is already gone.
    wait_for("the rows to go", async || lab.n_pending() == 0).await;
    lab.daemon.lock().damaged = Some([cid(1).to_string()].into());
    lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    let error = lab.tracker.status(&cid(1)).await.short.error;
    assert!(
        error.starts_with("blocks are missing or damaged in the IPFS daemon: "),
        "{error}"
    );
    assert_eq!(
        lab.list(TrackerStatus::ERROR).await,
        [(1, TrackerStatus::PIN_ERROR)]
    );

    lab.restart().await;
    lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    assert_eq!(
        lab.tracker.failure_of(&cid(1)).unwrap().cause,
        Cause::Damaged
    );
    lab.tracker.recover(&cid(1)).await.unwrap();
    lab.reaches(1, TrackerStatus::PINNED).await;
    assert!(
        lab.daemon.lock().damaged == Some([].into()),
        "the repair must fetch the missing blocks"
    );
    assert_eq!(lab.status(2).await, TrackerStatus::PINNED);
}

#[tokio::test]
async fn nested_cluster_statuses_are_passed_through() {
    let lab = lab().await;
    let states = [
        (1, "pinning", ""),
        (2, "pin_error", "one: no"),
        (3, "pin_queued", ""),
    ];
    let states = states.map(|(n, status, error)| (cid(n).to_string(), (status, error)));
    lab.daemon.lock().cluster_statuses = Some(states.into());
    lab.daemon.hold((1..=4).map(cid), "recursive");
    lab.pinset.put_all((1..=4).map(pin));
    let all = [
        (1, TrackerStatus::PINNING),
        (2, TrackerStatus::PIN_ERROR),
        (3, TrackerStatus::PIN_QUEUED),
        (4, TrackerStatus::PINNED),
    ];
    assert_eq!(lab.list(TrackerStatus::UNDEFINED).await, all);
    for (n, status) in all {
        assert_eq!(lab.status(n).await, status);
        assert_eq!(lab.list(status).await, [(n, status)]);
    }
    assert_eq!(lab.tracker.status(&cid(2)).await.short.error, "one: no");

    // A local operation takes precedence over the status that the daemon (another cluster's proxy)
    // reports, and its pin is listed only once.
    lab.stall([5]);
    lab.add(pin(5)).await;
    lab.reaches(5, TrackerStatus::PINNING).await;
    assert_eq!(
        lab.list(TrackerStatus::PINNING).await,
        [(1, TrackerStatus::PINNING), (5, TrackerStatus::PINNING)]
    );
    lab.daemon.release();
}

#[tokio::test]
async fn reconciliation_finds_lost_pins_without_full_listing() {
    let lab = lab().await;
    let pins = (0..200).map(|n| if n % 10 == 0 { direct_pin(n) } else { pin(n) });
    lab.pinset.put_all(pins.collect::<Vec<_>>());
    let is_lost = |n: u16| n % 97 == 5;
    let held = (0..200).filter(|n| !is_lost(*n));
    let (direct, recursive): (Vec<u16>, Vec<u16>) = held.partition(|n| n % 10 == 0);
    lab.daemon.hold(direct.into_iter().map(cid), "direct");
    lab.daemon.hold(recursive.into_iter().map(cid), "recursive");

    // A reconciliation pass fails while the daemon returns errors, and the next pass resumes at the
    // same cursor.
    lab.daemon.lock().list_error = Some("busy".into());
    assert!(reconcile::round(&lab.tracker.shared).await.is_err());
    lab.daemon.lock().list_error = None;
    reconcile::round(&lab.tracker.shared).await.unwrap();
    for n in (0..200).filter(|n| is_lost(*n)) {
        lab.reaches(n, TrackerStatus::PINNED).await;
    }
    let cursor = kv::read(&*lab.pinset.0, |view| {
        view.has(Table::Meta, reconcile::CURSOR_KEY)
    });
    assert!(!cursor.unwrap(), "the round is over");
    // Reconciliation never requested a full listing.
    assert!(
        lab.daemon
            .kubo
            .saw("pin/ls")
            .iter()
            .all(|request| request.contains("arg="))
    );
}

#[tokio::test]
async fn reconciliation_by_listing_needs_no_query_for_a_pin_that_is_held() {
    let lab = lab().await;
    lab.pinset.put_all((0..200).map(pin));
    lab.daemon.hold((1..200).map(cid), "recursive");
    reconcile::compare_with_listing(&lab.tracker.shared)
        .await
        .unwrap();
    lab.reaches(0, TrackerStatus::PINNED).await;
    assert!(
        lab.daemon
            .kubo
            .saw("arg=")
            .iter()
            .all(|request| request.contains(&cid(0).to_string()))
    );
}

#[tokio::test]
async fn running_pin_is_shown_as_submitted_unless_superseded() {
    let lab = lab().await;
    lab.stall([1, 2]);
    let submitted = |n, name: &str| {
        let mut pin = Pin {
            timestamp: Time::now(),
            ..pin(n)
        };
        pin.options.name = name.into();
        pin.options.metadata = Some(BTreeMap::new());
        pin.options.origins = None;
        pin
    };
    let pin = submitted(1, "first");
    lab.pinset.change(&pin);
    lab.tracker.sync_written(pin.clone());
    lab.reaches(1, TrackerStatus::PINNING).await;
    let info = lab.tracker.status(&cid(1)).await;
    assert_eq!(
        (info.created, info.metadata, info.origins),
        (pin.timestamp, Some(BTreeMap::new()), None)
    );

    let old = submitted(2, "old");
    let new = submitted(2, "new");
    lab.pinset.change(&new);
    lab.tracker.sync_written(old);
    lab.reaches(2, TrackerStatus::PINNING).await;
    assert_eq!(lab.tracker.status(&cid(2)).await.name, "new");
    lab.daemon.release();
}

#[tokio::test]
async fn recovering_failed_pins_of_a_large_pinset_lists_the_daemon_only_on_a_sign_of_loss() {
    let lab = lab().await;
    let failing = u16::try_from(reconcile::MAX_FULL_LISTING_PINS).unwrap();
    // The lost pin is the last in pinset order, so background reconciliation does not reach it
    // during the test.
    let lost = (0..failing).max_by_key(|n| key::of_cid(&cid(*n))).unwrap();
    lab.pinset.put_all((0..failing).map(pin));
    lab.daemon
        .hold((0..failing).filter(|n| *n != lost).map(cid), "recursive");
    lab.fail(failing, "no");
    lab.add(pin(failing)).await;
    let recovered = async || {
        lab.reaches(failing, TrackerStatus::PIN_ERROR).await;
        lab.tracker
            .recover_all()
            .map(|info| info.unwrap().cid)
            .collect::<Vec<_>>()
            .await
    };
    assert_eq!(recovered().await, [cid(failing)]);
    assert!(
        lab.daemon
            .kubo
            .saw("pin/ls")
            .iter()
            .all(|request| request.contains("arg="))
    );

    assert_eq!(lab.status(lost).await, TrackerStatus::UNEXPECTEDLY_UNPINNED);
    assert_eq!(recovered().await, [cid(failing), cid(lost)]);
}

#[tokio::test]
async fn sample_detects_wiped_daemon() {
    let lab = lab().await;
    lab.pinset.put_all((0..100).map(pin));
    assert!(lab.tracker.suspects_losses().await.unwrap());
}

#[tokio::test]
async fn statuses_of_held_pins_take_one_request_and_a_lost_one_is_still_found() {
    let lab = lab().await;
    lab.pinset
        .put_all([pin(1), pin(2), remote_pin(3), pin(5), direct_pin(6)]);
    lab.daemon.hold([1, 2].map(cid), "recursive");
    let statuses = async |all: &[u16]| {
        let cids: Vec<Cid> = all.iter().copied().map(cid).collect();
        lab.tracker
            .statuses(&cids)
            .await
            .iter()
            .map(|info| info.short.status.to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        statuses(&[1, 3, 2, 4]).await,
        ["pinned", "remote", "pinned", "unpinned"]
    );
    assert_eq!(lab.daemon.n_requests("pin/ls"), 1);
    for lost in [5, 6] {
        assert_eq!(
            statuses(&[1, lost, 2]).await,
            ["pinned", "unexpectedly_unpinned", "pinned"]
        );
    }
}

#[tokio::test]
async fn name_that_arrives_during_a_pin_request_reaches_a_lower_cluster() {
    let lab = lab().await;
    let head = "500 Internal Server Error\r\nX-Cluster-Merges-Pins: true";
    let not_pinned = r#"{"Message":"not pinned","Code":0,"Type":"error"}"#;
    lab.daemon
        .kubo
        .set_rules(vec![Rule::reply("pin/ls", head, not_pinned)]);
    lab.stall([1]);
    lab.add(pin(1)).await;
    lab.daemon.kubo.wait_for("pin/add", 1).await;
    let mut renamed = pin(1);
    renamed.options.name = "renamed".into();
    lab.add(renamed).await;
    lab.daemon.release();
    lab.daemon.kubo.wait_for("name=renamed", 1).await;
    assert!(
        lab.daemon.lock().aborted.is_empty(),
        "the first request must not be aborted"
    );
}
