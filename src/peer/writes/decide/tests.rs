//! Tests of what each kind of request does to the claims of a pin.

use std::collections::BTreeSet;

use cluster_api::Existing;
use cluster_types::go::query::Query;
use cluster_types::testing::chance::{Chance, histories};
use cluster_types::testing::samples::peer;
use cluster_types::{Cid, larger_factors, later_expiry};

use cluster_types::PinEdit;

use super::super::request::Guests;
use super::removal::add_successor;
use super::*;

/// A pinset with one CID.
#[derive(Default)]
struct Record(Option<Pin>);

fn pin(query: &str) -> Pin {
    Pin::with_options(
        Cid::default(),
        PinOptions::from_query(&Query::parse(query)).unwrap(),
    )
}

fn ci() -> Party {
    Party::secret("ci")
}

fn upper() -> Party {
    Party::upper_cluster(peer(1))
}

impl Record {
    fn apply(&mut self, party: Party, change: Change) -> Result<Action> {
        self.send(Request::new(Cid::default(), party, change))
    }

    fn send(&mut self, mut request: Request) -> Result<Action> {
        request.authorise(self.0.as_ref())?;
        let facts = Facts {
            existing: self.0.as_ref(),
            updated: None,
            guests: &[],
            may_be_removed: false,
            shards: ShardState::Stored,
            default_factors: (2, 2),
            peername: "a",
            now: Time::now(),
        };
        let (pin, action) = decide(&request, facts)?;
        self.0 = (action != Action::Delete).then(|| wire::pin_pb::decode(&encode(&pin)).unwrap());
        Ok(action)
    }

    fn claim(&mut self, party: Party, query: &str, options: Existing) -> Action {
        self.apply(party, Change::Claim(Box::new(pin(query)), options))
            .unwrap()
    }

    /// Returns the pin's name, its maximum replication factor, and whether it expires.
    fn shown(&self) -> (&str, i64, bool) {
        let options = &self.0.as_ref().unwrap().options;
        (
            &options.name,
            options.replication_factor_max,
            !options.expire_at.is_zero(),
        )
    }

    fn parties(&self) -> Vec<Party> {
        self.0
            .iter()
            .flat_map(Pin::claims)
            .map(|claim| claim.party)
            .collect()
    }
}

#[test]
fn users_replace_or_merge_their_options_and_a_merge_drops_the_expiry() {
    for (options, query, expected) in [
        (Existing::Replace, "", ("", 2, false)),
        (Existing::Merge, "", ("a", 3, false)),
        (Existing::Merge, "name=b", ("b", 3, false)),
        (Existing::Keep, "name=b", ("a", 3, false)),
    ] {
        let mut record = Record::default();
        record.claim(
            Party::users(),
            "name=a&replication=3&expire-in=1h",
            Existing::Replace,
        );
        record.claim(Party::users(), query, options);
        assert_eq!(record.shown(), expected, "{options:?}");
        assert!(!record.0.unwrap().options.has_marks());
    }
}

#[test]
fn no_upload_weakens_a_claim_and_each_keeps_it_until_its_name_is_removed() {
    histories("UPLOAD", 300, |seed| {
        let mut chance = Chance::new(seed);
        let is_guest = chance.one_in(2);
        let mut record = Record::default();
        let mut names = BTreeSet::new();
        let request = |party, change| Request {
            may_remove: is_guest,
            ..Request::new(Cid::default(), party, change)
        };
        let remover = if is_guest {
            Party::token("eva")
        } else {
            Party::users()
        };

        for _ in 0..12 {
            let name = format!("n{}", chance.below(10));
            let expiry = ["", "1h", "9h"][chance.below(3)];
            let factor = ["0", "1", "3", "-1"][chance.below(4)];
            let wanted = pin(&format!(
                "name={name}&expire-in={expiry}&replication={factor}"
            ));
            let options = [Existing::Replace, Existing::Merge, Existing::Keep][chance.below(3)];
            let party = if !is_guest && chance.one_in(3) {
                ci()
            } else {
                remover.clone()
            };

            let before = record.0.clone();
            let mut upload = request(party, Change::Claim(Box::new(wanted), options));
            upload.source = Source::Upload;
            record.send(upload).unwrap();
            names.insert(name);

            let now = &record.0.as_ref().unwrap().options;
            if let Some(Pin { options: old, .. }) = before {
                assert_eq!(later_expiry(now.expire_at, old.expire_at), now.expire_at);
                assert_eq!(larger_factors(now.factors(), old.factors()), now.factors());
            }
        }

        for name in names {
            let has_claim = |pin: &Pin| !pin.claims()[0].is_given_up();
            assert!(record.0.as_ref().is_some_and(has_claim), "before {name}");
            let removal = request(remover.clone(), Change::RemoveName(name));
            record.send(removal).unwrap();
        }
        assert!(record.0.is_none_or(|pin| pin.claims()[0].is_given_up()));
    });
}

