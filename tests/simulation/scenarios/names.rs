//! A published name switches only to replicated content, converges, and keeps its versions against
//! other requests.

use cluster_compat::api::{
    ClusterApi, Files as _, NameApi, Operations as _, Publication, Requester, Result,
};
use cluster_compat::go::time::{Duration, Time};
use cluster_compat::types::{Cid, NameVersion, Party, Pin, PinEdit, PinOptions, VersionState};
use tokio::time::sleep;

use crate::harness::{Content, Sim, clocks, mins, on, secs, simulate};

/// Gives content to the daemon of a peer, and publishes it there. A new name keeps two versions.
async fn publish(
    sim: &Sim,
    via: usize,
    name: &str,
    n: usize,
    options: PinOptions,
) -> Result<NameVersion> {
    let keep = sim.peer(via).view().get(name).await.is_err().then_some(2);
    sim.ipfs.put(via, &Content::new(n));
    let pin = Pin::with_options(cid(n), options);
    sim.peer(via)
        .view()
        .publish(name, keep, Publication::Cid(Box::new(pin)))
        .await
}

fn cid(n: usize) -> Cid {
    Content::new(n).cid
}

async fn current(sim: &Sim, via: usize, name: &str) -> Option<Cid> {
    sim.peer(via)
        .file_layer()
        .published_names()
        .current(name)
        .await
        .unwrap()
        .map(|version| version.cid)
}

async fn until_current(
    sim: &Sim,
    peers: &[usize],
    name: &str,
    n: usize,
    limit: std::time::Duration,
) {
    for &via in peers {
        sim.until("the name switches", limit, async || {
            current(sim, via, name).await == Some(cid(n))
        })
        .await;
    }
}

async fn switch(sim: &Sim, name: &str, n: usize) {
    publish(sim, 0, name, n, on(&[0, 1])).await.unwrap();
    until_current(sim, &[0, 1], name, n, secs(5)).await;
}

async fn states(sim: &Sim, name: &str) -> Vec<(u64, VersionState)> {
    sim.peer(0)
        .view()
        .get(name)
        .await
        .unwrap()
        .versions
        .iter()
        .map(|one| (one.version, one.state))
        .collect()
}

async fn is_pinned(sim: &Sim, n: usize) -> bool {
    sim.peer(0).allocation(cid(n)).await.is_ok()
}

#[test]
fn name_switches_once_the_version_has_its_replicas_even_if_the_contacted_peer_is_lost() {
    simulate(0, async {
        let mut sim = Sim::started_without_repair(3).await;
        switch(&sim, "docs", 0).await;
        switch(&sim, "docs", 1).await;
        let mut announced = sim.peer(1).file_layer().published_names().subscribe();
        sim.ipfs.set_refusal(2, Some("the disk is full"));
        publish(&sim, 0, "docs", 2, on(&[1, 2])).await.unwrap();
        sleep(secs(40)).await;
        assert_eq!(current(&sim, 1, "docs").await, Some(cid(1)));
        assert!(is_pinned(&sim, 0).await);
        sim.crash(0).await;
        sim.ipfs.set_refusal(2, None);
        until_current(&sim, &[1, 2], "docs", 2, mins(10)).await;
        assert_eq!(
            sim.ipfs
                .holders(&Content::new(2))
                .iter()
                .filter(|at| **at != 0)
                .count(),
            2
        );
        sleep(secs(1)).await;
        assert_eq!(
            announced.borrow_and_update().as_ref().unwrap()["docs"].cid,
            cid(2)
        );
        assert!(
            sim.peer(1).allocation(cid(0)).await.is_ok(),
            "readers get a grace period"
        );
        sim.until("the oldest is released", secs(30), async || {
            sim.peer(1).allocation(cid(0)).await.is_err()
        })
        .await;
        assert!(sim.peer(1).allocation(cid(1)).await.is_ok());
    });
}

#[test]
fn slow_version_overrides_neither_a_later_version_nor_a_later_rollback() {
    for rolls_back in [false, true] {
        simulate(0, async move {
            let sim = Sim::started_without_repair(3).await;
            sim.ipfs.put(0, &Content::new(0));
            let first = Publication::Cid(Box::new(Pin::with_options(cid(0), on(&[0, 1]))));
            sim.peer(0)
                .view()
                .publish("docs", Some(5), first)
                .await
                .unwrap();
            until_current(&sim, &[0], "docs", 0, secs(5)).await;
            switch(&sim, "docs", 1).await;
            sim.ipfs.set_refusal(2, Some("the disk is full"));
            publish(&sim, 1, "docs", 2, on(&[1, 2])).await.unwrap();
            let expected = if rolls_back {
                sim.peer(0).view().rollback("docs", None).await
            } else {
                publish(&sim, 0, "docs", 3, on(&[0, 1])).await
            };
            sleep(secs(5)).await;
            sim.ipfs.set_refusal(2, None);
            sim.until_on(&[Content::new(2)], &[1, 2], mins(10)).await;
            sleep(mins(1)).await;
            assert_eq!(current(&sim, 2, "docs").await, Some(expected.unwrap().cid));
            assert!(
                states(&sim, "docs")
                    .await
                    .contains(&(3, VersionState::Superseded))
            );
        });
    }
}

