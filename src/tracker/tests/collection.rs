//! Tests that the daemon's pins are restored before a garbage collection.

use cluster_http::testing::kubo::Rule;

use super::*;

/// Starts a tracker whose daemon has the root block of every CID except `absent`.
async fn lab_without(absent: &[u16]) -> Lab {
    let lab = lab().await;
    let not_found = r#"{"Message":"block was not found locally","Code":0,"Type":"error"}"#;
    let mut rules = Vec::new();
    for n in absent {
        let request = format!("block/stat?arg={}", cid(*n));
        rules.push(Rule::reply(
            &request,
            "500 Internal Server Error",
            not_found,
        ));
    }
    rules.push(Rule::reply("block/stat", "200 OK", "{}"));
    lab.daemon.kubo.set_rules(rules);
    lab
}

impl Lab {
    async fn prepare(&self) -> Result<Vec<(Cid, Possessed)>, Unprotected> {
        let mut reported = ReportedReplicas::default();
        reported.insert(peer(9), HashSet::new());
        let dags = self.tracker.pin_needed(&reported).await?;
        Ok(dags
            .iter()
            .map(|dag| (dag.pin.cid, dag.possessed))
            .collect())
    }

    fn fail_to_pin(&self, n: u16) {
        let failing = &mut self.daemon.lock().failing;
        failing.insert(cid(n).to_string(), "could not find QmX".into());
    }

    fn lose_a_block(&self, n: u16) {
        self.fail_to_pin(n);
        let damaged = &mut self.daemon.lock().damaged;
        damaged.get_or_insert_default().insert(cid(n).to_string());
    }

    fn set_other_peer_lacking(&self, is_lacking: bool) {
        let lacking = &mut *self.settings.others.lacking.lock();
        lacking.clear();
        if is_lacking {
            lacking.push(peer(9));
        }
    }
}

#[tokio::test]
async fn every_lost_pin_is_restored() {
    let lab = lab_without(&[]).await;
    lab.pinset.put_all((0..100).map(pin));
    lab.pinset.put(direct_pin(100));
    lab.daemon.hold((0..100).step_by(3).map(cid), "recursive");

    lab.prepare().await.unwrap();

    let pins = lab.daemon.kubo.pins();
    assert_eq!(pins.len(), 101);
    assert_eq!(pins[&cid(100).to_string()], "direct");
}

#[tokio::test]
async fn pins_that_wait_in_the_outbox_are_pinned() {
    let lab = lab_without(&[]).await;
    lab.daemon.hold([cid(2)], "direct");
    lab.pinset.change(&pin(1));
    lab.pinset.change(&pin(2));

    lab.prepare().await.unwrap();

    let pins = lab.daemon.kubo.pins();
    assert_eq!(Vec::from_iter(pins.into_values()), ["recursive"; 2]);
}

#[tokio::test]
async fn no_pin_is_looked_up_unless_the_daemon_may_have_lost_some() {
    let lab = lab_without(&[2]).await;
    lab.pinset.put_all([pin(1), remote_pin(2)]);
    lab.daemon.hold([cid(1)], "recursive");
    lab.prepare().await.unwrap();
    let n_lookups = lab.daemon.n_requests("block/stat");

    lab.prepare().await.unwrap();

    assert_eq!(lab.daemon.n_requests("block/stat"), n_lookups);
}

#[tokio::test]
async fn first_collection_of_the_embedded_node_needs_no_request_for_an_absent_root() {
    for n_pins in [30, 1000] {
        let lab = lab_without(&[]).await;
        let stored = cid(7);
        lab.tracker
            .set_block_index(Arc::new(move |cid| *cid == stored));
        lab.pinset.put_all((0..n_pins).map(remote_pin));
        lab.set_other_peer_lacking(true);

        assert_eq!(lab.prepare().await.unwrap(), []);

        assert!(lab.daemon.holds(&stored), "the only replica is unpinned");
        let n_lookups = lab.daemon.n_requests("block/stat");
        assert!(n_lookups <= 2, "{n_lookups} lookups for {n_pins} pins");
    }
}

#[tokio::test]
async fn unreported_pin_without_a_root_in_the_block_index_is_returned() {
    let lab = lab_without(&[]).await;
    lab.tracker.set_block_index(Arc::new(|_| false));
    let mut unreported = remote_pin(1);
    unreported.allocations = Some(vec![peer(8)]);
    lab.pinset.put(unreported);

    assert_eq!(lab.prepare().await.unwrap(), [(cid(1), Possessed::NoRoot)]);
}

