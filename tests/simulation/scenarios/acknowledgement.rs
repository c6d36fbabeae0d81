//! A machine may be destroyed at the moment of a response, and the wait for a second machine never
//! fails a write.

use std::time::Duration;

use cluster_compat::api::acknowledgement::Notice;
use cluster_compat::api::{
    ClusterApi, FetchLimits, Files as _, PinRequest, Publication, Requester, Result,
};
use cluster_compat::config::Writes;
use cluster_compat::testing::chance::Chance;
use cluster_compat::types::{Pin, PinEdit, PinOptions};
use futures::TryStreamExt as _;
use tokio::time::{Instant, sleep, timeout};

use crate::harness::{
    Content, DiskFault, Lower, NO_SPACE, Shape, Sim, mins, on, replicas, secs, simulate,
};

/// Number of seeds for each kind of write.
const SEEDS: u64 = 3;

const NAME: &str = "report";

/// A kind of write.
#[derive(Debug, Clone, Copy)]
enum Kind {
    Pin,
    StoredBlocks,
    FetchedPin,
    MfsFlush,
    Edit,
    FileName,
    Unpin,
    Release,
    Undo,
    ArchivedPin,
    Publish,
    Rollback,
    RemoveName,
}

const KINDS: [Kind; 13] = [
    Kind::Pin,
    Kind::StoredBlocks,
    Kind::FetchedPin,
    Kind::MfsFlush,
    Kind::Edit,
    Kind::FileName,
    Kind::Unpin,
    Kind::Release,
    Kind::Undo,
    Kind::ArchivedPin,
    Kind::Publish,
    Kind::Rollback,
    Kind::RemoveName,
];

/// Creates machines that are configured as by `up`, or else without the wait.
fn machines(n_machines: usize, waits: bool) -> Sim {
    let mut sim = Sim::new(n_machines);
    for at in 0..n_machines {
        let config = sim.config(at);
        config.ipfsproxy.value.mode = "kubo".into();
        if !waits {
            config.writes.value = Writes::with_one_machine();
        }
    }
    sim
}

async fn started(n_machines: usize) -> Sim {
    let mut sim = machines(n_machines, true);
    sim.start_all(&Vec::from_iter(0..n_machines)).await;
    sim
}

/// Returns content that takes `copy_time` to copy, and gives it to one daemon.
fn content_on(sim: &Sim, at: usize, n: usize, copy_time: Duration) -> Content {
    let content = Content::new(n);
    let shape = Shape {
        n_blocks: 30,
        copy_time,
        ..Shape::default()
    };
    sim.ipfs.define(&content, shape);
    sim.ipfs.put(at, &content);
    content
}

/// Sends a request to a peer, and returns whether the client is told that only one machine has its
/// write.
async fn watch<T>(
    sim: &Sim,
    via: usize,
    request: impl AsyncFnOnce(&dyn ClusterApi) -> T,
) -> (T, bool) {
    let notice = Notice::default();
    let result = request(&*sim.reporting_to(via, &notice)).await;
    (result, notice.is_set())
}

/// Pins a block that a client has stored, as the proxy does.
async fn pin_stored(api: &dyn ClusterApi, pin: Pin) -> Result<Pin> {
    let mut request = PinRequest::new(pin, Requester::User);
    request.is_stored = true;
    api.merge_pin(request).await
}

/// Pins content as the proxy does in `kubo` mode.
async fn fetch_and_pin(api: &dyn ClusterApi, pin: Pin) {
    let request = PinRequest::new(pin, Requester::User);
    let progress = api.fetch_and_pin(request, FetchLimits::default());
    progress.try_collect::<Vec<_>>().await.unwrap();
}

async fn publish(api: &dyn ClusterApi, content: &Content) {
    let version = Publication::Cid(Box::new(Pin::new(content.cid)));
    let names = api.files().unwrap().names().unwrap();
    names.publish(NAME, None, version).await.unwrap();
}

impl Kind {
    /// Whether the request brings its content, which the cluster must then keep too.
    const fn has_content(self) -> bool {
        matches!(self, Self::StoredBlocks | Self::FetchedPin | Self::MfsFlush)
    }