#[test]
fn rollback_waits_for_the_replicas_of_its_target() {
    simulate(0, async {
        let mut sim = Sim::started_without_repair(3).await;
        publish(&sim, 0, "docs", 0, on(&[0, 2])).await.unwrap();
        until_current(&sim, &[0], "docs", 0, secs(5)).await;
        switch(&sim, "docs", 1).await;
        sim.crash(2).await;
        sim.peer(0)
            .view()
            .rollback("docs", Some("1"))
            .await
            .unwrap();
        sleep(mins(2)).await;
        assert_eq!(
            states(&sim, "docs").await,
            [(2, VersionState::Current), (1, VersionState::Pending)]
        );
        sim.start_all(&[2]).await;
        until_current(&sim, &[0, 1, 2], "docs", 0, mins(2)).await;
        assert_eq!(
            sim.peer(0).allocation(cid(0)).await.unwrap().claims().len(),
            1
        );
        assert_eq!(
            sim.peer(0)
                .view()
                .rollback("docs", None)
                .await
                .unwrap_err()
                .status(),
            400
        );
    });
}

#[test]
fn publications_on_both_sides_of_a_partition_converge() {
    for seed in 0..4 {
        simulate(seed, async {
            let sim = Sim::started_without_repair(4).await;
            switch(&sim, "docs", 0).await;
            sleep(secs(5)).await;
            sim.partition(&[0, 1]);
            for (via, name, n) in [
                (0, "docs", 1),
                (0, "staging", 9),
                (2, "live", 9),
                (0, "docs", 2),
                (2, "docs", 3),
            ] {
                publish(&sim, via, name, n, on(&[via, via + 1]))
                    .await
                    .unwrap();
                until_current(&sim, &[via], name, n, secs(30)).await;
            }
            sim.partition(&[]);
            sleep(mins(5)).await;
            let names = sim.peer(0).view().list().await.unwrap();
            for via in 1..4 {
                assert_eq!(sim.peer(via).view().list().await.unwrap(), names);
            }
            let found: Vec<_> = names
                .iter()
                .map(|name| (name.current.as_ref().unwrap().cid, name.versions.len()))
                .collect();
            assert_eq!(found, [(cid(3), 2), (cid(9), 1), (cid(9), 1)]);
            assert!(
                is_pinned(&sim, 2).await && !is_pinned(&sim, 1).await && !is_pinned(&sim, 0).await
            );
        });
    }
}

#[test]
fn content_stays_until_its_last_version_and_the_users_release_it() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let peer = sim.peer(0);
        for name in ["staging", "live", "live"] {
            switch(&sim, name, 0).await;
        }
        assert_eq!(peer.unpin(cid(0)).await.unwrap_err().status(), 400);
        assert_eq!(
            peer.release_pin(cid(0), Requester::User)
                .await
                .unwrap_err()
                .status(),
            400
        );
        peer.pin(Pin::with_options(cid(0), on(&[0]))).await.unwrap();
        peer.release_pin(cid(0), Requester::User).await.unwrap();
        let expire_at = Some(Time::now().add(Duration::from_mins(1)));
        let edit = PinEdit {
            expire_at,
            ..PinEdit::default()
        };
        assert_eq!(
            peer.edit(cid(0), edit.clone()).await.unwrap_err().status(),
            400
        );
        peer.pin(Pin::with_options(cid(0), on(&[0]))).await.unwrap();
        peer.edit(cid(0), edit).await.unwrap();
        sleep(mins(20)).await;
        peer.pin(Pin::with_options(cid(0), on(&[0]))).await.unwrap();
        peer.unpin(cid(0)).await.unwrap();
        assert_eq!(
            states(&sim, "live").await,
            [(2, VersionState::Current), (1, VersionState::Previous)]
        );
        assert_eq!(peer.allocation(cid(0)).await.unwrap().claims().len(), 3);

        assert_eq!(
            peer.view()
                .remove("live", Some("2"))
                .await
                .unwrap_err()
                .status(),
            400
        );
        assert_eq!(peer.view().remove("live", None).await.unwrap().len(), 2);
        assert_eq!(peer.view().get("live").await.unwrap_err().status(), 404);
        assert_eq!(current(&sim, 0, "staging").await, Some(cid(0)));
        peer.pin(Pin::with_options(cid(0), on(&[0]))).await.unwrap();
        peer.view().remove("staging", None).await.unwrap();
        peer.empty_trash(false).await.unwrap();
        assert!(!peer.allocation(cid(0)).await.unwrap().options.has_marks());
    });
}

