//! Tests of the tracker with an IPFS node that publishes a list of its damaged pins.

use cluster_types::Replica;
use tokio::sync::watch;

use super::*;

/// Starts a tracker that does not scrub, and that follows the returned list.
async fn lab_with_list() -> (Lab, watch::Sender<Arc<[Cid]>>) {
    let mut verify = Verify::default();
    verify.interval = Duration::ZERO;
    let lab = lab_with(Settings {
        verify: Some(verify),
        ..Settings::default()
    })
    .await;
    let (list, receiver) = watch::channel(Arc::default());
    lab.tracker.follow_damaged_pins(receiver);
    (lab, list)
}

async fn replica(lab: &Lab, n: u16) -> Replica {
    lab.tracker.replicas(&[cid(n)]).await[0].replica
}

/// Empties the list, and checks that pin 1 is confirmed before the shortest backoff and without
/// reading its DAG.
async fn heal(lab: &Lab, list: &watch::Sender<Arc<[Cid]>>) {
    list.send_replace(Arc::default());
    let is_confirmed =
        async || lab.status(1).await == TrackerStatus::PINNED && lab.n_pending() == 0;
    eventually_within(Span::from_secs(25), "the confirmation", is_confirmed)
        .await
        .unwrap();
    assert_eq!(replica(lab, 1).await, Replica::Confirmed);
    assert_eq!(lab.daemon.n_requests("refs"), 0);
}

#[tokio::test]
async fn listed_pin_is_an_error_until_it_leaves_the_list() {
    for has_row in [true, false] {
        let (lab, list) = lab_with_list().await;
        for n in [1, 2] {
            lab.add(pin(n)).await;
            lab.reaches(n, TrackerStatus::PINNED).await;
        }
        wait_for("the rows to go", async || has_row || lab.n_pending() == 0).await;
        list.send_replace([cid(1), cid(3)].into());
        lab.reaches(1, TrackerStatus::PIN_ERROR).await;
        assert_eq!(
            lab.list(TrackerStatus::ERROR).await,
            [(1, TrackerStatus::PIN_ERROR)]
        );
        assert_eq!(
            (replica(&lab, 1).await, replica(&lab, 2).await),
            (Replica::Lost, Replica::Confirmed)
        );
        heal(&lab, &list).await;
    }
}

#[tokio::test]
async fn rewriting_or_recovering_a_listed_pin_does_not_confirm_it() {
    let (lab, list) = lab_with_list().await;
    lab.daemon.hold([cid(1)], "recursive");
    lab.pinset.put(pin(1));
    list.send_replace([cid(1)].into());
    lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    lab.add(pin(1)).await;
    assert_eq!(replica(&lab, 1).await, Replica::Lost);
    lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    lab.tracker.recover(&cid(1)).await.unwrap();
    lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    heal(&lab, &list).await;
}

#[tokio::test]
async fn pin_that_was_listed_before_its_allocation_is_not_confirmed() {
    let (lab, list) = lab_with_list().await;
    lab.daemon.hold([cid(1)], "recursive");
    lab.pinset.put(remote_pin(1));
    list.send_replace([cid(1)].into());
    wait_for("the list", async || {
        !lab.tracker.shared.lock().damaged.is_empty()
    })
    .await;
    assert_eq!(lab.status(1).await, TrackerStatus::REMOTE);
    lab.add(pin(1)).await;
    assert_eq!(replica(&lab, 1).await, Replica::Lost);
    lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    heal(&lab, &list).await;
}

#[tokio::test]
async fn pin_that_is_listed_during_its_request_is_not_confirmed() {
    let (lab, list) = lab_with_list().await;
    lab.stall([1]);
    lab.add(pin(1)).await;
    wait_for("the request", async || {
        lab.daemon.n_requests("pin/add") == 1
    })
    .await;
    list.send_replace([cid(1)].into());
    wait_for("the mark", async || replica(&lab, 1).await == Replica::Lost).await;
    lab.daemon.release();
    lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    heal(&lab, &list).await;
}

#[tokio::test]
async fn list_is_applied_at_startup() {
    let (mut lab, list) = lab_with_list().await;
    lab.add(pin(1)).await;
    lab.reaches(1, TrackerStatus::PINNED).await;
    lab.restart().await;
    list.send_replace([cid(1)].into());
    lab.tracker.follow_damaged_pins(list.subscribe());
    lab.reaches(1, TrackerStatus::PIN_ERROR).await;
    heal(&lab, &list).await;
}
