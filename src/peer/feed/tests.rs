//! Tests of the event log with events that are in memory, on disk only, or evicted.

use std::sync::Arc;
use std::time::Duration;

use base::task::Tasks;
use cluster_api::EventFeed;
use cluster_types::testing::wait::eventually;
use cluster_types::{Event, EventKind};
use futures::StreamExt as _;
use store::{Kv, Mem, Table, kv};
use tokio::time::Instant;

use super::{BATCH_DELAY, Feed, Limits, MAX_BATCH_DELAY, next_publish_at};

/// Timeout for an expected event.
const LIMIT: Duration = Duration::from_secs(20);

/// Records one event for each number, with the number as its name.
fn record(feed: &Feed, numbers: std::ops::Range<usize>) {
    for n in numbers {
        feed.record(Event {
            name: n.to_string(),
            ..Event::new(EventKind::State)
        });
    }
}

/// Reads up to the event named `last`. Returns the names read, with `missed` for a gap, and the id
/// of the last event.
async fn read_to(feed: &mut EventFeed, last: &str) -> (Vec<String>, u64) {
    let mut names = Vec::new();
    loop {
        let batch = tokio::time::timeout(LIMIT, feed.batches.next()).await;
        let batch = batch
            .unwrap_or_else(|_| panic!("{last} has not come after {names:?}"))
            .unwrap();
        let after = feed.after;
        for event in batch.events().iter().filter(|event| event.id > after) {
            let is_missed = event.kind == EventKind::Missed;
            names.push(if is_missed {
                "missed".into()
            } else {
                event.name.clone()
            });
            feed.after = event.id;
            if names.last().is_some_and(|name| name == last) {
                return (names, event.id);
            }
        }
    }
}

fn names(numbers: std::ops::Range<usize>) -> Vec<String> {
    numbers.map(|n| n.to_string()).collect()
}

/// Waits until the event with this id is on disk.
async fn saved(feed: &Feed, id: u64) {
    let last = || {
        kv::read(&*feed.inner.kv, |view| store::events::extent(view))
            .unwrap()
            .last
    };
    eventually("the events are written", async || last() >= id)
        .await
        .unwrap();
}

#[tokio::test]
async fn readers_get_events_in_order_and_can_resume() {
    let tasks = Tasks::new();
    let feed = Feed::start(Arc::new(Mem::new()), &tasks);
    let mut reader = feed.follow(None).await;
    record(&feed, 0..600);
    assert_eq!(read_to(&mut reader, "599").await.0, names(0..600));
    let middle = {
        let mut reader = feed.follow(Some(0)).await;
        assert!(
            reader.is_gone,
            "an id older than the log must be reported as gone"
        );
        record(&feed, 600..601);
        read_to(&mut reader, "600").await.1
    };
    record(&feed, 601..700);
    let mut late = feed.follow(Some(middle)).await;
    assert!(!late.is_gone);
    assert_eq!(read_to(&mut late, "699").await.0, names(601..700));
    tasks.stop();
    assert!(late.batches.next().await.is_none());
    tasks.join(LIMIT).await;
}

#[tokio::test]
async fn slow_reader_falls_back_to_disk_and_is_told_of_gaps() {
    let tasks = Tasks::new();
    let limits = Limits {
        memory: 8000,
        disk: 200_000,
        write_every: Duration::ZERO,
    };
    let feed = Feed::start_with(Arc::new(Mem::new()), &tasks, limits);
    let mut slow = feed.follow(None).await;
    let begin = slow.after;
    record(&feed, 0..300);
    let mut quick = feed.follow(Some(begin)).await;
    let (_, last) = read_to(&mut quick, "299").await;
    saved(&feed, last).await;
    // The first events have been evicted from memory, so the slow reader gets them from disk.
    assert_eq!(read_to(&mut slow, "299").await.0, names(0..300));
    for n in 1..10 {
        record(&feed, n * 300..n * 300 + 300);
        let last = n * 300 + 299;
        let (_, last) = read_to(&mut quick, &last.to_string()).await;
        saved(&feed, last).await;
    }
    let (missed, _) = read_to(&mut slow, "missed").await;
    assert_eq!(missed, ["missed"], "the gap must be reported immediately");
    record(&feed, 9000..9001);
    assert_eq!(read_to(&mut slow, "9000").await.0, ["9000"]);
    assert!(feed.follow(Some(begin)).await.is_gone);
    tasks.stop();
    tasks.join(LIMIT).await;
}

#[tokio::test]
async fn log_survives_a_restart() {
    let kv: Arc<dyn Kv> = Arc::new(Mem::new());
    let first = Tasks::new();
    let feed = Feed::start(Arc::clone(&kv), &first);
    let mut reader = feed.follow(None).await;
    record(&feed, 0..3);
    let (_, last) = read_to(&mut reader, "1").await;
    first.stop();
    first.join(LIMIT).await;

    let second = Tasks::new();
    let feed = Feed::start(Arc::clone(&kv), &second);
    record(&feed, 3..5);
    let mut reader = feed.follow(Some(last)).await;
    assert!(!reader.is_gone);
    assert_eq!(read_to(&mut reader, "4").await.0, names(2..5));
    second.stop();
    second.join(LIMIT).await;

    // Replacing the pinset clears the event log, which invalidates earlier ids.
    kv::write(&*kv, |t| t.clear(Table::Events)).unwrap();
    let third = Tasks::new();
    assert!(Feed::start(kv, &third).follow(Some(last)).await.is_gone);
    third.stop();
    third.join(LIMIT).await;
}

#[tokio::test]
async fn closing_ends_readers_but_events_are_still_recorded() {
    let tasks = Tasks::new();
    let feed = Feed::start(Arc::new(Mem::new()), &tasks);
    let mut reader = feed.follow(None).await;
    feed.close();
    assert!(reader.batches.next().await.is_none());
    assert!(feed.follow(None).await.batches.next().await.is_none());
    record(&feed, 0..1);
    tasks.stop();
    tasks.join(LIMIT).await;
    let extent_on_disk = kv::read(&*feed.inner.kv, |view| store::events::extent(view)).unwrap();
    assert!(
        extent_on_disk.last > reader.after,
        "events must still be written after closing"
    );
}

#[test]
fn batch_delay_grows_with_readers_up_to_a_limit() {
    let now = Instant::now();
    let after = |published_at, n_readers| next_publish_at(now, published_at, n_readers) - now;
    assert_eq!(
        (after(None, 1000), after(Some(now), 1)),
        (BATCH_DELAY, BATCH_DELAY)
    );
    assert_eq!(after(Some(now), 1000), Duration::from_millis(500));
    assert_eq!(after(Some(now), 1_000_000), MAX_BATCH_DELAY);
    assert_eq!(
        after(now.checked_sub(MAX_BATCH_DELAY), 1000),
        BATCH_DELAY,
        "the first event after an idle period gets the minimum delay"
    );
}