    /// Makes the earlier writes that this one needs, and lets them reach all machines.
    async fn prepare(self, sim: &Sim, via: usize, content: &Content) {
        match self {
            Self::Edit | Self::FileName | Self::Unpin | Self::Release | Self::Undo => {
                sim.pin(via, content, replicas(2, 2)).await.unwrap();
            }
            Self::Rollback | Self::RemoveName => publish(sim.peer(via), content).await,
            _ => return,
        }
        sleep(mins(1)).await;

        match self {
            Self::Undo => drop(sim.peer(via).unpin(content.cid).await.unwrap()),
            Self::Rollback => publish(sim.peer(via), &content_on(sim, via, 1, secs(1))).await,
            _ => return,
        }
        sleep(mins(1)).await;
    }

    async fn write(self, sim: &Sim, via: usize, peer: &dyn ClusterApi, content: &Content) {
        let operations = peer.operations().unwrap();
        let files = peer.files().unwrap();
        let names = files.names().unwrap();
        let cid = content.cid;
        let pin = Pin::with_options(cid, replicas(2, 2));

        match self {
            Self::Pin => drop(peer.pin(pin).await.unwrap()),
            Self::StoredBlocks => drop(pin_stored(peer, pin).await.unwrap()),
            Self::FetchedPin => fetch_and_pin(peer, pin).await,
            Self::MfsFlush => {
                sim.write_mfs(via, content).await;
                peer.on_mfs_flush().await;
            }
            Self::Edit => {
                let edit = PinEdit {
                    name: Some(NAME.to_owned()),
                    ..PinEdit::default()
                };
                operations.edit(cid, edit).await.unwrap();
            }
            Self::FileName => drop(operations.set_file_names(cid, &[NAME]).await.unwrap()),
            Self::Unpin => drop(peer.unpin(cid).await.unwrap()),
            Self::Release => peer.release_pin(cid, Requester::User).await.unwrap(),
            Self::Undo => drop(files.restore_pin(cid, false).await.unwrap()),
            Self::ArchivedPin => drop(operations.restore_archived(pin, None).await.unwrap()),
            Self::Publish => publish(peer, content).await,
            Self::Rollback => drop(names.rollback(NAME, None).await.unwrap()),
            Self::RemoveName => drop(names.remove(NAME, None).await.unwrap()),
        }
    }

    /// Returns whether a peer shows the write.
    async fn shows(self, sim: &Sim, at: usize, content: &Content) -> bool {
        let peer = sim.peer(at);
        let pin = peer.allocation(content.cid).await.ok();

        match self {
            Self::Edit => pin.is_some_and(|pin| pin.options.name == NAME),
            Self::FileName => {
                let file = peer.view().file(content.cid).await;
                file.is_ok_and(|found| found.file.name == NAME)
            }
            Self::Unpin | Self::Release => pin.is_none(),
            Self::RemoveName => {
                let names = peer.file_layer().published_names();
                names.current(NAME).await.unwrap().is_none()
            }
            Self::Rollback => {
                let current = peer
                    .file_layer()
                    .published_names()
                    .current(NAME)
                    .await
                    .unwrap();
                current.is_some_and(|version| version.cid == content.cid)
            }
            _ => pin.is_some(),
        }
    }
}

/// Destroys a machine at the response to a write, and returns whether the write has survived. The
/// first seed destroys the machine that has responded, and the others a random one.
fn survives(kind: Kind, seed: u64, waits: bool) -> bool {
    simulate(seed, async {
        let mut chance = Chance::new(seed);
        let mut sim = machines(3, waits);
        sim.start_all(&[0, 1, 2]).await;
        let via = chance.below(3);
        let victim = if seed == 0 { via } else { chance.below(3) };

        let content = content_on(&sim, via, 0, secs(5));
        kind.prepare(&sim, via, &content).await;
        let write = async |api: &dyn ClusterApi| kind.write(&sim, via, api, &content).await;
        let ((), has_notice) = Box::pin(watch(&sim, via, write)).await;
        assert!(!has_notice, "{kind:?} with seed {seed} was not confirmed");

        sim.partition(&[victim]);
        sim.crash(victim).await;
        sleep(mins(6)).await;

        let mut has_survived = true;
        for at in (0..3).filter(|at| *at != victim) {
            has_survived &= kind.shows(&sim, at, &content).await;
            has_survived &= !kind.has_content() || sim.ipfs.holders(&content).contains(&at);
        }
        has_survived
    })
}

