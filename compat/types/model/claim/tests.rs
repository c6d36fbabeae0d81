//! Tests of how claims are stored in a pin.

use std::collections::BTreeMap;

use super::*;
use crate::go::query::Query;
use crate::model::Cid;
use crate::testing::chance::Chance;
use crate::testing::samples::peer;

fn options(query: &str) -> PinOptions {
    PinOptions::from_query(&Query::parse(query)).unwrap()
}

fn pin_of(claims: &[Claim]) -> Pin {
    let mut pin = Pin::new(Cid::default());
    pin.set_claims(claims.to_vec());
    pin
}

#[test]
fn pin_has_the_highest_replication_and_the_latest_expiry_of_its_claims() {
    let ci = Claim::new(
        Party::secret("ci"),
        options("name=b&replication=3&expire-at=2090-01-01T00:00:00Z"),
    );
    let users = Claim::new(
        Party::users(),
        options("name=a&meta-k=v&replication-min=1&replication-max=4"),
    );
    let pin = pin_of(&[ci.clone(), users.clone()]);
    assert_eq!(
        (pin.options.factors(), pin.options.name.as_str()),
        ((3, 4), "a")
    );
    assert!(pin.options.expire_at.is_zero());
    assert_eq!(
        pin_of(&pin.claims()[1..]).options.expire_at,
        ci.options.expire_at
    );
    let alone = pin_of(&pin.claims()[..1]);
    assert_eq!(
        alone.options.to_query().encode(),
        users.options.to_query().encode()
    );
}

#[test]
fn marks_of_the_last_release_are_claims_and_only_the_users_expire() {
    let marks = format!(
        "meta-pinned-for:user=true&meta-pinned-for:cluster/{}=true",
        peer(1)
    );
    let pin = Pin::with_options(
        Cid::default(),
        options(&format!("{marks}&replication=2&expire-in=1h")),
    );
    let [users, upper] = &pin.claims()[..] else {
        panic!("{:?}", pin.claims())
    };
    assert_eq!(
        (&users.party, &upper.party),
        (&Party::users(), &Party::upper_cluster(peer(1)))
    );
    assert_eq!(
        (users.options.expire_at, upper.options.expire_at),
        (pin.options.expire_at, Time::ZERO)
    );
}

#[test]
fn edit_by_a_peer_that_does_not_know_claims_changes_the_lead_claim() {
    let claim = |party| Claim::new(party, options("replication=2"));
    let mut pin = pin_of(&[claim(Party::secret("ci")), claim(Party::users())]);
    pin.options.set_factors((3, 3));
    assert_eq!(
        pin.claims().iter().map(Claim::factors).collect::<Vec<_>>(),
        [(3, 3), (2, 2)]
    );
}

#[test]
fn random_claims_survive_a_round_trip_and_any_mark_can_be_read() {
    let mut chance = Chance::new(52);
    let texts = [
        "",
        "true",
        "{}",
        "{\"name\":null}",
        "{\"expires\":9223372036854775807}",
        "a/é\"",
        "[1]",
    ];
    for _ in 0..2000 {
        let mut claims = Vec::new();
        for party in [
            Party::secret("a/b"),
            Party::users(),
            Party::upper_cluster(peer(1)),
            Party::upload(1),
        ] {
            let mut claim = Claim::new(party, PinOptions::default());
            claim
                .options
                .set_factors([(-1, -1), (1, 3), (2, 2)][chance.below(3)]);
            claim.options.expire_at =
                [Time::ZERO, Time::from_unix(9, 0), Time::from_unix(7, 0)][chance.below(3)];
            claim.options.mode = chance.pick(&[PinMode::Direct, PinMode::Recursive]);
            let origin = format!("origins=/dns4/n{}/p2p/{}", chance.below(3), peer(1));
            claim.options.origins = options(&origin).origins.filter(|_| chance.one_in(2));
            claim.options.name = texts[chance.below(texts.len())].to_owned();
            claim.options.metadata =
                Some([("k".to_owned(), texts[chance.below(texts.len())].to_owned())].into());
            if claims.is_empty() || chance.below(2) == 0 {
                claims.push(claim);
            }
        }
        let mut pin = pin_of(&claims);
        let read = pin.claims();
        assert_eq!(read.len(), claims.len());
        assert!(
            claims
                .iter()
                .all(|claim| read.iter().any(|other| other.is_same(claim))),
            "{claims:?} {read:?}"
        );
        for value in pin
            .options
            .metadata
            .iter_mut()
            .flat_map(BTreeMap::values_mut)
        {
            *value = texts[chance.below(texts.len())].to_owned();
        }
        assert_eq!(pin_of(&pin.claims()).claims().len(), claims.len());
    }
}

