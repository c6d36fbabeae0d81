//! Tests of the operation table with a simulated clock.

use super::super::Counts;
use super::*;

const NOW: Time = Time::from_unix(1_700_000_000, 0);

fn ops(n_queued_max: usize) -> Ops {
    Ops::new(Limits {
        n_queued_max,
        priority_max_age: Duration::from_secs(86_400),
        n_priority_retries_max: 5,
        n_pin_workers: 10,
        retry: RetryPolicy {
            max_pause: Duration::from_mins(12),
            pin_timeout: Duration::from_mins(2),
        },
    })
}

fn failed(text: &str) -> Option<Failure> {
    Some(Failure {
        cause: Cause::Refused,
        reason: Reason::Other,
        text: text.into(),
    })
}

fn cid(n: u8) -> Cid {
    Cid::new_v1(0x55, multihash::Multihash::wrap(0x12, &[n; 32]).unwrap())
}

fn pin(n: u8) -> Arc<Pin> {
    Arc::new(Pin {
        timestamp: NOW,
        ..Pin::new(cid(n))
    })
}

fn later(secs: i64) -> Time {
    NOW.add(Duration::from_secs(secs))
}

fn status(ops: &Ops, n: u8) -> TrackerStatus {
    ops.get(&cid(n))
        .map_or(TrackerStatus::UNDEFINED, Operation::status)
}

fn queued(lane: Lane) -> Change {
    Change {
        aborted: None,
        outcome: Outcome::Queued(lane),
    }
}

#[test]
fn operations_are_counted_by_phase() {
    let mut ops = ops(2);
    let counts = |queued, pinning, errors| Counts {
        queued,
        pinning,
        errors,
    };
    for n in 0..3 {
        ops.add(Kind::Pin, pin(n), None, NOW);
    }
    assert_eq!(
        ops.counts(),
        counts(2, 0, 1),
        "the third pin finds the queue full"
    );
    let job = ops.take(Lane::Pins, NOW).unwrap();
    ops.add(Kind::Unpin, pin(9), None, NOW);
    assert_eq!(ops.counts(), counts(1, 1, 1));
    ops.finish(job.id, failed("no"), NOW, 1.0);
    assert_eq!(ops.counts(), counts(1, 0, 2));
    for n in 0..3 {
        ops.add(Kind::Unpin, pin(n), None, NOW);
    }
    assert_eq!(ops.counts(), counts(0, 0, 0));
}

#[test]
fn pin_is_queued_run_and_removed() {
    let mut ops = ops(10);
    assert_eq!(ops.add(Kind::Pin, pin(1), None, NOW), queued(Lane::Pins));
    assert_eq!(
        (status(&ops, 1), ops.n_queued_pins()),
        (TrackerStatus::PIN_QUEUED, 1)
    );
    let job = ops.take(Lane::Pins, later(1)).unwrap();
    let operation = ops.get(&cid(1)).unwrap();
    assert_eq!(
        (operation.status(), operation.n_attempts),
        (TrackerStatus::PINNING, 1)
    );
    assert_eq!(operation.changed_at, later(1));
    assert_eq!(ops.n_queued_pins(), 0);
    ops.finish(job.id, None, later(2), 1.0);
    assert!(ops.is_empty() && ops.take(Lane::Pins, NOW).is_none());
}

#[test]
fn duplicate_pins_merge_and_keep_latest_options() {
    let mut ops = ops(10);
    ops.add(Kind::Pin, pin(1), None, NOW);
    let mut renamed = Pin {
        timestamp: NOW,
        ..Pin::new(cid(1))
    };
    renamed.options.name = "second".into();
    let change = ops.add(Kind::Pin, Arc::new(renamed), None, NOW);
    assert_eq!(
        change,
        Change {
            aborted: None,
            outcome: Outcome::Absorbed
        }
    );
    assert_eq!(ops.n_queued_pins(), 1);
    assert_eq!(
        ops.take(Lane::Pins, NOW).unwrap().pin.options.name,
        "second"
    );
    assert_eq!(
        ops.add(Kind::Pin, pin(1), None, NOW).outcome,
        Outcome::Absorbed
    );
    assert!(ops.take(Lane::Pins, NOW).is_none());
    let direct = Pin {
        max_depth: 0,
        ..Pin::clone(&pin(1))
    };
    let change = ops.add(Kind::Pin, Arc::new(direct), None, NOW);
    assert!(
        change.aborted.is_some() && ops.take(Lane::Pins, NOW).is_some(),
        "another depth needs a new request"
    );
}

