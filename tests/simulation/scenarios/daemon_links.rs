//! The health summary notices members whose IPFS daemons cannot reach each other.

use std::time::Duration;

use cluster_compat::types::HealthState;
use tokio::time::sleep;

use crate::harness::{ConnectionFault, Lower, Sim, mins, secs, simulate};

/// Returns the messages about unreachable daemons in a peer's summary.
pub(super) async fn alarms(sim: &Sim, via: usize) -> Vec<String> {
    let problems = sim.health(via).await.problems;
    let messages = problems.into_iter().map(|problem| problem.message);
    messages
        .filter(|message| message.contains("cannot exchange content"))
        .collect()
}

pub(super) async fn assert_no_alarm(sim: &Sim, via: usize, span: Duration) {
    for _ in 0..span.as_secs() {
        assert_eq!(alarms(sim, via).await, [""; 0]);
        sleep(secs(1)).await;
    }
}

#[test]
fn every_member_reports_a_broken_link_until_it_works_again() {
    for (fault, cause) in [
        (ConnectionFault::Rejects, "the connection is refused"),
        (ConnectionFault::Drops, "there is no response"),
        (ConnectionFault::Closes, "the connection is closed at once"),
        (ConnectionFault::Relayed, "only through a relay"),
    ] {
        simulate(0, async {
            let sim = Sim::started(3).await;
            sim.until_health(0, HealthState::Healthy, mins(1)).await;

            sim.ipfs.break_link(1, 2, fault);
            sleep(mins(1)).await;
            for via in 0..3 {
                assert_eq!(sim.health(via).await.state, HealthState::Degraded);
                let alarms = alarms(&sim, via).await;
                assert_eq!(alarms.len(), 1, "{alarms:?}");
                assert!(alarms[0].contains("n1 cannot exchange content with that of n2"));
                assert!(alarms[0].contains(cause), "{alarms:?}");
            }

            sim.ipfs.repair_links();
            sleep(secs(30)).await;
            for via in 0..3 {
                assert_eq!(sim.health(via).await.state, HealthState::Healthy);
            }
        });
    }
}

#[test]
fn stalled_pings_raise_an_alarm_only_once_the_connection_has_closed() {
    simulate(0, async {
        let sim = Sim::started(2).await;

        sim.ipfs.break_link(0, 1, ConnectionFault::Stalled);
        assert_no_alarm(&sim, 0, mins(5)).await;

        sim.ipfs.break_link(0, 1, ConnectionFault::Drops);
        sleep(mins(1)).await;
        assert_eq!(alarms(&sim, 0).await.len(), 1);

        // The backlog of pins fills the link as soon as it works again.
        sim.ipfs.break_link(0, 1, ConnectionFault::Stalled);
        sleep(mins(2)).await;
        assert_no_alarm(&sim, 0, mins(1)).await;
    });
}

#[test]
fn daemon_that_nobody_reaches_is_one_problem_even_beside_a_go_peer() {
    simulate(0, async {
        let mut sim = Sim::new(6);
        sim.make_go(5);
        sim.start_all(&[0, 1, 2, 3, 4, 5]).await;
        for other in 0..5 {
            sim.ipfs.break_link(5, other, ConnectionFault::Drops);
        }

        sleep(mins(1)).await;
        let alarms = alarms(&sim, 0).await;
        assert_eq!(alarms.len(), 1, "{alarms:?}");
        let expected = "n5 cannot exchange content with those of n0, n1, n2 and 2 more";
        assert!(alarms[0].contains(expected), "{alarms:?}");
    });
}

#[test]
fn more_broken_links_than_concurrent_checks_do_not_delay_the_alarm() {
    simulate(0, async {
        let sim = Sim::started(36).await;
        for left in 0..18 {
            for right in 18..36 {
                sim.ipfs.break_link(left, right, ConnectionFault::Drops);
            }
        }

        sleep(mins(1)).await;
        assert!(!alarms(&sim, 0).await.is_empty());
    });
}

#[test]
fn short_faults_and_outages_raise_no_alarm() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        // As in Raft, an offline peer stays in the list of members.
        sim.list_members();
        sim.start_all(&[0, 1, 2]).await;

        for _ in 0..5 {
            sim.ipfs.break_link(0, 1, ConnectionFault::Rejects);
            assert_no_alarm(&sim, 0, secs(20)).await;
            sim.ipfs.repair_links();
            assert_no_alarm(&sim, 0, secs(13)).await;
        }

        for outage in [secs(5), secs(27), mins(2)] {
            sim.ipfs.stop(1);
            assert_no_alarm(&sim, 0, outage).await;
            sim.ipfs.start(1);
            assert_no_alarm(&sim, 0, mins(1)).await;

            sim.crash(1).await;
            assert_no_alarm(&sim, 0, outage).await;
            sim.start(1);
            assert_no_alarm(&sim, 0, mins(1)).await;
        }

        sim.ipfs.wipe(1, false);
        assert_no_alarm(&sim, 0, mins(2)).await;
    });
}

#[test]
fn shared_daemon_raises_no_alarm() {
    simulate(0, async {
        let mut sim = Sim::new(2);
        sim.share_daemon(1, 0);
        sim.start_all(&[0, 1]).await;

        sim.ipfs.break_link(0, 0, ConnectionFault::Rejects);
        assert_no_alarm(&sim, 0, mins(2)).await;
    });
}

#[test]
fn lower_cluster_raises_no_alarm() {
    simulate(0, async {
        let mut sim = Sim::new(3);
        sim.tell(0, &[1]);
        sim.tell(1, &[0]);
        sim.tell(2, &[]);
        sim.stack(1, 2, Lower::Rust);
        sim.start_all(&[2, 0, 1]).await;

        sim.ipfs.break_link(0, 2, ConnectionFault::Rejects);
        assert_no_alarm(&sim, 0, mins(2)).await;
    });
}
