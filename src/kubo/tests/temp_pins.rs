//! Tests of recording, releasing and reloading temporary pins.

use std::sync::Arc;

use store::Mem;

use super::*;

const LIMIT: Duration = Duration::from_secs(20);

/// Returns the DAG nodes of a sample temporary pin, root first.
fn nodes() -> Vec<Block> {
    [ALPHA_RAW, BRAVO_RAW]
        .map(|text| Block { cid: cid(text), data: Bytes::from_static(b"x"), is_spare: false })
        .to_vec()
}

fn roots(due: &[DueKeeper]) -> Vec<String> {
    due.iter().map(|keeper| keeper.root.to_string()).collect()
}

#[tokio::test]
async fn a_keeper_is_there_until_its_pin_is_and_is_found_after_a_crash() {
    let (kubo, client) = fake().await;
    let journal = Arc::new(Mem::default());
    client.open_keepers(journal.clone()).unwrap();
    let kept = client.hold(LIMIT).await.keep_until(nodes(), &[cid(ALPHA)], 10).await.unwrap();
    assert!(kubo.pins().contains_key(ALPHA_RAW));
    assert!(client.take_due_keepers(true).is_empty(), "it is used");

    // A second client on the same database simulates a restart after a crash.
    let after = Client::with_options(options(&kubo)).unwrap();
    after.open_keepers(journal.clone()).unwrap();
    let left = after.take_due_keepers(false);
    assert_eq!((roots(&left), &left[0].pins), (vec![ALPHA_RAW.to_owned()], &vec![cid(ALPHA)]));
    assert!(!left[0].is_submitted);

    kept.submitted();
    tokio::time::timeout(LIMIT, client.keeper_due()).await.unwrap();
    assert!(client.take_due_keepers(false)[0].is_submitted);
    assert!(client.take_due_keepers(false).is_empty(), "it waits");
    client.pin(&pin(ALPHA, -1)).await.unwrap();
    tokio::time::timeout(LIMIT, client.keeper_due()).await.unwrap();
    let done = client.take_due_keepers(false);
    assert!(done[0].pins.is_empty());
    client.dismiss_keeper(&done[0].root).await;
    assert!(!kubo.pins().contains_key(ALPHA_RAW));
    assert!(keeper_rows(&*journal).unwrap().is_empty() && client.take_due_keepers(true).is_empty());
}

#[tokio::test]
async fn a_keeper_that_may_still_come_is_dismissed_twice() {
    let (kubo, client) = fake().await;
    client.open_keepers(Arc::new(Mem::default())).unwrap();
    // The daemon completes the import although the client has dropped the request.
    kubo.set_rules(vec![Rule::new("dag/import", vec![Part::Hang])]);
    let mut keeping = Box::pin(client.hold(LIMIT).await.keep_until(nodes(), &[], 10));
    tokio::select! {
        _ = &mut keeping => panic!("the daemon has not answered"),
        _ = kubo.wait_for("dag/import", 1) => {}
    }
    drop(keeping);
    kubo.set_pinned(ALPHA_RAW, "recursive");
    for n_left in [1, 0] {
        let due = client.take_due_keepers(true);
        assert_eq!(roots(&due), [ALPHA_RAW]);
        client.dismiss_keeper(&due[0].root).await;
        assert_eq!(client.take_due_keepers(true).len(), n_left);
    }
    assert!(kubo.pins().is_empty());
    // A temporary pin stays registered if the daemon refuses to unpin it.
    kubo.set_rules(Vec::new());
    drop(client.hold(LIMIT).await.keep_until(nodes(), &[], 10).await.unwrap());
    kubo.set_rules(vec![Rule::reply("pin/rm", "500 X", "{\"Message\":\"no\"}")]);
    client.dismiss_keeper(&cid(ALPHA_RAW)).await;
    assert_eq!(roots(&client.take_due_keepers(true)), [ALPHA_RAW]);
}

#[tokio::test]
async fn a_daemon_that_refuses_the_import_after_reading_it_gets_blocks_and_pins() {
    for status in ["404 Not Found", "403 Forbidden"] {
        let (kubo, client) = fake().await;
        client.open_keepers(Arc::new(Mem::default())).unwrap();
        kubo.set_rules(vec![Rule::reply("dag/import", status, "no")]);
        client.hold(LIMIT).await.keep(&[cid(ALPHA)], 10).await.unwrap();
        let _kept = client.hold(LIMIT).await.keep_until(nodes(), &[], 10).await.unwrap();
        assert!(kubo.pins().contains_key(ALPHA) && kubo.pins().contains_key(ALPHA_RAW), "{status}");
        assert_eq!(kubo.saw("block/put").len(), 1);
    }
}