#[tokio::test]
async fn lost_pin_leads_to_a_search_for_the_only_replicas_of_other_peers() {
    let lab = lab_without(&[]).await;
    lab.prepare().await.unwrap();
    lab.set_other_peer_lacking(true);
    lab.pinset.put_all([pin(1), remote_pin(2)]);

    lab.prepare().await.unwrap();
    assert!(lab.daemon.holds(&cid(2)));

    lab.set_other_peer_lacking(false);
    wait_for("the handover", async || !lab.daemon.holds(&cid(2))).await;
}

#[tokio::test]
async fn retained_replica_is_restored_but_a_surplus_one_is_not() {
    let lab = lab_without(&[]).await;
    lab.prepare().await.unwrap();
    lab.pinset.change(&remote_pin(1));

    lab.prepare().await.unwrap();
    assert!(!lab.daemon.holds(&cid(1)));

    lab.set_other_peer_lacking(true);
    lab.prepare().await.unwrap();
    assert!(lab.daemon.holds(&cid(1)));
}

#[tokio::test]
async fn absent_content_and_a_partial_first_download_are_no_replicas() {
    let lab = lab_without(&[1]).await;
    lab.set_other_peer_lacking(true);
    lab.lose_a_block(2);
    lab.pinset.put(pin(1));
    lab.pinset.change(&pin(2));

    let unpinned = lab.prepare().await.unwrap();

    assert_eq!(
        unpinned,
        [(cid(2), Possessed::Part), (cid(1), Possessed::NoRoot)]
    );
    assert_eq!(lab.daemon.kubo.pins().len(), 0);
}

#[tokio::test]
async fn incomplete_replica_is_the_last_until_another_peer_has_it_or_it_is_removed() {
    let lab = lab_without(&[]).await;
    lab.tracker.on_daemon_id(Some(peer(101)));
    wait_for("the first comparison", async || {
        !lab.tracker.shared.daemon_watch.withdrawals().is_active()
    })
    .await;
    lab.set_other_peer_lacking(true);
    lab.lose_a_block(1);
    lab.pinset.put_all([pin(1), pin(2)]);

    // The second attempt finds the pin requeued.
    for _ in 0..2 {
        assert_eq!(
            lab.prepare().await.unwrap(),
            [(cid(1), Possessed::LastReplica)]
        );
    }
    assert!(lab.daemon.holds(&cid(2)));

    lab.set_other_peer_lacking(false);
    assert_eq!(lab.prepare().await.unwrap(), [(cid(1), Possessed::Spare)]);

    lab.set_other_peer_lacking(true);
    lab.remove(1).await;
    assert_eq!(lab.prepare().await.unwrap(), []);
}

#[tokio::test]
async fn complete_content_that_cannot_be_pinned_is_a_last_replica() {
    let lab = lab_without(&[]).await;
    lab.set_other_peer_lacking(true);
    lab.fail_to_pin(1);
    lab.pinset.change(&pin(1));

    let unpinned = lab.prepare().await.unwrap();

    assert_eq!(unpinned, [(cid(1), Possessed::LastReplica)]);
}

#[tokio::test]
async fn failed_listing_blocks() {
    let lab = lab_without(&[]).await;
    lab.pinset.put(pin(1));
    lab.daemon.lock().list_error = Some("leveldb: closed".into());

    assert!(matches!(lab.prepare().await, Err(Unprotected::Daemon(_))));
}

#[tokio::test]
async fn lower_cluster_is_not_asked_to_pin() {
    let lab = lab_without(&[]).await;
    lab.daemon.lock().cluster_statuses = Some(Default::default());
    lab.pinset.put(pin(1));

    lab.prepare().await.unwrap();

    assert_eq!(lab.daemon.n_requests("pin/add"), 0);
}

#[tokio::test]
async fn lost_temporary_pin_is_restored() {
    let lab = lab_without(&[]).await;
    let key = [store::meta::TEMP_PIN_PREFIX, &cid(1).to_bytes()].concat();
    kv::write(&*lab.pinset.0, |t| {
        t.put(Table::Meta, &key, &cid(2).to_bytes())
    })
    .unwrap();
    let db = Arc::clone(&lab.pinset.0) as Arc<dyn Kv>;
    lab.tracker.shared.ipfs.load_temp_pins(db).unwrap();

    lab.prepare().await.unwrap();

    assert!(lab.daemon.holds(&cid(1)));
}
