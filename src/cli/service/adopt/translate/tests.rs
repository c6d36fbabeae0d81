//! Tests that every setting of Kubo is translated, named or known to be harmless.

use std::path::Path;

use super::super::kubo_config::handling_of;
use super::*;

const KEYS: &str = include_str!("../../../../../fixtures/kubo/config-keys.txt");

const PEER: &str = "12D3KooWKuJ8LPTyHbyX4nt4C7uWmUobzFsiceTVoFw7HpmoNakM";

/// The address filters of Kubo's profile `server`.
const SERVER_PROFILE: &str = "\
    /ip4/10.0.0.0/ipcidr/8 /ip4/100.64.0.0/ipcidr/10 /ip4/127.0.0.0/ipcidr/8 \
    /ip4/169.254.0.0/ipcidr/16 /ip4/172.16.0.0/ipcidr/12 /ip4/192.0.0.0/ipcidr/24 \
    /ip4/192.0.2.0/ipcidr/24 /ip4/192.168.0.0/ipcidr/16 /ip4/198.18.0.0/ipcidr/15 \
    /ip4/198.51.100.0/ipcidr/24 /ip4/203.0.113.0/ipcidr/24 /ip4/240.0.0.0/ipcidr/4 \
    /ip6/::/ipcidr/3 /ip6/::1/ipcidr/128 /ip6/100::/ipcidr/64 /ip6/2001:2::/ipcidr/48 \
    /ip6/2001:db8::/ipcidr/32 /ip6/fc00::/ipcidr/7 /ip6/fe80::/ipcidr/10";

/// Translates Kubo's default configuration with some changes, for a new public peer.
fn translated(changes: &[(&str, Value)]) -> Translation {
    let mut kubo = json!({
        "Addresses": {
            "API": "/ip4/127.0.0.1/tcp/5001",
            "Gateway": "/ip4/127.0.0.1/tcp/8080",
            "Swarm": ["/ip4/0.0.0.0/tcp/4001"],
        },
        "Bootstrap": ["auto"],
    });
    for (key, value) in changes {
        *key.split('.')
            .fold(&mut kubo, |section, name| &mut section[name]) = value.clone();
    }

    let config = Config::defaults(Consensus::Crdt, Engine::Pebble, Path::new("/x"));
    let peer = Adopter {
        config: &config,
        is_private: false,
        is_new: true,
    };
    translate(&KuboConfig(kubo), peer)
}

#[test]
fn every_key_of_kubo_is_translated_named_or_listed_as_harmless() {
    let values = [
        json!(true),
        json!(false),
        json!(7),
        json!("7s"),
        json!(["/ip4/192.0.2.0/tcp/7"]),
        json!([{"ID": PEER}]),
        json!({"a": {}}),
    ];
    let describe = |changes: &[(&str, Value)]| format!("{:?}", translated(changes));
    let usual = describe(&[]);

    for key in KEYS.lines().filter(|line| !line.starts_with('#')) {
        // The repository's reader takes the identity, and `settings` the storage limit.
        let is_read_elsewhere = key.starts_with("Identity.") || key == "Datastore.StorageMax";
        let is_noticed = || {
            values
                .iter()
                .any(|value| describe(&[(key, value.clone())]) != usual)
        };

        match handling_of(key) {
            None => panic!("{key} is in no list"),
            Some(Handling::Harmless) => {}
            Some(_) => assert!(is_read_elsewhere || is_noticed(), "{key} has no effect"),
        }
    }
}

#[test]
fn restrictions_are_translated_or_count_as_lost() {
    for (key, value, is_lost) in [
        ("Gateway.NoFetch", json!(true), false),
        ("Provide.Strategy", json!("roots"), false),
        (
            "Swarm.AddrFilters",
            json!(["/ip4/10.0.0.0/ipcidr/8"]),
            false,
        ),
        (
            "Addresses.NoAnnounce",
            json!(["/ip4/10.0.0.0/ipcidr/8"]),
            false,
        ),
        ("Addresses.Swarm", json!([]), false),
        (
            "Gateway.PublicGateways",
            json!({"a.example": {"Paths": null}, "localhost": null}),
            false,
        ),
        ("Swarm.AddrFilters", json!(["nonsense"]), true),
        (
            "Swarm.AddrFilters",
            json!(SERVER_PROFILE.split(' ').collect::<Vec<_>>()),
            false,
        ),
        ("Swarm.AddrFilters", json!(["/ip4/11.0.0.0/ipcidr/8"]), true),
        ("Swarm.AddrFilters", json!(["/ip4/0.0.0.0/ipcidr/0"]), true),
        (
            "Addresses.Announce",
            json!(["/dns4/a.example/tcp/443/wss"]),
            true,
        ),
        ("Routing.Type", json!("none"), true),
        ("provide.enabled", json!(false), true),
        ("Provide.DHT.Interval", json!("0"), true),
        ("Bitswap.ServerEnabled", json!(false), true),
        ("Internal.NonPublicAddrPublishing", json!(false), true),
        (
            "API.Authorizations",
            json!({"a": {"AuthSecret": "bearer:MARK", "AllowedPaths": ["/"]}}),
            true,
        ),
    ] {
        let result = translated(&[(key, value)]);
        let has_key = |line: &String| line.to_lowercase().starts_with(&key.to_lowercase());

        assert_eq!(
            result.lost_restrictions.iter().any(has_key),
            is_lost,
            "{key}: {result:?}"
        );
        assert!(
            is_lost || result.taken.iter().any(has_key),
            "{key}: {result:?}"
        );
        assert!(!format!("{:?}", (result.remarks, result.lost_restrictions)).contains("MARK"));
    }
}

#[test]
fn defaults_need_no_remark_and_an_unknown_key_gets_one() {
    let usual = translated(&[
        ("Provide.Enabled", json!(true)),
        ("Swarm.ConnMgr", json!({})),
        ("Import.UnixFSPBNodeFieldOrder", json!("links-first")),
    ]);
    assert!(
        usual.remarks.is_empty() && usual.lost_restrictions.is_empty(),
        "{usual:?}"
    );

    let unknown = translated(&[("Swarm.Future", json!(1))]);
    assert_eq!(unknown.remarks, ["Swarm.Future: Kubo 0.43 has no such key"]);
}
