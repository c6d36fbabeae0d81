//! Tells a client that an option of its request has no effect, because another claim asks for more.

use serde::Serialize;

use super::{Claim, Party, Pin, PinMode, larger_factors};
use crate::go::time::Time;

/// An option that another claim outweighs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Overruled {
    /// The option: `expire_at`, `replication_factor` or `mode`.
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
        if !self.options.has_marks() {
            return Vec::new();
        }

        let mut found = Vec::new();
        for claim in self.claims() {
            found.extend(self.overruled_expiry(&claim, expire_at));
            found.extend(self.overruled_factors(&claim, (min, max)));
        }
        found
    }

    /// Returns the claim that keeps the pin recursive, if a direct one was requested.
    pub fn overruled_mode(&self, requested: PinMode) -> Option<Overruled> {
        if requested != PinMode::Direct || self.options.mode == PinMode::Direct {
            return None;
        }

        let mut claims = self.claims().into_iter();
        Some(Overruled {
            option: "mode",
            party: claims.find(|claim| !claim.is_direct())?.party,
            message: format!("{} stays pinned recursively; unpin it first", self.cid),
        })
    }

    fn overruled_expiry(&self, claim: &Claim, expire_at: Time) -> Option<Overruled> {
        let kept_until = claim.options.expire_at;
        let lasts_longer = kept_until.is_zero() || kept_until.unix() > expire_at.unix();
        if expire_at.is_zero() || !lasts_longer {
            return None;
        }

        let cid = self.cid;
        let who = claim.describe();
        let until = if kept_until.is_zero() {
            "without an expiry".to_owned()
        } else {
            format!("until {kept_until}")
        };
        Some(Overruled {
            option: "expire_at",
            party: claim.party.clone(),
            message: format!(
                "{cid} will not expire then, because it is also pinned for {who}, {until}"
            ),
        })
    }

    fn overruled_factors(&self, claim: &Claim, (min, max): (i64, i64)) -> Option<Overruled> {
        let (joined_min, joined_max) = larger_factors((min, max), claim.factors());
        let changes_min = min > 0 && joined_min != min;
        let changes_max = max > 0 && joined_max != max;
        if !changes_min && !changes_max {
            return None;
        }

        let cid = self.cid;
        let who = claim.describe();
        let (kept_min, kept_max) = claim.factors();
        let replicas = if kept_max < 0 {
            "on every peer".to_owned()
        } else {
            format!("with {kept_min} to {kept_max} replicas")
        };
        Some(Overruled {
            option: "replication_factor",
            party: claim.party.clone(),
            message: format!(
                "{cid} keeps more replicas, because it is also pinned for {who}, {replicas}"
            ),
        })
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
