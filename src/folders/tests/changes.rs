//! Tests the rules of single changes and requests.

use super::world::Side;
use super::*;
use crate::{Step, check_steps};

async fn with_files() -> Side {
    let side = Side::new();
    let changes = vec![
        put(1, "a.txt"),
        put(2, "old/b.txt"),
        put(3, "old/deep/c.txt"),
    ];
    side.change(changes).await.unwrap();
    side
}

fn copy(from: &str, to: &str) -> FolderChange {
    FolderChange::Copy {
        from: from.to_owned(),
        to: to.to_owned(),
    }
}

fn mkdir(path: &str) -> FolderChange {
    FolderChange::Mkdir {
        path: path.to_owned(),
        may_exist: false,
    }
}

#[tokio::test]
async fn targets_are_chosen_as_by_cp_and_mv() {
    for (changes, expected) in [
        (
            vec![rename("a.txt", "old")],
            "old/a.txt old/b.txt old/deep/c.txt",
        ),
        (
            vec![rename("a.txt", "new/")],
            "new/a.txt old/b.txt old/deep/c.txt",
        ),
        (
            vec![rename("a.txt", "old/b.txt")],
            "old/b.txt old/deep/c.txt",
        ),
        (vec![rename("old", "new")], "a.txt new/b.txt new/deep/c.txt"),
        (vec![rename("old/deep", "")], "a.txt deep/c.txt old/b.txt"),
        (
            vec![copy("old/.", ""), remove("old")],
            "a.txt b.txt deep/c.txt",
        ),
        (
            vec![put(4, "x/deep/d.txt"), copy("old/deep", "x"), remove("old")],
            "a.txt x/deep/c.txt x/deep/d.txt",
        ),
    ] {
        let side = with_files().await;

        side.change(changes.clone()).await.unwrap();

        let paths: Vec<String> = side.files().await.into_keys().collect();
        assert_eq!(paths.join(" "), expected, "{changes:?}");
    }
}

#[tokio::test]
async fn refused_request_changes_nothing() {
    let long = "x".repeat(256);
    let plain_removal = FolderChange::Remove {
        path: "old".to_owned(),
        recursive: false,
        expect: String::new(),
    };
    for (changes, reason) in [
        (vec![rename("old", "old/deep")], "into itself"),
        (vec![copy("old", "old/deep")], "into itself"),
        (vec![rename("a.txt", "a.txt")], "onto itself"),
        (vec![rename("old", "a.txt")], "not a directory"),
        (vec![put(9, "a.txt/x")], "\"a.txt\" is not a directory"),
        (
            vec![put(9, "x/old"), copy("x/old", "")],
            "cannot be overwritten with a file",
        ),
        (vec![put(9, "deep/x"), rename("deep", "old")], "not empty"),
        (vec![plain_removal], "rm -r"),
        (vec![remove("")], "rm -r"),
        (vec![remove("absent")], "does not exist"),
        (vec![mkdir("old")], "exists already"),
        (vec![mkdir("old/../x")], "\"..\""),
        (vec![mkdir("old//x")], "empty name"),
        (vec![mkdir(&long)], "the limit is 255"),
        (vec![mkdir("x"); 100_000], "1 to 100000 changes"),
    ] {
        let side = with_files().await;
        let changes = [vec![put(8, "first.txt")], changes].concat();

        let steps: Vec<Step> = changes.iter().cloned().map(Step::Change).collect();
        let refusal = match check_steps(&steps, false) {
            Ok(()) => side.change(changes).await.unwrap_err(),
            Err(refusal) => refusal,
        };

        assert!(refusal.to_string().contains(reason), "{refusal}");
        assert_eq!(side.folder().versions.len(), 1);
    }
}

#[tokio::test]
async fn requests_that_wait_together_share_a_version_but_not_their_failures() {
    let side = with_files().await;
    let mut expecting = side.request(vec![put(6, "late.txt")]);
    expecting.expect = Some("1".to_owned());
    let moving = side.request(vec![rename("a.txt", "b.txt")]);
    let failing = side.request(vec![put(5, "half.txt"), remove("absent")]);

    let requests = [moving.clone(), failing, expecting];
    let results = side.job().apply(&requests).await;
    let repeated = side.job().apply(&[moving]).await;

    let succeeded: Vec<bool> = results.iter().chain(&repeated).map(Result::is_ok).collect();
    assert_eq!(succeeded, [true, false, false, true]);
    assert_eq!(side.folder().versions.len(), 2);
    assert_eq!(side.files().await.len(), 3);
}

#[tokio::test]
async fn version_that_is_out_of_reach_blocks_nothing_and_is_merged_when_it_returns() {
    let side = with_files().await;
    let away = side.change(vec![put(4, "away.txt")]).await.unwrap();
    let root = side.lose_block(away.version.cid);

    side.change(vec![remove("old")]).await.unwrap();
    side.put_blocks(vec![root]);
    side.settle().await;

    let paths: Vec<String> = side.files().await.into_keys().collect();
    assert_eq!(paths, ["a.txt", "away.txt"]);
}

#[tokio::test]
async fn two_sources_with_one_target_change_nothing() {
    let side = Side::new();
    side.change(vec![put(1, "jan/r"), put(2, "feb/r")])
        .await
        .unwrap();

    for both in [rename, copy] {
        let refused = side
            .change(vec![both("jan/r", "all/"), both("feb/r", "all/")])
            .await;
        assert!(refused.unwrap_err().to_string().contains("two sources"));
    }
    let careful = Step::Move {
        from: "jan/r".to_owned(),
        to: "feb".to_owned(),
    };
    assert!(side.step(careful).await.is_err());
    assert_eq!(side.folder().versions.len(), 1);
}

#[tokio::test]
async fn name_in_another_unicode_form_is_the_same_name() {
    let side = Side::new();
    let mixed = "e\u{301}t\u{e9}/re\u{301}sume\u{301}";
    side.change(vec![put(1, mixed)]).await.unwrap();

    side.change(vec![put(2, "\u{e9}t\u{e9}/r\u{e9}sum\u{e9}")])
        .await
        .unwrap();

    assert_eq!(side.files().await, [(mixed.to_owned(), file(2).cid)].into());
}

#[test]
fn change_from_the_last_release_is_a_step() {
    let step: Step = serde_json::from_str(r#"{"op":"move","from":"a","to":"b"}"#).unwrap();
    assert_eq!(step, Step::Change(rename("a", "b")));
}

#[tokio::test]
async fn version_that_is_missing_for_a_moment_is_merged() {
    let side = Side::new();
    side.change(vec![put(1, "a")]).await.unwrap();
    let hidden = side.change(vec![put(2, "b")]).await.unwrap().version.cid;

    side.change_without(hidden, vec![put(3, "c")]).await;
    side.settle().await;

    assert_eq!(
        Vec::from_iter(side.files().await.into_keys()),
        ["a", "b", "c"]
    );
}