#[test]
fn restricted_party_weakens_neither_the_claims_of_others_nor_its_own() {
    for owner in [Party::users(), Party::secret("other"), upper(), ci()] {
        let mut record = Record::default();
        record.claim(owner.clone(), "name=a&replication=3", Existing::Replace);
        record.claim(
            ci(),
            "name=b&replication=1&expire-in=2s&mode=direct",
            Existing::Replace,
        );
        assert_eq!(
            record.shown(),
            (if owner == ci() { "b" } else { "a" }, 3, false),
            "{owner}"
        );
        record
            .apply(
                Party::users(),
                Change::Expire(Time::now().add(Duration::from_hours(1))),
            )
            .unwrap();
        assert_eq!(
            (record.parties(), record.0.unwrap().max_depth),
            (vec![owner], -1)
        );
    }
    assert_eq!(
        Record(Some(pin("")))
            .apply(ci(), Change::Release)
            .unwrap_err()
            .status(),
        403
    );
}

#[test]
fn pin_of_the_users_is_stored_as_before_once_the_other_claims_have_ended() {
    for party in [upper(), Party::mfs(peer(1), 7)] {
        let mut record = Record::default();
        record.claim(
            Party::users(),
            "name=a&meta-k=v&replication=1&expire-in=1h",
            Existing::Replace,
        );
        let before = encode(record.0.as_ref().unwrap());
        assert_eq!(
            record.claim(party.clone(), "", Existing::Merge),
            Action::AllocateClaims { is_required: false }
        );
        assert_eq!(record.shown(), ("a", 2, false));
        record.apply(party, Change::Release).unwrap();
        assert_eq!(encode(&record.0.unwrap()), before);
    }
}

#[test]
fn release_by_the_users_spares_an_upper_cluster_and_a_removal_spares_only_new_links() {
    let mut record = Record::default();
    for party in [Party::users(), ci(), upper()] {
        record.claim(party.clone(), &format!("name={party}"), Existing::Merge);
    }
    record.apply(Party::users(), Change::Release).unwrap();
    assert_eq!(
        (record.parties(), record.shown().0),
        (vec![upper()], upper().to_string().as_str())
    );
    record
        .apply(Party::mfs_link(peer(1)), Change::Join)
        .unwrap();
    record
        .apply(Party::users(), Change::Remove(Guests::Ended))
        .unwrap();
    assert_eq!(record.parties(), [Party::mfs_link(peer(1))]);
    assert_eq!(
        record.apply(Party::users(), Change::Release),
        Err(Error::not_found())
    );
    assert_eq!(
        record.apply(Party::users(), Change::Remove(Guests::Ended)),
        Ok(Action::Delete)
    );
}

#[test]
fn metadata_neither_forges_nor_removes_a_claim() {
    let mut record = Record::default();
    let forged = "meta-pinned-for:token/x=true";
    record.claim(upper(), "", Existing::Merge);
    record.claim(Party::users(), forged, Existing::Replace);
    assert_eq!(record.parties(), [Party::users(), upper()]);
    assert_eq!(
        record
            .apply(ci(), Change::Claim(Box::new(pin(forged)), Existing::Merge))
            .unwrap_err()
            .status(),
        403
    );
    for query in [forged, "remove-meta=pinned-for:user"] {
        let edit = PinEdit::from_query(&Query::parse(query)).unwrap();
        assert_eq!(
            record
                .apply(Party::users(), Change::Edit(edit))
                .unwrap_err()
                .status(),
            400
        );
    }
}