#[test]
fn client_cannot_publish_through_metadata_or_with_restricted_credentials() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        switch(&sim, "docs", 0).await;
        let copy = sim.peer(0).allocation(cid(0)).await.unwrap();
        let restricted = sim
            .peer(0)
            .acting_for(Party::secret("ci"))
            .unwrap()
            .files()
            .unwrap()
            .names()
            .unwrap();
        let content = Publication::Cid(Box::new(Pin::new(cid(1))));
        assert_eq!(
            restricted
                .publish("docs", None, content)
                .await
                .unwrap_err()
                .status(),
            403
        );
        assert_eq!(
            restricted
                .rollback("docs", Some("1"))
                .await
                .unwrap_err()
                .status(),
            403
        );
        assert_eq!(
            restricted.remove("docs", None).await.unwrap_err().status(),
            403
        );
        sim.peer(0).view().remove("docs", None).await.unwrap();
        sim.peer(0).pin(copy).await.unwrap();
        assert_eq!(sim.peer(0).view().list().await.unwrap(), []);
    });
}

#[test]
fn undo_restores_a_removed_name_and_gives_a_released_version_to_the_users() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        for n in 0..3 {
            switch(&sim, "docs", n).await;
        }
        sleep(mins(1)).await;
        assert!(
            !sim.peer(1)
                .view()
                .restore_pin(cid(0), false)
                .await
                .unwrap()
                .pin
                .options
                .has_marks()
        );
        sim.peer(0).view().remove("docs", None).await.unwrap();
        sim.peer(0).view().restore_pin(cid(2), false).await.unwrap();
        sleep(mins(1)).await;
        assert_eq!(
            states(&sim, "docs").await,
            [(3, VersionState::Current), (2, VersionState::Previous)]
        );
        assert!(is_pinned(&sim, 0).await);
    });
}

#[test]
fn undo_of_a_removed_name_does_not_serve_an_older_version_first() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        for n in 0..2 {
            switch(&sim, "docs", n).await;
        }
        sim.peer(0).view().remove("docs", None).await.unwrap();
        sleep(secs(5)).await;

        assert!(sim.peer(0).view().restore_pin(cid(0), false).await.is_err());
        assert_eq!(current(&sim, 0, "docs").await, None);

        sim.peer(0).view().restore_pin(cid(1), false).await.unwrap();
        sleep(mins(1)).await;
        assert_eq!(
            states(&sim, "docs").await,
            [(2, VersionState::Current), (1, VersionState::Previous)]
        );
    });
}

#[test]
fn undo_restores_a_version_whose_content_another_name_has_kept() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        for (name, n) in [
            ("staging", 0),
            ("staging", 2),
            ("live", 0),
            ("live", 1),
            ("live", 2),
        ] {
            switch(&sim, name, n).await;
        }
        sleep(mins(1)).await;
        let surplus = sim
            .peer(0)
            .view()
            .restore_pin(cid(0), false)
            .await
            .unwrap_err();
        assert!(surplus.message.contains("nothing to restore"), "{surplus}");
        sim.peer(0).view().remove("live", None).await.unwrap();
        sim.peer(0).view().restore_pin(cid(2), false).await.unwrap();
        until_current(&sim, &[0, 1], "live", 2, mins(1)).await;
    });
}

#[test]
fn peer_that_does_not_know_the_pinset_neither_reads_nor_publishes_names() {
    simulate(0, async {
        let mut sim = Sim::started(2).await;
        switch(&sim, "docs", 0).await;
        sim.crash(0).await;
        sim.clean_state(1).await;
        sim.start_all(&[1]).await;
        assert!(
            sim.peer(1)
                .file_layer()
                .published_names()
                .current("docs")
                .await
                .is_err()
        );
        let refusal = publish(&sim, 1, "docs", 1, on(&[1])).await.unwrap_err();
        assert!(
            refusal.message.contains("has not received the pinset"),
            "{refusal}"
        );
        sim.start_all(&[0]).await;
        let announced = sim.peer(1).file_layer().published_names().subscribe();
        sim.until("the name is announced", mins(5), async || {
            announced.borrow().is_some()
        })
        .await;
        assert_eq!(current(&sim, 1, "docs").await, Some(cid(0)));
    });
}

#[test]
fn wrong_clock_of_the_writer_does_not_date_a_version() {
    const MONTH_SECONDS: i64 = 30 * 86_400;

    for skew in [-2 * MONTH_SECONDS, 12 * MONTH_SECONDS] {
        simulate(0, async {
            let sim = Sim::started(3).await;
            clocks::set_skew(0, skew);
            sleep(mins(2)).await;

            let everywhere = PinOptions::default();
            let version = publish(&sim, 0, "docs", 1, everywhere).await.unwrap();

            let stamp_seconds = i64::try_from(version.stamp / 1_000_000).unwrap();
            let error_seconds = stamp_seconds - clocks::true_time().unix();
            assert!(error_seconds.abs() < 120, "{skew}: {error_seconds}");
        });
    }
}
