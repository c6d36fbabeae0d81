//! Tests of spilling pins to the outbox and reloading them.

use super::*;

const N_PINS: u16 = 3000;

#[tokio::test]
async fn pins_beyond_memory_budget_are_spilled_and_reloaded() {
    let settings = Settings {
        memory_bytes: 1,
        concurrent_pins: Some(8),
        ..Settings::default()
    };
    let mut lab = lab_with(settings).await;
    lab.stall(0..N_PINS);
    for n in 0..N_PINS {
        lab.add(pin(n)).await;
    }
    let n_in_table = || lab.tracker.shared.lock().ops.counts().queued;
    assert!(n_in_table() <= 2048, "{}", n_in_table());
    assert_eq!(lab.tracker.pin_queue_size(), u64::from(N_PINS));
    assert_eq!(lab.status(N_PINS - 1).await, TrackerStatus::PIN_QUEUED);
    let is_waiting =
        |(_, status): &(u16, TrackerStatus)| status.0 & (TrackerStatus::QUEUED.0 | 32) != 0;
    for filter in [
        TrackerStatus::UNDEFINED,
        TrackerStatus(TrackerStatus::QUEUED.0 | TrackerStatus::PINNING.0),
    ] {
        let listed = lab.list(filter).await;
        assert!(
            listed.len() == usize::from(N_PINS) && listed.iter().all(is_waiting),
            "{}",
            listed.len()
        );
    }
    // A pin that is queued only on disk is removed from the pinset, and then the peer restarts.
    lab.remove(N_PINS - 1).await;
    lab.restart().await;
    lab.daemon.release();
    wait_for("all pins", async || lab.n_pending() == 0).await;
    assert!(
        (0..N_PINS - 1).all(|n| lab.daemon.holds(&cid(n))) && !lab.daemon.holds(&cid(N_PINS - 1))
    );
    // The queue may become empty later than the outbox, because an outbox row that is loaded just
    // before its deletion is processed twice.
    wait_for("an empty queue", async || lab.tracker.pin_queue_size() == 0).await;
}

#[tokio::test]
async fn bulk_load_larger_than_queue_is_not_rejected() {
    let mut lab = lab_with(Settings {
        max_pin_queue_size: Some(20),
        ..Settings::default()
    })
    .await;
    // `sync` is not called for these pins. They are loaded by `sync_pending` in the first pass, and
    // by a restart in the second.
    for (pins, restarts) in [(0..200, false), (200..400, true)] {
        lab.stall(pins.clone());
        pins.clone().for_each(|n| {
            lab.pinset
                .change(&if n % 4 == 0 { remote_pin(n) } else { pin(n) });
        });
        lab.tracker.expect_pending();
        assert_eq!(lab.status(pins.end - 1).await, TrackerStatus::PIN_QUEUED);
        if restarts {
            lab.restart().await;
        } else {
            lab.tracker.sync_pending();
        }
        lab.daemon.release();
        wait_for("all pins", async || lab.n_pending() == 0).await;
        assert!(
            pins.into_iter()
                .all(|n| lab.daemon.holds(&cid(n)) == (n % 4 != 0))
        );
        assert_eq!(lab.tracker.shared.lock().ops.n_failures(), 0);
    }
}
