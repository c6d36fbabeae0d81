//! The `pin_tracker.verify` section: periodic verification that the IPFS daemon has the blocks of
//! its pins.

use cluster_types::go::time::Duration;

use super::Error;
use super::declare::{Plain, WithDays, section};
use super::section::{Component, require};

section! {
    /// Configuration of the periodic verification that reads the blocks of all pins on the IPFS
    /// daemon.
    #[non_exhaustive]
    Verify, VerifyTable = "verify.jsonConfig" {
        /// Minimum time between the starts of two passes over the pinset. Default 24 h. Zero
        /// disables verification.
        pub interval: Duration = Duration::from_hours(24) => "Interval" WithDays;
        /// Time per day that the IPFS daemon may spend on verification. Default 1 h, at most 24 h.
        /// Zero disables verification.
        pub daily_budget: Duration = Duration::from_hours(1) => "DailyBudget" WithDays;
        /// Whether the pins that a lower Go cluster lists count as replicas, although their content
        /// cannot be read through its proxy. Default false.
        pub trust_go_cluster: bool = false => "TrustGoCluster" Plain unless_default;
    }
}

impl Component for Verify {
    fn key(&self) -> &'static str {
        "verify"
    }

    fn validate(&self) -> Result<(), Error> {
        let interval = self.interval;
        let is_off = interval == Duration::ZERO;
        let is_long = interval >= Duration::from_secs(1);
        let rule = format!("{interval} is neither 0s nor a second or more");
        require(is_off || is_long, "verify.interval", &rule)?;

        let budget = self.daily_budget;
        let day = Duration::from_hours(24);
        let is_part = (Duration::ZERO..=day).contains(&budget);
        let rule = format!("{budget} is not between 0s and 24h");
        require(is_part, "verify.daily_budget", &rule)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::super::{Config, Consensus, Engine, Env};
    use super::*;

    fn parse(section: &str, env: &[(&str, &str)]) -> Result<Verify, Error> {
        let config_dir = Path::new("/x");
        let text = Config::defaults(Consensus::Crdt, Engine::Lmdb, config_dir).to_json();
        assert!(!text.contains("\"verify\""), "init writes none");
        let text = text.replacen(
            "\"stateless\": {",
            &format!("\"verify\": {section}, \"stateless\": {{"),
            1,
        );
        let env: Env = env
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect();
        let config = Config::parse(&text, config_dir, &env)?;
        Ok(config.verify.value)
    }

    #[test]
    fn verify_keys_have_defaults_and_env_overrides() {
        assert_eq!(parse("{}", &[]).unwrap(), Verify::default());
        let own = parse(
            r#"{"interval": "48h"}"#,
            &[("CLUSTER_VERIFY_DAILYBUDGET", "0s")],
        )
        .unwrap();
        assert_eq!(
            (own.interval, own.daily_budget),
            (Duration::from_hours(48), Duration::ZERO)
        );
    }

    #[test]
    fn invalid_verify_value_is_named_in_the_error() {
        for (section, named) in [
            (r#"{"interval": "-1h"}"#, "verify.interval -1h0m0s"),
            (r#"{"daily_budget": "25h"}"#, "verify.daily_budget 25h0m0s"),
            (r#"{"daily_budget": "much"}"#, "verify.daily_budget"),
        ] {
            let refused = parse(section, &[]).unwrap_err().to_string();
            assert!(refused.contains(named), "{refused}");
        }
    }
}
