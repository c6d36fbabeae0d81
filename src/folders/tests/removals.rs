//! Tests the list of removed paths.

use super::world::Side;
use super::*;
use crate::packs::DAY;

async fn removed(side: &Side) -> Vec<String> {
    let removals = side.job().removals().await.unwrap();
    let paths = removals.iter().map(|removal| removal.names.join(&b'/'));
    paths.map(|path| String::from_utf8(path).unwrap()).collect()
}

#[tokio::test]
async fn removed_paths_are_listed_for_30_days_but_not_moved_or_replaced_ones() {
    let side = Side::new();
    let paths = ["a", "b", "c", "d", "old/e", "old/f", "kept/g", "kept/h"];
    let files = paths.iter().enumerate().map(|(n, path)| put(n, path));
    side.change(files.collect()).await.unwrap();

    for change in [
        remove("kept/g"),
        rename("a", "new/a"),
        put(20, "b"),
        remove("c"),
        put(21, "c"),
        remove("old"),
        put(22, "brief"),
        remove("brief"),
    ] {
        side.change(vec![change]).await.unwrap();
        side.settle().await;
    }
    let expected = ["brief", "old", "kept/g"];
    assert_eq!(removed(&side).await, expected);

    // These versions push the earlier ones into a pack.
    for n in 100..130 {
        side.change(vec![put(n, "log")]).await.unwrap();
        side.settle().await;
    }
    side.wait(DAY);
    side.settle().await;
    assert!(!side.folder().packs.is_empty());
    assert_eq!(removed(&side).await, expected);

    side.wait(32 * DAY);
    side.settle().await;
    side.collect();
    assert_eq!(removed(&side).await, Vec::<String>::new());
}
