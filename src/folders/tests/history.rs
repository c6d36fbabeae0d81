//! Tests what a folder keeps as it ages.

use cluster_types::testing::chance::Chance;
use cluster_types::{FolderMoment, PathState};

use super::world::{MINUTE, Side};
use super::*;
use crate::folder::time_of;
use crate::packs::DAY;
use crate::{FolderPath, Host as _, Progress};

fn path(text: &str) -> FolderPath {
    FolderPath::parse(text).unwrap()
}

/// Overwrites `log.txt` several times a day.
async fn live(side: &Side, n_days: usize) {
    for n in 0..n_days * 4 {
        side.wait(DAY / 4);
        side.change(vec![put(1000 + n, "log.txt")]).await.unwrap();
        side.settle().await;
        side.collect();
    }
}

/// Returns a folder that had `notes/brief.txt` for ten minutes, and a time among those.
async fn with_brief_file() -> (Side, FolderMoment) {
    let side = Side::new();
    side.change(vec![put(1, "notes/kept.txt")]).await.unwrap();
    side.wait(MINUTE);
    side.change(vec![put(2, "notes/brief.txt")]).await.unwrap();
    side.wait(5 * MINUTE);
    let moment = FolderMoment::Time(time_of(side.now()));

    side.wait(MINUTE);
    side.change(vec![put(3, "other.txt")]).await.unwrap();
    side.wait(4 * MINUTE);
    side.change(vec![remove("notes/brief.txt")]).await.unwrap();
    (side, moment)
}

#[tokio::test]
async fn file_of_ten_minutes_is_kept_for_thirty_days() {
    let (side, moment) = with_brief_file().await;
    let brief = path("notes/brief.txt");

    live(&side, 30).await;

    let listed = side.job().history(&brief).await.unwrap();
    assert_eq!(listed.len(), 1);
    assert_eq!(listed[0].state, PathState::Removed);
    for moment in [moment, FolderMoment::Version(listed[0].number)] {
        assert_eq!(
            side.job().at(&brief, moment).await.unwrap().cid,
            file(2).cid
        );
    }
    assert_eq!(
        side.job().history(&path("log.txt")).await.unwrap().len(),
        120
    );
    assert!(side.folder().versions.len() < 45);

    live(&side, 3).await;
    assert!(side.job().history(&brief).await.unwrap().is_empty());
    assert!(side.all_pins().len() < 80);
}

#[tokio::test]
async fn purged_path_is_in_no_version_and_no_pack() {
    let (side, _) = with_brief_file().await;
    live(&side, 5).await;
    let n_versions = side.folder().versions.len();

    while side.job().purge(&path("notes"), side.now()).await.unwrap() == Progress::Waiting {}

    for pin in side.all_pins() {
        let files = files_of(&side.editor(), pin.cid).await;
        assert!(
            files.keys().all(|path| !path.contains("notes")),
            "{files:?}"
        );
    }
    assert_eq!(side.folder().versions.len(), n_versions);
    assert_eq!(
        side.job().history(&path("log.txt")).await.unwrap().len(),
        20
    );
}

#[tokio::test]
async fn explicit_number_of_versions_wins_over_their_age() {
    let (side, _) = with_brief_file().await;
    let mut request = side.request(vec![put(4, "other.txt")]);
    request.keep = Some(2);
    side.job().apply(&[request]).await.remove(0).unwrap();

    live(&side, 1).await;

    assert_eq!(side.all_pins().len(), 2);
    assert_eq!(side.name().unwrap().keep, 2);
}

/// Makes a seeded series of changes. Returns each version's number, time and files.
async fn change_at_random(side: &Side, seed: u64) -> Vec<(u64, FolderMoment, Files)> {
    let mut chance = Chance::new(seed);
    let mut states = Vec::new();
    for n in 0..60 {
        let directory = chance.pick(&["a", "a/b", "c"]);
        let name = format!("{directory}/{}", chance.below(6));
        let change = match chance.below(12) {
            0 => remove(directory),
            1..4 => remove(&name),
            // Some files go back to an earlier content.
            4..7 => put(chance.below(2), &name),
            _ => put(n, &name),
        };
        let Ok(applied) = side.change(vec![change]).await else {
            continue;
        };

        side.wait(MINUTE);
        let moment = FolderMoment::Time(time_of(side.now()));
        states.push((applied.version.number, moment, side.files().await));
        side.wait(MINUTE * chance.pick(&[1, 2, 5, 20, 200]));
        side.settle().await;
        side.collect();
    }
    states
}

#[tokio::test]
async fn earlier_moment_has_each_of_its_files_although_its_version_has_gone() {
    for seed in 0..12 {
        let side = Side::new();
        let states = change_at_random(&side, seed).await;
        assert!(side.folder().versions.len() < states.len());

        // The first versions may have left no trace at all.
        for (number, time, files) in &states[10..] {
            for moment in [*time, FolderMoment::Version(*number)] {
                let found = side.job().at(&path(""), moment).await.unwrap();
                let mut shown = files_of(&side.editor(), found.cid).await;
                if found.includes_until.is_some() {
                    shown.retain(|name, _| files.contains_key(name));
                }
                assert_eq!(&shown, files, "seed {seed}, {moment}");
            }
        }
    }
}

#[tokio::test]
async fn listed_version_of_an_old_file_works_after_thinning() {
    let side = Side::new();
    for n in 0..11 {
        side.change(vec![put(n, &format!("f{n}"))]).await.unwrap();
    }
    side.wait(100 * DAY);
    side.settle().await;

    side.change(vec![remove("f0")]).await.unwrap();
    let listed = side.job().history(&path("f0")).await.unwrap();
    live(&side, 5).await;

    let moment = FolderMoment::Version(listed[0].number);
    let found = side.job().at(&path("f0"), moment).await.unwrap();
    assert_eq!(found.cid, file(0).cid);
}

#[tokio::test]
async fn moment_before_the_history_is_refused() {
    let (side, moment) = with_brief_file().await;
    live(&side, 35).await;

    for moment in [moment, FolderMoment::Version(2)] {
        let refused = side.job().at(&path("log.txt"), moment).await.unwrap_err();
        assert!(refused.to_string().contains("is not kept"), "{refused}");
    }
}
