//! How long a peer protects the blocks of an upload whose pin has not reached it.

use store::{Table, kv, meta};
use tokio::time::sleep;

use crate::harness::{Content, Sim, mins, simulate};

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
