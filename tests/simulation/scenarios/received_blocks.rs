//! How long the blocks and shards of an upload are kept while its root has no pin.

use cluster_compat::api::ClusterApi as _;
use cluster_compat::types::Cid;
use store::{Table, kv, meta};
use tokio::time::sleep;

use crate::harness::{Content, Sim, clocks, mins, on, simulate};

/// Gives a stopped peer the state of one that has stored the blocks of an upload and has responded.
/// Returns their temporary pin. Earlier releases did not record the `sender`.
fn receive_blocks(sim: &Sim, at: usize, sender: Option<usize>) -> Content {
    let temp_pin = Content::new(0);
    let key = [meta::TEMP_PIN_PREFIX, &temp_pin.cid.to_bytes()].concat();
    let mut row = temp_pin.cid.to_bytes();
    if let Some(sender) = sender {
        row.extend(Cid::new_v1(ipld::LIBP2P_KEY, sim.ids[sender].into()).to_bytes());
    }
    row.extend(Content::new(1).cid.to_bytes());

    kv::write(sim.disk(at), |rows| rows.put(Table::Meta, &key, &row)).unwrap();
    sim.ipfs.put(at, &temp_pin);
    sim.ipfs.pin(at, &temp_pin);
    temp_pin
}

#[test]
fn received_blocks_stay_protected_while_their_sender_is_cut_off() {
    for sender in [Some(0), None] {
        simulate(0, async {
            let mut sim = Sim::started(3).await;
            sleep(mins(1)).await;
            sim.kill_peer(1).await;
            let temp_pin = receive_blocks(&sim, 1, sender);

            sim.partition(&[0]);
            sim.start(1);
            sleep(mins(30)).await;
            sim.skip_days(60);
            sleep(mins(30)).await;
            assert_eq!(sim.ipfs.holders(&temp_pin), [1]);

            // The sender has no pin either, so the upload has failed.
            sim.partition(&[]);
            let is_released = async || sim.ipfs.holders(&temp_pin).is_empty();
            sim.until("the blocks are released", mins(20), is_released)
                .await;
        });
    }
}

#[test]
fn received_blocks_wait_for_neither_another_member_nor_a_removed_sender() {
    for sender in [0, 2] {
        simulate(0, async {
            let mut sim = Sim::started(3).await;
            sim.crash(2).await;
            sim.kill_peer(1).await;
            let temp_pin = receive_blocks(&sim, 1, Some(sender));
            sim.start_all(&[1]).await;
            if sender == 2 {
                sim.until_missing(&[0], 2).await;
                sim.remove_peer(0, 2).await;
            }

            let is_released = async || sim.ipfs.holders(&temp_pin).is_empty();
            sim.until("the blocks are released", mins(20), is_released)
                .await;
        });
    }
}

#[test]
fn shard_of_an_upload_stays_while_an_absent_member_may_have_its_root() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        let sharded = sim.shard(&Content::new(0), true);
        let shard = &sharded.shards[0];
        sim.ipfs.put(0, shard);
        let pin = sharded.pins(&on(&[0])).remove(0);
        sim.peer(0).pin(pin).await.unwrap();

        sim.partition(&[2]);
        sleep(mins(6)).await;
        sim.skip_days(8);
        sleep(mins(90)).await;
        assert_eq!(sim.ipfs.holders(shard), [0]);

        sim.partition(&[]);
        let is_released = async || sim.ipfs.holders(shard).is_empty();
        sim.until("the shard is released", mins(90), is_released)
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
