//! Tells a client that an option of its request has no effect, because another claim asks for more.

use serde::Serialize;

use super::{Party, Pin, larger_factors};
use crate::go::time::Time;

/// An option that another claim outweighs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Overruled {
    /// The option: `expire_at` or `replication_factor`.
    pub option: &'static str,
    /// The party whose claim asks for more.
    pub party: Party,
    /// A sentence for a reader.
    pub message: String,
}

impl Pin {
    /// Returns the claims that outlast a requested expiry, or that outweigh the requested
    /// replication factors. A zero time or factor was not requested.
    pub fn overruled(&self, expire_at: Time, (min, max): (i64, i64)) -> Vec<Overruled> {
        let mut found = Vec::new();
        let cid = self.cid;
        let claims = if self.options.has_marks() {
            self.claims()
        } else {
            Vec::new()
        };
        for claim in claims {
            let kept_until = claim.options.expire_at;
            let who = claim.describe();
            let mut overrule = |option, message| {
                found.push(Overruled {
                    option,
                    party: claim.party.clone(),
                    message,
                });
            };
            if !expire_at.is_zero()
                && (kept_until.is_zero() || kept_until.unix() > expire_at.unix())
            {
                let until = if kept_until.is_zero() {
                    "without an expiry".into()
                } else {
                    format!("until {kept_until}")
                };
                overrule(
                    "expire_at",
                    format!(
                        "{cid} will not expire then, because it is also pinned for {who}, {until}"
                    ),
                );
            }
            let (joined_min, joined_max) = larger_factors((min, max), claim.factors());
            if min > 0 && joined_min != min || max > 0 && joined_max != max {
                let (min, max) = claim.factors();
                let replicas = if max < 0 {
                    "on every peer".into()
                } else {
                    format!("with {min} to {max} replicas")
                };
                overrule(
                    "replication_factor",
                    format!(
                        "{cid} keeps more replicas, because it is also pinned for {who}, {replicas}"
                    ),
                );
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Cid, Claim, PinOptions};
    use super::*;

    #[test]
    fn only_requested_options_that_another_claim_exceeds_are_reported() {
        let soon = Time::from_unix(100, 0);
        let later = Time::from_unix(200, 0);
        let claim = |party, expire_at, factors| {
            let mut options = PinOptions {
                expire_at,
                ..PinOptions::default()
            };
            options.set_factors(factors);
            Claim::new(party, options)
        };
        let mut pin = Pin::new(Cid::default());
        pin.set_claims(vec![
            claim(Party::users(), soon, (1, 1)),
            claim(Party::secret("ci"), later, (1, 3)),
        ]);
        let options = |expire_at, factors| -> Vec<&str> {
            pin.overruled(expire_at, factors)
                .iter()
                .map(|overruled| overruled.option)
                .collect()
        };
        assert_eq!(options(soon, (1, 1)), ["expire_at", "replication_factor"]);
        assert_eq!(options(Time::ZERO, (1, 0)), [""; 0]);
        assert_eq!(options(later, (-1, -1)), [""; 0]);
        assert!(pin.overruled(soon, (0, 0))[0].message.contains("\"ci\""));
    }
}
