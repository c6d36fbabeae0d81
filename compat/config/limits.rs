//! The `api.limits` section: request-rate and concurrency limits for scoped tokens.

use std::collections::BTreeMap;

use super::Error;
use super::declare::{Plain, section};
use super::json::{Json, Kind, Writer};
use super::section::{Component, Env, Key};
use super::value::{Value, mismatch, read_env_json};

section! {
    /// Limits on the requests of each scoped token, counted over all APIs of one peer.
    #[non_exhaustive]
    Limits, LimitsTable = "limits.jsonConfig" {
        /// Requests that a token may send in a second. Default 0, which means no limit.
        pub requests_per_second: u64 = 0 => "RequestsPerSecond" Plain;
        /// Requests that a token may run at the same time. Default 0, which means no limit.
        pub max_concurrent_requests: u64 = 0 => "MaxConcurrentRequests" Plain;
        /// Other values for single tokens, by token name.
        pub tokens: TokenLimits = TokenLimits::default() => "Tokens" Plain;
    }
}

impl Limits {
    /// Returns the requests per second and the concurrent requests that a token may have. Zero
    /// means no limit.
    #[doc(hidden)]
    pub fn of_token(&self, name: &str) -> (u64, u64) {
        let own = |key: &str| self.tokens.0.get(name)?.get(key).copied();
        (
            own(RATE).unwrap_or(self.requests_per_second),
            own(CONCURRENCY).unwrap_or(self.max_concurrent_requests),
        )
    }
}

impl Component for Limits {
    fn key(&self) -> &'static str {
        "limits"
    }
}

/// The keys of an entry in `tokens`.
const RATE: &str = "requests_per_second";
const CONCURRENCY: &str = "max_concurrent_requests";

/// The limits that differ for single tokens, by token name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TokenLimits(BTreeMap<String, BTreeMap<&'static str, u64>>);

impl Value for TokenLimits {
    fn read(&mut self, json: &Json<'_>, table: &str, path: &str) -> Result<(), Error> {
        self.0.clear();
        let entries = match &json.kind {
            Kind::Object(entries) => entries,
            Kind::Null => return Ok(()),
            other => return Err(mismatch(other, path, "map[string]limits")),
        };

        for (name, value) in entries {
            let path = format!("{path}.{name}");
            let Kind::Object(keys) = &value.kind else {
                return Err(mismatch(&value.kind, &path, "limits"));
            };

            let limits = self.0.entry(name.clone()).or_default();
            for (key, value) in keys {
                let mut known_keys = [RATE, CONCURRENCY].into_iter();
                let Some(key) = known_keys.find(|known| *known == key.as_str()) else {
                    return Err(Error::UnknownKey(path, key.clone(), RATE, CONCURRENCY));
                };

                if !matches!(value.kind, Kind::Null) {
                    let limit = limits.entry(key).or_default();
                    Value::read(limit, value, table, &format!("{path}.{key}"))?;
                }
            }
        }
        Ok(())
    }

    fn read_env(&mut self, name: &str, _key: &Key, env: &Env) -> Result<(), Error> {
        read_env_json(self, name, env)
    }

    fn write(&mut self, out: &mut Writer, display: bool) {
        out.open('{');
        for (name, limits) in &mut self.0 {
            out.key(name);
            out.open('{');
            for (key, limit) in limits {
                out.key(key);
                Value::write(limit, out, display);
            }
            out.close('}');
        }
        out.close('}');
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<TokenLimits, Error> {
        let env: Env = [("A".to_owned(), text.to_owned())].into_iter().collect();
        let mut parsed = TokenLimits::default();
        parsed
            .read_env("A", &Key::new("", ""), &env)
            .map(|()| parsed)
    }

    #[test]
    fn entry_overrides_only_its_own_keys() {
        let mut tokens = parse(r#"{"ci": {"requests_per_second": 0}}"#).unwrap();
        let mut out = Writer::new("");
        tokens.write(&mut out, false);
        assert_eq!(parse(&out.finish()).unwrap(), tokens);
        let limits = Limits {
            requests_per_second: 5,
            max_concurrent_requests: 2,
            tokens,
        };
        assert_eq!(
            [limits.of_token("ci"), limits.of_token("other")],
            [(0, 2), (5, 2)]
        );
    }

    #[test]
    fn invalid_entry_is_refused_by_name() {
        for entry in [r#"{"rate": 1}"#, r#"{"requests_per_second": -1}"#, "3"] {
            assert!(
                parse(&format!(r#"{{"deploy": {entry}}}"#))
                    .unwrap_err()
                    .to_string()
                    .contains("deploy"),
                "{entry}"
            );
        }
    }
}
