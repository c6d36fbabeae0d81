//! Tests of recording, releasing and reloading temporary pins.

use std::sync::Arc;

use store::Mem;

use super::*;

const LIMIT: Duration = Duration::from_secs(20);

/// Returns the DAG nodes of a sample temporary pin, root first.
fn nodes() -> Vec<Block> {
    [ALPHA_RAW, BRAVO_RAW]
        .map(|text| Block {
            cid: cid(text),
            data: Bytes::from_static(b"x"),
            is_spare: false,
        })
        .to_vec()
}

fn roots(due: &[DueTempPin]) -> Vec<String> {
    due.iter()
        .map(|temp_pin| temp_pin.root.to_string())
        .collect()
}

#[tokio::test]
async fn temp_pin_survives_crash_and_lasts_until_its_pin_exists() {
    let (kubo, client) = fake().await;
    let db = Arc::new(Mem::default());
    client.load_temp_pins(db.clone()).unwrap();
    let guard = client
        .lock_gc(LIMIT)
        .await
        .pin_temporarily(nodes(), &[cid(ALPHA)], 10)
        .await
        .unwrap();
    assert!(kubo.pins().contains_key(ALPHA_RAW));
    assert!(
        client.take_due_temp_pins(true).is_empty(),
        "a temporary pin in use is never due"
    );

    // A second client on the same database simulates a restart after a crash.
    let after = Client::with_options(options(&kubo)).unwrap();
    after.load_temp_pins(db.clone()).unwrap();
    let left = after.take_due_temp_pins(false);
    assert_eq!(
        (roots(&left), &left[0].pins),
        (vec![ALPHA_RAW.to_owned()], &vec![cid(ALPHA)])
    );
    assert!(!left[0].is_submitted);

    guard.submitted();
    tokio::time::timeout(LIMIT, client.temp_pin_due())
        .await
        .unwrap();
    assert!(client.take_due_temp_pins(false)[0].is_submitted);
    assert!(
        client.take_due_temp_pins(false).is_empty(),
        "the next check is not due yet"
    );
    client.pin(&pin(ALPHA, -1)).await.unwrap();
    tokio::time::timeout(LIMIT, client.temp_pin_due())
        .await
        .unwrap();
    let done = client.take_due_temp_pins(false);
    assert!(done[0].pins.is_empty());
    client.release_temp_pin(&done[0].root).await;
    assert!(!kubo.pins().contains_key(ALPHA_RAW));
    assert!(temp_pin_rows(&*db).unwrap().is_empty() && client.take_due_temp_pins(true).is_empty());
}

#[tokio::test]
async fn unconfirmed_temp_pin_is_released_twice() {
    let (kubo, client) = fake().await;
    client.load_temp_pins(Arc::new(Mem::default())).unwrap();
    // The daemon completes the import although the client has dropped the request.
    kubo.set_rules(vec![Rule::new("dag/import", vec![Part::Hang])]);
    let mut pinning = Box::pin(
        client
            .lock_gc(LIMIT)
            .await
            .pin_temporarily(nodes(), &[], 10),
    );
    tokio::select! {
        _ = &mut pinning => panic!("the import must not finish"),
        _ = kubo.wait_for("dag/import", 1) => {}
    }
    drop(pinning);
    kubo.set_pinned(ALPHA_RAW, "recursive");
    for n_left in [1, 0] {
        let due = client.take_due_temp_pins(true);
        assert_eq!(roots(&due), [ALPHA_RAW]);
        client.release_temp_pin(&due[0].root).await;
        assert_eq!(client.take_due_temp_pins(true).len(), n_left);
    }
    assert!(kubo.pins().is_empty());
    // A temporary pin stays registered if the daemon refuses to unpin it.
    kubo.set_rules(Vec::new());
    drop(
        client
            .lock_gc(LIMIT)
            .await
            .pin_temporarily(nodes(), &[], 10)
            .await
            .unwrap(),
    );
    kubo.set_rules(vec![Rule::reply("pin/rm", "500 X", "{\"Message\":\"no\"}")]);
    client.release_temp_pin(&cid(ALPHA_RAW)).await;
    assert_eq!(roots(&client.take_due_temp_pins(true)), [ALPHA_RAW]);
}

#[tokio::test]
async fn late_import_rejection_falls_back_to_pin_add() {
    for status in ["404 Not Found", "403 Forbidden"] {
        let (kubo, client) = fake().await;
        client.load_temp_pins(Arc::new(Mem::default())).unwrap();
        kubo.set_rules(vec![Rule::reply("dag/import", status, "no")]);
        client
            .lock_gc(LIMIT)
            .await
            .pin_roots(&[cid(ALPHA)], 10)
            .await
            .unwrap();
        let _guard = client
            .lock_gc(LIMIT)
            .await
            .pin_temporarily(nodes(), &[], 10)
            .await
            .unwrap();
        assert!(
            kubo.pins().contains_key(ALPHA) && kubo.pins().contains_key(ALPHA_RAW),
            "{status}"
        );
        assert_eq!(kubo.saw("block/put").len(), 1);
    }
}