#[test]
fn successor_ends_only_the_claims_that_were_not_renewed() {
    let mut record = Record::default();
    let successor = wire::crdt_pb::node_cid(b"new");
    record.claim(Party::users(), "", Existing::Replace);
    record.claim(ci(), "", Existing::Replace);
    record
        .apply(
            Party::users(),
            Change::Supersede {
                successor,
                keeps_claims: true,
            },
        )
        .unwrap();
    record.claim(ci(), "", Existing::Replace);
    record
        .apply(Party::successor(successor), Change::Succeed)
        .unwrap();
    assert_eq!(record.parties(), [ci()]);
}

#[test]
fn second_replacement_by_the_same_successor_does_not_shorten_the_first() {
    let mut record = Record::default();
    let successor = wire::crdt_pb::node_cid(b"new");
    record.claim(Party::users(), "replication=3", Existing::Replace);
    record
        .apply(
            Party::users(),
            Change::Supersede {
                successor,
                keeps_claims: false,
            },
        )
        .unwrap();
    let mut short = Claim::new(
        Party::successor(successor),
        pin("replication=1&expire-in=1h").options,
    );
    short.supersedes.push(ci());
    let mut claims = record.0.unwrap().claims();
    add_successor(&mut claims, short);
    let shared = claims
        .iter()
        .find(|claim| claim.party == Party::successor(successor))
        .unwrap();
    assert_eq!(
        (shared.factors(), shared.options.expire_at.is_zero()),
        ((3, 3), true)
    );
    assert_eq!(shared.supersedes, [ci()]);
}

#[test]
fn edit_renames_only_the_lead_claim() {
    let mut record = Record::default();
    record.claim(ci(), "name=first", Existing::Replace);
    record.claim(Party::secret("other"), "name=second", Existing::Replace);
    let edit = PinEdit::from_query(&Query::parse("name=edited&expire-in=1h")).unwrap();
    record.apply(Party::users(), Change::Edit(edit)).unwrap();
    assert_eq!(record.shown(), ("edited", 2, true));
    assert_eq!(record.0.unwrap().claims()[1].options.name, "second");
}

#[test]
fn shard_stays_while_an_upload_needs_it() {
    let mut record = Record::default();
    let shard = Pin {
        pin_type: PinType::Shard,
        max_depth: 1,
        ..pin("")
    };
    for n in 0..2 {
        record
            .apply(
                Party::users(),
                Change::ClaimPart(Box::new(shard.clone()), Party::upload(n)),
            )
            .unwrap();
    }
    for (n, expected) in [(0, Action::None), (1, Action::Delete)] {
        record.apply(Party::upload(n), Change::Release).unwrap();
        let seen = Box::new(record.0.clone().unwrap());
        assert_eq!(
            record.apply(Party::users(), Change::RemovePart(seen)),
            Ok(expected)
        );
    }
}

#[test]
fn edit_of_the_expiry_shortens_no_claim_of_an_upper_cluster_or_of_mfs() {
    for party in [upper(), Party::mfs(peer(1), 7)] {
        let mut record = Record::default();
        let soon = Time::now().add(Duration::from_hours(1));
        record.claim(party.clone(), "", Existing::Merge);
        let edit = PinEdit {
            expire_at: Some(soon),
            ..PinEdit::default()
        };
        record.apply(Party::users(), Change::Edit(edit)).unwrap();
        record
            .apply(
                Party::users(),
                Change::Expire(soon.add(Duration::from_hours(1))),
            )
            .unwrap();
        assert_eq!(record.parties(), [party]);
    }
}

