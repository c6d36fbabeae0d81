//! How long the blocks and shards of an upload are kept while its root has no pin.

use cluster_compat::api::ClusterApi as _;
use store::{Table, kv, meta};
use tokio::time::sleep;

use crate::harness::{Content, Sim, clocks, mins, on, simulate};

#[test]
fn received_blocks_stay_protected_while_their_sender_is_cut_off() {
    simulate(0, async {
        let mut sim = Sim::started(2).await;
        sleep(mins(1)).await;
        sim.kill_peer(1).await;

        // This is the state of a peer that has stored the blocks and has responded.
        let temp_pin = Content::new(0);
        let key = [meta::TEMP_PIN_PREFIX, &temp_pin.cid.to_bytes()].concat();
        let row = [temp_pin.cid.to_bytes(), Content::new(1).cid.to_bytes()].concat();
        kv::write(sim.disk(1), |rows| rows.put(Table::Meta, &key, &row)).unwrap();
        sim.ipfs.put(1, &temp_pin);
        sim.ipfs.pin(1, &temp_pin);

        sim.partition(&[1]);
        sim.start(1);
        sleep(mins(30)).await;
        assert_eq!(sim.ipfs.holders(&temp_pin), [1]);

        // The sender has no pin either, so the upload has failed.
        sim.partition(&[]);
        let is_released = async || sim.ipfs.holders(&temp_pin).is_empty();
        sim.until("the blocks are released", mins(10), is_released)
            .await;
    });
}

#[test]
fn shard_of_an_upload_is_released_only_if_it_is_old_on_every_clock() {
    simulate(0, async {
        let eight_days = 8 * 24 * 3600;
        let sim = Sim::started(2).await;
        clocks::set_skew(1, eight_days);

        let sharded = sim.shard(&Content::new(0), true);
        let shard = &sharded.shards[0];
        sim.ipfs.put(0, shard);
        let pin = sharded.pins(&on(&[0])).remove(0);
        sim.peer(0).pin(pin).await.unwrap();
        sleep(mins(45)).await;
        assert_eq!(sim.ipfs.holders(shard), [0]);

        clocks::set_skew(0, eight_days);
        let is_released = async || sim.ipfs.holders(shard).is_empty();
        sim.until("the shard is released", mins(60), is_released)
            .await;
    });
}
