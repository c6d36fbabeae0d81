//! Tests that a replica is kept until its allocated peers have the content, and that aborted pins
//! are cleaned up.

use super::*;

#[tokio::test]
async fn remote_pin_is_unpinned_and_reported_as_remote() {
    let lab = lab().await;
    lab.daemon.hold([cid(1)], "recursive");
    lab.add(remote_pin(1)).await;
    assert_eq!(lab.status(1).await, TrackerStatus::REMOTE);
    wait_for("the unpin", async || !lab.daemon.holds(&cid(1))).await;
    assert_eq!(
        lab.list(TrackerStatus::UNDEFINED).await,
        [(1, TrackerStatus::REMOTE)]
    );
}

#[tokio::test]
async fn remote_pin_reports_unpin_error() {
    let lab = lab_with(Settings {
        unpin_disable: true,
        ..Settings::default()
    })
    .await;
    lab.daemon.hold([cid(1)], "recursive");
    lab.add(remote_pin(1)).await;
    let error = async || lab.tracker.status(&cid(1)).await.short.error;
    wait_for("the error", async || !error().await.is_empty()).await;
    assert_eq!(
        error().await,
        "ipfs unpinning is disallowed by configuration on this peer"
    );
    assert_eq!(lab.status(1).await, TrackerStatus::REMOTE);
    assert!(
        lab.tracker
            .recover_all()
            .collect::<Vec<_>>()
            .await
            .is_empty()
    );
}

#[tokio::test]
async fn no_peer_is_asked_about_a_pin_that_the_daemon_does_not_have() {
    let lab = lab().await;
    lab.add(remote_pin(1)).await;
    wait_for("the row to go", async || lab.n_pending() == 0).await;
    assert_eq!(lab.settings.others.n_calls.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn replica_is_released_when_minimum_is_confirmed() {
    let lab = lab().await;
    let mut pin = Pin {
        allocations: Some(vec![peer(7), peer(8), peer(9)]),
        ..remote_pin(1)
    };
    pin.options.replication_factor_min = 2;
    pin.options.replication_factor_max = 3;
    *lab.settings.others.lacking.lock() = vec![peer(8), peer(9)];
    lab.daemon.hold([cid(1)], "direct");
    lab.add(pin).await;
    wait_for("the retention", async || lab.tracker.n_retained() == 1).await;
    let retained = lab.tracker.status(&cid(1)).await.short.retained.unwrap();
    assert_eq!(
        (retained.needed, retained.confirmed, retained.waiting_for),
        (2, 1, vec![peer(8), peer(9)])
    );
    assert!(lab.daemon.holds(&cid(1)));
    lab.settings.others.lacking.lock().pop();
    wait_for("the release", async || {
        !lab.daemon.holds(&cid(1)) && lab.tracker.n_retained() == 0
    })
    .await;
}

#[tokio::test]
async fn pin_reallocated_during_release_is_pinned_again() {
    let lab = lab().await;
    lab.daemon.hold([cid(1)], "recursive");
    lab.stall([1]);
    lab.add(remote_pin(1)).await;
    wait_for("the unpin request", async || {
        lab.daemon.n_requests("pin/rm") == 1
    })
    .await;
    lab.add(pin(1)).await;
    lab.reaches(1, TrackerStatus::PINNING).await;
    lab.daemon.release();
    lab.reaches(1, TrackerStatus::PINNED).await;
    assert_eq!(
        (lab.daemon.holds(&cid(1)), lab.daemon.n_requests("pin/add")),
        (true, 1)
    );
}

#[tokio::test]
async fn pin_completed_after_abort_is_unpinned_again() {
    for restarts in [false, true] {
        let mut lab = lab().await;
        lab.stall([1]);
        lab.add(pin(1)).await;
        wait_for("the pin request", async || {
            lab.daemon.n_requests("pin/add") == 1
        })
        .await;
        lab.remove(1).await;
        wait_for("the unpin request", async || {
            lab.daemon.n_requests("pin/rm") == 1
        })
        .await;
        lab.daemon.release();
        lab.reaches(1, TrackerStatus::UNPINNED).await;
        lab.daemon.hold([cid(1)], "recursive");
        if restarts {
            lab.restart().await;
        }
        wait_for("the second unpin", async || !lab.daemon.holds(&cid(1))).await;
        wait_for("the row to go", async || lab.n_pending() == 0).await;
    }
}
