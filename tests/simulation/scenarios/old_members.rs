//! A member whose release is older than 0.4.0 is named, and nothing relies on it.

use cluster_compat::api::ClusterApi as _;
use cluster_compat::api::acknowledgement::Notice;
use cluster_compat::types::{HealthState, Pin};
use tokio::time::sleep;

use crate::harness::{Content, Sim, mins, on, replicas, simulate};

#[test]
fn old_member_is_named_and_relied_on_for_nothing_until_it_is_upgraded() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let mut options = on(&[0, 1]);
        options.replication_factor_min = 1;
        sim.store(0, 0..1, options).await;
        assert!(sim.at_risk(0, 0).await.unwrap().is_empty());

        sim.set_old(&[1]);
        sleep(mins(2)).await;
        let health = sim.health(0).await;
        let is_about_release = |message: &str| message.contains("n1 is older than 0.4.0");
        let problems = health.problems.iter();
        let named = problems.filter(|problem| is_about_release(&problem.message));
        assert_eq!(named.count(), 1, "{health:#?}");
        assert_eq!(health.state, HealthState::Degraded);

        let at_risk = sim.at_risk(0, 0).await;
        assert!(!at_risk.is_ok_and(|pins| pins.is_empty()));

        let content = Content::new(1);
        sim.ipfs.put(0, &content);
        let notice = Notice::default();
        let pin = Pin::with_options(content.cid, replicas(1, 2));
        sim.reporting_to(0, &notice).pin(pin).await.unwrap();
        assert_eq!(sim.allocations(0, &content), [0]);
        assert!(notice.is_set());
        sim.peer(0).unpin(content.cid).await.unwrap();

        sim.set_old(&[]);
        sim.until_health(0, HealthState::Healthy, mins(5)).await;
        assert!(sim.at_risk(0, 0).await.unwrap().is_empty());
    });
}

#[test]
fn copy_is_not_given_up_for_one_on_an_old_member() {
    simulate(0, async {
        let sim = Sim::started(2).await;
        let mut options = on(&[0, 1]);
        options.replication_factor_min = 1;
        let content = sim.store(0, 0..1, options).await.remove(0);
        sim.set_old(&[1]);
        sleep(mins(2)).await;

        let mut pin = sim.peer(0).allocation(content.cid).await.unwrap();
        pin.allocations = Some(vec![sim.ids[1]]);
        pin.options.set_factors((1, 1));
        sim.write_to_pinset(0, pin).await;
        sleep(mins(10)).await;
        assert!(sim.ipfs.holders(&content).contains(&0));
    });
}

#[test]
fn go_member_is_never_taken_for_an_old_one() {
    simulate(0, async {
        let mut sim = Sim::new(2);
        sim.make_go(1);
        sim.start_all(&[0, 1]).await;

        sleep(mins(5)).await;
        assert_eq!(sim.health(0).await.state, HealthState::Healthy);
    });
}