#[test]
fn pin_returns_to_its_peers_after_a_claim_on_every_peer() {
    let mut record = Record(Some(Pin {
        allocations: Some(vec![peer(3)]),
        ..pin("replication=1")
    }));
    record.claim(ci(), "replication=-1&expire-in=2s", Existing::Replace);
    let request = Request::new(
        Cid::default(),
        Party::users(),
        Change::Expire(Time::now().add(Duration::from_hours(1))),
    );
    let facts = Facts {
        shards: ShardState::Stored,
        existing: record.0.as_ref(),
        updated: None,
        guests: &[],
        may_be_removed: false,
        default_factors: (2, 2),
        peername: "a",
        now: Time::now(),
    };
    assert_eq!(
        decide(&request, facts).unwrap().0.allocations,
        Some(vec![peer(3)])
    );
}

#[test]
fn sharded_upload_of_a_restricted_party_joins_an_ordinary_pin() {
    let mut record = Record(Some(pin("replication=1")));
    let meta = Pin {
        pin_type: PinType::Meta,
        reference: Some(Cid::default()),
        ..pin("")
    };
    record
        .apply(ci(), Change::Claim(Box::new(meta), Existing::Replace))
        .unwrap();
    assert_eq!(
        (record.parties(), record.0.unwrap().pin_type),
        (vec![Party::users(), ci()], PinType::Data)
    );
}

fn claiming<'a>(
    party: &'a Party,
    options: Existing,
    claims: &'a [Claim],
    existing: Option<&'a Pin>,
) -> claim::Claiming<'a> {
    let shards = ShardState::Stored;
    let default_factors = (2, 2);
    let now = Time::now();
    let facts = Facts {
        existing,
        updated: None,
        guests: &[],
        may_be_removed: false,
        shards,
        default_factors,
        peername: "a",
        now,
    };
    claim::Claiming {
        party,
        options,
        source: Source::Network,
        may_remove: false,
        claims,
        facts,
    }
}

/// Returns a pin that one party needs.
fn held_by(party: Party, mut pin: Pin) -> Pin {
    pin.set_claims(vec![Claim::new(party, pin.options.clone())]);
    pin
}

#[test]
fn options_of_a_claim_depend_on_the_party_and_on_how_they_combine() {
    for (party, options, may_remove, expected) in [
        (Party::users(), Existing::Replace, false, ("", 1)),
        (Party::users(), Existing::Merge, false, ("a", 1)),
        (Party::users(), Existing::Keep, false, ("a", 3)),
        (ci(), Existing::Replace, false, ("a", 3)),
        (ci(), Existing::Replace, true, ("a", 1)),
    ] {
        let existing = held_by(party.clone(), pin("name=a&replication=3"));
        let claims = existing.claims();
        let claiming = claim::Claiming {
            may_remove,
            ..claiming(&party, options, &claims, Some(&existing))
        };
        let found = claim::with_options(claiming, pin("replication=1"))
            .unwrap()
            .options;
        assert_eq!(
            (&found.name[..], found.replication_factor_max),
            expected,
            "{party} {options:?}"
        );
    }
}

#[test]
fn sharded_pin_serves_a_claim_only_while_its_shards_can_be_relied_on() {
    use ShardState::{Incomplete, Stored, Unavailable};
    let meta = Pin {
        pin_type: PinType::Meta,
        max_depth: 0,
        reference: Some(Cid::default()),
        ..pin("")
    };
    let existing = held_by(Party::secret("other"), meta);
    for (party, shards, source, expected) in [
        (Party::users(), Stored, Source::Upload, Some(PinType::Meta)),
        (
            Party::users(),
            Unavailable,
            Source::Network,
            Some(PinType::Meta),
        ),
        (
            Party::users(),
            Unavailable,
            Source::Upload,
            Some(PinType::Data),
        ),
        (
            Party::users(),
            Incomplete,
            Source::Network,
            Some(PinType::Data),
        ),
        (ci(), Stored, Source::Upload, Some(PinType::Meta)),
        (ci(), Unavailable, Source::Upload, None),
    ] {
        let claims = existing.claims();
        let base = claiming(&party, Existing::Replace, &claims, Some(&existing));
        let shaped = claim::shape(
            claim::Claiming {
                source,
                facts: Facts {
                    shards,
                    ..base.facts
                },
                ..base
            },
            pin(""),
        );
        assert_eq!(
            shaped.ok().map(|pin| pin.pin_type),
            expected,
            "{party} {shards:?} {source:?}"
        );
    }
}