/// Returns a pin as an earlier release has stored it.
fn stored(query: &str, marks: &[(&str, &str)]) -> Pin {
    let mut pin = Pin::with_options(Cid::default(), options(query));
    let marks = marks
        .iter()
        .map(|(party, value)| (format!("{CLAIM_PREFIX}{party}"), (*value).to_owned()));
    pin.options.metadata.get_or_insert_default().extend(marks);
    pin
}

#[test]
fn claims_of_earlier_releases_mean_the_same_before_and_after_a_rewrite() {
    let users = format!(
        r#"{{"min":2,"max":2,"peers":["{}","{}"]}}"#,
        peer(1),
        peer(2)
    );
    let token = r#"{"min":-1,"max":-1,"expires":4000000000,"name":"hers","since":9}"#;
    let everywhere = stored(
        "name=mine&replication=-1",
        &[("user", &users), ("token/a", token)],
    );
    let small = r#"{"min":1,"max":1}"#;
    let with_mfs = stored(
        "name=mine&replication=3",
        &[("user", small), ("mfs/d/1", "alpha")],
    );
    let direct = stored(
        "name=hers&replication=2&mode=direct",
        &[("token/a", "true")],
    );

    for (pin, expected) in [
        (
            everywhere,
            vec![("mine", (2, 2), 2, false), ("hers", (-1, -1), 0, false)],
        ),
        (
            with_mfs,
            vec![("mine", (1, 1), 0, false), ("mfs/alpha", (3, 3), 0, false)],
        ),
        (direct, vec![("hers", (2, 2), 0, true)]),
    ] {
        let rewritten = pin.with_only(pin.claims());
        assert_eq!(rewritten.options.factors(), pin.options.factors());

        for claims in [pin.claims(), rewritten.claims()] {
            let found: Vec<_> = claims
                .iter()
                .map(|claim| {
                    (
                        &claim.options.name[..],
                        claim.factors(),
                        claim.peers.len(),
                        claim.is_direct(),
                    )
                })
                .collect();
            assert_eq!(found, expected);
        }
    }
}

#[test]
fn pin_for_every_peer_has_the_minimum_that_another_claim_names() {
    let everywhere = Claim::new(Party::secret("ci"), options("replication=-1"));
    let two = Claim::new(
        Party::users(),
        options("replication-min=2&replication-max=3"),
    );

    assert_eq!(
        pin_of(std::slice::from_ref(&everywhere)).min_replicas(),
        None
    );
    assert_eq!(pin_of(&[everywhere, two]).min_replicas(), Some(2));
}

fn guest(query: &str) -> Claim {
    let mut claim = Claim::new(Party::from("token/a".to_owned()), options(query));
    claim.is_guest = true;
    claim
}

#[test]
fn upload_is_not_copied_to_the_pin_of_another_cid() {
    let mut claim = guest("replication=1");
    claim.has_uploaded = true;
    let pin = pin_of(&[claim]);
    let copy = Pin {
        cid: crate::model::parse_cid("bafkqaaa").unwrap(),
        ..pin.clone()
    };

    assert!(pin.claims()[0].has_uploaded);
    assert!(!copy.claims()[0].has_uploaded);
}

#[test]
fn root_of_mfs_keeps_its_name_and_gets_nothing_from_a_guest() {
    let root = stored("name=mfs/alpha&replication=1", &[("mfs/d/1", "alpha")]);
    let origin = format!("/ip4/192.0.2.1/tcp/1/p2p/{}", peer(1));
    let hers = guest(&format!(
        "name=hers&meta-k=v&replication=3&origins={origin}"
    ));

    let shared = pin_of(&[root.claims(), vec![hers.clone()]].concat());
    let claims = shared.claims();

    assert_eq!(shared.options.name, "mfs/alpha");
    assert!(claims[1].is_same(&hers));
    let left = pin_of(&claims[..1]).options;
    assert_eq!(left.factors(), (1, 1));
    assert_eq!(left.metadata, root.options.metadata);
    assert_eq!(left.origins.unwrap_or_default(), []);
}

#[test]
fn factor_that_an_earlier_release_has_cut_is_not_taken_for_that_of_the_users() {
    let marks = [
        ("user", r#"{"min":1,"max":3}"#),
        ("token/a", r#"{"min":1,"max":4294967296,"name":""}"#),
    ];

    let pin = stored("replication-min=1", &marks);

    assert_eq!(pin.claims()[0].factors(), (1, 3));
}
