//! Tests of resuming after a restart, and of automatic retries.

use super::*;

#[tokio::test]
async fn restart_resumes_unfinished_pins_and_unpins() {
    let mut lab = lab().await;
    lab.daemon.hold((1..=50).map(cid), "recursive");
    lab.stall(1..=100);
    for n in 1..=50 {
        lab.remove(n).await;
        lab.add(pin(n + 50)).await;
    }
    lab.reaches(1, TrackerStatus::UNPINNING).await;
    lab.restart().await;
    assert_eq!(lab.n_pending(), 100);
    lab.daemon.release();
    // A removed pin counts as unpinned until its row has been loaded, so the statuses alone do not
    // show the end.
    wait_for("the last row to go", async || lab.n_pending() == 0).await;
    for n in 1..=50 {
        lab.reaches(n, TrackerStatus::UNPINNED).await;
        lab.reaches(n + 50, TrackerStatus::PINNED).await;
        assert!(!lab.daemon.holds(&cid(n)) && lab.daemon.holds(&cid(n + 50)));
    }
}

#[tokio::test]
async fn retry_state_survives_restart() {
    let mut lab = lab().await;
    lab.fail(1, "merkledag: not found");
    lab.fail(2, "no");
    lab.daemon.hold([cid(2)], "recursive");
    lab.add(pin(1)).await;
    lab.remove(2).await;
    lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    lab.reaches(2, TrackerStatus::UNPIN_ERROR).await;
    lab.tracker.recover(&cid(1)).await.unwrap();
    lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    let failing = |lab: &Lab| {
        let mut all = lab.tracker.failing_after(FailureCursor::default(), 9);
        for failing in &mut all {
            failing.mark = FailureCursor::default();
        }
        all.sort_by_key(|failing| failing.cid);
        all
    };
    let before = failing(&lab);
    lab.restart().await;
    wait_for("both failures", async || failing(&lab).len() == 2).await;
    let after = failing(&lab);
    assert_eq!(after, before);
    let pinning = after.iter().find(|failing| failing.cid == cid(1)).unwrap();
    assert_eq!((pinning.n_attempts, pinning.n_failures), (2, 2));
    assert!(pinning.since < pinning.failed_at && pinning.next_at.unwrap() > Time::now());
    let shown = lab.tracker.status(&cid(1)).await.short;
    assert_eq!(
        (shown.status, shown.attempt_count),
        (TrackerStatus::PIN_ERROR, 2)
    );
    assert!(
        shown.error.ends_with("merkledag: not found"),
        "{}",
        shown.error
    );

    // Once the operations succeed, their rows and failure records are removed.
    lab.daemon.lock().failing.clear();
    lab.tracker.recover_all().collect::<Vec<_>>().await;
    lab.reaches(1, TrackerStatus::PINNED).await;
    lab.reaches(2, TrackerStatus::UNPINNED).await;
    wait_for("the last row to go", async || lab.n_pending() == 0).await;
    assert!(failing(&lab).is_empty());
}

/// Waits for the first failure after `mark`.
async fn failure_after(tracker: &Tracker, mark: FailureCursor) -> Failing {
    let next = || tracker.failing_after(mark, 1).pop();
    wait_for("a failure", async || next().is_some()).await;
    next().unwrap()
}

#[tokio::test]
async fn failures_can_be_paged() {
    let lab = lab().await;
    for n in 1..=5 {
        lab.fail(n, "no");
    }
    let everywhere = pin(1);
    let mut of_two = pin(2);
    of_two.options.replication_factor_min = 1;
    of_two.options.replication_factor_max = 2;
    of_two.allocations = Some(vec![peer(1), peer(2)]);
    let mut marks = Vec::new();
    for (pin, could_move) in [(everywhere, false), (of_two, true), (pin(3), false)] {
        let cid = pin.cid;
        let mark = lab.tracker.last_failure();
        lab.add(pin).await;
        let failure = failure_after(&lab.tracker, mark).await;
        assert_eq!(
            (failure.cid, failure.could_move, failure.cause),
            (cid, could_move, Cause::Refused)
        );
        assert_eq!(
            (failure.status, failure.n_attempts),
            (TrackerStatus::PIN_ERROR, 1)
        );
        marks.push(failure.mark);
    }
    let page = |mark, limit| {
        let page = lab.tracker.failing_after(mark, limit);
        page.into_iter()
            .map(|failing| failing.cid)
            .collect::<Vec<_>>()
    };
    assert_eq!(page(FailureCursor::default(), 2), [cid(1), cid(2)]);
    assert_eq!(
        (page(marks[1], 2), page(marks[2], 2)),
        (vec![cid(3)], vec![])
    );

    // An operation that fails again moves to the end of the list, and one that succeeds is removed.
    lab.tracker.recover(&cid(1)).await.unwrap();
    let again = failure_after(&lab.tracker, marks[2]).await;
    assert_eq!((again.cid, again.n_failures), (cid(1), 2));
    lab.daemon.lock().failing.clear();
    lab.tracker.recover(&cid(2)).await.unwrap();
    lab.reaches(2, TrackerStatus::PINNED).await;
    assert_eq!(page(FailureCursor::default(), 9), [cid(3), cid(1)]);
    assert_eq!(lab.tracker.failure_of(&cid(2)), None);
}