#[test]
fn no_write_is_lost_with_a_machine_that_is_destroyed_at_the_response() {
    for kind in KINDS {
        for seed in 0..SEEDS {
            assert!(survives(kind, seed, true), "{kind:?} with seed {seed}");
        }
    }
}

/// This shows that the test above can fail.
#[test]
fn writes_are_lost_without_the_wait() {
    // Another member coordinates an edit, and a restore lasts until a daemon has the pin.
    let kinds = KINDS
        .into_iter()
        .filter(|kind| !matches!(kind, Kind::Edit | Kind::Undo));
    let survivors: Vec<Kind> = kinds.filter(|kind| survives(*kind, 0, false)).collect();

    assert!(survivors.is_empty(), "{survivors:?}");
}

/// Pins blocks that machine 0 has stored. Returns how long that took, and whether the client is told
/// that only one machine has them.
async fn store(sim: &Sim, content: &Content, options: PinOptions) -> (Duration, bool) {
    let began = Instant::now();
    let pin = Pin::with_options(content.cid, options);
    let (result, has_notice) = watch(sim, 0, async |api| pin_stored(api, pin).await).await;

    result.unwrap();
    (began.elapsed(), has_notice)
}

/// Like [`store`], with small content for every peer.
async fn store_small(sim: &Sim, n: usize) -> (Duration, bool) {
    let content = content_on(sim, 0, n, Duration::ZERO);
    store(sim, &content, PinOptions::default()).await
}

#[test]
fn peer_that_runs_alone_neither_waits_nor_warns() {
    simulate(0, async {
        let sim = started(1).await;
        let (took, has_notice) = store_small(&sim, 0).await;

        assert!(took < secs(1) && !has_notice, "{took:?}");
    });
}

#[test]
fn any_one_failed_member_of_three_hardly_delays_a_write() {
    for failed in [1, 2] {
        simulate(0, async {
            let sim = started(3).await;
            store_small(&sim, 0).await;
            sim.set_lagging(&[failed]);
            sim.ipfs.fail_disk(failed, DiskFault::Hangs);

            for n in 1..4 {
                let (took, has_notice) = store_small(&sim, n).await;
                assert!(took < secs(2) && !has_notice, "{took:?}");
            }
        });
    }
}

#[test]
fn write_succeeds_with_a_notice_until_the_second_member_returns() {
    simulate(0, async {
        let sim = started(2).await;
        sim.set_lagging(&[1]);
        let (took, has_notice) = store_small(&sim, 0).await;
        assert!(took < mins(3) && has_notice, "{took:?}");

        sleep(secs(1)).await;
        let (took, has_notice) = store_small(&sim, 1).await;
        assert!(took < secs(2) && has_notice, "{took:?}");

        sim.partition(&[1]);
        sim.until_missing(&[0], 1).await;
        let (took, has_notice) = store_small(&sim, 2).await;
        assert!(took < secs(1) && has_notice, "{took:?}");

        sim.set_lagging(&[]);
        sim.partition(&[]);
        sleep(mins(1)).await;
        assert!(!store_small(&sim, 3).await.1);
    });
}

#[test]
fn write_waits_for_a_slow_member_until_that_fails() {
    simulate(0, async {
        let sim = started(2).await;
        let large = content_on(&sim, 0, 0, mins(3));
        let (took, has_notice) = store(&sim, &large, replicas(2, 2)).await;
        assert!(took >= mins(2) && !has_notice, "{took:?}");
        assert_eq!(sim.ipfs.copies(&large), [0, 1]);

        // On a busy line, each block takes long.
        sim.ipfs.set_block_time(1, secs(40));
        assert!(!store_small(&sim, 1).await.1);

        sim.ipfs.set_block_time(1, mins(60));
        let (took, has_notice) = store_small(&sim, 2).await;
        assert!(took < mins(3) && has_notice, "{took:?}");
    });
}

