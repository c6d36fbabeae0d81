//! Which parts a sharded pin keeps, and with which replication factors.

use cluster_compat::api::{ClusterApi as _, Files as _};
use cluster_compat::types::{HealthState, Party, Pin, PinType};
use ipld::adder::{MAX_INDEX_LINKS, index_nodes, leaf_pin};
use tokio::time::sleep;

use crate::harness::{Content, Sharded, Sim, clocks, mins, on, replicas, simulate};

const EIGHT_DAYS: i64 = 8 * 24 * 3600;

/// Defines a sharded file, and gives its shards to the first daemon.
fn file(sim: &Sim, n: usize) -> Sharded {
    let file = sim.shard(&Content::new(n), true);
    for shard in &file.shards {
        sim.ipfs.put(0, shard);
    }
    file
}

/// Gives a file a cluster DAG that lists its first shard `n_times`. Returns the leaves.
fn write_index(sim: &Sim, file: &mut Sharded, n_times: usize) -> Vec<Content> {
    let mut links = vec![file.shards[0].cid; n_times];
    links.push(file.shards[1].cid);

    let mut nodes = Vec::new();
    for node in index_nodes(&links).1 {
        let content = Content::of(node.cid);
        sim.ipfs.define_root_block(&content, node.data.to_vec());
        nodes.push(content);
    }
    file.index = nodes.remove(0);
    nodes
}

/// Defines a file that has the same first shard as `other`.
fn sibling_of(sim: &Sim, other: &Sharded) -> Sharded {
    let mut sibling = file(sim, 1);
    sibling.shards[0] = other.shards[0].clone();
    write_index(sim, &mut sibling, 1);
    sibling
}

async fn until_unpinned(sim: &Sim, parts: &[Content]) {
    for part in parts {
        let is_gone = async || sim.peer(0).allocation(part.cid).await.is_err();
        sim.until("the part is unpinned", mins(45), is_gone).await;
    }
}

#[test]
fn unreadable_leaves_are_not_taken_for_the_shards_and_are_pinned_when_they_return() {
    for has_earlier_release_pinned_them in [false, true] {
        simulate(0, async {
            let sim = Sim::started(1).await;
            let mut file = file(&sim, 0);
            let leaves = write_index(&sim, &mut file, MAX_INDEX_LINKS);
            for leaf in leaves.iter().filter(|_| has_earlier_release_pinned_them) {
                let mut pin = Pin::with_options(leaf.cid, on(&[0]));
                pin.pin_type = PinType::Shard;
                pin.max_depth = 1;
                pin.options.name = "-shard".into();
                sim.peer(0).pin(pin).await.unwrap();
            }
            file.pin(&sim, 0, sim.peer(0), &on(&[0])).await.unwrap();

            clocks::set_skew(0, EIGHT_DAYS);
            sleep(mins(45)).await;
            sim.until_on(&file.shards, &[0], mins(1)).await;
            assert_ne!(sim.health(0).await.state, HealthState::Healthy);

            let as_pinned = |leaf: &Content| Content::of(leaf_pin(&leaf.cid).cid);
            let pinned: Vec<Content> = leaves.iter().map(as_pinned).collect();
            for leaf in leaves.iter().chain(&pinned) {
                sim.ipfs.put(0, leaf);
            }
            let are_held = async || pinned.iter().all(|leaf| sim.ipfs.holders(leaf) == [0]);
            sim.until("the leaves are pinned", mins(30), are_held).await;
            until_unpinned(&sim, &leaves).await;

            sim.peer(0).unpin(file.root.cid).await.unwrap();
            until_unpinned(&sim, &[file.shards, pinned].concat()).await;
        });
    }
}

#[test]
fn shards_stay_until_the_whole_pin_that_replaces_them_is_stored() {
    simulate(0, async {
        let sim = Sim::started(1).await;
        let guest = sim
            .peer(0)
            .limited_to_own_pins(Party::from("token/anna".to_owned()));
        let file = file(&sim, 0);
        let sibling = sibling_of(&sim, &file);
        file.pin(&sim, 0, &*guest, &on(&[0])).await.unwrap();
        sibling.pin(&sim, 0, &*guest, &on(&[0])).await.unwrap();
        sleep(mins(1)).await;

        clocks::set_skew(0, EIGHT_DAYS);
        sleep(mins(1)).await;
        let whole = sim.pin(0, &file.root, on(&[0])).await.unwrap();
        assert_eq!(whole.pin_type, PinType::Data);
        guest.unpin(sibling.root.cid).await.unwrap();
        sleep(mins(45)).await;
        sim.until_on(&file.shards, &[0], mins(1)).await;
        until_unpinned(&sim, &sibling.shards[1..]).await;

        sim.ipfs.put(0, &file.root);
        until_unpinned(&sim, &file.shards).await;
    });
}

#[test]
fn restored_root_raises_the_factors_of_a_shared_shard() {
    simulate(0, async {
        let sim = Sim::started(3).await;
        let peer = sim.peer(0);
        let file = file(&sim, 0);
        file.pin(&sim, 0, peer, &replicas(3, 3)).await.unwrap();
        sleep(mins(1)).await;
        peer.unpin(file.root.cid).await.unwrap();
        sleep(mins(1)).await;
        let sibling = sibling_of(&sim, &file);
        sibling.pin(&sim, 0, peer, &on(&[0])).await.unwrap();

        peer.view().restore_pin(file.root.cid, false).await.unwrap();

        assert_eq!(sim.allocations(0, &file.shards[0]), [0, 1, 2]);
        assert_eq!(sim.allocations(0, &sibling.shards[1]), [0]);
    });
}

#[test]
fn shards_that_were_written_with_lower_factors_get_those_of_their_root() {
    simulate(0, async {
        let sim = Sim::started_without_repair(3).await;
        let file = file(&sim, 0);
        sim.ipfs.put(0, &file.index);
        for mut pin in file.pins(&on(&[0])) {
            if pin.pin_type == PinType::Meta {
                pin.options = replicas(3, 3);
            }
            sim.peer(0).pin(pin).await.unwrap();
        }

        sim.until_on(&file.shards, &[0, 1, 2], mins(2)).await;
    });
}