#[tokio::test]
async fn failed_operations_are_retried_automatically() {
    let max_retry_pause = Some(Duration::from_millis(20));
    let lab = lab_with(Settings {
        max_retry_pause,
        ..Settings::default()
    })
    .await;
    lab.fail(1, "no");
    lab.fail(2, "no");
    lab.daemon.hold([cid(2)], "recursive");
    lab.add(pin(1)).await;
    lab.remove(2).await;
    wait_for("several attempts", async || {
        lab.daemon.n_requests("pin/add") > 3 && lab.daemon.n_requests("pin/rm") > 3
    })
    .await;
    lab.daemon.lock().failing.clear();
    lab.reaches(1, TrackerStatus::PINNED).await;
    lab.reaches(2, TrackerStatus::UNPINNED).await;
}

#[tokio::test]
async fn retries_resume_when_daemon_returns() {
    let max_retry_pause = Some(Duration::from_millis(20));
    let mut lab = lab_with(Settings {
        max_retry_pause,
        ..Settings::default()
    })
    .await;
    lab.daemon.kubo.go_offline().await;
    lab.add(pin(1)).await;
    lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    assert_eq!(
        lab.tracker.failure_of(&cid(1)).unwrap().n_failures,
        0,
        "an unreachable daemon does not count as a failure"
    );
    lab.daemon.kubo.go_online().await.unwrap();
    lab.reaches(1, TrackerStatus::PINNED).await;
}

#[tokio::test]
async fn pin_without_first_block_is_preempted() {
    let lab = lab_with(Settings {
        concurrent_pins: Some(2),
        ..Settings::default()
    })
    .await;
    lab.stall(1..=20);
    for n in 1..=30 {
        lab.add(pin(n)).await;
    }
    for n in 21..=30 {
        lab.reaches(n, TrackerStatus::PINNED).await;
    }
    assert_eq!(
        lab.list(TrackerStatus::ERROR).await,
        [],
        "nothing has failed"
    );
    lab.daemon.release();
    for n in 1..=20 {
        lab.reaches(n, TrackerStatus::PINNED).await;
    }
}

#[tokio::test]
async fn spilled_remote_pins_are_resolved_by_one_listing() {
    let mut lab = lab().await;
    let n_pins = 4 * u16::try_from(super::super::remotes::MAX_IN_TABLE).unwrap();
    let is_held = |n: u16| n.is_multiple_of(3);
    lab.daemon
        .hold((1..=n_pins).filter(|n| is_held(*n)).map(cid), "recursive");
    // A daemon pin that is not in the pinset must be left alone.
    lab.daemon.hold([cid(0)], "recursive");
    lab.stall(1..=n_pins);
    for n in 1..=n_pins {
        lab.add(remote_pin(n)).await;
    }
    assert!(lab.tracker.shared.lock().ops.n_remotes() <= super::super::remotes::MAX_IN_TABLE);
    lab.restart().await;
    lab.daemon.release();
    wait_for("the last row to go", async || lab.n_pending() == 0).await;
    assert_eq!(
        lab.daemon.kubo.pins().into_keys().collect::<Vec<_>>(),
        [cid(0).to_string()]
    );
    assert_eq!(lab.status(n_pins).await, TrackerStatus::REMOTE);
    let n_lists = lab.daemon.n_requests("pin/ls?");
    let n_unpins = lab.daemon.n_requests("pin/rm");
    assert!(
        n_unpins < usize::from(n_pins) * 3 / 4,
        "{n_unpins} unpins, {n_lists} lists"
    );
}