#[test]
fn write_waits_for_a_member_whose_pinset_lags_for_a_while() {
    simulate(0, async {
        let sim = started(2).await;
        sim.set_lagging(&[1]);
        let catch_up = async {
            sleep(secs(40)).await;
            sim.set_lagging(&[]);
        };

        let ((took, has_notice), ()) = tokio::join!(store_small(&sim, 0), catch_up);
        assert!(took >= secs(40) && !has_notice, "{took:?}");
    });
}

#[test]
fn write_goes_ahead_of_the_downloads_that_fill_the_queue() {
    simulate(0, async {
        let sim = started(2).await;
        for n in 1..100 {
            let video = content_on(&sim, 0, n, mins(1));
            sim.pin(0, &video, replicas(2, 2)).await.unwrap();
        }
        sleep(secs(10)).await;

        let (took, has_notice) = store_small(&sim, 0).await;
        assert!(took < secs(2) && !has_notice, "{took:?}");
    });
}

#[test]
fn no_failure_of_the_second_machine_makes_the_wait_endless() {
    type Failure = fn(&Sim);

    let failures: [(&str, Failure); 6] = [
        ("cut off", |sim| sim.partition(&[1])),
        ("stopped daemon", |sim| sim.ipfs.stop(1)),
        ("hanging disk", |sim| {
            sim.ipfs.fail_disk(1, DiskFault::Hangs);
        }),
        ("failed disk", |sim| {
            sim.ipfs.fail_disk(1, DiskFault::Errors);
        }),
        ("failed database", |sim| sim.disk(1).set_failed(true)),
        ("full daemon", |sim| {
            sim.ipfs.set_refusal(1, Some("no space left on device"));
        }),
    ];

    for (failure, cause) in failures {
        simulate(0, async {
            let sim = started(3).await;
            let content = content_on(&sim, 0, 0, secs(5));
            cause(&sim);

            let stored = timeout(mins(3), store(&sim, &content, on(&[0, 1]))).await;
            assert!(stored.is_ok_and(|(_, has_notice)| has_notice), "{failure}");
        });
    }
}

/// Fills the queues of all peers with pins that nobody can supply.
async fn fill_queues(sim: &Sim) {
    for n in 1..100 {
        let nowhere = Content::new(n);
        sim.pin(0, &nowhere, PinOptions::default()).await.unwrap();
    }
    sleep(secs(10)).await;
}

#[test]
fn write_does_not_wait_for_the_queue_of_a_go_peer_or_a_follower() {
    for is_go in [true, false] {
        simulate(0, async {
            let mut sim = machines(2, true);
            if is_go {
                sim.make_go(1);
            } else {
                sim.config(1).cluster.follower_mode = true;
            }
            sim.start_all(&[0, 1]).await;
            fill_queues(&sim).await;

            let (took, _) = store_small(&sim, 0).await;
            assert!(took < secs(10), "{took:?}, with Go: {is_go}");
        });
    }
}

#[test]
fn write_does_not_wait_for_the_download_of_an_untrusted_member() {
    simulate(0, async {
        let mut sim = machines(3, true);
        let trusted = sim.ids[..2].to_vec();
        for at in 0..3 {
            sim.config(at).crdt.trust_all = false;
            sim.config(at).crdt.trusted_peers.clone_from(&trusted);
        }
        sim.start_all(&[0, 1, 2]).await;
        sim.ipfs.set_refusal(1, NO_SPACE);
        sim.ipfs.set_block_time(2, mins(1));

        let (took, has_notice) = store_small(&sim, 0).await;
        assert!(took < secs(10) && has_notice, "{took:?}");
    });
}

#[test]
fn write_does_not_wait_for_a_lower_cluster_that_cannot_get_the_blocks() {
    simulate(0, async {
        let mut sim = machines(3, true);
        sim.tell(0, &[0, 1]);
        sim.tell(1, &[0, 1]);
        sim.tell(2, &[2]);
        sim.stack(1, 2, Lower::Rust);
        sim.start_all(&[2]).await;
        sim.start_all(&[0, 1]).await;
        sleep(mins(1)).await;
        sim.ipfs.set_block_time(2, mins(1));

        let (took, _) = store_small(&sim, 0).await;
        assert!(took < secs(10), "{took:?}");
    });
}

