//! A long silence ends the waits for a member, but makes no report better than it was.

use cluster_compat::api::Operations as _;
use cluster_compat::api::acknowledgement::Notice;
use cluster_compat::config::Writes;
use cluster_compat::types::{HealthState, Pin, PinOptions, ProblemKind};
use futures::TryStreamExt as _;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::harness::{Content, Sim, mins, on, replicas, secs, simulate};

/// Starts machines whose writes wait for a second one.
async fn started(n_machines: usize) -> Sim {
    Sim::started_with(n_machines, |_, config| {
        config.writes.value = Writes::with_two_machines();
    })
    .await
}

async fn pass_a_week(sim: &Sim) {
    sleep(mins(6)).await;
    sim.skip_days(8);
    sleep(mins(6)).await;
}

/// Returns the first line of a backup, which has its warning and its note.
async fn backup_header(sim: &Sim, via: usize) -> Value {
    let lines: Vec<_> = sim.peer(via).backup().try_collect().await.unwrap();
    serde_json::from_slice(lines[0].as_bytes()).unwrap()
}

/// Checks that a machine which reaches nobody says so in each report, and waits for nobody.
async fn check_reports_of_outage(sim: &Sim, at: usize) {
    let health = sim.health(at).await;
    assert_ne!(health.state, HealthState::Healthy, "{health:#?}");
    for problem in &health.problems {
        assert!(!problem.command.contains("peers rm"), "{problem:?}");
    }

    let began = Instant::now();
    let header = backup_header(sim, at).await.to_string();
    assert!(header.contains("could not confirm"), "{header}");

    let content = Content::new(9);
    sim.ipfs.put(at, &content);
    let notice = Notice::default();
    let pin = Pin::with_options(content.cid, on(&[at]));
    sim.reporting_to(at, &notice).pin(pin).await.unwrap();
    assert!(notice.is_set());
    assert!(began.elapsed() < secs(1));
}

#[test]
fn machine_that_is_cut_off_for_a_week_keeps_all_its_warnings() {
    for n_machines in [2, 3] {
        simulate(0, async {
            let mut sim = started(n_machines).await;
            sim.partition(&[0]);
            pass_a_week(&sim).await;
            check_reports_of_outage(&sim, 0).await;

            sim.kill_peer(0).await;
            sim.start_all(&[0]).await;
            check_reports_of_outage(&sim, 0).await;

            sim.partition(&[]);
            sim.until_health(0, HealthState::Healthy, mins(10)).await;
        });
    }
}

#[test]
fn survivor_of_a_pair_is_degraded_until_the_other_is_removed() {
    simulate(0, async {
        let mut sim = started(2).await;
        sim.store(0, 0..1, PinOptions::default()).await;
        sim.crash(1).await;
        pass_a_week(&sim).await;

        let problems = sim.problems(0).await;
        assert!(problems.contains(&ProblemKind::PinsUnderReplicated));
        assert_eq!(sim.audit(0).await.len(), 1);

        sim.remove_peer(0, 1).await;
        sim.until_health(0, HealthState::Healthy, mins(1)).await;
    });
}

#[test]
fn majority_is_healthy_once_it_has_repaired_but_its_backup_names_the_member() {
    simulate(0, async {
        let mut sim = started(3).await;
        sim.store(0, 0..1, PinOptions::default()).await;
        sim.store(0, 1..2, on(&[0, 2])).await;
        sim.crash(2).await;
        pass_a_week(&sim).await;

        let health = sim.until_health(0, HealthState::Healthy, mins(1)).await;
        let removal = format!("peers rm {}", sim.ids[2]);
        assert!(health.problems[0].command.ends_with(&removal));

        let began = Instant::now();
        let header = backup_header(&sim, 0).await.to_string();
        assert!(header.contains("compared with that of n2"), "{header}");
        assert!(!header.contains("could not confirm"), "{header}");
        assert!(began.elapsed() < secs(1));
    });
}

#[test]
fn majority_stays_degraded_while_content_that_had_two_copies_has_one() {
    simulate(0, async {
        let mut sim = started(3).await;
        sim.ipfs.set_storage_max(1, 0);
        sleep(mins(1)).await;
        let contents = sim.store(0, 0..1, replicas(1, 2)).await;
        assert_eq!(sim.ipfs.holders(&contents[0]), [0, 2]);

        sim.crash(2).await;
        pass_a_week(&sim).await;
        let problems = sim.problems(0).await;
        assert!(problems.contains(&ProblemKind::PinsUnderReplicated));
    });
}

#[test]
fn content_that_only_a_silent_member_may_have_is_not_called_never_stored() {
    simulate(0, async {
        let mut sim = started(3).await;
        let content = Content::new(0);
        sim.pin(0, &content, on(&[0, 1])).await.unwrap();
        sim.crash(2).await;
        pass_a_week(&sim).await;

        let health = sim.health(0).await;
        let is_in_doubt = |message: &str| message.contains("was lost or has never arrived");
        let mut problems = health.problems.iter();
        assert!(problems.any(|it| is_in_doubt(&it.message)), "{health:#?}");
    });
}
