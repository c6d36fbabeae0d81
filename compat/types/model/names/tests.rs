//! Tests of the rules by which claims determine a name.

use super::VersionState::{Current, Pending, Previous, Releasing, Superseded};
use super::*;
use crate::model::{Claim, Party, PinOptions, check_published_name};

fn cid(n: u8) -> Cid {
    Cid::new_v1(0x55, multihash::Multihash::wrap(0x12, &[n; 32]).unwrap())
}

fn claim(number: u64, stamp: u64, is_active: bool) -> VersionClaim {
    VersionClaim {
        name: "docs".into(),
        number,
        id: 0xa00 + number,
        keep: 3,
        stamp,
        is_active,
    }
}

fn pin(content: u8, claims: &[VersionClaim]) -> Pin {
    let mut pin = Pin::new(cid(content));
    pin.set_claims(
        claims
            .iter()
            .map(|one| Claim::new(one.party(&pin.cid), PinOptions::default()))
            .collect(),
    );
    pin
}

/// Returns the name that has a pin for each `(number, stamp, is_active)`.
fn name(claims: &[(u8, u64, bool)]) -> PublishedName {
    let pins: Vec<Pin> = claims
        .iter()
        .map(|&(n, stamp, is_active)| pin(n, &[claim(n.into(), stamp, is_active)]))
        .collect();
    PublishedName::from_pins(&pins).remove(0)
}

fn states(name: &PublishedName) -> Vec<VersionState> {
    name.versions
        .iter()
        .rev()
        .map(|version| version.state)
        .collect()
}

#[test]
fn latest_active_request_is_current_and_a_version_that_never_was_is_released_first() {
    let name = name(&[
        (1, 1, true),
        (2, 2, true),
        (3, 3, false),
        (4, 4, true),
        (5, 5, false),
    ]);
    assert_eq!(
        states(&name),
        [Previous, Previous, Releasing, Current, Pending]
    );
    let awaited: Vec<u64> = name
        .versions
        .iter()
        .filter_map(|one| Some(one.awaited()?.number))
        .collect();
    assert_eq!(awaited, [5]);
    assert_eq!(name.previous().unwrap().version, 2);
}

#[test]
fn rollback_takes_effect_when_it_is_active_and_overrides_an_earlier_pending_version() {
    let before = [(1, 1, true), (2, 2, true), (3, 3, false)];
    assert_eq!(
        states(&name(&[&before[..], &[(1, 4, false)]].concat())),
        [Pending, Current, Pending]
    );
    assert_eq!(
        states(&name(&[&before[..], &[(1, 4, true)]].concat())),
        [Current, Previous, Superseded]
    );
}

#[test]
fn default_rollback_goes_further_back_and_skips_a_version_that_was_rolled_back() {
    let previous =
        |claims: &[(u8, u64, bool)]| name(claims).previous().map(|version| version.version);
    assert_eq!(
        previous(&[(1, 1, true), (2, 4, true), (3, 3, true)]),
        Some(1)
    );
    assert_eq!(
        previous(&[(1, 3, true), (2, 2, true), (3, 4, true)]),
        Some(1)
    );
    assert_eq!(previous(&[(1, 3, true), (2, 2, true)]), None);
}

#[test]
fn rollback_that_never_took_effect_does_not_displace_the_version_that_was_current() {
    let with_keep = |keep: u32| {
        let last = VersionClaim {
            keep,
            ..claim(3, 4, true)
        };
        let pins = [
            pin(1, &[claim(1, 1, true), claim(1, 3, false)]),
            pin(2, &[claim(2, 2, true)]),
            pin(3, &[last]),
        ];
        PublishedName::from_pins(&pins).remove(0)
    };
    assert_eq!(states(&with_keep(2)), [Releasing, Previous, Current]);
    assert_eq!(with_keep(3).previous().unwrap().version, 2);
}

#[test]
fn unchanged_content_that_is_published_again_displaces_no_other_version() {
    let repeated = |n: u64| pin(2, &(2..=n).map(|n| claim(n, n, true)).collect::<Vec<_>>());
    let name = PublishedName::from_pins(&[pin(1, &[claim(1, 1, true)]), repeated(4)]).remove(0);
    assert_eq!(states(&name), [Previous, Releasing, Previous, Current]);
    assert_eq!(name.previous().unwrap().version, 1);
    assert_eq!(
        PublishedName::from_pins(&[repeated(3)])[0]
            .previous()
            .unwrap()
            .version,
        2
    );
}

#[test]
fn concurrent_versions_have_one_winner_in_any_order_and_are_chosen_by_id() {
    let mut pins = [
        pin(1, &[claim(1, 7, true)]),
        pin(
            2,
            &[VersionClaim {
                id: 0xbbb,
                ..claim(1, 7, true)
            }],
        ),
    ];
    let name = PublishedName::from_pins(&pins).remove(0);
    pins.reverse();
    assert_eq!(PublishedName::from_pins(&pins), std::slice::from_ref(&name));
    assert!(name.version("1").unwrap_err().message.contains("bbb, a01"));
    assert_eq!(name.version("a01").unwrap().cid, cid(1));
    assert_eq!(name.version(&cid(2).to_string()).unwrap().id, "bbb");
    assert!(name.version("").is_err());
}

#[test]
fn restored_version_is_pending_unless_a_later_one_is_current() {
    let mut restored = pin(1, &[claim(1, 1, true)]);
    restored.deactivate_versions();
    assert_eq!(
        states(&PublishedName::from_pins(std::slice::from_ref(&restored))[0]),
        [Pending]
    );
    let pins = [restored, pin(2, &[claim(2, 2, true)])];
    assert_eq!(
        states(&PublishedName::from_pins(&pins)[0]),
        [Superseded, Current]
    );
}

#[test]
fn mark_that_is_copied_to_another_pin_or_damaged_is_not_a_version() {
    let original = pin(1, &[claim(1, 1, true)]);
    assert!(
        original.has_versions()
            && !Pin {
                cid: cid(2),
                ..original
            }
            .has_versions()
    );
    let text = claim(12, 34, true).party(&cid(1)).to_string();
    for at in 0..=text.len() {
        for (inserted, n_removed) in [
            ("/", 0),
            ("+", 0),
            ("0", 0),
            ("é", 1),
            ("", 1),
            ("", text.len()),
        ] {
            let rest = text.get(at + n_removed..).unwrap_or_default();
            let party = Party::from(format!("{}{inserted}{rest}", &text[..at]));
            assert!(
                VersionClaim::of(&party, &cid(1)).is_none_or(|read| read.party(&cid(1)) == party)
            );
        }
    }
    assert_eq!(
        VersionClaim::of(&Party::from(text), &cid(1)),
        Some(claim(12, 34, true))
    );
}

#[test]
fn names_that_need_quoting_or_are_cids_are_rejected() {
    for name in ["docs", "2026", "www.example.org", "a_b-c", &"a".repeat(63)] {
        assert_eq!(check_published_name(name), Ok(()));
    }
    let cid = "bafkreiardpf2hbld7fyvfdcq2gqfdgg4jffzwwaur5ht3uubb57ueqra4m";
    for name in [
        "",
        "..",
        "-x",
        "Docs",
        "a/b",
        "a,b",
        "a\nb",
        "ü",
        &"a".repeat(64),
        cid,
    ] {
        assert!(check_published_name(name).is_err(), "{name}");
    }
}
