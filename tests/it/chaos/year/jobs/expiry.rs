//! Pins with an expiry. Each lasts until its date, and no longer.

use std::time::Duration;

use test_support::with_file;

use super::unique_text;
use crate::chaos::judge::read_pinset;
use crate::chaos::ledger::Fate;
use crate::chaos::machine::Machine;
use crate::chaos::year::findings::Finding;
use crate::chaos::year::time::{days_and_a_half, in_hours};
use crate::chaos::year::world::World;

/// The CID and the date of each pin whose removal the judge has not seen yet.
#[derive(Default)]
pub(super) struct Expiry(Vec<(String, Duration)>);

impl Expiry {
    pub(super) async fn add(&mut self, world: &World, via: &Machine) {
        let lifetime = days_and_a_half(world.pick(&[1, 3, 10, 30]));
        let target = format!("/add?expire-in={}", in_hours(lifetime));
        let text = unique_text(world);

        let attempt = async || {
            let request = with_file(via.rest("POST", &target), text.as_bytes());
            let upload = world.upload(via, request).await?;
            Ok((upload.receipt.field("/cid")?, upload))
        };
        if let Some((cid, upload)) = world.perform(via, attempt).await {
            world
                .acknowledge(via, "RestWithExpiry", &cid, Fate::Pinned, upload)
                .await;

            // A clock that is ahead states a later date. That loses nothing, so the date counts.
            // One that is behind may cost a tenth of the lifetime, as the manual says.
            let clock = via.clock.borrow();
            let clock = clock.as_ref().unwrap();
            let lost = clock.lag().min(lifetime / 10);
            let date = world.now() + clock.lead() + lifetime - lost;
            self.0.push((cid, date));
        }
    }

    /// Takes the pins whose date has passed out of the ledger. Until then they are like any other.
    pub(super) fn release_expired(&self, world: &World) {
        for cid in self.expired(world) {
            if world.ledger.is_kept(&cid) {
                world.ledger.set_fate(&cid, Fate::Unknown, "expired");
            }
        }
    }

    pub(super) async fn check(&mut self, world: &World) {
        // Only on weekends do the clocks run long enough for a search for expired pins.
        if !world.is_weekend() {
            return;
        }

        let mut expired = self.expired(world);
        expired.retain(|cid| !world.is_stranded(cid));
        let via = world.any_working();
        let check = async || {
            let pinset = read_pinset(&via).await?;
            match expired.iter().find(|cid| pinset.contains_key(*cid)) {
                Some(cid) => Err(world.violation_about(Finding::PinOutlivesItsDate, cid, "stays")),
                None => Ok(()),
            }
        };
        if world.expect(check).await.is_some() {
            for cid in &expired {
                world
                    .ledger
                    .set_fate(cid, Fate::Unpinned, "seen to be gone");
                world.journal.count("pin that has expired", &Ok(()));
            }
        }
        self.0.retain(|(cid, _)| !expired.contains(cid));
    }

    fn expired(&self, world: &World) -> Vec<String> {
        let expired = self.0.iter().filter(|(_, date)| *date < world.now());
        expired.map(|(cid, _)| cid.clone()).collect()
    }
}
