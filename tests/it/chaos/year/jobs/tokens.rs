//! The tokens of guests. Each works until its date or its revocation, and no longer.

use std::time::Duration;

use reqwest::StatusCode;

use crate::chaos::machine::Machine;
use crate::chaos::requests::{fetch, field};
use crate::chaos::year::findings::{Finding, Violation};
use crate::chaos::year::time::{DAY, days_and_a_half, in_hours};
use crate::chaos::year::world::World;

/// A new guest comes after this many days. Every second guest's token is then revoked.
const DAYS_PER_GUEST: u32 = 14;
const LIFETIME_IN_DAYS: u32 = 20;

/// An ended token is tried this long, so that it meets failures and their repair.
const WATCH_TIME: Duration = DAY.saturating_mul(45);

struct Token {
    name: String,
    secret: String,
    ends_at: Duration,
}

/// The newest is last.
#[derive(Default)]
pub(super) struct Tokens(Vec<Token>);

impl Tokens {
    pub(super) fn of_guest(&self) -> Option<&str> {
        self.0.last().map(|token| token.secret.as_str())
    }

    pub(super) async fn work(&mut self, world: &World) {
        let now = world.now();
        self.0.retain(|token| token.ends_at + WATCH_TIME > now);
        if world.day() % DAYS_PER_GUEST != 1 {
            return;
        }

        let via = world.any_working();
        if world.day() % (2 * DAYS_PER_GUEST) != 1
            && let Some(token) = self.0.last_mut()
        {
            let target = format!("/tokens/{}", token.name);
            let revoke = async || fetch(via.rest("DELETE", &target)).await;
            world.perform(&via, revoke).await;
            world.journal.count("revoked token", &Ok(()));
            token.ends_at = now;
        }

        let name = format!("guest-{}", world.day());
        let lifetime = days_and_a_half(LIFETIME_IN_DAYS);
        let expiry = in_hours(lifetime);
        let target = format!("/tokens?name={name}&scope=own&expire-in={expiry}");
        let create = async || field(via.rest("POST", &target), "/token").await;
        if let Some(secret) = world.perform(&via, create).await {
            self.0.push(Token {
                name,
                secret,
                ends_at: now + lifetime,
            });
        }
    }

    pub(super) async fn check(&self, world: &World) {
        let via = world.any_working();
        for token in &self.0 {
            world.expect(async || token.check(world, &via).await).await;
        }
    }
}

impl Token {
    async fn check(&self, world: &World, via: &Machine) -> Result<(), Violation> {
        let request = via.pinsvc("GET", "/pins?limit=1").bearer_auth(&self.secret);
        let response = request.send().await.map_err(|cause| cause.to_string())?;

        let (expected, finding) = if world.now() < self.ends_at {
            (StatusCode::OK, Finding::TokenEndsEarly)
        } else {
            (StatusCode::UNAUTHORIZED, Finding::TokenOutlivesItsEnd)
        };
        let status = response.status();
        if status == expected {
            return Ok(());
        }
        Err(finding.because(format!("{} gets {status} from {}", self.name, via.name)))
    }
}
