//! Progress: once the faults have ended, garbage is collected and expired pins go.

use cluster_compat::api::ClusterApi as _;
use cluster_compat::go::time::{Duration, Time};
use cluster_compat::types::PinOptions;
use tokio::time::{Instant, sleep};

use super::oracle::Violation;
use super::{History, note};
use crate::harness::{Content, Shape, mins, replicas};

impl History {
    pub(super) async fn finish_upkeep(&mut self, via: usize) {
        let options = PinOptions {
            expire_at: Time::now().add(Duration::from_mins(1)),
            ..replicas(-1, -1)
        };
        let expiring = self.new_public_content();
        let pinned = self.sim.pin(via, &expiring, options).await;
        note(format!("{} expires soon: {pinned:?}", expiring.cid));

        let began = Instant::now();
        for at in self.oracle.members().to_vec() {
            if !self.sim.is_go(at) && self.sim.works(at) {
                self.require_collection(at, began).await;
            }
        }

        let pinset = self.sim.disk(via).pinset();
        while pinset.contains(&expiring.cid).unwrap() {
            if self.is_overdue(began) {
                let text = format!("n{via} still has the expired pin {}", expiring.cid);
                return self.oracle.report(Violation::NoExpiry, text);
            }
            sleep(mins(1)).await;
        }
    }

    fn new_public_content(&mut self) -> Content {
        let content = Content::new(self.n_contents);
        self.n_contents += 1;

        let shape = Shape {
            is_public: true,
            ..Shape::default()
        };
        self.sim.ipfs.define(&content, shape);
        content
    }

    /// The limit covers the turns that five members take to end a pin.
    fn is_overdue(&self, began: Instant) -> bool {
        began.elapsed() > mins(60) * self.swarm.pace.timer_factor()
    }

    async fn require_collection(&mut self, at: usize, began: Instant) {
        let daemon = self.sim.daemon_of(at);
        let garbage = self.new_public_content();
        self.sim.ipfs.put(daemon, &garbage);

        loop {
            let collected = self.sim.peer(at).repo_gc(true).await;
            self.oracle.check_safety(&self.sim);
            if self.sim.ipfs.stored(daemon, &garbage).is_empty() {
                return;
            }

            if self.is_overdue(began) {
                let text = format!("n{at} keeps its garbage: {collected:?}");
                return self.oracle.report(Violation::NoCollection, text);
            }
            sleep(mins(1)).await;
        }
    }
}