#[test]
fn unpin_aborts_running_pin_and_replaces_queued_pin() {
    let mut ops = ops(10);
    ops.add(Kind::Pin, pin(1), None, NOW);
    let running = ops.take(Lane::Pins, NOW).unwrap();
    let change = ops.add(Kind::Unpin, pin(1), None, NOW);
    assert_eq!(
        change,
        Change {
            aborted: Some(running.id),
            outcome: Outcome::Queued(Lane::Unpins)
        }
    );
    ops.finish(running.id, failed("context canceled"), NOW, 1.0);
    assert_eq!(status(&ops, 1), TrackerStatus::UNPIN_QUEUED);

    ops.add(Kind::Pin, pin(2), None, NOW);
    assert_eq!(
        ops.add(Kind::Unpin, pin(2), None, NOW),
        queued(Lane::Unpins)
    );
    assert_eq!(ops.n_queued_pins(), 0);
}

#[test]
fn pin_loses_priority_after_six_attempts() {
    let mut ops = ops(10);
    for attempt in 1..=8 {
        ops.add(Kind::Pin, pin(1), None, NOW);
        assert_eq!(
            ops.get(&cid(1)).unwrap().is_priority,
            attempt <= 6,
            "attempt {attempt}"
        );
        let job = ops.take(Lane::Pins, NOW).unwrap();
        ops.finish(job.id, failed("no"), NOW, 1.0);
        let operation = ops.get(&cid(1)).unwrap();
        assert_eq!(
            (operation.n_attempts, operation.status()),
            (attempt, TrackerStatus::PIN_ERROR)
        );
        assert_eq!(operation.error(), "no");
    }
    ops.add(Kind::Unpin, pin(1), None, NOW);
    assert_eq!(ops.get(&cid(1)).unwrap().n_attempts, 0);
}

#[test]
fn new_pins_overtake_old_ones() {
    let mut ops = ops(10);
    let old = Pin {
        timestamp: later(-86_400),
        ..Pin::new(cid(1))
    };
    ops.add(Kind::Pin, Arc::new(old), None, NOW);
    ops.add(Kind::Pin, pin(2), None, NOW);
    ops.add(Kind::Pin, pin(3), None, NOW);
    let order: Vec<Cid> = std::iter::from_fn(|| ops.take(Lane::Pins, NOW))
        .map(|job| job.pin.cid)
        .collect();
    assert_eq!(order, [cid(2), cid(3), cid(1)]);
}

#[test]
fn full_queue_rejects_operations_until_one_is_cancelled() {
    let mut ops = ops(1);
    ops.add(Kind::Pin, pin(1), None, NOW);
    ops.take(Lane::Pins, NOW).unwrap();
    ops.add(Kind::Pin, pin(2), None, NOW);
    assert_eq!(
        ops.add(Kind::Pin, pin(3), None, NOW).outcome,
        Outcome::Refused
    );
    let refused = ops.get(&cid(3)).unwrap();
    assert_eq!(
        (refused.status(), refused.n_attempts, refused.is_priority),
        (TrackerStatus::PIN_ERROR, 0, true)
    );
    assert_eq!(
        refused.error(),
        "pin/unpin operation queue is full. Try increasing max_pin_queue_size"
    );
    ops.add(Kind::Unpin, pin(2), None, NOW);
    assert_eq!(ops.add(Kind::Pin, pin(3), None, NOW), queued(Lane::Pins));
}

