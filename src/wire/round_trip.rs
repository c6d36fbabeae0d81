//! Checks that a pin means the same after it has been stored as protobuf and listed as JSON.

use cluster_types::go::time::Time;
use cluster_types::{Cid, Document as _, Multiaddr, Pin, multiaddr_text};

use super::pin_pb;

/// The option of a pin that would be read back with another value.
#[derive(Debug, thiserror::Error)]
pub enum Unstorable {
    #[error("the pin could not be read after it was stored: {0}")]
    Stored(#[from] super::Error),
    #[error("the pin could not be read in a list: {0}")]
    Listed(#[from] serde_json::Error),
    #[error(
        "the replication factors {0} and {1} cannot be stored; the limit is {limit}",
        limit = i32::MAX
    )]
    Factors(i64, i64),
    #[error(
        "the expiry {0} cannot be stored; the latest is 9999-12-31T23:59:59Z, and a pin without \
         an expiry stays for ever"
    )]
    Expiry(Time),
    #[error("the origin {} cannot be stored", multiaddr_text(.0))]
    Origin(Multiaddr),
    #[error("the options of {0} cannot be stored unchanged")]
    Options(Cid),
}

/// Fails if some option of `pin` would be read back with another value.
pub fn check(pin: &Pin) -> Result<(), Unstorable> {
    let stored = pin_pb::decode_as(pin.cid, &pin_pb::encode(pin))?;

    let mut json = Vec::new();
    stored.write_json(&mut json);
    compare(pin, &serde_json::from_slice(&json)?)
}

fn compare(pin: &Pin, read: &Pin) -> Result<(), Unstorable> {
    let given = &pin.options;
    let found = &read.options;

    let (min, max) = given.factors();
    if given.factors() != found.factors() {
        return Err(Unstorable::Factors(min, max));
    }
    // Protobuf keeps whole seconds, and the loss of a fraction is no reason to refuse.
    if given.expire_at.unix() != found.expire_at.unix() {
        return Err(Unstorable::Expiry(given.expire_at));
    }

    let kept: &[Multiaddr] = found.origins.as_deref().unwrap_or_default();
    let mut origins = given.origins.iter().flatten().enumerate();
    if let Some((_, origin)) = origins.find(|(n, origin)| kept.get(*n) != Some(origin)) {
        return Err(Unstorable::Origin(origin.clone()));
    }

    let is_same = given.name == found.name
        && given
            .metadata
            .iter()
            .flatten()
            .eq(found.metadata.iter().flatten())
        && given.shard_size == found.shard_size
        && given.pin_update == found.pin_update
        && pin.max_depth == read.max_depth;
    if is_same {
        Ok(())
    } else {
        Err(Unstorable::Options(pin.cid))
    }
}

#[cfg(test)]
mod tests {
    use cluster_types::PinOptions;
    use cluster_types::go::query::Query;
    use cluster_types::testing::chance::Chance;
    use cluster_types::testing::samples::peer;

    use super::*;

    /// Values of each option, and whether a pin can have them.
    const VALUES: [(&str, &[(&str, bool)]); 6] = [
        (
            "replication-min",
            &[("-1", true), ("2", true), ("2147483648", false)],
        ),
        (
            "replication-max",
            &[
                ("2147483647", true),
                ("4294967296", false),
                ("-4294967297", false),
            ],
        ),
        (
            "expire-at",
            &[
                ("2090-01-01T00:00:00.5+14:00", true),
                ("9999-12-31T23:59:59Z", true),
                ("9999-12-31T23:59:59+05:00", true),
                ("9999-12-31T23:59:59-00:01", false),
            ],
        ),
        (
            "name",
            &[("\u{0}<\"\\\u{2028}", true), ("\u{10ffff}", true)],
        ),
        ("meta-\u{1}", &[("", true), ("null", true)]),
        ("shard-size", &[("18446744073709551615", true)]),
    ];

    #[test]
    fn generated_options_are_accepted_only_if_they_can_be_read_back() {
        let mut chance = Chance::new(85);
        for _ in 0..2000 {
            let mut query = Query::default();
            let mut is_storable = true;
            for (key, values) in VALUES {
                if chance.one_in(2) {
                    let (value, is_valid) = chance.pick(values);
                    query.set(key, value);
                    is_storable &= is_valid;
                }
            }
            let host = chance.pick(&["ip6/::ffff:1.2.3.4", "dns4/é.example", "ip4/0.0.0.0"]);
            query.set("origins", format!("/{host}/tcp/0/p2p/{}", peer(1)));

            let options = PinOptions::from_query(&query).unwrap();
            let checked = check(&Pin::with_options(crate::crdt_pb::node_cid(b""), options));

            assert_eq!(
                checked.is_ok(),
                is_storable,
                "{}: {checked:?}",
                query.encode()
            );
        }
    }

    #[test]
    fn stored_pin_with_a_time_beyond_json_is_listed_with_the_nearest_one() {
        for seconds in [253_402_318_799, i64::MAX, i64::MIN] {
            let mut pin = Pin::new(crate::crdt_pb::node_cid(b""));
            pin.options.expire_at = cluster_types::go::time::Time::from_unix(seconds, 0);
            let mut json = Vec::new();
            pin.write_json(&mut json);

            let listed: Pin = serde_json::from_slice(&json).unwrap();

            assert_eq!(listed.options.expire_at.unix().signum(), seconds.signum());
        }
    }
}
