//! Tests of how claims and records become removed folders.

use cluster_types::go::time::Time;
use cluster_types::{
    Cid, Claim, FolderHold, LINEAGE_KEY, Lineage, Pin, PinOptions, PublishedName, RemovedPin,
    Title, VersionClaim,
};
use folders::{Folder, expiry_of_day};

use super::folder::{Relation, TrashedFolder, exact_time, pins_of, wrapped};
use super::logged::LoggedFolders;

/// Returns the stamp of a second, counted from some day in 2027.
const fn at(second: u64) -> u64 {
    (1_800_000_000 + second) * 1_000_000
}

fn cid_of(content: &str) -> Cid {
    wire::crdt_pb::node_cid(content.as_bytes())
}

fn pin_with(content: &str, claims: Vec<Claim>) -> Pin {
    let mut pin = Pin::new(cid_of(content));
    pin.set_claims(claims);
    pin
}

/// Returns the claim of a site's version that was published at a second.
fn published(id: &str, number: u64, second: u64, content: &str) -> Claim {
    let mut version = VersionClaim::default();
    id.clone_into(&mut version.name);
    version.number = number;
    version.id = at(second);
    version.stamp = at(second);
    version.keep = 5;
    version.is_active = true;

    let options = PinOptions {
        name: format!("{id}@{number}"),
        ..PinOptions::default()
    };
    Claim::new(version.party(&cid_of(content)), options)
}

/// Like [`published`], for a change that builds on the versions of some seconds.
fn changed(id: &str, number: u64, second: u64, content: &str, parents: &[u64]) -> Claim {
    let mut lineage = Lineage::default();
    lineage.number = number;
    lineage.stamp = at(second);
    lineage.is_change = true;
    lineage.parents = parents.iter().copied().map(at).collect();

    let mut claim = published(id, number, second, content);
    claim.options.metadata = Some([(LINEAGE_KEY.to_owned(), lineage.to_text())].into());
    claim
}

fn live(pins: &[Pin]) -> PublishedName {
    PublishedName::from_pins(pins).remove(0)
}

fn removed(id: &str, pins: &[Pin], second: u64) -> TrashedFolder {
    let pins = wrapped(&pins_of(id, pins), at(second));
    TrashedFolder::all_in(&pins, exact_time(at(second))).remove(0)
}

fn papers() -> Vec<Pin> {
    let first = |id| changed(id, 1, 1, "empty", &[]);
    vec![
        pin_with("empty", vec![first("papers"), first("letters")]),
        pin_with("a", vec![changed("papers", 2, 2, "a", &[1])]),
    ]
}

#[test]
fn removed_folder_returns_under_another_name_with_only_its_own_claims() {
    let day = at(0) / 86_400_000_000 - 3;
    let options = PinOptions {
        expire_at: expiry_of_day(day),
        ..PinOptions::default()
    };
    let journal = Claim::new(FolderHold::Journal(day).party("papers"), options);
    let mut pins = papers();
    pins.push(pin_with("journal", vec![journal]));

    let in_trash = wrapped(&pins_of("papers", &pins), at(9));
    assert_eq!(PublishedName::from_pins(&in_trash), []);
    assert_eq!(
        in_trash[1].options.expire_at,
        exact_time(at(9 + 30 * 86_400))
    );
    assert_eq!(in_trash[2].options.expire_at, expiry_of_day(day));

    let title = Title {
        stamp: at(10),
        name: "Old papers".to_owned(),
    };
    let back = removed("papers", &pins, 9).pins_under("other", Some(&title));
    assert_eq!(PublishedName::from_pins(&back).len(), 1);
    assert_eq!(Folder::of("other", &back).name(), "Old papers");
    assert_eq!(live(&back).current.unwrap().cid, cid_of("a"));
    assert_eq!(back[1].options.name, "Old papers@2");
    assert_eq!(back[1].options.expire_at, Time::ZERO);
    assert_eq!(back[2].options.expire_at, expiry_of_day(day));
    assert_eq!(pins_of("other", &back).len(), 3);
}

#[test]
fn concurrent_change_continues_a_removed_folder_unless_it_was_created_anew() {
    let folder = removed("papers", &papers(), 9);
    let change = pin_with("b", vec![changed("papers", 3, 8, "b", &[2])]);
    let anew = pin_with("c", vec![changed("papers", 1, 10, "c", &[])]);
    let relation = |pins: &[&Pin]| {
        let pins: Vec<Pin> = pins.iter().copied().cloned().collect();
        folder.relation_to(&live(&pins))
    };

    assert_eq!(relation(&[&change]), Relation::Continued);
    assert_eq!(relation(&[&papers()[1]]), Relation::Overlapping);
    assert_eq!(relation(&[&anew]), Relation::Unrelated);
    assert_eq!(relation(&[&change, &anew]), Relation::Unrelated);
}

/// Returns the ID and the version numbers of each removed folder in a log.
fn logged(records: &[(Pin, u64)], pinned: &[PublishedName]) -> Vec<(String, Vec<u64>)> {
    let record_of =
        |(pin, second): &(Pin, u64)| RemovedPin::new(pin.clone(), exact_time(at(*second)));
    let records: Vec<RemovedPin> = records.iter().map(record_of).collect();

    let describe = |folder: TrashedFolder| {
        let numbers = folder.published.versions.iter().map(|it| it.version);
        (folder.id().to_owned(), numbers.collect())
    };
    let folders = LoggedFolders::new(&records, pinned).removed(exact_time(at(1000)));
    folders.into_iter().map(describe).collect()
}

#[test]
fn logged_folders_that_share_a_pin_are_told_apart() {
    let [empty, second] = papers().try_into().unwrap();
    let anew = live(&[pin_with("c", vec![changed("papers", 1, 300, "c", &[])])]);

    assert_eq!(
        logged(&[(empty, 200), (second, 100)], &[anew]),
        [("letters".into(), vec![1]), ("papers".into(), vec![2, 1])]
    );
}

#[test]
fn versions_that_a_site_has_dropped_are_no_removed_folder() {
    let version = |number, content| {
        pin_with(
            content,
            vec![published("site", number, number * 100, content)],
        )
    };
    let dropped = (version(1, "a"), 210);

    let site = live(&[version(3, "c")]);
    assert_eq!(logged(std::slice::from_ref(&dropped), &[site]), []);

    let all = [(version(3, "c"), 400), (version(2, "b"), 400), dropped];
    assert_eq!(logged(&all, &[]), [("site".into(), vec![3, 2])]);
}