#[test]
fn write_does_not_wait_for_a_drained_member() {
    simulate(0, async {
        let sim = started(2).await;
        sim.drain(0, 1).await.unwrap();
        sleep(mins(1)).await;

        for (n, options) in [(0, replicas(1, 2)), (1, PinOptions::default())] {
            let content = content_on(&sim, 0, n, Duration::ZERO);
            let (took, has_notice) = store(&sim, &content, options).await;
            assert!(took < secs(2), "{took:?}");
            assert_eq!(has_notice, sim.ipfs.copies(&content) == [0]);
        }
    });
}

#[test]
fn flushed_mfs_root_stays_pinned_until_a_second_machine_has_the_next() {
    simulate(0, async {
        let mut sim = machines(2, true);
        sim.config(0).cluster.replication_factor_min = 1;
        sim.config(0).cluster.replication_factor_max = 2;
        sim.start_all(&[0, 1]).await;
        let flushed = content_on(&sim, 0, 0, Duration::ZERO);
        sim.write_mfs(0, &flushed).await;
        sim.peer(0).on_mfs_flush().await;

        sim.write_mfs(0, &content_on(&sim, 0, 1, mins(10))).await;
        sleep(mins(5)).await;
        assert_eq!(sim.ipfs.holders(&flushed), [0, 1]);

        let is_released = async || sim.ipfs.holders(&flushed).is_empty();
        sim.until("the old root is released", mins(10), is_released)
            .await;
    });
}

#[test]
fn repeated_pin_waits_for_the_second_copy_again() {
    simulate(0, async {
        let sim = started(2).await;
        sim.ipfs.set_block_time(1, mins(60));
        let content = content_on(&sim, 0, 0, Duration::ZERO);

        for attempt in 0..2 {
            let pin = Pin::new(content.cid);
            let ((), has_notice) = watch(&sim, 0, async |api| fetch_and_pin(api, pin).await).await;
            assert!(has_notice, "attempt {attempt}");
        }
    });
}

#[test]
fn write_fails_at_the_timeout_of_its_request_and_still_takes_effect() {
    simulate(0, async {
        let sim = started(2).await;
        let content = content_on(&sim, 0, 0, mins(3));
        let deadline = Instant::now() + secs(5);

        let notice = Notice::before(Some(deadline));
        let api = sim.reporting_to(0, &notice);
        let failure = pin_stored(&*api, Pin::new(content.cid)).await.unwrap_err();
        assert_eq!(failure.message, "context deadline exceeded");
        assert!(Instant::now() < deadline + secs(1));

        sleep(mins(5)).await;
        assert_eq!(sim.ipfs.holders(&content), [0, 1]);
    });
}

#[test]
fn pin_with_one_copy_and_asynchronous_pin_wait_only_for_the_record() {
    simulate(0, async {
        let sim = started(2).await;
        let single = content_on(&sim, 0, 0, mins(3));
        let (took, has_notice) = store(&sim, &single, on(&[1])).await;
        assert!(took < secs(1) && !has_notice, "{took:?}");

        let began = Instant::now();
        let nowhere = Content::new(1);
        let pin = Pin::with_options(nowhere.cid, replicas(2, 2));
        let (result, has_notice) = watch(&sim, 0, async |api| api.pin(pin).await).await;
        assert!(result.is_ok() && !has_notice && began.elapsed() < secs(1));
        assert_eq!(sim.allocations(1, &nowhere), [0, 1]);
    });
}

#[test]
fn go_peer_counts_as_the_second_machine_once_its_status_shows_the_pin() {
    simulate(0, async {
        let mut sim = machines(2, true);
        sim.make_go(1);
        sim.start_all(&[0, 1]).await;

        let content = content_on(&sim, 0, 0, secs(5));
        assert!(!store(&sim, &content, replicas(2, 2)).await.1);
        assert_eq!(sim.ipfs.holders(&content), [0, 1]);

        let (result, has_notice) = watch(&sim, 0, async |api| api.unpin(content.cid).await).await;
        assert!(result.is_ok() && !has_notice);
        assert!(sim.allocations(1, &content).is_empty());
    });
}
