//! Tests the restore of folders: by their names, with their history, and beside others.

use cluster_types::{
    Claim, FolderHold, LINEAGE_KEY, Lineage, Party, PinOptions, PublishedName, Title, VersionClaim,
};

use super::*;
use crate::relocation::name_of;

/// Returns an active version of the folder with the ID `papers`. Its stamp is also its content.
fn version(world: &World, born: u64, stamp: u64, title: Option<&str>) -> Pin {
    let mut lineage = Lineage::default();
    lineage.stamp = stamp;
    lineage.is_change = true;
    lineage.born = Some(born);
    lineage.title = title.map(|name| Title {
        stamp,
        name: name.to_owned(),
    });
    let options = PinOptions {
        metadata: Some([(LINEAGE_KEY.to_owned(), lineage.to_text())].into()),
        ..PinOptions::default()
    };

    let mut claim = VersionClaim::default();
    claim.name = "papers".into();
    claim.number = stamp - born + 1;
    claim.id = stamp;
    claim.stamp = stamp;
    claim.keep = 100;
    claim.is_active = true;

    let mut pin = Pin::new(world.file(stamp as u32));
    let hold = FolderHold::Version(stamp).party("papers");
    let claims = [claim.party(&pin.cid), hold].map(|party| Claim::new(party, options.clone()));
    pin.set_claims(claims.into());
    pin
}

fn journal(world: &World) -> Pin {
    let mut pin = Pin::new(world.file(0));
    let party = FolderHold::Journal(7).party("papers");
    pin.set_claims(vec![Claim::new(party, PinOptions::default())]);
    pin
}

/// Returns a cluster that has archived a folder with two versions and a journal.
async fn archived(title: Option<&str>) -> World {
    let world = World::new();
    let first = version(&world, 10, 10, None);
    let second = version(&world, 10, 11, title);
    world.pins.replace(vec![first, second, journal(&world)]);
    world.create().await.unwrap();
    world
}

async fn restore(world: &World, terms: &[&str]) -> crate::Result<()> {
    let terms = terms.iter().map(|term| (*term).to_owned()).collect();
    assert_eq!(
        world
            .restore_named("latest", terms, true)
            .await?
            .failed_pins,
        0
    );
    Ok(())
}

/// Lists the name and the number of versions of each folder.
fn folders(world: &World) -> Vec<(String, usize)> {
    let folders = PublishedName::from_pins(&world.pins.borrow());
    let described = |folder: &PublishedName| (name_of(folder).to_owned(), folder.versions.len());
    folders.iter().map(described).collect()
}

fn has_claim(world: &World, party: &Party) -> bool {
    let pins = world.pins.borrow();
    let mut claims = pins.iter().flat_map(Pin::claims);
    claims.any(|claim| claim.party == *party)
}

#[tokio::test]
async fn renamed_folder_is_selected_by_its_name_with_its_journal() {
    let new = archived(Some("Mu\u{308}nchen")).await.successor();
    assert!(restore(&new, &["papers"]).await.is_err());

    restore(&new, &["M\u{fc}nchen"]).await.unwrap();
    assert_eq!(folders(&new), [("Mu\u{308}nchen".to_owned(), 2)]);
    assert!(has_claim(&new, &FolderHold::Journal(7).party("papers")));
}

#[tokio::test]
async fn folder_is_restored_beside_an_unrelated_one_with_its_id() {
    for (title, name) in [(None, "papers-restored"), (Some("Old"), "Old-restored")] {
        let new = archived(title).await.successor();
        new.pins.replace(vec![version(&new, 20, 25, None)]);

        for _ in 0..2 {
            restore(&new, &[]).await.unwrap();
            let expected = [("papers".to_owned(), 1), (name.to_owned(), 2)];
            assert_eq!(folders(&new), expected);
            assert!(!has_claim(&new, &FolderHold::Journal(7).party("papers")));
        }
    }
}

#[tokio::test]
async fn folder_that_has_moved_on_gets_its_earlier_versions_back() {
    let new = archived(None).await.successor();
    new.pins.replace(vec![version(&new, 10, 25, None)]);

    restore(&new, &[]).await.unwrap();
    assert_eq!(folders(&new), [("papers".to_owned(), 3)]);
}

#[tokio::test]
async fn old_version_alone_is_kept_for_the_users() {
    let old = archived(None).await;
    let new = old.successor();

    new.restore("latest", &[old.file(10)]).await.unwrap();
    assert!(folders(&new).is_empty());
    assert!(has_claim(&new, &Party::users()));
}