#[test]
fn failed_handover_keeps_remote_status_and_error() {
    let mut ops = ops(10);
    assert_eq!(
        ops.add(Kind::Remote, pin(1), None, NOW),
        queued(Lane::Remotes)
    );
    assert_eq!(status(&ops, 1), TrackerStatus::REMOTE);
    assert_eq!(
        ops.add(Kind::Remote, pin(1), None, NOW).outcome,
        Outcome::Absorbed
    );
    let job = ops.take(Lane::Remotes, NOW).unwrap();
    ops.finish(job.id, failed("disallowed"), NOW, 1.0);
    let operation = ops.get(&cid(1)).unwrap();
    assert_eq!(
        (operation.status(), operation.error()),
        (TrackerStatus::REMOTE, "disallowed")
    );
    assert_eq!(operation.n_attempts, 0);
}

#[test]
fn paging_visits_each_operation_once() {
    let mut ops = ops(200);
    for n in 0..100 {
        ops.add(
            if n % 10 == 0 { Kind::Unpin } else { Kind::Pin },
            pin(n),
            None,
            NOW,
        );
    }
    let mut after = None;
    let mut found = Vec::new();
    loop {
        let (page, next) = ops.page(after, 3, TrackerStatus::UNPIN_QUEUED, |operation| {
            operation.pin.cid
        });
        assert!(page.len() <= 3);
        found.extend(page);
        after = next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(found, (0..100).step_by(10).map(cid).collect::<Vec<_>>());
}

#[test]
fn pins_that_finish_during_a_list_are_remembered_until_it_ends() {
    let mut ops = ops(10);
    ops.list_begins();
    ops.add(Kind::Pin, pin(1), None, NOW);
    let job = ops.take(Lane::Pins, NOW).unwrap();
    ops.finish(job.id, None, NOW, 1.0);
    assert!(ops.has_finished(&cid(1)));
    ops.list_ends();
    assert!(!ops.has_finished(&cid(1)));
}

/// A simulation of ten pin workers. The first `n_dead` pins have no provider, and all others
/// succeed quickly.
struct Workers {
    ops: Ops,
    n_dead: u64,
    running: Vec<(Job, i64)>,
}

impl Workers {
    fn new(n_dead: u64) -> Self {
        Self {
            ops: ops(usize::MAX),
            n_dead,
            running: Vec::new(),
        }
    }

    fn pin(n: u64) -> Arc<Pin> {
        let digest = [n.to_be_bytes(); 4].concat();
        let cid = Cid::new_v1(0x55, multihash::Multihash::wrap(0x12, &digest).unwrap());
        Arc::new(Pin {
            timestamp: NOW,
            ..Pin::new(cid)
        })
    }

    fn add(&mut self, pins: impl IntoIterator<Item = u64>, at_ms: i64) {
        for n in pins {
            self.ops.add(Kind::Pin, Self::pin(n), None, at(at_ms));
        }
    }

    fn is_dead(&self, job: &Job) -> bool {
        u64::from_be_bytes(job.pin.cid.hash().digest()[..8].try_into().unwrap()) < self.n_dead
    }

    /// Advances the simulation to `now_ms`: finishes or preempts running jobs, and starts new ones.
    fn work(&mut self, now_ms: i64) {
        let now = at(now_ms);
        self.ops.retry_due(usize::MAX, now);
        for (job, start) in std::mem::take(&mut self.running) {
            let ran_for = Duration::from_millis(now_ms - start);
            if !self.is_dead(&job) {
                self.ops.record_first_block_time(Duration::from_millis(20));
                self.ops.finish(job.id, None, now, 0.5);
            } else if ran_for >= Duration::from_mins(2) {
                let failure = Failure {
                    cause: Cause::Stalled,
                    reason: Reason::Other,
                    text: "context canceled".into(),
                };
                self.ops.finish(job.id, Some(failure), now, 0.5);
            } else if self.ops.has_to_yield(job.id, ran_for) {
                self.ops.yielded(job.id, now);
            } else {
                self.running.push((job, start));
            }
        }
        while self.running.len() < 10
            && let Some(job) = self.ops.take(Lane::Pins, now)
        {
            self.running.push((job, now_ms));
        }
    }

    /// Runs the simulation until `pins` have finished, and returns the elapsed seconds.
    fn until_done(&mut self, pins: std::ops::Range<u64>, start_ms: i64) -> i64 {
        let mut now_ms = start_ms;
        while pins
            .clone()
            .any(|n| self.ops.get(&Self::pin(n).cid).is_some())
        {
            now_ms += 100;
            assert!(
                now_ms - start_ms < 3_600_000,
                "the pins took more than an hour"
            );
            self.work(now_ms);
        }
        (now_ms - start_ms) / 1000
    }
}

fn at(ms: i64) -> Time {
    NOW.add(Duration::from_millis(ms))
}

#[test]
fn unavailable_pins_do_not_starve_available_pins() {
    let n_dead = 20_000;
    let good = n_dead..n_dead + 200;
    let mut workers = Workers::new(n_dead);
    workers.add(0..good.end, 0);
    let together = workers.until_done(good.clone(), 0);
    assert!(together <= 60, "{together} s among unavailable new pins");

    // After a simulated day, every unavailable pin has been tried.
    for now in together..86_400 {
        workers.work(now * 1000);
    }
    workers.add(good.clone(), 86_400_000);
    let later = workers.until_done(good, 86_400_000);
    assert!(later <= 60, "{later} s among failed pins");
}

#[test]
fn available_pins_mixed_with_unavailable_pins_finish_in_15_minutes() {
    let n_dead = 20_000;
    let good = n_dead..n_dead + 200;
    let mut workers = Workers::new(n_dead);
    // Each available pin is queued behind a hundred unavailable ones.
    let mixed = (0..200).flat_map(|n| (n * 100..n * 100 + 100).chain([n_dead + n]));
    workers.add(mixed, 0);
    let took = workers.until_done(good, 0);
    assert!(took <= 900, "{took} s");
}

#[test]
fn pins_without_competition_run_until_pin_timeout() {
    let mut workers = Workers::new(10);
    workers.add(0..10, 0);
    for now in 0..=120 {
        workers.work(now * 1000);
    }
    assert_eq!(
        workers.ops.counts(),
        Counts {
            queued: 0,
            pinning: 0,
            errors: 10
        }
    );
    let operation = workers.ops.get(&Workers::pin(3).cid).unwrap();
    // The backoff of one minute is jittered to 45 seconds. Times in this test are UTC.
    let expected = "no peer has served a block for 2 min, attempt 1, next at 22:16";
    assert_eq!((operation.error(), operation.n_attempts), (expected, 1));
}

#[test]
fn failed_operation_backs_off_and_is_listed_until_it_succeeds() {
    let mut ops = ops(10);
    ops.add(Kind::Pin, pin(1), Some(7), NOW);
    ops.add(Kind::Unpin, pin(2), Some(8), NOW);
    for lane in [Lane::Pins, Lane::Unpins] {
        let job = ops.take(lane, NOW).unwrap();
        assert_eq!(ops.finish(job.id, failed("no"), NOW, 1.0), Finished::Failed);
    }
    let after = |ops: &Ops, number| {
        let found = ops.failing(number, 9);
        found
            .map(|(found, retry_state)| (found.pin.cid, retry_state.n_failures))
            .collect::<Vec<_>>()
    };
    let failing = |ops: &Ops| after(ops, 0);
    assert_eq!(failing(&ops), [(cid(1), 1), (cid(2), 1)]);
    assert_eq!(ops.retry_due(9, later(59)), (Vec::new(), Some(later(60))));
    assert_eq!(
        ops.retry_due(9, later(60)),
        (vec![Lane::Pins, Lane::Unpins], None)
    );
    assert_eq!(
        (status(&ops, 1), status(&ops, 2)),
        (TrackerStatus::PIN_QUEUED, TrackerStatus::UNPIN_QUEUED)
    );
    assert_eq!(failing(&ops).len(), 2);
    let job = ops.take(Lane::Pins, later(61)).unwrap();
    assert_eq!(
        ops.finish(job.id, None, later(62), 1.0),
        Finished::Done { noted_by: Some(7) }
    );
    let job = ops.take(Lane::Unpins, later(61)).unwrap();
    ops.finish(job.id, failed("no"), later(62), 1.0);
    assert_eq!(failing(&ops), [(cid(2), 2)]);
    assert_eq!(
        (after(&ops, 2), after(&ops, 3)),
        (vec![(cid(2), 2)], vec![]),
        "the third failure is the last"
    );
    assert_eq!(ops.retry_due(9, later(63)).1, Some(later(62 + 120)));
}

#[test]
fn new_pinset_change_resets_backoff_and_priority() {
    let mut ops = ops(10);
    ops.add(Kind::Pin, pin(1), Some(1), NOW);
    for n in 0..9 {
        let job = ops.take(Lane::Pins, NOW).unwrap();
        ops.finish(job.id, failed("no"), NOW, 1.0);
        assert_eq!(
            ops.add(Kind::Pin, pin(1), Some(1), NOW).outcome,
            Outcome::Absorbed,
            "the same row"
        );
        ops.add(Kind::Pin, pin(1), None, NOW);
        let priority = ops.get(&cid(1)).unwrap().slot.priority;
        assert_eq!(
            priority,
            if n < 5 {
                Priority::Retries
            } else {
                Priority::RetriesExceeded
            },
            "after {} failures",
            n + 1
        );
    }
    ops.add(Kind::Pin, pin(1), Some(2), NOW);
    let operation = ops.get(&cid(1)).unwrap();
    assert_eq!(
        (
            operation.slot.priority,
            operation.n_attempts,
            operation.retry_state.is_none()
        ),
        (Priority::New, 9, true)
    );
    assert_eq!(ops.n_queued_pins(), 1);
}

#[test]
fn resumed_failure_has_its_backoff_capped() {
    let mut ops = ops(10);
    let retry_state = RetryState {
        number: 0,
        cause: Cause::Refused,
        n_failures: 3,
        since: later(-90),
        failed_at: later(-30),
        next_at: Some(later(86_400)),
        reason: Reason::Other,
        message: "no".into(),
    };
    let row = Resumed {
        noted_by: 4,
        n_attempts: 3,
        is_damaged: false,
        retry_state,
    };
    ops.resume(Kind::Unpin, pin(1), row, NOW);
    let operation = ops.get(&cid(1)).unwrap();
    assert_eq!(
        (operation.status(), operation.error()),
        (TrackerStatus::UNPIN_ERROR, "no")
    );
    assert_eq!(
        (operation.n_attempts, operation.changed_at),
        (3, later(-30))
    );
    assert_eq!(ops.retry_due(9, NOW), (Vec::new(), Some(later(720))));
}

#[test]
fn damaged_pin_stays_marked_across_retries() {
    let mut ops = ops(10);
    assert!(ops.damaged(
        pin(1),
        Failure::damaged("could not find QmX".into()),
        NOW,
        1.0
    ));
    assert!(
        !ops.damaged(
            pin(1),
            Failure::damaged("could not find QmX".into()),
            NOW,
            1.0
        ),
        "the CID already has an operation"
    );
    let operation = ops.get(&cid(1)).unwrap();
    let expected =
        "blocks are missing or damaged in the IPFS daemon: could not find QmX, next at 22:14";
    assert_eq!(
        (operation.status(), operation.error()),
        (TrackerStatus::PIN_ERROR, expected)
    );
    let Resumed {
        is_damaged,
        n_attempts,
        ..
    } = Resumed::new(0, operation.to_row().failure.unwrap());
    assert_eq!((is_damaged, n_attempts), (true, 0));
    ops.retry_due(9, later(60));
    let job = ops.take(Lane::Pins, later(60)).unwrap();
    assert!(job.is_damaged);
    ops.finish(job.id, failed("no"), later(61), 1.0);
    // The pin stays marked as damaged after a manual retry and after a change to the pinset.
    for noted_by in [None, Some(7)] {
        ops.add(Kind::Pin, pin(1), noted_by, later(62));
        let job = ops.take(Lane::Pins, later(62)).unwrap();
        assert!(job.is_damaged);
        ops.finish(job.id, failed("no"), later(63), 1.0);
    }
}