#[test]
fn allocation_is_required_only_for_a_new_pin_or_a_request_about_replication() {
    let users = Party::users();
    let existing = pin("replication=2");
    let allocate = |is_required| Action::Allocate { is_required };
    for (is_new, options, query, peers, is_placed, expected) in [
        (
            true,
            Existing::Merge,
            "replication=2",
            None,
            false,
            allocate(true),
        ),
        (
            true,
            Existing::Merge,
            "replication=2",
            Some(vec![peer(1)]),
            false,
            Action::Write,
        ),
        (
            true,
            Existing::Merge,
            "replication=-1",
            None,
            true,
            Action::Write,
        ),
        (
            false,
            Existing::Merge,
            "replication=2",
            None,
            false,
            allocate(false),
        ),
        (
            false,
            Existing::Merge,
            "replication=2",
            None,
            true,
            allocate(true),
        ),
        (
            false,
            Existing::Replace,
            "replication=2",
            None,
            false,
            allocate(true),
        ),
    ] {
        let claiming = claiming(&users, options, &[], (!is_new).then_some(&existing));
        let mut wanted = Pin {
            allocations: peers,
            ..pin(query)
        };
        let factors = wanted.options.factors();
        assert_eq!(
            claim::allocation(claiming, &mut wanted, factors, is_placed),
            expected,
            "{options:?} {query}"
        );
    }
}

#[test]
fn marks_that_are_posted_back_are_ignored_and_similar_keys_are_kept() {
    let mut record = Record::default();
    record.claim(
        Party::users(),
        "meta-pinned-review=soon&meta-pinned-for:ann=1&expire-in=1h",
        Existing::Replace,
    );
    record.claim(ci(), "", Existing::Replace);
    let shown = record.0.clone().unwrap();
    record
        .apply(
            ci(),
            Change::Claim(Box::new(shown.clone()), Existing::Replace),
        )
        .unwrap();
    assert_eq!(record.parties(), [Party::users(), ci()]);
    let metadata = shown.claims().remove(0).options.metadata.unwrap();
    assert_eq!(metadata.into_values().collect::<Vec<_>>(), ["1", "soon"]);
}

#[test]
fn restore_activates_a_pending_version_that_the_archive_has_as_active() {
    let party = |is_active| {
        let mut version = VersionClaim::default();
        version.name = "site".into();
        version.is_active = is_active;
        version.party(&Cid::default())
    };
    let mut record = Record::default();
    let mut archived = pin("");
    record.claim(party(false), "", Existing::Replace);
    archived.set_claims(vec![Claim::new(party(true), PinOptions::default())]);
    record
        .apply(Party::users(), Change::Restore(Box::new(archived)))
        .unwrap();
    assert_eq!(record.parties(), [party(true)]);
}

#[test]
fn token_with_the_scope_own_cannot_test_for_the_mark_of_another_party() {
    let existing = held_by(Party::secret("other"), pin(""));
    for existing in [None, Some(&existing)] {
        let guess = Request::claim(
            ci(),
            pin("meta-pinned-for:secret/other=true"),
            Existing::Replace,
        );
        let mut request = Request {
            may_remove: true,
            ..guess
        };
        assert_eq!(request.authorise(existing).unwrap_err().status(), 403);
    }
}

#[test]
fn update_inherits_only_an_expiry_that_has_not_passed() {
    let old = pin("replication=1&expire-in=2h");
    for (hours_later, expected) in [(1, old.options.expire_at), (3, Time::ZERO)] {
        for options in [Existing::Replace, Existing::Merge] {
            let facts = Facts {
                existing: None,
                updated: Some(&old),
                guests: &[],
                may_be_removed: false,
                shards: ShardState::Stored,
                default_factors: (2, 2),
                peername: "a",
                now: Time::now().add(Duration::from_hours(hours_later)),
            };
            let request = Request::claim(Party::users(), pin(""), options);
            let (new, _) = decide(&request, facts).unwrap();
            assert_eq!(new.options.expire_at, expected);
        }
    }
}
