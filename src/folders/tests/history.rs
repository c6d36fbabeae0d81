//! Tests what a folder keeps as it ages.

use cluster_types::testing::chance::Chance;
use cluster_types::{FolderMoment, PathState};

use super::world::{MINUTE, Side};
use super::*;
use crate::folder::time_of;
use crate::journal::DAY;
use crate::{Host as _, Progress, Target};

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

    let listed = side.job().history(&brief).await.unwrap().found;
    assert_eq!(listed.len(), 1);
    assert_eq!(listed[0].state, PathState::Removed);
    for moment in [moment, FolderMoment::Version(listed[0].number)] {
        assert_eq!(
            side.job().at(&brief, moment).await.unwrap().cid,
            file(2).cid
        );
    }
    assert_eq!(
        side.job()
            .history(&path("log.txt"))
            .await
            .unwrap()
            .found
            .len(),
        120
    );
    assert!(side.folder().versions.len() < 45);

    live(&side, 3).await;
    assert!(side.job().history(&brief).await.unwrap().found.is_empty());
    assert!(side.all_pins().len() < 80);
}

#[tokio::test]
async fn purged_path_is_in_no_version_and_not_in_the_journal() {
    let (side, _) = with_brief_file().await;
    live(&side, 5).await;
    let removal = side.change(vec![remove("notes")]).await.unwrap();
    let n_versions = side.folder().versions.len();

    side.purge(Target::removal(&removal.events[0].key), true)
        .await
        .unwrap();

    let kept = side.kept_files();
    assert!(!kept.contains(&file(1).cid) && !kept.contains(&file(2).cid));
    assert!(kept.contains(&file(3).cid));
    assert_eq!(side.folder().versions.len(), n_versions);
    assert_eq!(
        side.job()
            .history(&path("log.txt"))
            .await
            .unwrap()
            .found
            .len(),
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
async fn earlier_moment_is_exact_although_its_version_has_gone() {
    for seed in 0..4 {
        let side = Side::new();
        let states = change_at_random(&side, seed).await;
        assert!(side.folder().versions.len() < states.len());

        for (number, time, files) in &states {
            for moment in [*time, FolderMoment::Version(*number)] {
                let found = side.job().at(&path(""), moment).await.unwrap();
                assert!(found.includes_until.is_none());
                let shown = files_of(&side.editor(), found.cid).await;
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
    let listed = side.job().history(&path("f0")).await.unwrap().found;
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

#[tokio::test]
async fn each_of_simultaneous_puts_to_one_path_is_a_version() {
    let side = Side::new();
    let paths = ["a", "b", "a", "a", "c"];
    let requests = (0..)
        .zip(paths)
        .map(|(n, to)| side.request(vec![put(n, to)]));

    let results = side.job().apply(&requests.collect::<Vec<_>>()).await;

    let numbers = results.into_iter().map(|it| it.unwrap().version.number);
    assert_eq!(numbers.collect::<Vec<_>>(), [1, 1, 2, 3, 3]);
    let listed = side.job().history(&path("a")).await.unwrap().found;
    let contents: Vec<Cid> = listed.iter().map(|it| it.cid).collect();
    assert_eq!(contents, [3, 2, 0].map(|n| file(n).cid));
}

#[tokio::test]
async fn renamed_file_is_read_at_the_path_that_it_had() {
    let side = Side::new();
    for change in [put(1, "plan"), put(2, "plan"), rename("plan", "d/final")] {
        side.change(vec![change]).await.unwrap();
    }

    let found = side
        .job()
        .at(&path("d/final"), FolderMoment::Version(1))
        .await
        .unwrap();

    assert_eq!((found.cid, found.path), (file(1).cid, path("plan").names));
}

#[tokio::test]
async fn dropping_older_versions_keeps_the_latest_and_the_trash() {
    let (side, _) = with_brief_file().await;
    live(&side, 5).await;

    let stamp = side.folder().last_stamp();
    while side.job().drop_older(stamp).await.unwrap() == Progress::Waiting {}
    side.settle().await;

    assert_eq!(
        side.kept_files(),
        [1, 2, 3, 1019].map(|n| file(n).cid).into()
    );
    assert_eq!(side.job().removals().await.unwrap().len(), 1);
    assert!(
        side.job()
            .at(&path(""), FolderMoment::Version(20))
            .await
            .is_err()
    );
}

#[tokio::test]
async fn pack_of_the_last_release_gives_its_files_and_an_incomplete_directory() {
    let side = Side::new();
    for change in [
        put(1, "a"),
        put(2, "brief"),
        remove("brief"),
        put(3, "later"),
    ] {
        side.change(vec![change]).await.unwrap();
        side.activate();
    }
    side.forget_journal();
    side.pack(2, &[("brief".to_owned(), file(2).cid)].into())
        .await;
    side.pack(3, &Files::new()).await;

    // The versions around the packed ones are thinned too.
    for is_thinned in [false, true] {
        if is_thinned {
            live(&side, 5).await;
        }

        let found = side
            .job()
            .at(&path(""), FolderMoment::Version(2))
            .await
            .unwrap();
        assert!(found.includes_until.is_some());
        assert_eq!(
            files_of(&side.editor(), found.cid).await["brief"],
            file(2).cid
        );
        let first = side
            .job()
            .at(&path(""), FolderMoment::Version(1))
            .await
            .unwrap();
        assert_eq!(files_of(&side.editor(), first.cid).await.len(), 1);
        assert_eq!(
            side.job()
                .history(&path("brief"))
                .await
                .unwrap()
                .found
                .len(),
            1
        );
    }

    let trash = side.job().removals().await.unwrap();
    assert_eq!(trash.len(), 1);
    side.purge(trash[0].target(), false).await.unwrap();
    assert!(!side.kept_files().contains(&file(2).cid));
}

#[tokio::test]
async fn directory_that_doubles_forty_times_takes_forty_steps() {
    let side = Side::new();
    for n in 0..2 {
        let editor = side.editor();
        let mut item = file(n);
        for _ in 0..40 {
            let entries = [(b"a".to_vec(), item), (b"b".to_vec(), item)];
            item = editor.directory(entries.into(), None).unwrap();
        }
        side.put_blocks(editor.new_blocks([item.cid]));

        let link = FolderChange::Link {
            cid: item.cid,
            name: ".".to_owned(),
            to: String::new(),
        };
        side.change(vec![link]).await.unwrap();
    }
    let first = side.folder().versions[0].cid;

    live(&side, 5).await;

    assert_eq!(side.job().rebuild(1).await.unwrap().cid, first);
}

#[test]
fn damaged_journal_causes_no_panic() {
    let entry = br#"[{"from":{"stamp":1,"number":1},"to":{"stamp":2,"number":2},"kind":"change",
        "lines":[{"path":["a"],"before":{"cid":"bafkqaaa","tsize":0}}],
        "events":[{"key":"1","path":["a"],"kind":{"moved":{"to":["b"]}}}]}]"#;
    assert_eq!(crate::journal::decode(entry).unwrap().len(), 1);

    let mut chance = Chance::new(151);
    for _ in 0..5000 {
        let mut text = entry.to_vec();
        let at = chance.below(text.len());
        text[at] = chance.pick(b"0129\"{}[],:a-\xff");
        let entries = crate::journal::decode(&text).unwrap_or_default();
        assert!(entries.iter().all(|it| it.from.stamp < it.to.stamp));
    }
}
