//! Tests what a folder keeps as it ages.

use cluster_types::{FolderMoment, PathState};

use super::world::{MINUTE, Side};
use super::*;
use crate::folder::time_of;
use crate::packs::DAY;
use crate::{FolderPath, Progress};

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
